package run

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Original is a deployment as the records of its run describe it.
type Original struct {
	Task    *events.Task // the task that performed the deployment
	State   *State       // the run's state when the task was published
	Parents []*State     // the states of the run's parents at that time, nearest first
}

// PrepareRedeploy completes r from the original deployment and returns the start of
// the new run, without its ID and secret inputs. It also returns the names of the
// secret inputs that the deployment reads. d are the definitions of the original run.
func PrepareRedeploy(d Definitions, o Original, r record.Redeploy) (start record.Start, secrets []string, err error) {
	s, w := o.State, d.Workflow
	if d.original != nil {
		w = d.original
	}
	inherited := State{Values: maps.Clone(s.Values), Reads: s.Reads, Authors: s.Authors, AuthorsSet: s.AuthorsSet, AuthorsOf: s.AuthorsOf, Unsaid: s.Unsaid, Opener: s.Opener, Declared: s.Declared,
		People: maps.Clone(s.People), Groups: maps.Clone(s.Groups), Subject: s.Subject, Source: s.Source, Built: maps.Clone(s.Built), Ancestry: s.Ancestry, Attested: s.Attested, Signatures: s.Signatures,
		Collected: s.Collected}
	given := s.Given
	if earlier := s.Redeploy; earlier != nil {
		r.Path, r.With, r.Guards = earlier.Path, earlier.With, earlier.Guards
	} else {
		r.Path = o.Task.State
		if t := s.taskByID(o.Task.ID); t != nil {
			r.Path = t.definitionPath()
			if as := (&step{d: d}).memberVariable(r.Path); as != "" {
				setEntry(&inherited.Values, as, memberValue(t.Member, t.Object))
			}
		}
		given = findGuards(d, o, &r)
	}
	body := originalBody(w, r.Path)
	if body == nil {
		return start, nil, errors.New("its workflow has no deployment at " + r.Path)
	}
	for name, data := range body.Doing().With {
		value, ok := o.Task.With[name]
		if s.Redeploy == nil && ok && isDeploySetting(name) && !isReevaluated(w, name, data) {
			setEntry(&r.With, name, value)
		}
	}
	for _, a := range r.Artifacts { // rules read the source of a promoted artifact, too
		if a.Source.Located && inherited.Built[events.ArtifactDigest(a.Ref)].Commit == "" {
			setEntry(&inherited.Built, events.ArtifactDigest(a.Ref), a.Source)
		}
	}
	if r.Kind == events.KindRestart {
		inherited.Given = applicableApprovals(given, r.Environment)
		for _, p := range o.Parents {
			inherited.People, inherited.Groups = mergeMissing(inherited.People, p.People), mergeMissing(inherited.Groups, p.Groups)
		}
	}
	start = record.Start{Workflow: s.Workflow, Catalog: s.Catalog, Inputs: maps.Clone(s.Inputs), Redeploy: &r}
	x := &step{d: Definitions{Workflow: w}, s: s}
	for name := range x.secretMasks() {
		start.Inputs[name] = ""
	}
	start.Inherited, err = json.Marshal(&inherited)
	return start, x.secretsReadBy(body.Doing().With), err
}

// mergeMissing adds the entries of from that m lacks.
func mergeMissing(m, from map[string][]string) map[string][]string {
	for key, value := range from {
		if m[key] == nil {
			setEntry(&m, key, value)
		}
	}
	return m
}

// findGuards sets r.Guards to the approvals that a rollback must repeat: those that
// the original run and its parents received for this environment or for no specific
// environment. If there are none, it uses the last approval that the run passed. It
// returns the original approvals, keyed by the state names of the derived workflow.
func findGuards(d Definitions, o Original, r *record.Redeploy) (given []*Approval) {
	type owned struct {
		*Approval
		owner *State
	}
	var guards, others []owned
	for _, s := range slices.Backward(slices.Concat([]*State{o.State}, o.Parents)) {
		for _, a := range s.Given {
			switch {
			case a.Step > 0:
			case a.Implicit && slices.Contains(a.Envs, r.Environment):
				given = append(given, a)
			case a.Implicit:
			case len(a.Envs) == 0 || slices.Contains(a.Envs, r.Environment):
				guards = slices.DeleteFunc(guards, func(g owned) bool { return g.owner == s && g.State == a.State }) // keep only the latest visit of each approval state
				guards = append(guards, owned{a, s})
			default:
				others = []owned{{a, s}}
			}
		}
	}
	if len(guards)+len(given) == 0 {
		guards = others
	}
	for _, g := range guards {
		guard := record.Guard{Workflow: g.owner.Workflow, State: g.State}
		if g.owner != o.State {
			guard.Scope = parentScope(d, g.owner)
		}
		r.Guards = append(r.Guards, guard)
	}
	for i, name := range redeployStates(r)[:len(guards)] {
		a := guards[i].clone()
		a.State, a.Envs = name, nil
		given = append(given, a)
	}
	return given
}

