package run_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// simEnvironment is an environment in a simulation.
type simEnvironment struct {
	name          string
	state         *env.Environment
	version       int64
	lastGrant     int64
	revokedGrants map[int64]bool // grants that a user revoked
}

// sim simulates an installation without a real clock or disk: several runs and the
// environments that they share. Messages between them may be late or duplicated, and
// their responses may be lost.
type sim struct {
	t              *rapid.T
	cats           []*workflows.Catalog
	cat            *workflows.Catalog
	clock          int64
	runs           []*runFixture
	environments   map[string]*simEnvironment
	keys           map[string]*simKey
	pastInputs     []pastInput
	attemptWorkers map[string]string
	openApprovals  map[string]*approvalModel // by run: an independent model of its open approval
	canceledRuns   map[string]bool           // by run: whether a cancellation was acknowledged
	startedVisits  map[string][]int          // by run and path: the visits in which work was started and not undone
	seq            int
}

type pastInput struct {
	fixture  *runFixture
	in       record.Input
	at       int64
	recorded bool
}

// approvalModel tracks an approval from its events alone.
type approvalModel struct {
	state string
	votes map[string]modelVote // the latest vote of each user
}

// modelVote is a user's decision, with the roles that they held at the time.
type modelVote struct {
	decision   string
	roles      []string
	delegate   string
	notBefore  int64 // for a deferred approval
	onBehalfOf []string
}

// approvers returns the users whose approval counts at a time, with their roles.
func (q *approvalModel) approvers(now int64) map[string][]string {
	out := map[string][]string{}
	for who, w := range q.votes {
		counts := w.decision == events.Approve || w.decision == events.Defer && w.notBefore <= now
		for _, other := range w.onBehalfOf {
			counts = counts && q.votes[other].decision == events.Delegate && q.votes[other].delegate == who
		}
		if counts {
			out[who] = w.roles
		}
	}
	return out
}

func newSim(t *rapid.T, cats []*workflows.Catalog) *sim {
	s := &sim{t: t, cats: cats, cat: cats[0], clock: testStartMillis, environments: map[string]*simEnvironment{}, keys: map[string]*simKey{}, attemptWorkers: map[string]string{},
		openApprovals: map[string]*approvalModel{}, canceledRuns: map[string]bool{}, startedVisits: map[string][]int{}}
	for i, wf := range rapid.SliceOfN(rapid.SampledFrom([]string{"road", "cross", "council", "slow", "slow", "fleet", "fleet", "ears", "ears", "reckless"}), 1, 3).Draw(t, "workflows") {
		w := s.newCheckedFixture(wf)
		w.id = fmt.Sprint("r", i)
		s.runs = append(s.runs, w)
		if a := w.startRun("marta", nil).Answer; a.Status != events.StatusApplied {
			t.Fatalf("start: %+v", a)
		}
	}
	return s
}

func (s *sim) environment(name string) *simEnvironment {
	if s.environments[name] == nil {
		s.environments[name] = &simEnvironment{name: name, revokedGrants: map[int64]bool{}}
	}
	return s.environments[name]
}

// stepRun applies an input to a run, and stores it so that it can be repeated.
func (s *sim) stepRun(w *runFixture, in record.Input) record.Answer {
	w.clock = s.clock
	before := w.state
	tr := w.applyInput(in)
	s.pastInputs = append(s.pastInputs, pastInput{w, in, s.clock, tr.Record})
	s.checkPause(w, before, in, tr)
	return tr.Answer
}

