package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// probeStep evaluates one set of rules for a Probe. Its methods return the clauses
// that do not pass.
type probeStep struct {
	*step
	owner *Probe
	rules ProbeRules
}

func (y *probeStep) newClause(kind, document, name, source string) events.BacktestClause {
	return events.BacktestClause{Result: events.BacktestBlocked, Kind: kind, Document: document, Name: name, Source: source, At: fromMillis(y.now)}
}

func (y *probeStep) workflowClause(kind, name, source string) events.BacktestClause {
	return y.newClause(kind, workflows.KindWorkflow+"/"+y.s.Workflow, name, source)
}

func unknownClause(c events.BacktestClause, reason string) []events.BacktestClause {
	return asUnknown([]events.BacktestClause{c}, reason)
}

func asUnknown(clauses []events.BacktestClause, reason string) []events.BacktestClause {
	for i := range clauses {
		clauses[i].Result, clauses[i].Reason = events.BacktestUnknown, reason
	}
	return clauses
}

// evalClause evaluates a condition, and returns c with the details unless it is true.
func (y *probeStep) evalClause(c events.BacktestClause, e *workflows.Expr, message *workflows.Data, scope map[string]any) []events.BacktestClause {
	for _, ref := range e.Program.Refs() {
		if missing := y.unrecordedPath(ref); missing != "" {
			return unknownClause(c, "the run did not record "+missing)
		}
		if version := y.s.Whole[ref[0]]; version > 0 {
			y.s.Values[ref[0]] = y.owner.Outputs(version, ref[0])
		}
	}
	in := y.readRefs(scope, e.Program.Refs())
	v, err := e.Program.Eval(y.ctx, in)
	if err != nil {
		return unknownClause(c, cmp.Or(prefixIfSet("the run did not record ", firstMissingPath(in, e.Program.Refs())), "cannot be evaluated: "+err.Error()))
	}
	if v == true {
		return nil
	}
	c.Values = map[string]string{}
	flattenValues(c.Values, "", map[string]any(in))
	c.Reason, c.Part = y.renderMessage(message, scope, ""), y.falsePart(e, in)
	return []events.BacktestClause{c}
}

// unrecordedPath returns the start of ref if it names an input, state or branch that
// the run's workflow lacked, or a live version that the run did not read. A rule that
// tolerates the absence of such a value would still only be guessing.
func (y *probeStep) unrecordedPath(ref []string) string {
	declared, recorded := y.rules.Declared.Spec, y.rules.Workflow.Spec
	isNewBranch := func(state, branch string) bool {
		now, then := declared.States[state], recorded.States[state]
		return now != nil && then != nil && now.Parallel[branch] != nil && then.Parallel[branch] == nil
	}
	isNewApprovalInput := func(state, input string) bool {
		now := declared.States[state]
		return now != nil && now.Approval != nil && now.Approval.Inputs[input] != nil && y.s.Collected[state][input] == nil && y.s.Visits[state] > 0
	}
	switch {
	case declared.States[ref[0]] != nil && recorded.States[ref[0]] == nil, isNewBranch(y.s.At, ref[0]):
		return ref[0]
	case len(ref) == 1:
	case ref[0] == "inputs" && declared.Inputs[ref[1]] != nil && recorded.Inputs[ref[1]] == nil, isNewBranch(ref[0], ref[1]), isNewApprovalInput(ref[0], ref[1]):
		return ref[0] + "." + ref[1]
	case ref[0] == workflows.DeployedScope && y.s.Reads[ref[1]] == nil:
		return fmt.Sprintf("deployed(%q)", ref[1])
	}
	return ""
}

// firstMissingPath returns the first reference that has no value, or "".
func firstMissingPath(in record.Values, refs [][]string) string {
	for _, ref := range refs {
		values := map[string]any(in)
		for _, name := range ref {
			v, found := values[name]
			if !found {
				return strings.Join(ref, ".")
			}
			if values, found = v.(map[string]any); !found {
				break
			}
		}
	}
	return ""
}

// falsePart returns the operand that makes a conjunction false, or "".
func (y *probeStep) falsePart(e *workflows.Expr, in record.Values) (part string) {
	if !strings.Contains(e.Source, "&&") {
		return ""
	}
	explanation := e.Explain(y.ctx, in)
	if explanation == nil {
		return ""
	}
	for i, whole := range explanation.Parts {
		if whole.Depth > 0 && whole.Source != part {
			continue
		}
		var falseOperands []string
		for _, operand := range explanation.Parts[i+1:] {
			if operand.Depth <= whole.Depth {
				break
			}
			if operand.Depth == whole.Depth+1 && operand.Value == false {
				falseOperands = append(falseOperands, operand.Source)
			}
		}
		if len(falseOperands) != 1 || !strings.Contains(whole.Source, "&&") {
			break
		}
		part = falseOperands[0]
	}
	return part
}

