package deploy_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

var planDigest = "sha256:" + strings.Repeat("a", 64)

type fixedPlanner struct {
	deploy.Driver
	changes []deploy.Change
}

func (p fixedPlanner) Plan(context.Context, deploy.Request, workers.Artifacts, deploy.Reporter) (deploy.Plan, error) {
	return deploy.Plan{Digest: planDigest, Changes: p.changes}, nil
}

func newPlanJob(t *testing.T) *workers.Job {
	job := workertest.New(t, map[string]any{"artifact": planDigest, "strategy": "rolling"})
	job.Environment = &events.TaskEnvironment{Name: "shop", Target: map[string]any{"fake": nil}}
	return job
}

// runPlan returns the outputs and the log of a plan task.
func runPlan(t *testing.T, changes []deploy.Change) (view events.PlanView, log string) {
	job := newPlanJob(t)
	result := deploy.NewPlan(map[string]deploy.Driver{"fake": fixedPlanner{changes: changes}}).Do(t.Context(), job)
	encoded, _ := json.Marshal(result.Outputs)
	if err := json.Unmarshal(encoded, &view); err != nil || result.Outcome != events.Succeeded || len(encoded) > 48<<10 {
		t.Fatalf("got %s with %d bytes of outputs: %v, %v", result.Outcome, len(encoded), result.Error, err)
	}
	return view, job.Stdout.(*workertest.Output).String()
}

func TestPlanTask_TruncatesLargeDiffs(t *testing.T) {
	view, log := runPlan(t, []deploy.Change{
		{Action: deploy.ChangeCreate, Object: "large", Diff: strings.Repeat("+<<<<\n", 20_000) + "+last line\n"},
		{Action: deploy.ChangeDelete, Object: "small", Diff: "-gone\n"}})
	if small, large := view.Changes[0], view.Changes[1]; small.Diff != "-gone\n" || small.Truncated || !large.Truncated || !strings.HasSuffix(large.Diff, "+<<<<\n") {
		t.Errorf("got %+v, and a diff of %d bytes with truncated=%v", small, len(large.Diff), large.Truncated)
	}
	if !strings.Contains(log, "+last line") {
		t.Error("the log does not have the full plan")
	}
}

func TestPlanTask_CountsOmittedDeletions(t *testing.T) {
	changes := []deploy.Change{{Action: deploy.ChangeCreate, Object: "new"}}
	for i := range 2000 {
		changes = append(changes, deploy.Change{Action: deploy.ChangeDelete, Object: fmt.Sprint("ConfigMap shop/c", i)})
	}
	view, _ := runPlan(t, changes)
	listed := len(view.Changes)
	want := fmt.Sprintf("and %d more changes, including %d deletions", 2001-listed, 2000-listed)
	if got := render.PlanRemainder(view, listed); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDeploy_RejectsAnInvalidPlanDigest(t *testing.T) {
	for _, digest := range []any{"", nil, "latest"} {
		job := newPlanJob(t)
		job.With["plan"] = digest
		if r := deploy.New(map[string]deploy.Driver{"fake": fixedPlanner{}}).Do(t.Context(), job); r.Error == nil || r.Error.Code != "invalid_input" {
			t.Errorf("plan %v: got %s: %v", digest, r.Outcome, r.Error)
		}
	}
}

func TestPlan_RejectedByOtherDrivers(t *testing.T) {
	drivers := map[string]deploy.Driver{"fake": struct{ deploy.Driver }{}}
	planned := newPlanJob(t)
	planned.With["plan"] = planDigest
	for _, r := range []events.Result{deploy.NewPlan(drivers).Do(t.Context(), newPlanJob(t)), deploy.New(drivers).Do(t.Context(), planned)} {
		if r.Error == nil || !strings.Contains(r.Error.Message, "does not support plans") {
			t.Errorf("got %s: %v", r.Outcome, r.Error)
		}
	}
}
