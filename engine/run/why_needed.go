package run

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// coreVersionNeededApprovers is the first core version whose notifications name only
// the users whose approval would count.
const coreVersionNeededApprovers = 18

// voteAnalysis determines whose approval would bring an approval closer to completion.
// It only selects whom to ask, and never changes which decisions a run accepts.
//
// Rules are arbitrary expressions, so it evaluates them on hypothetical votes. A vote
// counts if there are other votes that are insufficient without it and sufficient with
// it. If no hypothetical votes complete the approval, the analysis cannot rule anyone
// out, and every eligible user is asked.
type voteAnalysis struct {
	x        *step
	approval *Approval
	quorum   []*workflows.Seat
	given    []Decision // the approvals that count now
	rules    []voteRule
	others   []Decision // one hypothetical voter for each role and user that the requirements name
	copies   int        // how many voters of one kind are tried
	opaque   bool       // a rule reads something that only a real vote has
}

// voteRule is a rule with its variables, apart from any hypothetical votes.
type voteRule struct {
	expr  *workflows.Expr
	scope map[string]any
}

// minHypotheticalVoters is how many approvals from one role a rule can require before
// the analysis gives up on it.
const minHypotheticalVoters = 8

var (
	stringLiteralPattern = regexp.MustCompile(`"([^"]+)"|'([^']+)'`)
	voteDetailPattern    = regexp.MustCompile(`[.?"'](comment|via|at)\b`)
)

func (x *step) newVoteAnalysis(a *Approval) *voteAnalysis {
	v := &voteAnalysis{x: x, approval: a, given: activeDecisions(a.Said, events.Approve, x.now), copies: minHypotheticalVoters}
	defer func(mute bool) { x.dryRun = mute }(x.dryRun)
	x.dryRun = true
	if spec := x.approvalSpec(a); spec != nil && !x.isAutoApproved(a) {
		v.quorum = spec.Quorum
		if spec.Rule != nil {
			v.addRule(spec.Rule, x.approvalScope(a))
		}
	}
	for _, seat := range v.quorum {
		v.copies += seat.Count
		v.addOther(Decision{Roles: []string{seat.Role}})
	}
	for _, r := range x.environmentRules(a.Envs) {
		if !r.readsVotes() {
			continue
		}
		for _, artifact := range x.artifactsToCheck(r) {
			v.addRule(r.Expression, x.ruleScope(r, artifact, slices.Concat(x.votesForEnvironment(r.env), a.Said)))
		}
	}
	return v
}

func (v *voteAnalysis) addRule(e *workflows.Expr, scope map[string]any) {
	v.rules = append(v.rules, voteRule{e, v.x.readRefs(scope, e.Program.Refs())})
	v.opaque = v.opaque || voteDetailPattern.MatchString(e.Source)
	for _, m := range stringLiteralPattern.FindAllStringSubmatch(e.Source, -1) {
		name := m[1] + m[2]
		v.addOther(Decision{Roles: []string{name}})
		if roles := v.x.d.Now.RolesOf(name); len(roles) > 0 {
			v.addOther(Decision{User: name, Roles: roles})
		}
	}
}

func (v *voteAnalysis) addOther(voter Decision) {
	if !slices.ContainsFunc(v.others, func(o Decision) bool { return o.User == voter.User && slices.Equal(o.Roles, voter.Roles) }) {
		v.others = append(v.others, voter)
	}
}

// counts reports whether an approval from an eligible user would bring the approval
// closer to completion. An empty user stands for any holder of the roles.
func (v *voteAnalysis) counts(user string, roles []string) bool {
	if last, _ := latestDecision(v.approval.Said, user); last.Decision == events.RequestChanges || last.Decision == events.Reject || v.opaque {
		return true // an approval replaces the user's objection
	}
	if v.suffices(nil) { // any first approval is enough, or it provides the inputs
		return len(v.given) == 0
	}
	vote := Decision{User: user, Roles: roles}
	if v.suffices([]Decision{vote}) {
		return true
	}
	others := slices.DeleteFunc(slices.Clone(v.others), func(o Decision) bool { return o.User != "" && o.User == user })
	needed, completable := v.search(vote, others)
	if !needed && !completable { // a rule may compute the role that it requires
		needed, completable = v.search(vote, append(others, Decision{Roles: v.rolesExcept(roles)}))
	}
	return needed || !completable
}

// search reports whether vote completes some insufficient set of votes from voters like
// others, and whether such voters can complete the approval on their own.
func (v *voteAnalysis) search(vote Decision, others []Decision) (needed, completable bool) {
	// Voters who could stand in for this one go last, so that they do not take its place.
	slices.SortStableFunc(others, func(a, b Decision) int { return sharedRoles(a, vote) - sharedRoles(b, vote) })
	for first := range others {
		var votes []Decision // grows into a largest set that is insufficient
		for _, voter := range slices.Concat(others[first:first+1], others[:first], others[first+1:]) {
			all := slices.Repeat([]Decision{voter}, v.copies)
			if voter.User != "" {
				all = all[:1]
			}
			if !v.suffices(slices.Concat(votes, all)) {
				votes = append(votes, all...)
				continue
			}
			completable = true
			for !v.suffices(append(slices.Clip(votes), voter)) {
				votes = append(votes, voter)
			}
		}
		// Copies of the vote stand for users like this one, whom a rule may list in a variable.
		if v.suffices(append(slices.Clip(votes), vote)) || v.suffices(slices.Concat(votes, slices.Repeat([]Decision{vote}, v.copies))) {
			return true, true
		}
	}
	return false, completable
}

// suffices reports whether the quorum and all rules would pass with additional votes.
func (v *voteAnalysis) suffices(votes []Decision) bool {
	if slices.ContainsFunc(unfilledSeats(v.quorum, slices.Concat(v.given, votes)), func(empty int) bool { return empty > 0 }) {
		return false
	}
	if len(v.rules) == 0 {
		return true
	}
	added := make([]any, len(votes))
	for i, d := range votes {
		if d.At = v.x.now; d.User == "" {
			d.User = fmt.Sprint("\x00", i) // differs from every real name
		}
		added[i] = voteValue(d)
	}
	for _, r := range v.rules {
		scope := maps.Clone(r.scope)
		if given, reads := scope["approvals"].([]any); reads {
			scope["approvals"] = slices.Concat(given, added)
		}
		if ok, err := r.expr.Bool(v.x.ctx, scope); err != nil || !ok {
			return false
		}
	}
	return true
}

// rolesExcept returns all defined roles other than held.
func (v *voteAnalysis) rolesExcept(held []string) (roles []string) {
	for _, doc := range v.x.d.Now.Roles {
		roles = slices.AppendSeq(roles, maps.Keys(doc.Spec.Roles))
	}
	slices.Sort(roles)
	return slices.DeleteFunc(roles, func(role string) bool { return slices.Contains(held, role) })
}

func sharedRoles(a, b Decision) (n int) {
	for _, role := range b.Roles {
		if slices.Contains(a.Roles, role) {
			n++
		}
	}
	return n
}

// unneededReason explains why a user is not asked although the user is eligible.
func unneededReason(who string) string {
	return "an approval from " + who + " would not meet any remaining requirement"
}
