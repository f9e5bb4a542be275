package broker

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/events"
)

// Only an idle stream is probed, and each status change is reported once.
func TestProber_ReportsOnceThenGivesUp(t *testing.T) {
	var last uint64
	var fails, lost error
	writes := 0
	var told []string
	broken, full := map[string]error{}, map[string]error{}
	p := &prober{stream: "S", setFull: func(stream string, err error) { full[stream] = err }, giveUp: func(err error) { lost = err },
		last:      func(context.Context) (uint64, error) { return last, nil },
		write:     func(context.Context) error { writes++; return fails },
		notify:    func(f Frozen) { told = append(told, fmt.Sprint(f.Stream, ": ", f.Err)) },
		setBroken: func(stream string, err error) { broken[stream] = err }}
	checkExpectingWrites := func(want int) {
		t.Helper()
		if p.check(t.Context()); writes != want {
			t.Fatalf("%d probes were written, want %d", writes, want)
		}
	}
	last = 7
	checkExpectingWrites(0) // the stream was written to, so it is not probed
	checkExpectingWrites(1) // the stream was idle, so it is probed
	last = 8
	checkExpectingWrites(2) // the only write was the probe itself, so the stream is probed again
	last = 10
	checkExpectingWrites(2) // another client wrote to the stream, so it is not probed
	fails = fmt.Errorf("limit: %w", journal.ErrFull)
	checkExpectingWrites(3)
	if len(told) != 0 || broken["S"] != nil {
		t.Fatalf("a full stream is taken for a frozen one: %v, %v", told, broken)
	}
	if !errors.Is(full["S"], journal.ErrFull) {
		t.Fatalf("a full stream is not known to be full: %v", full)
	}
	fails = errors.New("no answer")
	checkExpectingWrites(4)
	if len(told) != 0 || broken["S"] == nil {
		t.Fatalf("after one failure: told %v, broken %v; want it not ready and not yet told", told, broken)
	}
	checkExpectingWrites(5)
	checkExpectingWrites(6)
	if len(told) != 1 || told[0] != "S: stream S is not accepting writes: no answer" || lost != nil {
		t.Fatalf("after three failures: told %v, given up %v", told, lost)
	}
	checkExpectingWrites(7)
	if !errors.Is(lost, ErrFrozen) {
		t.Fatalf("after four failures: given up with %v", lost)
	}
	fails = nil
	checkExpectingWrites(8)
	if len(told) != 2 || told[1] != "S: <nil>" || broken["S"] != nil {
		t.Errorf("when it takes writes again: told %v, broken %v", told, broken)
	}
}

func TestProber_ToleratesSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		takes, lost := 10*time.Second, error(nil)
		var p *prober
		p = &prober{stream: "S", giveUp: func(err error) { lost = err },
			last: func(context.Context) (uint64, error) { return p.seen, nil }, // the probe is the only writer
			write: func(ctx context.Context) error {
				select {
				case <-time.After(takes):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			},
			notify: func(Frozen) {}, setBroken: func(string, error) {}, setFull: func(string, error) {}}
		for range failuresToGiveUp {
			p.check(t.Context())
		}
		if lost != nil || p.failures > 0 {
			t.Fatalf("a disk that takes %v is given up: %v", takes, lost)
		}
		takes = time.Hour
		for range failuresToGiveUp {
			p.check(t.Context())
		}
		if !errors.Is(lost, ErrFrozen) {
			t.Errorf("a stream that takes nothing goes on: %v", lost)
		}
	})
}

// Probes use little space, and the stream's last sequence never decreases. Log
// readers receive probes too, so they see no gaps in the sequence.
func TestProbesLeaveNothingBehind(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	js, err := jetstream.New(b.Engine)
	if err != nil {
		t.Fatal(err)
	}
	for range 5 {
		for _, stream := range journal.Probed {
			if err := journal.Probe(t.Context(), js, stream); err != nil {
				t.Fatal(err)
			}
		}
	}
	j, err := journal.Open(t.Context(), js, journal.Options{Sync: SyncLazy})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close(t.Context())
	given := 0
	if err := j.From(t.Context(), 0, func(e journal.Entry) error { given++; return nil }); err != nil || given != 5 {
		t.Errorf("a reader was given %d messages and %v", given, err)
	}
	for range 2 { // the second call changes nothing
		if err := journal.ForgetProbes(t.Context(), js, 5); err != nil {
			t.Fatal(err)
		}
	}
	for _, stream := range journal.Probed {
		s, err := js.Stream(t.Context(), stream)
		if err != nil {
			t.Fatal(err)
		}
		if st := s.CachedInfo().State; st.Msgs != 1 || st.LastSeq != 5 {
			t.Errorf("%s has %d messages and ends at %d, want one at 5", stream, st.Msgs, st.LastSeq)
		}
	}
	if m, err := j.LoadCheckpoints(t.Context()); err != nil || len(m) != 0 {
		t.Errorf("there are checkpoints %v, %v", m, err)
	}
}

// When the server logs a critical write error, the broker gives up immediately.
func TestCriticalWriteErrorCancelsLost(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	// The server logs this message on a disk error.
	b.server.Errorf("Filestore [%s] Critical write error: %v", events.StreamLog, "input/output error")
	select {
	case <-b.Lost().Done():
	case <-time.After(30 * time.Second):
		t.Fatal("it goes on")
	}
	if err := context.Cause(b.Lost()); !errors.Is(err, ErrFrozen) {
		t.Errorf("the cause is %v", err)
	}
}
