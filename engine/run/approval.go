package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	stateKinds["approval"] = stateKind{
		begin: func(x *step, st *workflows.State) {
			x.openStateApproval(x.stableEnvNames(st.Approval.Environments...), st.Approval.Expires.D(), false)
		},
		outcome: func(x *step, _ *workflows.State) (string, *events.TaskError, bool) { return x.approvalOutcome() },
	}
}

// openStateApproval opens an approval for the current state. If no decision is
// needed, nobody is notified and the approval closes immediately.
func (x *step) openStateApproval(envs []string, expires time.Duration, implicit bool) {
	x.openApproval(&Approval{State: x.s.At, Visit: x.s.Visit, Implicit: implicit, Envs: envs}, expires)
}

func (x *step) openApproval(a *Approval, expires time.Duration) {
	a.AskedAt = x.now
	if expires > 0 {
		a.Expires = x.now + expires.Milliseconds()
	}
	x.scheduleReminders(a)
	a.Content, a.Bound = x.approvalContent(a)
	x.inheritVotes(a)
	x.s.Open = a
	if a.Unasked = len(x.blockingRules(a)) > 0; a.Unasked {
		return
	}
	if missing := x.unmetRequirements(a); len(missing) > 0 {
		x.emitApprovalRequested(a, missing)
	}
}

// blockingRules returns the failing environment rules that no decision can satisfy.
// Approvers are not notified while there are any.
func (x *step) blockingRules(a *Approval) []string {
	defer func(mute bool) { x.dryRun = mute }(x.dryRun)
	x.dryRun = true
	var missing []string
	for _, env := range a.Envs {
		for _, message := range x.failingRules(env, false) {
			missing = append(missing, a.qualify(message, x.d.Now.Called(env)))
		}
	}
	return missing
}

// requestIfUnblocked requests a deferred approval once only decisions are missing.
func (x *step) requestIfUnblocked(a *Approval) {
	was := a.Unasked
	if a.Unasked = len(x.blockingRules(a)) > 0; a.Unasked || !was {
		return
	}
	if missing := x.unmetRequirements(a); len(missing) > 0 {
		x.emitApprovalRequested(a, missing)
	}
}

// emitApprovalRequested announces that an approval is pending and what it still
// needs.
func (x *step) emitApprovalRequested(a *Approval, missing []string) {
	x.emit(events.ApprovalRequested, events.Happening{State: a.State, Visit: a.Visit, Environments: a.About(), Missing: missing,
		Content: a.Content, Deadline: timePtr(a.Expires)})
}

// ineligibleReason returns why a user's decision would not count toward an approval,
// or "".
func (x *step) ineligibleReason(a *Approval, who string, roles []string) string {
	return x.ineligibleReasonWith(a, who, roles, x.authorsKnown())
}

// ineligibleReasonWith is like ineligibleReason, but the caller states whether the
// authors of the change are known.
func (x *step) ineligibleReasonWith(a *Approval, who string, roles []string, known bool) string {
	_, why := x.checkEligibility(a, who, roles, known)
	return why
}

// checkEligibility is like ineligibleReasonWith, but also returns a reason code.
func (x *step) checkEligibility(a *Approval, who string, roles []string, known bool) (code, why string) {
	if !x.mayApprove(a, roles) {
		return events.CannotPermission, deniedText(who, roles, "approve runs of "+x.s.Workflow)
	}
	if code, why = x.checkWorkflowEligibility(a, who, roles, known); why != "" {
		return code, why
	}
	if reason := x.regressionReason(a); reason != "" {
		return events.CannotAuthors, reason + "; start a new run, or name them with penstock authors"
	}
	if authors := x.blockingAuthors(a); len(authors) > 0 && !hasInheritedVote(a, who) {
		return events.CannotAuthors, x.unidentifiedReason(authors) + ", and authors cannot approve their own change"
	}
	return "", ""
}

