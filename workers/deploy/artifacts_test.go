package deploy_test

import (
	"context"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// unreachable is a driver that panics when it is called.
type unreachable struct{ deploy.Driver }

func TestUnsupportedArtifactsFailBeforeTheDriver(t *testing.T) {
	a, b := "sha256:"+strings.Repeat("a", 64), "sha256:"+strings.Repeat("b", 64)
	both := map[string]any{"web": a, "worker": b}
	for _, c := range []struct {
		kind, artifact string
		artifacts      map[string]any
		want           string
	}{
		{"local", a, both, "runs one artifact"},
		{"docker", a, both, "runs one artifact"},
		{"local", "shop@" + a, nil, "this artifact is an image"},
		{"command", a, map[string]any{"web": b}, "is not one of with.artifacts"},
		{"command", a, map[string]any{"web": a, "worker": "latest"}, "with.artifacts.worker"},
		{"command", a, map[string]any{"a\nb": a}, "not a valid name"},
	} {
		job := workertest.New(t, map[string]any{"strategy": "recreate", "artifact": c.artifact, "artifacts": c.artifacts})
		job.Environment = &events.TaskEnvironment{Name: "shop", Target: map[string]any{c.kind: nil}}
		r := deploy.New(map[string]deploy.Driver{c.kind: unreachable{}}).Do(t.Context(), job)
		if r.Outcome != events.Failed || r.Facts[deploy.FactUndone] != true || !strings.Contains(r.Error.Message, c.want) {
			t.Errorf("%s: %s %+v, want %q", c.kind, r.Outcome, r.Error, c.want)
		}
	}
}

// accepting is a driver that deploys nothing and succeeds.
type accepting struct{ deploy.Driver }

func (accepting) Deploy(_ context.Context, r deploy.Request, _ workers.Artifacts, _ deploy.Reporter) events.Result {
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact}}
}

func TestKeepIsValidated(t *testing.T) {
	a, b := "sha256:"+strings.Repeat("a", 64), "sha256:"+strings.Repeat("b", 64)
	for _, c := range []struct {
		artifact, undo string
		keep           any
		want           string // the artifact, or a part of the error
	}{
		{a, "", []any{"worker"}, a},
		{"", "", []any{"web"}, b},
		{a, b, []any{"web", "worker"}, a},
		{a, "", []any{"web"}, "not in with.keep"},
		{a, "", []any{"cron"}, `with.keep: "cron"`},
		{a, "", "worker", "keep: expected a list, got a string"},
	} {
		job := workertest.New(t, map[string]any{"strategy": "recreate", "artifact": c.artifact, "undo": c.undo, "keep": c.keep, "artifacts": map[string]any{"web": a, "worker": b}})
		job.Environment = &events.TaskEnvironment{Name: "shop", Target: map[string]any{"command": nil}}
		r := deploy.New(map[string]deploy.Driver{"command": accepting{}}).Do(t.Context(), job)
		if r.Outputs["artifact"] != c.want && (r.Error == nil || r.Error.Code != "invalid_input" || !strings.Contains(r.Error.Message, c.want)) {
			t.Errorf("keep %v: %v %+v, want %q", c.keep, r.Outputs, r.Error, c.want)
		}
	}
}
