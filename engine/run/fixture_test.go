package run_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// testStartMillis is the time at which every test starts.
const testStartMillis = int64(1_800_000_000_000)

// loadCatalog parses common.yaml and then each of files as an overlay.
func loadCatalog(t testingT, files ...parse.File) *workflows.Catalog {
	t.Helper()
	common, err := os.ReadFile("testdata/common.yaml")
	if err != nil {
		t.Fatal(err)
	}
	set := &parse.Set{}
	for _, f := range append([]parse.File{{Name: "common.yaml", Content: common}}, files...) {
		var problems []workflows.Problem
		if set, problems = parse.Over(set.Documents, []parse.File{f}); parse.Failed(problems) {
			t.Fatalf("definitions:\n%s", parse.Text(problems))
		}
	}
	c := set.Catalog()
	if w, proof := c.Workflows["w"], c.Workflows["w-proof"]; w != nil && proof != nil {
		w.Spec.Invariants = proof.Spec.Invariants // add the invariants after loading, because validation would reject a workflow that violates them
	}
	return c
}

// runFixture is one run and its records. Every record is produced twice, from the
// in-memory state and from the stored state, and the two must match.
type runFixture struct {
	t              testingT
	catalogs       map[string]*workflows.Catalog
	activeCatalog  *workflows.Catalog
	defs           run.Definitions
	id             string
	state          *run.State
	reloadedState  *run.State // decoded from the last record
	records        [][]byte
	clock          int64
	lastTransition run.Transition
	tasks          map[string][]*events.Task // published tasks by path

	published    []*events.Task // all published tasks, in order
	onTransition func(record.Input, run.Transition)
}

// testingT is the part of testing.T that rapid.T also implements.
type testingT interface {
	Helper()
	Errorf(format string, args ...any)
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

func newRunFixture(t testingT, cat *workflows.Catalog, workflow string) *runFixture {
	t.Helper()
	w := &runFixture{t: t, catalogs: map[string]*workflows.Catalog{}, id: "r1", clock: testStartMillis, tasks: map[string][]*events.Task{}}
	w.activateCatalog(cat)
	wf := cat.Workflows[workflow]
	if wf == nil {
		t.Fatalf("there is no workflow %q", workflow)
	}
	w.defs = run.Definitions{Workflow: wf, Kinds: cat.Kinds, Now: cat}
	return w
}

// activateCatalog makes a catalog the active one.
func (w *runFixture) activateCatalog(cat *workflows.Catalog) {
	w.catalogs[cat.Digest], w.activeCatalog, w.defs.Now = cat, cat, cat
}

func (w *runFixture) lookupDefinitions(started, active, workflow string) (run.Definitions, error) {
	a, b := w.catalogs[started], w.catalogs[active]
	if a == nil || b == nil || a.Workflows[workflow] == nil {
		return run.Definitions{}, fmt.Errorf("there are no definitions %s, %s with a workflow %s", started, active, workflow)
	}
	return run.Definitions{Workflow: a.Workflows[workflow], Kinds: a.Kinds, Now: b}, nil
}

// applyInput applies an input to the run and stores its record.
func (w *runFixture) applyInput(in record.Input) run.Transition {
	w.t.Helper()
	in = jsonRoundTrip[record.Input](w.t, in)
	v := int64(len(w.records) + 1)
	tr := run.Step(w.defs, w.state, v, in, w.clock)
	w.lastTransition = tr
	again := run.Step(w.defs, w.reloadedState, v, in, w.clock)
	a, b := w.encodeRecord(in, v, tr), w.encodeRecord(in, v, again)
	if string(a) != string(b) {
		w.t.Fatalf("input %s: the state in memory and the stored one decide differently:\n%s\n%s", in.Kind, a, b)
	}
	if w.onTransition != nil {
		defer w.onTransition(in, tr)
	}
	if !tr.Record {
		return tr
	}
	w.records = append(w.records, a)
	w.state, w.reloadedState = tr.State, w.loadLastState()
	if next := w.state.NextDeadline(); in.Kind == record.InTimer && next > 0 && next <= w.state.Now {
		w.t.Errorf("a timer input at %s leaves a deadline at %s: the engine would give one after the other", clockText(w.state.Now), clockText(next))
	}
	for _, task := range tr.Tasks {
		w.tasks[task.State] = append(w.tasks[task.State], task)
		w.published = append(w.published, task)
	}
	return tr
}

// loadLastState decodes the state from the last record.
func (w *runFixture) loadLastState() *run.State {
	r, err := record.Decode(w.records[len(w.records)-1])
	if err != nil {
		w.t.Fatal(err)
	}
	s, err := run.Load(r.State)
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

func (w *runFixture) encodeRecord(in record.Input, v int64, tr run.Transition) []byte {
	head := ""
	if n := len(w.records); n > 0 {
		head = record.Hash(w.records[n-1])
	}
	state, err := json.Marshal(tr.State)
	if err != nil {
		w.t.Fatalf("the state cannot be stored: %v", err)
	}
	at := w.clock
	if w.state != nil {
		at = max(at, w.state.Now)
	}
	r := record.Record{Aggregate: record.Run, ID: w.id, V: v, Prev: head, Catalog: w.activeCatalog.Digest, T: at, Engine: "test", Core: run.CoreVersion,
		In: in, Answer: tr.Answer, Decisions: tr.Decisions, Events: tr.Events, Tasks: tr.Tasks, State: state}
	p, err := r.Encode()
	if err != nil {
		w.t.Fatalf("the record cannot be stored: %v", err)
	}
	return p
}

// jsonRoundTrip returns v as it would be after being sent or stored.
func jsonRoundTrip[T any](t testingT, v T) T {
	t.Helper()
	p, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	var out T
	if err := json.Unmarshal(p, &out); err != nil {
		t.Fatal(err)
	}
	return out
}

func (w *runFixture) startRun(by string, inputs record.Values) run.Transition {
	return w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: by, Start: &record.Start{Core: run.CoreVersion, Run: w.id, Workflow: w.defs.Workflow.Metadata.Name, Inputs: inputs}})
}

