package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// explainApproval returns the wait reason of an approval: what it still needs, under
// which rules, and from whom.
func (x *step) explainApproval(a *Approval) events.WaitReason {
	r := events.WaitReason{State: a.State, What: events.WaitApproval, Since: timePtr(a.AskedAt), Until: timePtr(a.Expires), Content: a.Content}
	r.Missing, r.Rules = x.unmetRequirements(a), x.explainApprovalRules(a)
	var rules []string
	for _, rule := range r.Rules {
		switch {
		case rule.Of == x.workflowDocName() && (rule.Name == "auto" || rule.Name == "reject"):
		case rule.Of == x.workflowDocName() && (rule.Name == "rule" || rule.Name == "quorum"):
			rules = append(rules, render.Condition(rule))
		case rule.Of == x.workflowDocName():
			rules = append(rules, rule.Name+" "+rule.Source)
		default:
			rules = append(rules, rule.Of[strings.Index(rule.Of, "/")+1:]+": "+rule.Source)
		}
	}
	if spec := x.approvalSpec(a); spec != nil && len(spec.Exclude) > 0 {
		rules = append(rules, "excluding "+render.And(spec.Exclude))
	}
	r.Rule, r.Have = strings.Join(rules, "; "), x.describeDecisions(a)
	r.Seats, r.Environments, r.RecheckAt = x.seatViews(a), x.displayEnvNames(a.About()...), x.recheckTime(x.approvalReadsNow(a))
	r.Warnings = append(r.Warnings, x.approvalScanWarnings()...)
	if x.forQuery && !x.summaryOnly {
		r.Plans = x.planViews(a)
	}
	if barred := x.blockingRules(a); len(barred) > 0 {
		r.Code, r.Reason = events.WaitCodeBlocked, joinWithSemicolons(barred)
		return r
	}
	x.addEligibleApprovers(a, &r)
	for _, env := range a.Envs {
		if steps := workflows.DescribeSteps(x.releaseSteps(env)); steps != "" && a.Step == 0 {
			r.Notes = append(r.Notes, "Steps for "+x.describeEnvironment(env)+": "+steps)
		}
	}
	if a.Step > 0 {
		r.Environment = x.d.Now.Called(a.Env)
		r.Rollout = &events.RolloutView{Step: a.Step, Steps: len(x.bodyAt(a.Of).Rollout().Expanded()), Current: events.RolloutStep{Action: events.StepApproval}}
		if t := x.rolloutAwaitingApproval(); t != nil {
			r.Rollout = t.rolloutView(x.rolloutSteps(t), t.Roll.Step)
			x.addRolloutNotes(t, &r)
		}
	}
	x.addSignatureNotes(a, &r)
	if x.s.Back != "" {
		r.Notes = append(r.Notes, render.Capitalize(x.s.Back))
	}
	x.explainInputs(a, &r)
	r.Next = []string{x.approveCommand(a), fmt.Sprintf("penstock reject %s %s", x.s.ID, a.State)}
	if spec := x.approvalSpec(a); len(r.Can) == 0 && spec != nil && slices.Contains(spec.Exclude, "authors") && (!x.authorsKnown() || x.s.AuthorsOf != "") {
		r.Next = []string{fmt.Sprintf("penstock authors %s USER… (names the authors; requires run.authors)", x.s.ID), fmt.Sprintf("penstock cancel %s", x.s.ID)}
	}
	x.explainAuthors(a, &r)
	return r
}

// seatViews returns the required and filled seats for each role of an approval's
// quorum.
func (x *step) seatViews(a *Approval) (seats []events.SeatView) {
	spec := x.approvalSpec(a)
	if spec == nil {
		return nil
	}
	for i, empty := range unfilledSeats(spec.Quorum, activeDecisions(a.Said, events.Approve, x.now)) {
		seats = append(seats, events.SeatView{Role: spec.Quorum[i].Role, Count: spec.Quorum[i].Count, Taken: spec.Quorum[i].Count - empty})
	}
	return seats
}

// recheckTime returns when time-dependent rules will next be evaluated, or nil if no
// rule depends on the time.
func (x *step) recheckTime(dependsOnTime bool) *time.Time {
	if !dependsOnTime {
		return nil
	}
	return timePtr(x.s.LookAt)
}

