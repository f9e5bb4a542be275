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

// deployedService is a service of a stack that runs an artifact. Given the same
// image and labels, docker compose recreates identical containers or leaves them
// unchanged.
type deployedService struct {
	artifactName string // "" if the artifact is unnamed
	artifact     string
	image        string
	labels       map[string]string
	containerID  string // the short ID of one of its containers; "" if it has none yet
}

// serviceSet is the deployed services of a stack, by their name in the Compose file.
type serviceSet map[string]deployedService

// version returns the artifacts by name.
func (all serviceSet) version() driver.Version {
	version := driver.Version{}
	for _, s := range all {
		version[s.artifactName] = s.artifact
	}
	return version
}

// namedArtifacts returns the artifacts that have a name.
func (all serviceSet) namedArtifacts() map[string]string {
	version := all.version()
	delete(version, "")
	return version
}

// findByArtifact returns the first service that runs an artifact, or "".
func (all serviceSet) findByArtifact(artifact string) string {
	for _, service := range slices.Sorted(maps.Keys(all)) {
		if driver.Same(all[service].artifact, artifact) {
			return service
		}
	}
	return ""
}

// withoutArtifacts returns the services that run none of the named artifacts.
func (all serviceSet) withoutArtifacts(names []string) serviceSet {
	rest := maps.Clone(all)
	maps.DeleteFunc(rest, func(_ string, s deployedService) bool { return slices.Contains(names, s.artifactName) })
	return rest
}

// newestLabels returns the labels of the service that was deployed last.
func (all serviceSet) newestLabels() (labels map[string]string) {
	for _, s := range all {
		if labels == nil || recordFromLabels(labels).fence.Before(recordFromLabels(s.labels).fence) {
			labels = s.labels
		}
	}
	return labels
}

func shortID(x container.InspectResponse) string { return x.ID[:min(len(x.ID), 12)] }

// liveServices returns the live services. After an interrupted deployment, the older
// containers count as live.
func (s *composeStack) liveServices(ctx context.Context) (serviceSet, error) {
	containers, err := s.deployedContainers(ctx)
	return servicesFromContainers(containers), err
}

func servicesFromContainers(containers []container.InspectResponse) serviceSet {
	all := serviceSet{}
	for _, x := range containers {
		labels, service := maps.Clone(x.Config.Labels), x.Config.Labels[labelService]
		if other, ok := all[service]; ok && !recordFromLabels(labels).fence.Before(recordFromLabels(other.labels).fence) {
			continue
		}
		maps.DeleteFunc(labels, func(name, _ string) bool { return !strings.HasPrefix(name, "penstock.") })
		all[service] = deployedService{artifactName: labels[labelArtifactName], artifact: labels[labelArtifact], image: x.Config.Image, labels: labels, containerID: shortID(x)}
	}
	return all
}

// deploysService reports whether the target assigns an artifact to a service.
func (c config) deploysService(service string) bool {
	return service == c.Service || slices.Contains(slices.Collect(maps.Values(c.Services)), service)
}

// requestedServices returns the services that r deploys.
func (c config) requestedServices(r deploy.Request) (serviceSet, error) {
	if len(r.Artifacts) == 0 || len(c.Services) == 0 {
		if c.Service == "" {
			return nil, driver.Invalid(r, "docker", errors.New("service is required for an unnamed artifact; add it to the target, or deploy with artifacts"))
		}
		return serviceSet{c.Service: {artifact: r.Artifact}}, nil
	}
	all := serviceSet{}
	for name, artifact := range r.Artifacts {
		if c.Services[name] == "" {
			return nil, driver.Invalid(r, "docker", fmt.Errorf("services has no entry for artifact %s", name))
		}
		all[c.Services[name]] = deployedService{artifactName: name, artifact: artifact}
	}
	return all, nil
}

