package engine

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// fakePlanner plays the worker of a target whose plan depends on the task and on drift.
type fakePlanner struct {
	drift             int
	live              string
	planned, deployed []*events.Task
}

func (f *fakePlanner) digest(task *events.Task) string {
	with := maps.Clone(task.With)
	maps.DeleteFunc(with, func(name string, _ any) bool { return name == "plan" || name == "step" || name == "weight" })
	return fmt.Sprintf("sha256:%x", sha256.Sum256(fmt.Append(nil, f.drift, f.live, with, task.Environment.Secrets)))
}

func (f *fakePlanner) result(task *events.Task) *events.Result {
	switch digest, takesPlan := task.With["plan"]; {
	case task.Kind == "plan":
		f.planned = append(f.planned, task)
		return &events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"digest": f.digest(task), "created": 0, "updated": 1, "deleted": 1, "omitted": 0,
			"changes": []events.PlannedChange{{Action: "delete", Object: "ConfigMap shop/legacy"},
				{Action: "update", Object: "Deployment shop/web", Diff: strings.Repeat("+ a line that makes the output large\n", 100)}}}}
	case takesPlan && digest != f.digest(task):
		return &events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "plan_changed", Message: "the plan has changed"}, Facts: map[string]any{"undone": true}}
	case task.Kind == "deploy":
		f.live, f.deployed = task.With["artifact"].(string), append(f.deployed, task)
	}
	return nil
}

const (
	planState         = "plan: {task: plan, environment: production, with: {artifact: '${{ build.digest }}', strategy: rolling, instances: 2}, next: %s, onFail: stopped}"
	planApprovalState = "approve: {approval: {quorum: [{role: managers, count: 1}], binds: [plan.digest]}, next: production, onFail: stopped}"
	plannedState      = "production: {deploy: {environment: production, strategy: rolling, artifact: '${{ build.digest }}', with: {instances: 2, plan: '${{ plan.digest }}'}}, next: %s, onFail: stopped}"
	requireApproval   = "require: [{name: approved, expression: 'size(approvals) >= 1'}]"
)

func planEnvironment(spec string) string {
	return "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\nspec:\n  target: {kubernetes: {namespace: shop, path: manifests}}\n  " + spec
}

func newPlanHarness(t *testing.T, definitions ...string) (*deployHarness, *fakePlanner) {
	t.Parallel()
	s, target := newDeployHarness(t, definitions...), &fakePlanner{}
	s.overrideResult = target.result
	return s, target
}

func (s *deployHarness) shownPlans(id string) []events.PlanView {
	s.t.Helper()
	why := s.explainRun(id)
	for _, w := range why.Waiting {
		if w.What == events.WaitApproval {
			return w.Plans
		}
	}
	s.t.Fatalf("run %s is not waiting for approval: %s %v", id, why.Short, why.Ended)
	return nil
}

// wantPlanShown returns the digest of the only plan that a run's approval shows.
func (s *deployHarness) wantPlanShown(id string) string {
	s.t.Helper()
	plans := s.shownPlans(id)
	if len(plans) != 1 || len(plans[0].Changes) != 2 {
		s.t.Fatalf("the approval shows %+v, want one plan with two changes", plans)
	}
	if p := plans[0]; p.Environment != "production" || p.Deleted != 1 || p.Updated != 1 || p.Changes[0].Object != "ConfigMap shop/legacy" || p.Changes[1].Diff == "" {
		s.t.Errorf("the approval shows %+v", p)
	}
	return plans[0].Digest
}

func TestPlan_IsShownAndDeployedButNotRolledBack(t *testing.T) {
	s, target := newPlanHarness(t, planEnvironment(""), workflowDoc("shop", "", fmt.Sprintf(planState, "approve"), planApprovalState, fmt.Sprintf(plannedState, "done")))
	for i, version := range []string{"v1", "v2"} {
		id := s.startRelease("shop", version)
		digest := s.wantPlanShown(id)
		s.approve("li", id)
		if s.wantRun(id, events.Succeeded, ""); target.deployed[i].With["plan"] != digest {
			t.Errorf("deployed the plan %q, want %q", target.deployed[i].With["plan"], digest)
		}
	}
	rollback := s.rollBack("ana", productionRollback).Run.ID
	if plans := s.shownPlans(rollback); len(plans) > 0 {
		t.Errorf("the rollback shows the plan of the original deployment: %+v", plans)
	}
	s.approve("li", rollback)
	s.wantRun(rollback, events.Succeeded, "")
	s.wantRun(s.restart("ana", "production").Run.ID, events.Succeeded, "")
	for _, r := range target.deployed[2:] {
		if r.With["plan"] != nil || fmt.Sprint(r.With["instances"]) != "2" || r.With["artifact"] != s.digestOf("v1") {
			t.Errorf("the %s got %+v", r.Redeploy, r)
		}
	}
	s.verifyRecords()
}

func TestPlan_ChangedPlanNeedsNewVotes(t *testing.T) {
	s, target := newPlanHarness(t, planEnvironment(requireApproval), workflowDoc("shop", "", fmt.Sprintf(planState, "production"), fmt.Sprintf(plannedState, "smoke"), commandState("smoke", "production", "done")))
	id := s.startRelease("shop", "v1")
	first, content := s.wantPlanShown(id), s.runState(id).Open.Content
	target.drift++
	s.approve("li", id)
	s.wantRun(id, events.Failed, "the plan has changed")

	s.mustSucceed("ana", events.VerbRetry, events.RetryRun{ID: s.nextRequestID(), Run: id, From: "plan"}, nil)
	if s.wantPlanShown(id) == first || len(target.deployed) > 0 {
		t.Fatalf("the plan is the same, or it was deployed without votes: %+v", target.deployed)
	}
	s.wantRejected("li", events.VerbDecide, events.Decide{ID: s.nextRequestID(), Run: id, Decision: events.Approve, Content: content}, events.CodeConflict, "")
	s.approve("li", id)
	s.wantRun(id, events.Succeeded, "") // the task after the deployment needs no second approval
	s.verifyRecords()
}

