package env

import (
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// DoorFor returns whether the environment is open to a rollback or restart. Unlike
// Door, it ignores the deployment windows if p.SkipWindows is set. It also ignores
// the hold that the rollback placed and the holds of earlier rollbacks, which that
// hold replaces.
func (e *Environment) DoorFor(spec *workflows.Environment, p record.Priority) Door {
	view := Environment{Now: e.Now, inputClock: e.inputClock}
	own := slices.IndexFunc(e.Holds, func(h Hold) bool { return p.Hold != "" && h.ID == p.Hold })
	for i, h := range e.Holds {
		if i > own || !strings.HasPrefix(h.ID, record.RollbackHold) {
			view.Holds = append(view.Holds, h)
		}
	}
	if p.SkipWindows {
		spec = nil
	}
	return view.Door(spec)
}

// statusFor returns whether the environment is open to a queued run. common is the
// status for ordinary runs.
func (e *Environment) statusFor(h Holder, common Door) Door {
	if h.Priority == nil {
		return common
	}
	return e.DoorFor(e.spec, *h.Priority)
}

// sortQueue moves rollbacks to the front of the queue, followed by restarts.
func (e *Environment) sortQueue() {
	rank := func(h Holder) int {
		switch {
		case h.Priority == nil:
			return 2
		case h.Priority.Preempt:
			return 0
		}
		return 1
	}
	slices.SortStableFunc(e.Queue, func(a, b Holder) int { return rank(a) - rank(b) })
}

// preemptCanary asks the lock holder to cancel its canary if a queued rollback is
// blocked only by the lock. Each holder is asked at most once.
func (e *Environment) preemptCanary(common Door) {
	h := e.Holder
	if h == nil || h.Preempted || h.Priority != nil || e.History == nil || e.History.Canary() == nil {
		return
	}
	for _, q := range e.Queue {
		if q.Priority != nil && q.Priority.Preempt && (q.Glass || e.statusFor(q, common).Open) {
			h.Preempted = true
			e.sendToRun(h.Run, record.Input{Kind: record.InPreempt, Preemption: &record.Preemption{Environment: e.Name, Grant: h.Grant, Run: q.Run, By: q.Priority.By}})
			return
		}
	}
}

// Canary returns the canary that is in progress, or nil.
func (h *History) Canary() *record.DeploymentEntry {
	for _, d := range slices.Backward(h.Recent) {
		if d.Canary && d.Status == events.DeploymentInProgress {
			return &d
		}
	}
	return nil
}
