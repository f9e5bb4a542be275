package docker

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// testReporter is a deploy.Reporter that writes to the test log.
type testReporter struct{ *testing.T }

func (q testReporter) Progress(line string) { q.Log(line) }
func (q testReporter) Note(line string)     { q.Log(line) }
func (q testReporter) Output(text string)   { q.Log(text) }

// newRequest returns a request to deploy an artifact to the environment "shop" with
// the given lock grant number.
func newRequest(grant int64, artifact string, target map[string]any) deploy.Request {
	return deploy.Request{Attempt: fmt.Sprint("task-", grant), Run: "r-1", Environment: "shop", Fence: events.Fence{Grant: grant, Version: 1},
		Strategy: "blue-green", Artifact: artifact, Target: target}
}

func requireSuccess(t *testing.T, r events.Result) string {
	t.Helper()
	if r.Outcome != events.Succeeded {
		t.Fatalf("%s %+v", r.Outcome, r.Error)
	}
	url, _ := r.Outputs["url"].(string)
	return url
}

func httpGetBody(url string) string {
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get(url)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return string(body)
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("did not come true: %s", what)
		}
	}
}

// A deployment survives the loss of its worker, its supervisor and its containers.
func TestDeploy_SurvivesRestarts(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("slow test; set PENSTOCK_LONG=1 to run it")
	}
	t.Parallel()
	c := requireDocker(t)
	d := newTestDriver(t)
	s := envScope{d.engine.Info().Installation, "shop"}
	target := map[string]any{"bind": "127.0.0.1", "healthTimeout": "30s", "bake": "10ms"}
	v1, v2 := buildTestImage(t, d, "conform", "v1", "ok"), buildTestImage(t, d, "conform", "v2", "ok")
	url := requireSuccess(t, d.Deploy(t.Context(), newRequest(1, v1, target), nil, testReporter{t}))
	if got := httpGetBody(url); got != "v1" {
		t.Fatalf("%s answers %s", url, got)
	}

	first := listContainers(t, c, s, roleInstance)[0]
	if _, err := c.ContainerRestart(t.Context(), first.ID, client.ContainerRestartOptions{}); err != nil {
		t.Log("the supervisor was faster:", err)
	}
	eventually(t, "an instance that somebody restarts is replaced", func() bool {
		list := listContainers(t, c, s, roleInstance)
		return len(list) == 1 && list[0].ID != first.ID && httpGetBody(url) == "v1"
	})

	before := listContainers(t, c, s, roleInstance)[0].ID
	restartSupervisor(t, c, s)
	eventually(t, "the next supervisor gives the same instance its traffic", func() bool { return httpGetBody(url) == "v1" })
	if list := listContainers(t, c, s, roleInstance); len(list) != 1 || list[0].ID != before {
		t.Errorf("after the supervisor was killed there are %+v, not %s", list, before)
	}

	target["bind"] = "127.0.0.2" // changing the bind address forces a new supervisor container
	moved := d.newHostGroup("shop", config{Bind: "127.0.0.2"}, false)
	defer moved.close()
	if _, err := moved[0].deployer.Status(t.Context(), deploy.Request{Environment: "shop"}); err != nil {
		t.Fatal(err)
	}
	url = strings.Replace(url, "127.0.0.1", "127.0.0.2", 1)
	eventually(t, "another supervisor gives it its traffic", func() bool { return httpGetBody(url) == "v1" })
	if list := listContainers(t, c, s, roleInstance); len(list) != 1 || list[0].ID != before {
		t.Errorf("after the supervisor was replaced there are %+v, not %s", list, before)
	}

	target["bake"] = "2s"
	second := newRequest(2, v2, target)
	worker := startWorkerProcess(t, d, second)
	eventually(t, "the new version runs beside the old one", func() bool { return len(listContainers(t, c, s, roleInstance)) == 2 })
	worker.Process.Kill()
	worker.Wait()
	if again := requireSuccess(t, d.Settle(t.Context(), deploy.Request{Attempt: second.Attempt, Environment: "shop", Target: target}, testReporter{t})); again != url {
		t.Errorf("the environment went from %s to %s", url, again)
	}
	if got := httpGetBody(url); got != "v2" {
		t.Errorf("after the worker was killed %s answers %s", url, got)
	}

	back := newRequest(3, v1, target)
	back.Undo = v2
	requireSuccess(t, d.Deploy(t.Context(), back, nil, testReporter{t}))
	if got := httpGetBody(url); got != "v1" {
		t.Errorf("after the rollback %s answers %s", url, got)
	}

	gone := newRequest(4, "", target)
	gone.Undo, gone.Action = v1, deploy.ActionRemove
	requireSuccess(t, d.Deploy(t.Context(), gone, nil, testReporter{t}))
	if list := listContainers(t, c, s, roleInstance); len(list) != 0 {
		t.Errorf("after the removal there are %+v", list)
	}
	if os.Getenv("PENSTOCK_LONG") != "" { // slow, because the supervisor waits for its idle timeout
		eventually(t, "a supervisor that has nothing to do goes", func() bool { return len(listContainers(t, c, s, roleSupervisor)) == 0 })
	}
}

