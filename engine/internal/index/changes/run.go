// Package changes reports what runs changed in environments and when, with the
// evidence for each change: who started the run and how, who approved with which
// roles, test results, and which rules passed. It reads run records sequentially,
// so memory use depends on the number of concurrent runs, not on the total.
//
// A change is what a run does in an environment between acquiring and releasing
// its lock, and it starts when a worker does. A retried run makes a new change. A
// task that must not run twice and names no environment is also a change, with an
// unknown target.
package changes

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Run holds the changes of a run according to the records read so far.
type Run struct {
	ID      string
	V       int64  // version of the last record read
	Last    uint64 // log sequence number of that record
	Whole   bool   // all records up to V were read
	Over    bool   // the run has finished and has no pending work
	Parent  string
	Started time.Time // when the run started, in the logical time of its records
	Begun   bool      // a worker started a task; set only if Whole is false
	Broken  bool      // an emergency override was used
	Changes []*Change

	workflow, definition, catalog string
	by, via, outcome              string
	cause                         *events.Cause
	began                         time.Time
	again                         *events.Again

	tasks   map[string]*events.Task // the latest task for each path
	entered map[string]entry        // the decisions made on acquiring each environment's lock
	votes   []vote
	tests   []testResult
	gates   []gateResult
}

// Change is one change. It lasts until the run releases the environment.
type Change struct {
	Seq uint64 // log sequence number of the record that started it
	at  time.Time

	environment string
	grant       int64
	again       *events.Again
	entry       entry
	state       *run.State // the run's state when the change started
	view        events.Change
	undone      bool

	// The log sequence number and outcome of the run's first end after the change. What
	// a later retry does to the run is not evidence for this change.
	endSeq  uint64
	outcome string
}

// Lock returns the environment or FLAG@ENVIRONMENT of a change, and the number of the
// lock grant under which it was made.
func (c *Change) Lock() (place string, grant int64) { return c.environment, c.grant }

// entry holds the decisions made when a run acquired an environment's lock.
type entry struct {
	catalog  string            // digest of the active definitions
	rules    []record.Decision // rule decisions, without their inputs
	previous *record.Deployment
}

// vote is a user's decision on an approval.
type vote struct {
	events.DecisionView
	environments []string
	// Log sequence numbers of the records in which the approval ended without being
	// granted, and in which the vote became stale; 0 if that has not happened.
	voidSeq, staleSeq uint64
}

// testResult is the result of the test task at a path.
type testResult struct {
	at    time.Time
	state string
	events.Tests
}

// gateResult is the result of evaluating one gate rule.
type gateResult struct {
	at time.Time
	record.Decision
}

// Add processes the next stored record of the run. seq is its log sequence number,
// and at is when it was stored, which is truncated to milliseconds to match the
// audit log.
func (r *Run) Add(seq uint64, at time.Time, data []byte) error {
	at = at.Truncate(time.Millisecond)
	h, err := record.DecodeHead(data)
	if err != nil {
		return err
	}
	rec, err := decode(data)
	if err != nil {
		return err
	}
	if h.V == 1 {
		*r = Run{Whole: true, tasks: map[string]*events.Task{}, entered: map[string]entry{}}
		if err := r.start(at, rec); err != nil {
			return err
		}
	}
	r.Whole, r.ID, r.V, r.Last = r.Whole && h.V == r.V+1, h.ID, h.V, seq
	r.Started, r.Over = time.UnixMilli(h.Started).UTC(), h.Status == run.StatusDone && !h.Busy
	for _, d := range rec.Decisions {
		if strings.Contains(d.Rule, ".gate[") && strings.HasSuffix(d.Rule, ".require") {
			d.Inputs = nil
			r.gates = append(r.gates, gateResult{at, d})
		}
	}
	for i := range rec.Events {
		if err := r.applyEvent(seq, at, rec, &rec.Events[i]); err != nil {
			return err
		}
	}
	if r.Whole {
		for _, t := range rec.Tasks {
			r.tasks[t.State] = t
		}
	}
	return nil
}

// decode parses a record but leaves its state undecoded. The state is the last and
// largest field, and only a few of the many records need it.
func decode(data []byte) (*record.Record, error) {
	if i := bytes.Index(data, []byte(`,"state":{`)); i >= 0 {
		if rec, err := record.Decode(slices.Concat(data[:i], []byte("}"))); err == nil {
			rec.State = data[i+len(`,"state":`) : len(data)-1]
			return rec, nil
		}
	}
	return record.Decode(data) // decode the whole record, because "state" matched some other field
}

