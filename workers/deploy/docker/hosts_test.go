package docker

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// fakeHost is a host on which every deployment succeeds, except that of the artifact
// "bad".
type fakeHost struct {
	deploy.Runner // unused

	live, canary string
	weight       int
	results      map[string]events.Result // by attempt
	undone       bool                     // the value of deploy.FactUndone in a failure
}

func (f *fakeHost) Deploy(_ context.Context, r deploy.Request, _ workers.Artifacts, _ deploy.Reporter) events.Result {
	if r.Artifact == "bad" {
		return events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "never_healthy", Message: "it is sick"}, Facts: map[string]any{deploy.FactUndone: f.undone}}
	}
	previous := f.live
	switch {
	case r.Undo != "" && r.Undo == f.canary:
		f.canary, f.weight = "", 0
	case r.Step > 0 && r.Weight < 100:
		f.canary, f.weight = r.Artifact, r.Weight
	default:
		f.live, f.canary, f.weight = r.Artifact, "", 0
	}
	result := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": previous, "instances": 2.0}}
	if f.results != nil {
		f.results[r.Attempt] = result
	}
	return result
}

func (f *fakeHost) Settle(_ context.Context, r deploy.Request, _ deploy.Reporter) events.Result {
	if result, ok := f.results[r.Attempt]; ok {
		return result
	}
	return events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "not_started"}, Facts: map[string]any{deploy.FactUndone: true}}
}

func (f *fakeHost) Match(context.Context, deploy.Request, string, time.Duration) (deploy.Matches, error) {
	return deploy.Matches{}, nil
}

func (f *fakeHost) Watch(context.Context, deploy.Request, time.Duration) (deploy.Seen, error) {
	return deploy.Seen{New: deploy.Traffic{Requests: 10, Errors: 1, P50: 5}}, nil
}

func (f *fakeHost) Status(context.Context, deploy.Request) (local.State, error) {
	if f.canary == "" {
		return local.State{}, nil
	}
	return local.State{Beside: &local.Beside{Artifact: f.canary, Weight: f.weight}}, nil
}

func (f *fakeHost) Output(context.Context, deploy.Request, string) (events.DeployedOutput, error) {
	return events.DeployedOutput{}, nil
}

// failingHost is a host on which every deployment fails.
type failingHost struct{ fakeHost }

func (s *failingHost) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	r.Artifact = "bad"
	return s.fakeHost.Deploy(ctx, r, from, to)
}

func TestHostGroup_RollsBackEarlierHosts(t *testing.T) {
	for name, x := range map[string]struct {
		request deploy.Request
		before  fakeHost
	}{
		"a first deployment":         {deploy.Request{Artifact: "new"}, fakeHost{}},
		"a deployment":               {deploy.Request{Artifact: "new"}, fakeHost{live: "old"}},
		"a rollback":                 {deploy.Request{Artifact: "old", Undo: "new"}, fakeHost{live: "new"}},
		"a removal":                  {deploy.Request{Undo: "new", Action: deploy.ActionRemove}, fakeHost{live: "new"}},
		"the first step of a canary": {deploy.Request{Artifact: "new", Step: 1, Weight: 10}, fakeHost{live: "old"}},
		"a later step of a canary":   {deploy.Request{Artifact: "new", Step: 2, Weight: 50}, fakeHost{live: "old", canary: "new", weight: 10}},
		"the last step of a canary":  {deploy.Request{Artifact: "new", Step: 3, Weight: 100}, fakeHost{live: "old", canary: "new", weight: 50}},
		"a canary in a single step":  {deploy.Request{Artifact: "new", Step: 1, Weight: 100}, fakeHost{live: "old"}},
	} {
		t.Run(name, func(t *testing.T) {
			first, second := x.before, &failingHost{fakeHost{undone: true}}
			r := hostGroup{{"a", &first, nil}, {"b", second, nil}}.deploy(t.Context(), x.request, nil, testReporter{t})
			if r.Outcome != events.Failed || r.Facts[deploy.FactUndone] != true || !strings.HasPrefix(r.Error.Message, "b: ") {
				t.Errorf("%+v %+v", r, r.Error)
			}
			if diff := cmp.Diff(first, x.before, cmp.AllowUnexported(fakeHost{})); diff != "" {
				t.Errorf("the first host (-got +want):\n%s", diff)
			}
		})
	}
	a, b := &fakeHost{live: "old"}, &failingHost{}
	if r := (hostGroup{{"a", a, nil}, {"b", b, nil}}).deploy(t.Context(), deploy.Request{Artifact: "new"}, nil, testReporter{t}); r.Facts[deploy.FactUndone] == true || a.live != "new" {
		t.Errorf("nobody knows what b has, and a went back: %+v, %s", r, a.live)
	}
}

func TestHostGroup_CombinesResults(t *testing.T) {
	a, b := &fakeHost{results: map[string]events.Result{}}, &fakeHost{results: map[string]events.Result{}}
	f := hostGroup{{"a", a, nil}, {"b", b, nil}}
	r := deploy.Request{Attempt: "task-1", Artifact: "new"}
	if got := f.resolveAttempt(t.Context(), r, testReporter{t}); got.Outcome != events.Failed || got.Facts[deploy.FactUndone] != true {
		t.Errorf("no host has it: %+v", got)
	}
	a.Deploy(t.Context(), r, nil, nil)
	if got := f.resolveAttempt(t.Context(), r, testReporter{t}); got.Outcome != events.Inconclusive || !strings.Contains(got.Error.Message, "deployed to 1 of 2 hosts, but not to b") {
		t.Errorf("one host has it: %+v %+v", got, got.Error)
	}
	b.Deploy(t.Context(), r, nil, nil)
	if got := f.resolveAttempt(t.Context(), r, testReporter{t}); got.Outcome != events.Succeeded || got.Outputs["instances"] != 4.0 {
		t.Errorf("both have it: %+v", got)
	}
	if seen, err := f.collectTraffic(t.Context(), r, time.Minute); err != nil || seen.New != (deploy.Traffic{Requests: 20, Errors: 2, P50: 5}) {
		t.Errorf("%+v %v", seen, err)
	}
}
