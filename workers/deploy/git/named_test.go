package git_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

const workerFile = "shop/production/worker.yaml"

func workerImage(n string) string { return strings.Replace(image(n), "shop@", "worker@", 1) }

// named returns the inputs of a task that deploys the named artifacts web and
// worker. The task's main artifact is always web.
func named(web, worker string) map[string]any {
	with, artifacts := deployInputs(web), map[string]any{"web": web}
	if worker != "" {
		artifacts["worker"] = worker
	}
	with["artifacts"] = artifacts
	return with
}

func undoNamed(gone, web, worker string) map[string]any {
	with := named(web, worker)
	with["undo"] = gone
	return with
}

func TestNamedArtifacts(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization, workerFile: "image: worker:0\n"})
	c.target["artifacts"] = map[string]any{"web": map[string]any{"live": map[string]any{"url": c.url}}, "worker": map[string]any{"file": workerFile, "at": "image"}}
	w1, w2 := workerImage("a"), workerImage("b")
	want := func(commits, web, worker string) {
		t.Helper()
		if c.commits() != commits || !strings.Contains(c.show(file), events.ArtifactDigest(web)) || c.show(workerFile) != "image: "+worker {
			t.Fatalf("%s commits, and\n%s\n%s", c.commits(), c.show(file), c.show(workerFile))
		}
	}
	c.mustDo(named(v1, ""))
	c.mustDo(named(v2, w1))
	want("3", v2, w1)
	job := c.job(named(v2, w2))
	for _, r := range []events.Result{c.do(t.Context(), job), c.settleLost(job)} {
		if r.Outcome != events.Succeeded || r.Outputs["artifact"] != v2 {
			t.Fatalf("%s %+v", r.Outcome, r.Error)
		}
	}
	want("4", v2, w2)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	go c.driver.Guard(ctx)
	for len(c.driver.Targets()) == 0 && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	cancel()
	if got := c.driver.Targets(); len(got) != 1 || got[0].Artifact != v2 || got[0].Named("worker") != w2 || got[0].Healthy != 1 {
		t.Errorf("%+v", got)
	}

	for range 2 {
		c.mustDo(undoNamed(v2, v2, w1))
		want("5", v2, w1)
	}
	for range 2 {
		c.mustDo(undoNamed(v2, v1, ""))
		want("6", v1, "worker:0")
	}
	c.mustDo(undo(v1, ""))
	want("7", "sha256:0", "worker:0")
}

func TestNamedArtifacts_Values(t *testing.T) {
	c := newCluster(t, map[string]string{file: "web: v0\nworker: v0\n"})
	c.target["artifacts"] = map[string]any{"web": map[string]any{"at": "web", "value": "$VERSION"}, "worker": map[string]any{"at": "worker", "value": "$VERSION"}}
	w1, w2 := workerImage("a"), workerImage("b")
	first, second := named(v1, w1), named(v1, w2)
	first["env"], second["env"], second["artifact"] = map[string]any{"VERSION": "v1"}, map[string]any{"VERSION": "v2"}, w2
	c.mustDo(first)
	if r := c.mustDo(second); c.show(file) != "web: v1\nworker: v2" || r.Outputs["previous"] != w1 {
		t.Fatalf("%v\n%s", r.Outputs, c.show(file))
	}
	c.push(map[string]string{file: "web: v1\nworker: hotfix\n"})
	if r := c.do(t.Context(), c.job(undoNamed(w2, v1, w1))); r.Error == nil || r.Error.Code != deploy.CodeNotOurs {
		t.Errorf("an undo after someone changed the value: %s %+v", r.Outcome, r.Error)
	}
	c.push(map[string]string{file: "web: v1\nworker: v2\n"})
	if c.mustDo(undoNamed(w2, v1, w1)); c.show(file) != "web: v1\nworker: v1" {
		t.Error(c.show(file))
	}
}

func TestNamedArtifacts_SharedLocation(t *testing.T) {
	c := newCluster(t, map[string]string{file: "image: shop:0\n"})
	c.target["artifacts"] = map[string]any{"web": map[string]any{"at": "image"}, "worker": map[string]any{"at": "image"}}
	if r := c.do(t.Context(), c.job(named(v1, v2))); !undone(r) || !strings.Contains(r.Error.Message, "another artifact sets the same value") || c.commits() != "1" {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
}

func TestNamedArtifacts_MergeRequest(t *testing.T) {
	f := newFakeGitHub(t)
	f.onPoll = f.mergeAsIs
	delete(f.target, "live") // the live URL does not report the worker artifact
	f.push(map[string]string{workerFile: "image: worker:0\n"})
	f.target["artifacts"] = map[string]any{"web": nil, "worker": map[string]any{"file": workerFile, "at": "image"}}
	if f.mustDo(named(v1, workerImage("a"))); !strings.Contains(f.show(file), events.ArtifactDigest(v1)) || f.show(workerFile) != "image: "+workerImage("a") {
		t.Errorf("%s\n%s", f.show(file), f.show(workerFile))
	}
	f.wantCleanedUp(1)
}