// checkWorkflowEligibility checks a user against the exclusions and the quorum of the
// workflow's own approval.
func (x *step) checkWorkflowEligibility(a *Approval, who string, roles []string, known bool) (code, why string) {
	spec := x.approvalSpec(a)
	if spec == nil {
		return "", ""
	}
	for _, ex := range spec.Exclude {
		switch {
		case ex == "authors" && !known:
			return events.CannotAuthors, x.unknownAuthorsReason() + ", and authors cannot approve their own change"
		case ex == "authors" && slices.Contains(x.currentAuthorNames(), x.canonicalVoter(who)):
			return events.CannotAuthor, fmt.Sprintf("%s is an author of this change%s", who, parenthesize(x.authorsBasis()))
		case ex == "starter" && x.canonicalVoter(who) == x.s.starter() && !hasInheritedVote(a, who):
			return events.CannotStarter, fmt.Sprintf("%s started this run", who)
		case x.canonicalVoter(x.currentUserName(ex)) == x.canonicalVoter(who):
			return events.CannotExcluded, fmt.Sprintf("the workflow excludes %s from this approval", who)
		}
	}
	if spec.Rule == nil && len(x.environmentRules(a.Envs)) == 0 {
		if why = x.noSeatReason(spec, who, roles); why != "" {
			return events.CannotRole, why
		}
	}
	return "", ""
}

// hasInheritedVote reports whether a user's last vote is one that a restart
// inherited. Requesting the restart does not void it.
func hasInheritedVote(a *Approval, who string) bool {
	vote, _ := latestDecision(a.Said, who)
	return vote.Kept && vote.Lapsed == ""
}

// noSeatReason returns why a user with the given roles cannot count toward the
// approval's quorum, or "" if the user can.
func (x *step) noSeatReason(spec *workflows.Approval, who string, roles []string) string {
	if spec == nil || len(spec.Quorum) == 0 || slices.ContainsFunc(spec.Quorum, func(q *workflows.Seat) bool { return slices.Contains(roles, q.Role) }) {
		return ""
	}
	return fmt.Sprintf("%s has %s, but approvers need the role %s", who, heldRolesText(roles), quorumRoles(spec.Quorum))
}

// mayApprove reports whether the roles grant permission to decide on an approval.
func (x *step) mayApprove(a *Approval, roles []string) bool {
	return x.d.Now.Permits(roles, workflows.ActRunApprove, workflows.ApprovalOf(x.d.Workflow, a.About()))
}

// heldRolesText returns "no role", "the role a" or "the roles a and b".
func heldRolesText(roles []string) string {
	switch len(roles) {
	case 0:
		return "no role"
	case 1:
		return "the role " + roles[0]
	}
	return "the roles " + render.And(roles)
}

func rolesText(roles []string) string {
	if len(roles) == 0 {
		return "no role"
	}
	return joinWords(roles)
}

// approvalSpec returns the definition of an approval, or nil for one that an
// environment's rules require.
func (x *step) approvalSpec(a *Approval) *workflows.Approval {
	if a.Step > 0 {
		return x.stepApprovalSpec(a)
	}
	if st := x.d.Workflow.Spec.States[a.State]; st != nil && !a.Implicit {
		return st.Approval
	}
	return nil
}

