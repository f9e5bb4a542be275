package docker

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
)

// warningReporter collects warnings.
type warningReporter struct {
	testReporter
	warnings *[]string
}

func (r warningReporter) Progress(line string) {
	if strings.HasPrefix(line, "warning:") {
		*r.warnings = append(*r.warnings, line)
	}
}

func TestDeploy_WarnsAboutImageVolumesAndKeepsThem(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c, d, ctx := requireDocker(t), newTestDriver(t), t.Context()
	s := envScope{d.engine.Info().Installation, "shop"}
	plain := buildTestImage(t, d, "conform", "v1", "ok")
	base, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{Image: digestOf(plain)})
	if err != nil {
		t.Fatal(err)
	}
	name := "penstock-test-" + s.shortHash()
	image, err := c.ContainerCommit(ctx, base.ID, client.ContainerCommitOptions{Reference: name, Changes: []string{"VOLUME /unlisted /listed"}})
	if err != nil || removeContainer(ctx, c, base.ID) != nil {
		t.Fatal(err)
	}
	target := map[string]any{"bind": "127.0.0.1", "healthTimeout": "1m", "bake": "10ms", "volumes": []any{s.resourceName() + ":/listed/:ro"}}
	var warnings []string
	requireSuccess(t, d.Deploy(ctx, newRequest(1, name+"@"+image.ID, target), nil, warningReporter{testReporter{t}, &warnings}))
	if len(warnings) != 1 || !strings.Contains(warnings[0], "VOLUME /unlisted") {
		t.Errorf("warnings: %q", warnings)
	}
	mounts := listContainers(t, c, s, roleInstance)[0].Mounts
	anonymous := mounts[slices.IndexFunc(mounts, func(m container.MountPoint) bool { return m.Destination == "/unlisted" })].Name
	requireSuccess(t, d.Deploy(ctx, newRequest(2, plain, target), nil, testReporter{t}))
	if _, err := c.VolumeRemove(context.WithoutCancel(ctx), anonymous, client.VolumeRemoveOptions{}); err != nil {
		t.Errorf("the replaced container's volume: %v", err)
	}
}