// removedStateClauses returns the result for a gate or approval whose state no longer
// exists. It passes, unless a new state of the same kind may have taken its place.
func (y *probeStep) removedStateClauses(kind, state string, isSameKind func(*workflows.State) bool) []events.BacktestClause {
	for _, st := range y.rules.Declared.Ordered() {
		if isSameKind(st) && y.rules.Workflow.Spec.States[st.Name] == nil {
			return unknownClause(y.workflowClause(kind, state, ""), fmt.Sprintf("state %s no longer exists, and the run has no record of the new state %s", state, st.Name))
		}
	}
	return nil
}

func (y *probeStep) gateClauses(state string) (clauses []events.BacktestClause) {
	if y.rules.Declared.Spec.States[state] == nil {
		return y.removedStateClauses(events.ClauseGate, state, func(st *workflows.State) bool { return len(st.Gate) > 0 })
	}
	outputs, _ := y.s.Values[state].(map[string]any)
	st := y.d.Workflow.Spec.States[state]
	for _, r := range st.Gate {
		switch missing := y.failedBranchReadBy(st, r.Require); {
		case missing != "" && r.Optional:
		case missing != "":
			c := y.workflowClause(events.ClauseGate, r.Name, r.Require.Source)
			c.Reason = missingBranchText(missing)
			clauses = append(clauses, c)
		case r.Require != nil:
			clauses = append(clauses, y.evalClause(y.workflowClause(events.ClauseGate, r.Name, r.Require.Source), r.Require, r.Message, outputs)...)
		}
	}
	return clauses
}

// approvalClauses evaluates the open approval, and reports whether it would have ended.
// earlier is the result of the previous evaluation.
func (y *probeStep) approvalClauses(earlier []events.BacktestClause) (clauses []events.BacktestClause, ended bool) {
	a := y.s.Open
	spec := y.approvalSpec(a)
	if st := y.rules.Declared.Spec.States[a.State]; a.Step == 0 && y.s.Redeploy == nil && (st == nil || st.Approval == nil) {
		return y.removedStateClauses(events.ClauseApproval, a.State, func(st *workflows.State) bool { return st.Approval != nil }), true
	}
	if i := slices.IndexFunc(a.Envs, func(env string) bool { return strings.Contains(env, "${{") }); i >= 0 {
		return unknownClause(y.workflowClause(events.ClauseApproval, "environments", a.Envs[i]), "the run did not record the input that selects the environment"), true
	}
	if spec.Expires > 0 && a.AskedAt+spec.Expires.D().Milliseconds() <= y.now {
		c := y.workflowClause(events.ClauseApproval, "expires", spec.Expires.String())
		c.Reason = "the approval was not complete after " + spec.Expires.String()
		return append([]events.BacktestClause{c}, earlier...), true
	}
	y.revokeIneligibleVotes(a)
	if no, rejected := y.findRejection(a); rejected {
		c := y.workflowClause(events.ClauseApproval, "reject", sourceOf(spec.Reject))
		c.Reason = no.User + " rejected the change"
		return []events.BacktestClause{c}, true
	} else if y.rejectError != nil {
		clauses = unknownClause(y.workflowClause(events.ClauseApproval, "reject", spec.Reject.Source), "cannot be evaluated: "+y.rejectError.Error())
	}
	clauses = append(clauses, y.ownApprovalClauses(a, spec)...)
	for _, env := range a.Envs {
		clauses = append(clauses, y.requirementClauses(env, slices.Concat(y.votesForEnvironment(env), a.Said))...)
	}
	if len(clauses) == 0 { // such as a request for changes
		if complete, missing := y.evaluateApproval(a); !complete {
			clauses = append(clauses, y.workflowClause(events.ClauseApproval, "", ""))
			clauses[0].Reason = joinWithSemicolons(missing)
		}
	}
	return clauses, len(clauses) == 0
}

func sourceOf(e *workflows.Expr) string {
	if e == nil {
		return ""
	}
	return e.Source
}

// ownApprovalClauses evaluates the auto condition, the quorum and the rule of an
// approval.
func (y *probeStep) ownApprovalClauses(a *Approval, spec *workflows.Approval) (clauses []events.BacktestClause) {
	var auto []events.BacktestClause
	if spec.Auto != nil {
		if auto = y.evalClause(y.workflowClause(events.ClauseApproval, "auto", spec.Auto.Source), spec.Auto, nil, y.approvalScope(a)); auto == nil {
			return nil
		}
	}
	yes := activeDecisions(a.Said, events.Approve, y.now)
	if slices.ContainsFunc(unfilledSeats(spec.Quorum, yes), func(empty int) bool { return empty > 0 }) {
		var users []string
		for _, d := range yes {
			users = append(users, d.User)
		}
		clauses = append(clauses, y.workflowClause(events.ClauseApproval, "quorum", spec.QuorumWords()))
		clauses[0].Reason = cmp.Or(prefixIfSet("the approvals that count are from ", render.And(users)), "no approval counts")
	}
	if spec.Rule != nil {
		clauses = append(clauses, y.evalClause(y.workflowClause(events.ClauseApproval, "rule", spec.Rule.Source), spec.Rule, spec.Message, y.approvalScope(a))...)
	}
	switch {
	case len(clauses) == 0:
		return nil
	case len(auto) > 0 && auto[0].Result == events.BacktestUnknown: // it may have waived the other clauses
		return append(auto, asUnknown(clauses, "it does not pass, but auto may have waived it")...)
	case slices.Contains(spec.Exclude, "authors") && !y.authorsKnown():
		return asUnknown(clauses, "the run did not record who its authors are")
	}
	return append(clauses, auto...)
}

