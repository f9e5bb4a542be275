package run

import "github.com/penstock-cd/penstock/events"

// Spends tells what the time goes into that a run spends in a state: in the words
// of events.WaitReason.What, and the environment that it is about. While any work
// goes on, that is what it is spent on; else on people, and then on all else.
// It is "" for a run that is through with its work.
func (s *State) Spends() (what, environment string) {
	if s.Phase != phaseRunning {
		return "", ""
	}
	if t := s.worksOn(); t != nil {
		return events.WaitTask, t.Env
	}
	what, environment = s.waits()
	switch a := s.Open; {
	case s.Paused != nil:
		return events.WaitPaused, environment
	case s.Held != nil:
		return events.WaitHeld, environment
	case a != nil && a.Unasked:
		return events.WaitRule, only(a.Envs)
	case a != nil:
		return events.WaitApproval, only(a.About())
	}
	return what, environment
}

// worksOn is a task on which something goes on.
func (s *State) worksOn() *Task {
	for _, t := range s.Tasks {
		if t.Detached || t.waits() && s.rests(t) {
			continue
		}
		switch t.Status {
		case taskRunning, taskBackoff, taskCancelling, taskPausing, taskAnalyzing, taskSharing, taskUndoing, taskChild, taskStopping:
			return t
		case taskBetween:
			if t.watched() && s.Paused == nil && s.Open == nil && !s.Doors[t.Env].shut() { // for a sample
				return t
			}
		}
	}
	return nil
}

// waits is what the first task waits for that has not begun, or the state itself.
func (s *State) waits() (what, environment string) {
	if s.Key != nil && s.Key.Grant == 0 {
		return events.WaitKey, ""
	}
	for _, t := range s.Tasks {
		switch {
		case t.Detached:
		case t.Status == taskLocked:
			return s.waitsAtDoor(t), t.Env
		case t.Status == taskBetween, t.waits() && s.rests(t):
			return events.WaitWindow, t.Env
		case t.Status == taskQueued:
			return events.WaitWorker, t.Env
		case t.Status == taskBarred:
			return events.WaitPool, t.Env
		}
	}
	if s.WakeAt > 0 {
		return events.WaitTimer, ""
	}
	return events.WaitEvent, ""
}

func (s *State) waitsAtDoor(t *Task) string {
	switch {
	case t.Before == beforeRules:
		return events.WaitRule
	case t.Before == beforeProof:
		return events.WaitPromotion
	case t.Before == beforeDoor, s.Doors[t.Env].shut():
		return events.WaitWindow
	case t.Before == beforePeople:
		return events.WaitApproval
	}
	return events.WaitLock
}

// only is the one environment of a list; "" where there are more.
func only(environments []string) string {
	if len(environments) == 1 {
		return environments[0]
	}
	return ""
}
