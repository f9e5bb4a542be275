package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// An effect is a change that a granted attempt may have made. Every deployment has
// one, as does every task that declares an undo. It is recorded when the attempt
// starts, before anything can have changed, and is removed once it was undone or is
// known to have changed nothing.

// Effect statuses.
const (
	effectBegun   = "begun"
	effectDone    = "done"
	effectUnknown = "unknown"
)

// hasDeployedStep reports whether a step of the deployment has succeeded, so that a
// later failure leaves something behind.
func (e *Effect) hasDeployedStep() bool { return e.Weight > 0 || e.Beside }

// recordEffectStart records that a worker is starting work that may need to be
// undone.
func (x *step) recordEffectStart(t *Task) {
	if t.Of != "" || t.Detached || t.Closing || t.Lost != "" {
		return
	}
	if b := x.bodyAt(t.definitionPath()); !t.Deploys && (b == nil || b.Undo == nil) {
		return
	}
	e := x.effectOf(t)
	if e == nil {
		head, _, _ := strings.Cut(t.Path, ".")
		e = &Effect{Path: t.Path, State: head, Visit: x.s.Visit, Member: t.Member, Object: t.Object, Env: t.Env, Deploys: t.Deploys}
		x.s.Effects = append(x.s.Effects, e)
	}
	e.Status, e.Grant = effectBegun, x.s.Grants[t.Env]
	if e.Place == nil {
		e.Place = t.Place
	}
	t.Place = nil
	if t.Deploys && !e.hasDeployedStep() {
		e.Artifact, e.Before = t.Artifact, x.currentDeployment(t.Env)
		e.Named, e.PreviousNamed = t.Named, x.s.Tracked[t.Env].Named
		if e.Before != nil {
			e.Previous = e.Before.Artifact
		}
	}
	if x.isRunTask(t) {
		e.Artifact = t.Artifact
	}
	if t.Roll != nil {
		e.Step = t.Roll.Step
	}
}

// currentDeployment returns what is deployed in an environment whose lock the run
// holds, if known.
func (x *step) currentDeployment(env string) *record.Deployment {
	if d := x.s.Put[env]; d != nil {
		return d
	}
	return x.s.There[env]
}

// recordEffectResult updates an effect with the result of an attempt.
func (x *step) recordEffectResult(t *Task, r events.Result, outputs record.Values) {
	if t.Of != "" {
		x.recordUndoResult(t, r)
		return
	}
	e := x.effectOf(t)
	if e == nil {
		return
	}
	nothing := workerRolledBack(r) || t.Deploys && isCleanFailure(r)
	switch {
	case r.Outcome == events.Succeeded:
		x.recordEffectSuccess(t, e, outputs)
	case !nothing:
		e.Status = effectUnknown
	case !e.hasDeployedStep():
		t.Place = e.Place // keep the environment snapshot for the next attempt
		x.forgetEffect(e)
	}
}

// recordEffectSuccess records a successful attempt, which for a rollout is one
// weight step.
func (x *step) recordEffectSuccess(t *Task, e *Effect, outputs record.Values) {
	e.Outputs = outputs
	if t.Deploys && !e.hasDeployedStep() {
		if artifact, _ := outputs["artifact"].(string); artifact != "" {
			e.Artifact = artifact
		}
		if previous, ok := outputs["previous"].(string); ok {
			e.Previous = previous
		}
	}
	if t.Roll != nil {
		e.Status, e.Weight = effectBegun, x.rolloutSteps(t)[t.Roll.Step].Weight
		e.Beside = e.Weight == 0
		return
	}
	e.Status, e.Weight = effectDone, 100
	if t.Deploys {
		x.supersedeEffects(t.Env)
	}
}

// supersedeEffects marks all deployments in an environment as done, because a
// completed deployment has replaced them.
func (x *step) supersedeEffects(env string) {
	for _, e := range x.s.Effects {
		if e.Deploys && e.Env == env {
			e.Status, e.Stuck = effectDone, false
		}
	}
}

func (x *step) forgetEffect(e *Effect) {
	x.s.Effects = slices.DeleteFunc(x.s.Effects, func(o *Effect) bool { return o == e })
}

// effectOf returns the effect of a task in the current visit, or the effect that the
// task resumes.
func (x *step) effectOf(t *Task) *Effect { return x.s.effectOf(t) }

func (s *State) effectOf(t *Task) *Effect {
	for _, e := range slices.Backward(s.Effects) {
		if t.Resumes != "" && e.Path == t.Resumes || t.Resumes == "" && e.Path == t.Path && e.Visit == s.Visit {
			return e
		}
	}
	return nil
}

// isUnfinished reports whether a deployment has started, is neither complete nor
// undone, and still holds its lock.
func (x *step) isUnfinished(e *Effect) bool {
	return e.Deploys && e.Status != effectDone && e.Grant > 0 && x.s.Grants[e.Env] == e.Grant
}

// lastUnfinishedEffect returns the most recent unfinished deployment of a state, or
// nil.
func (x *step) lastUnfinishedEffect(state string) *Effect {
	for _, e := range slices.Backward(x.s.Effects) {
		if e.State == state && x.isUnfinished(e) {
			return e
		}
	}
	return nil
}

// effectText describes the progress of an effect.
func (x *step) effectText(e *Effect) string {
	switch {
	case e.Status == effectUnknown:
		return "its result is unknown"
	case e.hasDeployedStep() && rolloutNoun(e.Env) == "release":
		return x.flagAudienceText(e.Env, e.Weight)
	case e.hasDeployedStep():
		return fmt.Sprintf("the new version has %d%% of the traffic", e.Weight)
	}
	return "it has started"
}

// addUndoneOutputs adds the outputs of the task being undone to the scope of its
// undo, under the name that other states use for them.
func (x *step) addUndoneOutputs(t *Task, extra map[string]any) {
	e := x.effectUndoneBy(t)
	if e == nil {
		return
	}
	var outputs any = orEmptyMap(e.Outputs)
	if _, branch, inner := strings.Cut(e.Path, "."); inner {
		outputs = x.mergeBranchOutputs(e.State, cmp.Or(e.Member, branch), outputs)
	}
	extra[e.State] = outputs
}
