package run

import (
	"cmp"
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// A deployment with steps is one task that goes through them: a weight is an
// attempt of the deploy worker, a pause sleeps, an analysis takes samples.
// Each weight is retried by itself. When it fails for good behind an earlier
// weight, or an analysis fails, the deployment as a whole is undone.

// beginResume goes on with the unfinished deployment of another state: behind
// the pause or the analysis that it stopped at; a weight of which nobody knows
// whether it was reached is given again.
func (x *step) beginResume(path string, b *workflows.Body, member string) *Task {
	of := b.Rollout().Resume
	t := &Task{Path: path, Kind: b.Kind(), Pool: cmp.Or(b.Pool, events.DefaultPool), Runs: x.runsOf("deploy"), Attempt: 1, Deploys: true, Member: member}
	x.s.Tasks = append(x.s.Tasks, t)
	e := x.unfinishedOf(of)
	if e == nil {
		x.end(t, events.Failed, nil, &events.TaskError{Code: "nothing_to_resume",
			Message: fmt.Sprintf("there is no unfinished %s in state %s to continue", map[bool]string{true: "release", false: "deployment"}[b.Release != nil], of)})
		return t
	}
	t.Resumes, t.Env, t.Artifact, t.Named = e.Path, e.Env, e.Artifact, e.Named
	t.Member = cmp.Or(e.Member, member)
	if steps := x.steps(t); len(steps) > 0 {
		t.Roll = &Roll{Step: e.Step}
		if s := steps[min(e.Step, len(steps)-1)]; !s.Shifts() && s.Approval == nil { // people are asked again
			t.Roll.Step++
		}
	}
	if x.s.Anew[t.Env] {
		x.enterEnvironment(t)
		x.askPeople()
		return t
	}
	x.requestLock(t) // it was let in when it began, and has kept its claim
	return t
}

// resumedActivity is the definition of a deployment that another state goes on
// with: that of its own, with the times that the other state sets.
func (x *step) resumedActivity(t *Task, own *workflows.Body) workflows.Activity {
	began := new(*t)
	began.Path, began.Resumes = t.Resumes, ""
	a := x.activity(began)
	a.Environment = t.Env
	a.StartTimeout, a.Timeout = cmp.Or(own.StartTimeout, a.StartTimeout), cmp.Or(own.Timeout, a.Timeout)
	if own.Retry != nil {
		a.Retry = own.Retry
	}
	if own.RetryOn != nil {
		a.RetryOn = own.RetryOn
	}
	a.Outputs = own.Outputs
	return a
}

// definedAt is the path at which the work of a task is written down.
func (t *Task) definedAt() string { return cmp.Or(t.Resumes, t.Path) }

// part tells the task's attempts apart from others at its path.
func (t *Task) part() int {
	if t.Roll != nil {
		return t.Roll.Step + 1
	}
	return t.Part
}

// deployOf is the deployment, or the release, that a task carries out; nil for
// another task.
func (x *step) deployOf(t *Task) *workflows.Deploy {
	if t.Detached || t.Closing || t.Of != "" {
		return nil
	}
	if b := x.bodyAt(t.definedAt()); b != nil {
		return b.Rollout()
	}
	return nil
}

// steps are the steps of a deployment, none for one that is done in one go.
func (x *step) steps(t *Task) []*workflows.Step {
	if d := x.deployOf(t); d != nil {
		return d.Expanded()
	}
	return nil
}

// deployWith adds to the inputs of a deployment what its step is. What it puts
// there does not change from step to step, nor from attempt to attempt: it is
// what the environment's rules were judged on.
func (x *step) deployWith(t *Task, with map[string]any) {
	if !t.Deploys || t.Of != "" {
		return
	}
	if e := x.effectOf(t); e != nil && len(t.Named) == 0 {
		t.Named = e.Named
	}
	x.collectNamed(t, with)
	if e := x.effectOf(t); e != nil && e.Artifact != "" && (e.there() || t.Resumes != "") {
		with["artifact"] = e.Artifact
	} else if t.Artifact != "" {
		with["artifact"] = t.Artifact
	}
	t.Artifact, _ = with["artifact"].(string)
	if steps := x.steps(t); t.Roll != nil && t.Roll.Step < len(steps) {
		with["weight"], with["step"] = int64(steps[t.Roll.Step].Weight), int64(t.Roll.Step+1)
	}
}

// rollOn lets deployments go on that a pause of the run or their environment
// has kept between two steps.
func (x *step) rollOn() {
	if x.s.Phase != phaseRunning || x.cancelling() {
		return
	}
	for _, t := range x.s.Tasks {
		switch {
		case t.Roll == nil:
		case t.waits() && x.windowUndoes(t):
			x.undoRoll(t, events.Failed, x.windowEnded(t))
		case t.Status == taskBetween:
			x.roll(t)
		case t.Status == taskAsking:
			x.stepDecided(t)
		case t.Status == taskAnalyzing && x.s.still(t), t.Status == taskPausing && x.s.rests(t):
			if t.Roll.Stopped == 0 {
				t.Roll.Stopped = x.now
			}
		case t.Roll.Stopped > 0 && (t.Status == taskAnalyzing || t.Status == taskPausing):
			t.Roll.goOn(x.now)
		}
	}
}

// waits reports whether a deployment is between two attempts of its worker.
func (t *Task) waits() bool {
	return t.Status == taskBetween || t.Status == taskPausing || t.Status == taskAnalyzing || t.Status == taskAsking
}

// standsStill says why a deployment does not begin its next step.
func (x *step) standsStill(t *Task) string {
	if x.s.Paused != nil {
		return "the run was paused by " + x.s.Paused.By
	}
	if x.s.rests(t) {
		return x.s.Off[t.Env]
	}
	if p, e := x.s.Preempted[t.Env], x.effectOf(t); p != nil && e != nil && e.Status != effectUnknown {
		return "rollback " + p.Run + " is waiting for " + x.named(t.Env)
	}
	if d := x.s.Doors[t.Env]; d != nil && !d.Open && d.AtEnd == "hold" {
		return fmt.Sprintf("%s is closed: %s", x.named(t.Env), render.Closure(d.closure()))
	}
	if steps := x.steps(t); x.s.Open != nil && t.Roll.Step < len(steps) && steps[t.Roll.Step].Approval != nil {
		return "another approval in this run must be decided first"
	}
	return x.unsaid(t)
}

// windowUndoes reports whether the window of the environment has ended, and
// what is in progress there is to be undone.
func (x *step) windowUndoes(t *Task) bool {
	d := x.s.Doors[t.Env]
	return d != nil && !d.Open && d.AtEnd == "undo" && x.s.Grants[t.Env] > 0
}

func (x *step) windowEnded(t *Task) *events.TaskError {
	return &events.TaskError{Code: "window_ended", Message: fmt.Sprintf("%s closed during the deployment: %s", x.named(t.Env), render.Closure(x.s.Doors[t.Env].closure()))}
}

// roll begins the present step of a deployment, or ends it behind the last one.
func (x *step) roll(t *Task) {
	steps := x.steps(t)
	switch x.beginWatch(t); {
	case x.watchInconclusive(t):
		return
	case t.Roll.Step >= len(steps) && x.unsaid(t) == "" && !x.s.rests(t):
		x.rolled(t)
		return
	}
	if x.standsStill(t) != "" {
		t.Status = taskBetween
		return
	}
	if x.windowUndoes(t) {
		x.undoRoll(t, events.Failed, x.windowEnded(t))
		return
	}
	e := x.effectOf(t)
	s := steps[t.Roll.Step]
	if x.s.Grants[t.Env] == 0 {
		if e != nil {
			x.lockTaken(t)
			return
		}
		x.enterEnvironment(t)
		x.askPeople()
		return
	}
	if e != nil {
		e.Step = t.Roll.Step
	}
	t.Roll.Going = true
	x.emit(events.DeploymentStep, events.Happening{State: t.Path, Environment: t.Env, Reason: t.stepText(steps, t.Roll.Step)})
	switch {
	case s.Pause > 0:
		t.Status, t.Roll.Until = taskPausing, x.now+s.Pause.D().Milliseconds()
	case s.Analyze > 0:
		x.beginAnalysis(t, s.Analyze.D())
	case s.Approval != nil:
		x.askForStep(t, s.Approval)
	default:
		t.Attempt, t.Lost, t.Asked, t.Stops, t.Lines = 1, "", 0, 0, nil
		x.queue(t)
	}
}

// lockTaken ends a deployment in the middle: nobody knows what is done there
// from now on.
func (x *step) lockTaken(t *Task) {
	x.stopSamples(t)
	x.end(t, events.Inconclusive, nil, &events.TaskError{Code: "lock_taken",
		Message: fmt.Sprintf("a user unlocked %s during the %s", x.named(t.Env), noun(t.Env))})
}

// stepDone goes on behind the present step.
func (x *step) stepDone(t *Task) {
	t.Roll = &Roll{Step: t.Roll.Step + 1, Watch: t.Roll.Watch}
	t.ID, t.Worker, t.Error = "", "", nil
	t.Lost, t.Asked = "", 0 // what became of a lost attempt is known by now
	x.roll(t)
}

// rolled ends a deployment whose steps are done.
func (x *step) rolled(t *Task) {
	var outputs record.Values
	if e := x.effectOf(t); e != nil {
		e.Status, outputs = effectDone, e.Outputs
	}
	if x.s.Grants[t.Env] > 0 {
		x.deployed(t, outputs)
		x.overtake(t.Env)
	}
	if t.releases() {
		outputs = record.Values{}
	}
	x.endWatch(t)
	x.end(t, events.Succeeded, outputs, nil)
}

// stepEnded takes the end of a weight, after its retries. It reports whether
// the deployment goes on, or ends in another way than the attempt.
func (x *step) stepEnded(t *Task, r events.Result, told bool) bool {
	last := t.Roll.Step+1 >= len(x.steps(t))
	e := x.effectOf(t)
	switch {
	case t.Roll.Verdict != "": // its metrics have ended it
		x.undoRoll(t, t.Roll.Outcome, t.Error)
	case r.Outcome == events.Succeeded && told && !last:
		x.end(t, events.Cancelled, nil, &events.TaskError{Code: "cancelled", Message: "the run was canceled"})
	case r.Outcome == events.Succeeded:
		x.stepDone(t)
	case !told && e != nil && e.there() && (r.Outcome == events.Failed || r.Outcome == events.TimedOut):
		x.undoRoll(t, r.Outcome, r.Error)
	default:
		return false
	}
	return true
}

// undoRoll undoes a deployment whose steps have got it somewhere. It ends with
// outcome when that is done.
func (x *step) undoRoll(t *Task, outcome string, err *events.TaskError) {
	x.unaskStep(t)
	x.stopSamples(t)
	e := x.effectOf(t)
	if e == nil { // it has had no effect yet
		x.end(t, outcome, nil, err)
		return
	}
	t.Status, t.Error = taskUndoing, err
	t.Roll.Outcome, t.Roll.Verdict = outcome, err.Message
	x.beginUndo(e)
}

// reached says how many users have met what an undo took away, where its worker knows.
func reached(outputs record.Values) string {
	requests, failed := outputs["requests"], outputs["errors"]
	if requests == nil || failed == nil {
		return ""
	}
	return fmt.Sprintf("; it had served %s requests, %s of them with an error", record.Text(requests), record.Text(failed))
}

// rollUndone ends a deployment that was undone; fault is why it could not be.
func (x *step) rollUndone(t *Task, fault *events.TaskError, reached string) {
	if fault == nil {
		err := *t.Error
		err.Message += reached
		x.end(t, t.Roll.Outcome, nil, &err)
		return
	}
	x.end(t, events.Inconclusive, nil, &events.TaskError{Code: fault.Code, Message: t.Roll.Verdict + "; " + fault.Message})
}

// deadline is when the present step ends or wants its next sample.
func (r *Roll) deadline() int64 {
	if r.Stopped > 0 || r.Late { // the last sample has its own
		return 0
	}
	next := r.Until
	for _, m := range r.Metrics {
		if m.NextAt > 0 {
			next = min(next, m.NextAt)
		}
	}
	return next
}

// rolloutView returns step i of a deployment or flag release, or nil after the last step.
func (t *Task) rolloutView(steps []*workflows.Step, i int) *events.RolloutView {
	if i >= len(steps) {
		return nil
	}
	v := &events.RolloutView{Step: i + 1, Steps: len(steps), Current: t.rolloutStep(steps[i])}
	if i+1 < len(steps) {
		v.Next = new(t.rolloutStep(steps[i+1]))
	}
	return v
}

func (t *Task) rolloutStep(s *workflows.Step) events.RolloutStep {
	switch {
	case s.Pause > 0:
		return events.RolloutStep{Action: events.StepPause, DurationMs: s.Pause.D().Milliseconds()}
	case s.Analyze > 0:
		return events.RolloutStep{Action: events.StepAnalyze, DurationMs: s.Analyze.D().Milliseconds()}
	case s.Approval != nil:
		return events.RolloutStep{Action: events.StepApproval, Quorum: s.Approval.QuorumWords()}
	case t.releases():
		return events.RolloutStep{Action: events.StepUsers, Percent: s.Weight}
	}
	return events.RolloutStep{Action: events.StepTraffic, Percent: s.Weight}
}

// stepText describes step i of a deployment or flag release.
func (t *Task) stepText(steps []*workflows.Step, i int) string {
	return render.Step(*t.rolloutView(steps, i))
}

// A step of a deployment can ask people whether it goes on. A run asks for one
// approval at a time, so the deployment waits while another one is open.

// askForStep asks people, who may have nothing to say.
func (x *step) askForStep(t *Task, spec *workflows.Approval) {
	t.Status = taskAsking
	a := &Approval{State: x.s.At, Visit: x.s.Visit, Of: t.definedAt(), Step: t.Roll.Step + 1, Env: t.Env}
	x.open(a, spec.Expires.D())
	if x.stepDecided(t); x.s.Open == a {
		x.tellAgain("")
	}
}

// stepDecided goes on with a deployment that people have approved, and undoes
// one that they have not.
func (x *step) stepDecided(t *Task) {
	switch outcome, err, over := x.approvalOutcome(); {
	case !over:
	case outcome == events.Succeeded:
		x.stepDone(t)
	default:
		x.undoRoll(t, outcome, err)
	}
}

// unaskStep closes the approval of a step that is over without it.
func (x *step) unaskStep(t *Task) {
	if t.Status == taskAsking {
		x.closeApproval(events.Cancelled, "it is no longer needed")
	}
}

// specOfStep is the definition of the approval that a step asks for.
func (x *step) specOfStep(a *Approval) *workflows.Approval {
	if b := x.bodyAt(a.Of); b != nil && b.Rollout() != nil && a.Step <= len(b.Rollout().Steps) {
		return b.Rollout().Steps[a.Step-1].Approval
	}
	return nil // unreachable unless the definition is not the pinned one
}

// asking is the deployment whose step asks people, or nil.
func (x *step) asking() *Task {
	for _, t := range x.s.Tasks {
		if t.Status == taskAsking {
			return t
		}
	}
	return nil
}

// rolledOut is the artifact on which people decide at a step.
func (x *step) rolledOut(a *Approval) string {
	if t := x.asking(); t != nil && t.Env == a.Env {
		return t.Artifact
	}
	return ""
}
