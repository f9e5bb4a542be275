package docker

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// labelOneOff is "True" for a container of docker compose run.
const labelOneOff = "com.docker.compose.oneoff"

// findKept returns the services of kept names that have a container, including one
// that a person created. Each has the image that it runs now.
func (c *change) findKept(ctx context.Context) (services, error) {
	if len(c.request.Keep) == 0 {
		return nil, nil
	}
	containers, err := c.containers(ctx)
	if err != nil {
		return nil, err
	}
	kept := services{}
	for _, name := range c.request.Keep {
		service := c.config.Services[name]
		own := slices.DeleteFunc(slices.Clone(containers), func(x container.InspectResponse) bool {
			return x.Config.Labels[labelService] != service || x.Config.Labels[labelOneOff] == "True"
		})
		if len(own) == 0 {
			c.to.Note("service " + service + " has no container; deploy " + name + " to start it")
			continue
		}
		x := own[max(0, slices.IndexFunc(own, func(x container.InspectResponse) bool { return x.State.Running }))]
		s := deployedService{name: name, artifact: x.Image, image: x.Image, container: shortID(x)}
		if found, err := c.engine.ImageInspect(ctx, x.Config.Image); err == nil && found.ID == x.Image { // a tag may have moved
			s.image = x.Config.Image
		}
		if strings.Contains(s.image, "@") {
			s.artifact = s.image
		}
		if c.ours(x) {
			s.artifact = cmp.Or(x.Config.Labels[labelArtifact], s.artifact)
		}
		driver.NoteDrift(c.to, c.request, name, s.artifact)
		kept[service] = s
	}
	return kept, nil
}

// leaves reports whether the attempt must not touch a service.
func (m mark) leaves(service string) bool { return slices.Contains(m.plan.Keeps, service) }
