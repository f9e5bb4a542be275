package run

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// What a task waits for before it asks for its environment's lock, in the
// order in which it is looked at. When the lock is granted all of it is looked
// at once more.
const (
	beforeRules  = "rules"  // those that people cannot make hold
	beforeProof  = "proof"  // that the artifact has succeeded in the environment that it is promoted from
	beforeDoor   = "door"   // windows and holds
	beforePeople = "people" // the rules that ask for approvals
)

// enterEnvironment takes a task towards its environment.
func (x *step) enterEnvironment(t *Task) {
	if x.bars(t) {
		return
	}
	t.Status = taskLocked
	t.Artifact, t.Named = "", nil // its artifacts are evaluated again
	x.approach(t)
}

// approach takes a task as far towards its environment's lock as it can go.
func (x *step) approach(t *Task) {
	if x.d.Now.Environment(t.Env) == nil {
		x.noEnvironment(t)
		return
	}
	x.noteStale(t.Env)
	t.Before = x.before(t)
	switch t.Before {
	case "":
		x.requestLock(t)
	case beforePeople:
		x.want = append(x.want, t.Env)
	case beforeRules, beforeProof:
		if err := x.checkDeployedReads(t); err != nil {
			x.end(t, events.Failed, nil, err)
		}
	}
}

// before tells what a task must wait for, "" when it may ask for the lock.
func (x *step) before(t *Task) string {
	switch {
	case x.undoes(t): // what is undone there needs nobody's leave
		return ""
	case x.s.Glass[t.Env] != nil && x.vacated(t.Env) != nil: // which no glass is for
		return beforePeople
	case x.s.Glass[t.Env] != nil:
		return ""
	case len(x.unmet(t.Env, false)) > 0:
		x.askSources(t.Env)
		x.listen(t)
		return beforeRules
	case !x.promoted(t.Env):
		x.listen(t)
		return beforeProof
	}
	anew, people := x.s.Anew[t.Env], len(x.unmet(t.Env, true)) > 0 || x.vacated(t.Env) != nil
	if anew || x.s.Grants[t.Env] == 0 && (people || x.skips(t)) && x.s.Redeploy == nil { // approvals for a rollback are requested right away
		if d := x.look(t.Env, t.Path); d.Asked || !d.Open {
			return beforeDoor
		}
	}
	if people {
		return beforePeople
	}
	return ""
}

// listen lets the environment of a task that its rules keep out tell the run
// when definitions were put in force: they may let it in.
func (x *step) listen(t *Task) {
	if x.s.Grants[t.Env] == 0 && x.s.Doors[t.Env] == nil {
		x.askDoor(t.Env, t.Path, &Door{Rules: true})
	}
}

// cleared reports whether everything but the door still lets the run in; the
// environment itself grants nothing while it is closed.
func (x *step) cleared(env string) bool {
	return (x.s.Glass[env] != nil || len(x.unmet(env, false)) == 0 && x.promoted(env) && len(x.unmet(env, true)) == 0) && x.vacated(env) == nil
}

// approachAll tries again for every task that has not come to the lock.
func (x *step) approachAll() {
	if x.s.Paused != nil {
		return
	}
	for _, t := range x.s.Tasks {
		asked := t.Before == beforePeople && x.s.Open.atDoor() && slices.Contains(x.s.Open.Envs, t.Env)
		if t.Status == taskLocked && t.Before != "" && !asked {
			x.approach(t)
		}
	}
	if len(x.want) > 0 {
		x.askPeople()
	}
}

// look gives what an environment says of itself; the first time it is asked,
// and Asked until it has answered. It tells again whenever that changes, as
// long as the run is in this state.
func (x *step) look(env, path string) *Door {
	if d := x.s.Doors[env]; d != nil && !d.Rules {
		return d
	}
	return x.askDoor(env, path, &Door{Asked: true})
}

func (x *step) askDoor(env, path string, d *Door) *Door {
	set(&x.s.Doors, env, d)
	if !x.mute {
		x.send(record.Environment, env, record.Input{Kind: record.InEnvLook, Request: &record.EnvRequest{Run: x.s.ID, State: path, Rules: d.Rules}})
	}
	return d
}

