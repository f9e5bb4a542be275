package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
)

// startDeployWorker starts a worker whose deployments succeed immediately. It
// returns a function that lists the tasks that the worker has received.
func (s *fixtureServer) startDeployWorker(credential string) (tasks func() []events.Task) {
	s.t.Helper()
	var mu sync.Mutex
	var received []events.Task
	deploy := func(_ context.Context, job *workers.Job) events.Result {
		mu.Lock()
		defer mu.Unlock()
		received = append(received, job.Task)
		return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"url": "", "artifact": job.With["artifact"], "previous": "", "instances": 1, "durationMs": 1}}
	}
	c, err := bus.ReadCredential(filepath.Join(s.dir, credential))
	requireNoError(s.t, err)
	w, err := workers.New(workers.Options{Conn: workers.OnBus(s.connectAs(credential)), Pool: c.Pool, Dir: s.t.TempDir(), Log: slog.New(slog.DiscardHandler),
		Kinds: map[string]workers.Handler{"deploy": workers.HandlerFunc(deploy)}})
	requireNoError(s.t, err)
	ended := make(chan error, 1)
	go func() { ended <- w.Run(s.t.Context()) }()
	s.t.Cleanup(func() {
		if err := <-ended; err != nil {
			s.t.Errorf("the worker ended: %v", err)
		}
	})
	return func() []events.Task {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(received)
	}
}

// approve waits until a run requests approval, and approves it.
func (s *fixtureServer) approve(credential, id string) {
	s.t.Helper()
	user := s.connectAs(credential)
	var content string
	eventually(s.t, "run "+id+" requests approval", func() (bool, error) {
		var run events.RunView
		s.mustRequest(user, events.VerbGet, events.GetRun{Run: id}, &run)
		for _, reason := range run.Waiting {
			content += reason.Content
		}
		return content != "", fmt.Errorf("it is %s: %+v", run.Status, run.Waiting)
	})
	s.mustRequest(user, events.VerbDecide, events.Decide{ID: "approve-" + id, Run: id, Content: content, Via: "cli", Decision: events.Approve}, nil)
}

func (s *fixtureServer) awaitSuccess(id string) {
	s.t.Helper()
	admin := s.connectAs("data/admin.json")
	var run events.RunView
	eventually(s.t, "run "+id+" ends", func() (bool, error) {
		s.mustRequest(admin, events.VerbGet, events.GetRun{Run: id}, &run)
		return run.Outcome != "", fmt.Errorf("it waits for %+v", run.Waiting)
	})
	if run.Outcome != events.Succeeded {
		s.t.Fatalf("run %s did not succeed: %+v", id, run)
	}
}

func (s *fixtureServer) history(environment string) []events.DeploymentView {
	s.t.Helper()
	var h events.History
	s.mustRequest(s.connectAs("data/admin.json"), events.VerbEnvHistory, events.ReadHistory{Environment: environment}, &h)
	return h.Deployments
}

// waitForHistory waits until an environment lists these runs and statuses, newest
// first.
func (s *fixtureServer) waitForHistory(environment string, want ...string) []events.DeploymentView {
	s.t.Helper()
	var history []events.DeploymentView
	eventually(s.t, "the history of "+environment, func() (bool, error) {
		history = s.history(environment)
		var got []string
		for _, d := range history {
			got = append(got, d.Run+" "+d.Status)
		}
		return slices.Equal(got, want), fmt.Errorf("it is %q, want %q", got, want)
	})
	return history
}

// rollBack rolls back an environment as marta and checks that only target's artifact
// was deployed. approver is empty if target required no approval.
func (s *fixtureServer) rollBack(req events.RollbackEnvironment, target events.DeploymentView, approver string, tasks func() []events.Task) (run string) {
	s.t.Helper()
	before := len(tasks())
	var started events.Redeployment
	req.ID = "roll-back-" + req.Environment
	s.mustRequest(s.connectAs("creds/marta.json"), events.VerbEnvRollback, req, &started)
	if started.Run.ID == target.Run || started.Plan.Target.ID != target.ID || (len(started.Plan.Approvals) > 0) != (approver != "") {
		s.t.Fatalf("the rollback of %s to %s is run %s with the plan %+v", req.Environment, target.ID, started.Run.ID, started.Plan)
	}
	if approver != "" {
		s.approve(approver, started.Run.ID)
	}
	s.awaitSuccess(started.Run.ID)
	if got := tasks()[before:]; len(got) != 1 || got[0].With["artifact"] != target.Artifact {
		s.t.Errorf("the rollback of %s gave the worker %+v, want one deployment of %s", req.Environment, got, target.Artifact)
	}
	s.verifyRuns(started.Run.ID, target.Run)
	return started.Run.ID
}

