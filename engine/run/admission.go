package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// admitTasks checks the tasks that have just received an environment's lock against
// the environment's live and rolled-back versions. It ends the tasks that must not
// start and returns the others. It runs only once for each lock grant, so a
// deployment is never skipped after its migration has run.
func (x *step) admitTasks(g *record.Granted, waiting []*Task) []*Task {
	if g.Versions == nil {
		return waiting
	}
	x.startTracking(g)
	delete(x.s.Orders, g.Environment)
	return slices.DeleteFunc(waiting, func(t *Task) bool {
		if x.isUndo(t) || t.Resumes != "" || t.Closing {
			return false
		}
		outcome, err := x.checkAdmission(t, g.Versions)
		if err != nil {
			x.endTask(t, outcome, nil, err)
		}
		return err != nil
	})
}

// checkAdmission returns why a task must not start, or a nil error. A task that
// deploys nothing is judged by the deployments that follow it in its environment.
func (x *step) checkAdmission(t *Task, versions *record.Versions) (outcome string, err *events.TaskError) {
	if err := x.checkRedeploy(versions); err != nil {
		return events.Failed, err
	}
	var outdated, warnings []record.Verdict
	deployments := x.deploymentsOf(t)
	for _, w := range deployments {
		verdicts := x.compareWithLive(w, versions)
		for _, v := range verdicts {
			if err := x.checkMarks(t.Env, v.Ref); err != nil {
				return events.Failed, err
			}
		}
		if i := slices.IndexFunc(verdicts, func(v record.Verdict) bool { return v.Outdated }); i >= 0 {
			outdated = append(outdated, verdicts[i])
		} else {
			warnings = append(warnings, slices.DeleteFunc(verdicts, func(v record.Verdict) bool { return x.warningText(t.Env, v) == "" })...)
		}
	}
	if len(outdated) > 0 && len(outdated) == len(deployments) {
		return events.Superseded, x.skipOutdated(t.Path, t.Env, outdated[0])
	}
	x.recordWarnings(t, warnings)
	return "", nil
}

// compareWithLive compares each artifact of a deployment with the versions of its
// environment.
func (x *step) compareWithLive(w plannedWork, versions *record.Versions) (verdicts []record.Verdict) {
	for _, c := range x.candidatesOf(w) {
		verdicts = append(verdicts, Judge(c, versions))
	}
	return verdicts
}

// deploymentsOf returns the deployment that a task performs or, for any other task,
// the deployments that follow it in its environment.
func (x *step) deploymentsOf(t *Task) []plannedWork {
	if !t.Deploys {
		return x.upcomingDeployments(t.Env)
	}
	if w := x.workOf(t); w.body != nil && artifactData(w.body) != nil {
		return []plannedWork{w}
	}
	return nil
}

// upcomingDeployments returns the deployments to an environment that follow if every
// state succeeds.
func (x *step) upcomingDeployments(env string) (ahead []plannedWork) {
	for _, st := range x.reachableStates(true) {
		for _, w := range x.plannedDeployments(st) {
			if w.env == env {
				ahead = append(ahead, w)
			}
		}
	}
	return ahead
}

// skipOutdated emits the event that an outdated deployment was skipped, and returns
// the error with which its task ends.
func (x *step) skipOutdated(path, env string, v record.Verdict) *events.TaskError {
	reason := x.outdatedText(env, v)
	x.emit(events.DeploymentSkipped, events.Happening{State: path, Environment: env, Artifact: v.Ref, Reason: reason})
	return &events.TaskError{Code: events.CodeOutdated, Message: reason}
}

// recordWarnings stores the warnings of a deployment for Why, and emits each once.
func (x *step) recordWarnings(t *Task, verdicts []record.Verdict) {
	for _, v := range verdicts {
		order := x.s.Orders[t.Env]
		if slices.Contains(order.Verdicts, v) {
			continue
		}
		order.Verdicts = append(slices.Clip(order.Verdicts), v)
		setEntry(&x.s.Orders, t.Env, order)
		if x.s.Redeploy == nil || v.Unplanned {
			x.emit(events.DeploymentWarning, events.Happening{State: t.Path, Environment: t.Env, Artifact: v.Ref, Reason: x.warningText(t.Env, v)})
		}
	}
}

