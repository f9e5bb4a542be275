package run

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// A rollback or restart is a new run with the definitions of the run that made the
// original deployment. It executes a workflow that is derived from them: the
// approvals that guarded the deployment, the deployment itself, and a final state.

// For returns the definitions to use for a run. For a rollback or restart, their
// workflow is the derived one. Environments that inputs select are replaced by names.
func (d Definitions) For(s *State) Definitions {
	if s == nil {
		return d
	}
	if s.Redeploy == nil {
		d.Workflow = d.Workflow.BindEnvironments(s.Inputs)
	}
	return d.forRedeploy(s.Redeploy)
}

func (d Definitions) forRedeploy(r *record.Redeploy) Definitions {
	if r == nil || d.original != nil || d.Workflow == nil {
		return d
	}
	w := &workflows.Workflow{Metadata: d.Workflow.Metadata, Origin: d.Workflow.Origin, Reads: d.Workflow.Reads}
	w.Spec = workflows.WorkflowSpec{Inputs: d.Workflow.Spec.Inputs, States: map[string]*workflows.State{}}
	for _, rule := range d.Workflow.Spec.Notify { // drop the rule's template, whose text would announce a release
		w.Spec.Notify = append(w.Spec.Notify, &workflows.NotifyRule{When: rule.When, Channel: rule.Channel})
	}
	names, next := redeployStates(r), &w.Spec.Initial
	for i, name := range names {
		st := &workflows.State{Name: name, Index: i}
		switch i - len(r.Guards) {
		case 0:
			st.Body = d.redeployBody(r)
		case 1:
			st.Final = events.Succeeded
		default:
			st.Approval = d.guardApproval(r.Guards[i], r.Environment)
		}
		w.Spec.States[name], *next, next = st, name, &st.Next
	}
	d.original, d.Workflow = d.Workflow, w
	return d
}

// redeployStates returns the names of the derived states in order: one for each
// guard, the deployment, and the final state. They keep their original names where possible.
func redeployStates(r *record.Redeploy) []string {
	deploy, _, _ := strings.Cut(r.Path, ".")
	names := []string{deploy}
	unique := func(name string) string {
		for n, base := 2, name; slices.Contains(names, name); n++ {
			name = fmt.Sprint(base, n)
		}
		return name
	}
	for i, g := range r.Guards {
		names = slices.Insert(names, i, unique(g.State))
	}
	if r.Kind == events.KindRestart {
		return append(names, unique("restarted"))
	}
	return append(names, unique("restored"))
}

// originalBody returns the body of a deployment's task in the original workflow, or
// nil.
func originalBody(w *workflows.Workflow, path string) *workflows.Body {
	x := &step{d: Definitions{Workflow: w}}
	return x.workOf(&Task{Path: path, Closing: x.bodyAt(path) == nil}).body
}

// redeployBody returns the original deployment with the recorded artifacts and
// settings, and without its steps and analysis.
func (d Definitions) redeployBody(r *record.Redeploy) workflows.Body {
	var a workflows.Activity
	if b := originalBody(d.Workflow, r.Path); b != nil {
		a = *b.Doing()
	}
	state, member, _ := strings.Cut(r.Path, ".")
	if st := d.Workflow.Spec.States[state]; st != nil && st.ForEach != nil {
		a.Pool = st.ForEach.PoolOf(member)
	}
	deploy := &workflows.Deploy{Environment: r.Environment, Strategy: r.Strategy, With: map[string]*workflows.Data{}}
	for name, data := range a.With {
		if isReevaluated(d.Workflow, name, data) {
			deploy.With[name] = data
		}
	}
	for name, value := range r.With {
		deploy.With[name] = &workflows.Data{Value: value}
	}
	for _, artifact := range r.Artifacts {
		if artifact.Name == "" {
			deploy.Artifact = &workflows.Data{Value: artifact.Ref}
		} else {
			setEntry(&deploy.Artifacts, artifact.Name, &workflows.Data{Value: artifact.Ref})
		}
	}
	if r.Strategy == "canary" {
		deploy.Steps = []*workflows.Step{{Weight: 100}}
	}
	a.Task, a.With, a.Environment, a.EnvironmentChoices, a.Undo = "", nil, "", nil, nil
	return workflows.Body{Activity: a, Deploy: deploy}
}

// isReevaluated reports whether a setting is evaluated again rather than reused,
// because it reads the environment or a secret input.
func isReevaluated(w *workflows.Workflow, name string, d *workflows.Data) bool {
	return isDeploySetting(name) && slices.ContainsFunc(d.Refs(), func(ref []string) bool { return ref[0] == "env" || readsSecret(w, ref) })
}

