package run

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// maxWatchedEnvironments is the number of environments that a waiting run can watch.
// With more, the order is only checked when each lock is granted.
const maxWatchedEnvironments = 50

// Order is what a run knows about how its deployments relate to the live version
// of an environment.
type Order struct {
	Watching string           `json:"watching,omitempty"` // fingerprint of the candidates last sent to the environment
	N        int64            `json:"n,omitempty"`        // sequence number of the environment's latest report
	Verdicts []record.Verdict `json:"verdicts,omitempty"`
}

// waitsToDeploy reports whether a run waits for approval, rules, a promotion or a
// window, with no work in progress.
func (x *step) waitsToDeploy() bool {
	if x.s.Core < coreVersionLiveWatch || x.s.Phase != phaseRunning || x.s.Cancel != nil || x.s.Held != nil || x.s.Leaving != nil || x.s.Over != nil {
		return false
	}
	waits := x.s.Open != nil
	for _, t := range x.s.Tasks {
		switch {
		case t.Detached || t.Status == taskDone:
		case t.Status != taskAwaitingEnv || t.Of != "" || t.Resumes != "":
			return false
		case t.Before != "" && x.s.Grants[t.Env] == 0:
			waits = true
		}
	}
	return waits
}

// remainingDeployments returns the deployments that the run can still reach.
// complete is false if it can also change environments in ways that cannot be ordered.
func (x *step) remainingDeployments() (remaining []plannedWork, complete bool) {
	complete = !slices.ContainsFunc(x.s.Effects, x.isUnfinished)
	for _, st := range x.reachableStates(false) {
		planned := x.plannedDeployments(st)
		remaining = append(remaining, planned...)
		for _, b := range st.Bodies() {
			unknownMembers := artifactData(b) != nil && len(planned) == 0
			startsDeployments := b.Workflow != nil && len(x.d.Now.DeploysTo([]*workflows.State{st})) > 0
			complete = complete && !unknownMembers && !startsDeployments && b.Release == nil
		}
	}
	return remaining, complete
}

// watchVersions asks environments to notify a waiting run when its deployments
// become outdated, and ends the run once all remaining ones are.
func (x *step) watchVersions() {
	if !x.waitsToDeploy() || x.s.Source.Commit == "" && x.s.Cause == nil && x.s.Redeploy == nil && len(x.s.Proofs)+len(x.s.Reads) == 0 {
		return
	}
	restore := x.withoutNewReads()
	defer restore()
	remaining, complete := x.remainingDeployments()
	byEnv := map[string][]record.Candidate{}
	var firstEnv string
	var first record.Verdict
	for _, w := range remaining {
		outdated := false
		for _, c := range x.candidatesOf(w) {
			if c.Ref != "" && (c.Source.Commit != "" || c.ByEvent || c.Reverts != "") {
				c.Ancestry.Ancestors, c.Ancestry.Ahead = "", nil // omit the ancestors, which are needed only to prove that a candidate is newer
				byEnv[w.env] = append(byEnv[w.env], c)
			}
			for _, v := range x.s.Orders[w.env].Verdicts {
				if v.Outdated && !c.Exempt && v.Name == c.Name && v.Ref == c.Ref {
					outdated, firstEnv, first = true, cmp.Or(firstEnv, w.env), cmp.Or(first, v)
				}
			}
		}
		complete = complete && outdated
	}
	if complete && len(remaining) > 0 && !x.isPaused() {
		restore() // allow new reads again, because finally tasks may call deployed()
		x.supersedeRun(x.skipOutdated(x.s.At, firstEnv, first))
		return
	}
	if len(byEnv) > maxWatchedEnvironments {
		return
	}
	for _, env := range sortedKeys(byEnv) {
		encoded, _ := json.Marshal(byEnv[env]) // plain values always encode
		order := x.s.Orders[env]
		if fingerprint := record.Derive(string(encoded)); order.Watching != fingerprint && x.d.Now.Environment(env) != nil {
			setEntry(&x.s.Orders, env, Order{Watching: fingerprint, N: order.N, Verdicts: x.downgradesAtStart(env, byEnv[env])})
			x.send(record.Environment, env, record.Input{Kind: record.InEnvWatch, Watch: &record.Watch{Run: x.s.ID, Environment: env, Candidates: byEnv[env]}})
		}
	}
}

