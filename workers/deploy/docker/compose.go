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

// Labels that docker compose sets on the resources it creates.
const (
	labelProject     = "com.docker.compose.project"
	labelService     = "com.docker.compose.service"
	labelVolume      = "com.docker.compose.volume"
	labelWorkingDir  = "com.docker.compose.project.working_dir"
	labelConfigFiles = "com.docker.compose.project.config_files"
)

// composeStack is an environment whose containers are managed by docker compose. It
// has no supervisor: the worker performs the deployment, and labels on the Docker
// host record the outcome for the next worker.
type composeStack struct {
	*dockerHost
	project string // the Compose project; "" until it is found or chosen
}

func (s *dockerHost) connect(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.connectLocked(ctx); err != nil {
		return driver.Unavailable(err)
	}
	return nil
}

// Deploy implements deploy.Driver.
func (s *composeStack) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) (result events.Result) {
	began := time.Now()
	if why, hint := targets.Strategy("docker", map[string]any{"compose": s.config.Compose.mainFile()}, r.Strategy); r.Undo == "" && why != "" {
		return driver.Untouched(ctx, &deploy.Failure{Code: "invalid_strategy", Message: fmt.Sprintf("environment %q: %s; %s", r.Environment, why, hint)})
	}
	if err := s.connect(ctx); err != nil {
		return driver.Untouched(ctx, err)
	}
	marks, err := s.listAttempts(ctx)
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	if len(marks) > 0 && r.Fence.Before(marks[len(marks)-1].fence) {
		return driver.Untouched(ctx, driver.Stale(r))
	}
	if slices.ContainsFunc(marks, func(m attemptRecord) bool { return m.attempt == r.Attempt }) {
		return s.Settle(ctx, r, to)
	}
	c := &stackDeployment{composeStack: s, request: r, artifacts: from, reporter: to}
	defer func() { s.restoreLiveFiles(ctx, r, result, to) }()
	wasStopped := len(marks) > 0 && marks[len(marks)-1].operation == operationRemove
	if err := c.prepare(ctx, wasStopped); err != nil {
		return driver.Untouched(ctx, err)
	}
	if err := s.saveAttempt(ctx, c.record); errors.Is(err, errStale) {
		return driver.Untouched(ctx, driver.Stale(r))
	} else if err != nil {
		return driver.Untouched(ctx, err)
	}
	result = c.execute(ctx)
	if result.Outcome != events.Succeeded {
		return result
	}
	ctx = context.WithoutCancel(ctx)
	containers, err := s.deployedContainers(ctx)
	result.Outputs["instances"], result.Outputs["url"], result.Outputs["durationMs"] = len(containers), s.serviceURL(containers), time.Since(began).Milliseconds()
	inUse, keep := slices.AppendSeq(slices.Collect(maps.Values(c.previous.version())), maps.Values(c.desired.version())), retainedImages
	if r.Action == deploy.ActionRemove {
		inUse, keep = nil, 0
	}
	if err := errors.Join(err, s.pruneImages(ctx, s.engine, inUse, keep)); err != nil {
		to.Note("cannot remove old images from the Docker host: " + err.Error())
	}
	return result
}

// checkTargetUnchanged returns an error if the environment has containers that its
// target no longer describes, which a rollback could not restore.
func (s *composeStack) checkTargetUnchanged(ctx context.Context) error {
	single, err := s.engine.ContainerList(ctx, client.ContainerListOptions{Filters: s.roleFilter(roleInstance)})
	if err != nil {
		return err
	}
	before := ""
	if len(single.Items) > 0 {
		before = "without compose"
	}
	containers, err := s.deployedContainers(ctx)
	for _, x := range containers {
		if name := x.Config.Labels[labelService]; !s.config.deploysService(name) {
			before = "as service " + name
		}
	}
	if err != nil || before == "" {
		return err
	}
	return &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("environment %[1]s was deployed %[2]s; restore that target, run penstock environments remove %[1]s, and then change the target", s.environment, before)}
}

// effectiveSettings returns the stack's settings, with defaults and the request's
// overrides applied.
func (s *composeStack) effectiveSettings(r deploy.Request) deploy.Settings {
	return deploy.Settings{HealthTimeout: composeHealthTimeout, Bake: deploy.DefaultBake}.Over(s.config.Settings).Over(r.With)
}

