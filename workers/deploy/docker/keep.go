package docker

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// labelOneOff is "True" on a container created by docker compose run.
const labelOneOff = "com.docker.compose.oneoff"

// findKeptServices returns the services of kept artifacts that have a container,
// including one that was created manually. Each has the image that it currently
// runs.
func (c *stackDeployment) findKeptServices(ctx context.Context) (serviceSet, error) {
	if len(c.request.Keep) == 0 {
		return nil, nil
	}
	containers, err := c.allContainers(ctx)
	if err != nil {
		return nil, err
	}
	kept := serviceSet{}
	for _, name := range c.request.Keep {
		service := c.config.Services[name]
		own := slices.DeleteFunc(slices.Clone(containers), func(x container.InspectResponse) bool {
			return x.Config.Labels[labelService] != service || x.Config.Labels[labelOneOff] == "True"
		})
		if len(own) == 0 {
			c.reporter.Note("service " + service + " has no container; deploy " + name + " to start it")
			continue
		}
		x := own[max(0, slices.IndexFunc(own, func(x container.InspectResponse) bool { return x.State.Running }))]
		s := deployedService{artifactName: name, artifact: x.Image, image: c.currentImage(ctx, x), containerID: shortID(x)}
		if strings.Contains(s.image, "@") {
			s.artifact = s.image
		}
		if c.isDeployed(x) {
			s.artifact = cmp.Or(x.Config.Labels[labelArtifact], s.artifact)
		}
		driver.NoteDrift(c.reporter, c.request, name, s.artifact)
		kept[service] = s
	}
	return kept, nil
}

// keepsService reports whether the attempt must not touch a service.
func (m attemptRecord) keepsService(service string) bool {
	return slices.Contains(m.plan.Keeps, service)
}