// stepEnvironment applies an input to an environment, on both its in-memory and its
// stored state.
func (s *sim) stepEnvironment(p *simEnvironment, in record.Input) record.Answer {
	in = jsonRoundTrip(s.t, in)
	var stored *env.Environment
	if p.state != nil {
		stored = jsonRoundTrip(s.t, p.state)
	}
	tr := env.StepEnvironment(s.cat, p.name, p.state, p.version+1, in, s.clock)
	again := env.StepEnvironment(s.cat, p.name, stored, p.version+1, in, s.clock)
	a, _ := json.Marshal(tr)
	b, _ := json.Marshal(again)
	if string(a) != string(b) {
		s.t.Fatalf("environment %s, input %s: the state in memory and the stored one decide differently:\n%s\n%s", p.name, in.Kind, a, b)
	}
	if tr.Record {
		next := tr.State.(*env.Environment)
		if next.Last < p.lastGrant {
			s.t.Fatalf("environment %s: the grant's number went back from %d to %d", p.name, p.lastGrant, next.Last)
		}
		p.state, p.version, p.lastGrant = next, p.version+1, next.Last
	}
	return tr.Answer
}

// deliver delivers one outbox message. Unless answered is true, the response is
// lost.
func (s *sim) deliver(from any, m record.Send, answered bool) {
	var a record.Answer
	switch m.To {
	case record.Environment:
		a = s.stepEnvironment(s.environment(m.ID), m.Input)
	case record.Key:
		a = s.stepKey(s.concurrencyKey(m.ID), m.Input)
	case record.Run:
		a = s.deliverToRun(m.ID, m.Input)
	}
	if !answered {
		return
	}
	in := record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine", Sent: &record.Sent{ID: m.Input.ID, Status: a.Status, Reason: a.Reason}}
	switch from := from.(type) {
	case *runFixture:
		s.stepRun(from, in)
	case *simEnvironment:
		s.stepEnvironment(from, in)
	case *simKey:
		s.stepKey(from, in)
	}
}

// pendingMessages returns each sender that has a pending message, and its first
// message.
func (s *sim) pendingMessages() (from []any, what []record.Send) {
	for _, w := range s.runs {
		if len(w.state.Outbox) > 0 {
			from, what = append(from, w), append(what, w.state.Outbox[0])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.environments)) {
		if p := s.environments[name]; p.state != nil && len(p.state.Outbox) > 0 {
			from, what = append(from, p), append(what, p.state.Outbox[0])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.keys)) {
		if k := s.keys[name]; k.state != nil && len(k.state.Outbox) > 0 {
			from, what = append(from, k), append(what, k.state.Outbox[0])
		}
	}
	return from, what
}

var simUsers = []string{"ana", "marta", "li", "jonas", "zoe"}