func TestDeploy_RollsBackAfterSupervisorCrash(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c := requireDocker(t)
	d := newTestDriver(t)
	s := envScope{d.engine.Info().Installation, "shop"}
	target := map[string]any{"bind": "127.0.0.1", "healthTimeout": "30s", "bake": "10ms"}
	url := requireSuccess(t, d.Deploy(t.Context(), newRequest(1, buildTestImage(t, d, "conform", "v1", "ok"), target), nil, testReporter{t}))
	v2 := buildTestImage(t, d, "conform", "v2", "ok")
	result := make(chan events.Result, 1)
	go func() {
		result <- d.Deploy(t.Context(), newRequest(2, v2, map[string]any{"bind": "127.0.0.1", "healthTimeout": "30s", "bake": "1h"}), nil, testReporter{t})
	}()
	eventually(t, "the new version has the traffic", func() bool { return httpGetBody(url) == "v2" })
	if _, err := c.ContainerKill(t.Context(), s.resourceName(), client.ContainerKillOptions{}); err != nil {
		t.Fatal(err)
	}
	if r := <-result; r.Outcome != events.Failed || r.Error.Code != "supervisor_lost" || r.Facts[deploy.FactUndone] != true {
		t.Errorf("%+v %+v", r, r.Error)
	}
	if got, list := httpGetBody(url), listContainers(t, c, s, roleInstance); got != "v1" || len(list) != 1 {
		t.Errorf("%s answers %s, and there are %+v", url, got, list)
	}
}

// startWorkerProcess starts a worker process that deploys r.
func startWorkerProcess(t *testing.T, d *Driver, r deploy.Request) *exec.Cmd {
	t.Helper()
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0], "worker", d.engine.Info().Installation, string(text))
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return cmd
}

// workerMain is the main function of the process that startWorkerProcess starts.
func workerMain(installation, request string) {
	var r deploy.Request
	if err := json.Unmarshal([]byte(request), &r); err != nil {
		panic(err)
	}
	d := New(Options{})
	d.Greet(events.ServerInfo{Installation: installation})
	d.Deploy(context.Background(), r, nil, testReporter{&testing.T{}})
	os.Exit(0)
}

func TestDeploy_AppliesContainerOptions(t *testing.T) {
	t.Parallel()
	c := requireDocker(t)
	d := newTestDriver(t)
	s := envScope{d.engine.Info().Installation, "shop"}
	shared := "penstock-test-" + s.shortHash()
	if _, err := c.NetworkCreate(t.Context(), shared, client.NetworkCreateOptions{Labels: s.roleLabels("shared")}); err != nil {
		t.Fatal(err)
	}
	named, _, _ := strings.Cut(buildTestImage(t, d), "@")
	target := map[string]any{"supervisor": named, "bind": "127.0.0.1", "healthTimeout": "30s", "bake": "10ms", "containerPort": 9000, "command": []any{programPath, "conform", "v1"}, "args": []any{"ok"},
		"healthCommand": []any{programPath, "healthy"}, "networks": []any{shared}, "volumes": []any{s.resourceName() + ":/var/lib/shop:ro"}, "labels": map[string]any{"team": "shop"},
		"user": "1000:1000", "readOnly": true, "memory": "200m", "cpus": 0.5, "init": true, "stopTimeout": "20s", "env": map[string]any{"REGION": "north"}}
	url := requireSuccess(t, d.Deploy(t.Context(), newRequest(1, buildTestImage(t, d, "nothing"), target), nil, testReporter{t}))
	if got := httpGetBody(url); got != "v1" {
		t.Fatalf("%s answers %s", url, got)
	}
	found, err := c.ContainerInspect(t.Context(), listContainers(t, c, s, roleInstance)[0].ID, client.ContainerInspectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	x := found.Container
	got := []any{x.Config.User, x.Config.Labels["team"], *x.Config.StopTimeout, x.HostConfig.ReadonlyRootfs, x.HostConfig.Memory, x.HostConfig.NanoCPUs, x.HostConfig.Binds, len(x.NetworkSettings.Networks), x.HostConfig.Init}
	want := []any{"1000:1000", "shop", 20, true, int64(200 << 20), int64(5e8), []string{s.resourceName() + ":/var/lib/shop:ro"}, 2, new(true)}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("the container (-got +want):\n%s", diff)
	}
	if image := listContainers(t, c, s, roleSupervisor)[0].Image; image != named {
		t.Errorf("the supervisor is %s, not %s", image, named)
	}
	if env := strings.Join(x.Config.Env, "\n"); !strings.Contains(env, "REGION=north") || !strings.Contains(env, "PORT=9000") || !strings.Contains(env, "PENSTOCK_ENVIRONMENT=shop") {
		t.Error(env)
	}
}

func TestDeploy_PortInUse(t *testing.T) {
	t.Parallel()
	c := requireDocker(t)
	d := newTestDriver(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	r := d.Deploy(t.Context(), newRequest(1, "sha256:", map[string]any{"bind": "127.0.0.1", "port": l.Addr().(*net.TCPAddr).Port}), nil, testReporter{t})
	if r.Error == nil || r.Error.Code != "port_unavailable" || r.Facts[deploy.FactUndone] != true {
		t.Errorf("%+v %+v", r, r.Error)
	}
	if left := listContainers(t, c, envScope{d.engine.Info().Installation, "shop"}, roleSupervisor); len(left) != 0 {
		t.Errorf("there is %+v", left)
	}
}

func TestDeploy_InvalidTarget(t *testing.T) {
	for want, target := range map[string]map[string]any{
		`unknown field "image"`:           {"image": "shop"},
		`memory: invalid size "much"`:     {"memory": "much"},
		`either host or hosts, not both`:  {"host": "a", "hosts": []any{"b"}},
		`bind: invalid IP address "here"`: {"bind": "here"},
		`between 0 and 65535`:             {"port": 70000},
	} {
		r := New(Options{}).Deploy(t.Context(), newRequest(1, "", target), nil, testReporter{t})
		if r.Outcome != events.Failed || r.Error.Code != "invalid_target" || !strings.Contains(r.Error.Message, want) || r.Facts[deploy.FactUndone] != true {
			t.Errorf("%v: %+v %+v", target, r, r.Error)
		}
	}
}
