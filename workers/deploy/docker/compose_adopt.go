package docker

import (
	"context"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// adoptedService is the state of a service that was started outside Penstock, before
// a deployment replaced its containers.
type adoptedService struct {
	Image   string `json:"image"`
	Running bool   `json:"running,omitempty"`
}

// planAdoption records the containers from outside Penstock that the attempt replaces,
// so that a rollback restores them instead of removing the stack.
func (c *stackDeployment) planAdoption(ctx context.Context) {
	p := &c.record.plan
	p.Inherited = len(c.previous) == 0 && len(c.before) > 0
	for _, x := range c.before {
		service := x.Config.Labels[labelService]
		leader := c.leaders[service]
		if _, deployed := c.previous[leader]; deployed || c.hasRelease(x) || !slices.Contains(p.Replaces, leader) {
			continue
		}
		if p.Adopts == nil {
			p.Adopts = map[string]adoptedService{}
		}
		p.Adopts[service] = adoptedService{Image: c.currentImage(ctx, x), Running: x.State.Running || p.Adopts[service].Running}
	}
}

// currentImage returns a reference to the image that a container runs.
func (s *composeStack) currentImage(ctx context.Context, x container.InspectResponse) string {
	if found, err := s.engine.ImageInspect(ctx, x.Config.Image); err == nil && found.ID == x.Image { // a tag may have moved
		return x.Config.Image
	}
	return x.Image
}

// adoptedServices returns the services to restore because want has no release for
// them.
func (c *stackDeployment) adoptedServices(want serviceSet) map[string]adoptedService {
	all := map[string]adoptedService{}
	for _, s := range c.previous {
		maps.Copy(all, recordFromLabels(s.labels).plan.Adopts)
	}
	maps.Copy(all, c.record.plan.Adopts)
	maps.DeleteFunc(all, func(service string, _ adoptedService) bool {
		leader := c.leaders[service]
		_, wanted := want[leader]
		_, live := c.previous[leader]
		return leader == "" || wanted || c.record.keepsService(leader) || !live && !slices.Contains(c.record.plan.Replaces, leader)
	})
	return all
}

// restoreAdopted recreates services with the images that they had before Penstock
// deployed them.
func (c *stackDeployment) restoreAdopted(ctx context.Context, request deploy.Request, adopted map[string]adoptedService) error {
	overrides := map[string]any{}
	var running, stopped []string
	for _, service := range slices.Sorted(maps.Keys(adopted)) {
		overrides[service] = map[string]any{"image": adopted[service].Image}
		if adopted[service].Running {
			running = append(running, service)
		} else {
			stopped = append(stopped, service)
		}
	}
	if len(stopped) > 0 { // recreating keeps anonymous volumes, and removing would not
		containers, err := c.allContainers(ctx)
		if err != nil {
			return err
		}
		for _, x := range containers {
			if slices.Contains(stopped, x.Config.Labels[labelService]) {
				if _, err := c.engine.ContainerStop(ctx, x.ID, client.ContainerStopOptions{}); err != nil {
					return err
				}
			}
		}
		if err := c.runWithOverrides(ctx, request, overrides, append([]string{"up", "--no-start", "--no-deps"}, stopped...)); err != nil {
			return err
		}
	}
	if len(running) == 0 {
		return nil
	}
	return c.runWithOverrides(ctx, request, overrides, append([]string{"up", "-d", "--no-deps"}, running...))
}