func (r *Run) start(at time.Time, rec *record.Record) error {
	st, err := run.Load(rec.State)
	if err != nil {
		return err
	}
	r.workflow, r.definition, r.catalog = st.Workflow, st.Def, st.Catalog
	r.by, r.cause, r.via, r.began = st.RequestedBy, st.Cause, rec.In.Via, at
	if st.Parent != nil {
		r.Parent, r.via = st.Parent.Run, "run"
	}
	return nil
}

// applyEvent processes one event of a record.
func (r *Run) applyEvent(seq uint64, at time.Time, rec *record.Record, e *record.Emitted) error {
	h := &e.Data
	switch e.Type {
	case events.TaskStarted:
		return r.taskStarted(seq, at, rec, h)
	case events.TaskFinished:
		r.taskFinished(at, rec, h)
	case events.RunFinished:
		for _, c := range r.Changes {
			if c.endSeq == 0 {
				c.endSeq, c.outcome = seq, h.Outcome
			}
		}
		r.outcome = h.Outcome
	case events.RunRetried:
		r.outcome, r.again = "", &events.Again{By: h.By, At: at, From: h.To, Reason: h.Reason}
	case events.ApprovalDecided:
		r.addVote(at, rec, h)
	case events.ApprovalStale:
		r.markStale(h)
	case events.ApprovalClosed:
		r.closeApproval(h)
	case events.EnvironmentGranted:
		if r.Whole {
			r.entered[h.Environment] = entryOf(rec, h.Environment)
		}
	case events.DeploymentStep:
		return r.releaseStarted(seq, at, rec, h)
	case events.EnvironmentDeployed:
		if c := r.latest(h.Environment); c != nil {
			c.view.Artifact, c.view.URL, c.undone = h.Artifact, h.URL, false
		}
	case events.EffectUndone:
		r.markUndone(h)
	case events.EnvironmentReleased:
		if c := r.latest(h.Environment); c != nil && c.view.EndedAt == nil {
			c.view.EndedAt = &at
		}
	}
	return nil
}

// entryOf returns the decisions in the record in which a run acquired a lock.
func entryOf(rec *record.Record, environment string) entry {
	e := entry{catalog: rec.Catalog}
	if rec.In.Granted != nil {
		e.previous = rec.In.Granted.Deployed
	}
	if _, in, ok := workflows.CutFlagPlace(environment); ok {
		environment = in
	}
	for _, d := range rec.Decisions {
		if d.Of == "Environment/"+environment || strings.HasPrefix(d.Of, "Policy/") {
			d.Inputs = nil
			e.rules = append(e.rules, d)
		}
	}
	return e
}

// taskStarted adds a task that can change something to the current change,
// starting a new change if needed.
func (r *Run) taskStarted(seq uint64, at time.Time, rec *record.Record, h *events.Happening) error {
	t := r.tasks[h.State]
	if !r.Whole {
		r.Begun = true
	}
	if t == nil || !canChange(t) {
		return nil
	}
	c := r.changeOf(t)
	if c == nil {
		st, err := run.Load(rec.State)
		if err != nil {
			return err
		}
		c = &Change{Seq: seq, at: at, environment: environmentOf(t), grant: t.Fence.Grant, again: r.again, entry: r.entered[environmentOf(t)], state: st}
		r.Changes = append(r.Changes, c)
	}
	c.addWork(t, h.Worker)
	return nil
}

// releaseStarted starts a change when a run starts releasing a flag, which
// involves no worker.
func (r *Run) releaseStarted(seq uint64, at time.Time, rec *record.Record, h *events.Happening) error {
	if _, _, ok := workflows.CutFlagPlace(h.Environment); !ok {
		return nil
	}
	if !r.Whole {
		r.Begun = true
	}
	st, err := run.Load(rec.State)
	if err != nil {
		return err
	}
	if c := r.latest(h.Environment); c != nil && c.grant == st.Grants[h.Environment] && c.again == r.again {
		return nil
	}
	c := &Change{Seq: seq, at: at, environment: h.Environment, grant: st.Grants[h.Environment], again: r.again, entry: r.entered[h.Environment], state: st}
	c.view.Kind, c.view.Work = events.ChangeRelease, []events.Work{{State: h.State, Kind: "release"}}
	r.Changes = append(r.Changes, c)
	return nil
}

// releaseFinished records the outcome of the flag release at a path.
func (r *Run) releaseFinished(at time.Time, h *events.Happening) {
	for _, c := range slices.Backward(r.Changes) {
		if c.view.Kind == events.ChangeRelease && c.view.Work[0].State == h.State {
			c.view.Work[0].Outcome, c.view.Result, c.view.EndedAt = h.Outcome, h.Outcome, &at
			return
		}
	}
}

// canChange reports whether a task can change something: it works in an
// environment or must not run twice. The built-in kind "plan" only reads.
func canChange(t *events.Task) bool {
	if t.Kind == "plan" && t.KindDigest == "" && t.Runs == events.RunsRepeatable {
		return false
	}
	return t.Mode != events.ModeStatus && (t.Environment != nil || t.Runs == events.RunsOnce)
}

