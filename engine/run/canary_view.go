package run

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// CanaryStatus returns the status of the run's unfinished deployment to an
// environment, and its share of the traffic if that is known.
func (s *State) CanaryStatus(environment string) (status string, percent *int) {
	var effect *Effect
	for _, e := range s.Effects {
		if e.Deploys && e.Env == environment && e.Status != effectDone {
			effect = e
		}
	}
	if effect != nil && effect.Status != effectUnknown && !effect.Stuck && effect.hasDeployedStep() {
		percent = new(effect.Weight)
	}
	hasTask := func(match func(*Task) bool) bool {
		return slices.ContainsFunc(s.Tasks, func(t *Task) bool { return t.Env == environment && t.Status != taskDone && match(t) })
	}
	switch {
	case s.Done():
		return events.CanaryAbandoned, percent
	case hasTask(func(t *Task) bool { return t.Status == taskUndoing || (&step{s: s}).isUndo(t) }):
		return events.CanaryRollingBack, percent
	case effect == nil || hasTask(func(t *Task) bool { return t.Roll != nil }): // without an effect, the environment has yet to receive the result
		return events.CanaryRunning, percent
	}
	return events.CanaryInconclusive, percent
}
