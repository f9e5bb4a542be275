package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// Labels that docker compose gives to what it makes.
const (
	labelProject = "com.docker.compose.project"
	labelService = "com.docker.compose.service"
)

// stack is an environment whose containers docker compose makes. It has no
// supervisor: the worker carries out the deployment, and labels on the Docker host
// tell the next one what became of it.
type stack struct{ *site }

// project is the name of the stack for docker compose, which allows no dots.
func (s *stack) project() string { return strings.ReplaceAll(s.name(), ".", "") }

func (s *site) connect(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.open(ctx); err != nil {
		return driver.Unavailable(err)
	}
	return nil
}

// Deploy implements deploy.Driver.
func (s *stack) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	began := time.Now()
	if why, hint := targets.Strategy("docker", map[string]any{"compose": s.config.Compose}, r.Strategy); r.Undo == "" && why != "" {
		return driver.Untouched(ctx, &deploy.Failure{Code: "invalid_strategy", Message: fmt.Sprintf("environment %q: %s; %s", r.Environment, why, hint)})
	}
	if err := s.connect(ctx); err != nil {
		return driver.Untouched(ctx, err)
	}
	marks, err := s.marks(ctx)
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	if len(marks) > 0 && r.Fence.Before(marks[len(marks)-1].fence) {
		return driver.Untouched(ctx, driver.Stale(r))
	}
	if slices.ContainsFunc(marks, func(m mark) bool { return m.attempt == r.Attempt }) {
		return s.Settle(ctx, r, to)
	}
	c := &change{stack: s, request: r, from: from, to: to}
	if c.was, err = s.deployed(ctx); err == nil {
		c.held, err = c.findKept(ctx)
	}
	if err == nil {
		err = c.planServices()
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	if err := s.alien(ctx); err != nil && !r.Removes() {
		return driver.Untouched(ctx, err)
	}
	if err := s.put(ctx, c.mark); errors.Is(err, errStale) {
		return driver.Untouched(ctx, driver.Stale(r))
	} else if err != nil {
		return driver.Untouched(ctx, err)
	}
	result := c.run(ctx)
	if result.Outcome != events.Succeeded {
		return result
	}
	ctx = context.WithoutCancel(ctx)
	containers, err := s.service(ctx)
	result.Outputs["instances"], result.Outputs["url"], result.Outputs["durationMs"] = len(containers), s.published(containers), time.Since(began).Milliseconds()
	inUse, keep := slices.AppendSeq(slices.Collect(maps.Values(c.was.version())), maps.Values(c.want.version())), keepImages
	if r.Action == deploy.ActionRemove {
		inUse, keep = nil, 0
	}
	if err := errors.Join(err, s.forget(ctx, s.engine, inUse, keep)); err != nil {
		to.Note("images stay on the Docker host: " + err.Error())
	}
	return result
}

// alien returns an error if the environment has something that its target no longer
// describes, and that this one could not bring back.
func (s *stack) alien(ctx context.Context) error {
	single, err := s.engine.ContainerList(ctx, client.ContainerListOptions{Filters: s.filter(roleInstance)})
	if err != nil {
		return err
	}
	before := ""
	if len(single.Items) > 0 {
		before = "without compose"
	}
	containers, err := s.service(ctx)
	for _, x := range containers {
		if name := x.Config.Labels[labelService]; !s.config.deploys(name) {
			before = "as service " + name
		}
	}
	if err != nil || before == "" {
		return err
	}
	return &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("environment %[1]s was deployed %[2]s; give it that target again, run penstock environments remove %[1]s, and then change the target", s.environment, before)}
}

// settings are those that mean something for a stack.
func (s *stack) settings(r deploy.Request) deploy.Settings {
	return deploy.Settings{HealthTimeout: composeHealthTimeout, Bake: deploy.DefaultBake}.Over(s.config.Settings).Over(r.With)
}

// Settle implements deploy.Driver: it looks at what runs, and changes nothing.
func (s *stack) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	if err := s.connect(ctx); err != nil {
		return driver.Unknown(ctx, "target_unavailable", err.Error())
	}
	marks, err := s.marks(ctx)
	if err != nil {
		return driver.Unknown(ctx, "target_unavailable", err.Error())
	}
	m := mark{attempt: r.Attempt, does: doesNone}
	for _, known := range marks {
		if known.attempt == r.Attempt {
			m = known
		}
	}
	if n := len(marks); n == 0 || marks[n-1].fence.Before(r.Fence) { // from now on the lost worker is refused
		m.fence = r.Fence
		if err := s.put(ctx, m); err != nil {
			return driver.Unknown(ctx, "target_unavailable", err.Error())
		}
	}
	containers, err := s.service(ctx)
	all, allErr := s.containers(ctx)
	if err := errors.Join(err, allErr); err != nil {
		return driver.Unknown(ctx, "target_unavailable", err.Error())
	}
	own, running := 0, 0
	for _, x := range containers {
		if x.Config.Labels[labelAttempt] == r.Attempt {
			own++
		}
		if x.State.Running {
			running++
		}
	}
	n, served := len(containers), m.served(containers)
	complete, unchanged := m.progress(containers)
	done := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": "", "previous": m.previous, "instances": n, "url": s.published(containers), "durationMs": 0}}
	switch {
	case m.does == doesNone:
		return driver.Untouched(ctx, &deploy.Failure{Code: "not_started", Message: "the attempt never reached the Docker host", Retryable: true})
	case m.does == doesRemove && len(all) == 0:
		return done
	case unchanged && (n > 0 || len(all) == 0):
		return driver.WithServed(driver.Untouched(ctx, &deploy.Failure{Code: "worker_lost", Message: "the worker was lost, and what was there before runs", Retryable: true}), served)
	case m.does == doesBring && complete:
		c, attempts := &change{stack: s, request: r, to: to}, map[string]string{}
		for service, deployed := range servicesOf(containers) {
			if deployed.labels[labelAttempt] == r.Attempt {
				attempts[service] = r.Attempt
			}
		}
		if err = c.wait(ctx, attempts, s.settings(r)); err == nil {
			done.Outputs["artifact"] = m.artifact
			return done
		}
		return driver.WithServed(driver.Unknown(ctx, "half_deployed", fmt.Sprintf("the worker was lost, and %s is there but not healthy: %v; before it there was %s; free the environment, then deploy one of them", m.artifact, err, cmp.Or(m.previous, "nothing"))), served)
	}
	return driver.WithServed(driver.Unknown(ctx, "half_deployed", fmt.Sprintf("the worker was lost in the middle: of %d deployed containers %d run, and %d have %s; before it there was %s; free the environment, then deploy one of them, or remove it",
		n, running, own, m.artifact, cmp.Or(m.previous, "nothing"))), served)
}