// unmetWorkflowRequirements describes what an approval still needs to satisfy the
// workflow's own quorum and rule.
func (x *step) unmetWorkflowRequirements(a *Approval) (missing []string) {
	spec := x.approvalSpec(a)
	if spec == nil || x.isAutoApproved(a) {
		return nil
	}
	yes := activeDecisions(a.Said, events.Approve, x.now)
	for i, empty := range unfilledSeats(spec.Quorum, yes) {
		if empty > 0 {
			missing = append(missing, render.MissingApprovals(events.SeatView{Role: spec.Quorum[i].Role, Count: spec.Quorum[i].Count, Taken: spec.Quorum[i].Count - empty}))
		}
	}
	if spec.Rule != nil {
		ok, err := x.evalWorkflowRule(spec.Rule, approvalPath(a, "rule"), x.approvalScope(a))
		if err != nil {
			missing = append(missing, "the approval rule cannot be evaluated"+x.errorSuffix(err))
		} else if !ok {
			missing = append(missing, x.renderMessage(spec.Message, x.approvalScope(a), "needs "+spec.Rule.Source))
		}
	}
	if len(spec.Quorum) == 0 && spec.Rule == nil && len(x.environmentRules(a.Envs)) == 0 && len(yes) == 0 {
		missing = append(missing, "needs 1 approval")
	}
	if last := len(missing) - 1; last >= 0 && spec.Rule == nil {
		missing[last] += parenthesize(x.renderMessage(spec.Message, x.approvalScope(a), ""))
	}
	return missing
}

// evaluateApproval reports whether an approval is complete, and describes what is
// missing.
func (x *step) evaluateApproval(a *Approval) (complete bool, missing []string) {
	missing = x.unmetWorkflowRequirements(a)
	for _, r := range x.environmentRules(a.Envs) {
		said := slices.Concat(x.votesForEnvironment(r.env), a.Said)
		if ok, why := x.evalEnvironmentRule(r, said); !ok {
			missing = append(missing, a.qualify(why, r.envName))
		}
	}
	for _, d := range activeDecisions(a.Said, events.RequestChanges, x.now) {
		missing = append(missing, cmp.Or(prefixIfSet(d.User+" requested changes: ", d.Comment), d.User+" requested changes"))
	}
	if err := x.rejectError; err != nil && x.approvalSpec(a) != nil {
		missing = append(missing, "the reject rule cannot be evaluated"+x.errorSuffix(err))
	}
	if _, inputs := x.approvedInputs(a); len(missing) == 0 && len(inputs) > 0 {
		missing = append(missing, "needs an approval that provides "+joinWords(inputs))
	}
	return len(missing) == 0, missing
}

// qualify adds the rule's environment to its message if the approval covers several.
func (a *Approval) qualify(message, environment string) string {
	if len(a.Envs) > 1 {
		return message + " (for " + environment + ")"
	}
	return message
}

