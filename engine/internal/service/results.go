package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// getRunResults returns the evidence about a run's artifacts, with its findings compared
// with the live versions that it would replace.
func (s *Service) getRunResults(ctx context.Context, who Principal, req events.GetResults) (*events.RunResults, error) {
	st, version, d, err := s.loadReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	own, err := s.evidenceOf(ctx, d.Workflow, st, version)
	if err != nil {
		return nil, err
	}
	targets, reads := s.targetEnvironments(d, st), s.runReadFilter(who)
	set := s.newEvidenceSet(ctx, reads, s.runArtifacts(d, st, own, targets))
	deployments := sync.OnceValue(func() []artifactDeployment { return s.findDeployments(set.digests) })
	if r := st.Redeploy; r != nil { // the run has only a shortened copy of the original's results
		original, err := s.findOriginalDeployment(ctx, r.Environment, r.Restores.ID)
		if err != nil {
			return nil, err
		}
		set.addFamily(set.load(original.Run), original.LiveAt)
	}
	if len(set.runs) == 0 {
		set.addFamily(own, 0)
	}
	set.seen[st.ID] = true
	set.addOrigins(deployments)
	baselines, err := s.loadBaselines(ctx, reads, st, targets)
	if err = cmp.Or(set.err, err); err != nil {
		return nil, err
	}
	warnings, err := s.liveVersionWarnings(ctx, reads, d, st, targets)
	if err != nil {
		return nil, err
	}
	out := &events.RunResults{Run: st.ID, Warnings: limitWarnings(append(warnings, evidenceWarnings(st, set, baselines)...)), Deployments: s.priorDeployments(deployments(), set, targets)}
	for _, name := range targets {
		out.Environments = append(out.Environments, s.displayName(name))
	}
	scans := len(set.scans())
	for _, t := range set.tasks {
		if t.test != nil {
			out.Tests = append(out.Tests, *t.test)
		}
		if t.scan != nil {
			out.Scans = append(out.Scans, compareScan(t, scans, baselines))
		}
		out.Reports = append(out.Reports, t.reports...)
	}
	return out, nil
}

// targetEnvironments returns the environments that the open approval is for, or else
// those that the run has yet to deploy to.
func (s *Service) targetEnvironments(d run.Definitions, st *run.State) (names []string) {
	switch {
	case st.Open != nil && len(st.Open.About()) > 0:
		names = slices.Clone(st.Open.About())
	case st.Done() && st.Outcome == events.Succeeded:
	default:
		names = slices.DeleteFunc(slices.Clone(run.Enters(d.Workflow, d.Now)), func(name string) bool {
			return s.settledDeployment(st, name) != nil
		})
	}
	return slices.DeleteFunc(names, func(name string) bool {
		_, _, flag := workflows.CutFlagPlace(name)
		return flag
	})
}

// maxArtifactEnvironments is how many environments are asked which artifacts they get.
const maxArtifactEnvironments = 20

// runArtifacts returns the artifacts that a run would deploy to the environments, or
// else those that it has deployed or built.
func (s *Service) runArtifacts(d run.Definitions, st *run.State, own *runEvidence, environments []string) (artifacts []string) {
	for _, name := range environments[:min(len(environments), maxArtifactEnvironments)] {
		artifacts = append(artifacts, run.GoesTo(d, st, name, s.o.Owner.Now())...)
	}
	if len(artifacts) == 0 {
		artifacts = slices.Clone(own.built)
		for _, f := range st.Effects {
			artifacts = append(artifacts, f.Artifact)
			for _, named := range f.Named {
				artifacts = append(artifacts, named)
			}
		}
	}
	slices.Sort(artifacts)
	return slices.DeleteFunc(slices.Compact(artifacts), func(a string) bool { return a == "" })
}

// maxEvidenceWarnings limits the warnings, because a forEach can have many tasks.
const maxEvidenceWarnings = 10