// parentScope returns the inputs and outputs of a parent run.
func parentScope(d Definitions, s *State) record.Values {
	scope := record.Values{"inputs": orEmptyMap(s.Inputs)}
	if d.Pinned != nil && d.Pinned.Workflows[s.Workflow] != nil {
		for name := range d.Pinned.Workflows[s.Workflow].Spec.States {
			scope[name] = map[string]any{}
		}
	}
	maps.Copy(scope, s.Values)
	for state, values := range s.Collected {
		scope[state] = map[string]any(values)
	}
	if len(s.Reads) > 0 {
		scope[workflows.DeployedScope] = (&step{s: s}).deployedScope()
	}
	return scope
}

// applicableApprovals returns the completed approvals that apply to an environment,
// newest first.
func applicableApprovals(given []*Approval, env string) (standing []*Approval) {
	for _, a := range slices.Backward(given) {
		if a.Step == 0 && !a.Stale && (len(a.Envs) == 0 || slices.Contains(a.Envs, env)) {
			standing = append(standing, a)
		}
	}
	return standing
}

// PreviewRedeploy adds to a plan the blockers and approvals that the run started by
// in would wait for. It returns the response that the start would get, and has no
// other side effects.
func PreviewRedeploy(d Definitions, in record.Input, now int64, plan *events.RollbackPlan) record.Answer {
	t := Step(d, nil, 1, in, now)
	if !t.Record {
		return t.Answer
	}
	r := t.State.Redeploy
	x := &step{ctx: context.Background(), d: d.For(t.State), s: t.State.clone(), now: now, dryRun: true, forQuery: true}
	plan.Expedited = r.Expedited
	for _, missing := range x.failingRules(r.Environment, false) {
		plan.Blockers = append(plan.Blockers, "A rule does not pass: "+strings.TrimSuffix(missing, ".")+".")
	}
	if task := x.s.taskByPath(redeployStates(r)[len(r.Guards)]); task != nil && task.Status == taskPoolDenied {
		plan.Blockers = append(plan.Blockers, "No worker may deploy it: "+x.poolDeniedReason(task)+".")
	}
	if !r.Expedited {
		plan.Approvals = x.pendingApprovals()
	}
	previewOverride(d, t.State, in, now, plan)
	return t.Answer
}

// previewOverride adds to a plan what an emergency override by the sender of start
// would do to the new run s.
func previewOverride(d Definitions, s *State, start record.Input, now int64, plan *events.RollbackPlan) {
	in := start
	in.ID, in.Kind, in.Start = "override", record.InBreakGlass, nil
	in.Glass = &events.BreakGlass{Run: s.ID, Environment: s.Redeploy.Environment, Reason: "preview"}
	t := Step(d, s, 2, in, now)
	if plan.MayOverride = t.Answer.Status == events.StatusApplied; !plan.MayOverride || plan.Expedited {
		return
	}
	pendingIn := func(s *State) []events.PlannedApproval {
		return (&step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: now, dryRun: true, forQuery: true}).pendingApprovals()
	}
	if plan.ApprovalsDespiteOverride = pendingIn(t.State); t.State.Open == nil {
		return
	}
	in.ID, in.Kind, in.Glass = "approve", record.InDecide, nil
	in.Decide = &events.Decide{Run: s.ID, Decision: events.Approve, Content: t.State.Open.Content}
	t = Step(d, t.State, 3, in, now)
	plan.OwnApprovalSuffices = t.Answer.Status == events.StatusApplied && len(pendingIn(t.State)) == 0
}

// pendingApprovals returns the approvals that a new rollback or restart will request.
func (x *step) pendingApprovals() (pending []events.PlannedApproval) {
	r, covered := x.s.Redeploy, false
	add := func(a *Approval) {
		if x.s.Open != nil && x.s.Open.State == a.State {
			a = x.s.Open
		} else {
			x.inheritVotes(a)
		}
		if missing := x.unmetRequirements(a); len(missing) > 0 {
			var reason events.WaitReason
			x.addEligibleApprovers(a, &reason)
			pending = append(pending, events.PlannedApproval{State: a.State, Missing: missing, Can: reason.Can, People: reason.People})
		}
	}
	names := redeployStates(r)
	for _, name := range names[:len(r.Guards)] {
		envs := x.stableEnvNames(x.d.Workflow.Spec.States[name].Approval.Environments...)
		covered = covered || len(envs) > 0
		if !slices.ContainsFunc(x.s.Given, func(a *Approval) bool { return a.State == name }) {
			add(&Approval{State: name, Visit: 1, Envs: envs})
		}
	}
	if !covered && len(x.failingRules(r.Environment, true)) > 0 {
		add(&Approval{State: names[len(r.Guards)], Visit: 1, Implicit: true, Envs: []string{r.Environment}})
	}
	return pending
}
