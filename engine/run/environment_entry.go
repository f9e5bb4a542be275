package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// The entry checks that a task must pass, in order, before it requests its
// environment's lock. All of them are repeated when the lock is granted.
const (
	blockedByRules     = "rules"  // rules that approvals cannot satisfy
	blockedByPromotion = "proof"  // the artifact must have succeeded in the environment that it is promoted from
	blockedByWindow    = "door"   // deployment windows and holds
	blockedByApproval  = "people" // rules that require approvals
)

// enterEnvironment starts the entry checks for a task.
func (x *step) enterEnvironment(t *Task) {
	if x.blockIfPoolDenied(t) {
		return
	}
	t.Status = taskAwaitingEnv
	t.Artifact, t.Named = "", nil // its artifacts are evaluated again
	x.advanceEntry(t)
}

// advanceEntry takes a task through as many entry checks as it can pass, and
// requests the lock after the last one.
func (x *step) advanceEntry(t *Task) {
	if x.d.Now.Environment(t.Env) == nil {
		x.failForDeletedEnvironment(t)
		return
	}
	x.markStaleApprovals(t.Env)
	if x.isProbed() {
		x.probe.observeEntry(x, t, false)
	}
	t.Before = x.entryBlocker(t)
	switch t.Before {
	case "":
		x.requestLock(t)
	case blockedByApproval:
		x.envsNeedingApproval = append(x.envsNeedingApproval, t.Env)
	case blockedByRules, blockedByPromotion:
		if err := x.checkDeployedReads(t); err != nil {
			x.endTask(t, events.Failed, nil, err)
		}
	}
}

// entryBlocker returns the first entry check that blocks a task, or "" if it may
// request the lock.
func (x *step) entryBlocker(t *Task) string {
	switch {
	case x.isUndo(t): // an undo needs no approval
		return ""
	case x.s.Glass[t.Env] != nil && x.approvalNeedingRevote(t.Env) != nil: // an override does not bypass the workflow's own approvals
		return blockedByApproval
	case x.s.Glass[t.Env] != nil:
		return ""
	case len(x.failingRules(t.Env, false)) > 0:
		x.requestSources(t.Env)
		x.subscribeToDefinitions(t)
		return blockedByRules
	case !x.promotionMet(t.Env):
		x.subscribeToDefinitions(t)
		return blockedByPromotion
	}
	mustRecheck, people := x.s.Anew[t.Env], len(x.failingRules(t.Env, true)) > 0 || x.approvalNeedingRevote(t.Env) != nil
	if mustRecheck || x.s.Grants[t.Env] == 0 && (people || x.skipsWhenClosed(t)) && x.s.Redeploy == nil { // check the window before asking for approval, except in a rollback, which asks right away
		if d := x.environmentStatus(t.Env, t.Path); d.Asked || !d.Open {
			return blockedByWindow
		}
	}
	if people {
		return blockedByApproval
	}
	return ""
}

// subscribeToDefinitions asks the environment of a task that is blocked by rules to
// notify the run when definitions change, because new rules may admit it.
func (x *step) subscribeToDefinitions(t *Task) {
	if x.s.Grants[t.Env] == 0 && x.s.Doors[t.Env] == nil {
		x.requestEnvironmentStatus(t.Env, t.Path, &Door{Rules: true})
	}
}

// mayEnter reports whether the run still passes all entry checks except windows and
// holds. Those need no check, because a closed environment grants no lock.
func (x *step) mayEnter(env string) bool {
	return (x.s.Glass[env] != nil || len(x.failingRules(env, false)) == 0 && x.promotionMet(env) && len(x.failingRules(env, true)) == 0) && x.approvalNeedingRevote(env) == nil
}

// advanceAllEntries repeats the entry checks of every task that is still blocked.
func (x *step) advanceAllEntries() {
	if x.s.Paused != nil {
		return
	}
	for _, t := range x.s.Tasks {
		asked := t.Before == blockedByApproval && x.s.Open.guardsEntry() && slices.Contains(x.s.Open.Envs, t.Env)
		if t.Status == taskAwaitingEnv && t.Before != "" && !asked {
			x.advanceEntry(t)
		}
	}
	if len(x.envsNeedingApproval) > 0 {
		x.requestEnvironmentApproval()
	}
}

// environmentStatus returns an environment's last reported status. The first call
// requests it, and Asked is set until the response arrives. The environment then
// reports every change while the run stays in this state.
func (x *step) environmentStatus(env, path string) *Door {
	if d := x.s.Doors[env]; d != nil && !d.Rules {
		return d
	}
	return x.requestEnvironmentStatus(env, path, &Door{Asked: true})
}

