package forge

import (
	"cmp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// deploymentList holds a run's deployments, sorted by environment name.
type deploymentList []*deploymentState

// getOrAdd returns the deployment to the named environment, adding it if necessary.
func (ps *deploymentList) getOrAdd(name string) *deploymentState {
	i, found := slices.BinarySearchFunc(*ps, name, func(p *deploymentState, name string) int { return cmp.Compare(p.Name, name) })
	if !found {
		*ps = slices.Insert(*ps, i, &deploymentState{Name: name, Phase: phaseWaiting})
	}
	return (*ps)[i]
}

// findByState returns the deployment that the state with the given path performs, or
// nil.
func (ps deploymentList) findByState(path string) *deploymentState {
	if i := slices.IndexFunc(ps, func(p *deploymentState) bool { return p.Path == path }); i >= 0 {
		return ps[i]
	}
	return nil
}

// statusEventTypes are the event types that can change a run's published status.
var statusEventTypes = []string{events.RunStarted, events.RunFinished, events.RunHeld, events.RunPaused, events.RunResumed, events.RunRetried,
	events.KeyQueued, events.KeyGranted, events.StateEntered, events.TaskQueued, events.TaskFinished,
	events.ApprovalRequested, events.ApprovalDecided, events.ApprovalStale, events.ApprovalClosed,
	events.EnvironmentQueued, events.EnvironmentGranted, events.EnvironmentDeployed, events.EnvironmentClosed, events.EnvironmentOpened, events.EffectUndone}

// applyEvents updates the deployments from a run's events. It is safe to apply the
// same events again.
func (ps *deploymentList) applyEvents(r *events.RunView, news []events.Event) {
	deploys := deployStates(r, news)
	for i := range news {
		h, err := events.DecodeHappening(&news[i])
		if err != nil {
			continue // skip an event that a newer version wrote in an unknown format
		}
		switch news[i].Type {
		case events.ApprovalRequested:
			if deploys[h.State] || leadsToDeployment(r) {
				for _, name := range h.Environments {
					if _, _, flag := workflows.CutFlagPlace(name); !flag {
						ps.getOrAdd(name)
					}
				}
			}
		case events.EnvironmentQueued, events.EnvironmentClosed, events.EnvironmentGranted:
			if !deploys[h.State] {
				break
			}
			p := ps.getOrAdd(h.Environment)
			if p.Path, p.Phase = h.State, phaseWaiting; news[i].Type == events.EnvironmentGranted {
				p.Phase = phaseRunning
			}
		case events.TaskFinished:
			if p := ps.findByState(h.State); p != nil && h.Kind == "deploy" && p.Phase == phaseRunning && h.Outcome != events.Succeeded {
				p.Phase = outcomePhase(h.Outcome)
			}
		case events.EnvironmentDeployed:
			p := ps.getOrAdd(h.Environment)
			p.Path, p.Phase, p.URL, p.At = h.State, phaseSucceeded, safeLinkURL(h.URL), news[i].Time
		case events.EffectUndone:
			if p := ps.findByState(h.State); p != nil && p.Name == h.Environment {
				p.Phase, p.URL = phaseRolledBack, ""
			}
		case events.RunFinished:
			ps.closeUnfinished(h.Outcome)
		}
	}
}

// closeUnfinished gives unfinished deployments the phase of the run's outcome. If
// the run succeeded without them, they are canceled.
func (ps deploymentList) closeUnfinished(outcome string) {
	for _, p := range ps {
		switch {
		case p.Phase.isFinal():
		case outcome == events.Succeeded:
			p.Phase = phaseCanceled
		default:
			p.Phase = outcomePhase(outcome)
		}
	}
}

// deployStates returns the set of workflow states that deploy. A state that holds an
// environment's lock does not necessarily deploy, because other tasks take the lock
// too.
func deployStates(r *events.RunView, news []events.Event) map[string]bool {
	found := map[string]bool{}
	for _, t := range r.Tasks {
		found[t.State] = t.Kind == "deploy"
	}
	for _, s := range r.Path {
		found[s.State] = found[s.State] || s.Kind == "deploy"
	}
	for i := range news {
		if h, err := events.DecodeHappening(&news[i]); err == nil && h.Kind == "deploy" {
			found[h.State] = true
		}
	}
	return found
}

// leadsToDeployment reports whether an upcoming state of the run may deploy.
func leadsToDeployment(r *events.RunView) bool {
	return slices.ContainsFunc(r.Ahead, func(s events.StateAhead) bool {
		return slices.Contains([]string{"deploy", "forEach", "parallel"}, s.Kind)
	})
}

// safeLinkURL returns text if it is an HTTP URL that is safe in a Markdown link, and
// "" otherwise.
func safeLinkURL(text string) string {
	if !strings.HasPrefix(text, "https://") && !strings.HasPrefix(text, "http://") || strings.ContainsAny(text, " \t\r\n<>\"'`()[]|\\") {
		return ""
	}
	return text
}
