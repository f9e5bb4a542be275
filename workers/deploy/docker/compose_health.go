package docker

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// hasCompleted reports whether a container ran to a successful end and is not meant
// to run again. A service that the target names must keep running.
func (s *composeStack) hasCompleted(x container.InspectResponse) bool {
	policy := x.HostConfig.RestartPolicy
	return !s.isDeployed(x) && x.State.Status == container.StateExited && x.State.ExitCode == 0 && !policy.IsAlways() && !policy.IsUnlessStopped()
}

// waitHealthy waits until containers are healthy or, if they have no health check,
// have run for the bake time. attempts maps each service with a release to the
// attempt that created it. others has the IDs of more containers to wait for, which
// may restart while they wait for those services.
func (c *stackDeployment) waitHealthy(ctx context.Context, attempts map[string]string, others map[string]bool, set deploy.Settings) error {
	began := time.Now()
	firstSeen := map[string]time.Time{} // by container ID and start time
	earlierRestarts := map[string]int{}
	for _, x := range c.before {
		earlierRestarts[x.ID] = x.RestartCount
	}
	return driver.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		containers, err := c.serviceContainers(ctx)
		if err != nil {
			return false, err
		}
		waiting, now := "", servicesFromContainers(containers)
		for service := range attempts {
			if now[service].containerID == "" {
				waiting = service
			}
		}
		for _, x := range containers {
			service := x.Config.Labels[labelService]
			attempt, released := attempts[service]
			if !released && !others[x.ID] {
				continue
			}
			since := began
			if start := x.ID + x.State.StartedAt; x.RestartCount > 0 {
				if firstSeen[start].IsZero() {
					firstSeen[start] = time.Now()
				}
				since = firstSeen[start]
			}
			health := container.NoHealthcheck
			if x.State.Health != nil {
				health = x.State.Health.Status
			}
			switch {
			case released && x.Config.Labels[labelAttempt] != attempt:
				return false, errStale
			case c.hasCompleted(x):
			case !x.State.Running, released && x.State.Restarting:
				return false, c.unhealthyError(ctx, x, fmt.Sprintf("exited with status %d", x.State.ExitCode))
			case released && x.RestartCount > earlierRestarts[x.ID]: // a restart clears the exit status
				return false, c.unhealthyError(ctx, x, "exited and was restarted")
			case x.State.Restarting:
				waiting = service
			case health == container.Unhealthy:
				return false, c.unhealthyError(ctx, x, "failed its health check")
			case health == container.Starting, health != container.Healthy && time.Since(since) < time.Duration(set.Bake):
				waiting = service
			}
		}
		if waiting != "" && time.Since(began) > time.Duration(set.HealthTimeout) {
			return false, &deploy.Failure{Code: "never_healthy", Message: fmt.Sprintf("service %s did not become healthy within %s", waiting, set.HealthTimeout), Retryable: true}
		}
		return waiting == "", nil
	})
}

// unhealthyError writes a container's last log lines to the task output and returns
// an error that describes its problem.
func (c *stackDeployment) unhealthyError(ctx context.Context, x container.InspectResponse, problem string) error {
	if logs, err := c.engine.ContainerLogs(ctx, x.ID, client.ContainerLogsOptions{ShowStdout: true, ShowStderr: true, Tail: "20"}); err == nil {
		var output strings.Builder
		demultiplex(&output, &output, logs)
		logs.Close()
		c.reporter.Output(output.String())
	}
	return &deploy.Failure{Code: "never_healthy", Message: fmt.Sprintf("container %s %s", strings.TrimPrefix(x.Name, "/"), problem), Retryable: true}
}