// randomAction performs one randomly chosen action.
func (s *sim) randomAction() {
	s.seq++
	w := s.runs[rapid.IntRange(0, len(s.runs)-1).Draw(s.t, "run")]
	id := fmt.Sprint("c", s.seq)
	what := rapid.SampledFrom([]string{"deliver", "deliver", "deliver", "take", "take", "take", "finish", "finish", "finish", "lost", "time", "time", "decide", "decide",
		"decide", "cancel", "again", "free", "apply", "hold", "hold", "glass", "event", "event", "pause", "pause", "resume", "retry", "retry"}).Draw(s.t, "what")
	switch what {
	case "deliver":
		if from, what := s.pendingMessages(); len(from) > 0 {
			i := rapid.IntRange(0, len(from)-1).Draw(s.t, "message")
			s.deliver(from[i], what[i], rapid.Bool().Draw(s.t, "answered"))
		}
	case "take":
		if task := s.randomTaskID(w); task != "" {
			s.stepRun(w, attemptInput(record.InAttemptStart, task, s.randomWorker(), nil))
		}
	case "finish":
		s.finishRandomAttempt(w)
	case "lost":
		for _, task := range slices.Sorted(maps.Keys(w.state.Running())) {
			s.stepRun(w, attemptInput(record.InAttemptLost, task, w.state.Running()[task], nil))
			break
		}
	case "time":
		s.clock += rapid.SampledFrom([]int64{1, 1_000, 60_000, 3_600_000}).Draw(s.t, "time")
		if d := w.state.NextDeadline(); d > s.clock && rapid.Bool().Draw(s.t, "to the deadline") {
			s.clock = d
		}
		s.stepRun(w, record.Input{ID: "timer", Kind: record.InTimer, By: "engine"})
		s.fireEnvironmentTimers()
	case "decide":
		content := w.openApprovalContent()
		if rapid.IntRange(0, 9).Draw(s.t, "wrong content") == 0 {
			content = "sha256:0"
		}
		who := rapid.SampledFrom(simUsers).Draw(s.t, "who")
		d := &events.Decide{ID: id, Run: w.id, Content: content}
		d.Decision = rapid.SampledFrom([]string{events.Approve, events.Approve, events.Approve, events.Approve, events.Approve, events.Approve, events.Reject,
			events.RequestChanges, events.Delegate, events.Defer, events.Withdraw, events.Escalate}).Draw(s.t, "decision")
		switch d.Decision {
		case events.Delegate:
			d.To = rapid.SampledFrom(simUsers).Draw(s.t, "to")
		case events.Defer:
			d.NotBefore = time.UnixMilli(s.clock + 600_000)
		}
		s.stepRun(w, record.Input{ID: id, Kind: record.InDecide, By: who, Decide: d})
	case "cancel":
		if rapid.IntRange(0, 3).Draw(s.t, "really") == 0 {
			who := rapid.SampledFrom(simUsers).Draw(s.t, "who")
			s.stepRun(w, record.Input{ID: id, Kind: record.InCancel, By: who, Cancel: &events.CancelRun{ID: id, Run: w.id}})
		}
	case "event":
		s.stepRun(w, s.randomSignal(w))
	case "pause", "resume", "retry":
		s.stepRun(w, s.userCommand(w, what, rapid.SampledFrom([]string{"marta", "marta", "marta", "li", "zoe"}).Draw(s.t, "who")))
	case "again":
		s.resendOldInput()
	case "free":
		if rapid.IntRange(0, 3).Draw(s.t, "really") == 0 && len(s.environments) > 0 {
			s.forceUnlock(s.environments[rapid.SampledFrom(slices.Sorted(maps.Keys(s.environments))).Draw(s.t, "place")], id)
		}
	case "hold":
		s.changeRandomHold(id)
	case "glass":
		if rapid.IntRange(0, 3).Draw(s.t, "really") == 0 {
			env := rapid.SampledFrom([]string{"guarded", "staging"}).Draw(s.t, "environment")
			s.stepRun(w, record.Input{ID: id, Kind: record.InBreakGlass, By: "jonas", Glass: &events.BreakGlass{ID: id, Run: w.id, Environment: env, Reason: "it burns"}})
		}
	case "apply":
		s.cat = s.cats[rapid.IntRange(0, len(s.cats)-1).Draw(s.t, "definitions")]
		for _, w := range s.runs {
			w.activateCatalog(s.cat)
		}
	}
	s.checkInvariants()
}

func attemptInput(kind, task, worker string, r *events.Result) record.Input {
	return record.Input{ID: kind + task, Kind: kind, By: "worker:" + worker, Attempt: &record.Attempt{Task: task, Worker: worker, Result: r}}
}

func (s *sim) randomWorker() string {
	return rapid.SampledFrom([]string{"w1", "w2"}).Draw(s.t, "worker")
}

// randomTaskID returns the ID of a published task, usually a recent one.
func (s *sim) randomTaskID(w *runFixture) string {
	if len(w.published) == 0 {
		return ""
	}
	back := rapid.SampledFrom([]int{1, 1, 1, 2, 2, 3, 4, 5, 9}).Draw(s.t, "task")
	return w.published[max(0, len(w.published)-back)].ID
}

