package partition_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// hookedJournal is a journal whose calls a test can intercept.
type hookedJournal struct {
	journal.Journal
	onOwn  func(vps []int) // also called before ownership is renewed
	onLast func(subject string) error
}

func (w *hookedJournal) Own(ctx context.Context, vps []int, who []byte) error {
	if w.onOwn != nil {
		w.onOwn(vps)
	}
	return w.Journal.Own(ctx, vps, who)
}

func (w *hookedJournal) Renew(ctx context.Context, vp int, expect uint64, who []byte) error {
	if w.onOwn != nil {
		w.onOwn([]int{vp})
	}
	return w.Journal.Renew(ctx, vp, expect, who)
}

func (w *hookedJournal) Last(ctx context.Context, subject string) (journal.Entry, error) {
	if w.onLast != nil {
		if err := w.onLast(subject); err != nil {
			return journal.Entry{}, err
		}
	}
	return w.Journal.Last(ctx, subject)
}

// flakyCatalogs is a definition store whose lookups by digest can fail.
type flakyCatalogs struct {
	pinned, current atomic.Pointer[workflows.Catalog]
	failLookups     atomic.Bool
}

func (c *flakyCatalogs) Current() *workflows.Catalog { return c.current.Load() }
func (c *flakyCatalogs) ByDigest(string) (*workflows.Catalog, error) {
	if c.failLookups.Load() {
		return nil, errors.New("the store does not answer")
	}
	return c.pinned.Load(), nil
}

const extraEnvironmentYAML = `
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: other}
spec: {target: {local: {}}}
`

func compile(t testing.TB, text string) *workflows.Catalog {
	t.Helper()
	set, problems := parse.Files([]parse.File{{Name: "defs.yaml", Content: []byte(text)}})
	if parse.Failed(problems) {
		t.Fatal(parse.Text(problems))
	}
	return set.Catalog()
}

func newFlakyCatalogs(t *testing.T) *flakyCatalogs {
	c := &flakyCatalogs{}
	c.pinned.Store(compile(t, definitions))
	c.current.Store(c.pinned.Load())
	return c
}

func startOwnerOn(t *testing.T, j journal.Journal, c partition.Catalogs, wall func() time.Time) *fixture {
	t.Helper()
	return startOwnerWith(t, partition.Options{Journal: j, Catalogs: c, Instance: "e", Beat: time.Second, BeatOut: time.Minute, Clock: partition.Clock{Wall: wall}})
}

// idInSamePartition returns another run ID in the same partition as id.
func idInSamePartition(id string) string {
	for i := 0; ; i++ {
		if other := fmt.Sprintf("x%d", i); events.Partition(record.Run, other) == events.Partition(record.Run, id) {
			return other
		}
	}
}

// injectFaultOnce injects a fault into the next write of a run's record.
func injectFaultOnce(m *memory.Store, id string, fault memory.Fault) {
	var once atomic.Bool
	m.Inject(func(subject string, _ []byte) memory.Fault {
		if subject == events.LogSubject(record.Run, id) && once.CompareAndSwap(false, true) {
			return fault
		}
		return memory.None
	})
}

func TestLostAckDoesNotAffectOtherRuns(t *testing.T) {
	m := memory.New()
	w := &hookedJournal{Journal: m.Open()}
	f := startOwnerOn(t, w, staticCatalogs{compile(t, definitions)}, nil)
	other := make(chan events.Answer, 1)
	appended := make(chan struct{})
	var once atomic.Bool
	w.onOwn = func(vps []int) {
		if !once.CompareAndSwap(false, true) {
			return
		}
		w.Disown(vps) // Own also clears the fences first, so the other run's record is rejected
		go func() { other <- f.startRun(t, idInSamePartition("r1"), "job") }()
		close(appended)
	}
	injectFaultOnce(m, "r1", memory.UnknownStored)
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusApplied {
		t.Errorf("the run whose answer was lost: %+v", a)
	}
	<-appended
	if a := <-other; a.Status != events.StatusApplied {
		t.Errorf("the other run: %+v", a)
	}
}

func TestLostAckBlocksDecisionsUntilResolved(t *testing.T) {
	t.Parallel()
	m := memory.New()
	w := &hookedJournal{Journal: m.Open()}
	f := startOwnerOn(t, w, staticCatalogs{compile(t, definitions)}, nil)
	f.startRun(t, "r1", "job")
	task := f.waitForTask(t, "r1", 1)
	var fails atomic.Int64
	w.onLast = func(string) error {
		if fails.Add(1) <= 3 {
			return errors.New("no answer")
		}
		return nil
	}
	injectFaultOnce(m, "r1", memory.UnknownStored)
	if a := f.startAttempt(t, task, "A"); a.Status != events.StatusApplied {
		t.Errorf("first worker: %+v", a)
	}
	if b := f.startAttempt(t, task, "B"); b.Status != events.StatusRefused {
		t.Errorf("second worker: %+v", b)
	}
	verifyChain(t, m, "r1", 2)
}

