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
	kinds["approval"] = kind{
		begin: func(x *step, st *workflows.State) {
			x.ask(x.known(st.Approval.Environments...), st.Approval.Expires.D(), false)
		},
		over: func(x *step, _ *workflows.State) (string, *events.TaskError, bool) { return x.approvalOutcome() },
	}
}

// ask opens an approval at the present state. Where nobody needs to say
// anything, nobody is asked: it closes at once.
func (x *step) ask(envs []string, expires time.Duration, implicit bool) {
	x.open(&Approval{State: x.s.At, Visit: x.s.Visit, Implicit: implicit, Envs: envs}, expires)
}

func (x *step) open(a *Approval, expires time.Duration) {
	a.AskedAt = x.now
	if expires > 0 {
		a.Expires = x.now + expires.Milliseconds()
	}
	x.remindLater(a)
	a.Content, a.Bound = x.content(a)
	x.keepVotes(a)
	x.s.Open = a
	if a.Unasked = len(x.barred(a)) > 0; a.Unasked {
		return
	}
	if missing := x.missing(a); len(missing) > 0 {
		x.request(a, missing)
	}
}

// barred tells which rules of an approval's environments keep it open whatever
// people say. As long as there are any, nobody is asked.
func (x *step) barred(a *Approval) []string {
	defer func(mute bool) { x.mute = mute }(x.mute)
	x.mute = true
	var missing []string
	for _, env := range a.Envs {
		for _, message := range x.unmet(env, false) {
			missing = append(missing, a.qualify(message, x.d.Now.Called(env)))
		}
	}
	return missing
}

// askLater asks people for an approval as soon as only they keep it open.
func (x *step) askLater(a *Approval) {
	was := a.Unasked
	if a.Unasked = len(x.barred(a)) > 0; a.Unasked || !was {
		return
	}
	if missing := x.missing(a); len(missing) > 0 {
		x.request(a, missing)
	}
}

// request tells people that an approval waits for them, and for what.
func (x *step) request(a *Approval, missing []string) {
	x.emit(events.ApprovalRequested, events.Happening{State: a.State, Visit: a.Visit, Environments: a.About(), Missing: missing,
		Content: a.Content, Deadline: timePtr(a.Expires)})
}

// cannot says why a person's decision would not count for an approval, or "".
func (x *step) cannot(a *Approval, who string, roles []string) string {
	return x.refusal(a, who, roles, x.authorsKnown())
}

// refusal is cannot, where known tells whether it is known who wrote the change.
func (x *step) refusal(a *Approval, who string, roles []string, known bool) string {
	_, why := x.refused(a, who, roles, known)
	return why
}

// refused is refusal with a word for the reason.
func (x *step) refused(a *Approval, who string, roles []string, known bool) (code, why string) {
	if !x.mayApprove(a, roles) {
		return events.CannotPermission, deniedText(who, roles, "approve runs of "+x.s.Workflow)
	}
	spec := x.spec(a)
	if spec == nil {
		return "", ""
	}
	for _, ex := range spec.Exclude {
		switch {
		case ex == "authors" && !known:
			return events.CannotAuthors, x.whyNoAuthors() + ", and authors cannot approve their own change"
		case ex == "authors" && slices.Contains(x.authors(), x.eyes(who)):
			return events.CannotAuthor, fmt.Sprintf("%s is an author of this change%s", who, bracketed(x.s.AuthorsOf))
		case ex == "starter" && x.eyes(who) == x.s.starter() && !keptVote(a, who):
			return events.CannotStarter, fmt.Sprintf("%s started this run", who)
		case x.eyes(x.nameOf(ex)) == x.eyes(who):
			return events.CannotExcluded, fmt.Sprintf("the workflow excludes %s from this approval", who)
		}
	}
	if spec.Rule == nil && len(x.environmentRules(a.Envs)) == 0 {
		if why = x.noSeat(spec, who, roles); why != "" {
			return events.CannotRole, why
		}
	}
	return "", ""
}

// keptVote reports whether a person's last vote is one that a restart took over.
// Requesting the restart does not void it.
func keptVote(a *Approval, who string) bool {
	vote, _ := lastWord(a.Said, who)
	return vote.Kept && vote.Lapsed == ""
}

// noSeat says that a holder of roles can fill no seat of a quorum, or "".
func (x *step) noSeat(spec *workflows.Approval, who string, roles []string) string {
	if spec == nil || len(spec.Quorum) == 0 || slices.ContainsFunc(spec.Quorum, func(q *workflows.Seat) bool { return slices.Contains(roles, q.Role) }) {
		return ""
	}
	return fmt.Sprintf("%s has %s, but approvers need the role %s", who, heldRolesText(roles), quorumRoles(spec.Quorum))
}

