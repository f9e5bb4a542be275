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

// composeHealthTimeout replaces the usual one: health checks of containers begin
// after 30 seconds where nobody says otherwise.
const composeHealthTimeout = deploy.Span(2 * time.Minute)

// change is one deployment of a stack.
type change struct {
	*stack
	request   deploy.Request
	mark      mark
	was, want services
	held      services // of kept names, as they were found
	from      workers.Artifacts
	to        deploy.Reporter
	program   []string // docker compose, or docker-compose
	listed    []string // all services in the file
}

// run carries the request out. In the end the stack runs the wanted services, or
// those from before, or the result says that nobody knows.
func (c *change) run(ctx context.Context) events.Result {
	r, p := c.request, c.mark.plan
	done := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": c.mark.previous}}
	switch {
	case r.Undo == "", r.Removes() && len(c.was) == 0: // there may be other services
	case !r.Removes() && len(p.Replaces)+len(p.Drops) == 0:
		c.to.Note("nothing is to be undone: what it brings back is live")
		return done
	case c.was.without(r.Keep).find(r.Undo) == "":
		return driver.Untouched(ctx, &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("%s is live instead of %s, which should be rolled back; a person must decide", c.was.version(), events.ShortArtifact(r.Undo))})
	}
	if r.Removes() {
		return c.remove(ctx, done)
	}
	if err := c.prepare(ctx); err != nil {
		return driver.Untouched(ctx, err)
	}
	err := c.converge(ctx, c.want, r.Artifact, r.Run)
	if err = cmp.Or(err, ctx.Err()); err == nil {
		return done
	}
	served := false
	result := driver.Back(ctx, c.to, err, deploy.UndoTime+time.Duration(c.settings(r).HealthTimeout), func(ctx context.Context) error {
		containers, err := c.service(ctx)
		if err != nil {
			return err
		}
		served = c.mark.served(containers)
		return c.restore(ctx)
	})
	return driver.WithServed(result, served)
}

// remove takes the whole stack away.
func (c *change) remove(ctx context.Context, done events.Result) events.Result {
	if ctx.Err() != nil {
		return driver.Untouched(ctx, ctx.Err())
	}
	ctx = context.WithoutCancel(ctx)
	err := c.down(ctx)
	switch {
	case err == nil:
		return done
	case len(c.was) == 0:
		return driver.Untouched(ctx, err)
	}
	return driver.WithServed(driver.Unknown(ctx, "undo_failed", fmt.Sprintf("%v; parts of the stack are gone; check the environment before the next deployment", err)), true)
}

// restore brings back the services from before the attempt.
func (c *change) restore(ctx context.Context) error {
	if len(c.was)+len(c.held) > 0 {
		labels := c.was.newest()
		return c.converge(ctx, c.was, markOf(labels).artifact, labels[labelRun])
	}
	if err := c.current(ctx, c.mark.fence); err != nil {
		return err
	}
	return c.down(ctx)
}

// prepare checks the file and gets the images. It changes no container.
func (c *change) prepare(ctx context.Context) error {
	for name := range c.request.Secrets {
		if _, ok := c.request.Values[name]; !ok {
			return &deploy.Failure{Code: "secret_unavailable", Message: fmt.Sprintf("the secret %s could not be read, and the stack may need it", name), Retryable: true}
		}
	}
	if err := c.findProgram(ctx); err != nil {
		return err
	}
	var out strings.Builder
	if err := c.compose(ctx, c.request, &out, "config", "--services"); err != nil {
		return err
	}
	c.listed = strings.Fields(out.String())
	for _, service := range slices.Sorted(maps.Keys(c.want)) {
		if !slices.Contains(c.listed, service) {
			return &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("%s has no service %q; it has: %s", c.config.Compose, service, strings.Join(c.listed, ", "))}
		}
	}
	for _, service := range c.mark.plan.Replaces {
		s, r := c.want[service], c.request
		r.Artifact = s.artifact
		if err := c.Bring(ctx, r, c.from, c.to); err != nil {
			return driver.ArtifactUnavailable(s.artifact, err)
		}
		ref, _, err := c.find(ctx, c.engine, s.artifact)
		if err != nil {
			return err
		}
		if s.image = s.artifact; ref != s.artifact || !strings.Contains(ref, "@") { // it was never in a registry
			s.image = c.kept(s.artifact)
		}
		c.want[service] = s
	}
	return nil
}

// findProgram chooses the plugin of docker, or the program that was before it.
func (c *change) findProgram(ctx context.Context) error {
	dir := filepath.Dir(c.config.Compose)
	if _, err := os.Stat(dir); err != nil {
		return &deploy.Failure{Code: "invalid_target", Message: "the worker does not find the file of the stack: " + err.Error()}
	}
	c.program = []string{"docker", "compose"}
	if proc.Run(ctx, proc.Command{Args: append(c.program, "version"), Dir: dir, Env: proc.Env("DOCKER_CONFIG")}) == nil {
		return nil
	}
	c.program = []string{"docker-compose"}
	if _, err := exec.LookPath(c.program[0]); err != nil {
		return &deploy.Failure{Code: "no_compose", Message: "this worker has neither docker compose nor docker-compose; install the package docker-compose-plugin or docker-compose there"}
	}
	return nil
}