// checkMarks returns an error if an artifact is marked as bad for an environment.
func (x *step) checkMarks(env, artifact string) *events.TaskError {
	if r := x.s.Redeploy; r != nil && r.Kind == events.KindRestart {
		return nil
	}
	for _, m := range x.in.Marks {
		if m.Covers(env) && SameArtifact(m.Digest, artifact) {
			return &events.TaskError{Code: events.CodeMarkedBad, Message: fmt.Sprintf("%s cannot enter %s because %s marked it as bad (%s). Deploy another version, or clear the mark",
				abbreviate(artifact), x.d.Now.Called(env), m.By, m.Reason)}
		}
	}
	return nil
}

// blockDeployment ends a deployment whose next attempt must not be published, and
// reports whether it did. A mark also stops a canary at its next weight.
func (x *step) blockDeployment(t *Task) bool {
	if !t.Deploys || t.Of != "" || t.Lost != "" || x.isStopTask(t) {
		return false
	}
	for _, a := range x.artifactsOf(t) {
		if err := x.checkMarks(t.Env, a.Ref); err != nil {
			x.dropTask(t, events.Failed, err)
			return true
		}
		if v := x.verdictOn(t.Env, a); v.Outdated && !x.s.Retried { // admitTasks may have admitted the run for a different deployment under the same lock
			x.endTask(t, events.Superseded, nil, x.skipOutdated(t.Path, t.Env, v))
			return true
		}
	}
	return false
}

// isOutdated reports whether work ended because its deployment was outdated.
func isOutdated(outcome string, err *events.TaskError) bool {
	return outcome == events.Superseded && err != nil && err.Code == events.CodeOutdated
}

// recheckPromotion asks the source environments again whether the artifacts may be
// promoted, because an artifact may have been rolled back while the run waited. It
// reports whether the run must wait for the responses. The run keeps the lock while
// it waits.
func (x *step) recheckPromotion(g *record.Granted) bool {
	env := g.Environment
	p := x.promotionSpec(env)
	if g.Versions == nil || p == nil || x.s.Glass[env] != nil {
		return false
	}
	var keys []string
	for _, artifact := range x.artifactsFor(env) {
		for _, from := range x.stableEnvNames(p.Environments...) {
			key := soakProofKey(from, artifact, p.Soak.D().Milliseconds())
			proof := x.s.Proofs[key]
			if proof == nil || !proof.Proven && !x.isRechecking(key) || proof.By == x.s.ID && x.s.Put[from] != nil { // no recheck is needed while this run holds the source environment's lock
				continue
			}
			keys = append(keys, key)
			if proof.Proven {
				question := record.Proof{Run: x.s.ID, Environment: from, Artifact: artifact, Soak: proof.Soak}
				x.send(record.Environment, from, record.Input{Kind: record.InEnvProve, Proof: &question})
				pending := question
				pending.Source = proof.Source
				x.s.Proofs[key] = &pending
			}
		}
	}
	if len(keys) > 0 {
		setEntry(&x.s.Rechecks, env, keys)
	}
	return len(keys) > 0
}

// isRechecking reports whether a promotion check was repeated and is still waiting
// for its response.
func (x *step) isRechecking(key string) bool {
	for _, keys := range x.s.Rechecks {
		if slices.Contains(keys, key) {
			return true
		}
	}
	return false
}

// finishRecheck records that a repeated promotion check has been answered. Once all
// of an environment's checks are answered, it releases the idle lock if the run is
// paused or may no longer enter.
func (x *step) finishRecheck(key string) {
	for _, env := range sortedKeys(x.s.Rechecks) {
		x.s.Rechecks[env] = slices.DeleteFunc(slices.Clone(x.s.Rechecks[env]), func(k string) bool { return k == key })
		if len(x.s.Rechecks[env]) > 0 {
			continue
		}
		delete(x.s.Rechecks, env)
		working := slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return t.Env == env && t.Status != taskAwaitingEnv && t.Status != taskDone })
		if x.s.Grants[env] > 0 && !working && (x.isPaused() || !x.mayEnter(env)) {
			x.releaseLock(env)
		}
	}
}
