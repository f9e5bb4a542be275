package run

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// undone reports whether a worker says that it took back what it had done.
func undone(r events.Result) bool {
	b, _ := r.Facts["undone"].(bool)
	return b
}

// plain reports whether an attempt of a deployment failed as such, which by
// contract leaves nothing behind. One that only reported badly has deployed.
func plain(r events.Result) bool {
	if r.Outcome != events.Failed {
		return false
	}
	switch r.Error.Code {
	case events.CodeBadOutputs, events.CodeBadResult, events.CodeResultLarge:
		return false
	}
	return true
}

// inTheMiddle reports whether an outcome says that work was ended before it was done.
func inTheMiddle(outcome string) bool {
	return outcome == events.Inconclusive || outcome == events.TimedOut || outcome == events.Cancelled
}

// noteEnvironment notes what an attempt left in its environment: a deployment,
// or nobody knows what.
func (x *step) noteEnvironment(t *Task, r events.Result, outputs record.Values) {
	if x.s.Grants[t.Env] == 0 {
		return
	}
	unknown := fmt.Sprintf("%s %s, so the deployed version is unknown", t.Path, render.Outcome(r.Outcome))
	switch {
	case !t.Deploys:
		if t.Runs == events.RunsOnce && !undone(r) && inTheMiddle(r.Outcome) {
			x.s.keepLock(t.Env, t.Path, unknown)
		}
	case t.Of != "": // an undo: undoEnded knows what it left
	case r.Outcome == events.Succeeded && t.Roll != nil: // rolled knows when all of it is there
		x.s.stopKeepingLock(t.Env)
	case r.Outcome == events.Succeeded:
		x.deployed(t, outputs)
	case undone(r):
	case plain(r): // by contract it left nothing behind
	default:
		x.s.keepLock(t.Env, t.Path, unknown)
	}
}

// deployed notes that a deployment is complete.
func (x *step) deployed(t *Task, outputs record.Values) {
	artifact, _ := outputs["artifact"].(string)
	url, _ := outputs["url"].(string)
	x.s.stopKeepingLock(t.Env) // whatever was unknown before, this is there now
	x.s.Back = ""
	delete(x.s.FailedChecks, t.Env)
	if t.releases() { // its place tells how many users get it
		set(&x.s.Put, t.Env, &record.Deployment{Run: x.s.ID, Artifact: t.Artifact, Grant: x.s.Grants[t.Env], At: x.now, Share: x.effectOf(t).Weight})
		x.proveOwn(t.Env, t.Artifact)
		return
	}
	set(&x.s.Put, t.Env, &record.Deployment{Run: x.s.ID, Artifact: artifact, URL: url, Grant: x.s.Grants[t.Env], At: x.now, Source: x.sourceOf(artifact)})
	x.reportLive(t, artifact, url)
	x.proveOwn(t.Env, artifact)
	for _, name := range sortedKeys(t.Named) {
		x.proveOwn(t.Env, t.Named[name])
	}
	x.emit(events.EnvironmentDeployed, events.Happening{State: t.Path, Environment: t.Env, Grant: x.s.Grants[t.Env], Artifact: artifact, URL: url})
}

// claim says why an environment is not given back although nothing is done
// there now: a deployment of ours is unfinished. Until it is finished or
// undone nobody else gets the environment.
func (x *step) claim(env string) string {
	for _, e := range x.s.Effects {
		if x.unfinished(e) && e.Env == env {
			return fmt.Sprintf("the %s in state %s is unfinished (%s)", noun(e.Env), e.Path, x.effectText(e))
		}
	}
	return ""
}

// keepClaims keeps, at the end of the run, the environments with a deployment
// that is neither finished nor undone: a person has to look.
func (x *step) keepClaims() {
	for _, env := range sortedKeys(x.s.Grants) {
		if why := x.claim(env); why != "" && x.s.Kept[env] == "" {
			x.s.keepLock(env, "", why)
		}
	}
}

// releaseAfter gives back the environments that the next state does not use.
func (x *step) releaseAfter(next string) {
	maps.DeleteFunc(x.s.Doors, func(env string, _ *Door) bool { return x.s.Grants[env] == 0 }) // the run is not in there
	if len(x.s.Grants) == 0 {
		return
	}
	used := x.environmentsOf(x.d.Workflow.Spec.States[next])
	for _, env := range sortedKeys(x.s.Grants) {
		if !slices.Contains(used, env) {
			x.release(env)
		}
	}
}

// releaseAll gives back every environment on which nothing goes on. What was
// asked for and is granted later is refused then.
func (x *step) releaseAll() {
	inUse := map[string]bool{}
	for _, t := range x.s.Tasks {
		inUse[t.Env] = inUse[t.Env] || t.Status != taskDone
	}
	for _, env := range sortedKeys(x.s.Grants) {
		if !inUse[env] {
			x.release(env)
		}
	}
}

// release gives an environment back, saying what is deployed there now.
func (x *step) release(env string) {
	if _, kept := x.s.Kept[env]; kept || x.claim(env) != "" {
		return
	}
	grant := x.s.Grants[env]
	x.send(record.Environment, env, record.Input{Kind: record.InEnvRelease,
		Release: &record.EnvRelease{Run: x.s.ID, Grant: grant, Deployed: x.s.Put[env], Undone: x.s.Undone[env], Checks: x.s.Tracked[env].Checks}})
	x.forgetGrant(env)
	x.emit(events.EnvironmentReleased, events.Happening{Environment: env, Grant: grant})
}

// forgetGrant forgets what the run knows of an environment as long as it is its own.
func (x *step) forgetGrant(env string) {
	s := x.s
	delete(s.Grants, env)
	delete(s.Off, env)
	delete(s.Anew, env)
	delete(s.Undone, env)
	s.stopKeepingLock(env)
	delete(s.Put, env)
	delete(s.There, env)
	delete(s.Tracked, env)
	delete(s.Rechecks, env)
	delete(s.Preempted, env)
}

// environmentsOf lists the environments that a state works on.
func (x *step) environmentsOf(st *workflows.State) []string {
	if st == nil {
		return nil
	}
	used := map[string]bool{}
	for _, b := range st.Bodies() {
		if st.ForEach != nil {
			break // members give theirs back one by one
		}
		used[x.d.Now.Known(b.Environment)] = true
		if d := b.Rollout(); d != nil {
			used[x.d.Now.Known(d.Environment)] = true
		}
	}
	for _, e := range x.s.Effects {
		if slices.Contains(st.Compensate, e.State) {
			used[e.Env] = true
		}
	}
	delete(used, "")
	return slices.Sorted(maps.Keys(used))
}

// keepLock keeps an environment locked past the end of the run. path is the task
// whose result is unknown, if that is the reason.
func (s *State) keepLock(env, path, reason string) {
	set(&s.Kept, env, reason)
	set(&s.KeptFor, env, path)
}

func (s *State) stopKeepingLock(env string) {
	delete(s.Kept, env)
	delete(s.KeptFor, env)
}

// keepsLockFor reports whether an environment stays locked because the result of the
// task at path is unknown.
func (s *State) keepsLockFor(env, path string) bool {
	if keptFor, ok := s.KeptFor[env]; ok {
		return keptFor == path
	}
	return strings.HasPrefix(s.Kept[env], path+" ") // older records have only the sentence
}