// workflowDocName returns the document name of the workflow, for use as the owner of
// a rule.
func (x *step) workflowDocName() string { return "Workflow/" + x.s.Workflow }

// explainApprovalRules returns every condition of an approval with its current
// result.
func (x *step) explainApprovalRules(a *Approval) []events.RuleReason {
	var rules []events.RuleReason
	if spec := x.approvalSpec(a); spec != nil {
		people := x.approvalScope(a)
		for i, empty := range unfilledSeats(spec.Quorum, activeDecisions(a.Said, events.Approve, x.now)) {
			seat := spec.Quorum[i]
			view := events.SeatView{Role: seat.Role, Count: seat.Count, Taken: seat.Count - empty}
			rules = append(rules, events.RuleReason{Name: "quorum", Of: x.workflowDocName(), Source: stableQuorumSource(seat), Value: empty == 0,
				Missing: render.MissingApprovals(view), Seat: &view})
		}
		for _, e := range []struct {
			name string
			expr *workflows.Expr
		}{{"rule", spec.Rule}, {"auto", spec.Auto}, {"reject", spec.Reject}} {
			if e.expr == nil {
				continue
			}
			r := x.explainCondition(e.name, x.workflowDocName(), e.expr, people, "approvals", "rejections")
			if e.name == "rule" && r.Value != true && r.Error == "" {
				r.Missing = x.renderMessage(spec.Message, people, "")
			}
			rules = append(rules, r)
		}
	}
	for _, env := range a.Envs {
		rules = append(rules, x.explainEnvironmentRules(env, slices.Concat(x.votesForEnvironment(env), a.Said), func(envRule) bool { return true })...)
	}
	return rules
}

// explainEnvironmentRules returns the evaluation of each environment and policy rule
// that the include function selects.
func (x *step) explainEnvironmentRules(env string, decisions []Decision, include func(envRule) bool) []events.RuleReason {
	var rules []events.RuleReason
	for _, er := range x.environmentRules([]string{env}) {
		if !include(er) {
			continue
		}
		for _, artifact := range x.artifactsToCheck(er) {
			scope := x.ruleScope(er, artifact, decisions)
			r := x.explainCondition(er.Name, er.documentName(), er.Expression, scope, "approvals", "rejections")
			if r.Value != true && r.Error == "" {
				r.Missing = x.renderMessage(er.Message, scope, "")
				if signatures := x.explainSignatures(er, artifact); signatures != "" {
					r.Missing = strings.TrimPrefix(r.Missing+": "+signatures, ": ")
				}
			}
			r.Error = cmp.Or(x.explainMissingValue(er, artifact, r.Error), r.Error)
			rules = append(rules, r)
			if r.Value != true {
				break // evaluation also stops at the first failing artifact
			}
		}
	}
	return rules
}

// explainCondition evaluates the expression e and returns its result with the values
// of its subexpressions. open names the variables whose values may still change.
func (x *step) explainCondition(name, of string, e *workflows.Expr, extra map[string]any, open ...string) events.RuleReason {
	in := x.readRefs(extra, e.Program.Refs())
	if x.summaryOnly {
		if v, err := e.Program.Eval(x.ctx, in); err == nil {
			return events.RuleReason{Name: name, Of: of, Source: e.Source, Value: v}
		}
	}
	return newRuleReason(name, of, e, e.Explain(x.ctx, in, open...))
}

func newRuleReason(name, of string, e *workflows.Expr, how *workflows.Explanation) events.RuleReason {
	r := events.RuleReason{Name: name, Of: of, Source: e.Source}
	if e.Pos.Line > 0 {
		r.At = e.Pos.String()
	}
	if how == nil {
		return r
	}
	r.Value, r.Error, r.Residual = how.Value, how.Error, how.Residual
	r.Parts = Evaluation(how).Parts
	return r
}

