package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// A flag release is a rollout to a flag placement, which is a flag in one
// environment. It differs from a deployment only in its weight steps: no worker runs
// them. The placement itself enables the flag for that percentage of users, and its
// response is the result of the step.

// isFlagRelease reports whether a task releases a flag or undoes a release.
func (t *Task) isFlagRelease() bool {
	_, _, ok := workflows.CutFlagPlace(t.Env)
	return ok
}

// setFlagPercentage requests the percentage of the current step or, for an undo, the
// previous percentage.
func (x *step) setFlagPercentage(t *Task) {
	if t.Of == "" && x.d.Now.Environment(t.Env) == nil {
		x.dropTask(t, events.Failed, x.deletedEnvironmentError(t.Env))
		return
	}
	t.Artifact, _, _ = workflows.CutFlagPlace(t.Env)
	s := &record.FlagShare{Run: x.s.ID, Grant: x.s.Grants[t.Env]}
	if e := x.effectUndoneBy(t); e == nil {
		s.Share = x.rolloutSteps(t)[t.Roll.Step].Weight
	} else if s.Undo = true; e.Before != nil {
		s.Share, s.Before = e.Before.Share, e.Before.Run
	}
	if x.environmentSnapshot(t) == nil {
		t.Place = newEnvironmentSnapshot(x.d.Now.Environment(t.Env), nil)
	}
	x.recordEffectStart(t)
	x.send(record.Environment, t.Env, record.Input{Kind: record.InFlagShare, Share: s})
	t.ID = x.s.Outbox[len(x.s.Outbox)-1].Input.ID
	t.Status, t.QueuedAt, t.BeganAt, t.RetryAt = taskUpdatingFlag, x.now, x.now, 0
}

// handleFlagResponse processes a flag placement's response to a percentage change.
func (x *step) handleFlagResponse(sent *record.Sent) {
	t := x.s.taskByID(sent.ID)
	switch {
	case t == nil || t.Status != taskUpdatingFlag && t.Status != taskCancelling:
	case sent.Status == events.StatusApplied, sent.Status == events.StatusAlready:
		x.finishAttempt(t, events.Result{Outcome: events.Succeeded}, record.Values{})
	case sent.Status == events.StatusStale && t.Of == "":
		x.abortOnLockLoss(t)
	default:
		x.finishAttempt(t, events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "not_given", Message: sent.Reason}}, nil)
	}
}

// A release can start while the flag is turned off, so that it can limit the flag to
// a few users before it is turned on again. The release then waits until the flag is
// on.

// recordFlagSwitch records that the flag being released was turned off or on, and
// reports whether its status changed. off says who turned the flag off and why, and
// is empty if the flag is on.
func (x *step) recordFlagSwitch(place, path, off string) bool {
	h := events.Happening{State: path, Environment: place, Reason: off}
	switch {
	case x.s.Off[place] == off:
		return false
	case off != "":
		setEntry(&x.s.Off, place, off)
		x.emit(events.EnvironmentClosed, h)
		return true
	}
	delete(x.s.Off, place)
	x.emit(events.EnvironmentOpened, h)
	for _, t := range x.s.Tasks {
		x.skipMissedSamples(t)
	}
	return true
}

// waitsForFlag reports whether a started release is waiting for its flag to be
// turned on again.
func (s *State) waitsForFlag(t *Task) bool {
	if t.Roll == nil || s.Off[t.Env] == "" || s.Grants[t.Env] == 0 {
		return false
	}
	e := s.effectOf(t)
	return e != nil && e.hasDeployedStep()
}

// isSamplingSuspended reports whether a rollout currently takes no samples.
func (s *State) isSamplingSuspended(t *Task) bool { return s.Paused != nil || s.waitsForFlag(t) }

// explainFlagOff fills in the wait reason of a release whose flag is off, including
// what happens when it is turned on.
func (x *step) explainFlagOff(t *Task, r *events.WaitReason) {
	flag, in, _ := workflows.CutFlagPlace(x.d.Now.Called(t.Env))
	r.What, r.Code, r.Reason, r.Until = events.WaitHeld, events.WaitCodeFlagOff, x.s.Off[t.Env], nil
	then := "finishes"
	if r.Rollout = t.rolloutView(x.rolloutSteps(t), t.Roll.Step); r.Rollout != nil {
		then = "continues with " + render.Step(*r.Rollout)
	}
	r.Notes = append(r.Notes, fmt.Sprintf("When it is back on, %d%% of users get it and the release %s", x.effectOf(t).Weight, then))
	r.Next = []string{fmt.Sprintf("penstock flags on %s --environment %s", flag, in), "penstock cancel " + x.s.ID}
}

// explainFlagUpdate sets the wait reason of a task that is changing or restoring a flag.
func (x *step) explainFlagUpdate(t *Task, r *events.WaitReason) {
	r.What, r.Code, r.Environment, r.Since = events.WaitTask, events.WaitCodeFlagRestore, x.d.Now.Called(t.Env), timePtr(t.BeganAt)
	if t.Of == "" {
		r.Code, r.Rollout = events.WaitCodeFlagUpdate, t.rolloutView(x.rolloutSteps(t), t.Roll.Step)
	}
}

// boundFlagKey returns the key of a flag in Approval.Bound. It is empty for an
// environment. The keys are stored and compared, so they must not be reworded.
func (x *step) boundFlagKey(env string) string {
	if flag, in, ok := workflows.CutFlagPlace(x.d.Now.Called(env)); ok {
		return flag + " for users in " + in
	}
	return ""
}

// releaseSteps returns the steps in which a flag is released, or nil for an
// environment.
func (x *step) releaseSteps(env string) []*workflows.Step {
	if _, _, isFlag := workflows.CutFlagPlace(env); !isFlag {
		return nil
	}
	for _, st := range append([]*workflows.State{x.currentState()}, x.d.Workflow.Ordered()...) {
		if st == nil {
			continue
		}
		if all := x.rolloutsIn(st, env); len(all) > 0 {
			return all[0].body.Rollout().Expanded()
		}
	}
	return nil
}

// rolloutNoun returns "release" for a flag placement and "deployment" for an
// environment.
func rolloutNoun(env string) string {
	if _, _, ok := workflows.CutFlagPlace(env); ok {
		return "release"
	}
	return "deployment"
}

// describeEnvironment returns the name of an environment or flag placement for use
// in a sentence.
func (x *step) describeEnvironment(env string) string {
	return workflows.PlaceInWords(x.d.Now.Called(env))
}

// releaseProgressText describes how many users a release has reached. It returns ""
// for a deployment.
func (x *step) releaseProgressText(t *Task) string {
	if e := x.effectOf(t); e != nil && e.hasDeployedStep() && t.isFlagRelease() {
		return x.flagAudienceText(t.Env, e.Weight)
	}
	return ""
}

// flagAudienceText describes how many users get a flag in an environment. share is
// the rollout percentage.
func (x *step) flagAudienceText(place string, share int) string {
	flag, in, _ := workflows.CutFlagPlace(x.d.Now.Called(place))
	if x.d.Now.Environment(place) == nil {
		return fmt.Sprintf("flag %s no longer exists in %s, so no users get it", flag, in)
	}
	if off := x.s.Off[place]; off != "" {
		return fmt.Sprintf("no users get %s in %s because %s", flag, in, off)
	}
	return fmt.Sprintf("%d%% of users get %s in %s", share, flag, in)
}
