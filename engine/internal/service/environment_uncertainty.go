package service

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// uncertainty returns why an environment may not be running the versions that its
// history has as live, or "". Every view that calls a version live must include it.
func (s *Service) uncertainty(name string) string {
	e := s.o.Index.Environment(name)
	if e == nil {
		return ""
	}
	v, history := s.environmentView(name, e), e.Versions(s.o.Definitions.Current().Environment(name))
	for _, l := range history.Live {
		v.Live = append(v.Live, events.ArtifactView{Name: l.Name, Artifact: l.Ref})
	}
	return s.workers.uncertainty(name, &v, history)
}

// uncertainty is like Service.uncertainty, for a view that has its live artifacts.
func (l *workerRegistry) uncertainty(name string, v *events.EnvironmentView, h *env.History) string {
	switch {
	case findUnknownDeployment(h) != nil:
		return events.UncertainFailed
	case l.describeDifference(name, v, 0) == "":
		return ""
	case l.describeDrift(name, v) == "":
		return events.UncertainUnconfirmed
	}
	return events.UncertainDrift
}

// findUnknownDeployment returns the failed deployment that has left an environment in an
// unknown state, or nil. Unlocking the environment does not make its state known. That
// takes a completed deployment of each live artifact that the failed one may have changed.
func findUnknownDeployment(h *env.History) *record.DeploymentEntry {
	var redeployed []record.Artifact
	for i := len(h.Recent) - 1; i >= 0; i-- {
		d := &h.Recent[i]
		isAffected := func(l record.LiveArtifact) bool {
			sameSlot := func(a record.Artifact) bool { return a.Name == l.Name && run.SameSlot(a, l.Artifact) }
			return slices.ContainsFunc(d.Artifacts, sameSlot) && !slices.ContainsFunc(redeployed, sameSlot)
		}
		switch {
		case d.Unknown:
			if len(redeployed) == 0 || slices.ContainsFunc(h.Live, isAffected) {
				return d
			}
		case d.LiveAt == 0 || d.Undone:
		case len(d.Artifacts) == 0 || len(h.Live) <= 1: // nothing older is still running
			return nil
		default:
			redeployed = append(redeployed, d.Artifacts...)
		}
	}
	return nil
}

// addUncertainty marks a comparison of environments that may not be running their live
// versions. Those are never the same.
func (s *Service) addUncertainty(c *events.EnvironmentComparison, name, other string) {
	here, there := s.uncertainty(name), s.uncertainty(other)
	for i := range c.Artifacts {
		a := &c.Artifacts[i]
		if a.HereUncertain, a.ThereUncertain = here, there; here+there != "" && a.Relation == events.RelationSame {
			a.Relation = events.RelationUnknown
		}
	}
}
