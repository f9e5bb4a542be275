package docker

import (
	"context"
	"errors"
	"strings"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/client"
)

// This file covers the differences between Podman's Docker-compatible API and Docker's.

// shortTag returns an image tag as Docker lists it. Podman adds a registry to every tag.
func shortTag(tag string) string {
	return strings.TrimPrefix(strings.TrimPrefix(tag, "docker.io/library/"), "localhost/")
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