func (x *step) requestEnvironmentStatus(env, path string, d *Door) *Door {
	setEntry(&x.s.Doors, env, d)
	if !x.dryRun {
		x.send(record.Environment, env, record.Input{Kind: record.InEnvLook, Request: &record.EnvRequest{Run: x.s.ID, State: path, Rules: d.Rules}})
	}
	return d
}

// awaitsEnvironmentStatus reports whether a task is waiting for an environment to
// report its status.
func (x *step) awaitsEnvironmentStatus() bool {
	return slices.ContainsFunc(x.s.Tasks, func(t *Task) bool {
		d := x.s.Doors[t.Env]
		return t.Status == taskAwaitingEnv && t.Before == blockedByWindow && d != nil && d.Asked
	})
}

// handleEnvironmentStatus processes an environment's report that it is open or
// closed, or that its window has ended.
func (x *step) handleEnvironmentStatus(e *record.EnvState) {
	was := x.s.Doors[e.Environment]
	if e.N <= x.s.Heard[e.Environment] {
		x.replyWithoutRecord(events.StatusAlready, "", "")
		return
	}
	i := slices.IndexFunc(x.s.Tasks, func(t *Task) bool { return t.Status == taskAwaitingEnv && t.Env == e.Environment })
	if x.s.Done() || was == nil && i < 0 && x.s.Grants[e.Environment] == 0 {
		x.replyWithoutRecord(events.StatusStale, "", "the run is no longer waiting for this environment")
		return
	}
	h := events.Happening{State: x.s.At, Environment: e.Environment, Reason: e.Reason, Deadline: timePtr(e.Until)}
	if e.Closure.Kind != "" {
		h.Closure = new(e.Closure)
	}
	if i >= 0 {
		h.State = x.s.Tasks[i].Path
	}
	setEntry(&x.s.Heard, e.Environment, e.N)
	if was != nil && was.Rules {
		return // the definitions may have changed; the run evaluates the rules again and requests the status once they pass
	}
	if x.recordFlagSwitch(e.Environment, h.State, e.Off) && was == nil && e.Open {
		return // only the flag changed; no window affects the run
	}
	setEntry(&x.s.Doors, e.Environment, &Door{Open: e.Open, Reason: e.Reason, Closure: e.Closure, Until: e.Until, AtEnd: e.AtEnd})
	switch {
	case !e.Open && was != nil && !was.Asked && !was.Open && was.Reason == e.Reason && was.Until == e.Until: // the run has already emitted an event for this closure
	case !e.Open:
		x.emit(events.EnvironmentClosed, h)
	case was != nil && !was.Asked && !was.Open:
		x.emit(events.EnvironmentOpened, h)
	}
}

// promotionSpec returns an environment's promotion requirement, or nil if none
// applies.
func (x *step) promotionSpec(env string) *workflows.Promotion {
	if e := x.d.Now.Environment(env); e != nil && x.s.Redeploy == nil && e.Spec.Promotes() != nil && !x.onlyRunsLive(env) {
		return e.Spec.Promotes()
	}
	return nil
}

// promotionSources returns the environments that env promotes artifacts from.
func (x *step) promotionSources(env string) []string {
	if p := x.promotionSpec(env); p != nil {
		return p.Environments
	}
	return nil
}

// promotionMet reports whether every artifact for an environment meets its promotion
// requirement.
func (x *step) promotionMet(env string) bool {
	p := x.promotionSpec(env)
	if p == nil {
		return true
	}
	artifacts := x.artifactsFor(env)
	all := len(artifacts) > 0
	for _, artifact := range artifacts {
		all = x.isPromotable(p, artifact) && all // no short circuit, so that all proofs are requested together
	}
	return all
}

// isPromotable reports whether an artifact meets a promotion requirement.
func (x *step) isPromotable(p *workflows.Promotion, artifact string) bool {
	n := 0
	for _, from := range p.Environments {
		if x.succeededIn(from, artifact, p.Soak) {
			n++
		}
	}
	return n == len(p.Environments) || n > 0 && p.Any()
}

// succeededIn reports whether an artifact has succeeded in an environment, or has
// run there for the soak time. If the run has no proof yet, it requests one.
func (x *step) succeededIn(env, artifact string, soak workflows.Duration) bool {
	env = x.d.Now.Known(env)
	key := soakProofKey(env, artifact, soak.D().Milliseconds())
	switch p := x.s.Proofs[key]; {
	case artifact == "":
		return false
	case p != nil:
		return p.Proven
	case x.dryRun:
		return false
	}
	p := record.Proof{Run: x.s.ID, Environment: env, Artifact: artifact, Soak: soak.D().Milliseconds()}
	setEntry(&x.s.Proofs, key, &p)
	x.send(record.Environment, env, record.Input{Kind: record.InEnvProve, Proof: &p})
	return false
}