func (s *sim) finishRandomAttempt(w *runFixture) {
	task, worker := s.randomTaskID(w), s.randomWorker()
	if held := w.state.Running(); len(held) > 0 && rapid.IntRange(0, 4).Draw(s.t, "one that runs") > 0 {
		task = rapid.SampledFrom(slices.Sorted(maps.Keys(held))).Draw(s.t, "running")
		worker = held[task]
	}
	outcome := rapid.SampledFrom([]string{events.Succeeded, events.Succeeded, events.Succeeded, events.Succeeded, events.Failed, events.TimedOut,
		events.Cancelled, events.Inconclusive, "nonsense"}).Draw(s.t, "outcome")
	r := resultWithOutputs(outcome)
	if rapid.Bool().Draw(s.t, "undone") {
		r.Facts["undone"] = true
	}
	if rapid.IntRange(0, 2).Draw(s.t, "authors") == 0 {
		r.Facts["authors"] = []any{"ana@acme.example"}
	}
	r.Outputs["value"] = rapid.SampledFrom([]float64{0.5, 0.5, 0.5, 1.5, 2.5}).Draw(s.t, "value")
	if rapid.Bool().Draw(s.t, "baseline") {
		r.Outputs["baseline"] = 1
	}
	if r.Error != nil {
		r.Error.Code = rapid.SampledFrom([]string{"broken", "again"}).Draw(s.t, "code")
		r.Error.Retryable = rapid.Bool().Draw(s.t, "retryable")
	}
	if rapid.IntRange(0, 5).Draw(s.t, "bad outputs") == 0 {
		r.Outputs["size"], r.Outputs["url"] = "large", 7
	}
	s.stepRun(w, attemptInput(record.InAttemptFinish, task, worker, &r))
}

// resultWithOutputs returns a result that has the outputs of every task kind.
func resultWithOutputs(outcome string) events.Result {
	r := events.Result{Outcome: outcome, Facts: map[string]any{}, Outputs: map[string]any{"digest": "sha256:aa", "size": 50, "ratio": 0.25, "names": []any{"x"},
		"more": map[string]any{"go": "home", "big": 1 << 60, "$time": "2026-01-01T00:00:00Z"}, "version": 3, "where": "here",
		"value": 0.5, "baseline": 1, "url": "http://x", "artifact": "c1", "previous": "", "instances": 2, "durationMs": 1}}
	if outcome != events.Succeeded {
		r.Error = &events.TaskError{Code: "broken", Message: "it broke"}
	}
	return r
}

// resendOldInput repeats an earlier input, which must change nothing.
func (s *sim) resendOldInput() {
	if len(s.pastInputs) == 0 {
		return
	}
	g := s.pastInputs[len(s.pastInputs)-1-rapid.IntRange(0, min(len(s.pastInputs)-1, 12)).Draw(s.t, "which")]
	if s.clock-g.at > 600_000 || g.in.Kind == record.InTimer || g.in.Kind == record.InGranted || g.in.Kind == record.InKeyGranted {
		return // old inputs are forgotten, timers are not deduplicated, and a declined grant may be wanted now
	}
	g.fixture.clock = s.clock
	tr := g.fixture.applyInput(g.in)
	switch {
	case !tr.Record:
	case g.in.Kind == record.InAttemptStart && tr.Answer.Status == events.StatusApplied: // the first start request came too early, so the repeat may be granted
	case g.in.Kind == record.InAttemptFinish: // the worker did not hold the attempt then, or the result is too old to be recognized
	case g.in.Kind == record.InSignal && !g.recorded: // the run was not listening the first time
	default:
		s.t.Fatalf("a repeated %s made a record: %+v", g.in.Kind, tr.Answer)
	}
}

// changeRandomHold places a temporary or permanent hold on a random environment, or
// removes all of its holds.
func (s *sim) changeRandomHold(id string) {
	if len(s.environments) == 0 {
		return
	}
	p := s.environments[rapid.SampledFrom(slices.Sorted(maps.Keys(s.environments))).Draw(s.t, "place")]
	in := record.Input{ID: id, Kind: record.InEnvUnhold, By: "jonas", Hold: &events.HoldEnvironment{ID: id, Environment: p.name, Reason: "a look"}}
	if rapid.Bool().Draw(s.t, "hold") {
		in.Kind = record.InEnvHold
		if rapid.Bool().Draw(s.t, "for a while") {
			in.Hold.Until = time.UnixMilli(s.clock + 1_800_000)
		}
	}
	s.stepEnvironment(p, in)
}

