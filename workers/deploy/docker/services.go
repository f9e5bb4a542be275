package docker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// deployedService is a service of a stack that runs an artifact. Its image and labels
// make docker compose create the same containers again, or leave them alone.
type deployedService struct {
	name      string // of the artifact; "" if it has none
	artifact  string
	image     string
	labels    map[string]string
	container string // the short ID of one of its containers; "" if it has none yet
}

// services are the deployed services of a stack, by their name in its file.
type services map[string]deployedService

// version returns the artifacts by name.
func (all services) version() driver.Version {
	version := driver.Version{}
	for _, s := range all {
		version[s.name] = s.artifact
	}
	return version
}

// named returns the artifacts that have a name.
func (all services) named() map[string]string {
	version := all.version()
	delete(version, "")
	return version
}

// find returns the first service that runs an artifact, or "".
func (all services) find(artifact string) string {
	for _, service := range slices.Sorted(maps.Keys(all)) {
		if driver.Same(all[service].artifact, artifact) {
			return service
		}
	}
	return ""
}

// without returns the services that do not run one of some names.
func (all services) without(names []string) services {
	rest := maps.Clone(all)
	maps.DeleteFunc(rest, func(_ string, s deployedService) bool { return slices.Contains(names, s.name) })
	return rest
}

// newest returns the labels of the service that was deployed last.
func (all services) newest() (labels map[string]string) {
	for _, s := range all {
		if labels == nil || markOf(labels).fence.Before(markOf(s.labels).fence) {
			labels = s.labels
		}
	}
	return labels
}

func shortID(x container.InspectResponse) string { return x.ID[:min(len(x.ID), 12)] }

// deployed returns what is live. Where a deployment was cut off, that is the older
// containers.
func (s *stack) deployed(ctx context.Context) (services, error) {
	containers, err := s.service(ctx)
	return servicesOf(containers), err
}

func servicesOf(containers []container.InspectResponse) services {
	all := services{}
	for _, x := range containers {
		labels, service := maps.Clone(x.Config.Labels), x.Config.Labels[labelService]
		if other, ok := all[service]; ok && !markOf(labels).fence.Before(markOf(other.labels).fence) {
			continue
		}
		maps.DeleteFunc(labels, func(name, _ string) bool { return !strings.HasPrefix(name, "penstock.") })
		all[service] = deployedService{name: labels[labelArtifactName], artifact: labels[labelArtifact], image: x.Config.Image, labels: labels, container: shortID(x)}
	}
	return all
}

// deploys reports whether the target gives a service an artifact.
func (c config) deploys(service string) bool {
	return service == c.Service || slices.Contains(slices.Collect(maps.Values(c.Services)), service)
}

// requested returns the services that r names.
func (c config) requested(r deploy.Request) (services, error) {
	if len(r.Artifacts) == 0 || len(c.Services) == 0 {
		if c.Service == "" {
			return nil, driver.Invalid(r, "docker", errors.New("the artifact has no name, so it needs service in the target; add that, or deploy with artifacts"))
		}
		return services{c.Service: {artifact: r.Artifact}}, nil
	}
	all := services{}
	for name, artifact := range r.Artifacts {
		if c.Services[name] == "" {
			return nil, driver.Invalid(r, "docker", fmt.Errorf("services has no entry for the artifact %s", name))
		}
		all[c.Services[name]] = deployedService{name: name, artifact: artifact}
	}
	return all, nil
}

// planServices sets what the stack is to run, and the mark of the attempt. Services
// whose artifact stays keep their containers, unless this is a restart or no
// artifact changes. Those of kept names are not even started, because the task may lack their secrets.
func (c *change) planServices() error {
	r := c.request
	c.mark = mark{attempt: r.Attempt, fence: r.Fence, does: doesBring, artifact: r.Artifact, previous: c.was.newest()[labelArtifact], plan: plan{Before: map[string]string{}}}
	p := &c.mark.plan
	for service, s := range c.was {
		p.Before[service] = s.container
	}
	if r.Removes() {
		c.mark.does, c.mark.artifact, c.mark.previous = doesRemove, r.Undo, r.Undo
		return nil
	}
	requested, err := c.config.requested(r)
	if err != nil {
		return err
	}
	listed, restart := requested.without(r.Keep), r.Undo == "" && r.Redeploy == events.KindRestart
	if s, ok := c.was[listed.find(r.Artifact)]; ok {
		c.mark.previous = s.artifact
	}
	for _, name := range r.Keep {
		service := c.config.Services[name]
		p.Keeps = append(p.Keeps, service)
		delete(p.Before, service)
	}
	c.want = maps.Clone(c.was)
	if r.Undo != "" {
		c.mark.previous = r.Undo
		undone := c.was[c.was.find(r.Undo)].labels[labelAttempt]
		for _, service := range slices.Sorted(maps.Keys(c.was)) {
			s := c.was[service]
			if _, stays := requested[service]; !stays && s.name != "" && (len(r.Artifacts) > 0 || s.labels[labelAttempt] == undone) {
				p.Drops = append(p.Drops, service)
				delete(c.want, service)
			}
		}
	}
	all := slices.Sorted(maps.Keys(listed))
	p.Replaces = slices.DeleteFunc(slices.Clone(all), func(service string) bool {
		was, want := c.was[service], requested[service]
		return driver.Same(was.artifact, want.artifact) && was.name == want.name
	})
	if restart || r.Undo == "" && len(p.Replaces) == 0 {
		p.Replaces = all
	}
	for _, service := range p.Replaces {
		s := requested[service]
		s.labels = c.mark.addTo(c.labels(roleStack))
		s.labels[labelRun], s.labels[labelArtifact] = r.Run, s.artifact
		if s.name != "" {
			s.labels[labelArtifactName] = s.name
		}
		c.want[service] = s
	}
	return nil
}

// served reports whether an attempt has stopped or replaced a container that it
// meant to change, or runs one of its own.
func (m mark) served(containers []container.InspectResponse) bool {
	running := func(match func(container.InspectResponse) bool) bool {
		return slices.ContainsFunc(containers, func(x container.InspectResponse) bool { return x.State.Running && match(x) })
	}
	for service, id := range m.plan.Before {
		changes := m.does == doesRemove || slices.Contains(m.plan.Replaces, service) || slices.Contains(m.plan.Drops, service)
		if changes && !running(func(x container.InspectResponse) bool { return shortID(x) == id }) {
			return true
		}
	}
	return running(func(x container.InspectResponse) bool { return x.Config.Labels[labelAttempt] == m.attempt })
}

// progress reports whether the containers are those of the completed attempt, or
// those from before it.
func (m mark) progress(containers []container.InspectResponse) (complete, unchanged bool) {
	p, now := m.plan, servicesOf(containers)
	complete, unchanged = len(containers) > 0, true
	for _, x := range containers {
		service, own := x.Config.Labels[labelService], x.Config.Labels[labelAttempt] == m.attempt
		if m.leaves(service) {
			continue
		}
		replaced := slices.Contains(p.Replaces, service) || len(p.Replaces)+len(p.Drops) == 0
		dropped := slices.Contains(p.Drops, service)
		complete = complete && !dropped && (own || !replaced)
		unchanged = unchanged && !own && (x.State.Running || !replaced && !dropped)
	}
	for _, service := range p.Replaces {
		complete = complete && now[service].container != ""
	}
	for service := range p.Before {
		unchanged = unchanged && now[service].container != ""
	}
	return complete, unchanged
}
