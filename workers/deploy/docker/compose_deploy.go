package docker

import (
	"cmp"
	"context"
	"encoding/json"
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
	composeCommand    []string         // docker compose, or docker-compose
	files             []string         // the Compose files, in order
	commits           []deployedCommit // see servicePlan.Commits
	commitFiles       manifest         // the checked-out files; nil without a commit
	model             composeModel
	leaders           map[string]string           // see findLeaders
	before            []container.InspectResponse // the containers of the stack's services before the attempt
}

// prepare selects the project and plans the attempt. It changes no container.
func (c *stackDeployment) prepare(ctx context.Context, wasStopped bool) (err error) {
	if !c.request.Removes() {
		requested, err := c.config.requestedServices(c.request)
		if err == nil {
			err = c.checkTargetUnchanged(ctx)
		}
		if err == nil {
			err = c.selectCommit(ctx)
		}
		if err == nil {
			err = c.loadModel(ctx)
		}
		if err == nil {
			err = c.checkMountsAreLocal()
		}
		if err == nil {
			err = c.checkServicesExist(requested.withoutArtifacts(c.request.Keep))
		}
		if err == nil {
			err = c.selectProject(ctx, wasStopped)
		}
		if err != nil {
			return err
		}
	}
	if c.before, err = c.serviceContainers(ctx); err != nil {
		return err
	}
	if c.previous, err = c.liveServices(ctx); err != nil {
		return err
	}
	if c.kept, err = c.findKeptServices(ctx); err != nil {
		return err
	}
	return c.planServices(ctx)
}

// checkServicesExist returns an error if the Compose files lack one of the services.
func (c *stackDeployment) checkServicesExist(services serviceSet) error {
	for _, service := range slices.Sorted(maps.Keys(services)) {
		if _, ok := c.model.Services[service]; !ok {
			return invalidTargetf("%s has no service %q; available services: %s", c.config.Compose.mainFile(), service, strings.Join(slices.Sorted(maps.Keys(c.model.Services)), ", "))
		}
	}
	return nil
}

