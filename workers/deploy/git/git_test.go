package git_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestDeploy_CommitsOneValue(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization, "README.md": "ours\n"})
	c.target["live"], c.target["author"] = map[string]any{"url": c.url}, "Robot <robot@acme.example>"
	before := c.git("rev-parse", "main:"+file)
	if r := c.mustDo(deployInputs(v1)); r.Outputs["previous"] != "" || r.Outputs["artifact"] != v1 {
		t.Errorf("%v", r.Outputs)
	}
	if got, want := c.show(file), strings.TrimSpace(strings.Replace(kustomization, "sha256:0", v1[27:], 1)); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if got := c.git("log", "-1", "--format=%an <%ae> %s", "--stat", "main"); !strings.HasPrefix(got, "Robot <robot@acme.example> Deploy shop@sha256:111111111111 to production\n") || !strings.Contains(got, "1 file changed, 1 insertion(+), 1 deletion(-)") {
		t.Error(got)
	}
	if got := c.git("log", "-1", "--format=%b", "main"); !strings.HasPrefix(got, "https://penstock.acme.example/runs/run-1\n") {
		t.Error(got)
	}
	if got := c.git("log", "-1", "--format=%(trailers:key=Penstock-Run,valueonly)", "main"); got != "run-1" {
		t.Errorf("the trailer of the run has %q", got)
	}
	if r := c.mustDo(deployInputs(v2)); r.Outputs["previous"] != v1 {
		t.Errorf("%v", r.Outputs)
	}
	c.mustDo(undo(v2, v1))
	c.push(map[string]string{"README.md": "theirs\n"})
	c.mustDo(undo(v1, ""))
	if c.git("rev-parse", "main:"+file) != before || c.commits() != "6" {
		t.Errorf("%s commits, and\n%s", c.commits(), c.show(file))
	}
	if r := c.do(t.Context(), c.job(undo(v2, v1))); r.Outcome != events.Failed || r.Error.Code != deploy.CodeNotOurs || !undone(r) {
		t.Errorf("an undo of what is not there: %s %+v", r.Outcome, r.Error)
	}
}

func TestImagesOfAManifestAreFound(t *testing.T) {
	c := newCluster(t, map[string]string{file: "spec:\n  initContainers:\n  - image: registry.acme.example/shop:1\n  containers:\n  - image: registry.acme.example/shop:1 # both\n  - image: proxy:2\n"}, "--object-format=sha256")
	before := c.git("rev-parse", "main:"+file)
	c.mustDo(deployInputs(v1))
	if got := c.show(file); strings.Count(got, "image: "+v1) != 2 || !strings.Contains(got, "proxy:2") {
		t.Error(got)
	}
	c.mustDo(undo(v1, ""))
	if c.git("rev-parse", "main:"+file) != before {
		t.Error(c.show(file))
	}
}