func Test0962dedRollback_KeepsWorking(t *testing.T) {
	t.Parallel()
	s := startFixtureServer(t, unpackFixture(t, fixture0962ded))
	const first, rejected, second = "c7qk50awxp10rm0f", "3js3dptkzh52s9yq", "m2pq37cgpgh0agy3"
	staging := s.waitForHistory("staging", second+" live", rejected+" replaced", first+" replaced")
	production := s.waitForHistory("production", second+" live", first+" replaced")
	s.waitForHistory("edge", "kvs7e28951720x36 live")
	s.waitForHistory("eu", "jt8hqk551nq4d8ec live")
	s.waitForHistory("us", "6xtqhrgg2pq7c47y live", "jt8hqk551nq4d8ec replaced")

	tasks := s.startDeployWorker("data/worker.json")
	s.mustRequest(s.connectAs("creds/li.json"), events.VerbEnvUnhold, events.HoldEnvironment{ID: "unhold", Environment: "production"}, nil)
	run := s.rollBack(events.RollbackEnvironment{Environment: "production"}, production[1], "creds/li.json", tasks)
	s.waitForHistory("production", run+" live", second+" rolledBack", first+" replaced")
	if diff := cmp.Diff(staging, s.history("staging")); diff != "" {
		t.Errorf("the rollback of production changed staging:\n%s", diff)
	}
	if env, _ := tasks()[0].With["env"].(map[string]any); env["COMMIT"] != production[1].Commit {
		t.Errorf("the rollback has the settings %v, want those of commit %s", tasks()[0].With, production[1].Commit)
	}
}

func TestEeef7c1Rollback_KeepsWorking(t *testing.T) {
	t.Parallel()
	s := startFixtureServer(t, unpackEeef7c1(t))
	first, second := s.runs["release1"], s.runs["release2"]
	staging := s.waitForHistory("shop-staging", second+" live", first+" replaced")
	// The earlier release rolled production back by retrying the first run, so that run
	// appears twice in the history.
	production := s.waitForHistory("shop-production", first+" live", second+" rolledBack", first+" replaced")
	s.waitForHistory("cellar", s.runs["cellar"]+" live")
	s.waitForHistory("vault", s.runs["glass"]+" live", s.runs["reviewed"]+" replaced")

	tasks := s.startDeployWorker("creds/lab.json")
	run := s.rollBack(events.RollbackEnvironment{Environment: "shop-staging"}, staging[1], "", tasks)
	s.waitForHistory("shop-staging", run+" live", second+" rolledBack", first+" replaced")
	if diff := cmp.Diff(production, s.history("shop-production")); diff != "" {
		t.Errorf("the rollback of staging changed production:\n%s", diff)
	}

	var plan events.RollbackPlan
	if _, err := s.connectAs("creds/marta.json").Request(t.Context(), events.VerbEnvRollbackPlan, events.PlanRollback{Environment: "shop-production"}, &plan); err == nil {
		t.Errorf("a plain rollback of production selects %+v, but its only other version was rolled back", plan.Target)
	}
	// A canary that the earlier release started is missing from the history, so a
	// rollback must not assume that the listed version is live.
	if _, err := s.connectAs("data/admin.json").Request(t.Context(), events.VerbEnvRollbackPlan, events.PlanRollback{Environment: "edge"}, &plan); err == nil ||
		!strings.Contains(err.Error(), "penstock cancel "+s.runs["canary"]) {
		t.Errorf("a plain rollback during the earlier release's canary gives %v", err)
	}
	s.rollBack(events.RollbackEnvironment{Environment: "shop-production", To: second}, production[1], "creds/jonas.json", tasks)
}