// requirementClauses evaluates the rules of an environment and its policies.
func (y *probeStep) requirementClauses(env string, votes []Decision) (clauses []events.BacktestClause) {
	for _, r := range y.environmentRules([]string{env}) {
		c := y.newClause(events.ClauseRequirement, r.documentName(), r.Name, r.Expression.Source)
		c.Environment = r.envName
		if !y.rules.MayRead(env) { // the rule could reveal the environment's configuration
			clauses = append(clauses, unknownClause(c, "you are not allowed to read "+r.envName)...)
			continue
		}
		for _, artifact := range y.artifactsToCheck(r) {
			if failing := y.evalClause(c, r.Expression, r.Message, y.ruleScope(r, artifact, votes)); failing != nil {
				if r.ReadsAttestations() && len(y.signerOwners(env)) > 0 && y.lacksSignatureCheck(artifact) {
					failing = unknownClause(c, "the run did not check the signatures of "+abbreviate(artifact)+" with the keys of "+describeSigners(y.trustedSigners(env, r.documentName())))
				}
				clauses = append(clauses, failing...)
				break
			}
		}
	}
	return clauses
}

func describeSigners(signers []*workflows.Signer) string {
	var names []string
	for _, s := range signers {
		names = append(names, s.Name+" ("+abbreviate(events.KeyFingerprint(s.Key))+")")
	}
	return render.And(names)
}

// lacksSignatureCheck reports whether an artifact may have a signature that the run could
// not verify with the keys that it had.
func (y *probeStep) lacksSignatureCheck(artifact string) bool {
	found := y.signaturesOf(artifact)
	return len(found) == 0 || slices.ContainsFunc(found, func(s events.Signature) bool { return s.Problem == events.SignatureUnknownKey })
}

// entryClauses evaluates the rules and the promotion requirement of an environment.
func (y *probeStep) entryClauses(env string) []events.BacktestClause {
	votes := y.votesForEnvironment(env)
	if a := y.s.Open; a.guardsEntry() && slices.Contains(a.Envs, env) {
		votes = append(votes, y.withCurrentVotes(a).Said...)
	}
	clauses := y.requirementClauses(env, votes)
	if p := y.promotionSpec(env); p != nil && y.s.Glass[env] == nil {
		clauses = append(clauses, y.promotionClauses(env, p)...)
	}
	return clauses
}

func (y *probeStep) promotionClauses(env string, p *workflows.Promotion) []events.BacktestClause {
	c := y.newClause(events.ClausePromotion, environmentDocPrefix+y.d.Now.Called(env), "promotesFrom", "artifacts that "+p.Words())
	c.Environment = y.d.Now.Called(env)
	artifacts := y.artifactsFor(env)
	if len(artifacts) == 0 {
		c.Reason = "the run deploys no artifact there"
		return []events.BacktestClause{c}
	}
	var undecided []events.BacktestClause
	for _, artifact := range artifacts {
		var failed, unknown []string
		for _, from := range p.Environments {
			if proven, known := y.hadSucceeded(y.d.Now.Known(from), artifact, p.Soak); !known {
				unknown = append(unknown, from)
			} else if !proven {
				failed = append(failed, from)
			}
		}
		switch n := len(p.Environments); {
		case len(failed) == n, len(failed) > 0 && !p.Any():
			c.Reason = fmt.Sprintf("%s had not qualified in %s", abbreviate(artifact), render.Or(failed))
			return []events.BacktestClause{c}
		case len(failed)+len(unknown) == n, len(unknown) > 0 && !p.Any():
			undecided = unknownClause(c, fmt.Sprintf("the run did not record whether %s had qualified in %s", abbreviate(artifact), render.Or(unknown)))
		}
	}
	return undecided
}

// hadSucceeded reports whether an artifact had succeeded and soaked in an environment.
func (y *probeStep) hadSucceeded(env, artifact string, soak workflows.Duration) (proven, known bool) {
	if proof := y.s.Proofs[soakProofKey(env, artifact, soak.D().Milliseconds())]; proof != nil && proof.Proven {
		return true, true
	}
	ran, known := y.owner.Ran(env, artifact, y.now)
	return ran >= soak.D(), known
}