// doorsAsked reports whether an environment that a task waits for has not
// answered yet.
func (x *step) doorsAsked() bool {
	return slices.ContainsFunc(x.s.Tasks, func(t *Task) bool {
		d := x.s.Doors[t.Env]
		return t.Status == taskLocked && t.Before == beforeDoor && d != nil && d.Asked
	})
}

// environmentState takes what an environment says of itself: whether it lets
// anything in, or that its window has ended.
func (x *step) environmentState(e *record.EnvState) {
	was := x.s.Doors[e.Environment]
	if e.N <= x.s.Heard[e.Environment] {
		x.unrecorded(events.StatusAlready, "", "")
		return
	}
	i := slices.IndexFunc(x.s.Tasks, func(t *Task) bool { return t.Status == taskLocked && t.Env == e.Environment })
	if x.s.Done() || was == nil && i < 0 && x.s.Grants[e.Environment] == 0 {
		x.unrecorded(events.StatusStale, "", "the run is no longer waiting for this environment")
		return
	}
	h := events.Happening{State: x.s.At, Environment: e.Environment, Reason: e.Reason, Deadline: timePtr(e.Until)}
	if e.Closure.Kind != "" {
		h.Closure = new(e.Closure)
	}
	if i >= 0 {
		h.State = x.s.Tasks[i].Path
	}
	set(&x.s.Heard, e.Environment, e.N)
	if was != nil && was.Rules {
		return // the rules are tried again; of the door it is asked when they hold
	}
	if x.switched(e.Environment, h.State, e.Off) && was == nil && e.Open {
		return // it has no window that means anything to the run
	}
	set(&x.s.Doors, e.Environment, &Door{Open: e.Open, Reason: e.Reason, Closure: e.Closure, Until: e.Until, AtEnd: e.AtEnd})
	switch {
	case !e.Open && was != nil && !was.Asked && !was.Open && was.Reason == e.Reason && was.Until == e.Until: // it was told before
	case !e.Open:
		x.emit(events.EnvironmentClosed, h)
	case was != nil && !was.Asked && !was.Open:
		x.emit(events.EnvironmentOpened, h)
	}
}

// promotion is what an environment asks of artifacts before, nil for nothing.
func (x *step) promotion(env string) *workflows.Promotion {
	if e := x.d.Now.Environment(env); e != nil && x.s.Redeploy == nil {
		return e.Spec.Promotes()
	}
	return nil
}

// promotesFrom are the environments that another one takes artifacts from.
func (x *step) promotesFrom(env string) []string {
	if p := x.promotion(env); p != nil {
		return p.Environments
	}
	return nil
}

// promoted reports whether all that would be deployed to an environment has
// done what it must have done before.
func (x *step) promoted(env string) bool {
	p := x.promotion(env)
	if p == nil {
		return true
	}
	artifacts := x.artifactsFor(env)
	all := len(artifacts) > 0
	for _, artifact := range artifacts {
		all = x.accepted(p, artifact) && all // all are asked for at once
	}
	return all
}

// accepted reports whether an artifact has been where a promotion wants it.
func (x *step) accepted(p *workflows.Promotion, artifact string) bool {
	n := 0
	for _, from := range p.Environments {
		if x.succeededIn(from, artifact, p.Soak) {
			n++
		}
	}
	return n == len(p.Environments) || n > 0 && p.Any()
}

// succeededIn reports whether an artifact has succeeded in an environment, or run
// there for some time. It is asked where this run's own record does not say so.
func (x *step) succeededIn(env, artifact string, soak workflows.Duration) bool {
	env = x.d.Now.Known(env)
	key := soakKey(env, artifact, soak.D().Milliseconds())
	switch p := x.s.Proofs[key]; {
	case artifact == "":
		return false
	case p != nil:
		return p.Proven
	case x.mute:
		return false
	}
	p := record.Proof{Run: x.s.ID, Environment: env, Artifact: artifact, Soak: soak.D().Milliseconds()}
	set(&x.s.Proofs, key, &p)
	x.send(record.Environment, env, record.Input{Kind: record.InEnvProve, Proof: &p})
	return false
}