// describeDecisions describes each user's latest decision on an approval.
func (x *step) describeDecisions(a *Approval) []string {
	var have []string
	for i, d := range a.Said {
		later := slices.ContainsFunc(a.Said[i+1:], func(l Decision) bool { return l.User == d.User && l.Decision != events.Escalate })
		when := x.clock().Time(fromMillis(d.At))
		who := fmt.Sprintf("%s (%s)", cmp.Or(d.As, d.User), rolesText(d.Roles))
		if len(d.For) > 0 {
			who += " on behalf of " + joinWords(d.For)
		}
		switch {
		case later || d.Decision == events.Withdraw || d.Decision == events.Escalate:
		case d.Lapsed != "":
			have = append(have, fmt.Sprintf("%s %s at %s, which no longer counts: %s", who, render.Decision(d.Decision), when, d.Lapsed))
		case d.Stale:
			have = append(have, fmt.Sprintf("%s %s at %s, which no longer counts because the content has changed", who, render.Decision(d.Decision), when))
		case d.Decision == events.Delegate:
			have = append(have, fmt.Sprintf("%s delegated to %s at %s", who, d.To, when))
		case d.Decision == events.Defer:
			have = append(have, fmt.Sprintf("%s approved at %s, effective %s", who, when, x.clock().Time(fromMillis(d.NotBefore))))
		default:
			have = append(have, fmt.Sprintf("%s %s at %s", who, render.Decision(d.Decision), when))
		}
	}
	return have
}

// addEligibleApprovers lists in r the known users whose approval would count now,
// and the reasons why the others' would not.
func (x *step) addEligibleApprovers(a *Approval, r *events.WaitReason) {
	if x.summaryOnly {
		return
	}
	counts := func(string, []string) bool { return true }
	if x.forQuery || x.s.Core >= coreVersionNeededApprovers {
		counts = x.newVoteAnalysis(a).counts
	}
	for _, who := range sortedKeys(x.knownUsers()) {
		known := x.canonicalVoter(who)
		roles, _ := x.effectiveRoles(a, known, x.d.Now.RolesOf(who))
		code, why := x.checkEligibility(a, who, roles, x.authorsKnown())
		if slices.ContainsFunc(activeDecisions(a.Said, events.Approve, x.now), func(d Decision) bool { return d.User == known }) {
			code, why = events.CannotDecided, who+" has already approved"
		} else if word, _ := latestDecision(a.Said, known); why == "" && word.Decision == events.Delegate {
			code, why = events.CannotDelegated, fmt.Sprintf("%s has delegated the decision to %s", who, word.To)
		} else if why == "" && !counts(known, roles) {
			code, why = events.CannotUnneeded, unneededReason(who)
		}
		if why == "" {
			r.Can = append(r.Can, who)
		} else if !slices.Contains(r.Cannot, why) {
			r.Cannot = append(r.Cannot, why)
		}
		if x.forQuery {
			r.People = append(r.People, events.PersonView{User: who, Roles: roles, Can: why == "", Code: code, Reason: x.stableIneligibleReason(a, code, who, roles)})
		}
	}
	for _, doc := range x.d.Now.Roles {
		for _, name := range sortedKeys(doc.Spec.Roles) {
			for _, group := range doc.Spec.Roles[name].Groups {
				if text := "members of " + group; x.ineligibleReason(a, "", []string{name}) == "" && !slices.Contains(r.Can, text) && counts("", []string{name}) {
					r.Can = append(r.Can, text)
					if x.forQuery {
						r.People = append(r.People, events.PersonView{Group: group, Roles: []string{name}, Can: true})
					}
				}
			}
		}
	}
}

// explainHeldRules explains the conditions that are holding a run.
func (x *step) explainHeldRules(h *Held) []events.RuleReason {
	if h.Of == heldInvariant && h.failedRule() == nil || x.currentState() == nil {
		return nil
	}
	if h.Of != "" {
		if !x.forQuery {
			return nil
		}
		failed := cmp.Or(h.failedRule(), &FailedRule{Error: h.Reason})
		return []events.RuleReason{{Name: h.Of, Of: x.workflowDocName(), At: failed.At, Source: failed.Source, Error: failed.Error}}
	}
	extra := map[string]any{"outcome": h.Outcome, "error": errorScope(x.lastError())}
	for _, arm := range x.currentState().Arms() {
		if !arm.Takes(h.Outcome) || arm.When == nil {
			continue
		}
		if r := x.explainCondition("when", x.workflowDocName(), arm.When, extra); r.Error != "" {
			return []events.RuleReason{r}
		}
	}
	return nil
}