// mayApprove reports whether holders of roles may decide on an approval.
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

// spec is the approval's definition; nil for one that an environment asks for.
func (x *step) spec(a *Approval) *workflows.Approval {
	if a.Step > 0 {
		return x.specOfStep(a)
	}
	if st := x.d.Workflow.Spec.States[a.State]; st != nil && !a.Implicit {
		return st.Approval
	}
	return nil
}

// lacking tells in words what an approval lacks of the workflow's own quorum
// and rule.
func (x *step) lacking(a *Approval) (missing []string) {
	spec := x.spec(a)
	if spec == nil || x.automatic(a) {
		return nil
	}
	yes := inForce(a.Said, events.Approve, x.now)
	for i, empty := range seated(spec.Quorum, yes) {
		if empty > 0 {
			missing = append(missing, render.MissingApprovals(events.SeatView{Role: spec.Quorum[i].Role, Count: spec.Quorum[i].Count, Taken: spec.Quorum[i].Count - empty}))
		}
	}
	if spec.Rule != nil {
		ok, err := x.rule(spec.Rule, approvalPath(a, "rule"), x.approvalScope(a))
		if err != nil {
			missing = append(missing, "the approval rule cannot be evaluated"+x.because(err))
		} else if !ok {
			missing = append(missing, x.message(spec.Message, x.approvalScope(a), "needs "+spec.Rule.Source))
		}
	}
	if len(spec.Quorum) == 0 && spec.Rule == nil && len(x.environmentRules(a.Envs)) == 0 && len(yes) == 0 {
		missing = append(missing, "needs 1 approval")
	}
	if last := len(missing) - 1; last >= 0 && spec.Rule == nil {
		missing[last] += bracketed(x.message(spec.Message, x.approvalScope(a), ""))
	}
	return missing
}