func prefixIfSet(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

func parenthesize(s string) string {
	if s == "" {
		return ""
	}
	return " (" + s + ")"
}

func approvalPath(a *Approval, key string) string {
	if a.Step > 0 {
		kind := "deploy"
		if _, _, ok := workflows.CutFlagPlace(a.Env); ok {
			kind = "release"
		}
		return fmt.Sprintf("spec.states.%s.%s.steps[%d].approval.%s", a.Of, kind, a.Step-1, key)
	}
	return "spec.states." + a.State + ".approval." + key
}

// isAutoApproved reports whether the auto condition waives the workflow's own quorum
// and rule. A condition that cannot be evaluated waives nothing.
func (x *step) isAutoApproved(a *Approval) bool {
	spec := x.approvalSpec(a)
	if spec == nil || spec.Auto == nil {
		return false
	}
	ok, err := x.evalWorkflowRule(spec.Auto, approvalPath(a, "auto"), x.approvalScope(a))
	return ok && err == nil
}

// findRejection returns the decision that rejects the approval, and whether there is
// one.
func (x *step) findRejection(a *Approval) (Decision, bool) {
	no := activeDecisions(a.Said, events.Reject, x.now)
	x.rejectError = nil
	if len(no) == 0 {
		return Decision{}, false
	}
	if spec := x.approvalSpec(a); spec != nil && spec.Reject != nil {
		ok, err := x.evalWorkflowRule(spec.Reject, approvalPath(a, "reject"), x.approvalScope(a))
		x.rejectError = err
		return no[len(no)-1], ok && err == nil
	}
	return no[0], true
}

// unmetRequirements describes what an approval still needs, without recording any
// rule decisions.
func (x *step) unmetRequirements(a *Approval) []string {
	defer func(mute bool) { x.dryRun = mute }(x.dryRun)
	x.dryRun = true
	x.findRejection(a)
	_, missing := x.evaluateApproval(a)
	return missing
}

// votesForEnvironment returns the active votes of the run's completed approvals for
// an environment, provided that the approved content is still what would be
// deployed.
func (x *step) votesForEnvironment(env string) []Decision {
	var said []Decision
	for _, a := range x.s.Given {
		if !slices.Contains(a.Envs, env) || x.isReplacedByLaterVisit(a) {
			continue
		}
		if content, _ := x.approvalContent(a); content == a.Content {
			a = x.withCurrentVotes(a)
			said = slices.Concat(said, activeDecisions(a.Said, events.Approve, x.now), activeDecisions(a.Said, events.Reject, x.now))
		}
	}
	for i := range said {
		said[i].For = nil // drop the delegations, which were already validated and cannot be checked against this list
	}
	return said
}

// votesScope returns the approvals and rejections variables for rule expressions.
func (x *step) votesScope(decisions []Decision) map[string]any {
	list := func(decision string) []any {
		out := []any{}
		for _, d := range activeDecisions(decisions, decision, x.now) {
			out = append(out, voteValue(d))
		}
		return out
	}
	return map[string]any{"approvals": list(events.Approve), "rejections": list(events.Reject)}
}

// voteValue returns a decision as rules read it.
func voteValue(d Decision) map[string]any {
	return map[string]any{"user": d.User, "roles": workflows.Normal(append([]string{}, d.Roles...)), "comment": d.Comment, "at": fromMillis(d.At), "via": d.Via}
}

// approvalOutcome returns the outcome of the open approval and whether it has
// finished. It closes a finished approval.
func (x *step) approvalOutcome() (string, *events.TaskError, bool) {
	a := x.s.Open
	if a == nil {
		return "", nil, false
	}
	if a.Expires > 0 && a.Expires <= x.now {
		x.closeApproval(events.Expired, "")
		return events.Expired, &events.TaskError{Code: "expired", Message: "the approval request expired"}, true
	}
	if env := x.deletedEnvironment(a); env != "" {
		err := x.deletedEnvironmentError(env)
		x.closeApproval(events.Failed, err.Message)
		return events.Failed, err, true
	}
	x.revalidateApproval(a)
	if x.isProbed() {
		x.probe.observeApproval(x)
	}
	for _, env := range a.Envs {
		x.requestSources(env)
	}
	if no, over := x.findRejection(a); over {
		x.closeApproval(events.Rejected, "")
		text := rejectionText(no, activeDecisions(a.Said, events.Reject, x.now))
		return events.Rejected, &events.TaskError{Code: "rejected", Message: text}, true
	}
	if complete, _ := x.evaluateApproval(a); !complete {
		return "", nil, false
	}
	reason := ""
	if len(activeDecisions(a.Said, events.Approve, x.now)) == 0 {
		reason = "no approval is needed"
		if spec := x.approvalSpec(a); spec != nil && spec.Auto != nil {
			reason += ": " + spec.Auto.Source
		}
	}
	x.storeGivenApproval(a)
	x.closeApproval(events.Succeeded, reason)
	return events.Succeeded, nil, true
}

// rejectionText describes the rejections that ended an approval, the last of which is
// deciding.
func rejectionText(deciding Decision, all []Decision) string {
	if len(all) < 2 {
		return deciding.User + " rejected the change" + prefixIfSet(": ", deciding.Comment)
	}
	var users, comments []string
	for _, d := range all {
		users = append(users, d.User)
		if d.Comment != "" {
			comments = append(comments, d.User+": "+d.Comment)
		}
	}
	return render.And(render.Limit(users, maxReportedFailures)) + " rejected the change" + parenthesize(joinWithSemicolons(comments[:min(len(comments), maxReportedFailures)]))
}

// storeGivenApproval stores a completed approval. For a state that is visited
// repeatedly, the oldest approvals are dropped; they remain in the records.
func (x *step) storeGivenApproval(a *Approval) {
	if values, _ := x.approvedInputs(a); len(values) > 0 {
		setEntry(&x.s.Collected, a.State, values)
	}
	a.Again = false
	x.s.Given = append(x.s.Given, a)
	same := func(o *Approval) bool { return o.State == a.State && o.Implicit == a.Implicit }
	n := 0
	for _, o := range x.s.Given {
		if same(o) {
			n++
		}
	}
	if n > maxGivenApprovals {
		i := slices.IndexFunc(x.s.Given, same)
		x.s.Given = slices.Delete(x.s.Given, i, i+1)
	}
}

// deletedEnvironment returns an environment that a workflow approval applies to and
// that no longer exists, or "".
func (x *step) deletedEnvironment(a *Approval) string {
	for _, env := range a.Envs {
		if !a.Implicit && x.d.Now.Environment(env) == nil {
			return env
		}
	}
	return ""
}

func (x *step) closeApproval(outcome, reason string) {
	if a := x.s.Open; a != nil {
		x.s.Open = nil
		x.dropPendingNotifications(a.key(), "the approval is no longer open")
		x.emit(events.ApprovalClosed, events.Happening{State: a.State, Visit: a.Visit, Outcome: outcome, Reason: reason, Environments: a.About()})
	}
}

// approvalContent returns the digest of what an approval covers: the definition, the
// state and visit, the values that are bound or that its rule reads, and the
// artifacts that would be deployed. bound holds those values, abbreviated, by path.
func (x *step) approvalContent(a *Approval) (digest string, bound map[string]string) {
	binds, artifacts := record.Values{}, record.Values{}
	bound = map[string]string{}
	spec := x.approvalSpec(a)
	if st := x.d.Workflow.Spec.States[a.State]; st != nil && a.Step == 0 {
		spec = st.Approval
	}
	if spec != nil {
		for _, path := range spec.Binds {
			cut := x.readRefs(x.guardScope(a), [][]string{strings.Split(path, ".")})
			binds[path] = map[string]any(cut)
			flattenValues(bound, "", map[string]any(cut))
		}
		if r := spec.Rule; r != nil {
			cut := record.Cut(x.reviewableLookup(a), r.Program.Refs())
			binds["rule"] = map[string]any(cut)
			flattenValues(bound, "", map[string]any(cut))
		}
	}
	for _, env := range a.Envs {
		goes := x.artifactsFor(env)
		artifacts[env] = workflows.Normal(artifactDigests(goes))
		if key := x.boundFlagKey(env); key != "" {
			bound[key] = workflows.StepWords(x.releaseSteps(env))
			continue
		}
		bound["what goes to "+env] = artifactsText(goes)
		if len(goes) == 0 && x.onlyRunsLive(env) {
			bound["what goes to "+env] = "nothing; the live version runs once"
		}
	}
	of := record.Values{"run": x.s.ID, "definition": x.s.Def, "state": a.State, "visit": int64(a.Visit), "binds": binds, "artifacts": artifacts}
	x.bindPlans(a, of, bound)
	if t := x.rolloutAwaitingApproval(); a.Step > 0 && t != nil && len(t.Named) > 0 {
		of["named"] = toAnyMap(t.Named)
	}
	if a.Step > 0 {
		of["step"], of["of"], artifacts[a.Env] = int64(a.Step), a.Of, x.stepApprovalArtifact(a)
		if key := x.boundFlagKey(a.Env); key != "" {
			bound[key] = workflows.StepWords(x.releaseSteps(a.Env))
		} else {
			bound["what goes to "+a.Env] = abbreviate(x.stepApprovalArtifact(a))
		}
	}
	return valuesDigest(of), bound
}