// containers are those of the whole stack, the service's first.
func (s *stack) containers(ctx context.Context) ([]container.InspectResponse, error) {
	list, err := s.engine.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: client.Filters{}.Add("label", labelProject+"="+s.project())})
	if err != nil {
		return nil, err
	}
	var all []container.InspectResponse
	for _, item := range list.Items {
		found, err := s.engine.ContainerInspect(ctx, item.ID, client.ContainerInspectOptions{})
		if cerrdefs.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if s.ours(found.Container) {
			all = slices.Insert(all, 0, found.Container)
		} else {
			all = append(all, found.Container)
		}
	}
	return all, nil
}

// ours reports whether a container is one of a deployed service.
func (s *stack) ours(x container.InspectResponse) bool {
	return x.Config.Labels[labelRole] == roleStack && x.Config.Labels[labelInstallation] == s.installation
}

// service are the containers of the deployed services.
func (s *stack) service(ctx context.Context) ([]container.InspectResponse, error) {
	all, err := s.containers(ctx)
	return slices.DeleteFunc(all, func(x container.InspectResponse) bool { return !s.ours(x) }), err
}

// down takes the stack away, also when its file is gone. Volumes stay.
func (s *stack) down(ctx context.Context) error {
	all, err := s.containers(ctx)
	if err != nil {
		return err
	}
	for _, x := range all {
		if err := s.stopAndRemove(ctx, x.ID); err != nil {
			return err
		}
	}
	networks, err := s.engine.NetworkList(ctx, client.NetworkListOptions{Filters: client.Filters{}.Add("label", labelProject+"="+s.project())})
	if err != nil {
		return err
	}
	for _, x := range networks.Items {
		if _, err := s.engine.NetworkRemove(ctx, x.ID, client.NetworkRemoveOptions{}); err != nil && !cerrdefs.IsNotFound(err) {
			return err
		}
	}
	return nil
}

// published is where the service answers: at the lowest port of it that the file
// publishes, if there is one. Of several services, the first by name with a port counts.
func (s *stack) published(containers []container.InspectResponse) string {
	containers = slices.SortedStableFunc(slices.Values(containers), func(a, b container.InspectResponse) int {
		return strings.Compare(a.Config.Labels[labelService], b.Config.Labels[labelService])
	})
	for _, x := range containers {
		ports := x.NetworkSettings.Ports
		for _, port := range slices.SortedFunc(maps.Keys(ports), func(a, b network.Port) int { return cmp.Compare(a.Num(), b.Num()) }) {
			if len(ports[port]) == 0 {
				continue
			}
			b, at := ports[port][0], s.endpoint.name()
			if at == loopback && b.HostIP.IsValid() && !b.HostIP.IsUnspecified() {
				at = b.HostIP.String()
			}
			return "http://" + net.JoinHostPort(at, b.HostPort)
		}
	}
	return ""
}

// Status tells what runs of the service.
func (s *stack) Status(ctx context.Context, r deploy.Request) (local.State, error) {
	state := local.State{Environment: r.Environment}
	if err := s.connect(ctx); err != nil {
		return state, err
	}
	containers, err := s.service(ctx)
	group := local.GroupStatus{Weight: 100}
	if labels := servicesOf(containers).newest(); labels != nil {
		state.Live = &local.Live{Artifact: markOf(labels).artifact, Run: labels[labelRun], Attempt: labels[labelAttempt]}
	}
	for _, x := range containers {
		group.Instances = append(group.Instances, local.InstanceStatus{Name: x.Name, Running: x.State.Running, Idle: x.State.Health != nil && x.State.Health.Status == container.Unhealthy})
	}
	state.Groups = []local.GroupStatus{group}
	return state, err
}

var errNoRouter = errors.New("the environment is a stack of docker compose, which has no router that counts; use another provider of metrics, and docker logs for what it prints")

// Watch implements deploy.Watcher.
func (s *stack) Watch(context.Context, deploy.Request, time.Duration) (deploy.Seen, error) {
	return deploy.Seen{}, errNoRouter
}

// Match implements deploy.Reader.
func (s *stack) Match(context.Context, deploy.Request, string, time.Duration) (deploy.Matches, error) {
	return deploy.Matches{}, errNoRouter
}

// Output gives nothing: it would have the secrets in it.
func (s *stack) Output(context.Context, deploy.Request, string) (events.DeployedOutput, error) {
	return events.DeployedOutput{}, errNoRouter
}