// downgradesAtStart returns the candidates that the build found to be older than
// what was live when the run started. It lets the first request for approval warn
// of a downgrade before the environment has responded.
func (x *step) downgradesAtStart(env string, candidates []record.Candidate) (verdicts []record.Verdict) {
	live := x.s.Ran[env].Commit
	for _, c := range candidates {
		if n := c.Ancestry.Behind[live]; n > 0 {
			verdicts = append(verdicts, record.Verdict{Name: c.Name, Ref: c.Ref, Order: record.OrderOlder, Commits: n, Live: live})
		}
	}
	return verdicts
}

// handleVerdicts stores the verdicts that a watched environment reports.
func (x *step) handleVerdicts(w *record.Watch) {
	switch order := x.s.Orders[w.Environment]; {
	case x.s.Done() || order.Watching == "":
		x.replyWithoutRecord(events.StatusStale, "", "the run is no longer waiting to deploy to this environment")
	case w.N <= order.N:
		x.replyWithoutRecord(events.StatusAlready, "", "")
	default:
		order.N, order.Verdicts = w.N, w.Verdicts
		x.s.Orders[w.Environment] = order
	}
}

// supersedeRun ends a waiting run whose remaining deployments are all outdated.
func (x *step) supersedeRun(err *events.TaskError) {
	x.closeApproval(events.Superseded, err.Message)
	for _, t := range x.s.Tasks {
		if t.Status == taskAwaitingEnv {
			x.endTask(t, events.Superseded, nil, err)
		}
	}
	x.leaveState(events.Superseded, err)
}

// outdatedText explains why a deployment is outdated.
func (x *step) outdatedText(env string, v record.Verdict) string {
	if v.RolledBack {
		return fmt.Sprintf("this version was rolled back in %s by run %s, and an event cannot restore it. To deploy it anyway, start a run manually", x.d.Now.Called(env), v.Run)
	}
	return fmt.Sprintf("%s already runs a newer version (%s, deployed by run %s)", x.d.Now.Called(env), shortVersion(v.Live), v.Run)
}

// warningText returns the warning for a deployment that proceeds, or "".
func (x *step) warningText(env string, v record.Verdict) string {
	env = x.d.Now.Called(env)
	switch {
	case v.RolledBack:
		return fmt.Sprintf("This version was rolled back in %s and will be skipped there.", env)
	case v.Outdated:
		return fmt.Sprintf("A newer version (%s) is live in %s, so this one will be skipped there.", shortVersion(v.Live), env)
	case v.Unplanned:
		return fmt.Sprintf("Run %s deployed %s to %s after this rollback was requested, and the rollback removes that version too. If it is the fix, cancel the rollback.",
			v.Run, shortVersion(v.Live), env)
	case v.RolledBackBy != "":
		return fmt.Sprintf("This version was rolled back in %s by run %s.", env, v.RolledBackBy)
	case v.Order == record.OrderUnknown && x.s.Redeploy == nil:
		return fmt.Sprintf("This commit is not known to contain %s, which it replaces in %s. Changes may be lost.", shortVersion(v.Live), env)
	case v.Order != record.OrderOlder:
		return ""
	case v.Commits == 1:
		return fmt.Sprintf("This is a downgrade: it removes 1 commit from %s.", env)
	case v.Commits > 1:
		return fmt.Sprintf("This is a downgrade: it removes %d commits from %s.", v.Commits, env)
	}
	return fmt.Sprintf("This is a downgrade: it replaces the newer version %s in %s.", shortVersion(v.Live), env)
}

// orderWarnings returns the warnings about how the run's deployments relate to the
// live versions.
func (x *step) orderWarnings() (warnings []string) {
	add := func(env string, verdicts []record.Verdict) {
		for _, v := range verdicts {
			if text := x.warningText(env, v); text != "" && !slices.Contains(warnings, text) && len(warnings) < maxListedItems {
				warnings = append(warnings, text)
			}
		}
	}
	for _, env := range sortedKeys(x.s.Orders) {
		if order := x.s.Orders[env]; !x.s.Done() || order.Watching == "" { // once the run has ended, warn only about versions that it actually deployed
			add(env, order.Verdicts)
		}
	}
	if len(x.s.Orders) == 0 && len(x.s.Ancestry) > 0 && x.s.Open != nil && x.s.Open.Step == 0 { // the approval has just opened, so no environment has reported yet
		defer x.withoutNewReads()()
		remaining, _ := x.remainingDeployments()
		for _, w := range remaining {
			add(w.env, x.downgradesAtStart(w.env, x.candidatesOf(w)))
		}
	}
	return warnings
}

// shortVersion abbreviates a commit or an artifact.
func shortVersion(version string) string {
	if short := events.ShortArtifact(version); short != version || len(version) < 40 {
		return short
	}
	return version[:7]
}
