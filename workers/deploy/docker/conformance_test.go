package docker

import (
	"os"
	"slices"
	"testing"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestConformance(t *testing.T) {
	skipUnlessLong(t)
	c := requireDocker(t)
	conformance.Run(t, func(t *testing.T) *conformance.Site { return newConformanceSite(t, c, newTestDriver(t)) })
}

func newConformanceSite(t *testing.T, c *client.Client, d *Driver) *conformance.Site {
	s := envScope{d.engine.Info().Installation, "shop"}
	return &conformance.Site{Driver: d, Kind: "docker", Target: map[string]any{"bind": "127.0.0.1", "healthTimeout": "20s", "bake": "10ms"},
		Artifacts:     workertest.NewArtifacts(),
		HealthCommand: []string{programPath, "healthy"},
		Artifact:      func(version, mode string) string { return buildTestImage(t, d, "conform", version, mode) },
		Running: func() []string {
			running := []string{}
			for _, x := range listContainers(t, c, s, roleInstance) {
				running = append(running, x.Labels[labelArtifact])
			}
			slices.Sort(running)
			return running
		},
		Kill: func() { restartSupervisor(t, c, s) },
	}
}

// restartSupervisor kills the supervisor of s, like a crash, and waits until the
// engine has restarted it.
func restartSupervisor(t *testing.T, c *client.Client, s envScope) {
	t.Helper()
	found, err := c.ContainerInspect(t.Context(), s.resourceName(), client.ContainerInspectOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.ContainerRestart(t.Context(), found.Container.ID, client.ContainerRestartOptions{}); err != nil {
		t.Fatal(err)
	}
}

// skipUnlessLong skips a slow test unless PENSTOCK_LONG is set.
func skipUnlessLong(t *testing.T) {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("slow test; set PENSTOCK_LONG=1 to run it")
	}
}