// A record rejected under a current fence may still be stored, because the rejecting
// server is not the leader. It must be looked up, not decided again.
func TestRecordRejectedUnderCurrentFenceIsLookedUp(t *testing.T) {
	m := memory.New()
	f := startOwnerOn(t, m.Open(), staticCatalogs{compile(t, definitions)}, nil)
	injectFaultOnce(m, "r1", memory.FencedStored)
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusApplied {
		t.Errorf("the start: %+v", a)
	}
	verifyChain(t, m, "r1", 1)
	injectFaultOnce(m, "r1", memory.FencedStored)
	if a := f.startAttempt(t, f.waitForTask(t, "r1", 1), "A"); a.Status != events.StatusApplied {
		t.Errorf("the worker: %+v", a)
	}
	verifyChain(t, m, "r1", 2)
}

func TestDeadlineSurvivesUnreadableDefinitions(t *testing.T) {
	t.Parallel()
	c := newFlakyCatalogs(t)
	f := startOwnerOn(t, memory.New().Open(), c, nil)
	f.startRun(t, "s1", "sleeper")
	c.current.Store(compile(t, definitions+extraEnvironmentYAML))
	c.failLookups.Store(true)
	time.AfterFunc(1500*time.Millisecond, func() { c.failLookups.Store(false) })
	f.waitForOutcome(t, "s1", events.Succeeded)
}

// Applying definitions wakes the environments that runs wait for. The last record
// decided with the old definitions may be stored just after that.
func TestDefinitionsAppliedDuringWriteAdmitBlockedRun(t *testing.T) {
	open := compile(t, definitions)
	frozen := compile(t, strings.Replace(definitions, "spec: {target: {local: {}}}",
		"spec: {target: {local: {}}, windows: {freeze: [{from: '2020-01-01', to: '2100-01-01', reason: for ever}]}}", 1))
	c := &flakyCatalogs{}
	c.pinned.Store(frozen)
	c.current.Store(frozen)
	m := memory.New()
	f := startOwnerOn(t, m.Open(), c, nil)
	m.Inject(func(subject string, r []byte) memory.Fault {
		if subject == events.LogSubject(record.Environment, "prod") && strings.Contains(string(r), record.InSendAnswer) {
			c.current.Store(open)
		}
		return memory.None
	})
	f.startRun(t, "t1", "tenant")
	f.waitForTask(t, "t1", 1)
}

func TestResultIsNotRejectedWhileDefinitionsAreUnreadable(t *testing.T) {
	c := newFlakyCatalogs(t)
	f := startOwnerOn(t, memory.New().Open(), c, nil)
	f.startRun(t, "t1", "tenant")
	task := f.waitForTask(t, "t1", 1)
	f.startAttempt(t, task, "A")
	f.startRun(t, "t2", "tenant")
	c.current.Store(compile(t, definitions+extraEnvironmentYAML))
	c.failLookups.Store(true)
	if a := f.finishAttempt(t, task, "A"); a.Final() {
		t.Errorf("the worker would drop its result: %+v", a)
	}
	c.failLookups.Store(false)
	if a := f.finishAttempt(t, task, "A"); a.Status != events.StatusApplied {
		t.Errorf("repeated: %+v", a)
	}
	f.waitForTask(t, "t2", 1) // the environment admitted the next run
}

func TestStartTimeoutReportsWorkerLiveness(t *testing.T) {
	t.Parallel()
	const quick = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: quick}
spec:
  initial: work
  states:
    work: {task: noop, startTimeout: 1s, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: once}