// fireEnvironmentTimers fires the environment timers that are due.
func (s *sim) fireEnvironmentTimers() {
	for _, name := range slices.Sorted(maps.Keys(s.environments)) {
		if p := s.environments[name]; p.state != nil && p.state.NextDeadline() > 0 && p.state.NextDeadline() <= s.clock {
			s.stepEnvironment(p, record.Input{ID: "timer", Kind: record.InTimer, By: "engine"})
		}
	}
}

func (s *sim) forceUnlock(p *simEnvironment, id string) {
	if p.state == nil || p.state.Holder == nil {
		return
	}
	grant := p.state.Holder.Grant
	a := s.stepEnvironment(p, record.Input{ID: id, Kind: record.InEnvFree, By: "jonas"})
	if a.Status != events.StatusApplied {
		s.t.Fatalf("free: %+v", a)
	}
	p.revokedGrants[grant] = true
}

// checkTransition checks the invariants of one transition of a run.
func (s *sim) checkTransition(w *runFixture, in record.Input, tr run.Transition) {
	if in.Kind == record.InAttemptStart && tr.Answer.Status == events.StatusApplied {
		if other, granted := s.attemptWorkers[in.Attempt.Task]; granted && other != in.Attempt.Worker {
			s.t.Fatalf("attempt %s was granted to %s and to %s", in.Attempt.Task, other, in.Attempt.Worker)
		}
		s.attemptWorkers[in.Attempt.Task] = in.Attempt.Worker
	}
	if slices.ContainsFunc(tr.Events, func(e record.Emitted) bool { return e.Type == events.RunRetried }) {
		delete(s.canceledRuns, w.id)
	}
	if s.canceledRuns[w.id] && w.defs.Workflow.Spec.OnCancel == "" {
		for _, task := range tr.Tasks {
			if !strings.HasPrefix(task.State, "finally.") && !strings.HasPrefix(task.State, "notify.") && !strings.HasPrefix(task.State, "undo.") {
				s.t.Fatalf("%s was published after the cancel", task.State)
			}
		}
	}
	if in.Kind == record.InCancel && tr.Answer.Status == events.StatusApplied {
		s.canceledRuns[w.id] = true
	}
	s.checkEffects(w, in, tr)
	for _, e := range tr.Events {
		s.trackApproval(w, e)
	}
	for _, task := range tr.Tasks {
		if task.Environment != nil && task.Mode == "" && task.Fence.Grant == 0 {
			s.t.Fatalf("%s was published without a grant of %s", task.State, task.Environment.Name)
		}
	}
}

// checkEffects tracks started and undone work independently, and checks that nothing
// is undone twice or without having started.
func (s *sim) checkEffects(w *runFixture, in record.Input, tr run.Transition) {
	if in.Kind == record.InAttemptStart && tr.Answer.Status == events.StatusApplied {
		i := slices.IndexFunc(w.published, func(task *events.Task) bool { return task.ID == in.Attempt.Task })
		if task := w.published[i]; task.Mode == "" && !strings.HasPrefix(task.State, "undo.") {
			head, _, _ := strings.Cut(task.State, ".")
			key, visit := w.id+" "+task.State, w.state.Visits[head]
			if !slices.Contains(s.startedVisits[key], visit) {
				s.startedVisits[key] = append(s.startedVisits[key], visit)
			}
		}
	}
	for _, e := range tr.Events {
		key := w.id + " " + e.Data.State
		switch e.Type {
		case events.EnvironmentReleased:
			if s.hasPartialDeployment(w, e.Data.Environment) {
				s.t.Fatalf("%s gave %s back with a deployment part of the way", w.id, e.Data.Environment)
			}
		case events.EffectUndone:
			if len(s.startedVisits[key]) == 0 {
				s.t.Fatalf("%s was undone, and had not been begun or was undone before", key)
			}
			s.startedVisits[key] = s.startedVisits[key][:len(s.startedVisits[key])-1]
		}
	}
	for _, task := range tr.Tasks {
		if of, undoes := strings.CutPrefix(task.State, "undo."); undoes && len(s.startedVisits[w.id+" "+of]) == 0 {
			s.t.Fatalf("%s is to be undone, and had not been begun or was undone before", of)
		}
	}
}

