package docker

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestCompose_LeavesKeptArtifactsUntouched(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	requireDocker(t)
	d := newTestDriver(t)
	v1, v2, hotfix, bad := buildTestImage(t, d, "conform", "v1", "ok"), buildTestImage(t, d, "conform", "v2", "ok"), buildTestImage(t, d, "conform", "v9", "ok"), buildTestImage(t, d, "dial", "/nowhere")
	target := newComposeTarget(t, d, "127.0.0.1:1/none") // the placeholder must never be pulled from a real registry
	target["services"] = map[string]any{"web": "shop", "worker": "neighbour"}
	delete(target, "service")
	file := target["compose"].(string)
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, strings.NewReplacer("image: shop", "image: 127.0.0.1:1/none\n    depends_on: [neighbour]", `{PORT: "8080"}`, `{PORT: "8080", RUN: "${PENSTOCK_RUN}"}`).Replace(string(text)), file)
	s := openStack(t, d, target)
	t.Cleanup(func() { s.tearDown(context.WithoutCancel(t.Context())) })
	var grant int64
	request := func(web string) deploy.Request {
		grant++
		r := newStackRequest(grant, web, target)
		r.Run, r.Artifacts, r.Keep = fmt.Sprint("r-", grant), map[string]string{"web": web, "worker": v1}, []string{"worker"}
		return r
	}
	restart := func(web string) deploy.Request {
		r := request(web)
		r.Redeploy = events.KindRestart
		return r
	}
	run := func(r deploy.Request) events.Result { return d.Deploy(t.Context(), r, nil, testReporter{t}) }
	settle := func(r deploy.Request) events.Result {
		r.Fence.Version++
		return d.Settle(t.Context(), r, testReporter{t})
	}
	worker := func() container.InspectResponse {
		t.Helper()
		all, err := s.allContainers(t.Context())
		for _, x := range all {
			if x.Config.Labels[labelService] == "neighbour" && x.State.Running {
				return x
			}
		}
		t.Fatalf("no worker runs: %v", err)
		return container.InspectResponse{}
	}
	byHand := func() container.InspectResponse {
		t.Helper()
		override := filepath.Join(t.TempDir(), "hotfix.yaml")
		writeFile(t, fmt.Sprintf("services: {neighbour: {image: %q}}", digestOf(hotfix)), override)
		person := &stackDeployment{composeStack: s}
		if err := person.loadModel(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := person.runCompose(t.Context(), deploy.Request{}, "-f", override, "up", "-d", "neighbour"); err != nil {
			t.Fatal(err)
		}
		return worker()
	}

	requireSuccess(t, run(request(v1)))
	if live, err := s.liveServices(t.Context()); err != nil || len(live) != 1 {
		t.Fatalf("a deployment of web started the missing worker: %+v, %v", live, err)
	}
	both := request(v1)
	both.Keep = nil
	requireSuccess(t, run(both))
	first := worker()
	if requireSuccess(t, run(request(v1))); worker().ID != first.ID || first.Config.Labels[labelArtifact] != v1 {
		t.Fatal("the worker was recreated, or does not have the recorded artifact")
	}

	fixed := byHand()
	deployment, failing, undo := request(v2), request(bad), request(v1)
	undo.Undo = v2
	for _, r := range []deploy.Request{deployment, failing, undo} {
		for _, result := range []events.Result{run(r), settle(r)} {
			if fails := r.Artifact == bad; fails && result.Facts[deploy.FactUndone] != true || !fails && result.Outcome != events.Succeeded {
				t.Fatalf("%s: %s %+v", r.Run, result.Outcome, result.Error)
			}
		}
		if worker().ID != fixed.ID {
			t.Fatalf("%s replaced the hotfix", r.Run)
		}
	}

	r := restart(v1)
	requireSuccess(t, run(r))
	requireSuccess(t, settle(r))
	if worker().ID != fixed.ID {
		t.Fatal("a restart with the settings of web recreated the worker")
	}
	if info, ok := d.queryStatus(t.Context(), d.drift.Environments()[0]); !ok || info.Named("worker") == v1 {
		t.Errorf("drift is not reported: %+v", info)
	}

	added := request(v1) // roll back a deployment that only added web
	added.Undo = v1
	delete(added.Artifacts, "web")
	requireSuccess(t, run(added))
	if live, err := s.liveServices(t.Context()); err != nil || len(live) != 0 || worker().ID != fixed.ID {
		t.Errorf("%+v, %v", live, err)
	}
}