// execute performs the deployment. Afterward the stack runs the desired services or
// the previous ones, or the result reports that its state is unknown.
func (c *stackDeployment) execute(ctx context.Context) events.Result {
	r, p := c.request, c.record.plan
	done := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": r.Artifact, "previous": c.record.previous}}
	switch {
	case r.Undo == "", r.Removes() && len(c.previous) == 0: // the stack may have other services, even if no deployed one is left to remove
	case !r.Removes() && len(p.Replaces)+len(p.Drops) == 0:
		c.reporter.Note("nothing to roll back: the previous version is already live")
		return done
	case c.previous.withoutArtifacts(r.Keep).findByArtifact(r.Undo) == "":
		return driver.Untouched(ctx, &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("%s is live instead of %s, which was to be rolled back; check the environment and resolve this manually", c.previous.version(), events.ShortArtifact(r.Undo))})
	}
	if r.Removes() && r.Action == "" && recordFromLabels(c.previous.newestLabels()).plan.Inherited {
		return c.restoreInheritedStack(ctx, done)
	}
	if r.Removes() {
		return c.removeStack(ctx, done)
	}
	if err := c.validateAndPull(ctx); err != nil {
		return driver.Untouched(ctx, err)
	}
	err := c.reconcile(ctx, c.desired, r.Artifact, r.Run, r.Undo != "" || r.Redeploy != "")
	if err = cmp.Or(err, ctx.Err()); err == nil {
		return done
	}
	served := false
	result := driver.Back(ctx, c.reporter, err, deploy.UndoTime+time.Duration(c.effectiveSettings(r).HealthTimeout), func(ctx context.Context) error {
		containers, err := c.releaseContainers(ctx)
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
	if c.request.Action == "" && len(c.previous) == 0 {
		projects, err := c.listProjects(ctx)
		if err != nil {
			return driver.Untouched(ctx, err)
		}
		if projects[c.project].adopted {
			c.reporter.Note("nothing to roll back: the containers of Compose project " + c.project + " were not deployed by Penstock")
			return done
		}
	}
	err := c.tearDown(ctx)
	switch {
	case err == nil:
		return done
	case len(c.previous) == 0:
		return driver.Untouched(ctx, err)
	}
	return driver.WithServed(driver.Unknown(ctx, "undo_failed", fmt.Sprintf("%v; the stack was partly removed; check the environment before the next deployment", err)), true)
}

// restoreInheritedStack rolls back the first deployment to a stack that was started
// outside Penstock.
func (c *stackDeployment) restoreInheritedStack(ctx context.Context, done events.Result) events.Result {
	if err := c.loadModel(ctx); err != nil {
		return driver.Untouched(ctx, err)
	}
	if err := c.reconcile(ctx, nil, c.request.Undo, c.request.Run, true); err != nil {
		return driver.WithServed(driver.Unknown(ctx, "undo_failed", fmt.Sprintf("cannot restore the stack that ran before the first deployment: %v; check the environment before the next deployment", err)), true)
	}
	c.reporter.Note("restored the stack that ran before the first deployment")
	return done
}

// restorePrevious restores the services that ran before the attempt.
func (c *stackDeployment) restorePrevious(ctx context.Context) error {
	if len(c.previous)+len(c.kept) > 0 || c.record.plan.Inherited {
		if err := c.restorePreviousCommit(ctx); err != nil {
			return err
		}
		labels := c.previous.newestLabels()
		return c.reconcile(ctx, c.previous, cmp.Or(recordFromLabels(labels).artifact, c.request.Artifact), labels[labelRun], true)
	}
	if err := c.checkFence(ctx, c.record.fence); err != nil {
		return err
	}
	return c.tearDown(ctx)
}

// validateAndPull checks that the desired services exist and fetches their images. It
// changes no container.
func (c *stackDeployment) validateAndPull(ctx context.Context) error {
	if err := c.checkServicesExist(c.desired); err != nil {
		return err
	}
	for _, service := range c.record.plan.Replaces {
		s, r := c.desired[service], c.request
		r.Artifact = s.artifact
		if err := c.Bring(ctx, r, c.artifacts, c.reporter); err != nil {
			return driver.ArtifactUnavailable(s.artifact, err)
		}
		var err error
		if s.image, err = c.composeImage(ctx, s.artifact); err != nil {
			return err
		}
		c.desired[service] = s
	}
	return nil
}

// composeImage returns the reference by which Compose finds an artifact's image on
// the host.
func (s *composeStack) composeImage(ctx context.Context, artifact string) (string, error) {
	ref, _, err := s.findImage(ctx, s.engine, artifact)
	if ref != artifact || !strings.Contains(ref, "@") { // a local image that was never pushed to a registry
		return s.retentionTag(artifact), err
	}
	return artifact, err
}

// findComposeCommand selects the docker compose plugin, or else the standalone
// docker-compose.
func (c *stackDeployment) findComposeCommand(ctx context.Context) error {
	dir := filepath.Dir(c.config.Compose.mainFile())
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

// runCompose runs docker compose for the stack's project and files.
func (c *stackDeployment) runCompose(ctx context.Context, request deploy.Request, args ...string) error {
	return c.runComposeCommand(ctx, request, nil, slices.Concat([]string{"-p", c.project}, c.fileArgs(c.files), args))
}

// runWithOverrides is like runCompose, with settings by service that take precedence
// over the files.
func (c *stackDeployment) runWithOverrides(ctx context.Context, request deploy.Request, overrides map[string]any, args []string) error {
	if len(overrides) == 0 { // docker-compose 1 rejects a file without services
		return c.runCompose(ctx, request, args...)
	}
	text, err := json.Marshal(map[string]any{"services": overrides})
	if err != nil {
		return err
	}
	file, err := writeTempComposeFile(strings.ReplaceAll(string(text), "$", "$$")) // escape variable interpolation
	if err != nil {
		return err
	}
	defer os.Remove(file)
	return c.runCompose(ctx, request, append([]string{"-f", file}, args...)...)
}

// runComposeCommand runs docker compose with the request's environment variables.
// Secrets are passed only in the environment of that process.
func (c *stackDeployment) runComposeCommand(ctx context.Context, request deploy.Request, out io.Writer, args []string) error {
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
	file := c.config.Compose.mainFile()
	err = proc.Run(ctx, proc.Command{Args: slices.Concat(c.composeCommand, args), Dir: filepath.Dir(file), Env: env, Stdout: out, Stderr: &stderr})
	if err != nil && ctx.Err() == nil {
		return &deploy.Failure{Code: "compose_failed", Message: fmt.Sprintf("%s: %v: %s", file, err, stderr.Lines(5))}
	}
	return err
}

// reconcile updates the whole stack to match its Compose files and the deployed
// services to match want, then waits until the changed services are healthy. If want
// was live before (redeploy), its one-time jobs do not run again, and services with
// other images cannot fail it.
func (c *stackDeployment) reconcile(ctx context.Context, want serviceSet, artifact, run string, redeploy bool) error {
	if err := c.checkFence(ctx, c.record.fence); err != nil {
		return err
	}
	request := c.request
	request.Artifact, request.Run = artifact, run
	if len(c.config.Services) > 0 {
		request.Artifacts = want.namedArtifacts()
		maps.Copy(request.Artifacts, c.kept.namedArtifacts())
	}
	started := c.servicesToStart(want, redeploy)
	if err := c.composeUp(ctx, request, want, started); err != nil {
		return err
	}
	adopted := c.adoptedServices(want)
	if err := c.restoreAdopted(ctx, request, adopted); err != nil {
		return err
	}
	containers, err := c.serviceContainers(ctx)
	if err != nil {
		return err
	}
	attempts, others := map[string]string{}, map[string]bool{}
	for _, x := range containers {
		service := x.Config.Labels[labelService]
		leader := cmp.Or(x.Config.Labels[labelLeader], service)
		s, stays := want[leader]
		isNew := !slices.ContainsFunc(c.before, func(was container.InspectResponse) bool { return was.ID == x.ID }) // a change to the Compose file can also recreate the container
		switch {
		case c.record.keepsService(leader):
		case c.hasRelease(x) && !stays:
			if err := c.stopAndRemove(ctx, x.ID); err != nil {
				return err
			}
		case adopted[service].Running:
			others[x.ID] = true
		case !isNew || !slices.Contains(started, service):
		case c.hasRelease(x):
			attempts[service] = s.labels[labelAttempt]
		case !redeploy:
			others[x.ID] = true
		}
	}
	for _, service := range started {
		leader := c.leaders[service]
		if slices.Contains(c.record.plan.Replaces, leader) && (service == leader || !c.model.Services[service].isScaledToZero()) {
			attempts[service] = want[leader].labels[labelAttempt]
		}
	}
	return c.waitHealthy(ctx, attempts, others, c.effectiveSettings(c.request))
}

// servicesToStart returns all services except those whose artifact is kept or not
// deployed yet. It also omits a release's jobs if this is a redeployment or the
// release is unchanged.
func (c *stackDeployment) servicesToStart(want serviceSet, redeploy bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.model.Services)), func(service string) bool {
		leader, hasRelease := c.leaders[service]
		_, wanted := want[leader]
		skipJobs := redeploy || !slices.Contains(c.record.plan.Replaces, leader)
		return hasRelease && (!wanted || c.record.keepsService(leader) || skipJobs && service != leader && c.model.isJob(service))
	})
}

// composeUp runs docker compose up for the started services.
func (c *stackDeployment) composeUp(ctx context.Context, request deploy.Request, want serviceSet, started []string) error {
	if len(started) == 0 { // without service names, compose would start all of them
		return nil
	}
	overrides := map[string]any{}
	for service := range c.model.Services {
		leader, labels := c.leaders[service], map[string]string{}
		s, ok := want[leader]
		maps.Copy(labels, s.labels)
		delete(labels, labelFiles)
		if digest := c.mountedFilesDigest(service); digest != "" {
			labels[labelFiles] = digest
			overrides[service] = map[string]any{"labels": labels}
		}
		if !ok {
			continue
		}
		if service != leader {
			labels[labelRole], labels[labelLeader] = roleFollower, leader
			if c.model.isJob(service) {
				labels[labelRole] = roleJob
			}
		}
		overrides[service] = map[string]any{"image": s.image, "labels": labels}
	}
	args := []string{"up", "-d", "--remove-orphans"}
	if len(started) < len(c.model.Services) {
		args = slices.Concat(args, []string{"--no-deps"}, started)
	}
	if len(want) > 0 {
		c.reporter.Progress("running docker compose up for " + want.version().String())
	}
	return c.runWithOverrides(ctx, request, overrides, args)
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