`
	for want, serving := range map[string]func(string, string) (int, bool){
		"no noop worker is online in pool default":     func(string, string) (int, bool) { return 0, true },
		"all 3 noop workers in pool default were busy": func(string, string) (int, bool) { return 3, true },
		"no noop worker in pool default picked":        func(string, string) (int, bool) { return 0, false },
		"in pool default picked it up":                 nil,
	} {
		f := startOwnerWith(t, partition.Options{Journal: memory.New().Open(), Catalogs: staticCatalogs{compile(t, quick)}, Instance: "e", Workers: fakeDeps{serving: serving}})
		f.startRun(t, "r1", "quick")
		var st *run.State
		f.out.waitFor(t, "the run ends", func() bool {
			state, _, err := f.State(t.Context(), record.Run, "r1")
			st, _ = state.(*run.State)
			return err == nil && st.Done()
		})
		if e := st.Path[0].Error; e == nil || e.Code != events.CodeNotTaken || !strings.Contains(e.Message, want) {
			t.Errorf("it says %+v, want %s", e, want)
		}
	}
}

func TestFailedDeadlineWriteKeepsLaterDeadline(t *testing.T) {
	t.Parallel()
	const slow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: slow}
spec:
  initial: work
  states:
    work: {task: noop, startTimeout: 1s, timeout: 1s, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: once, outputs: {n: int}}
`
	m := memory.New()
	f := startOwnerWith(t, partition.Options{Journal: m.Open(), Catalogs: staticCatalogs{compile(t, slow)}, Instance: "e",
		Beat: 500 * time.Millisecond, BeatOut: time.Second})
	var full, started atomic.Bool
	full.Store(true)
	hit := make(chan struct{}, 100)
	m.Inject(func(subject string, _ []byte) memory.Fault {
		// Only the run's first record is stored while the store is full.
		if subject == events.LogSubject(record.Run, "r1") && started.Swap(true) && full.Load() {
			select {
			case hit <- struct{}{}:
			default:
			}
			return memory.Full
		}
		return memory.None
	})
	f.startRun(t, "r1", "slow")
	task := f.waitForTask(t, "r1", 1)
	<-hit // wait until the start timeout has fired and its record has failed to be stored
	full.Store(false)
	f.startAttempt(t, task, "A")
	stop := make(chan struct{})
	defer close(stop)
	go func() { // keep sending heartbeats, so that only the run's timeout can end it
		for {
			select {
			case <-time.After(100 * time.Millisecond):
				f.Heartbeat(context.Background(), events.HeartbeatRequest{Task: task.ID, Run: "r1", Worker: "A"})
			case <-stop:
				return
			}
		}
	}()
	f.out.waitFor(t, "the run ends", func() bool {
		return f.runState(t, "r1").Done()
	})
}

func TestFutureRecordsHoldTimersUntilClockIsAccepted(t *testing.T) {
	t.Parallel()
	m := memory.New()
	cat := staticCatalogs{compile(t, definitions)}
	ahead := startOwnerOn(t, m.Open(), cat, func() time.Time { return time.Now().Add(2 * time.Hour) })
	ahead.startRun(t, "r0", "job")
	again := startOwnerOn(t, m.Open(), cat, nil)
	// Only one partition has records ahead of the clock. Timers in the other partitions
	// must still fire.
	near, far := "s1", ""
	for i := 0; far == "" || events.Partition(record.Run, near) == events.Partition(record.Run, "r0"); i++ {
		if id := fmt.Sprintf("s%d", i); events.Partition(record.Run, id) == events.Partition(record.Run, "r0") {
			far = id
		} else {
			near = id
		}
	}
	again.startRun(t, near, "sleeper")
	again.startRun(t, far, "sleeper")
	again.waitForOutcome(t, near, events.Succeeded)
	if why := again.ClockHeld(); !strings.Contains(why, "of 1 partitions") || !strings.Contains(why, "penstock admin clock accept") {
		t.Errorf("of the partition whose timers are held it says %q", why)
	}
	if again.runState(t, far).Done() {
		t.Error("a timer has fired while nobody knew whether its time had come")
	}
	again.AcceptClock()
	again.waitForOutcome(t, far, events.Succeeded)
	if why := again.ClockHeld(); why != "" {
		t.Errorf("after the clock was accepted: %q", why)
	}
}

func TestStoppedPartitionIsReportedAndOthersContinue(t *testing.T) {
	m := memory.New()
	f := startOwnerOn(t, m.Open(), staticCatalogs{compile(t, definitions)}, nil)
	f.startRun(t, "r1", "job")
	f.startRun(t, "r2", "job")
	f.Stop(events.Partition(record.Run, "r1"), errors.New("its records are lost"))
	if a := f.startRun(t, "r1", "job"); a.Final() || !strings.Contains(a.Reason, "its records are lost") {
		t.Errorf("the stopped one: %+v", a)
	}
	task := f.waitForTask(t, "r2", 1)
	if a := f.startAttempt(t, task, "w"); a.Status != events.StatusApplied {
		t.Errorf("the other one: %+v", a)
	}
}

func TestCloseBeforeStart(t *testing.T) {
	partition.New(partition.Options{Journal: memory.New().Open()}).Close(t.Context())
}
