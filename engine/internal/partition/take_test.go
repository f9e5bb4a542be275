package partition_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/journaltest"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// node is one engine in an engineGroup.
type node struct {
	*partition.Owner
	mu     sync.Mutex
	lost   map[int]int // how often a partition was reported lost
	alarms []string    // alarms about stopped partitions
}

// engineGroup is a set of engines that share a store.
type engineGroup struct {
	t     *testing.T
	m     *memory.Store
	nodes []*node
	ended func(context.Context, map[int]uint64) (map[int]string, error) // passed to engines that join; may be nil
}

func newEngineGroup(t *testing.T, m *memory.Store) *engineGroup { return &engineGroup{t: t, m: m} }

// addEngine adds an engine that owns no partitions yet. Messages from its aggregates
// are routed to the owner of their target.
func (g *engineGroup) addEngine(name string) *node {
	g.t.Helper()
	j := g.m.Open()
	n := &node{lost: map[int]int{}}
	out := journaltest.Listened{Publisher: g.m.Publisher(events.StreamOut), Type: events.PartitionStopped,
		Heard: func(m journal.Message) { n.withLock(func() { n.alarms = append(n.alarms, string(m.Data)) }) }}
	o := partition.Options{Journal: j, Tasks: g.m.Publisher(events.StreamTasks), Out: out, Key: signingKey,
		Catalogs: staticCatalogs{compile(g.t, definitions)}, Instance: name, Beat: time.Second, BeatOut: time.Minute, Send: g.sendOnce,
		Lost: func(vp int, _ error) { n.withLock(func() { n.lost[vp]++ }) }}
	if g.ended != nil {
		o.Audit = fakeDeps{ended: g.ended}
	}
	n.Owner = partition.New(o)
	g.nodes = append(g.nodes, n)
	g.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		n.Close(ctx)
	})
	return n
}

func (n *node) withLock(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *node) mustTake(t *testing.T, vps ...int) {
	t.Helper()
	if err := n.Take(t.Context(), vps); err != nil {
		t.Fatal(err)
	}
}

func allPartitions() []int { return partitionRange(0, events.Partitions) }

func partitionRange(from, to int) (vps []int) {
	for vp := from; vp < to; vp++ {
		vps = append(vps, vp)
	}
	return vps
}

// sendOnce sends a command to each engine once.
func (g *engineGroup) sendOnce(ctx context.Context, agg, id string, in record.Input) events.Answer {
	var a events.Answer
	first := rand.IntN(len(g.nodes))
	for i := range g.nodes {
		n := g.nodes[(first+i)%len(g.nodes)]
		if a = n.Do(ctx, agg, id, in); a.Code != events.CodeNotOwner {
			return a
		}
	}
	return a
}

// stopped reports whether callers should give up. After a failure, a partition may
// have no owner, and retries would never end.
func (g *engineGroup) stopped() bool { return g.t.Failed() || g.t.Context().Err() != nil }

// sendUntilFinal retries a command until an engine has handled it. It backs off to
// the delay that the engine asks for, because thousands of callers that retry every
// millisecond starve the takeover that they wait for.
func (g *engineGroup) sendUntilFinal(agg, id string, in record.Input) events.Answer {
	for delay := time.Millisecond; ; {
		a := g.sendOnce(g.t.Context(), agg, id, in)
		if a.Final() || g.stopped() {
			return a
		}
		time.Sleep(delay)
		delay = max(time.Millisecond, min(4*delay, time.Duration(a.RetryAfter)*time.Millisecond))
	}
}

// completeJobRun starts a run and drives it to completion.
func (g *engineGroup) completeJobRun(id string) {
	g.sendUntilFinal(record.Run, id, record.Input{ID: "start-" + id, Kind: record.InStart, By: "admin", Admin: true,
		Start: &record.Start{Run: id, Workflow: "job"}})
	task := g.firstTaskID(id)
	g.sendUntilFinal(record.Run, id, record.Input{ID: "s", Kind: record.InAttemptStart, By: "worker:w", Attempt: &record.Attempt{Task: task, Worker: "w"}})
	a := g.sendUntilFinal(record.Run, id, record.Input{ID: "f", Kind: record.InAttemptFinish, By: "worker:w",
		Attempt: &record.Attempt{Task: task, Worker: "w", Result: &events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"n": 1.0}}}})
	if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
		g.t.Errorf("%s: its result is answered %+v", id, a)
	}
}

// firstTaskID returns the ID of the first task of a run.
func (g *engineGroup) firstTaskID(id string) string {
	for !g.stopped() {
		for _, n := range g.nodes {
			state, _, err := n.State(g.t.Context(), record.Run, id)
			if s, ok := state.(*run.State); err == nil && ok && s != nil {
				return s.Tasks[0].ID
			}
		}
		time.Sleep(time.Millisecond)
	}
	return ""
}