// Settle implements deploy.Driver. It inspects the containers without changing them.
func (s *composeStack) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) (result events.Result) {
	if err := s.connect(ctx); err != nil {
		return driver.Unknown(ctx, "target_unavailable", err.Error())
	}
	defer func() { s.restoreLiveFiles(ctx, r, result, to) }()
	marks, err := s.listAttempts(ctx)
	if err != nil {
		return driver.Unknown(ctx, "target_unavailable", err.Error())
	}
	m := attemptRecord{attempt: r.Attempt, operation: operationNone}
	for _, known := range marks {
		if known.attempt == r.Attempt {
			m = known
		}
	}
	if n := len(marks); n == 0 || marks[n-1].fence.Before(r.Fence) { // record the fence, so that the lost worker can make no more changes
		m.fence = r.Fence
		if err := s.saveAttempt(ctx, m); err != nil {
			return driver.Unknown(ctx, "target_unavailable", err.Error())
		}
	}
	containers, err := s.deployedContainers(ctx)
	all, allErr := s.allContainers(ctx)
	released, releasedErr := s.releaseContainers(ctx)
	if err := errors.Join(err, allErr, releasedErr); err != nil {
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
	n, served := len(containers), m.affectedTraffic(released)
	complete, unchanged := m.checkProgress(containers)
	for _, x := range released {
		own := x.Config.Labels[labelAttempt] == r.Attempt
		complete = complete && (own || !slices.Contains(m.plan.Followers, x.Config.Labels[labelService]))
		unchanged = unchanged && !own
	}
	done := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": "", "previous": m.previous, "instances": n, "url": s.serviceURL(containers), "durationMs": 0}}
	switch {
	case m.operation == operationNone:
		return driver.Untouched(ctx, &deploy.Failure{Code: "not_started", Message: "the attempt never reached the Docker host", Retryable: true})
	case m.operation == operationRemove && len(all) == 0:
		return done
	case unchanged && (n > 0 || len(all) == 0):
		return driver.WithServed(driver.Untouched(ctx, &deploy.Failure{Code: "worker_lost", Message: "the worker was lost; the previous version is still running", Retryable: true}), served)
	case m.operation == operationDeploy && complete:
		c, attempts := &stackDeployment{composeStack: s, request: r, reporter: to}, map[string]string{}
		for service, deployed := range servicesFromContainers(containers) {
			if deployed.labels[labelAttempt] == r.Attempt {
				attempts[service] = r.Attempt
			}
		}
		for _, service := range m.plan.Followers {
			attempts[service] = r.Attempt
		}
		if err = c.waitHealthy(ctx, attempts, nil, s.effectiveSettings(r)); err == nil {
			done.Outputs["artifact"] = m.artifact
			return done
		}
		return driver.WithServed(driver.Unknown(ctx, "half_deployed", fmt.Sprintf("the worker was lost, and %s is deployed but not healthy: %v; the previous version was %s; unlock the environment, then deploy one of the two", m.artifact, err, cmp.Or(m.previous, "none"))), served)
	}
	return driver.WithServed(driver.Unknown(ctx, "half_deployed", fmt.Sprintf("the worker was lost mid-deployment: of %d deployed containers, %d are running and %d have %s; the previous version was %s; unlock the environment, then deploy one of the two or remove the environment",
		n, running, own, m.artifact, cmp.Or(m.previous, "none"))), served)
}

// allContainers returns all containers of the stack, those of deployed services
// first.
func (s *composeStack) allContainers(ctx context.Context) ([]container.InspectResponse, error) {
	project, err := s.findProject(ctx)
	if project == "" {
		return nil, err
	}
	list, err := s.engine.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: client.Filters{}.Add("label", labelProject+"="+project)})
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
		if s.isDeployed(found.Container) {
			all = slices.Insert(all, 0, found.Container)
		} else {
			all = append(all, found.Container)
		}
	}
	return all, nil
}

// serviceContainers returns the stack's containers, except those of docker compose run.
func (s *composeStack) serviceContainers(ctx context.Context) ([]container.InspectResponse, error) {
	all, err := s.allContainers(ctx)
	return slices.DeleteFunc(all, func(x container.InspectResponse) bool { return x.Config.Labels[labelOneOff] == "True" }), err
}

// isDeployed reports whether a container belongs to a service that the target names
// and this environment deployed.
func (s *composeStack) isDeployed(x container.InspectResponse) bool {
	return x.Config.Labels[labelRole] == roleStack && s.hasRelease(x)
}

// hasRelease reports whether a container belongs to a deployed service, or to one of
// its followers or jobs.
func (s *composeStack) hasRelease(x container.InspectResponse) bool {
	labels := x.Config.Labels
	return slices.Contains([]string{roleStack, roleFollower, roleJob}, labels[labelRole]) && scopeFromLabels(labels) == s.envScope
}