// notPromoted says why promoted is false, and when it will be true as things are.
func (x *step) notPromoted(env string) (why string, until int64) {
	p := x.promotion(env)
	accepts := "it accepts only artifacts that " + p.Words()
	if flag, _, ok := workflows.CutFlagPlace(env); ok {
		if p.Soak == 0 {
			return "a run must release it in " + strings.ReplaceAll(p.Places(), flag+"@", "") + " first", 0
		}
		accepts = "users get only flags that " + strings.ReplaceAll(p.Words(), flag+"@", "")
	}
	for _, artifact := range x.artifactsFor(env) {
		if artifact == "" || x.accepted(p, artifact) {
			continue
		}
		if why := x.revokedText(p, artifact); why != "" {
			return fmt.Sprintf("%s, and %s", accepts, why), 0
		}
		if p.Soak == 0 {
			return fmt.Sprintf("%s, and %s has not", accepts, shortText(artifact)), 0
		}
		until, absent := x.soaksUntil(p, artifact)
		if until > 0 {
			return fmt.Sprintf("%s; %s will qualify at %s if it stays deployed", accepts, shortText(artifact), formatTime(until)), until
		}
		return fmt.Sprintf("%s, and %s is not running in %s", accepts, shortText(artifact), strings.Join(x.called(absent...), " or ")), 0
	}
	return accepts + ", and the artifact is not known yet", 0
}

// revokedText explains why an artifact no longer counts where it was deployed, or returns "".
func (x *step) revokedText(p *workflows.Promotion, artifact string) string {
	for _, from := range x.known(p.Environments...) {
		switch proof := x.s.Proofs[soakKey(from, artifact, p.Soak.D().Milliseconds())]; {
		case proof == nil:
		case proof.Revoked == record.RevokedRolledBack:
			return fmt.Sprintf("%s was rolled back in %s", shortText(artifact), x.d.Now.Called(from))
		case proof.Revoked == record.RevokedFailed:
			return fmt.Sprintf("a state failed after %s was deployed to %s", shortText(artifact), x.d.Now.Called(from))
		}
	}
	return ""
}

// soaksUntil tells when an artifact will have run for long enough where it must,
// 0 while it does not run there. absent are the environments without it.
func (x *step) soaksUntil(p *workflows.Promotion, artifact string) (until int64, absent []string) {
	for _, from := range p.Environments {
		from = x.d.Now.Known(from)
		switch proof := x.s.Proofs[soakKey(from, artifact, p.Soak.D().Milliseconds())]; {
		case proof == nil || !proof.Proven && proof.Until == 0:
			absent = append(absent, from)
		case proof.Proven:
		case until == 0 || p.Any() == (proof.Until < until):
			until = proof.Until
		}
	}
	if len(absent) > 0 && !p.Any() {
		return 0, absent
	}
	return until, absent
}

func proofKey(env, artifact string) string { return env + "/" + events.ArtifactDigest(artifact) }

// soakKey is the key of the proof that an artifact has run in an environment for
// some time, in milliseconds.
func soakKey(env, artifact string, soak int64) string {
	if soak == 0 {
		return proofKey(env, artifact)
	}
	return fmt.Sprintf("%s for %d", proofKey(env, artifact), soak)
}

// proveOwn notes what this run itself has brought to an environment.
func (x *step) proveOwn(env, artifact string) {
	p := &record.Proof{Run: x.s.ID, Environment: env, Artifact: artifact, Proven: true, By: x.s.ID}
	if s := x.builtFrom(artifact); s.Located {
		p.Source = s
	}
	set(&x.s.Proofs, proofKey(env, artifact), p)
}

// proven takes the answer to the question whether an artifact succeeded in the
// environment that another one promotes from.
func (x *step) proven(p *record.Proof) {
	key := soakKey(p.Environment, p.Artifact, p.Soak)
	if was := x.s.Proofs[key]; x.s.Done() || was == nil || was.Proven {
		x.unrecorded(events.StatusStale, "", "the run did not request this promotion check")
		return
	}
	was := x.s.Proofs[key]
	if !p.Proven && p.Until == was.Until && p.Revoked == was.Revoked && !x.rechecking(key) { // as it is taken to be until the environment says otherwise
		x.unrecorded(events.StatusAlready, "", "")
		return
	}
	if p.Source.Commit == "" {
		p = new(*p)
		p.Source = was.Source
	}
	set(&x.s.Proofs, key, p)
	x.finishRecheck(key)
}
