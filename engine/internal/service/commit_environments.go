package service

import (
	"cmp"
	"context"
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// environmentStatuses returns the commit's status in each environment that runs its
// repository or that one of its runs deploys to, first those where it is not live.
func (c *commitSearch) environmentStatuses(ctx context.Context, names []string) (statuses []events.CommitEnvironment) {
	histories := make([]*env.History, len(names))
	for i, name := range names {
		histories[i] = c.s.o.Index.Environment(name).Versions(nil)
		for _, l := range histories[i].Live {
			if c.addSource(l.Source, "") || ancestorIndex(l.Ancestors, c.hash) >= 0 { // merged ancestors are not in order
				c.descendants[l.Source.Commit], c.digests[events.ArtifactDigest(l.Ref)] = true, true
				if !c.inRepository(l.Source) {
					c.repositories = append(c.repositories, l.Source.Repository)
				}
			}
		}
	}
	runs := c.runsByEnvironment(ctx)
	for i, name := range names {
		h := histories[i]
		live := slices.DeleteFunc(slices.Clone(h.Live), func(l record.LiveArtifact) bool {
			return l.Source.Commit != "" && !c.inRepository(l.Source) && !c.includedIn(l.Artifact)
		})
		deployment := c.newestDeployment(h)
		if deployment != nil || len(runs[name]) > 0 || slices.ContainsFunc(live, func(l record.LiveArtifact) bool { return l.Source.Commit != "" || c.includedIn(l.Artifact) }) {
			status := withUncertainty(c.statusIn(h, live, deployment, runs[name]), c.s.uncertainty(name), h)
			status.Environment = c.s.displayName(name)
			statuses = append(statuses, status)
		}
	}
	rank := map[string]int{events.CommitLive: 1}
	slices.SortFunc(statuses, func(a, b events.CommitEnvironment) int {
		return cmp.Or(cmp.Compare(rank[a.Status], rank[b.Status]), cmp.Compare(a.Environment, b.Environment))
	})
	return statuses
}

// runsByEnvironment returns the commit's runs by the environments that they can deploy
// to, newest first.
func (c *commitSearch) runsByEnvironment(ctx context.Context) map[string][]*run.State {
	ctx, cancel := context.WithTimeout(ctx, listDetailsTimeout)
	defer cancel()
	cat, byEnvironment := c.s.o.Definitions.Current(), map[string][]*run.State{}
	for _, r := range c.runs {
		names := r.state.ConcernedEnvironments()
		if d, _ := c.s.tryLoadDefinitions(ctx, r.state); r.state.Redeploy == nil {
			if w := cmp.Or(d.Workflow, cat.Workflows[r.state.Workflow]); w != nil {
				names = append(names, run.Enters(w, cat)...)
			}
		}
		for _, name := range names {
			if _, _, flag := workflows.CutFlagPlace(name); !flag && !slices.Contains(byEnvironment[cat.Known(name)], r.state) {
				byEnvironment[cat.Known(name)] = append(byEnvironment[cat.Known(name)], r.state)
			}
		}
	}
	return byEnvironment
}

// includedIn reports whether an artifact is known to include the commit. The digest
// counts only for an artifact that was promoted without its source.
func (c *commitSearch) includedIn(a record.Artifact) bool {
	if a.Source.Commit == "" {
		return c.digests[events.ArtifactDigest(a.Ref)]
	}
	return c.descendants[a.Source.Commit] || c.isCommit(a.Source.Commit)
}

// missingFrom reports whether a live artifact is known not to include the commit.
func (c *commitSearch) missingFrom(l record.LiveArtifact) bool {
	allAncestorsKnown := l.Depth > 0 && len(l.Ancestors)/events.AncestorDigits == l.Depth-1
	return l.Source.Commit != "" && !c.includedIn(l.Artifact) && (allAncestorsKnown || c.older[abbreviateCommit(l.Source.Commit)])
}

// newestDeployment returns the newest recent deployment that included the commit, or nil.
func (c *commitSearch) newestDeployment(h *env.History) *record.DeploymentEntry {
	for i := len(h.Recent) - 1; i >= 0; i-- {
		if slices.ContainsFunc(h.Recent[i].Artifacts, c.includedIn) {
			return &h.Recent[i]
		}
	}
	return nil
}

// statusIn returns the commit's status in one environment. live has the live artifacts
// that are or may be from its repository.
func (c *commitSearch) statusIn(h *env.History, live []record.LiveArtifact, deployment *record.DeploymentEntry, runs []*run.State) events.CommitEnvironment {
	status := c.liveStatus(live)
	if status.Status != "" {
		return status
	}
	pending := pendingStatus(h, deployment, runs)
	pending.Live = status.Live
	for _, l := range live {
		// A version that was deployed later may include the commit although no build said so.
		deployedLater := pending.At == nil || l.Since >= pending.At.UnixMilli() && (pending.Status != events.CommitRolledBack || l.Run != pending.EndedBy)
		if !c.missingFrom(l) && deployedLater && pending.Status != events.CommitWaiting && pending.Status != events.CommitDeploying {
			return events.CommitEnvironment{Status: events.CommitUnknown, Live: l.Source.Commit}
		}
	}
	return pending
}

// withUncertainty corrects a commit's status in an environment that may not be running
// its live version.
func withUncertainty(status events.CommitEnvironment, uncertain string, h *env.History) events.CommitEnvironment {
	switch failed := findUnknownDeployment(h); {
	case uncertain == "":
		return status
	case failed != nil && status.Status != events.CommitDeploying:
		status = events.CommitEnvironment{Status: events.CommitUnknown, Run: failed.Run, At: optionalTimeFromMillis(failed.EndedAt)}
	case status.Status != events.CommitDeploying && status.Status != events.CommitWaiting:
		status = events.CommitEnvironment{Status: events.CommitUnknown}
	}
	status.Live, status.Uncertain = "", uncertain
	return status
}

// liveStatus returns the status live or partlyLive. If no live artifact includes the
// commit, only the live commit is set.
func (c *commitSearch) liveStatus(live []record.LiveArtifact) (status events.CommitEnvironment) {
	var including []string
	complete := true
	for _, l := range live {
		if c.includedIn(l.Artifact) {
			including = append(including, cmp.Or(l.Name, l.Image, events.ShortArtifact(l.Ref)))
			status = events.CommitEnvironment{Status: events.CommitLive, Live: l.Source.Commit, Run: l.Run, At: optionalTimeFromMillis(l.Since)}
		} else if l.Source.Commit != "" {
			complete, status.Live = false, cmp.Or(status.Live, l.Source.Commit)
		}
	}
	if len(including) > 0 && !complete {
		status.Status, status.Artifacts = events.CommitPartlyLive, including
	}
	return status
}

// commitStatusByDeployment maps the status of a deployment that is no longer live to the
// status of its commits.
var commitStatusByDeployment = map[string]string{events.DeploymentRolledBack: events.CommitRolledBack,
	events.DeploymentReplaced: events.CommitReplaced, events.DeploymentFailed: events.CommitFailed}

// pendingStatus explains why a commit is not live, from the newest deployment and the
// runs that include it. An unfinished run takes precedence, then what happened last.
func pendingStatus(h *env.History, d *record.DeploymentEntry, runs []*run.State) events.CommitEnvironment {
	if d != nil && d.Status == events.DeploymentInProgress {
		return events.CommitEnvironment{Status: events.CommitDeploying, Run: d.Run}
	}
	deployedHere := func(st *run.State) bool {
		return slices.ContainsFunc(h.Recent, func(e record.DeploymentEntry) bool { return e.Run == st.ID })
	}
	for _, st := range runs {
		if !st.Done() && (!deployedHere(st) || st.Retried) {
			return events.CommitEnvironment{Status: events.CommitWaiting, Run: st.ID}
		}
	}
	if i := slices.IndexFunc(runs, func(st *run.State) bool { return st.Done() && !deployedHere(st) }); i >= 0 && (d == nil || runs[i].StartedAt > d.EndedAt) {
		return events.CommitEnvironment{Status: events.CommitRunEnded, Run: runs[i].ID, At: optionalTimeFromMillis(runs[i].EndedAt)}
	}
	if d == nil {
		return events.CommitEnvironment{Status: events.CommitNotDeployed}
	}
	return events.CommitEnvironment{Status: cmp.Or(commitStatusByDeployment[d.Status], events.CommitUnknown), Run: d.Run, EndedBy: d.EndedBy, At: optionalTimeFromMillis(d.EndedAt)}
}
