package git_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

func keeping(name string, with map[string]any) map[string]any {
	with["keep"] = []any{name}
	return with
}

func TestKeptName(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization, workerFile: "image: worker:0\n"})
	c.target["artifacts"] = map[string]any{"web": nil, "worker": map[string]any{"file": workerFile, "at": "image"}}
	recorded, hotfix := workerImage("a"), workerImage("9")
	c.mustDo(named(v1, recorded))
	c.push(map[string]string{workerFile: "image: " + hotfix + "\n"})
	c.target["live"] = map[string]any{"url": c.url} // the live URL never reports the worker artifact
	for _, step := range []struct {
		redeploy, web string
		with          map[string]any
	}{
		{"", v2, named(v2, recorded)},
		{"", v1, undoNamed(v2, v1, recorded)},
		{events.KindRollback, v2, named(v2, recorded)},
		{events.KindRestart, v2, named(v2, recorded)},
	} {
		job := c.job(keeping("worker", step.with))
		job.Redeploy = step.redeploy
		if r := c.do(t.Context(), job); r.Outcome != events.Succeeded {
			t.Fatalf("%v: %+v", step, r.Error)
		}
		if step.redeploy != events.KindRestart { // a restart needs no commit
			if r := c.settleLost(job); r.Outcome != events.Succeeded {
				t.Fatalf("%v, after a lost worker: %+v", step, r.Error)
			}
		}
		if !strings.Contains(c.show(file), events.ArtifactDigest(step.web)) || c.show(workerFile) != "image: "+hotfix || strings.Count(fmt.Sprint(job.Note), "leaving worker at") != 1 {
			t.Fatalf("%v:\n%s\n%s\n%s", step, c.show(file), c.show(workerFile), job.Note)
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	go c.driver.Guard(ctx)
	for len(c.driver.Targets()) == 0 && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	cancel()
	if got := c.driver.Targets(); len(got) != 1 || got[0].Artifact != v2 || got[0].Named("worker") != hotfix {
		t.Errorf("drift is not reported: %+v", got)
	}

	delete(c.target, "live")
	for _, step := range [][2]string{{"other: 1", "other: 1"}, {"image: ''", recorded}} {
		c.push(map[string]string{workerFile: step[0] + "\n"})
		if c.mustDo(keeping("worker", named(v1, recorded))); !strings.Contains(c.show(workerFile), step[1]) {
			t.Errorf("%s became %s", step[0], c.show(workerFile))
		}
	}
}

func TestKeptName_Values(t *testing.T) {
	c := newCluster(t, map[string]string{file: "web: v0\nworker: v0\n"})
	c.target["artifacts"] = map[string]any{"web": map[string]any{"at": "web", "value": "$VERSION"}, "worker": map[string]any{"at": "worker", "value": "$VERSION"}}
	run := func(with map[string]any, version, want string) {
		t.Helper()
		with["env"] = map[string]any{"VERSION": version}
		if c.mustDo(with); strings.ReplaceAll(c.show(file), "'", "") != want {
			t.Fatalf("got\n%s\nwant\n%s", c.show(file), want)
		}
	}
	run(named(v1, ""), "v1", "web: v1\nworker: v0")
	c.push(map[string]string{file: "web: hotfix\nworker: v0\n"})
	run(keeping("web", named(v1, v1)), "v2", "web: hotfix\nworker: v2") // web and worker have the same artifact
	added := undoNamed(v1, v1, "")
	run(keeping("web", added), "v2", "web: hotfix\nworker: v0")
	c.push(map[string]string{file: "web: ''\nworker: v0\n"})
	run(keeping("web", named(v1, v1)), "v3", "web: v1\nworker: v3")
}

func TestKeptName_RemovedDigestStaysRemoved(t *testing.T) {
	const hotfix = "images:\n- {name: worker, newTag: hotfix}"
	c := newCluster(t, map[string]string{file: kustomization, workerFile: hotfix + "\n"})
	c.target["artifacts"] = map[string]any{"web": nil, "worker": map[string]any{"file": workerFile}}
	if c.mustDo(keeping("worker", named(v1, workerImage("a")))); c.show(workerFile) != hotfix {
		t.Error(c.show(workerFile))
	}
}

func TestKeptName_SharedLocation(t *testing.T) {
	c := newCluster(t, map[string]string{file: "image: shop:0\n"})
	c.target["artifacts"] = map[string]any{"web": map[string]any{"at": "image"}, "worker": map[string]any{"at": "image"}}
	if r := c.do(t.Context(), c.job(keeping("worker", named(v1, v2)))); !undone(r) || c.commits() != "1" {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
}

func TestListedNameChangedByHand(t *testing.T) {
	c := newCluster(t, map[string]string{file: "web: shop:0\nworker: worker:0\n"})
	c.target["artifacts"] = map[string]any{"web": map[string]any{"at": "web"}, "worker": map[string]any{"at": "worker"}}
	worker := workerImage("a")
	c.mustDo(named(v1, worker))
	c.mustDo(keeping("worker", named(v2, worker)))
	c.push(map[string]string{file: "web: " + image("9") + "\nworker: " + worker + "\n"})
	if r := c.do(t.Context(), c.job(keeping("worker", undoNamed(v2, v1, worker)))); r.Error == nil || r.Error.Code != deploy.CodeNotOurs {
		t.Errorf("an undo: %s %+v", r.Outcome, r.Error)
	}
	job := c.job(keeping("worker", named(v1, worker)))
	job.Redeploy = events.KindRollback
	if r := c.do(t.Context(), job); r.Error != nil || !strings.Contains(c.show(file), v1) || !strings.Contains(fmt.Sprint(job.Note), image("9")) {
		t.Errorf("a rollback: %+v\n%s\n%s", r.Error, c.show(file), job.Note)
	}
}