// evidenceWarnings describes the evidence that is missing or unreliable.
func evidenceWarnings(st *run.State, set *evidenceSet, baselines []*evidenceSet) (warnings []string) {
	if set.denied {
		warnings = append(warnings, "Results may be missing because you do not have access to a related run")
	}
	if set.partial {
		warnings = append(warnings, "Results may be missing because some related runs could not be read")
	}
	if st.Open != nil && !set.hasScans() && slices.ContainsFunc(baselines, (*evidenceSet).hasScans) {
		warnings = append(warnings, "The live version was scanned, but this version has no scan result")
	}
	coverage := map[string]any{}
	for _, t := range set.scans() {
		name := t.path
		if coverage[name] != nil {
			name += " of run " + t.run
		}
		coverage[name] = t.scan.coverage
	}
	warnings = append(warnings, render.UncheckedScans(coverage)...)
	warnings = append(warnings, reportToolWarnings(set.scans(), baselines)...)
	for _, t := range set.tasks {
		if t.outdated {
			warnings = append(warnings, fmt.Sprintf("The result of %s is from before the last build", t.path))
		}
	}
	for _, e := range set.runs {
		for _, f := range e.failures {
			switch {
			case e.id != st.ID:
				warnings = append(warnings, fmt.Sprintf("State %s %s in run %s", f.path, render.Outcome(f.outcome), e.id[:min(len(e.id), 8)]))
			case !st.Done(): // a finished run reports how it ended
				warnings = append(warnings, fmt.Sprintf("State %s %s", f.path, render.Outcome(f.outcome)))
			}
		}
	}
	return warnings
}

func limitWarnings(warnings []string) []string {
	if more := len(warnings) - maxEvidenceWarnings; more > 0 {
		warnings = append(warnings[:maxEvidenceWarnings], "And "+render.Count(more, "more warning"))
	}
	return warnings
}

// priorDeployments returns the newest deployment of each artifact in each environment
// other than targets, oldest first.
func (s *Service) priorDeployments(all []artifactDeployment, set *evidenceSet, targets []string) (views []events.PriorDeployment) {
	var newest []artifactDeployment
	for i, d := range all {
		superseded := i+1 < len(all) && all[i+1].environment == d.environment && all[i+1].digest == d.digest
		if !superseded && !slices.Contains(targets, d.environment) {
			newest = append(newest, d)
		}
	}
	slices.SortStableFunc(newest, func(a, b artifactDeployment) int { return cmp.Compare(a.time(), b.time()) })
	listed := map[[2]string]int{}
	for _, d := range newest {
		e := s.o.Index.Environment(d.environment)
		revoked := e.Revoked(d.digest) != ""
		if i, again := listed[[2]string{d.environment, d.ID}]; again { // one deployment can have several artifacts
			views[i].Revoked = views[i].Revoked || revoked
			continue
		}
		listed[[2]string{d.environment, d.ID}] = len(views)
		v := events.PriorDeployment{Environment: s.displayName(d.environment), Revoked: revoked, Deployment: events.DeploymentView{ID: d.ID, Kind: d.Kind, Status: d.Status,
			Run: d.Run, Artifact: d.digest, URL: d.URL, StartedAt: optionalTimeFromMillis(d.StartedAt), EndedAt: optionalTimeFromMillis(d.EndedAt)}}
		v.Deployment.EndedBy = d.EndedBy
		for _, r := range e.Versions(nil).RolledBack {
			if v.Deployment.Status == "" && r.Digest == d.digest && !r.SettingsOnly { // the deployment is no longer among the recent ones
				v.Deployment.Status, v.Deployment.EndedBy, v.Deployment.EndedAt = events.DeploymentRolledBack, r.By, optionalTimeFromMillis(r.At)
			}
		}
		if at := optionalTimeFromMillis(d.time()); at != nil {
			v.Deployment.At = *at
		}
		if set.reads(d.Workflow) {
			v.Deployment.Workflow, v.Deployment.State = d.Workflow, topState(d.Path)
		}
		if d.Status == events.DeploymentLive {
			now := s.environmentView(d.environment, e)
			now.Artifact, now.Run = d.Artifacts[0].Ref, d.Run // the run may still hold the lock
			current := s.describeEnvironment(d.environment)
			v.Drift, v.Uncertain = current.Drift, current.Uncertain
			if t := s.workers.findDeployedTarget(d.environment, &now); t != nil && !t.Unobserved && v.Uncertain != events.UncertainFailed {
				v.Instances, v.Healthy = t.Instances, t.Healthy
			}
		}
		views = append(views, v)
	}
	return views
}

// hasReport reports whether a run that the principal may read has a stored report.
func (s *Service) hasReport(ctx context.Context, who Principal, id, digest string) bool {
	e, err := s.loadEvidence(ctx, id)
	return err == nil && e != nil && s.runReadFilter(who)(e.workflow) && slices.ContainsFunc(e.tasks, func(t taskEvidence) bool {
		return slices.ContainsFunc(t.reports, func(r events.ReportFile) bool { return r.Digest == digest })
	})
}