func (w *runFixture) startAttempt(task, worker string) run.Transition {
	return w.applyInput(record.Input{ID: "take:" + task + worker, Kind: record.InAttemptStart, By: "worker:" + worker, Attempt: &record.Attempt{Task: task, Worker: worker}})
}

func (w *runFixture) reportResult(task, worker string, r events.Result) run.Transition {
	return w.applyInput(record.Input{ID: "finish:" + task + worker, Kind: record.InAttemptFinish, By: "worker:" + worker, Attempt: &record.Attempt{Task: task, Worker: worker, Result: &r}})
}

func (w *runFixture) submitDecision(id, by, decision string, d events.Decide) run.Transition {
	d.ID, d.Run, d.Decision = id, w.id, decision
	return w.applyInput(record.Input{ID: by + ":" + id, Kind: record.InDecide, By: by, Decide: &d})
}

func (w *runFixture) grantLock(env string, n int64) run.Transition {
	return w.applyInput(record.Input{ID: fmt.Sprint("grant", n), Kind: record.InGranted, By: "environment:" + env, Granted: &record.Granted{Environment: env, Grant: n}})
}

// answerAll answers every message in the run's outbox.
func (w *runFixture) answerAll() {
	for len(w.state.Outbox) > 0 {
		m := w.state.Outbox[0]
		w.applyInput(record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine", Sent: &record.Sent{ID: m.Input.ID, Status: events.StatusApplied}})
	}
}

// openApprovalContent returns the content digest of the open approval.
func (w *runFixture) openApprovalContent() string {
	if w.state == nil || w.state.Open == nil {
		return "sha256:none"
	}
	return w.state.Open.Content
}

// allTasksDone reports whether all tasks other than notifications have ended.
func (w *runFixture) allTasksDone() bool {
	return !slices.ContainsFunc(w.state.Tasks, func(t *run.Task) bool { return !t.Detached && t.Status != "done" })
}

// waitReasons returns what the run is waiting for.
func (w *runFixture) waitReasons() []events.WaitReason { return run.Why(w.defs, w.state, w.clock) }

// verifyRecords verifies the records as an auditor would.
func (w *runFixture) verifyRecords() {
	w.t.Helper()
	if v := run.Verify(w.id, w.records, w.lookupDefinitions); !v.OK {
		w.t.Errorf("the records do not verify:\n%s", v.Problems)
	}
}

func clockText(ms int64) string {
	return "+" + (time.Duration(ms-testStartMillis) * time.Millisecond).String()
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
