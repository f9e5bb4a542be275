package docker

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestComposeModel_FindLeaders(t *testing.T) {
	m := composeModel{Services: map[string]serviceModel{
		"web": {Image: "shop", Build: "."}, "worker": {Image: "shop:latest"}, "built": {Build: "."}, "pinned": {Image: "shop:1"},
		"api": {Image: "api"}, "cron": {Image: artifactPlaceholder("api")}, "db": {Image: "postgres"}, "docs": {Build: "docs"},
	}}
	target := config{Services: map[string]string{"a": "web", "b": "api"}}
	got, err := m.findLeaders(target)
	if want := map[string]string{"web": "web", "worker": "web", "built": "web", "api": "api", "cron": "api"}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
	m.Services["api"] = serviceModel{Image: "shop"}
	if _, err := m.findLeaders(target); err == nil || !strings.Contains(err.Error(), "service worker has the same image as api and web") {
		t.Errorf("an ambiguous image: %v", err)
	}
}

func TestCompose_ServicesWithSameImage(t *testing.T) {
	f := newStackFixture(t)
	project, v3 := filepath.Base(f.dir), buildTestImage(t, f.driver, "conform", "v3", "ok")
	const file = `
services:
  web: {APP, depends_on: {migrate: {condition: service_completed_successfully}}}
  worker: {APP, restart: always}
  migrate: {APP, entrypoint: [` + programPath + `, healthy]}
  seed: {APP, entrypoint: [` + programPath + `, healthy]}
  console: {APP, profiles: [tools]}
  spare: {APP, deploy: {replicas: 0}}
  db: {OTHER}
`
	f.write("compose.yaml", file)
	status := func() events.TargetInfo {
		t.Helper()
		info, ok := f.driver.queryStatus(t.Context(), f.driver.drift.Environments()[0])
		if !ok {
			t.Fatal("no status")
		}
		return info
	}
	f.mustDeploy("shop", f.v1)
	r := f.request("shop", v3)
	requireSuccess(t, f.run(r))
	r.Fence.Version++
	requireSuccess(t, f.driver.Settle(t.Context(), r, testReporter{t}))
	f.wantRunning(project, v3, "web", "worker")
	f.wantRunning(project, f.v2, "db")
	all := f.containers(project)
	if len(all) != 5 || all["migrate"].Image != digestOf(v3) || all["seed"].Image != digestOf(v3) {
		t.Errorf("%d containers; the jobs ran %s and %s", len(all), all["migrate"].Image, all["seed"].Image)
	}

	back := f.request("shop", f.v1)
	back.Undo = v3
	requireSuccess(t, f.run(back))
	f.wantRunning(project, f.v1, "web", "worker")
	if job := f.containers(project)["migrate"]; job.State.StartedAt != all["migrate"].State.StartedAt {
		t.Error("the rollback ran the migration")
	}
	eventually(t, "web and worker are the only instances", func() bool { info := status(); return info.Instances == 2 && info.Healthy == 2 })
	if _, err := f.openProject(project).engine.ContainerRemove(t.Context(), f.containers(project)["worker"].ID, client.ContainerRemoveOptions{Force: true}); err != nil {
		t.Fatal(err)
	}
	if info := status(); info.Instances != 2 || info.Healthy != 1 || info.Artifact != f.v1 {
		t.Errorf("without the worker: %+v", info)
	}
}

func TestCompose_FailsIfAnotherServiceFails(t *testing.T) {
	f := newStackFixture(t)
	project := filepath.Base(f.dir)
	failing := func() deploy.Request {
		r := f.request("shop", f.v2)
		r.With.Bake, r.Run = crashBake, "dial"
		return r
	}

	// The worker's command is the run's ID, so only the new version crashes.
	f.write("compose.yaml", "services:\n  web: {APP}\n  worker: {APP, restart: always, entrypoint: ["+programPath+", '${PENSTOCK_RUN}', /nowhere, ok]}\n")
	good := f.request("shop", f.v1)
	good.Run = "conform"
	requireSuccess(t, f.run(good))
	r := failing()
	f.mustFail(r, "worker")
	f.wantRunning(project, f.v1, "web", "worker")
	r.Fence.Version++
	if got := f.driver.Settle(t.Context(), r, testReporter{t}); got.Facts[deploy.FactUndone] != true {
		t.Errorf("settle: %+v %+v", got, got.Error)
	}

	f.write("compose.yaml", "services:\n  web: {APP}\n  cache: {OTHER, entrypoint: ["+programPath+", dial, /nowhere]}\n")
	f.mustFail(failing(), "cache")
	f.wantRunning(project, f.v1, "web")
}
