package service

import (
	"context"
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// findUnfinishedCanary returns the canary that may have traffic in an environment, or
// nil. One that was left in an unknown state counts until a later deployment completes.
func findUnfinishedCanary(h *env.History) *record.DeploymentEntry {
	for _, d := range slices.Backward(h.Recent) {
		switch {
		case d.Canary && (d.Status == events.DeploymentInProgress || d.Status == events.DeploymentFailed && d.Unknown):
			return &d
		case d.LiveAt > 0:
			return nil
		}
	}
	return nil
}

// newCanaryView returns the unfinished canary of an environment without reading its
// run, or nil.
func newCanaryView(h *env.History) *events.CanaryView {
	d := findUnfinishedCanary(h)
	if d == nil {
		return nil
	}
	v := &events.CanaryView{Run: d.Run, Status: events.CanaryUnknown}
	if len(d.Artifacts) > 0 {
		first := artifactView(d.Artifacts[0])
		v.Artifact, v.Commit = first.Artifact, first.Commit
	}
	return v
}

// addCanaryStatus sets the status and share of a canary, if its run can be read.
func (s *Service) addCanaryStatus(ctx context.Context, environment string, v *events.CanaryView) {
	line, ok := s.o.Index.Run(v.Run)
	if !ok {
		return
	}
	if _, st, err := s.readLastRecord(ctx, line); err == nil && st != nil {
		v.Status, v.Percent = st.CanaryStatus(environment)
	}
}
