package run

import (
	"cmp"
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// A rollout is a deployment with steps, and a single task executes all of them: a
// weight step is an attempt of the deploy worker, a pause step sleeps, and an
// analysis step takes samples. Each weight step is retried separately. If one fails
// permanently after an earlier one succeeded, or an analysis fails, the whole
// deployment is rolled back.

// beginResume resumes the unfinished deployment of another state, after the pause or
// analysis at which it stopped. A weight step whose result is unknown is repeated.
func (x *step) beginResume(path string, b *workflows.Body, member string) *Task {
	of := b.Rollout().Resume
	t := &Task{Path: path, Kind: b.Kind(), Pool: cmp.Or(b.Pool, events.DefaultPool), Runs: x.runsMode("deploy"), Attempt: 1, Deploys: true, Member: member}
	x.s.Tasks = append(x.s.Tasks, t)
	e := x.lastUnfinishedEffect(of)
	if e == nil {
		x.endTask(t, events.Failed, nil, &events.TaskError{Code: "nothing_to_resume",
			Message: fmt.Sprintf("there is no unfinished %s in state %s to continue", map[bool]string{true: "release", false: "deployment"}[b.Release != nil], of)})
		return t
	}
	t.Resumes, t.Env, t.Artifact, t.Named = e.Path, e.Env, e.Artifact, e.Named
	t.Member = cmp.Or(e.Member, member)
	if steps := x.rolloutSteps(t); len(steps) > 0 {
		t.Roll = &Roll{Step: e.Step}
		if s := steps[min(e.Step, len(steps)-1)]; !s.Shifts() && s.Approval == nil { // skip a pause or analysis step, but repeat a weight or approval step
			t.Roll.Step++
		}
	}
	if x.s.Anew[t.Env] {
		x.enterEnvironment(t)
		x.requestEnvironmentApproval()
		return t
	}
	x.requestLock(t) // the deployment already passed the entry checks and has kept the lock
	return t
}

// resumedActivity returns the definition of a resumed deployment: the original one,
// overridden by the timeouts, retry policy and outputs of the resuming state.
func (x *step) resumedActivity(t *Task, own *workflows.Body) workflows.Activity {
	began := new(*t)
	began.Path, began.Resumes = t.Resumes, ""
	a := x.taskActivity(began)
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

// definitionPath returns the path at which a task's work is defined.
func (t *Task) definitionPath() string { return cmp.Or(t.Resumes, t.Path) }

// partNumber returns a number that distinguishes the IDs of a task's attempts from
// those of other attempts at the same path.
func (t *Task) partNumber() int {
	if t.Roll != nil {
		return t.Roll.Step + 1
	}
	return t.Part
}

// deploySpec returns the definition of the deployment or release that a task
// performs, or nil for other tasks.
func (x *step) deploySpec(t *Task) *workflows.Deploy {
	if t.Detached || t.Closing || t.Of != "" {
		return nil
	}
	if b := x.bodyAt(t.definitionPath()); b != nil {
		return b.Rollout()
	}
	return nil
}

// rolloutSteps returns the steps of a deployment, or nil if it has none.
func (x *step) rolloutSteps(t *Task) []*workflows.Step {
	if d := x.deploySpec(t); d != nil {
		return d.Expanded()
	}
	return nil
}

// addDeployInputs adds the artifact and the current step to the inputs of a
// deployment. The artifact never changes between steps or attempts, because the
// environment's rules were evaluated against it.
func (x *step) addDeployInputs(t *Task, with map[string]any) {
	if !t.Deploys || t.Of != "" {
		return
	}
	if e := x.effectOf(t); e != nil && len(t.Named) == 0 {
		t.Named = e.Named
	}
	x.collectNamedArtifacts(t, with)
	if e := x.effectOf(t); e != nil && e.Artifact != "" && (e.hasDeployedStep() || t.Resumes != "") {
		with["artifact"] = e.Artifact
	} else if t.Artifact != "" {
		with["artifact"] = t.Artifact
	}
	t.Artifact, _ = with["artifact"].(string)
	if steps := x.rolloutSteps(t); t.Roll != nil && t.Roll.Step < len(steps) {
		with["weight"], with["step"] = int64(steps[t.Roll.Step].Weight), int64(t.Roll.Step+1)
	}
}

// advanceRollouts continues the rollouts that a pause or their environment had
// stopped between steps.
func (x *step) advanceRollouts() {
	if x.s.Phase != phaseRunning || x.isCanceling() {
		return
	}
	for _, t := range x.s.Tasks {
		switch {
		case t.Roll == nil:
		case t.isBetweenAttempts() && x.windowForcesRollback(t):
			x.abortRollout(t, events.Failed, x.windowEndedError(t))
		case t.Status == taskBetweenSteps:
			x.beginRolloutStep(t)
		case t.Status == taskAwaitingApproval:
			x.checkStepApproval(t)
		case t.Status == taskAnalyzing && x.s.isSamplingSuspended(t), t.Status == taskInPauseStep && x.s.waitsForFlag(t):
			if t.Roll.Stopped == 0 {
				t.Roll.Stopped = x.now
			}
		case t.Roll.Stopped > 0 && (t.Status == taskAnalyzing || t.Status == taskInPauseStep):
			t.Roll.resumeTimers(x.now)
		}
	}
}

// isBetweenAttempts reports whether a rollout is in a phase that involves no deploy
// worker.
func (t *Task) isBetweenAttempts() bool {
	return t.Status == taskBetweenSteps || t.Status == taskInPauseStep || t.Status == taskAnalyzing || t.Status == taskAwaitingApproval
}

// rolloutBlockedReason returns why a rollout cannot start its next step, or "".
func (x *step) rolloutBlockedReason(t *Task) string {
	if x.s.Paused != nil {
		return "the run was paused by " + x.s.Paused.By
	}
	if x.s.waitsForFlag(t) {
		return x.s.Off[t.Env]
	}
	if p, e := x.s.Preempted[t.Env], x.effectOf(t); p != nil && e != nil && e.Status != effectUnknown {
		return "rollback " + p.Run + " is waiting for " + x.describeEnvironment(t.Env)
	}
	if d := x.s.Doors[t.Env]; d != nil && !d.Open && d.AtEnd == "hold" {
		return fmt.Sprintf("%s is closed: %s", x.describeEnvironment(t.Env), render.Closure(d.closure()))
	}
	if steps := x.rolloutSteps(t); x.s.Open != nil && t.Roll.Step < len(steps) && steps[t.Roll.Step].Approval != nil {
		return "another approval in this run must be decided first"
	}
	return x.blockingMetricText(t)
}

// windowForcesRollback reports whether the environment's window has closed and
// deployments in progress must be rolled back.
func (x *step) windowForcesRollback(t *Task) bool {
	d := x.s.Doors[t.Env]
	return d != nil && !d.Open && d.AtEnd == "undo" && x.s.Grants[t.Env] > 0
}

func (x *step) windowEndedError(t *Task) *events.TaskError {
	return &events.TaskError{Code: "window_ended", Message: fmt.Sprintf("%s closed during the deployment: %s", x.describeEnvironment(t.Env), render.Closure(x.s.Doors[t.Env].closure()))}
}

// beginRolloutStep starts the current step of a rollout, or completes the rollout
// after its last step.
func (x *step) beginRolloutStep(t *Task) {
	steps := x.rolloutSteps(t)
	switch x.beginWatch(t); {
	case x.endIfWatchInconclusive(t):
		return
	case t.Roll.Step >= len(steps) && x.blockingMetricText(t) == "" && !x.s.waitsForFlag(t):
		x.completeRollout(t)
		return
	}
	if x.rolloutBlockedReason(t) != "" {
		t.Status = taskBetweenSteps
		return
	}
	if x.windowForcesRollback(t) {
		x.abortRollout(t, events.Failed, x.windowEndedError(t))
		return
	}
	e := x.effectOf(t)
	s := steps[t.Roll.Step]
	if x.s.Grants[t.Env] == 0 {
		if e != nil {
			x.abortOnLockLoss(t)
			return
		}
		x.enterEnvironment(t)
		x.requestEnvironmentApproval()
		return
	}
	if e != nil {
		e.Step = t.Roll.Step
	}
	t.Roll.Going = true
	x.emit(events.DeploymentStep, events.Happening{State: t.Path, Environment: t.Env, Reason: t.stepText(steps, t.Roll.Step)})
	switch {
	case s.Pause > 0:
		t.Status, t.Roll.Until = taskInPauseStep, x.now+s.Pause.D().Milliseconds()
	case s.Analyze > 0:
		x.beginAnalysis(t, s.Analyze.D())
	case s.Approval != nil:
		x.openStepApproval(t, s.Approval)
	default:
		t.Attempt, t.Lost, t.Asked, t.Stops, t.Lines = 1, "", 0, 0, nil
		x.queueTask(t)
	}
}

// abortOnLockLoss ends a rollout as inconclusive because it has lost the lock, so
// the state of the environment is unknown.
func (x *step) abortOnLockLoss(t *Task) {
	x.stopSamples(t)
	x.endTask(t, events.Inconclusive, nil, &events.TaskError{Code: "lock_taken",
		Message: fmt.Sprintf("a user unlocked %s during the %s", x.describeEnvironment(t.Env), rolloutNoun(t.Env))})
}

// nextRolloutStep moves a rollout to its next step.
func (x *step) nextRolloutStep(t *Task) {
	t.Roll = &Roll{Step: t.Roll.Step + 1, Watch: t.Roll.Watch, Tests: t.Roll.Tests}
	t.ID, t.Worker, t.Error = "", "", nil
	t.Lost, t.Asked = "", 0 // the result of any lost attempt is now known
	x.beginRolloutStep(t)
}

// completeRollout ends a rollout whose steps have all succeeded.
func (x *step) completeRollout(t *Task) {
	var outputs record.Values
	if e := x.effectOf(t); e != nil {
		e.Status, outputs = effectDone, e.Outputs
	}
	if x.s.Grants[t.Env] > 0 {
		x.recordDeployed(t, outputs)
		x.supersedeEffects(t.Env)
	}
	if t.isFlagRelease() {
		outputs = record.Values{}
	}
	x.endWatch(t)
	x.endTask(t, events.Succeeded, outputs, nil)
}

// handleWeightStepEnd processes the final result of a weight step, after any
// retries. It returns false if the caller should end the task with the attempt's
// result.
func (x *step) handleWeightStepEnd(t *Task, r events.Result, canceled bool) bool {
	last := t.Roll.Step+1 >= len(x.rolloutSteps(t))
	e := x.effectOf(t)
	switch {
	case t.Roll.Verdict != "": // a metric analysis has already aborted the rollout
		x.abortRollout(t, t.Roll.Outcome, t.Error)
	case r.Outcome == events.Succeeded && canceled && !last:
		x.endTask(t, events.Cancelled, nil, &events.TaskError{Code: "cancelled", Message: "the run was canceled"})
	case r.Outcome == events.Succeeded:
		x.nextRolloutStep(t)
	case !canceled && e != nil && e.hasDeployedStep() && (r.Outcome == events.Failed || r.Outcome == events.TimedOut):
		x.abortRollout(t, r.Outcome, r.Error)
	default:
		return false
	}
	return true
}

// abortRollout rolls back whatever a rollout has deployed, and then ends it with
// outcome.
func (x *step) abortRollout(t *Task, outcome string, err *events.TaskError) {
	x.cancelStepApproval(t)
	x.stopSamples(t)
	e := x.effectOf(t)
	if e == nil { // nothing was deployed yet
		x.endTask(t, outcome, nil, err)
		return
	}
	t.Status, t.Error = taskUndoing, err
	t.Roll.Outcome, t.Roll.Verdict = outcome, err.Message
	x.beginUndo(e)
}

// impactText describes how many requests a rolled-back version served, if the worker
// reported it.
func impactText(outputs record.Values) string {
	requests, failed := outputs["requests"], outputs["errors"]
	if requests == nil || failed == nil {
		return ""
	}
	if record.Text(requests) == "0" {
		return "; the new version served no requests"
	}
	return fmt.Sprintf("; %s of %s requests to the new version failed", record.Text(failed), record.Text(requests))
}

// endAbortedRollout ends a rollout after its rollback. fault is the error of the
// rollback, if it failed.
func (x *step) endAbortedRollout(t *Task, fault *events.TaskError, impact string) {
	if fault == nil {
		err := *t.Error
		err.Message += impact
		if regressions := x.regressionTexts(t); len(regressions) > 0 {
			err.Message = "rolled back" + x.stepPositionText(t) + ": " + joinWithSemicolons(regressions)
		}
		x.endTask(t, t.Roll.Outcome, nil, &err)
		return
	}
	x.endTask(t, events.Inconclusive, nil, &events.TaskError{Code: fault.Code, Message: t.Roll.Verdict + "; " + fault.Message})
}

// deadline returns when the current step ends or its next sample is due.
func (r *Roll) deadline() int64 {
	if r.Stopped > 0 || r.Late { // a pending sample has its own deadline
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
		return events.RolloutStep{Action: events.StepApproval, Quorum: describeApprovers(s.Approval)}
	case t.isFlagRelease():
		return events.RolloutStep{Action: events.StepUsers, Percent: s.Weight}
	}
	return events.RolloutStep{Action: events.StepTraffic, Percent: s.Weight}
}

// stepText describes step i of a deployment or flag release.
func (t *Task) stepText(steps []*workflows.Step, i int) string {
	return render.Step(*t.rolloutView(steps, i))
}

// A rollout step can require an approval. A run has only one open approval at a
// time, so the rollout waits while another one is open.

// openStepApproval opens the approval of a rollout step. It may complete
// immediately.
func (x *step) openStepApproval(t *Task, spec *workflows.Approval) {
	t.Status = taskAwaitingApproval
	a := &Approval{State: x.s.At, Visit: x.s.Visit, Of: t.definitionPath(), Step: t.Roll.Step + 1, Env: t.Env}
	x.openApproval(a, spec.Expires.D())
	if x.checkStepApproval(t); x.s.Open == a {
		x.resendNotifications("")
	}
}

// checkStepApproval continues a rollout whose step was approved, and rolls back one
// whose approval ended in any other way.
func (x *step) checkStepApproval(t *Task) {
	switch outcome, err, over := x.approvalOutcome(); {
	case !over:
	case outcome == events.Succeeded:
		x.nextRolloutStep(t)
	default:
		x.abortRollout(t, outcome, err)
	}
}

// cancelStepApproval closes the approval of a step that has ended without a
// decision.
func (x *step) cancelStepApproval(t *Task) {
	if t.Status == taskAwaitingApproval {
		x.closeApproval(events.Cancelled, "it is no longer needed")
	}
}

// stepApprovalSpec returns the definition of a rollout step's approval.
func (x *step) stepApprovalSpec(a *Approval) *workflows.Approval {
	if b := x.bodyAt(a.Of); b != nil && b.Rollout() != nil && a.Step <= len(b.Rollout().Steps) {
		return b.Rollout().Steps[a.Step-1].Approval
	}
	return nil // unreachable as long as the run uses the definition that it started with
}

// rolloutAwaitingApproval returns the rollout that is in an approval step, or nil.
func (x *step) rolloutAwaitingApproval() *Task {
	for _, t := range x.s.Tasks {
		if t.Status == taskAwaitingApproval {
			return t
		}
	}
	return nil
}

// stepApprovalArtifact returns the artifact that a step approval applies to.
func (x *step) stepApprovalArtifact(a *Approval) string {
	if t := x.rolloutAwaitingApproval(); t != nil && t.Env == a.Env {
		return t.Artifact
	}
	return ""
}

// describeApprovers lists the roles of a quorum: "lead (2 approvals) and dba".
func describeApprovers(a *workflows.Approval) string {
	var roles []string
	for _, seat := range a.Quorum {
		role := seat.Role
		if seat.Count > 1 {
			role += " (" + render.Count(seat.Count, "approval") + ")"
		}
		roles = append(roles, role)
	}
	return render.And(roles)
}