// compose runs docker compose for the stack, with the variables of a request. Secrets are variables of
// this process only.
func (c *change) compose(ctx context.Context, request deploy.Request, out io.Writer, args ...string) error {
	variables, err := secret.Environ(request.Environ(), request.Values)
	if err != nil {
		return err
	}
	env := proc.Env("DOCKER_CONFIG", "SSH_AUTH_SOCK", "XDG_RUNTIME_DIR", "DOCKER_HOST="+c.endpoint.host)
	if c.endpoint.certs != "" {
		env = append(env, "DOCKER_TLS_VERIFY=1", "DOCKER_CERT_PATH="+c.endpoint.certs)
	}
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		env = append(env, name+"="+variables[name])
	}
	var said proc.Tail
	command := slices.Concat(c.program, []string{"-p", c.project(), "-f", c.config.Compose}, args)
	err = proc.Run(ctx, proc.Command{Args: command, Dir: filepath.Dir(c.config.Compose), Env: env, Stdout: out, Stderr: &said})
	if err != nil && ctx.Err() == nil {
		return &deploy.Failure{Code: "compose_failed", Message: fmt.Sprintf("%s: %v: %s", c.config.Compose, err, said.Lines(5))}
	}
	return err
}

// converge brings the whole stack to what its file says and the deployed services to
// want, and waits until those that changed are healthy.
func (c *change) converge(ctx context.Context, want services, artifact, run string) error {
	if err := c.current(ctx, c.mark.fence); err != nil {
		return err
	}
	request := c.request
	request.Artifact, request.Run = artifact, run
	if len(c.config.Services) > 0 {
		request.Artifacts = want.named()
		maps.Copy(request.Artifacts, c.held.named())
	}
	if err := c.up(ctx, request, want); err != nil {
		return err
	}
	containers, err := c.service(ctx)
	if err != nil {
		return err
	}
	for _, x := range containers {
		if _, stays := want[x.Config.Labels[labelService]]; !stays && !c.mark.leaves(x.Config.Labels[labelService]) {
			if err := c.stopAndRemove(ctx, x.ID); err != nil {
				return err
			}
		}
	}
	now, attempts := servicesOf(containers), map[string]string{}
	for service, s := range want {
		if c.mark.leaves(service) {
			continue
		}
		if slices.Contains(c.mark.plan.Replaces, service) || now[service].container != s.container { // a change in the file recreates it, too
			attempts[service] = s.labels[labelAttempt]
		}
	}
	return c.wait(ctx, attempts, c.settings(c.request))
}

// up runs docker compose up. It leaves out services that are kept or have no artifact yet.
func (c *change) up(ctx context.Context, request deploy.Request, want services) error {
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
	_, err = file.WriteString(strings.ReplaceAll(string(text), "$", "$$")) // which would be variables
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	args := []string{"-f", file.Name(), "up", "-d", "--remove-orphans"}
	started := slices.DeleteFunc(slices.Clone(c.listed), func(service string) bool {
		return c.mark.leaves(service) || overrides[service] == nil && c.config.deploys(service)
	})
	if len(started) == 0 { // without names it would start all
		return nil
	}
	if len(started) < len(c.listed) {
		args = slices.Concat(args, []string{"--no-deps"}, started)
	}
	c.to.Progress("docker compose brings " + want.version().String())
	return c.compose(ctx, request, nil, args...)
}

// stopAndRemove ends a container gracefully. Its volumes stay.
func (s *stack) stopAndRemove(ctx context.Context, id string) error {
	_, err := s.engine.ContainerStop(ctx, id, client.ContainerStopOptions{})
	if err == nil {
		_, err = s.engine.ContainerRemove(ctx, id, client.ContainerRemoveOptions{Force: true})
	}
	if cerrdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// wait returns when the containers of some services are healthy, or, without a health
// check, have run for the bake time. attempts has the attempt that made each service.
func (c *change) wait(ctx context.Context, attempts map[string]string, set deploy.Settings) error {
	began := time.Now()
	return driver.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		containers, err := c.service(ctx)
		if err != nil {
			return false, err
		}
		waiting, now := "", servicesOf(containers)
		for service := range attempts {
			if now[service].container == "" {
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
				return false, c.sick(ctx, x, fmt.Sprintf("ended with exit status %d", x.State.ExitCode))
			case health == container.Unhealthy:
				return false, c.sick(ctx, x, "is unhealthy, as its health check says")
			case health == container.Starting, health != container.Healthy && time.Since(began) < time.Duration(set.Bake):
				waiting = service
			}
		}
		if waiting != "" && time.Since(began) > time.Duration(set.HealthTimeout) {
			return false, &deploy.Failure{Code: "never_healthy", Message: fmt.Sprintf("service %s was not healthy within %s", waiting, set.HealthTimeout), Retryable: true}
		}
		return waiting == "", nil
	})
}

// sick says what is wrong with a container, and shows the last that it printed.
func (c *change) sick(ctx context.Context, x container.InspectResponse, what string) error {
	if logs, err := c.engine.ContainerLogs(ctx, x.ID, client.ContainerLogsOptions{ShowStdout: true, ShowStderr: true, Tail: "20"}); err == nil {
		var said strings.Builder
		demultiplex(&said, &said, logs)
		logs.Close()
		c.to.Output(said.String())
	}
	return &deploy.Failure{Code: "never_healthy", Message: fmt.Sprintf("container %s %s", strings.TrimPrefix(x.Name, "/"), what), Retryable: true}
}
