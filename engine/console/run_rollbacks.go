package console

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// laterRollback is a rollback of a run's version by another run.
type laterRollback struct {
	Environment string
	Run         *events.RunView // nil if it was not loaded or the user may not read it
}

// maxDetailedRollbacks is the number of rollbacks whose runs the banner loads.
const maxDetailedRollbacks = 3

// addRollbacks makes the banner of a finished run say where its version was rolled back.
func (s *statusBanner) addRollbacks(v *userRequest, b *runBody) {
	if b.Run.Status != "done" {
		return
	}
	for _, d := range b.Results.Deployments {
		if d.Deployment.Status != events.DeploymentRolledBack || d.Deployment.EndedBy == b.Run.ID || len(s.Rollbacks) == maxListedItems ||
			slices.ContainsFunc(s.Rollbacks, func(r laterRollback) bool { return r.Environment == d.Environment }) {
			continue
		}
		r := laterRollback{Environment: d.Environment}
		if len(s.Rollbacks) < maxDetailedRollbacks && d.Deployment.EndedBy != "" {
			r.Run = tryQueryRun[events.RunView](v, events.VerbGet, d.Deployment.EndedBy)
		}
		s.Rollbacks = append(s.Rollbacks, r)
	}
	if len(s.Rollbacks) > 0 && b.Run.Outcome == events.Succeeded {
		s.Tone, s.Icon, s.Strong = "people", "undo", s.Strong+" This version was rolled back."
	}
}
