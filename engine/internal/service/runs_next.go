package service

import (
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// addUpcomingStates adds the kind of each visited state to a run's view, and the
// states that follow if everything succeeds.
func addUpcomingStates(w *workflows.Workflow, st *run.State, v *events.RunView) {
	for i := range v.Path {
		if s := w.Spec.States[v.Path[i].State]; s != nil {
			v.Path[i].Kind = s.Kind()
		}
	}
	if st.Done() {
		return
	}
	good := run.ToSuccess(w)
	seen := map[string]bool{st.At: true}
	for s := nextStateOnSuccess(w, w.Spec.States[st.At], good); s != nil && !seen[s.Name]; s = nextStateOnSuccess(w, s, good) {
		seen[s.Name] = true
		v.Ahead = append(v.Ahead, events.StateAhead{State: s.Name, Kind: s.Kind(), Outcome: s.Final})
	}
}

// nextStateOnSuccess returns the state that follows s if it succeeds: the first
// target from which the run can still succeed. It ignores conditions, whose values
// are not known yet.
func nextStateOnSuccess(w *workflows.Workflow, s *workflows.State, toSuccess map[string]int) *workflows.State {
	if s == nil {
		return nil
	}
	var first *workflows.State
	for _, arm := range s.Arms() {
		to := w.Spec.States[arm.To]
		_, leads := toSuccess[arm.To]
		switch {
		case to == nil || !arm.Takes(events.Succeeded):
		case leads:
			return to
		case first == nil:
			first = to
		}
	}
	return first
}

// addApprovalScope adds the exact content and the environments that an open approval
// covers.
func (s *Service) addApprovalScope(st *run.State, waiting []events.WaitReason) {
	for i := range waiting {
		if w := &waiting[i]; w.What == "approval" && st.Open != nil {
			w.Bound = st.Open.Bound
		}
	}
}