// planServices computes the desired services and the attempt's record. A service
// whose artifact is unchanged keeps its containers, unless this is a restart or no
// artifact changes. Services whose artifacts are in Request.Keep are not even
// started, because the task may lack their secrets.
func (c *stackDeployment) planServices(ctx context.Context) error {
	r := c.request
	c.record = attemptRecord{attempt: r.Attempt, fence: r.Fence, operation: operationDeploy, artifact: r.Artifact, previous: c.previous.newestLabels()[labelArtifact], plan: servicePlan{Before: map[string]string{}, Commits: c.commits}}
	p := &c.record.plan
	for service, s := range c.previous {
		p.Before[service] = s.containerID
	}
	if r.Removes() {
		c.record.operation, c.record.artifact, c.record.previous = operationRemove, r.Undo, r.Undo
		return nil
	}
	requested, err := c.config.requestedServices(r)
	if err != nil {
		return err
	}
	listed, restart := requested.withoutArtifacts(r.Keep), r.Undo == "" && r.Redeploy == events.KindRestart
	if s, ok := c.previous[listed.findByArtifact(r.Artifact)]; ok {
		c.record.previous = s.artifact
	}
	for _, name := range r.Keep {
		service := c.config.Services[name]
		p.Keeps = append(p.Keeps, service)
		delete(p.Before, service)
	}
	c.desired = maps.Clone(c.previous)
	if r.Undo != "" {
		c.record.previous = r.Undo
		undone := c.previous[c.previous.findByArtifact(r.Undo)].labels[labelAttempt]
		for _, service := range slices.Sorted(maps.Keys(c.previous)) {
			s := c.previous[service]
			if _, stays := requested[service]; !stays && s.artifactName != "" && (len(r.Artifacts) > 0 || s.labels[labelAttempt] == undone) {
				p.Drops = append(p.Drops, service)
				delete(c.desired, service)
			}
		}
	}
	all := slices.Sorted(maps.Keys(listed))
	p.Replaces = slices.DeleteFunc(slices.Clone(all), func(service string) bool {
		was, want := c.previous[service], requested[service]
		return driver.Same(was.artifact, want.artifact) && was.artifactName == want.artifactName
	})
	changesCommit := len(c.commits) > 0 && !slices.Equal(c.commits, liveCommits(c.previous))
	if restart || (r.Undo == "" || changesCommit) && len(p.Replaces) == 0 {
		p.Replaces = all
	}
	for _, service := range slices.Sorted(maps.Keys(c.leaders)) {
		if leader := c.leaders[service]; service != leader && slices.Contains(p.Replaces, leader) && !c.model.isJob(service) && !c.model.Services[service].isScaledToZero() {
			p.Followers = append(p.Followers, service)
		}
	}
	c.planAdoption(ctx)
	for _, service := range p.Replaces {
		s := requested[service]
		s.labels = c.record.addToLabels(c.roleLabels(roleStack))
		s.labels[labelRun], s.labels[labelArtifact] = r.Run, s.artifact
		if s.artifactName != "" {
			s.labels[labelArtifactName] = s.artifactName
		}
		c.desired[service] = s
	}
	return nil
}

// affectedTraffic reports whether the attempt has stopped or replaced a container
// that it planned to change, or has a running container of its own.
func (m attemptRecord) affectedTraffic(containers []container.InspectResponse) bool {
	running := func(match func(container.InspectResponse) bool) bool {
		return slices.ContainsFunc(containers, func(x container.InspectResponse) bool { return x.State.Running && match(x) })
	}
	for service, id := range m.plan.Before {
		changes := m.operation == operationRemove || slices.Contains(m.plan.Replaces, service) || slices.Contains(m.plan.Drops, service)
		if changes && !running(func(x container.InspectResponse) bool { return shortID(x) == id }) {
			return true
		}
	}
	return running(func(x container.InspectResponse) bool { return x.Config.Labels[labelAttempt] == m.attempt })
}

// checkProgress reports whether the containers reflect the completed attempt, or the
// state before it.
func (m attemptRecord) checkProgress(containers []container.InspectResponse) (complete, unchanged bool) {
	p, now := m.plan, servicesFromContainers(containers)
	complete, unchanged = len(containers) > 0, true
	for _, x := range containers {
		service, own := x.Config.Labels[labelService], x.Config.Labels[labelAttempt] == m.attempt
		if m.keepsService(service) {
			continue
		}
		replaced := slices.Contains(p.Replaces, service) || len(p.Replaces)+len(p.Drops) == 0
		dropped := slices.Contains(p.Drops, service)
		complete = complete && !dropped && (own || !replaced)
		unchanged = unchanged && !own && (x.State.Running || !replaced && !dropped)
	}
	for _, service := range p.Replaces {
		complete = complete && now[service].containerID != ""
	}
	for service := range p.Before {
		unchanged = unchanged && now[service].containerID != ""
	}
	return complete, unchanged
}
