package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// The release of a flag is a deployment in steps to the place of the flag in an
// environment. Only its weights are other work: no worker does them, the place
// itself gives the flag to as many users, and its answer is the result.

// releases reports whether a task gives a flag to users, or takes it back.
func (t *Task) releases() bool {
	_, _, ok := workflows.CutFlagPlace(t.Env)
	return ok
}

// share has users get a flag, as the present step says, or what they had before.
func (x *step) share(t *Task) {
	if t.Of == "" && x.d.Now.Environment(t.Env) == nil {
		x.drop(t, events.Failed, x.noEnvironmentError(t.Env))
		return
	}
	t.Artifact, _, _ = workflows.CutFlagPlace(t.Env)
	s := &record.FlagShare{Run: x.s.ID, Grant: x.s.Grants[t.Env]}
	if e := x.effectUndoneBy(t); e == nil {
		s.Share = x.steps(t)[t.Roll.Step].Weight
	} else if s.Undo = true; e.Before != nil {
		s.Share, s.Before = e.Before.Share, e.Before.Run
	}
	if x.place(t) == nil {
		t.Place = placeOf(x.d.Now.Environment(t.Env), nil)
	}
	x.noteBegun(t)
	x.send(record.Environment, t.Env, record.Input{Kind: record.InFlagShare, Share: s})
	t.ID = x.s.Outbox[len(x.s.Outbox)-1].Input.ID
	t.Status, t.QueuedAt, t.BeganAt, t.RetryAt = taskSharing, x.now, x.now, 0
}

// shared takes the answer of the place of a flag.
func (x *step) shared(sent *record.Sent) {
	t := x.s.task(sent.ID)
	switch {
	case t == nil || t.Status != taskSharing && t.Status != taskCancelling:
	case sent.Status == events.StatusApplied, sent.Status == events.StatusAlready:
		x.conclude(t, events.Result{Outcome: events.Succeeded}, record.Values{})
	case sent.Status == events.StatusStale && t.Of == "":
		x.lockTaken(t)
	default:
		x.conclude(t, events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "not_given", Message: sent.Reason}}, nil)
	}
}

// A release begins although somebody has switched the flag off: so it can begin with
// few users before everybody has it again. Then it rests until the flag is on.

// switched takes note of who has switched off the flag that the run releases, or that
// it is on again (""). It reports whether that is news.
func (x *step) switched(place, path, off string) bool {
	h := events.Happening{State: path, Environment: place, Reason: off}
	switch {
	case x.s.Off[place] == off:
		return false
	case off != "":
		set(&x.s.Off, place, off)
		x.emit(events.EnvironmentClosed, h)
		return true
	}
	delete(x.s.Off, place)
	x.emit(events.EnvironmentOpened, h)
	for _, t := range x.s.Tasks {
		x.watchOn(t)
	}
	return true
}

// rests reports whether a release that has begun waits for its flag to be on again.
func (s *State) rests(t *Task) bool {
	if t.Roll == nil || s.Off[t.Env] == "" || s.Grants[t.Env] == 0 {
		return false
	}
	e := s.effectOf(t)
	return e != nil && e.there()
}

// still reports whether no more is measured of a rollout for now.
func (s *State) still(t *Task) bool { return s.Paused != nil || s.rests(t) }

// whyRests says what a release does when its flag is on again.
func (x *step) whyRests(t *Task, r *events.WaitReason) {
	flag, in, _ := workflows.CutFlagPlace(x.d.Now.Called(t.Env))
	r.What, r.Code, r.Reason, r.Until = events.WaitHeld, events.WaitCodeFlagOff, x.s.Off[t.Env], nil
	then := "finishes"
	if r.Rollout = t.rolloutView(x.steps(t), t.Roll.Step); r.Rollout != nil {
		then = "continues with " + render.Step(*r.Rollout)
	}
	r.Notes = append(r.Notes, fmt.Sprintf("When it is back on, %d%% of users get it and the release %s", x.effectOf(t).Weight, then))
	r.Next = []string{fmt.Sprintf("penstock flags on %s --environment %s", flag, in), "penstock cancel " + x.s.ID}
}

// whyShared sets the wait reason of a task that is changing or restoring a flag.
func (x *step) whyShared(t *Task, r *events.WaitReason) {
	r.What, r.Code, r.Environment, r.Since = events.WaitTask, events.WaitCodeFlagRestore, x.d.Now.Called(t.Env), timePtr(t.BeganAt)
	if t.Of == "" {
		r.Code, r.Rollout = events.WaitCodeFlagUpdate, t.rolloutView(x.steps(t), t.Roll.Step)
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

// releaseSteps describes the steps in which a flag is released. It is empty for an
// environment.
func (x *step) releaseSteps(env string) string {
	if _, _, isFlag := workflows.CutFlagPlace(env); !isFlag {
		return ""
	}
	for _, st := range append([]*workflows.State{x.state()}, x.d.Workflow.Ordered()...) {
		if st == nil {
			continue
		}
		if all := x.rolloutsIn(st, env); len(all) > 0 {
			return workflows.StepWords(all[0].Expanded())
		}
	}
	return ""
}

// noun is what people call a rollout to an environment, or to the place of a flag.
func noun(env string) string {
	if _, _, ok := workflows.CutFlagPlace(env); ok {
		return "release"
	}
	return "deployment"
}

// named names an environment, or the place of a flag, in a sentence.
func (x *step) named(env string) string { return workflows.PlaceInWords(x.d.Now.Called(env)) }

// usersNow says how many users a release has given the flag by now, "" for a deployment.
func (x *step) usersNow(t *Task) string {
	if e := x.effectOf(t); e != nil && e.there() && t.releases() {
		return x.given(t.Env, e.Weight)
	}
	return ""
}

// given says for people how many users get a flag that a run has given to some.
func (x *step) given(place string, share int) string {
	flag, in, _ := workflows.CutFlagPlace(x.d.Now.Called(place))
	if x.d.Now.Environment(place) == nil {
		return fmt.Sprintf("flag %s no longer exists in %s, so no users get it", flag, in)
	}
	if off := x.s.Off[place]; off != "" {
		return fmt.Sprintf("no users get %s in %s because %s", flag, in, off)
	}
	return fmt.Sprintf("%d%% of users get %s in %s", share, flag, in)
}
