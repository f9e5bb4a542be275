package docker

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
)

// Program builds an image on the local Docker engine that runs the current
// executable with args, and returns it as an artifact. It is for tests and
// benchmarks. Down removes the image.
func (d *Driver) Program(ctx context.Context, args ...string) (artifact string, err error) {
	owner, err := d.installationID(ctx)
	if err != nil {
		return "", err
	}
	c, _, err := connectEngine(ctx, "")
	if err != nil {
		return "", err
	}
	defer c.Close()
	own, err := ensureSupervisorImage(ctx, c)
	if err != nil {
		return "", err
	}
	made, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{Image: own})
	if err != nil {
		return "", err
	}
	defer removeContainer(ctx, c, made.ID)
	name := fmt.Sprintf("penstock-program-%x", sha256.Sum256([]byte(owner+" "+strings.Join(args, " "))))[:30]
	entrypoint, _ := json.Marshal(append([]string{programPath}, args...))                   // strings always encode
	_, err = c.ContainerCommit(ctx, made.ID, client.ContainerCommitOptions{Reference: name, // Podman ignores Config
		Changes: []string{"ENTRYPOINT " + string(entrypoint)}, Config: &container.Config{Labels: map[string]string{labelInstallation: owner}}})
	if err != nil {
		return "", err
	}
	found, err := c.ImageInspect(ctx, name)
	return name + "@" + found.ID, err
}

// Down stops and removes all of the installation's containers, networks, volumes
// (with their data) and images on the local Docker engine.
func (d *Driver) Down(ctx context.Context) error {
	owner, err := d.installationID(ctx)
	if err != nil {
		return err
	}
	c, _, err := connectEngine(ctx, "")
	if err != nil {
		return err
	}
	defer c.Close()
	ours := client.Filters{}.Add("label", labelInstallation+"="+owner)
	var errs []error
	environments := map[string]bool{}
	stacks, err := c.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: ours.Clone().Add("label", labelRole+"="+roleStack)})
	errs = append(errs, err)
	for _, x := range stacks.Items {
		environments[x.Labels[labelEnvironment]] = true
		errs = append(errs, (&composeStack{dockerHost: &dockerHost{envScope: envScope{owner, x.Labels[labelEnvironment]}, engine: c}, project: x.Labels[labelProject]}).tearDown(ctx))
	}
	for _, role := range []string{roleSupervisor, roleInstance} { // remove the supervisors first, or they would restart the instances
		list, err := c.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: ours.Clone().Add("label", labelRole+"="+role)})
		errs = append(errs, err)
		for _, x := range list.Items {
			environments[x.Labels[labelEnvironment]] = true
			errs = append(errs, removeContainer(ctx, c, x.ID))
		}
	}
	networks, err := c.NetworkList(ctx, client.NetworkListOptions{Filters: ours})
	errs = append(errs, err)
	for _, x := range networks.Items {
		_, err := c.NetworkRemove(ctx, x.ID, client.NetworkRemoveOptions{})
		errs = append(errs, err)
	}
	volumes, err := c.VolumeList(ctx, client.VolumeListOptions{Filters: ours})
	errs = append(errs, err)
	for _, x := range volumes.Items {
		_, err := c.VolumeRemove(ctx, x.Name, client.VolumeRemoveOptions{})
		errs = append(errs, err)
	}
	for environment := range maps.Keys(environments) {
		errs = append(errs, envScope{owner, environment}.pruneImages(ctx, c, nil, 0))
	}
	images, err := c.ImageList(ctx, client.ImageListOptions{Filters: ours})
	errs = append(errs, err)
	for _, x := range images.Items {
		_, err := c.ImageRemove(ctx, x.ID, client.ImageRemoveOptions{Force: true})
		errs = append(errs, err)
	}
	return errors.Join(append(errs, pruneSupervisorImages(ctx, c, ""))...)
}

// removeContainer removes a container and waits until it is gone, even if another
// client is removing it. Its anonymous volumes stay, because they may hold data.
func removeContainer(ctx context.Context, c *client.Client, id string) error {
	for {
		_, err := c.ContainerRemove(ctx, id, client.ContainerRemoveOptions{Force: true})
		if err == nil || cerrdefs.IsNotFound(err) {
			return nil
		}
		if !cerrdefs.IsConflict(err) || ctx.Err() != nil {
			return err
		}
		time.Sleep(50 * time.Millisecond) // wait for the removal that is already in progress
	}
}
