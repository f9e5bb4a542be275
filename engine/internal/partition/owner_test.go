package partition_test

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

const definitions = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: job}
spec:
  initial: work
  states:
    work: {task: noop, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: sleeper}
spec:
  initial: sleep
  states:
    sleep: {wait: {for: 1s}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: tenant}
spec:
  initial: work
  states:
    work: {task: noop, environment: prod, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: repeatable, outputs: {n: int}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: prod}
spec: {target: {local: {}}}
`

type staticCatalogs struct{ cat *workflows.Catalog }

func (c staticCatalogs) Current() *workflows.Catalog { return c.cat }
func (c staticCatalogs) ByDigest(digest string) (*workflows.Catalog, error) {
	if digest != c.cat.Digest {
		return nil, fmt.Errorf("no definitions %s", digest)
	}
	return c.cat, nil
}

// fakeDeps fakes an owner's other dependencies. Unset functions report nothing.
type fakeDeps struct {
	observe func(partition.Entry)
	absent  func(agg, id string) bool
	serving func(pool, kind string) (int, bool)
	ended   func(context.Context, map[int]uint64) (map[int]string, error)
}

func (o fakeDeps) Observe(e partition.Entry) {
	if o.observe != nil {
		o.observe(e)
	}
}
func (o fakeDeps) Absent(agg, id string) bool         { return o.absent != nil && o.absent(agg, id) }
func (o fakeDeps) Deployed(string) *record.Deployment { return nil }
func (o fakeDeps) Sources(string) []record.Source     { return nil }
func (o fakeDeps) Serving(pool, kind string) (int, bool) {
	if o.serving == nil {
		return 0, false
	}
	return o.serving(pool, kind)
}
func (o fakeDeps) Prepare(context.Context, string, string) error { return nil }
func (o fakeDeps) Missing(context.Context, []int) (map[int]error, error) {
	return nil, nil
}
func (o fakeDeps) Ended(ctx context.Context, newest map[int]uint64) (map[int]string, error) {
	return o.ended(ctx, newest)
}

// recordingPublisher collects what an owner publishes.
type recordingPublisher struct {
	mu              sync.Mutex
	tasks           []*events.Task
	types           []string
	publishedSignal chan struct{}
}

// Publish implements journal.Publisher, for tasks and events.
func (c *recordingPublisher) Publish(msgs ...journal.Message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range msgs {
		if strings.HasPrefix(m.Subject, "penstock.task.") {
			task := new(events.Task)
			if err := json.Unmarshal(m.Data, task); err != nil {
				panic(err)
			}
			c.tasks = append(c.tasks, task)
			continue
		}
		var e events.Event
		if err := json.Unmarshal(m.Data, &e); err != nil {
			panic(err)
		}
		c.types = append(c.types, e.Type)
	}
	select {
	case c.publishedSignal <- struct{}{}:
	default:
	}
	go func() {
		for _, m := range msgs {
			m.Done(1, nil)
		}
	}()
}

func (c *recordingPublisher) Close(context.Context) error { return nil }

var _, signingKey, _ = ed25519.GenerateKey(nil)

// locked wraps a condition on the published messages in the lock. The condition must
// not call the owner, which may be waiting to publish.
func (c *recordingPublisher) locked(ok func() bool) func() bool {
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return ok()
	}
}

// waitFor waits for a condition, which is checked after each stored record.
func (c *recordingPublisher) waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.After(20 * time.Second)
	for {
		if ok() {
			return
		}
		select {
		case <-c.publishedSignal:
		case <-time.After(20 * time.Millisecond):
		case <-deadline:
			t.Fatalf("never happened: %s", what)
		}
	}
}

// fixture is an Owner backed by an in-memory journal.
type fixture struct {
	*partition.Owner
	out   *recordingPublisher
	index *index.Index // set by tests that send events
}

func startOwner(t *testing.T, m *memory.Store, instance string) *fixture {
	t.Helper()
	return startOwnerWith(t, partition.Options{Journal: m.Open(), Catalogs: staticCatalogs{compile(t, definitions)}, Instance: instance,
		Beat: time.Second, BeatOut: time.Minute})
}

// startOwnerWith starts an owner that publishes to a recordingPublisher.
func startOwnerWith(t *testing.T, o partition.Options) *fixture {
	t.Helper()
	f := &fixture{out: &recordingPublisher{publishedSignal: make(chan struct{}, 1)}}
	o.Tasks, o.Out, o.Key = f.out, f.out, signingKey
	f.Owner = partition.New(o)
	if err := f.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		f.Close(ctx)
	})
	return f
}

func (f *fixture) startRun(t *testing.T, id, workflow string) events.Answer {
	t.Helper()
	return f.Do(t.Context(), record.Run, id, record.Input{ID: "start-" + id, Kind: record.InStart, By: "admin", Admin: true,
		Start: &record.Start{Run: id, Workflow: workflow}})
}

func (f *fixture) waitForTask(t *testing.T, run string, attempt int) *events.Task {
	t.Helper()
	var found *events.Task
	f.out.waitFor(t, fmt.Sprintf("task of %s, attempt %d", run, attempt), f.out.locked(func() bool {
		for _, task := range f.out.tasks {
			if task.Run == run && task.Attempt == attempt {
				found = task
			}
		}
		return found != nil
	}))
	return found
}

func (f *fixture) startAttempt(t *testing.T, task *events.Task, worker string) events.Answer {
	return f.Do(t.Context(), record.Run, task.Run, record.Input{ID: "s", Kind: record.InAttemptStart, By: "worker:" + worker,
		Attempt: &record.Attempt{Task: task.ID, Worker: worker}})
}

func (f *fixture) finishAttempt(t *testing.T, task *events.Task, worker string) events.Answer {
	return f.Do(t.Context(), record.Run, task.Run, record.Input{ID: "f", Kind: record.InAttemptFinish, By: "worker:" + worker,
		Attempt: &record.Attempt{Task: task.ID, Worker: worker, Result: &events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"n": 1.0}}}})
}

func (f *fixture) runState(t *testing.T, id string) *run.State {
	t.Helper()
	state, _, err := f.State(t.Context(), record.Run, id)
	if err != nil {
		t.Fatal(err)
	}
	s, _ := state.(*run.State)
	return s
}

func (f *fixture) waitForOutcome(t *testing.T, id, outcome string) {
	t.Helper()
	f.out.waitFor(t, "run "+id+" ends", func() bool {
		s := f.runState(t, id)
		return s != nil && s.Done()
	})
	if s := f.runState(t, id); s.Outcome != outcome {
		t.Errorf("run %s ended %s, want %s", id, s.Outcome, outcome)
	}
}

func TestRunCompletesAndStartIsIdempotent(t *testing.T) {
	f := startOwner(t, memory.New(), "e1")
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusApplied || a.Record != 1 {
		t.Fatalf("start: %+v", a)
	}
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusAlready || a.Record != 1 {
		t.Fatalf("repeated start: %+v", a)
	}
	task := f.waitForTask(t, "r1", 1)
	if a := f.startAttempt(t, task, "w1"); a.Status != events.StatusApplied {
		t.Fatalf("take: %+v", a)
	}
	if a := f.startAttempt(t, task, "w2"); a.Status != events.StatusRefused {
		t.Fatalf("second worker: %+v", a)
	}
	if a := f.finishAttempt(t, task, "w1"); a.Status != events.StatusApplied {
		t.Fatalf("finish: %+v", a)
	}
	if a := f.finishAttempt(t, task, "w1"); a.Status != events.StatusAlready {
		t.Fatalf("repeated finish: %+v", a)
	}
	f.waitForOutcome(t, "r1", events.Succeeded)
}

func TestStart_UnknownWorkflowStoresNothing(t *testing.T) {
	m := memory.New()
	f := startOwner(t, m, "e1")
	a := f.startRun(t, "r1", "nothing")
	if a.Status != events.StatusError || a.Code != events.CodeNotFound || !strings.Contains(a.Reason, `"nothing"`) {
		t.Fatalf("%+v", a)
	}
	if f.runState(t, "r1") != nil {
		t.Error("there is a run")
	}
}

// Whatever happens to a write, the response matches what is in the store, and
// nothing is stored twice.
func TestUnknownOutcomeIsResolvedWithoutDuplicates(t *testing.T) {
	for name, fault := range map[string]memory.Fault{"stored": memory.UnknownStored, "lost": memory.UnknownLost, "late": memory.UnknownLate} {
		t.Run(name, func(t *testing.T) {
			m := memory.New()
			f := startOwner(t, m, "e1")
			var n atomic.Int64
			m.Inject(func(subject string, _ []byte) memory.Fault {
				if strings.HasPrefix(subject, "penstock.log.") && n.Add(1)%2 == 1 {
					return fault
				}
				return memory.None
			})
			if a := f.startRun(t, "r1", "job"); a.Status != events.StatusApplied {
				t.Fatalf("start: %+v", a)
			}
			m.DeliverLate()
			task := f.waitForTask(t, "r1", 1)
			f.startAttempt(t, task, "w1")
			m.DeliverLate()
			f.finishAttempt(t, task, "w1")
			f.waitForOutcome(t, "r1", events.Succeeded)
			m.Inject(nil)
			verifyChain(t, m, "r1", 3)
		})
	}
}

// verifyChain checks that a run has want records with consecutive versions, each
// linked to the previous one by its hash.
func verifyChain(t *testing.T, m *memory.Store, id string, want int) {
	t.Helper()
	list, err := m.Open().History(t.Context(), events.LogSubject(record.Run, id))
	if err != nil {
		t.Fatal(err)
	}
	head := ""
	for i, e := range list {
		r, err := record.Decode(e.Data)
		if err != nil {
			t.Fatal(err)
		}
		if r.V != int64(i+1) || r.Prev != head {
			t.Errorf("record %d has version %d and follows %.8s, want %.8s", i+1, r.V, r.Prev, head)
		}
		head = record.Hash(e.Data)
	}
	if len(list) != want {
		t.Errorf("%d records, want %d", len(list), want)
	}
}

func TestFullStoreIsReportedAndRecoversWithoutLoss(t *testing.T) {
	m := memory.New()
	f := startOwner(t, m, "e1")
	m.Inject(func(subject string, _ []byte) memory.Fault {
		if strings.HasPrefix(subject, "penstock.log.") {
			return memory.Full
		}
		return memory.None
	})
	a := f.startRun(t, "r1", "job")
	if a.Status != events.StatusBusy || a.Code != events.CodeFull || a.RetryAfter == 0 {
		t.Fatalf("start on a full store: %+v", a)
	}
	m.Inject(nil)
	if a := f.startRun(t, "r1", "job"); a.Status != events.StatusApplied {
		t.Fatalf("start after there is room: %+v", a)
	}
}

func TestTakeoverFencesOldOwner(t *testing.T) {
	m := memory.New()
	lost := make(chan int, events.Partitions)
	old := startOwnerWith(t, partition.Options{Journal: m.Open(), Catalogs: staticCatalogs{compile(t, definitions)}, Instance: "e1",
		Beat: time.Second, BeatOut: time.Minute, Lost: func(vp int, _ error) { lost <- vp }})
	old.startRun(t, "r1", "job")
	task := old.waitForTask(t, "r1", 1)
	old.startAttempt(t, task, "w1")

	next := startOwner(t, m, "e2")
	if a := old.finishAttempt(t, task, "w1"); a.Status != events.StatusBusy || a.Code != events.CodeNotOwner {
		t.Fatalf("the old owner answers %+v", a)
	}
	if vp := <-lost; vp != events.Partition(record.Run, "r1") || old.Owns(vp) {
		t.Errorf("the old owner reports partition %d as lost, and holds it: %v", vp, old.Owns(vp))
	}
	if a := next.finishAttempt(t, task, "w1"); a.Status != events.StatusApplied {
		t.Fatalf("the new owner: %+v", a)
	}
	next.waitForOutcome(t, "r1", events.Succeeded)
	verifyChain(t, m, "r1", 3)
}

func TestDeadlineFiresAfterRestart(t *testing.T) {
	t.Parallel()
	m := memory.New()
	f := startOwner(t, m, "e1")
	f.startRun(t, "s1", "sleeper")
	f.Close(t.Context())
	again := startOwner(t, m, "e2")
	again.waitForOutcome(t, "s1", events.Succeeded)
	verifyChain(t, m, "s1", 2)
}

func TestSilentWorkerLosesItsAttempt(t *testing.T) {
	t.Parallel()
	f := startOwnerWith(t, partition.Options{Journal: memory.New().Open(), Catalogs: staticCatalogs{compile(t, definitions)}, Instance: "e1",
		Beat: 500 * time.Millisecond, BeatOut: 2 * time.Second})
	f.startRun(t, "r1", "job")
	first := f.waitForTask(t, "r1", 1)
	f.startAttempt(t, first, "w1")
	if a := f.Heartbeat(t.Context(), events.HeartbeatRequest{Task: first.ID, Run: "r1", Worker: "w1"}); a.Verdict != events.GoOn {
		t.Fatalf("heartbeat: %+v", a)
	}
	if a := f.Heartbeat(t.Context(), events.HeartbeatRequest{Task: first.ID, Run: "r1", Worker: "w2"}); a.Verdict != events.Stale {
		t.Fatalf("heartbeat of another worker: %+v", a)
	}
	second := f.waitForTask(t, "r1", 2)
	if a := f.finishAttempt(t, first, "w1"); a.Status != events.StatusStale {
		t.Fatalf("the lost worker's result: %+v", a)
	}
	f.startAttempt(t, second, "w2")
	f.finishAttempt(t, second, "w2")
	f.waitForOutcome(t, "r1", events.Succeeded)
}

func TestEnvironmentLockSurvivesRestart(t *testing.T) {
	m := memory.New()
	f := startOwner(t, m, "e1")
	f.startRun(t, "t1", "tenant")
	first := f.waitForTask(t, "t1", 1)
	f.startRun(t, "t2", "tenant")
	f.Close(t.Context())

	f = startOwner(t, m, "e2")
	f.startAttempt(t, first, "w1")
	f.finishAttempt(t, first, "w1")
	f.waitForOutcome(t, "t1", events.Succeeded)
	second := f.waitForTask(t, "t2", 1)
	if !first.Fence.Before(second.Fence) {
		t.Errorf("fence %+v is not before %+v", first.Fence, second.Fence)
	}
	f.startAttempt(t, second, "w1")
	f.finishAttempt(t, second, "w1")
	f.waitForOutcome(t, "t2", events.Succeeded)
}

func TestConcurrentRunsProgressIndependently(t *testing.T) {
	m := memory.New()
	f := startOwner(t, m, "e1")
	var wg sync.WaitGroup
	const runs = 200
	for i := range runs {
		wg.Go(func() {
			id := fmt.Sprintf("run%d", i)
			if a := f.startRun(t, id, "job"); a.Status != events.StatusApplied {
				t.Errorf("%s: %+v", id, a)
			}
		})
	}
	wg.Wait()
	f.out.waitFor(t, "all tasks", f.out.locked(func() bool { return len(f.out.tasks) == runs }))
	for _, task := range f.out.tasks {
		wg.Go(func() {
			f.startAttempt(t, task, "w")
			f.finishAttempt(t, task, "w")
		})
	}
	wg.Wait()
	for i := range runs {
		f.waitForOutcome(t, fmt.Sprintf("run%d", i), events.Succeeded)
	}
}

func TestNewerRecordFormatStopsOnlyItsPartition(t *testing.T) {
	m := memory.New()
	f := startOwner(t, m, "e1")
	f.startRun(t, "r1", "job")
	f.startRun(t, "r2", "job")
	f.Close(t.Context())
	if events.Partition(record.Run, "r1") == events.Partition(record.Run, "r2") {
		t.Fatal("the runs must be in two partitions")
	}
	appendFutureFormat(t, m, "r1")
	again := startOwner(t, m, "e2")
	a := again.Do(t.Context(), record.Run, "r1", record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{}})
	if a.Status == events.StatusApplied || !strings.Contains(a.Reason, "upgrade Penstock") {
		t.Errorf("the stopped partition answers %+v", a)
	}
	b := again.Do(t.Context(), record.Run, "r2", record.Input{ID: "c", Kind: record.InCancel, By: "admin", Admin: true, Cancel: &events.CancelRun{}})
	if b.Status != events.StatusApplied {
		t.Errorf("the other partition answers %+v", b)
	}
}

// appendFutureFormat stores a record in a future format.
func appendFutureFormat(t *testing.T, m *memory.Store, id string) {
	t.Helper()
	j := m.Open()
	subject := events.LogSubject(record.Run, id)
	last, err := j.Last(t.Context(), subject)
	if err != nil {
		t.Fatal(err)
	}
	var fields map[string]any
	if err := json.Unmarshal(last.Data, &fields); err != nil {
		t.Fatal(err)
	}
	fields["f"], fields["v"] = record.FormatVersion+1, 2
	p, err := json.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	vp := events.Partition(record.Run, id)
	if err := j.Own(t.Context(), []int{vp}, []byte("newer")); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	j.Append(vp, subject, p, func(_ uint64, err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// BenchmarkStart measures a command from arrival to response: decided, encoded and
// stored in memory, with its messages discarded.
func BenchmarkStart(b *testing.B) {
	o := partition.New(partition.Options{Journal: memory.New().Open(), Catalogs: staticCatalogs{compile(b, definitions)}, Instance: "a", Tasks: discardPublisher{}, Out: discardPublisher{}, Key: signingKey})
	if err := o.Start(b.Context()); err != nil {
		b.Fatal(err)
	}
	defer o.Close(context.Background())
	b.ReportAllocs()
	for n := 0; b.Loop(); n++ {
		id := record.Derive("bench", n)
		a := o.Do(b.Context(), record.Run, id, record.Input{ID: id, Kind: record.InStart, By: "admin", Admin: true, Start: &record.Start{Run: id, Workflow: "job"}})
		if a.Status != events.StatusApplied {
			b.Fatal(a)
		}
	}
}

// discardPublisher acknowledges messages without storing them.
type discardPublisher struct{}

func (discardPublisher) Publish(msgs ...journal.Message) {
	go func() {
		for _, m := range msgs {
			m.Done(1, nil)
		}
	}()
}
func (discardPublisher) Close(context.Context) error { return nil }
