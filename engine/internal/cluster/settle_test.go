package cluster

import "testing"

// Held must be current once Settled is closed. This is a regression test: when Held
// was still empty, the engine did not wait for its definitions, and early events
// started no runs.
func TestHeldIsCurrentWhenSettled(t *testing.T) {
	l := New(Options{Self: Member{Instance: "a"}})
	l.held = Partitions(7).Union(Singletons("sources"))
	l.markSettled()
	<-l.Settled()
	if held := l.Held(); !held.Has("sources") || held.Partitions.Len() != 1 {
		t.Errorf("it holds %+v", held)
	}
}
