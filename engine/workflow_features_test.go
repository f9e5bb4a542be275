package engine

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// approvalWith returns an approval of a run's open request with the given inputs.
func (s *deployHarness) approvalWith(id string, inputs map[string]any) events.Decide {
	return events.Decide{ID: s.nextRequestID(), Run: id, Decision: events.Approve, Content: s.runState(id).Open.Content, Inputs: inputs}
}

// wantLastDeployment checks the pool, environment and args of the latest deployment.
func (s *deployHarness) wantLastDeployment(want string) {
	s.t.Helper()
	task := s.deployed[len(s.deployed)-1]
	args, _ := json.Marshal(task.With["args"])
	if got := task.Pool + " " + task.Environment.Name + " " + string(args); got != want {
		s.t.Errorf("the last deployment is %s, want %s", got, want)
	}
}

func TestRollback_ReusesApprovalInputs(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production", "rollback: {roles: [oncall]}"), workflowDoc("shop", "",
		"choose: {approval: {environments: [production], quorum: [{role: managers, count: 1}], inputs: {replicas: {type: int}}}, next: production, onFail: stopped}",
		"production: {deploy: {environment: production, strategy: rolling, artifact: '${{ build.digest }}', with: {args: ['${{ env.name }}=${{ choose.replicas }}']}}, next: done, onFail: stopped}"))
	release := func(version string, replicas any) {
		id := s.startRelease("shop", version)
		s.wantRejected("ana", events.VerbDecide, s.approvalWith(id, nil), events.CodeInvalid, `input "replicas" is required`)
		s.wantRejected("ana", events.VerbDecide, s.approvalWith(id, map[string]any{"replicas": strings.Repeat("9", 5000)}), events.CodeInvalid, "too large")
		s.wantRejected("ana", events.VerbDecide, s.approvalWith(id, map[string]any{"replicas": 1<<53 + 1}), events.CodeInvalid, "expected int")
		s.mustSucceed("ana", events.VerbDecide, s.approvalWith(id, map[string]any{"replicas": replicas}), nil)
		s.wantRun(id, events.Succeeded, "")
	}
	release("v1", 2)
	release("v2", "3")
	release("v3", 4)
	s.wantLastDeployment(`default production ["production=4"]`)

	s.rollBack("jonas", productionRollback) // skips the approval
	s.wantLastDeployment(`default production ["production=3"]`)

	id := s.rollBack("ana", productionRollback).Run.ID
	s.wantRejected("li", events.VerbDecide, s.approvalWith(id, map[string]any{"replicas": 9}), events.CodeInvalid, "the approval has no inputs")
	s.approve("li", id)
	s.wantLastDeployment(`default production ["production=2"]`)

	s.wantRun(s.restart("ana", "production").Run.ID, events.Succeeded, "")
	s.wantLastDeployment(`default production ["production=2"]`)
	s.verifyRecords()
}

func TestRollback_OfOneMemberUsesItsPool(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("staging"), environmentDoc("production"), workflowDoc("shop", "", `sites:
      forEach:
        items: [{name: plant, env: production, pool: plant, size: 4}, {name: lab, env: staging, pool: lab, size: 1}]
        as: site
        do:
          deploy: {environment: '${{ site.env }}', strategy: rolling, artifact: '${{ build.digest }}', with: {args: ['${{ env.name }}=${{ site.size }}']}}
          pool: '${{ site.pool }}'
        maxParallel: 1
      next: done
      onFail: stopped`))
	s.releaseAndApprove("v1", "v2")
	s.wantLastDeployment(`lab staging ["staging=1"]`)

	s.rollBack("ana", productionRollback)
	s.wantLastDeployment(`plant production ["production=4"]`)
	s.wantDeployed("production", "v1 v2 v1")
	s.wantDeployed("staging", "v1 v2")

	s.restart("ana", "production")
	s.wantLastDeployment(`plant production ["production=4"]`)

	s.mustSucceed("ana", events.VerbEnvStop, events.StopEnvironment{ID: s.nextRequestID(), Environment: "staging", Reason: "done"}, nil)
	s.wantLastDeployment("lab staging null")
	s.verifyRecords()
}