// hasPartialDeployment reports whether a run has a partly completed deployment in an
// environment.
func (s *sim) hasPartialDeployment(w *runFixture, env string) bool {
	return slices.ContainsFunc(w.lastTransition.State.Effects, func(e *run.Effect) bool {
		return e.Deploys && e.Env == env && e.Status == "begun" && e.Weight > 0 && e.Weight < 100 && e.Grant > 0 && !s.environment(env).revokedGrants[e.Grant]
	})
}

// trackApproval updates the approval model from an event, and validates an approval
// that succeeds.
func (s *sim) trackApproval(w *runFixture, e record.Emitted) {
	h := e.Data
	switch e.Type {
	case events.ApprovalRequested:
		s.openApprovals[w.id] = &approvalModel{state: h.State, votes: map[string]modelVote{}}
	case events.ApprovalDecided:
		if h.Decision != events.Escalate {
			s.recordVote(s.openApprovals[w.id], h)
		}
	case events.ApprovalStale:
		if q := s.openApprovals[w.id]; q != nil && q.state == h.State {
			delete(q.votes, h.By)
		}
	case events.ApprovalClosed:
		q := s.openApprovals[w.id]
		delete(s.openApprovals, w.id)
		if h.Outcome == events.Succeeded {
			s.checkApprovalValid(w, q)
		}
	}
}

// recordVote adds a decision to the approval model.
func (s *sim) recordVote(q *approvalModel, h events.Happening) {
	said := modelVote{decision: h.Decision, roles: s.cat.RolesOf(h.By), delegate: h.To}
	for _, who := range slices.Sorted(maps.Keys(q.votes)) {
		if other := q.votes[who]; other.decision == events.Delegate && other.delegate == h.By && h.Decision != events.Delegate {
			said.roles, said.onBehalfOf = slices.Concat(said.roles, other.roles), append(said.onBehalfOf, who)
		}
	}
	if h.At != nil {
		said.notBefore = h.At.UnixMilli()
	}
	q.votes[h.By] = said
}

func (s *sim) checkApprovalValid(w *runFixture, q *approvalModel) {
	yes := q.approvers(s.clock)
	for who, said := range q.votes {
		if said.decision == events.Reject || said.decision == events.RequestChanges {
			if _, lapsed := yes[who]; !lapsed && len(said.onBehalfOf) == 0 {
				s.t.Fatalf("an approval at %s succeeded though %s said %s", q.state, who, said.decision)
			}
		}
	}
	authors := []string{"ana"}
	var need []string // the roles that the quorum requires, one entry per approval
	excluded := map[string]bool{}
	switch q.state {
	case "approve":
		need, excluded = []string{"release-manager", "release-lead"}, map[string]bool{"marta": true, "ana": true}
	case "first":
		need, excluded = []string{"release-manager", "release-manager", "release-lead"}, map[string]bool{"marta": true}
	case "ask":
		if len(yes) < 2 {
			s.t.Fatalf("the approval at ask succeeded with %d people", len(yes))
		}
	}
	for who := range yes {
		if excluded[who] || who == "zoe" && len(q.votes[who].onBehalfOf) == 0 {
			s.t.Fatalf("%s's approval at %s was taken", who, q.state)
		}
	}
	if !canFillSeats(need, yes) {
		s.t.Fatalf("the approval at %s succeeded with %v, which cannot fill %v", q.state, yes, need)
	}
	if q.state == "approve" && !slices.ContainsFunc(slices.Collect(maps.Keys(yes)), func(u string) bool { return u != "marta" && !slices.Contains(authors, u) }) {
		s.t.Fatalf("nobody but %v approved", yes)
	}
}

// canFillSeats reports, by brute force, whether distinct users can fill the seats.
func canFillSeats(seats []string, people map[string][]string) bool {
	if len(seats) == 0 {
		return true
	}
	for who, roles := range people {
		if slices.Contains(roles, seats[0]) {
			rest := maps.Clone(people)
			delete(rest, who)
			if canFillSeats(seats[1:], rest) {
				return true
			}
		}
	}
	return false
}

