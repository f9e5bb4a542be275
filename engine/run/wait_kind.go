package run

import "github.com/penstock-cd/penstock/events"

// Spends returns what a run is currently spending its time on, as a value of
// events.WaitReason.What, and the environment concerned. Work in progress takes
// precedence over waiting for users, which takes precedence over other waits. what
// is "" once the run's outcome is decided.
func (s *State) Spends() (what, environment string) {
	if s.Phase != phaseRunning {
		return "", ""
	}
	if t := s.activeTask(); t != nil {
		return events.WaitTask, t.Env
	}
	what, environment = s.waitKind()
	switch a := s.Open; {
	case s.Paused != nil:
		return events.WaitPaused, environment
	case s.Held != nil:
		return events.WaitHeld, environment
	case a != nil && a.Unasked:
		return events.WaitRule, soleEnvironment(a.Envs)
	case a != nil:
		return events.WaitApproval, soleEnvironment(a.About())
	}
	return what, environment
}

// activeTask returns a task that is doing work, or nil.
func (s *State) activeTask() *Task {
	for _, t := range s.Tasks {
		if t.Detached || t.isBetweenAttempts() && s.waitsForFlag(t) {
			continue
		}
		switch t.Status {
		case taskRunning, taskBackoff, taskCancelling, taskInPauseStep, taskAnalyzing, taskUpdatingFlag, taskUndoing, taskChildRunning, taskChildStopping:
			return t
		case taskBetweenSteps:
			if t.isWatched() && s.Paused == nil && s.Open == nil && !s.Doors[t.Env].isClosed() { // the task is between steps only to wait for its next metric sample
				return t
			}
		}
	}
	return nil
}

// waitKind returns what the first waiting task, or else the state itself, is waiting
// for.
func (s *State) waitKind() (what, environment string) {
	if s.Key != nil && s.Key.Grant == 0 {
		return events.WaitKey, ""
	}
	for _, t := range s.Tasks {
		switch {
		case t.Detached:
		case t.Status == taskAwaitingEnv:
			return s.entryWaitKind(t), t.Env
		case t.Status == taskBetweenSteps, t.isBetweenAttempts() && s.waitsForFlag(t):
			return events.WaitWindow, t.Env
		case t.Status == taskQueued:
			return events.WaitWorker, t.Env
		case t.Status == taskPoolDenied:
			return events.WaitPool, t.Env
		}
	}
	if s.WakeAt > 0 {
		return events.WaitTimer, ""
	}
	return events.WaitEvent, ""
}

func (s *State) entryWaitKind(t *Task) string {
	switch {
	case t.Before == blockedByRules:
		return events.WaitRule
	case t.Before == blockedByPromotion:
		return events.WaitPromotion
	case t.Before == blockedByWindow, s.Doors[t.Env].isClosed():
		return events.WaitWindow
	case t.Before == blockedByApproval:
		return events.WaitApproval
	}
	return events.WaitLock
}

// soleEnvironment returns the only element of a list, or "" unless there is exactly
// one.
func soleEnvironment(environments []string) string {
	if len(environments) == 1 {
		return environments[0]
	}
	return ""
}
