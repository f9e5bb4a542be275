package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/secret"
	"github.com/penstock-cd/penstock/workers/proc"
)

// composeHealthTimeout is the default health timeout of a Compose stack. It is
// longer than usual because Docker's health checks start after 30 seconds by
// default.
const composeHealthTimeout = deploy.Span(2 * time.Minute)

// stackDeployment is one deployment of a Compose stack.
type stackDeployment struct {
	*composeStack
	request           deploy.Request
	record            attemptRecord
	previous, desired serviceSet
	kept              serviceSet // the services whose artifacts are in Request.Keep, as they were before the deployment
	artifacts         workers.Artifacts
	reporter          deploy.Reporter
	composeCommand    []string // docker compose, or docker-compose
	fileServices      []string // all services in the Compose file
}

// execute performs the deployment. Afterward the stack runs the desired services or
// the previous ones, or the result reports that its state is unknown.
func (c *stackDeployment) execute(ctx context.Context) events.Result {
	r, p := c.request, c.record.plan
	done := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": c.record.previous}}
	switch {
	case r.Undo == "", r.Removes() && len(c.previous) == 0: // proceed even if no deployed service is left to remove, because the stack may have other services
	case !r.Removes() && len(p.Replaces)+len(p.Drops) == 0:
		c.reporter.Note("nothing to roll back: the previous version is already live")
		return done
	case c.previous.withoutArtifacts(r.Keep).findByArtifact(r.Undo) == "":
		return driver.Untouched(ctx, &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("%s is live instead of %s, which was to be rolled back; check the environment and resolve this manually", c.previous.version(), events.ShortArtifact(r.Undo))})
	}
	if r.Removes() {
		return c.removeStack(ctx, done)
	}
	if err := c.validateAndPull(ctx); err != nil {
		return driver.Untouched(ctx, err)
	}
	err := c.reconcile(ctx, c.desired, r.Artifact, r.Run)
	if err = cmp.Or(err, ctx.Err()); err == nil {
		return done
	}
	served := false
	result := driver.Back(ctx, c.reporter, err, deploy.UndoTime+time.Duration(c.effectiveSettings(r).HealthTimeout), func(ctx context.Context) error {
		containers, err := c.deployedContainers(ctx)
		if err != nil {
			return err
		}
		served = c.record.affectedTraffic(containers)
		return c.restorePrevious(ctx)
	})
	return driver.WithServed(result, served)
}

// removeStack removes the whole stack.
func (c *stackDeployment) removeStack(ctx context.Context, done events.Result) events.Result {
	if ctx.Err() != nil {
		return driver.Untouched(ctx, ctx.Err())
	}
	ctx = context.WithoutCancel(ctx)
	err := c.tearDown(ctx)
	switch {
	case err == nil:
		return done
	case len(c.previous) == 0:
		return driver.Untouched(ctx, err)
	}
	return driver.WithServed(driver.Unknown(ctx, "undo_failed", fmt.Sprintf("%v; the stack was partly removed; check the environment before the next deployment", err)), true)
}

// restorePrevious restores the services that ran before the attempt.
func (c *stackDeployment) restorePrevious(ctx context.Context) error {
	if len(c.previous)+len(c.kept) > 0 {
		labels := c.previous.newestLabels()
		return c.reconcile(ctx, c.previous, recordFromLabels(labels).artifact, labels[labelRun])
	}
	if err := c.checkFence(ctx, c.record.fence); err != nil {
		return err
	}
	return c.tearDown(ctx)
}

// validateAndPull validates the Compose file and fetches the images. It changes no
// container.
func (c *stackDeployment) validateAndPull(ctx context.Context) error {
	for name := range c.request.Secrets {
		if _, ok := c.request.Values[name]; !ok {
			return &deploy.Failure{Code: "secret_unavailable", Message: fmt.Sprintf("cannot read secret %s, which the stack may need", name), Retryable: true}
		}
	}
	if err := c.findComposeCommand(ctx); err != nil {
		return err
	}
	var out strings.Builder
	if err := c.runCompose(ctx, c.request, &out, "config", "--services"); err != nil {
		return err
	}
	c.fileServices = strings.Fields(out.String())
	for _, service := range slices.Sorted(maps.Keys(c.desired)) {
		if !slices.Contains(c.fileServices, service) {
			return &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("%s has no service %q; available services: %s", c.config.Compose, service, strings.Join(c.fileServices, ", "))}
		}
	}
	for _, service := range c.record.plan.Replaces {
		s, r := c.desired[service], c.request
		r.Artifact = s.artifact
		if err := c.Bring(ctx, r, c.artifacts, c.reporter); err != nil {
			return driver.ArtifactUnavailable(s.artifact, err)
		}
		ref, _, err := c.findImage(ctx, c.engine, s.artifact)
		if err != nil {
			return err
		}
		if s.image = s.artifact; ref != s.artifact || !strings.Contains(ref, "@") { // a local image that was never pushed to a registry
			s.image = c.retentionTag(s.artifact)
		}
		c.desired[service] = s
	}
	return nil
}

// findComposeCommand selects the docker compose plugin, or else the standalone
// docker-compose.
func (c *stackDeployment) findComposeCommand(ctx context.Context) error {
	dir := filepath.Dir(c.config.Compose)
	if _, err := os.Stat(dir); err != nil {
		return &deploy.Failure{Code: "invalid_target", Message: "cannot find the Compose file on the worker: " + err.Error()}
	}
	c.composeCommand = []string{"docker", "compose"}
	if proc.Run(ctx, proc.Command{Args: append(c.composeCommand, "version"), Dir: dir, Env: proc.Env("DOCKER_CONFIG")}) == nil {
		return nil
	}
	c.composeCommand = []string{"docker-compose"}
	if _, err := exec.LookPath(c.composeCommand[0]); err != nil {
		return &deploy.Failure{Code: "no_compose", Message: "Docker Compose not found on this worker; install the docker-compose-plugin or docker-compose package"}
	}
	return nil
}