// checkInvariants checks what must be true of the whole simulation at all times.
func (s *sim) checkInvariants() {
	owner := map[string]string{}
	for _, w := range s.runs {
		if !w.state.Done() && len(w.waitReasons()) == 0 {
			s.t.Fatalf("run %s is in %s and waits for nothing", w.id, w.state.At)
		}
		if w.state.Done() && slices.ContainsFunc(w.state.Tasks, func(t *run.Task) bool { return !t.Detached }) && !w.allTasksDone() {
			s.t.Fatalf("run %s has ended and has tasks", w.id)
		}
		for name, grant := range w.state.Grants {
			if s.environment(name).revokedGrants[grant] {
				continue // a user revoked the grant, and the run has not been told yet
			}
			if other := owner[name]; other != "" {
				s.t.Fatalf("environment %s belongs to %s and %s", name, other, w.id)
			}
			owner[name] = w.id
		}
	}
	s.checkDeployments()
	s.checkKeysAndChildren()
}

// checkDeployments checks that no environment has concurrent deployments, and that a
// partial deployment keeps its lock.
func (s *sim) checkDeployments() {
	at := map[string]string{}
	for _, w := range s.runs {
		for _, task := range w.state.Tasks {
			if task.Kind != "deploy" || task.Status != "running" && task.Status != "cancelling" || s.environment(task.Env).revokedGrants[w.state.Grants[task.Env]] || w.state.Grants[task.Env] == 0 {
				continue
			}
			if other := at[task.Env]; other != "" {
				s.t.Fatalf("%s and %s of %s deploy to %s at a time", other, task.Path, w.id, task.Env)
			}
			at[task.Env] = task.Path
		}
		for _, e := range w.state.Effects {
			p := s.environment(e.Env)
			if e.Deploys && e.Weight > 0 && e.Weight < 100 && e.Status == "begun" && e.Grant > 0 && !p.revokedGrants[e.Grant] && (p.state.Holder == nil || p.state.Holder.Run != w.id) {
				s.t.Fatalf("%s is part of the way to %s, which is held by %+v", e.Path, e.Env, p.state.Holder)
			}
		}
	}
}

// drain runs everything to completion: messages arrive, tasks succeed, users
// approve, time passes, and eventually the remaining runs are canceled.
func (s *sim) drain() {
	s.cat = s.cats[0]
	for round := 0; ; round++ {
		for _, w := range s.runs {
			w.activateCatalog(s.cat)
			s.advanceRun(w, round)
		}
		for range 50 {
			from, what := s.pendingMessages()
			if len(from) == 0 {
				break
			}
			for i := range from {
				s.deliver(from[i], what[i], true)
			}
		}
		s.fireEnvironmentTimers()
		for _, name := range slices.Sorted(maps.Keys(s.environments)) { // a user removes holds and unlocks environments with unknown contents
			if h := s.environments[name].state; h != nil && len(h.Holds) > 0 {
				id := fmt.Sprint("unhold", round)
				s.stepEnvironment(s.environments[name], record.Input{ID: id, Kind: record.InEnvUnhold, By: "jonas", Hold: &events.HoldEnvironment{ID: id, Environment: name}})
			}
			if h := s.environments[name].state; h != nil && h.Holder != nil {
				if w := s.runByID(h.Holder.Run); w.state.Done() && w.state.Kept[name] != "" {
					s.forceUnlock(s.environments[name], fmt.Sprint("free", round))
				}
			}
		}
		s.checkInvariants()
		if from, _ := s.pendingMessages(); len(from) == 0 && !slices.ContainsFunc(s.runs, func(w *runFixture) bool { return !w.state.Done() }) {
			break
		}
		if round > 60 {
			for _, w := range s.runs {
				s.t.Logf("%s: %s %+v, outbox %+v", w.id, w.state.At, w.waitReasons(), w.state.Outbox)
			}
			for _, p := range s.environments {
				j, _ := json.Marshal(p.state)
				s.t.Logf("%s: %s", p.name, j)
			}
			s.t.Fatalf("not everything came to its end")
		}
	}
	for name, p := range s.environments {
		if p.state != nil && (p.state.Holder != nil || len(p.state.Queue) > 0) {
			s.t.Fatalf("all runs have ended, and environment %s is held by %+v, awaited by %+v", name, p.state.Holder, p.state.Queue)
		}
	}
}