func environmentOf(t *events.Task) string {
	if t.Environment == nil {
		return ""
	}
	return t.Environment.Name
}

// changeOf returns the change that a task belongs to, or nil if it starts a new
// one.
func (r *Run) changeOf(t *events.Task) *Change {
	c := r.latest(environmentOf(t))
	if c == nil || c.grant != t.Fence.Grant || c.again != r.again {
		return nil
	}
	return c
}

// latest returns the latest change to an environment, or nil.
func (r *Run) latest(environment string) *Change {
	for _, c := range slices.Backward(r.Changes) {
		if c.environment == environment {
			return c
		}
	}
	return nil
}

// markUndone records that a task's effect was rolled back.
func (r *Run) markUndone(h *events.Happening) {
	for _, c := range slices.Backward(r.Changes) {
		if c.environment == h.Environment && slices.ContainsFunc(c.view.Work, func(w events.Work) bool { return w.State == h.State }) {
			c.undone = true
			return
		}
	}
}

// addWork records that a worker started a task of the change.
func (c *Change) addWork(t *events.Task, worker string) {
	c.view.EndedAt = nil
	if kind := kindOf(t); c.view.Kind == "" || kind == events.ChangeDeploy {
		c.view.Kind = kind
	}
	if artifact, _ := t.With["artifact"].(string); c.view.Kind == events.ChangeDeploy && c.view.Artifact == "" {
		c.view.Artifact = artifact
	}
	for i := range c.view.Work {
		if w := &c.view.Work[i]; w.State == t.State {
			w.Worker, w.Outcome = worker, ""
			return
		}
	}
	c.view.Work = append(c.view.Work, events.Work{State: t.State, Kind: t.Kind, Pool: t.Pool, Worker: worker})
}

// kindOf returns the kind of change that a task makes.
func kindOf(t *events.Task) string {
	switch {
	case strings.HasPrefix(t.State, "undo."):
		return events.ChangeUndo
	case t.Kind != "deploy":
		return events.ChangeTask
	case t.With["action"] == "stop":
		return events.ChangeStop
	case t.With["action"] == "remove":
		return events.ChangeRemove
	}
	return events.ChangeDeploy
}

// taskFinished records the outcome of a task.
func (r *Run) taskFinished(at time.Time, rec *record.Record, h *events.Happening) {
	out := h.Outputs
	if a := rec.In.Attempt; out == nil && a != nil && a.Result != nil && h.Outcome == events.Succeeded { // events omit outputs if the record was too large
		out = a.Result.Outputs
	}
	if out != nil {
		passed, one := out["passed"].(float64)
		failed, both := out["failed"].(float64)
		if skipped, _ := out["skipped"].(float64); one && both {
			r.tests = append(r.tests, testResult{at, h.State, events.Tests{Passed: int64(passed), Failed: int64(failed), Skipped: int64(skipped)}})
		}
	}
	t := r.tasks[h.State]
	if t == nil {
		r.releaseFinished(at, h)
	}
	if t == nil || !canChange(t) {
		return
	}
	c := r.changeOf(t)
	if c == nil { // no worker started the task
		return
	}
	for i := range c.view.Work {
		if c.view.Work[i].State == h.State {
			c.view.Work[i].Outcome = h.Outcome
		}
	}
	c.view.Result, c.view.EndedAt = h.Outcome, &at
}

func (r *Run) addVote(at time.Time, rec *record.Record, h *events.Happening) {
	d := events.DecisionView{By: h.By, Roles: h.Roles, Decision: h.Decision, At: at, Comment: h.Comment, State: h.State, To: h.To, From: h.At, Inputs: h.Inputs}
	if rec.In.Decide != nil {
		d.Via = rec.In.Decide.Via
	}
	r.votes = append(r.votes, vote{DecisionView: d, environments: h.Environments})
}

// markStale marks a vote as stale because the content that it was cast on has
// changed.
func (r *Run) markStale(h *events.Happening) {
	for i := len(r.votes) - 1; i >= 0; i-- {
		if s := &r.votes[i]; s.By == h.By && s.Decision == h.Decision && s.State == h.State {
			s.staleSeq = cmp.Or(s.staleSeq, r.Last)
			return
		}
	}
}

// closeApproval handles the end of an approval. If the approval was not granted,
// its votes are void.
func (r *Run) closeApproval(h *events.Happening) {
	for i := range r.votes {
		if s := &r.votes[i]; s.State == h.State && h.Outcome != events.Succeeded {
			s.voidSeq = cmp.Or(s.voidSeq, r.Last)
		}
	}
}