func TestEnvironmentInput_RulesPermissionsAndRollback(t *testing.T) {
	t.Parallel()
	definitions := func(approvals string) []string {
		return []string{environmentDoc("staging"), environmentDoc("production", "require: [{name: enough, expression: approvals.size() >= "+approvals+"}]"),
			strings.Replace(workflowDoc("shop", "",
				"approve: {approval: {environments: ['${{ inputs.mode }}'], rule: approvals.size() > 0}, next: ship, onFail: stopped}",
				"ship: {deploy: {environment: '${{ inputs.mode }}', strategy: rolling, artifact: '${{ build.digest }}'}, next: done, onFail: stopped}"),
				"mode: {type: string, default: ''}", "mode: {type: string, enum: [staging, production], default: staging}", 1),
			"apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: staging}\nspec:\n  roles: {stagers: {users: [sam]}}\n" +
				"  permissions: [{roles: [stagers], allow: [run.start, run.approve], environments: [staging]}]"}
	}
	s := newDeployHarness(t, definitions("2")...)
	s.wantRejected("sam", events.VerbStart, events.StartRun{ID: s.nextRequestID(), Workflow: "shop", Inputs: map[string]any{"commit": s.commitOf("v1"), "mode": "production"}},
		events.CodeDenied, "not allowed")
	s.approve("sam", s.startRelease("shop", "v3"))

	approveTwice := func(id string) {
		s.wantRejected("sam", events.VerbDecide, s.approvalWith(id, nil), events.CodeDenied, "not allowed")
		s.approve("li", id)
		s.approve("jonas", id)
		s.wantRun(id, events.Succeeded, "")
	}
	approveTwice(s.startRelease("shop", "v1", "mode", "production"))
	approveTwice(s.startRelease("shop", "v2", "mode", "production"))
	if got := s.backtest("ana", backtestRequest(definitions("3")...)); got.Tested != 3 || len(got.Differences) != 2 {
		t.Errorf("a stricter rule for production must block two of three runs: %+v", got)
	}
	approveTwice(s.rollBack("ana", productionRollback).Run.ID)
	s.wantDeployed("production", "v1 v2 v1")
	s.wantDeployed("staging", "v3")
	s.verifyRecords()
}

func TestBacktest_OptionalBranchesAndApprovalInputs(t *testing.T) {
	t.Parallel()
	workflow := func(optional, inputs string) string {
		return workflowDoc("shop", "",
			"verify: {parallel: {lint: {task: command, with: {run: [lint]}, optional: true}}, gate: [{name: clean, require: 'lint.?exitCode.orValue(0) == 0', optional: "+optional+"}], next: choose, onFail: stopped}",
			"choose: {approval: {quorum: [{role: managers, count: 1}], inputs: {"+inputs+"}}, next: done, onFail: stopped}")
	}
	s := newDeployHarness(t, workflow("true", "replicas: {type: int}"))
	s.overrideResult = func(task *events.Task) *events.Result {
		if task.Kind == "command" {
			return failedResult("broken")
		}
		return nil
	}
	id := s.startRelease("shop", "v1")
	s.mustSucceed("ana", events.VerbDecide, s.approvalWith(id, map[string]any{"replicas": 2}), nil)
	s.wantRun(id, events.Succeeded, "")

	if got := s.backtest("ana", backtestRequest(workflow("true", "ticket: {type: string}"))); got.Tested != 1 || len(got.Differences) != 0 {
		t.Errorf("other inputs must not reject recorded votes: %+v", got)
	}
	wantOneClause(t, s.backtest("ana", backtestRequest(workflow("false", "replicas: {type: int}"))), events.BacktestBlocked, "branch lint")
}
