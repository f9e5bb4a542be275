package docker

import (
	"context"
	"errors"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// This file covers the differences between Podman's Docker-compatible API and Docker's.

// shortTag returns an image tag as Docker lists it. Podman adds a registry to every tag.
func shortTag(tag string) string {
	return strings.TrimPrefix(registry.ShortName(tag), "localhost/")
}

// createNamedContainer creates a container, and returns a conflict error if its name is
// in use. Podman reports that as an internal error.
func createNamedContainer(ctx context.Context, c *client.Client, o client.ContainerCreateOptions) (client.ContainerCreateResult, error) {
	made, err := c.ContainerCreate(ctx, o)
	if cerrdefs.IsInternal(err) && strings.Contains(err.Error(), "name is already in use") {
		err = errors.Join(cerrdefs.ErrConflict, err)
	}
	return made, err
}

// restartCheckInterval is how often an instance is checked for a manual restart.
const restartCheckInterval = 10 * time.Second

// removeIfRestarted removes the container if a user restarts it, so that the supervisor
// replaces it. Podman gives a restarted container a new address and may report no exit.
func (in *instance) removeIfRestarted(ctx context.Context) {
	for {
		select {
		case <-in.done:
			return
		case <-time.After(restartCheckInterval):
		}
		found, err := in.engine.ContainerInspect(ctx, in.id, client.ContainerInspectOptions{})
		if err != nil || in.started.IsZero() {
			continue
		}
		if started, err := time.Parse(time.RFC3339Nano, found.Container.State.StartedAt); err == nil && started.After(in.started) {
			in.log.Warn("replacing a container that was restarted manually", "container", in.containerName)
			if err := removeContainer(ctx, in.engine, in.id); err != nil {
				in.log.Warn("cannot remove restarted container", "container", in.containerName, "error", err)
			}
		}
	}
}
