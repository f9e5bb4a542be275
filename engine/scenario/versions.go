package scenario

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// earlierVersions returns the versions that were deployed before the scenario starts,
// oldest first.
func earlierVersions(s *workflows.Situation) (versions [][]record.Artifact) {
	for _, artifact := range s.Succeeded {
		versions = append(versions, []record.Artifact{{Ref: artifact}})
	}
	source := record.Source{Repository: s.Repository, Commit: s.Commit, Branch: s.Branch, Tag: s.Tag, Located: s.Branch != "" || s.Tag != ""}
	var live []record.Artifact
	if s.Deployed != "" {
		live = append(live, record.Artifact{Ref: s.Deployed, Source: source})
	}
	for _, name := range sortedKeys(s.Artifacts) {
		live = append(live, record.Artifact{Name: name, Ref: s.Artifacts[name], Source: source})
	}
	if len(live) > 0 {
		versions = append(versions, live)
	}
	return versions
}

// deployEarlier simulates the nth deployment to an environment before the scenario
// starts.
func (w *simulation) deployEarlier(a *aggregate, n int, artifacts []record.Artifact, ancestry map[string]events.CommitAncestry) {
	id := fmt.Sprint(earlierRunID, n)
	grant := w.acquireLock(a, id)
	entry := &record.DeploymentEntry{ID: id, Kind: events.KindDeploy, Status: events.DeploymentLive, Run: id, Grant: grant,
		Artifacts: artifacts, StartedAt: w.now, ServedAt: w.now, LiveAt: w.now}
	w.sendInput(a, record.Input{ID: "report/" + id, Kind: record.InEnvReport, By: "run:" + id,
		Report: &record.Report{Run: id, Grant: grant, Deployment: entry, Ancestry: ancestry}})
	w.sendInput(a, record.Input{ID: "release/" + id, Kind: record.InEnvRelease, By: "run:" + id, Release: &record.EnvRelease{Run: id, Grant: grant,
		Deployed: &record.Deployment{Run: id, Artifact: artifacts[0].Ref, Source: artifacts[0].Source, Grant: grant, At: w.now}}})
}

// environment returns the state of an environment, or nil if it has received no
// input.
func (w *simulation) environment(name string) *env.Environment {
	a := w.aggregatesByKey[[2]string{record.Environment, w.catalog.Known(name)}]
	if a == nil {
		return nil
	}
	e, _ := a.state.(*env.Environment)
	return e
}

// liveVersions returns the values of the CEL function deployed() that a run has not
// read yet. The real engine attaches these values to each input.
func (w *simulation) liveVersions(d run.Definitions, s *run.State) map[string]record.Values {
	versions := map[string]record.Values{}
	for _, name := range run.UnreadEnvironments(d, s) {
		versions[name] = w.environment(name).Scope()
	}
	return versions
}

// liveNames returns the live named artifacts that the plan tasks of a run need.
func (w *simulation) liveNames(d run.Definitions) map[string]map[string]string {
	names := map[string]map[string]string{}
	for _, name := range d.Now.PlannedWithNames(d.Workflow, d.Kinds) {
		names[name] = w.environment(name).LiveNames()
	}
	return names
}

// withLiveVersions gives a live version to every environment that the workflow reads
// with deployed(), including the named artifacts that it reads.
func (g *generator) withLiveVersions(spec *workflows.ScenarioSpec) {
	for _, wf := range append(g.catalog.StartedBy(g.wf), g.wf) {
		for _, ref := range wf.Reads {
			if ref[0] != workflows.DeployedScope || len(ref) < 2 {
				continue
			}
			name := ref[1]
			s := editSituation(spec, name)
			s.Repository, s.Commit, s.Branch, s.Tag = name+".repository", record.Hash([]byte(name))[:40], spec.Facts.Branch, spec.Facts.Tag
			if len(ref) > 3 && ref[2] == "artifacts" && workflows.CheckField(ref[3]) == "" {
				s.Artifacts = cloneOrEmpty(s.Artifacts)
				s.Artifacts[ref[3]] = name + "." + ref[3]
			}
			if s.Deployed = ""; len(s.Artifacts) == 0 {
				s.Deployed = name + ".artifact"
			}
		}
	}
}

// editSituation replaces the initial state of an environment with a copy that is
// safe to modify, and returns the copy.
func editSituation(spec *workflows.ScenarioSpec, environment string) *workflows.Situation {
	s := &workflows.Situation{}
	if shared := spec.Environments[environment]; shared != nil {
		*s = *shared
	}
	spec.Environments[environment] = s
	return s
}
