package integration_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

const plannedDefinitions = `
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {releaser: {users: [marta, li]}}
  permissions: [{roles: [releaser], allow: ['*']}]
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: shop}
spec:
  target: {kubernetes: {path: manifests}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: planned}
spec:
  inputs: {image: {type: string}}
  initial: plan
  states:
    plan: {task: plan, environment: shop, with: {artifact: '${{ inputs.image }}', strategy: rolling, env: {A: b}}, next: approve, onFail: stopped}
    approve: {approval: {quorum: [{role: releaser, count: 1}], binds: [plan.digest], expires: 1h}, next: release, onFail: stopped}
    release:
      deploy: {environment: shop, strategy: rolling, artifact: '${{ inputs.image }}', with: {env: {A: b}, plan: '${{ plan.digest }}'}}
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed}
`

// planningDriver is a target whose plan changes with each revision.
type planningDriver struct {
	deploy.Driver
	revision atomic.Int64
}

func (d *planningDriver) Plan(_ context.Context, r deploy.Request, _ workers.Artifacts, _ deploy.Reporter) (deploy.Plan, error) {
	digest := sha256.Sum256(fmt.Append(nil, d.revision.Load(), r.Artifact, r.Strategy, r.With))
	return deploy.Plan{Digest: fmt.Sprintf("sha256:%x", digest), Changes: []deploy.Change{
		{Action: deploy.ChangeUpdate, Object: "Deployment shop/web", Diff: strings.Repeat("+ one of many lines\n", 5000)},
		{Action: deploy.ChangeDelete, Object: "ConfigMap shop/legacy"}}}, nil
}

func (d *planningDriver) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	if plan, _ := d.Plan(ctx, r, from, to); r.Plan != "" && r.Plan != plan.Digest {
		result := workers.Fail(deploy.CodePlanChanged, "the plan has changed", false)
		result.Facts = map[string]any{deploy.FactUndone: true}
		return result
	}
	d.revision.Add(1)
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": "", "instances": 1, "durationMs": 1}}
}

func TestPlannedDeployment_FromApprovalToRollback(t *testing.T) {
	t.Parallel()
	s := newServer(t, serverConfig{}, plannedDefinitions)
	s.start()
	c, target := newClient(s), &planningDriver{}
	cred, err := bus.ReadCredential(s.workerCredentialFile())
	requireNoError(t, err)
	drivers := map[string]deploy.Driver{"kubernetes": target}
	w, err := workers.New(workers.Options{Conn: workers.OnBus(s.connect(cred)), Dir: t.TempDir(),
		Kinds: map[string]workers.Handler{"plan": deploy.NewPlan(drivers), "deploy": deploy.New(drivers)}})
	requireNoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	defer func() { stop(); <-ended }()

	start := func(version string) string {
		var run events.RunView
		image := "registry.acme.example/web@sha256:" + strings.Repeat(version, 64)
		c.mustRequest(c.li, events.VerbStart, events.StartRun{ID: version, Workflow: "planned", Inputs: map[string]any{"image": image}}, &run)
		c.waitForApprovalRequest(run.ID)
		plans := pendingApproval(c.getRun(run.ID)).Plans
		if len(plans) != 1 || len(plans[0].Changes) != 2 || plans[0].Changes[0].Action != deploy.ChangeDelete || !plans[0].Changes[1].Truncated {
			t.Fatalf("the approval shows %.500s", fmt.Sprint(plans))
		}
		return run.ID
	}
	approve := func(run, want string) events.RunView {
		c.mustRequest(c.marta, events.VerbDecide, events.Decide{ID: run, Run: run, Decision: events.Approve, Content: c.waitForApprovalRequest(run)}, nil)
		v := c.waitDone(run)
		if v.Outcome != want {
			t.Fatalf("got the outcome %s, want %s: %s", v.Outcome, want, v.Short)
		}
		return v
	}
	first, overtaken := start("1"), start("2")
	approve(first, events.Succeeded)
	assertContains(t, approve(overtaken, events.Failed).Short, "the plan has changed")
	approve(start("3"), events.Succeeded)

	var rollback events.Redeployment
	c.mustRequest(c.li, events.VerbEnvRollback, events.RollbackEnvironment{ID: "rollback", Environment: "shop"}, &rollback)
	approve(rollback.Run.ID, events.Succeeded)
}