// guardApproval returns the definition of an approval that the original deployment
// required, limited to one environment. If the original definition is not available,
// only an administrator can approve.
func (d Definitions) guardApproval(g record.Guard, env string) *workflows.Approval {
	w := d.Workflow
	if g.Workflow != w.Metadata.Name {
		w = nil
		if d.Pinned != nil {
			w = d.Pinned.Workflows[g.Workflow]
		}
	}
	if w == nil || w.Spec.States[g.State] == nil || w.Spec.States[g.State].Approval == nil {
		return &workflows.Approval{Quorum: []*workflows.Seat{{Role: workflows.AdministratorR, Count: 1}}}
	}
	a := *w.Spec.States[g.State].Approval
	a.Inputs = nil // the original deployment is restored, with the values that it had
	if len(a.Environments) > 0 {
		a.Environments = []string{env}
	}
	return &a
}

// guardScope returns the inputs and outputs that an approval of a parent run reads.
func (x *step) guardScope(a *Approval) map[string]any {
	r := x.s.Redeploy
	if r == nil {
		return nil
	}
	if i := slices.Index(redeployStates(r), a.State); i >= 0 && i < len(r.Guards) {
		return r.Guards[i].Scope
	}
	return nil
}

// approvalScope returns what the expressions of an approval read besides the run.
func (x *step) approvalScope(a *Approval) map[string]any {
	scope := x.votesScope(a.Said)
	maps.Copy(scope, x.guardScope(a))
	return scope
}

// startRedeploy makes the new run a rollback or restart, and returns its first state.
func (x *step) startRedeploy(start *record.Start) (initial string, err error) {
	var from State
	if err := json.Unmarshal(start.Inherited, &from); err != nil {
		return "", fmt.Errorf("cannot read the state of the original run: %w", err)
	}
	s, r := x.s, new(*start.Redeploy)
	s.Redeploy, s.Values, s.Reads, s.KeptVotes = r, from.Values, from.Reads, from.Given
	s.Authors, s.AuthorsSet, s.AuthorsOf, s.Unsaid, s.People, s.Groups = from.Authors, from.AuthorsSet, from.AuthorsOf, from.Unsaid, from.People, from.Groups
	s.Opener, s.Declared, s.Collected = from.Opener, from.Declared, from.Collected
	s.Subject, s.Source, s.Built, s.Ancestry, s.Attested = from.Subject, from.Source, from.Built, from.Ancestry, from.Attested
	s.Signatures = from.Signatures
	if err := x.checkRollbackAllowed(); err != nil {
		return "", fmt.Errorf("%s", err.Message)
	}
	if r.Kind == events.KindRollback && r.Previous {
		r.Roles = x.expeditingRoles(x.senderRoles())
	}
	if r.Expedited = len(r.Roles) > 0; r.Expedited {
		x.recordSenderGroups()
		return redeployStates(r)[len(r.Guards)], nil
	}
	return x.d.Workflow.Spec.Initial, nil
}

// expeditingRoles returns the subset of roles that may roll back without approval.
func (x *step) expeditingRoles(roles []string) (expediting []string) {
	for _, role := range x.rollbackRules().Roles {
		if slices.Contains(roles, role) {
			expediting = append(expediting, role)
		}
	}
	return expediting
}

// checkExpedited returns an error if the requester of an expedited rollback lost the
// required role while the rollback was waiting. As with a vote, the permission ends
// when the role does.
func (x *step) checkExpedited() *events.TaskError {
	r, who := x.s.Redeploy, x.s.RequestedBy
	held := append(slices.Clip(x.d.Now.RolesOf(who, x.s.Groups[who]...)), workflows.AdministratorR)
	if !r.Expedited || slices.ContainsFunc(x.expeditingRoles(held), func(role string) bool { return slices.Contains(r.Roles, role) }) {
		return nil
	}
	return &events.TaskError{Code: events.CodeDenied, Message: fmt.Sprintf("%s may no longer roll back %s without approval. Request the rollback again", who, x.d.Now.Called(r.Environment))}
}

// leaveLockQueue withdraws the lock request of a rollback or restart that ends
// without the lock. The request would otherwise still cancel a canary.
func (x *step) leaveLockQueue() {
	if r := x.s.Redeploy; r != nil && x.s.Grants[r.Environment] == 0 && x.s.Outcome != events.Succeeded {
		x.send(record.Environment, r.Environment, record.Input{Kind: record.InEnvRelease, Release: &record.EnvRelease{Run: x.s.ID}})
	}
}

// rollbackRules returns the rollback settings of the environment that the run redeploys.
func (x *step) rollbackRules() workflows.Rollback {
	if e := x.d.Now.Environment(x.s.Redeploy.Environment); e != nil && e.Spec.Rollback != nil {
		return *e.Spec.Rollback
	}
	return workflows.Rollback{}
}