func (s *sim) runByID(id string) *runFixture {
	return s.runs[slices.IndexFunc(s.runs, func(w *runFixture) bool { return w.id == id })]
}

// eligibleUsers returns the users who could unblock a run.
func (s *sim) eligibleUsers(w *runFixture) (who []string) {
	for _, r := range w.waitReasons() {
		who = append(who, r.Can...)
	}
	return who
}

// advanceRun makes progress on one run.
func (s *sim) advanceRun(w *runFixture, round int) {
	s.clock++
	if w.state.Paused != nil {
		s.stepRun(w, s.userCommand(w, "resume", "marta"))
	}
	if len(w.state.Listens()) > 0 && round%3 == 2 {
		s.seq++
		s.stepRun(w, signalInput(fmt.Sprint("e", s.seq), "sim.ready.now", `{"severity": 3}`))
	}
	for _, task := range run.Details(w.defs, w.state, 0, s.clock).Tasks {
		if task.Status == "queued" {
			s.stepRun(w, attemptInput(record.InAttemptStart, task.ID, "w9", nil))
		}
	}
	for _, task := range slices.Sorted(maps.Keys(w.state.Running())) {
		r := resultWithOutputs(events.Succeeded)
		s.stepRun(w, attemptInput(record.InAttemptFinish, task, w.state.Running()[task], &r))
	}
	for _, who := range s.eligibleUsers(w) {
		s.seq++
		id := fmt.Sprint("c", s.seq)
		if w.state.Open != nil {
			s.stepRun(w, record.Input{ID: id, Kind: record.InDecide, By: who, Decide: &events.Decide{ID: id, Run: w.id, Content: w.openApprovalContent(), Decision: events.Approve}})
		}
	}
	if d := w.state.NextDeadline(); d > 0 {
		s.clock = max(s.clock, d)
		s.stepRun(w, record.Input{ID: "timer", Kind: record.InTimer, By: "engine"})
	}
	if round%20 == 19 && !w.state.Done() {
		s.seq++
		id := fmt.Sprint("c", s.seq)
		s.stepRun(w, record.Input{ID: id, Kind: record.InCancel, By: "marta", Cancel: &events.CancelRun{ID: id, Run: w.id}})
	}
}

// setRapidChecks sets the number of cases for a property test, unless a flag has set
// it.
func setRapidChecks(t *testing.T, n int) {
	f := flag.Lookup("rapid.checks")
	if f.Value.String() != f.DefValue {
		return
	}
	if testing.Short() {
		n = max(n/4, 1)
	}
	old := f.Value.String()
	if err := f.Value.Set(strconv.Itoa(n)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Value.Set(old) })
}

func simCatalogs(t testing.TB) []*workflows.Catalog {
	p, err := os.ReadFile("testdata/sim.yaml")
	if err != nil {
		t.Fatal(err)
	}
	plain := parse.File{Name: "sim.yaml", Content: p}
	strict := parse.File{Name: "strict.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec:
  target: {local: {}}
  require:
    - {name: somebody, expression: 'size(approvals) > 0'}
    - {name: lead, expression: 'approvals.exists(a, "release-lead" in a.roles)'}
`)}
	return []*workflows.Catalog{loadCatalog(t, plain), loadCatalog(t, plain, strict)}
}

// TestSimulation_RandomHistories plays random histories of several runs that share
// environments. Invariants are checked after each step (checkInvariants,
// checkTransition). At the end, every run must finish and its records must verify.
func TestSimulation_RandomHistories(t *testing.T) {
	cats := simCatalogs(t)
	setRapidChecks(t, 40)
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(t, cats)
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			s.randomAction()
		}
		s.drain()
		for _, w := range s.runs {
			w.verifyRecords()
		}
	})
}
