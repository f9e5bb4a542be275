package docker

import (
	"fmt"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// newStackDir returns a directory for Compose files. Its name, and so the project's,
// is unique on the Docker host.
func newStackDir(t *testing.T, d *Driver) string {
	t.Helper()
	if _, err := exec.LookPath("docker-compose"); err != nil && exec.Command("docker", "compose", "version").Run() != nil {
		t.Skip("neither docker compose nor docker-compose is installed")
	}
	dir := filepath.Join(t.TempDir(), d.engine.Info().Installation)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

// dataVolume returns a volume key that the stacks of other tests do not use.
func dataVolume(d *Driver) string { return "data-" + d.engine.Info().Installation }

// newComposeTarget writes a Compose file with an application, a second service and a
// volume, and returns a target for it.
func newComposeTarget(t *testing.T, d *Driver, neighborImage string) (target map[string]any) {
	t.Helper()
	neighborImage, _, _ = strings.Cut(neighborImage, "@")
	file := filepath.Join(newStackDir(t, d), "compose.yaml")
	writeFile(t, fmt.Sprintf(`
services:
  shop:
    image: shop
    environment: {PORT: "8080", DSN: "${PENSTOCK_SECRET_DB}"}
    ports: ["127.0.0.1::8080"]
    stop_grace_period: 1s
    volumes: ["%[4]s:/data"]
  neighbour:
    image: %[1]s
    environment: {PORT: "8080"}
    stop_grace_period: 1s
volumes:
  %[4]s:
    labels: {%[2]s: %[3]s}
`, neighborImage, labelInstallation, d.engine.Info().Installation, dataVolume(d)), file)
	return map[string]any{"compose": file, "service": "shop", "bake": "300ms", "healthTimeout": "30s"}
}

// openStack returns a read-only connection to a test's stack.
func openStack(t *testing.T, d *Driver, target map[string]any) *composeStack {
	t.Helper()
	c, err := parseConfig(deploy.Request{Environment: "shop", Target: target})
	if err != nil {
		t.Fatal(err)
	}
	f := d.newHostGroup("shop", c, true)
	t.Cleanup(f.close)
	s := f[0].deployer.(*composeStack)
	if err := s.connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	return s
}

// moveToRegistry pushes an image to a registry that runs until the test ends,
// removes the local copy, and returns its reference.
func moveToRegistry(t *testing.T, c *client.Client, artifact string) string {
	t.Helper()
	images := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(images.Close)
	name := strings.TrimPrefix(images.URL, "http://") + "/shop"
	if _, err := c.ImageTag(t.Context(), client.ImageTagOptions{Source: digestOf(artifact), Target: name}); err != nil {
		t.Fatal(err)
	}
	push, err := c.ImagePush(t.Context(), name, client.ImagePushOptions{RegistryAuth: "e30="}) // the test registry needs no credentials
	if err == nil {
		err = push.Wait(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	found, err := c.ImageInspect(t.Context(), name)
	if err != nil || len(found.RepoDigests) != 1 {
		t.Fatal(found.RepoDigests, err)
	}
	if _, err := c.ImageRemove(t.Context(), digestOf(artifact), client.ImageRemoveOptions{Force: true}); err != nil {
		t.Fatal(err)
	}
	return found.RepoDigests[0]
}

func newStackRequest(grant int64, artifact string, target map[string]any) deploy.Request {
	r := newRequest(grant, artifact, target)
	r.Strategy = "recreate"
	return r
}

func TestCompose_DeployAndRollBack(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c := requireDocker(t)
	d := newTestDriver(t)
	v1, v2, bad := buildTestImage(t, d, "conform", "v1", "ok"), moveToRegistry(t, c, buildTestImage(t, d, "conform", "v2", "ok")), buildTestImage(t, d, "dial", "/nowhere")
	target := newComposeTarget(t, d, v1)
	s := openStack(t, d, target)
	runs := func(version, artifact, attempt string) {
		t.Helper()
		list, err := s.deployedContainers(t.Context())
		if err != nil || len(list) != 1 {
			t.Fatalf("%d containers, %v", len(list), err)
		}
		if got := httpGetBody(s.serviceURL(list)); got != version || list[0].Config.Labels[labelArtifact] != artifact || list[0].Config.Labels[labelAttempt] != attempt {
			t.Errorf("%s answers, by %v", got, list[0].Config.Labels)
		}
	}

	first := newStackRequest(1, v1, target)
	first.Secrets, first.Values = map[string]string{"db": "env:NOWHERE"}, map[string]string{"db": "swordfish-and-chips"}
	requireSuccess(t, d.Deploy(t.Context(), first, nil, testReporter{t}))
	runs("v1", v1, "task-1")
	if list, _ := s.deployedContainers(t.Context()); !slices.Contains(list[0].Config.Env, "DSN=swordfish-and-chips") {
		t.Error("the stack does not have its secret")
	}

	other := maps.Clone(target)
	other["service"] = "neighbour"
	if r := d.Deploy(t.Context(), newStackRequest(2, v1, other), nil, testReporter{t}); r.Error == nil || !strings.Contains(r.Error.Message, "was deployed as service shop; ") || r.Facts[deploy.FactUndone] != true {
		t.Errorf("another service: %+v %+v", r, r.Error)
	}
	r := d.Deploy(t.Context(), newStackRequest(2, bad, target), nil, testReporter{t})
	if r.Outcome != events.Failed || r.Error.Code != "never_healthy" || r.Facts[deploy.FactUndone] != true {
		t.Errorf("%+v %+v", r, r.Error)
	}
	runs("v1", v1, "task-1")

	r = d.Deploy(t.Context(), newStackRequest(3, v2, target), nil, testReporter{t})
	if requireSuccess(t, r); r.Outputs["previous"] != v1 || r.Outputs["artifact"] != v2 || r.Outputs["instances"] != 1 {
		t.Errorf("%+v", r.Outputs)
	}
	runs("v2", v2, "task-3")
	if list, _ := s.deployedContainers(t.Context()); list[0].Config.Image != v2 {
		t.Errorf("the container was made of %s", list[0].Config.Image)
	}
	if r := d.Deploy(t.Context(), newStackRequest(2, v1, target), nil, testReporter{t}); r.Error == nil || r.Error.Code != "stale_fence" || r.Facts[deploy.FactUndone] != true {
		t.Errorf("an older fence: %+v %+v", r, r.Error)
	}

	back := newStackRequest(4, v1, target)
	back.Undo = v2
	requireSuccess(t, d.Deploy(t.Context(), back, nil, testReporter{t}))
	runs("v1", v1, "task-4")

	gone := newStackRequest(5, "", target)
	gone.Undo, gone.Action = v1, deploy.ActionRemove
	requireSuccess(t, d.Deploy(t.Context(), gone, nil, testReporter{t}))
	if left, err := s.allContainers(t.Context()); err != nil || len(left) != 0 {
		t.Errorf("%d containers are left, %v", len(left), err)
	}
	if _, err := c.VolumeInspect(t.Context(), s.project+"_"+dataVolume(d), client.VolumeInspectOptions{}); err != nil {
		t.Errorf("the volume: %v", err)
	}
	if r := d.Deploy(t.Context(), newStackRequest(4, v1, target), nil, testReporter{t}); r.Error == nil || r.Error.Code != "stale_fence" {
		t.Errorf("an older fence when nothing runs: %+v %+v", r, r.Error)
	}
}

func TestCompose_SettleAfterLostWorker(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c := requireDocker(t)
	d := newTestDriver(t)
	v1, v2 := buildTestImage(t, d, "conform", "v1", "ok"), buildTestImage(t, d, "conform", "v2", "ok")
	target := newComposeTarget(t, d, v1)
	s := openStack(t, d, target)
	settle := func(attempt string, grant int64) events.Result {
		return d.Settle(t.Context(), deploy.Request{Attempt: attempt, Environment: "shop", Fence: events.Fence{Grant: grant, Version: 2}, Target: target}, testReporter{t})
	}
	for range 2 {
		if r := settle("task-1", 1); r.Error == nil || r.Error.Code != "not_started" || r.Facts[deploy.FactUndone] != true {
			t.Errorf("never begun: %+v %+v", r, r.Error)
		}
	}
	if r := d.Deploy(t.Context(), newStackRequest(1, v1, target), nil, testReporter{t}); r.Error == nil || r.Error.Code != "stale_fence" {
		t.Errorf("the lost worker comes late: %+v %+v", r, r.Error)
	}
	requireSuccess(t, d.Deploy(t.Context(), newStackRequest(2, v1, target), nil, testReporter{t}))

	slow := newStackRequest(3, v2, target)
	slow.With.Bake = deploy.Span(1 << 40)
	slow.With.HealthTimeout = deploy.Span(1 << 41)
	worker := startWorkerProcess(t, d, slow)
	eventually(t, "the new version runs", func() bool {
		list, err := s.deployedContainers(t.Context())
		return err == nil && len(list) == 1 && list[0].State.Running && list[0].Config.Labels[labelAttempt] == "task-3"
	})
	worker.Process.Kill()
	worker.Wait()
	for range 2 {
		r := settle("task-3", 3)
		if requireSuccess(t, r); r.Outputs["artifact"] != v2 || r.Outputs["previous"] != v1 {
			t.Errorf("%+v", r.Outputs)
		}
	}
	list, _ := s.deployedContainers(t.Context())
	if _, err := c.ContainerStop(t.Context(), list[0].ID, client.ContainerStopOptions{}); err != nil {
		t.Fatal(err)
	}
	if r := settle("task-3", 3); r.Outcome != events.Inconclusive || !strings.Contains(r.Error.Message, v1) {
		t.Errorf("half: %+v %+v", r, r.Error)
	}
}

func TestCompose_UnsupportedSettings(t *testing.T) {
	stack := map[string]any{"compose": "/srv/shop/compose.yaml", "service": "shop"}
	for want, change := range map[string]func(*deploy.Request){
		"set strategy: recreate":                func(r *deploy.Request) { r.Strategy = "canary" },
		"instances, port: not supported":        func(r *deploy.Request) { r.Target["port"], r.With.Instances = 80, 2 },
		"service (the service in it to deploy)": func(r *deploy.Request) { delete(r.Target, "service") },
		"the absolute path of a Compose file":   func(r *deploy.Request) { r.Target["compose"] = "compose.yaml" },
		"or a list of such paths":               func(r *deploy.Request) { r.Target["compose"] = []any{"/srv/compose.yaml", "prod.yaml"} },
		"a list of one or more paths":           func(r *deploy.Request) { r.Target["compose"] = []any{} },
		"compose must be the path":              func(r *deploy.Request) { r.Target["compose"] = 7 },
		"not a valid Compose project name":      func(r *deploy.Request) { r.Target["project"] = "My Shop" },
		"set both compose":                      func(r *deploy.Request) { r.Target = map[string]any{"project": "shop"} },
		"healthHeaders, healthInterval, healthStatus, init, stopTimeout, trustedProxies, workers: not supported": func(r *deploy.Request) {
			maps.Copy(r.Target, map[string]any{"trustedProxies": []any{}, "healthHeaders": map[string]any{"Host": "shop"}, "healthStatus": 204,
				"healthInterval": "1s", "init": true, "stopTimeout": "1s", "workers": map[string]any{"jobs": map[string]any{"args": []any{"work"}}}})
		},
		"healthHeaders, healthInterval, healthStatus, trustedProxies, workers: not supported": func(r *deploy.Request) {
			r.With = deploy.Settings{TrustedProxies: []string{"10.0.0.0/8"}, HealthHeaders: map[string]string{"Host": "shop"}, HealthStatus: 204,
				HealthInterval: 1, Workers: map[string]deploy.Worker{"jobs": {Args: []string{"work"}}}}
		},
	} {
		r := newStackRequest(1, "", map[string]any{"compose": stack["compose"], "service": stack["service"]})
		change(&r)
		if got := New(Options{}).Deploy(t.Context(), r, nil, testReporter{t}); got.Outcome != events.Failed || !strings.Contains(got.Error.Message, want) || got.Facts[deploy.FactUndone] != true {
			t.Errorf("%s: %+v %+v", want, got, got.Error)
		}
	}
}
