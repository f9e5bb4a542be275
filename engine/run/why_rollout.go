package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/events"
)

// explainRollout fills in the wait reason of a rollout that is between worker
// attempts, and reports whether it did.
func (x *step) explainRollout(t *Task, r *events.WaitReason) bool {
	if t.Roll == nil {
		return false
	}
	r.Environment = x.d.Now.Called(t.Env)
	position := t.rolloutView(x.rolloutSteps(t), t.Roll.Step)
	switch {
	case t.isBetweenAttempts() && t.Status != taskAwaitingApproval && x.s.waitsForFlag(t):
		x.explainFlagOff(t, r)
	case t.Status == taskInPauseStep:
		r.What, r.Until, r.Rollout = events.WaitTimer, timePtr(t.Roll.Until), position
		x.addRolloutNotes(t, r)
	case t.Status == taskAnalyzing:
		r.What, r.Since, r.Until, r.Rollout = events.WaitAnalysis, timePtr(t.Roll.Began), timePtr(t.Roll.Until), position
		if t.Roll.Stopped > 0 {
			r.Reason = x.rolloutBlockedReason(t)
		}
		x.addRolloutNotes(t, r)
	case t.Status == taskBetweenSteps:
		r.What, r.Code, r.Reason, r.Rollout = events.WaitHeld, events.WaitCodeStepDelayed, x.rolloutBlockedReason(t), position
		if why := x.blockingMetricText(t); why != "" && r.Reason == why {
			r.What = events.WaitAnalysis
		}
		if users := x.releaseProgressText(t); users != "" {
			r.Notes = append(r.Notes, users)
		}
	case t.Status == taskUndoing:
		r.What, r.Reason = events.WaitUndo, t.Roll.Verdict
	default:
		return false
	}
	return true
}

// addRolloutNotes adds notes to r with the percentage of users who get the feature
// flag and the latest value of each metric that is being measured.
func (x *step) addRolloutNotes(t *Task, r *events.WaitReason) {
	if users := x.releaseProgressText(t); users != "" {
		r.Notes = append(r.Notes, users)
	}
	var metrics []string
	if t.Status == taskAnalyzing {
		for _, m := range x.analysisMetrics(t, false) {
			metrics = append(metrics, x.metricText(t, m, t.Roll.Metrics[m.Name]))
		}
	}
	if t.isWatched() {
		for _, m := range x.analysisMetrics(t, true) {
			metrics = append(metrics, x.metricText(t, m, t.Roll.metricState(m)))
		}
	}
	if len(metrics) > 0 {
		r.Notes = append(r.Notes, "So far, "+joinWithSemicolons(metrics))
	}
}

// stepPositionText returns a phrase for the step that a deployment has reached.
func (x *step) stepPositionText(t *Task) string {
	steps := x.rolloutSteps(t)
	switch {
	case t.Roll.Step >= len(steps):
		return ""
	case !t.Roll.Going:
		return " before " + t.stepText(steps, t.Roll.Step)
	}
	return " at " + t.stepText(steps, t.Roll.Step)
}

// addTaskPurpose adds to the wait reason r which rollout step or rollback the task
// is performing.
func (x *step) addTaskPurpose(t *Task, r *events.WaitReason) {
	switch e := x.effectUndoneBy(t); {
	case e != nil && e.Deploys && e.Previous != "":
		r.Notes = append(r.Notes, fmt.Sprintf("The task rolls back from %s to %s", e.Artifact, e.Previous))
	case e != nil && e.Deploys:
		r.Notes = append(r.Notes, "The task removes "+e.Artifact)
	case t.Roll != nil:
		r.Rollout = t.rolloutView(x.rolloutSteps(t), t.Roll.Step)
	}
}

// explainRetainedLocks returns a wait reason for each lock that the run keeps
// because of an unfinished deployment.
func (x *step) explainRetainedLocks() []events.WaitReason {
	var reasons []events.WaitReason
	for _, e := range x.s.Effects {
		if !x.isUnfinished(e) || x.hasActiveTask(e) {
			continue
		}
		reasons = append(reasons, events.WaitReason{State: e.Path, What: events.WaitClaim, Environment: x.d.Now.Called(e.Env), Reason: x.effectText(e)})
	}
	return reasons
}

// hasActiveTask reports whether an unfinished task is working on the effect e. Such
// a task has its own wait reason.
func (x *step) hasActiveTask(e *Effect) bool {
	for _, t := range x.s.Tasks {
		if t.Status != taskDone && (x.effectOf(t) == e && t.Of == "" || x.effectUndoneBy(t) == e) {
			return true
		}
	}
	return false
}
