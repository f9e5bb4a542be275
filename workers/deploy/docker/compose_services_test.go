package docker

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestCompose_NamedArtifacts(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	requireDocker(t)
	d := newTestDriver(t)
	v1, v2, bad := buildTestImage(t, d, "conform", "v1", "ok"), buildTestImage(t, d, "conform", "v2", "ok"), buildTestImage(t, d, "dial", "/nowhere")
	target := newComposeTarget(t, d, "placeholder")
	target["services"] = map[string]any{"web": "shop", "worker": "neighbour"}
	delete(target, "service")
	if text, err := os.ReadFile(target["compose"].(string)); err == nil { // point the placeholder images at a closed port, so that they are never pulled from a real registry
		writeFile(t, strings.NewReplacer("image: placeholder", "image: 127.0.0.1:1/none", "image: shop", "image: 127.0.0.1:1/none").Replace(string(text)), target["compose"].(string))
	}
	s := openStack(t, d, target)
	var grant int64
	request := func(worker string) deploy.Request { // only the worker artifact varies; the primary artifact is always v1
		grant++
		r := newStackRequest(grant, v1, target)
		r.Run, r.Artifacts = fmt.Sprint("r-", grant), map[string]string{"web": v1}
		if worker != "" {
			r.Artifacts["worker"] = worker
		}
		return r
	}
	run := func(r deploy.Request) events.Result { return d.Deploy(t.Context(), r, nil, testReporter{t}) }
	settle := func(r deploy.Request) events.Result {
		r.Fence.Version++
		return d.Settle(t.Context(), r, testReporter{t})
	}
	live := func() serviceSet {
		all, err := s.liveServices(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	requireSuccess(t, run(request("")))
	web := live()["shop"].containerID
	wantWorker := func(artifact string) {
		t.Helper()
		if now := live(); now["neighbour"].artifact != artifact || now["shop"].containerID != web {
			t.Fatalf("want the worker %q and the container %s: %+v", artifact, web, now)
		}
	}
	requireSuccess(t, run(request(v1)))
	r := request(v2)
	requireSuccess(t, run(r))
	requireSuccess(t, settle(r))
	wantWorker(v2)
	if info, ok := d.queryStatus(t.Context(), d.drift.Environments()[0]); !ok || info.Artifact != v1 || info.Named("web") != v1 || info.Named("worker") != v2 || info.Healthy != 2 {
		t.Errorf("%+v", info)
	}

	r = request(bad)
	for _, result := range []events.Result{run(r), settle(r)} {
		if result.Facts[deploy.FactUndone] != true || result.Facts[events.FactServed] != true {
			t.Errorf("a worker that crashes: %v %+v", result.Facts, result.Error)
		}
	}
	wantWorker(v2)
	r = request(missingImage(t))
	for _, result := range []events.Result{run(r), settle(r)} {
		if result.Facts[deploy.FactUndone] != true || result.Facts[events.FactServed] != nil {
			t.Errorf("a missing image: %v %+v", result.Facts, result.Error)
		}
	}
	wantWorker(v2)

	for _, earlier := range []string{v1, ""} {
		r = request(earlier)
		r.Undo = v1
		requireSuccess(t, run(r))
		requireSuccess(t, settle(r))
		wantWorker(earlier)
	}
	r = request("")
	r.Redeploy = events.KindRestart
	if requireSuccess(t, run(r)); live()["shop"].containerID == web {
		t.Error("a restart kept the container")
	}
}