// runCompose runs docker compose for the stack with the request's environment
// variables. Secrets are passed only in the environment of that process.
func (c *stackDeployment) runCompose(ctx context.Context, request deploy.Request, out io.Writer, args ...string) error {
	variables, err := secret.Environ(request.Environ(), request.Values)
	if err != nil {
		return err
	}
	env := proc.Env("DOCKER_CONFIG", "SSH_AUTH_SOCK", "XDG_RUNTIME_DIR", "DOCKER_HOST="+c.endpoint.host)
	if c.endpoint.certDir != "" {
		env = append(env, "DOCKER_TLS_VERIFY=1", "DOCKER_CERT_PATH="+c.endpoint.certDir)
	}
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		env = append(env, name+"="+variables[name])
	}
	var stderr proc.Tail
	command := slices.Concat(c.composeCommand, []string{"-p", c.projectName(), "-f", c.config.Compose}, args)
	err = proc.Run(ctx, proc.Command{Args: command, Dir: filepath.Dir(c.config.Compose), Env: env, Stdout: out, Stderr: &stderr})
	if err != nil && ctx.Err() == nil {
		return &deploy.Failure{Code: "compose_failed", Message: fmt.Sprintf("%s: %v: %s", c.config.Compose, err, stderr.Lines(5))}
	}
	return err
}

// reconcile updates the whole stack to match its Compose file and the deployed
// services to match want, then waits until the changed services are healthy.
func (c *stackDeployment) reconcile(ctx context.Context, want serviceSet, artifact, run string) error {
	if err := c.checkFence(ctx, c.record.fence); err != nil {
		return err
	}
	request := c.request
	request.Artifact, request.Run = artifact, run
	if len(c.config.Services) > 0 {
		request.Artifacts = want.namedArtifacts()
		maps.Copy(request.Artifacts, c.kept.namedArtifacts())
	}
	if err := c.composeUp(ctx, request, want); err != nil {
		return err
	}
	containers, err := c.deployedContainers(ctx)
	if err != nil {
		return err
	}
	for _, x := range containers {
		if _, stays := want[x.Config.Labels[labelService]]; !stays && !c.record.keepsService(x.Config.Labels[labelService]) {
			if err := c.stopAndRemove(ctx, x.ID); err != nil {
				return err
			}
		}
	}
	now, attempts := servicesFromContainers(containers), map[string]string{}
	for service, s := range want {
		if c.record.keepsService(service) {
			continue
		}
		if slices.Contains(c.record.plan.Replaces, service) || now[service].containerID != s.containerID { // a change to the Compose file can also recreate a service's container
			attempts[service] = s.labels[labelAttempt]
		}
	}
	return c.waitHealthy(ctx, attempts, c.effectiveSettings(c.request))
}

// composeUp runs docker compose up. It skips the services whose artifacts are in
// Request.Keep and those that have no artifact yet.
func (c *stackDeployment) composeUp(ctx context.Context, request deploy.Request, want serviceSet) error {
	overrides := map[string]any{}
	for service, s := range want {
		overrides[service] = map[string]any{"image": s.image, "labels": s.labels}
	}
	text, err := json.Marshal(map[string]any{"services": overrides})
	if err != nil {
		return err
	}
	file, err := os.CreateTemp("", "penstock-*.yaml")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.WriteString(strings.ReplaceAll(string(text), "$", "$$")) // escape variable interpolation
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	args := []string{"-f", file.Name(), "up", "-d", "--remove-orphans"}
	started := slices.DeleteFunc(slices.Clone(c.fileServices), func(service string) bool {
		return c.record.keepsService(service) || overrides[service] == nil && c.config.deploysService(service)
	})
	if len(started) == 0 { // without service names, compose would start all of them
		return nil
	}
	if len(started) < len(c.fileServices) {
		args = slices.Concat(args, []string{"--no-deps"}, started)
	}
	c.reporter.Progress("running docker compose up for " + want.version().String())
	return c.runCompose(ctx, request, nil, args...)
}

// stopAndRemove stops a container gracefully and removes it, keeping its volumes.
func (s *composeStack) stopAndRemove(ctx context.Context, id string) error {
	_, err := s.engine.ContainerStop(ctx, id, client.ContainerStopOptions{})
	if err == nil {
		_, err = s.engine.ContainerRemove(ctx, id, client.ContainerRemoveOptions{Force: true})
	}
	if cerrdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// waitHealthy waits until the containers of the given services are healthy or, if
// they have no health check, have run for the bake time. attempts maps each service
// to the attempt that created it.
func (c *stackDeployment) waitHealthy(ctx context.Context, attempts map[string]string, set deploy.Settings) error {
	began := time.Now()
	return driver.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		containers, err := c.deployedContainers(ctx)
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
			attempt, watched := attempts[service]
			if !watched {
				continue
			}
			health := container.NoHealthcheck
			if x.State.Health != nil {
				health = x.State.Health.Status
			}
			switch {
			case x.Config.Labels[labelAttempt] != attempt:
				return false, errStale
			case !x.State.Running || x.RestartCount > 0:
				return false, c.unhealthyError(ctx, x, fmt.Sprintf("exited with status %d", x.State.ExitCode))
			case health == container.Unhealthy:
				return false, c.unhealthyError(ctx, x, "failed its health check")
			case health == container.Starting, health != container.Healthy && time.Since(began) < time.Duration(set.Bake):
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