// releaseContainers returns the containers of the deployed services and their
// followers, without jobs.
func (s *composeStack) releaseContainers(ctx context.Context) ([]container.InspectResponse, error) {
	all, err := s.allContainers(ctx)
	return slices.DeleteFunc(all, func(x container.InspectResponse) bool {
		return !s.hasRelease(x) || x.Config.Labels[labelRole] == roleJob
	}), err
}

// deployedContainers returns the containers of the deployed services.
func (s *composeStack) deployedContainers(ctx context.Context) ([]container.InspectResponse, error) {
	all, err := s.allContainers(ctx)
	return slices.DeleteFunc(all, func(x container.InspectResponse) bool { return !s.isDeployed(x) }), err
}

// tearDown removes the stack's containers and networks, even if its Compose file is
// gone. It keeps the volumes.
func (s *composeStack) tearDown(ctx context.Context) error {
	all, err := s.allContainers(ctx)
	if err != nil || s.project == "" {
		return err
	}
	for _, x := range all {
		if err := s.stopAndRemove(ctx, x.ID); err != nil {
			return err
		}
	}
	networks, err := s.engine.NetworkList(ctx, client.NetworkListOptions{Filters: client.Filters{}.Add("label", labelProject+"="+s.project)})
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

// serviceURL returns the URL of the lowest port that the service publishes, or "".
// With several services, it uses the first by name that publishes a port.
func (s *composeStack) serviceURL(containers []container.InspectResponse) string {
	containers = slices.SortedStableFunc(slices.Values(containers), func(a, b container.InspectResponse) int {
		return strings.Compare(a.Config.Labels[labelService], b.Config.Labels[labelService])
	})
	for _, x := range containers {
		ports := x.NetworkSettings.Ports
		for _, port := range slices.SortedFunc(maps.Keys(ports), func(a, b network.Port) int { return cmp.Compare(a.Num(), b.Num()) }) {
			if len(ports[port]) == 0 {
				continue
			}
			b, at := ports[port][0], s.endpoint.hostname()
			if at == loopback && b.HostIP.IsValid() && !b.HostIP.IsUnspecified() {
				at = b.HostIP.String()
			}
			return "http://" + net.JoinHostPort(at, b.HostPort)
		}
	}
	return ""
}

// Status returns the state of the deployed services and their followers.
func (s *composeStack) Status(ctx context.Context, r deploy.Request) (local.State, error) {
	state := local.State{Environment: r.Environment}
	if err := s.connect(ctx); err != nil {
		return state, err
	}
	containers, err := s.releaseContainers(ctx)
	group, present := local.GroupStatus{Weight: 100}, servicesFromContainers(containers)
	deployed := maps.Clone(present)
	maps.DeleteFunc(deployed, func(_ string, d deployedService) bool { return d.labels[labelRole] != roleStack })
	if labels := deployed.newestLabels(); labels != nil {
		record := recordFromLabels(labels)
		state.Live = &local.Live{Artifact: record.artifact, Run: labels[labelRun], Attempt: labels[labelAttempt]}
		for _, service := range record.plan.Followers {
			if _, ok := present[service]; !ok {
				group.Instances = append(group.Instances, local.InstanceStatus{Name: service})
			}
		}
	}
	for _, x := range slices.DeleteFunc(containers, s.hasCompleted) {
		group.Instances = append(group.Instances, local.InstanceStatus{Name: x.Name, Running: x.State.Running && !x.State.Restarting,
			Idle: x.State.Health != nil && x.State.Health.Status == container.Unhealthy})
	}
	state.Groups = []local.GroupStatus{group}
	return state, err
}

var errNoRouter = errors.New("a Docker Compose environment has no router to collect metrics; use another metrics provider, and docker logs to read its logs")

// Watch implements deploy.Watcher.
func (s *composeStack) Watch(context.Context, deploy.Request, time.Duration) (deploy.Seen, error) {
	return deploy.Seen{}, errNoRouter
}

// Match implements deploy.Reader.
func (s *composeStack) Match(context.Context, deploy.Request, string, time.Duration) (deploy.Matches, error) {
	return deploy.Matches{}, errNoRouter
}

// Output always fails, because a stack's logs could contain unmasked secrets.
func (s *composeStack) Output(context.Context, deploy.Request, string) (events.DeployedOutput, error) {
	return events.DeployedOutput{}, errNoRouter
}
