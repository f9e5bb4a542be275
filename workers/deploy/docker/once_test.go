package docker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestRunOnce(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c, d := requireDocker(t), newTestDriver(t)
	site := newConformanceSite(t, c, d)
	site.Target["env"] = map[string]any{"GREETING": "hello"}
	conformance.RunOnce(t, site)
}

func TestRunOnce_CommandOnFirstHost(t *testing.T) {
	t.Parallel()
	requireDocker(t)
	d := newTestDriver(t)
	r := newStackRequest(1, buildTestImage(t, d, "conform", "v1", "ok"), map[string]any{"bind": "127.0.0.1", "hosts": []any{"", "unix://" + t.TempDir() + "/absent.sock"}})
	r.Once = &deploy.Once{Command: []string{programPath, "conform", "other", "ok"}, Args: []string{"once", "0"}}
	result := d.RunOnce(t.Context(), r, nil, testReporter{t})
	requireSuccess(t, result)
	if got := fmt.Sprint(result.Outputs["output"]); !strings.Contains(got, "version:other") {
		t.Errorf("the command did not replace the entrypoint: %s", got)
	}
}

func TestRunOnce_Compose(t *testing.T) {
	f := newStackFixture(t)
	c := requireDocker(t)
	f.write("compose.yaml", `
services:
  web: {APP, restart: always, depends_on: [db]}
  db: {OTHER, volumes: ["DATA:/data"]}
volumes:
  DATA: {OWNED}
`)
	f.write("compose.override.yaml", "services: {web: {environment: {GREETING: hello}}}")
	stack := openStack(t, f.driver, f.target)
	t.Cleanup(func() { stack.tearDown(context.Background()) })
	running := func(service string) (ids []string) {
		containers, err := stack.allContainers(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, x := range containers {
			if x.Config.Labels[labelService] == service {
				ids = append(ids, x.ID)
			}
		}
		return ids
	}

	r := f.request("shop", f.v1)
	r.Attempt, r.Once = "command", &deploy.Once{Command: []string{programPath, "conform", "$other", "ok", "once", "0"}}
	result := f.driver.RunOnce(t.Context(), r, nil, testReporter{t})
	requireSuccess(t, result)
	database := running("db")
	if got := fmt.Sprint(result.Outputs["output"]); !strings.Contains(got, "version:$other") || len(database) != 1 || len(running("web")) != 0 {
		t.Fatalf("got output %s, db %v and web %v; want the command's output, and only db running", got, database, running("web"))
	}

	conformance.RunOnce(t, &conformance.Site{Driver: f.driver, Kind: "docker", Target: f.target, Artifacts: workertest.NewArtifacts(),
		Artifact: func(version, _ string) string { return map[string]string{"v1": f.v1, "v2": f.v2}[version] },
		Running:  func() []string { return running("web") },
		Kill: func() { // the deployed container is listed first
			if _, err := c.ContainerRemove(t.Context(), running("web")[1], client.ContainerRemoveOptions{Force: true}); err != nil {
				t.Fatal(err)
			}
		}})
	if got := running("db"); !slices.Equal(got, database) {
		t.Errorf("the database was recreated: %v, then %v", database, got)
	}
}