// generateLoad keeps completing runs until wait is called, which returns their IDs.
func (g *engineGroup) generateLoad(lanes int) (wait func() []string) {
	stop := make(chan struct{})
	var mu sync.Mutex
	var ids []string
	var wg sync.WaitGroup
	for lane := range lanes {
		wg.Go(func() {
			for i := 0; !g.stopped(); i++ {
				select {
				case <-stop:
					return
				default:
				}
				id := fmt.Sprintf("r%d-%d", lane, i)
				g.completeJobRun(id)
				mu.Lock()
				ids = append(ids, id)
				mu.Unlock()
			}
		})
	}
	g.t.Cleanup(wg.Wait)
	return func() []string {
		close(stop)
		wg.Wait()
		return ids
	}
}

// waitForFinishEvents waits until each run's run.finished event is in the stream.
func (g *engineGroup) waitForFinishEvents(ids []string) {
	g.t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for {
		out := g.m.Published(events.StreamOut)
		ended := map[string]bool{}
		for _, e := range out {
			var ev events.Event
			if err := ev.UnmarshalJSON(e.Data); err != nil {
				g.t.Fatal(err)
			}
			if ev.Type == events.RunFinished {
				ended[ev.Subject] = true
			}
		}
		missing := ""
		for _, id := range ids {
			if !ended[id] {
				missing = id
			}
		}
		if missing == "" {
			return
		}
		if time.Now().After(deadline) {
			g.t.Fatalf("of %d runs only the end of %d was told, of %s not", len(ids), len(ended), missing)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func TestHandoverUnderLoadLosesAndDuplicatesNothing(t *testing.T) {
	t.Parallel()
	g := newEngineGroup(t, memory.New())
	a, b := g.addEngine("a"), g.addEngine("b")
	a.mustTake(t, allPartitions()...)
	wait := g.generateLoad(8)
	from, to := a, b
	for round := range 6 {
		for vp := 0; vp < events.Partitions; vp += 32 {
			if err := from.Release(t.Context(), partitionRange(vp, vp+32)); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
			to.mustTake(t, partitionRange(vp, vp+32)...)
		}
		from, to = to, from
	}
	ids := wait()
	for _, id := range ids {
		verifyChain(t, g.m, id, 3)
	}
	g.waitForFinishEvents(ids)
	for _, n := range g.nodes {
		if len(n.lost) > 0 {
			t.Errorf("a partition that was given back was reported lost: %v", n.lost)
		}
	}
}

func TestForcedTakeoverLosesAndDuplicatesNothing(t *testing.T) {
	g := newEngineGroup(t, memory.New())
	a, b := g.addEngine("a"), g.addEngine("b")
	a.mustTake(t, allPartitions()...)
	wait := g.generateLoad(8)
	from, to := a, b
	for range 4 {
		to.mustTake(t, allPartitions()...)
		// An engine that was taken over notices on its next command, and drops the remaining
		// partitions before taking them back.
		target := to.Applied() + 100
		for to.Applied() < target && !g.stopped() {
			time.Sleep(time.Millisecond)
		}
		from.VerifyOwnership()
		if left := ownedPartitions(from); len(left) > 0 {
			t.Fatalf("it still believes that it holds %v", left)
		}
		from, to = to, from
	}
	ids := wait()
	for _, id := range ids {
		verifyChain(t, g.m, id, 3)
	}
	g.waitForFinishEvents(ids)
	if len(a.lost) == 0 || len(b.lost) == 0 {
		t.Errorf("lost partitions were not reported: %d and %d", len(a.lost), len(b.lost))
	}
}

func ownedPartitions(n *node) (vps []int) {
	for vp := range events.Partitions {
		if n.Owns(vp) {
			vps = append(vps, vp)
		}
	}
	return vps
}

// The journal stays consistent whatever three engines attempt concurrently.
func TestCompetingEnginesKeepJournalConsistent(t *testing.T) {
	g := newEngineGroup(t, memory.New())
	for _, name := range []string{"a", "b", "c"} {
		g.addEngine(name)
	}
	g.nodes[0].mustTake(t, allPartitions()...)
	wait := g.generateLoad(6)
	var wg sync.WaitGroup
	for i, n := range g.nodes {
		rnd := rand.New(rand.NewPCG(1, uint64(i)))
		wg.Go(func() {
			for range 60 {
				vp := rnd.IntN(events.Partitions - 16)
				vps := partitionRange(vp, vp+1+rnd.IntN(16))
				if rnd.IntN(3) == 0 {
					n.Release(t.Context(), vps) // ignore the error: another engine may own the checkpoint by now
				} else if err := n.Take(t.Context(), vps); err != nil && !strings.Contains(err.Error(), "already") {
					t.Error(err)
				}
			}
		})
		wg.Go(func() { // use the same engine concurrently from a second goroutine
			rnd := rand.New(rand.NewPCG(2, uint64(i)))
			for range 60 {
				vp := (i*89 + rnd.IntN(40)) % events.Partitions
				if err := n.Take(t.Context(), []int{vp}); err != nil && !strings.Contains(err.Error(), "already") {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	g.nodes[1].Release(t.Context(), allPartitions())
	g.nodes[1].mustTake(t, allPartitions()...)
	ids := wait()
	for _, id := range ids {
		verifyChain(t, g.m, id, 3)
	}
	g.waitForFinishEvents(ids)
}

func TestUnownedPartitionRejectsCommands(t *testing.T) {
	m := memory.New()
	n := newEngineGroup(t, m).addEngine("a")
	vp := events.Partition(record.Run, "r1")
	n.mustTake(t, (vp+1)%events.Partitions)
	in := record.Input{ID: "s", Kind: record.InStart, By: "admin", Admin: true, Start: &record.Start{Run: "r1", Workflow: "job"}}
	if a := n.Do(t.Context(), record.Run, "r1", in); a.Status != events.StatusBusy || a.Code != events.CodeNotOwner || a.RetryAfter == 0 {
		t.Errorf("a command: %+v", a)
	}
	if _, _, err := n.State(t.Context(), record.Run, "r1"); !errors.Is(err, partition.ErrNotOwner) {
		t.Errorf("a look: %v", err)
	}
	if a := n.Heartbeat(t.Context(), events.HeartbeatRequest{Run: "r1", Task: "x"}); a.Code != events.CodeNotOwner {
		t.Errorf("a heartbeat: %+v", a)
	}
	if _, err := m.Open().Last(t.Context(), events.LogSubject(record.Run, "r1")); !errors.Is(err, journal.ErrNotFound) {
		t.Errorf("something was stored: %v", err)
	}
}

func TestPausedOwnerDetectsLostPartitions(t *testing.T) {
	g := newEngineGroup(t, memory.New())
	a, b := g.addEngine("a"), g.addEngine("b")
	a.mustTake(t, 1, 2, 3)
	b.mustTake(t, 2)
	a.VerifyOwnership()
	if a.Owns(2) || !a.Owns(1) || !a.Owns(3) || a.lost[2] != 1 || len(a.lost) != 1 {
		t.Errorf("it holds %v and reports %v", ownedPartitions(a), a.lost)
	}
	b.VerifyOwnership()
	if !b.Owns(2) || len(b.lost) != 0 {
		t.Errorf("the other one holds %v and reports %v", ownedPartitions(b), b.lost)
	}
}

func TestTake_RejectsConcurrentTakeOfSamePartition(t *testing.T) {
	m := memory.New()
	w := &hookedJournal{Journal: m.Open()}
	begun, goOn := make(chan struct{}), make(chan struct{})
	var once atomic.Bool
	w.onOwn = func([]int) {
		if once.CompareAndSwap(false, true) {
			close(begun)
			<-goOn
		}
	}
	f := &fixture{out: &recordingPublisher{publishedSignal: make(chan struct{}, 1)}}
	f.Owner = partition.New(partition.Options{Journal: w, Catalogs: staticCatalogs{compile(t, definitions)}, Tasks: f.out, Out: f.out, Key: signingKey, Instance: "e"})
	defer f.Close(context.Background())
	first := make(chan error)
	go func() { first <- f.Take(t.Context(), []int{1, 2}) }()
	<-begun
	if err := f.Take(t.Context(), []int{2, 3}); err == nil || !strings.Contains(err.Error(), "partition 2") {
		t.Errorf("a second take at once: %v", err)
	}
	if err := f.Take(t.Context(), []int{3}); err != nil {
		t.Errorf("another partition meanwhile: %v", err)
	}
	if f.Owns(1) {
		t.Error("it is owned before it was taken")
	}
	close(goOn)
	if err := <-first; err != nil {
		t.Error(err)
	}
	if err := f.Take(t.Context(), []int{1, 2, 3}); err != nil {
		t.Errorf("what is held is taken again: %v", err)
	}
	if err := f.Release(t.Context(), []int{1, 200}); err != nil || f.Owns(1) || !f.Owns(2) {
		t.Errorf("given back: %v, %v, %v", err, f.Owns(1), f.Owns(2))
	}
}

func TestFailedTakeHoldsNoPartitions(t *testing.T) {
	m := memory.New()
	n := newEngineGroup(t, m).addEngine("a")
	m.Inject(func(string, []byte) memory.Fault { return memory.Unavailable })
	if err := n.Take(t.Context(), []int{1, 2}); !errors.Is(err, journal.ErrUnavailable) {
		t.Fatalf("%v", err)
	}
	if n.Owns(1) || n.Owns(2) {
		t.Error("it holds a partition all the same")
	}
	m.Inject(nil)
	n.mustTake(t, 1, 2)
	if !n.Owns(1) || !n.Owns(2) {
		t.Error("it does not hold them")
	}
}