func TestPlan_EarlierApprovalDoesNotCoverIt(t *testing.T) {
	s, _ := newPlanHarness(t, planEnvironment(requireApproval), workflowDoc("shop", "", approveState("production", "plan"), fmt.Sprintf(planState, "production"), fmt.Sprintf(plannedState, "done")))
	id := s.startRelease("shop", "v1")
	s.approve("li", id)
	s.wantPlanShown(id)
}

func TestPlan_NeedsNoLock(t *testing.T) {
	plan := strings.Replace(fmt.Sprintf(planState, "approve"), "with:", "secrets: [db], with:", 1)
	s, target := newPlanHarness(t, planEnvironment("secrets: {db: 'env:PENSTOCK_TEST_UNSET'}"),
		workflowDoc("shop", "", plan, planApprovalState, fmt.Sprintf(plannedState, "done")), workflowDoc("job", "", commandState("job", "production", "done")))
	s.leaveRunning = func(task *events.Task) bool { return task.Kind == "command" }
	holder, id := s.startRelease("job", "v1"), s.startRelease("shop", "v1")
	s.wantPlanShown(id)
	if s.runState(holder).Grants["production"] == 0 || len(s.runState(id).Taken) > 0 {
		t.Errorf("the plan took the lock")
	}
	if r := target.planned[0]; r.Environment.Secrets["db"] == "" {
		t.Errorf("the plan got the secrets %v", r.Environment.Secrets)
	}
}

func TestPlan_GetsTheNamedArtifactsOfItsDeployment(t *testing.T) {
	workflow := func(name string) string {
		artifacts := fmt.Sprintf("artifacts: {%[1]s: 'registry.acme.example/%[1]s@${{ build.digest }}'}", name)
		named := strings.NewReplacer("artifact: '${{ build.digest }}'", artifacts)
		return workflowDoc(name, "", named.Replace(fmt.Sprintf(planState, "production")), named.Replace(fmt.Sprintf(plannedState, "done")))
	}
	s, target := newPlanHarness(t, planEnvironment(""), workflow("web"), workflow("api"), imageWorkflow("cart", cartImage, "production", "done"))
	s.wantRun(s.startRelease("web", "v1"), events.Succeeded, "")
	s.wantRun(s.startRelease("cart", "v1"), events.Succeeded, "") // an image without a name is not among them
	s.wantRun(s.startRelease("api", "v2"), events.Succeeded, "")
	if with := target.planned[1].With; fmt.Sprint(with["keep"]) != "[web]" {
		t.Errorf("the plan got %v", with)
	}
	s.verifyRecords()
}

func TestPlan_ShowsThePlanOfEachMember(t *testing.T) {
	s, _ := newPlanHarness(t, planEnvironment(""), workflowDoc("shop", "",
		"plans: {forEach: {in: '[\"production\"]', as: site, do: {task: plan, environment: '${{ site }}', with: {artifact: '${{ build.digest }}', strategy: rolling}}}, next: approve, onFail: stopped}",
		"approve: {approval: {quorum: [{role: managers, count: 1}], binds: [plans]}, next: done, onFail: stopped}"))
	s.wantPlanShown(s.startRelease("shop", "v1"))
}

func TestPlan_IsSummarizedInNotifications(t *testing.T) {
	s, _ := newPlanHarness(t, planEnvironment(""), "apiVersion: penstock/v1\nkind: Channel\nmetadata: {name: team}\nspec: {url: env:TEAM_URL}",
		workflowDoc("shop", "notify: [{when: 'state == \"approve\"', channel: team}]", fmt.Sprintf(planState, "approve"), planApprovalState, fmt.Sprintf(plannedState, "done")))
	s.startRelease("shop", "v1")
	var texts []any
	for _, task := range s.started {
		texts = append(texts, task.With["text"])
	}
	if got := fmt.Sprint(texts); !strings.Contains(got, "Plan for production: 1 to delete, 0 to create, 1 to update\n- delete ConfigMap shop/legacy") {
		t.Errorf("the notifications are %s", got)
	}
}

func TestPlan_OnlyTheFirstCanaryStepTakesIt(t *testing.T) {
	canary := strings.NewReplacer("rolling, artifact", "canary, steps: [{weight: 10}, {weight: 100}], artifact", "rolling", "canary")
	s, target := newPlanHarness(t, planEnvironment(""), workflowDoc("shop", "", canary.Replace(fmt.Sprintf(planState, "production")),
		canary.Replace(fmt.Sprintf(plannedState, "revert")), "revert: {compensate: [production], next: done, onFail: stopped}"))
	s.wantRun(s.startRelease("shop", "v1"), events.Succeeded, "")
	if d := target.deployed; len(d) != 3 || d[0].With["plan"] == nil || d[1].With["plan"] != nil || d[2].With["plan"] != nil || d[2].With["undo"] == nil {
		t.Errorf("the target got %+v", d)
	}
}

func TestPlan_EmptyDigestFailsTheDeployment(t *testing.T) {
	s, target := newPlanHarness(t, planEnvironment(""), workflowDoc("shop", "", strings.Replace(fmt.Sprintf(plannedState, "done"), "plan.digest", "inputs.mode", 1)))
	s.wantRun(s.startRelease("shop", "v1"), events.Failed, "the value is empty")
	if len(target.deployed) > 0 {
		t.Errorf("the target got %+v", target.deployed)
	}
}