// explainUnmetPromotion returns why promotionMet is false and, if known, when it
// will become true.
func (x *step) explainUnmetPromotion(env string) (why string, until int64) {
	p := x.promotionSpec(env)
	accepts := "it accepts only artifacts that " + p.Words()
	if _, _, isFlag := workflows.CutFlagPlace(env); isFlag {
		from := promotionWithoutFlag(*p)
		if p.Soak == 0 {
			return "a run must release it in " + from.Places() + " first", 0
		}
		accepts = fmt.Sprintf("it must first be released in %s for %s", from.Places(), p.Soak)
	}
	for _, artifact := range x.artifactsFor(env) {
		if artifact == "" || x.isPromotable(p, artifact) {
			continue
		}
		if why := x.revokedText(p, artifact); why != "" {
			return fmt.Sprintf("%s, and %s", accepts, why), 0
		}
		if p.Soak == 0 {
			return fmt.Sprintf("%s, and %s has not", accepts, abbreviate(artifact)), 0
		}
		until, absent := x.soakEndTime(p, artifact)
		if until > 0 {
			return fmt.Sprintf("%s; %s will qualify at %s if it stays deployed", accepts, abbreviate(artifact), formatTime(until)), until
		}
		return fmt.Sprintf("%s, and %s is not running in %s", accepts, abbreviate(artifact), render.Or(x.displayEnvNames(absent...))), 0
	}
	return accepts + ", and the artifact is not known yet", 0
}

// promotionWithoutFlag returns a flag's promotion with plain environment names
// instead of FLAG@ENVIRONMENT.
func promotionWithoutFlag(p workflows.Promotion) *workflows.Promotion {
	p.Environments = slices.Clone(p.Environments)
	for i, name := range p.Environments {
		if _, environment, ok := workflows.CutFlagPlace(name); ok {
			p.Environments[i] = environment
		}
	}
	return &p
}

// revokedText explains why an artifact no longer counts as succeeded in the
// environment that it is promoted from, or returns "".
func (x *step) revokedText(p *workflows.Promotion, artifact string) string {
	for _, from := range x.stableEnvNames(p.Environments...) {
		switch proof := x.s.Proofs[soakProofKey(from, artifact, p.Soak.D().Milliseconds())]; {
		case proof == nil:
		case proof.Revoked == record.RevokedRolledBack:
			return fmt.Sprintf("%s was rolled back in %s", abbreviate(artifact), x.d.Now.Called(from))
		case proof.Revoked == record.RevokedFailed:
			return fmt.Sprintf("a state failed after %s was deployed to %s", abbreviate(artifact), x.d.Now.Called(from))
		}
	}
	return ""
}

// soakEndTime returns when an artifact will have soaked long enough, or 0 if it is
// not running where it must. absent lists the environments that do not run it.
func (x *step) soakEndTime(p *workflows.Promotion, artifact string) (until int64, absent []string) {
	for _, from := range p.Environments {
		from = x.d.Now.Known(from)
		switch proof := x.s.Proofs[soakProofKey(from, artifact, p.Soak.D().Milliseconds())]; {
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

// soakProofKey returns the key of the proof that an artifact has run in an
// environment for soak milliseconds.
func soakProofKey(env, artifact string, soak int64) string {
	if soak == 0 {
		return proofKey(env, artifact)
	}
	return fmt.Sprintf("%s for %d", proofKey(env, artifact), soak)
}

// recordOwnProof records that an artifact succeeded in an environment because this
// run deployed it there, so that a promotion need not ask the environment.
func (x *step) recordOwnProof(env, artifact string) {
	p := &record.Proof{Run: x.s.ID, Environment: env, Artifact: artifact, Proven: true, By: x.s.ID}
	if s := x.trustedSource(artifact); s.Located {
		p.Source = s
	}
	setEntry(&x.s.Proofs, proofKey(env, artifact), p)
}

// handleProof processes an environment's response about whether an artifact
// succeeded there.
func (x *step) handleProof(p *record.Proof) {
	key := soakProofKey(p.Environment, p.Artifact, p.Soak)
	if was := x.s.Proofs[key]; x.s.Done() || was == nil || was.Proven {
		x.replyWithoutRecord(events.StatusStale, "", "the run did not request this promotion check")
		return
	}
	was := x.s.Proofs[key]
	if !p.Proven && p.Until == was.Until && p.Revoked == was.Revoked && !x.isRechecking(key) { // the response repeats what the run already knows, so store no record
		x.replyWithoutRecord(events.StatusAlready, "", "")
		return
	}
	if p.Source.Commit == "" {
		p = new(*p)
		p.Source = was.Source
	}
	setEntry(&x.s.Proofs, key, p)
	x.finishRecheck(key)
}