func TestDeploy_CustomValue(t *testing.T) {
	c := newCluster(t, map[string]string{file: "image:\n  tag: '1.0' # of the chart\n"})
	c.target["at"], c.target["value"], c.target["live"] = "image.tag", "$VERSION", map[string]any{"url": c.url}
	for _, v := range []struct{ artifact, version, previous string }{{v1, "1.1", ""}, {v2, "1.2", v1}} {
		with := deployInputs(v.artifact)
		with["env"] = map[string]any{"VERSION": v.version}
		if r := c.mustDo(with); r.Outputs["previous"] != v.previous || !strings.Contains(c.show(file), "tag: '"+v.version+"' # of") {
			t.Errorf("%v\n%s", r.Outputs, c.show(file))
		}
	}
	c.mustDo(undo(v2, v1))
	if !strings.Contains(c.show(file), "'1.1'") {
		t.Error(c.show(file))
	}
	if r := c.do(t.Context(), c.job(deployInputs(v1))); r.Outcome != events.Failed || !strings.Contains(r.Error.Message, "undefined variable $VERSION") {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
}

func TestConcurrentPushesAllSucceed(t *testing.T) {
	const several = 3
	files := map[string]string{file: kustomization}
	for i := range several {
		files[fmt.Sprint(i, ".yaml")] = kustomization
	}
	c := newCluster(t, files)
	var all sync.WaitGroup
	for i := range several {
		job := c.job(deployInputs(v1))
		job.Environment = &events.TaskEnvironment{Name: fmt.Sprint("e", i), Target: map[string]any{"git": map[string]any{"repository": c.bare, "file": fmt.Sprint(i, ".yaml")}}}
		all.Go(func() {
			if r := c.do(t.Context(), job); r.Outcome != events.Succeeded {
				t.Errorf("%s %+v\n%s", r.Outcome, r.Error, job.Note)
			}
		})
	}
	all.Wait()
	if c.commits() != fmt.Sprint(several+1) {
		t.Errorf("%s commits", c.commits())
	}
}

func TestRejectedPushHasHint(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	c.hook("pre-receive", "echo 'Changes must be made through a merge request' >&2; exit 1")
	r := c.do(t.Context(), c.job(deployInputs(v1)))
	if r.Outcome != events.Failed || r.Error.Code != "push_refused" || r.Error.Retryable || !undone(r) || r.Facts[events.FactServed] != nil ||
		!strings.Contains(r.Error.Message, "through a merge request") || !strings.Contains(r.Error.Message, "give the worker's user push access") {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
}

func TestFailedLiveCheckRevertsCommit(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	c.target["live"] = map[string]any{"url": c.url}
	before := c.git("rev-parse", "main:"+file)
	c.stuck.Store(true)
	ctx, cancel := context.WithCancelCause(t.Context())
	job := c.job(deployInputs(v2))
	job.Progress = func(line string) {
		if strings.Contains(line, "does not contain sha256:222") {
			cancel(workers.ErrTimeout)
		}
	}
	if r := c.do(ctx, job); r.Outcome != events.TimedOut || !undone(r) || r.Facts[events.FactServed] != true || c.git("rev-parse", "main:"+file) != before || c.commits() != "3" {
		t.Errorf("%s %+v\n%s", r.Outcome, r.Error, c.git("log", "main"))
	}
	if r := c.settleLost(job); !undone(r) || r.Facts[events.FactServed] != true {
		t.Errorf("after the worker was lost: %v", r.Facts)
	}
	if r := c.do(t.Context(), job); r.Outcome != events.Failed || !undone(r) || c.commits() != "3" {
		t.Errorf("the attempt comes again: %s %+v", r.Outcome, r.Error)
	}
	ctx, stop := context.WithCancelCause(t.Context())
	job = c.job(deployInputs(v2))
	job.Progress = func(string) {
		if c.commits() == "4" {
			stop(workers.ErrStopping)
		}
	}
	if r := c.do(ctx, job); r.Error == nil || r.Error.Code != events.CodeWorkerStopped || undone(r) || c.commits() != "4" {
		t.Errorf("a worker that stops: %s %+v", r.Outcome, r.Error)
	}
	job.Timeout = 1
	if r := c.settleLost(job); r.Outcome != events.Failed || !undone(r) || c.git("rev-parse", "main:"+file) != before {
		t.Errorf("the next one: %s %+v", r.Outcome, r.Error)
	}
}

func TestPushWithLostResponseIsNotRepeated(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	c.hook("post-receive", `kill -9 "$PPID"`) // kill the server process after it accepts the push, so that the response is lost
	c.mustDo(deployInputs(v1))
	if c.commits() != "2" {
		t.Error(c.git("log", "main"))
	}
}

func TestSettle_UsesBranchHistory(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	c.mustDo(deployInputs(v1))
	done := c.job(deployInputs(v2))
	if r := c.do(t.Context(), done); r.Outcome != events.Succeeded {
		t.Fatalf("%+v", r.Error)
	}
	if r := c.settleLost(done); r.Outcome != events.Succeeded || r.Outputs["previous"] != v1 || c.commits() != "3" {
		t.Errorf("it was done: %s %v %+v", r.Outcome, r.Outputs, r.Error)
	}
	late := c.job(deployInputs(v1))
	for range 2 {
		if r := c.settleLost(late); r.Outcome != events.Failed || r.Error.Code != "not_started" || !undone(r) || c.commits() != "4" {
			t.Errorf("it was not begun: %s %+v", r.Outcome, r.Error)
		}
	}
	if r := c.do(t.Context(), late); r.Outcome != events.Failed || !undone(r) || c.commits() != "4" {
		t.Errorf("the lost worker comes late: %s %+v", r.Outcome, r.Error)
	}
	older := c.job(deployInputs(v1))
	older.Fence.Grant = 1
	if r := c.do(t.Context(), older); r.Outcome != events.Failed || r.Error.Code != "stale_fence" || !undone(r) {
		t.Errorf("an older deployment: %s %+v", r.Outcome, r.Error)
	}
}

// observeTargets restarts the driver and returns its first report.
func (c *cluster) observeTargets(t *testing.T) []events.TargetInfo {
	c.restart() // the environment is still tracked after a restart
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go c.driver.Guard(ctx)
	list := c.driver.Targets()
	for ; list == nil && ctx.Err() == nil; list = c.driver.Targets() {
		time.Sleep(10 * time.Millisecond)
	}
	return list
}

func TestTargets_ReportsValueInFile(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	c.target["live"] = map[string]any{"url": c.url}
	sees := func(artifact string, healthy int) {
		t.Helper()
		if d := cmp.Diff([]events.TargetInfo{{Environment: "production", Run: "run-1", Artifact: artifact, Instances: 1, Healthy: healthy}}, c.observeTargets(t)); d != "" {
			t.Error(d)
		}
	}
	before := c.show(file)
	c.mustDo(deployInputs(v1))
	sees(v1, 1)
	c.push(map[string]string{file: strings.Replace(before, "sha256:0", v2[27:], 1) + "\n"})
	sees(v2, 1)
	if res, err := http.Get(c.url); err != nil { // this request makes the fake cluster sync with the branch
		t.Fatal(err)
	} else {
		res.Body.Close()
	}
	c.push(map[string]string{file: strings.Replace(before, "sha256:0", v1[27:], 1) + "\n"})
	c.stuck.Store(true)
	sees(v1, 0)
}

func TestTargets_WithoutLiveCheckAreUnobserved(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	delete(c.target, "live")
	c.mustDo(deployInputs(v1))
	if got := c.observeTargets(t); len(got) != 1 || got[0].Artifact != v1 || !got[0].Unobserved {
		t.Errorf("Targets() = %+v, want one unobserved target with %s", got, v1)
	}
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	c := newCluster(t, map[string]string{file: kustomization})
	for want, change := range map[string]func(target, with map[string]any){
		"repository and file are required":     func(target, _ map[string]any) { delete(target, "file") },
		"has no file shop/none.yaml":           func(target, _ map[string]any) { target["file"] = "shop/none.yaml" },
		"has no branch production":             func(target, _ map[string]any) { target["branch"] = "production" },
		"invalid repository file path":         func(target, _ map[string]any) { target["file"] = "../x" },
		"the canary strategy is not supported": func(_, with map[string]any) { with["strategy"] = "canary" },
		"no value found at images[2]":          func(target, _ map[string]any) { target["at"] = "images[2].digest" },
		"set create: true":                     func(target, _ map[string]any) { target["at"] = "images[name=web].digest" },
		"also[0]: at is required":              func(target, _ map[string]any) { target["also"] = []any{map[string]any{"value": "x"}} },
		"\"1.2\" is neither a digest nor an":   func(target, _ map[string]any) { target["at"] = "images[name=web].newTag" },
		"env is the only supported":            func(_, with map[string]any) { with["instances"] = 3 },
		"do it in the repository":              func(_, with map[string]any) { with["action"] = "remove" },
		"either url or command":                func(target, _ map[string]any) { target["live"] = map[string]any{} },
		"the artifact is not an image":         func(_, with map[string]any) { with["artifact"] = v1[27:] },
	} {
		target := map[string]any{"repository": c.bare, "file": file}
		with := deployInputs(v1)
		change(target, with)
		job := c.job(with)
		job.Environment = &events.TaskEnvironment{Name: "production", Target: map[string]any{"git": target}}
		if r := c.do(t.Context(), job); r.Outcome != events.Failed || !strings.Contains(r.Error.Message, want) || !undone(r) || r.Error.Retryable || c.commits() != "1" {
			t.Errorf("%s: %s %+v", want, r.Outcome, r.Error)
		}
	}
}