func (x *step) checkRollbackAllowed() *events.TaskError {
	if reason := RollbackDisabled(x.d.Now.Environment(x.s.Redeploy.Environment)); reason != "" {
		return &events.TaskError{Code: events.CodeNoRollback, Message: reason}
	}
	return nil
}

// RollbackDisabled explains why an environment allows no rollback or restart, or returns "".
func RollbackDisabled(e *workflows.Environment) string {
	if e == nil || e.Spec.Rollback == nil || !e.Spec.Rollback.Disabled {
		return ""
	}
	return fmt.Sprintf("%s does not allow rollbacks or restarts. %s", e.Metadata.Name, cmp.Or(e.Spec.Rollback.Reason, "Revert the change and deploy a new version"))
}

func (x *step) redeployTitle() string {
	r := x.s.Redeploy
	env := x.d.Now.Called(r.Environment)
	if r.Kind == events.KindRestart || len(r.Artifacts) == 0 {
		return "Restart " + env
	}
	var names []string
	for _, a := range r.Artifacts {
		names = append(names, a.Name)
	}
	if len(names) > 1 {
		return fmt.Sprintf("Roll back %s in %s", artifactsText(names), env)
	}
	return fmt.Sprintf("Roll back %s to %s", env, shortVersion(cmp.Or(r.Artifacts[0].Source.Commit, r.Artifacts[0].Ref)))
}

// recordExpedited records an expedited rollback for review, like break-glass access.
func (x *step) recordExpedited() {
	if !x.isExpedited() {
		return
	}
	r := x.s.Redeploy
	reason := "expedited rollback" + prefixIfSet(": ", r.Reason)
	x.recordOverride(r.Environment, reason, x.rollbackRules().ReviewWithin)
}

func (x *step) isExpedited() bool { return x.s.Redeploy != nil && x.s.Redeploy.Expedited }

// lockPriority returns the queue priority of a rollback or restart, and nil for
// other runs.
func (x *step) lockPriority() *record.Priority {
	r := x.s.Redeploy
	if r == nil {
		return nil
	}
	return &record.Priority{Preempt: r.Kind == events.KindRollback, SkipWindows: r.Expedited, Hold: r.Hold, By: x.s.starter()}
}

// checkRedeploy returns an error if a rollback or restart is no longer valid when it
// gets the lock.
func (x *step) checkRedeploy(versions *record.Versions) *events.TaskError {
	r := x.s.Redeploy
	if r == nil {
		return nil
	}
	if err := cmp.Or(x.checkRollbackAllowed(), x.checkExpedited()); err != nil || x.s.Retried {
		return err
	}
	env := x.d.Now.Called(r.Environment)
	stillLive := slices.ContainsFunc(versions.Live, func(l record.LiveArtifact) bool { return l.Deployment == r.Current })
	if r.Kind == events.KindRestart && !stillLive && (r.Current != "" || len(versions.Live) > 0) {
		return &events.TaskError{Code: events.CodeVersionChanged, Message: fmt.Sprintf("%s changed while the restart waited. Request it again if it is still needed", env)}
	}
	for _, back := range versions.RolledBack {
		restores := slices.ContainsFunc(r.Artifacts, func(a record.Artifact) bool { return back.Matches(a.Ref, r.Settings) })
		if restores && r.Previous {
			return &events.TaskError{Code: events.CodeVersionChanged, Message: fmt.Sprintf("run %s rolled this version back in %s while the rollback waited. Request it again if it is still needed", back.By, env)}
		}
	}
	return nil
}

// inheritVotes copies the votes that were cast for the live deployment into an
// approval of a restart, and revokes those that no longer count.
func (x *step) inheritVotes(a *Approval) {
	i := slices.IndexFunc(x.s.KeptVotes, func(k *Approval) bool { return k.Implicit == a.Implicit && (a.Implicit || k.State == a.State) })
	if i < 0 {
		return
	}
	for _, d := range x.s.KeptVotes[i].clone().Said {
		d.Content, d.Kept = a.Content, true
		a.Said = append(a.Said, d)
	}
	x.s.KeptVotes = slices.Delete(slices.Clone(x.s.KeptVotes), i, i+1)
	x.revokeIneligibleVotes(a)
}

// resetRedeploy makes a retried rollback or restart an ordinary one, which is
// subject to approvals, windows and holds.
func (x *step) resetRedeploy() {
	if x.s.Redeploy != nil {
		x.s.Redeploy = new(*x.s.Redeploy)
		x.s.Redeploy.Expedited, x.s.Redeploy.Current, x.s.KeptVotes = false, "", nil
	}
}
