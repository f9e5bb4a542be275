package run

import (
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Each environment stores its own deployment history. The run that holds the
// environment's lock sends it reports about its deployments and tasks.

// Tracking is what a run keeps about an environment while it holds the lock. A
// step replaces it and never changes its maps or slices.
type Tracking struct {
	Named    map[string]string   `json:"named,omitempty"`    // the live named artifacts
	Verdicts []record.Verdict    `json:"verdicts,omitempty"` // version comparisons for the deployments that were upcoming when the lock was granted
	Checks   record.Verification `json:"checks,omitzero"`    // results of the states that checked the deployment, sent when the lock is released
}

func (x *step) startTracking(g *record.Granted) {
	var tracked Tracking
	for _, l := range g.Versions.Live {
		if l.Name != "" {
			setEntry(&tracked.Named, l.Name, l.Ref)
		}
	}
	for _, w := range x.upcomingDeployments(g.Environment) {
		for _, v := range x.compareWithLive(w, g.Versions) {
			if (v.Outdated || v.Order != "") && !slices.Contains(tracked.Verdicts, v) {
				tracked.Verdicts = append(tracked.Verdicts, v)
			}
		}
	}
	setEntry(&x.s.Tracked, g.Environment, tracked)
}

// verdictOn returns how an artifact related to the live version when the lock was granted.
func (x *step) verdictOn(env string, a record.Artifact) record.Verdict {
	for _, v := range x.s.Tracked[env].Verdicts {
		if v.Name == a.Name && v.Ref == a.Ref {
			return v
		}
	}
	return record.Verdict{}
}

// isTracking reports whether the run holds an environment's lock and reports its
// work to that environment.
func (x *step) isTracking(env string) bool {
	_, ok := x.s.Tracked[env]
	return ok
}

// setLiveNamed records which named artifacts are live in an environment.
func (x *step) setLiveNamed(env string, named map[string]string) {
	if tracked, ok := x.s.Tracked[env]; ok {
		tracked.Named = cloneMap(named)
		x.s.Tracked[env] = tracked
	}
}

func (x *step) sendReport(env string, r record.Report) {
	if x.isTracking(env) {
		r.Run, r.Grant = x.s.ID, x.s.Grants[env]
		x.send(record.Environment, env, record.Input{Kind: record.InEnvReport, Report: &r})
	}
}

func (x *step) deploymentID(path string, visit int) string {
	return record.Derive("deployment", x.s.ID, path, visit)
}

// isStopTask reports whether a task stops or removes what is deployed.
func (x *step) isStopTask(t *Task) bool {
	w := x.workOf(t)
	return w.body != nil && w.body.Doing().With["action"] != nil
}

// artifactsOf returns what a deploy task deploys, sorted by name.
func (x *step) artifactsOf(t *Task) (artifacts []record.Artifact) {
	for _, name := range sortedKeys(t.Named) {
		artifacts = append(artifacts, x.artifactIn(t.Env, name, t.Named[name]))
	}
	if len(artifacts) == 0 && t.Artifact != "" {
		artifacts = append(artifacts, x.artifactIn(t.Env, "", t.Artifact))
	}
	return artifacts
}

// deploymentEntry returns the history entry for the deployment that a task performs.
func (x *step) deploymentEntry(t *Task, status string) *record.DeploymentEntry {
	visit, e := x.s.Visit, x.effectOf(t)
	if t.Closing {
		visit = x.s.Ends
	} else if e != nil {
		visit = e.Visit
	}
	d := &record.DeploymentEntry{ID: x.deploymentID(t.definitionPath(), visit), Kind: events.KindDeploy, Status: status, Run: x.s.ID, Workflow: x.s.Workflow,
		Path: t.definitionPath(), Grant: x.s.Grants[t.Env], Artifacts: x.artifactsOf(t), Settings: x.settingsFingerprint(x.workOf(t)), Target: t.Target,
		EventAt: x.s.EventAt, Canary: t.Roll != nil && x.s.Redeploy == nil, StartedAt: t.BeganAt, Change: x.deployedChange(t)}
	for _, a := range d.Artifacts {
		if order := x.verdictOn(t.Env, a).Order; d.Order == "" || order == record.OrderOlder {
			d.Order = order
		}
	}
	switch r := x.s.Redeploy; {
	case x.isStopTask(t):
		d.Kind, d.Artifacts = events.KindStop, nil
	case r != nil:
		d.Kind, d.Restores, d.EventAt = r.Kind, &r.Restores, r.EventAt
		if r.Current != "" {
			d.Replaces = []string{r.Current}
		}
	case x.s.RolledBackBy != "" && x.deployedBefore(t, e): // a retry that restores an older version is a rollback; the environment finds the original deployment
		d.Kind = events.KindRollback
	}
	return d
}

// Size limits for history entries. They must stay small, because every record of an
// environment repeats its recent entries.
const (
	maxChangePeople = 20
	maxChangeTitle  = 200 // in bytes
)

// deployedChange returns the title, authors and approvers for a history entry. It
// returns nil for the rare deployments whose details stay in the run: those under
// finally, over a size limit, or with an emergency override, which is reviewed
// later.
func (x *step) deployedChange(t *Task) *record.DeployedChange {
	c := &record.DeployedChange{Title: x.s.Title, StartedBy: x.s.RequestedBy, Authors: slices.Clone(x.s.NamedAuthors())}
	for _, a := range x.s.Given {
		for _, d := range a.Said {
			if d.Decision == events.Approve && !(d.Kept && d.Lapsed != "") && !slices.Contains(c.ApprovedBy, d.User) {
				c.ApprovedBy = append(c.ApprovedBy, d.User)
			}
		}
	}
	if t.Closing || x.s.GlassOf(t.Env, x.now) != nil || len(c.Authors)+len(c.ApprovedBy) > maxChangePeople || len(c.Title) > maxChangeTitle {
		return nil
	}
	return c
}

// deployedBefore reports whether the run has completed the same deployment in an
// earlier visit, and another run has replaced it.
func (x *step) deployedBefore(t *Task, current *Effect) bool {
	there := x.s.There[t.Env]
	return there != nil && !SameArtifact(there.Artifact, t.Artifact) && slices.ContainsFunc(x.s.Effects, func(e *Effect) bool {
		return e != current && e.Env == t.Env && e.Status == effectDone && SameArtifact(e.Artifact, t.Artifact)
	})
}

// reportStarted reports an attempt that a worker has started.
func (x *step) reportStarted(t *Task) {
	if !x.isTracking(t.Env) || t.Of != "" || t.Lost != "" || t.Reported {
		return
	}
	t.Reported = true
	switch {
	case t.Deploys:
		x.sendReport(t.Env, record.Report{Deployment: x.deploymentEntry(t, events.DeploymentInProgress)})
	case x.mayChangeEnvironment(t):
		x.sendReport(t.Env, record.Report{Task: x.taskEntry(t)})
	}
}

// mayChangeEnvironment reports whether a task other than a deployment belongs in its
// environment's history.
func (x *step) mayChangeEnvironment(t *Task) bool {
	return t.Runs == events.RunsOnce || x.effectOf(t) != nil
}

func (x *step) taskEntry(t *Task) *record.TaskEntry {
	return &record.TaskEntry{Run: x.s.ID, Path: t.Path, Kind: t.Kind, Grant: x.s.Grants[t.Env], At: x.now, Live: x.isRunTask(t) && t.Artifact == ""}
}

// reportTaskFailed reports the outcome of a started task that did not succeed.
func (x *step) reportTaskFailed(t *Task) {
	if t.Reported && x.mayChangeEnvironment(t) {
		entry := x.taskEntry(t)
		entry.Outcome = t.Outcome
		x.sendReport(t.Env, record.Report{Task: entry})
	}
}

// reportResult tells the environment about an attempt's result in two cases: an
// unfinished deployment has served traffic for the first time, or a worker has
// undone its own task.
func (x *step) reportResult(t *Task, r events.Result) {
	if !x.isTracking(t.Env) || t.Of != "" {
		return
	}
	if !t.Deploys {
		if workerRolledBack(r) && t.Reported {
			t.Reported = false
			x.reportTaskUndone(t.Env, t.Path)
		}
		return
	}
	served, _ := r.Facts[events.FactServed].(bool)
	if e := x.effectOf(t); r.Outcome == events.Succeeded {
		served = t.Roll != nil && e != nil && e.Weight > 0
	}
	if served && !t.Served {
		t.Served = true
		d := x.deploymentEntry(t, events.DeploymentInProgress)
		d.ServedAt = t.BeganAt
		if r.Outcome == events.Succeeded {
			d.ServedAt = x.now
		}
		x.sendReport(t.Env, record.Report{Deployment: d})
	}
}

func (x *step) reportTaskUndone(env, path string) {
	x.sendReport(env, record.Report{Task: &record.TaskEntry{Run: x.s.ID, Path: path, Undone: true}})
}

// reportLive reports a completed deployment. artifact is what its worker reported.
func (x *step) reportLive(t *Task, artifact, url string) {
	if !x.isTracking(t.Env) {
		return
	}
	d := x.deploymentEntry(t, events.DeploymentLive)
	d.URL, d.ServedAt, d.LiveAt = url, x.now, x.now
	switch {
	case len(t.Named) > 0:
		x.setLiveNamed(t.Env, x.namedAfterDeploy(t))
	case artifact != "":
		d.Artifacts = []record.Artifact{x.artifactIn(t.Env, "", artifact)}
		if d.Kind == events.KindStop { // an artifact is still running, so the stop failed
			d.Status, d.LiveAt, d.ServedAt, d.EndedAt = events.DeploymentFailed, 0, 0, x.now
		}
	}
	r := record.Report{Deployment: d}
	for _, a := range d.Artifacts {
		x.setCheck(t.Env, a.Ref, false, false)
		if a.Source.Commit != "" {
			setEntry(&r.Ancestry, a.Source.Commit, x.ancestryOf(a))
		}
	}
	x.sendReport(t.Env, r)
}

// reportEnded reports a deployment whose task has ended without success. A canary
// that still has its share of the traffic stays in progress.
func (x *step) reportEnded(t *Task) {
	if t.Of != "" || t.Outcome == events.Succeeded || !x.isTracking(t.Env) {
		return
	}
	if !t.Deploys {
		x.reportTaskFailed(t)
		return
	}
	e := x.effectOf(t)
	if e == nil && (!t.Reported || t.Resumes != "") || e != nil && e.Status != effectUnknown && !e.Stuck {
		return
	}
	d := x.deploymentEntry(t, events.DeploymentFailed)
	d.EndedAt, d.Unknown = x.now, e != nil || t.Closing && x.s.Kept[t.Env] != ""
	x.sendReport(t.Env, record.Report{Deployment: d})
}

// reportUndone reports that the run has undone an effect.
func (x *step) reportUndone(e *Effect) {
	if !e.Deploys {
		x.reportTaskUndone(e.Env, e.Path)
		return
	}
	x.setLiveNamed(e.Env, x.namedAfterUndo(e))
	x.sendReport(e.Env, record.Report{Deployment: &record.DeploymentEntry{ID: x.deploymentID(e.Path, e.Visit), Status: events.DeploymentRolledBack, Run: x.s.ID}})
	for _, t := range x.s.Tasks {
		if t.Deploys && t.Of == "" && t.definitionPath() == e.Path {
			t.Reported = false // nothing is left to report when the task ends
		}
	}
}

// namedAfterDeploy returns the named artifacts that are live once a deployment
// completes.
func (x *step) namedAfterDeploy(t *Task) map[string]string {
	named := map[string]string{}
	maps.Copy(named, x.s.Tracked[t.Env].Named)
	maps.Copy(named, t.Named)
	return named
}