// assess tells whether an approval is complete, and in words what is missing.
func (x *step) assess(a *Approval) (complete bool, missing []string) {
	missing = x.lacking(a)
	for _, r := range x.environmentRules(a.Envs) {
		said := slices.Concat(x.approvalsFor(r.env), a.Said)
		if ok, why := x.environmentRule(r, said); !ok {
			missing = append(missing, a.qualify(why, r.name))
		}
	}
	for _, d := range inForce(a.Said, events.RequestChanges, x.now) {
		missing = append(missing, cmp.Or(prefixed(d.User+" requested changes: ", d.Comment), d.User+" requested changes"))
	}
	if err := x.rejectError; err != nil && x.spec(a) != nil {
		missing = append(missing, "the reject rule cannot be evaluated"+x.because(err))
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

func prefixed(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

func bracketed(s string) string {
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

// automatic reports whether the workflow's own quorum and rule are not needed.
// A condition that errs asks people.
func (x *step) automatic(a *Approval) bool {
	spec := x.spec(a)
	if spec == nil || spec.Auto == nil {
		return false
	}
	ok, err := x.rule(spec.Auto, approvalPath(a, "auto"), x.approvalScope(a))
	return ok && err == nil
}

// rejected tells whether what people said ends the approval, and whose word it is.
func (x *step) rejected(a *Approval) (Decision, bool) {
	no := inForce(a.Said, events.Reject, x.now)
	x.rejectError = nil
	if len(no) == 0 {
		return Decision{}, false
	}
	if spec := x.spec(a); spec != nil && spec.Reject != nil {
		ok, err := x.rule(spec.Reject, approvalPath(a, "reject"), x.approvalScope(a))
		x.rejectError = err
		return no[len(no)-1], ok && err == nil
	}
	return no[0], true
}

// missing tells in words what an approval still needs; it decides nothing.
func (x *step) missing(a *Approval) []string {
	defer func(mute bool) { x.mute = mute }(x.mute)
	x.mute = true
	x.rejected(a)
	_, missing := x.assess(a)
	return missing
}

// approvalsFor gives the words in force of approvals that this run was given
// for an environment, as long as what they approved is still what would be
// deployed.
func (x *step) approvalsFor(env string) []Decision {
	var said []Decision
	for _, a := range x.s.Given {
		if !slices.Contains(a.Envs, env) {
			continue
		}
		if content, _ := x.content(a); content == a.Content {
			a = x.today(a)
			said = slices.Concat(said, inForce(a.Said, events.Approve, x.now), inForce(a.Said, events.Reject, x.now))
		}
	}
	for i := range said {
		said[i].For = nil // it has counted; who left it to them is not among these
	}
	return said
}

// people is the scope of rules about people.
func (x *step) people(said []Decision) map[string]any {
	list := func(decision string) []any {
		out := []any{}
		for _, d := range inForce(said, decision, x.now) {
			out = append(out, map[string]any{"user": d.User, "roles": workflows.Normal(append([]string{}, d.Roles...)),
				"comment": d.Comment, "at": at(d.At), "via": d.Via})
		}
		return out
	}
	return map[string]any{"approvals": list(events.Approve), "rejections": list(events.Reject)}
}

// approvalOutcome tells whether the open approval is over.
func (x *step) approvalOutcome() (string, *events.TaskError, bool) {
	a := x.s.Open
	if a == nil {
		return "", nil, false
	}
	if a.Expires > 0 && a.Expires <= x.now {
		x.closeApproval(events.Expired, "")
		return events.Expired, &events.TaskError{Code: "expired", Message: "the approval request expired"}, true
	}
	if env := x.lost(a); env != "" {
		err := x.noEnvironmentError(env)
		x.closeApproval(events.Failed, err.Message)
		return events.Failed, err, true
	}
	x.refresh(a)
	for _, env := range a.Envs {
		x.askSources(env)
	}
	if no, over := x.rejected(a); over {
		x.closeApproval(events.Rejected, "")
		text := no.User + " rejected the change"
		if no.Comment != "" {
			text += ": " + no.Comment
		}
		return events.Rejected, &events.TaskError{Code: "rejected", Message: text}, true
	}
	if complete, _ := x.assess(a); !complete {
		return "", nil, false
	}
	reason := ""
	if len(inForce(a.Said, events.Approve, x.now)) == 0 {
		reason = "no approval is needed"
		if spec := x.spec(a); spec != nil && spec.Auto != nil {
			reason += ": " + spec.Auto.Source
		}
	}
	x.keepGiven(a)
	x.closeApproval(events.Succeeded, reason)
	return events.Succeeded, nil, true
}

// keepGiven keeps an approval that was given. Of a state in which a run is
// again and again the oldest ones are dropped: they are in the records.
func (x *step) keepGiven(a *Approval) {
	a.Again = false
	x.s.Given = append(x.s.Given, a)
	same := func(o *Approval) bool { return o.State == a.State && o.Implicit == a.Implicit }
	n := 0
	for _, o := range x.s.Given {
		if same(o) {
			n++
		}
	}
	if n > maxGiven {
		i := slices.IndexFunc(x.s.Given, same)
		x.s.Given = slices.Delete(x.s.Given, i, i+1)
	}
}

// lost names an environment that an approval of the workflow is for and that
// there is not any more, or "".
func (x *step) lost(a *Approval) string {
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
		x.unsend(a.key(), "the approval is no longer open")
		x.emit(events.ApprovalClosed, events.Happening{State: a.State, Visit: a.Visit, Outcome: outcome, Reason: reason, Environments: a.About()})
	}
}

// content is the digest of what an approval approves: the definition, the
// place, the values that are bound or that its rule reads, and the artifacts
// that would be deployed. bound has those values in short, by their paths.
func (x *step) content(a *Approval) (digest string, bound map[string]string) {
	binds, artifacts := record.Values{}, record.Values{}
	bound = map[string]string{}
	spec := x.spec(a)
	if st := x.d.Workflow.Spec.States[a.State]; st != nil && a.Step == 0 {
		spec = st.Approval
	}
	if spec != nil {
		for _, path := range spec.Binds {
			cut := x.read(x.guardScope(a), [][]string{strings.Split(path, ".")})
			binds[path] = map[string]any(cut)
			flatten(bound, "", map[string]any(cut))
		}
		if r := spec.Rule; r != nil {
			cut := record.Cut(x.changeable(a), r.Program.Refs())
			binds["rule"] = map[string]any(cut)
			flatten(bound, "", map[string]any(cut))
		}
	}
	for _, env := range a.Envs {
		goes := x.artifactsFor(env)
		artifacts[env] = workflows.Normal(digestsOf(goes))
		if key := x.boundFlagKey(env); key != "" {
			bound[key] = x.releaseSteps(env)
			continue
		}
		bound["what goes to "+env] = artifactsText(goes)
	}
	of := record.Values{"run": x.s.ID, "definition": x.s.Def, "state": a.State, "visit": int64(a.Visit), "binds": binds, "artifacts": artifacts}
	if t := x.asking(); a.Step > 0 && t != nil && len(t.Named) > 0 {
		of["named"] = texts(t.Named)
	}
	if a.Step > 0 {
		of["step"], of["of"], artifacts[a.Env] = int64(a.Step), a.Of, x.rolledOut(a)
		if key := x.boundFlagKey(a.Env); key != "" {
			bound[key] = x.releaseSteps(a.Env)
		} else {
			bound["what goes to "+a.Env] = shortText(x.rolledOut(a))
		}
	}
	return digestOf(of), bound
}
