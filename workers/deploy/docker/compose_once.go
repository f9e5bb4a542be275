package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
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
	"github.com/penstock-cd/penstock/workers/internal/blank"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// stackRun is one execution of a stack's service with docker compose run. The
// container is detached, so it outlives the worker.
type stackRun struct{ *stackDeployment }

// RunOnce implements deploy.Runner.
func (s *composeStack) RunOnce(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	c := stackRun{&stackDeployment{composeStack: s, request: r, artifacts: from, reporter: to}}
	err := s.connect(ctx)
	known := false
	if err == nil {
		known, err = c.isClaimed(ctx)
	}
	if err == nil && !known && r.Once.Lost { // a later run may have removed the attempt's records
		_, _, err = c.listRunRecords(ctx)
	}
	switch {
	case err != nil:
		return driver.OnceRejected(ctx, r, err)
	case known || r.Once.Lost:
		return c.resume(ctx)
	}
	service, image, err := c.prepareRun(ctx)
	if err != nil {
		if claimed, err := c.isClaimed(context.WithoutCancel(ctx)); err == nil && !claimed { // otherwise another worker's container may use them
			c.removeStagedFiles()
		}
		return driver.Untouched(ctx, err)
	}
	if _, won, err := c.claim(ctx, true); err != nil {
		return driver.Untouched(ctx, err)
	} else if !won {
		return c.resume(ctx)
	}
	to.Progress(fmt.Sprintf("running %s %s in service %s", events.ShortArtifact(c.request.Artifact), strings.Join(slices.Concat(r.Once.Command, r.Once.Args), " "), service))
	return c.await(ctx, c.request.Artifact, c.start(context.WithoutCancel(ctx), service, image)) // an interrupted start would have an unknown result
}

// resume returns the result of an attempt that another worker may have started.
func (c stackRun) resume(ctx context.Context) events.Result {
	claim, _, err := c.claim(context.WithoutCancel(ctx), false)
	switch {
	case err != nil:
		return driver.ExitUnknown("target_unavailable", err.Error())
	case claim[labelOperation] == operationNone:
		return driver.Untouched(ctx, &deploy.Failure{Code: "not_started", Message: "the attempt never reached the Docker host and will be rejected if it arrives late", Retryable: true})
	}
	return c.await(ctx, claim[labelArtifact], nil)
}

// prepareRun fetches the image and starts the service's dependencies. It sets the
// request's artifacts to those that the service runs with.
func (c stackRun) prepareRun(ctx context.Context) (service, image string, err error) {
	attempts, err := c.listAttempts(ctx)
	if err != nil {
		return "", "", err
	}
	if n := len(attempts); n > 0 && c.request.Fence.Grant < attempts[n-1].fence.Grant {
		return "", "", driver.Stale(c.request)
	}
	if err := c.removeEarlierRuns(ctx); err != nil {
		return "", "", err
	}
	if err := c.checkTargetUnchanged(ctx); err != nil {
		return "", "", err
	}
	live, err := c.liveServices(ctx)
	if err != nil {
		return "", "", err
	}
	service = cmp.Or(c.request.Once.Service, c.config.Service)
	staged, err := c.selectRunFiles(ctx, live, service, len(attempts) > 0 && attempts[len(attempts)-1].operation == operationRemove)
	if err != nil {
		return "", "", err
	}
	if err := c.checkServicesExist(serviceSet{service: {}}); err != nil {
		return "", "", err
	}
	if c.leaders[service] == "" {
		return "", "", invalidTargetf("service %s does not run the application; choose one of: %s", service, strings.Join(slices.Sorted(maps.Keys(c.leaders)), ", "))
	}
	if image, err = c.selectImage(ctx, live[c.leaders[service]]); err != nil {
		return "", "", err
	}
	c.request.Artifacts = live.namedArtifacts()
	for name, owner := range c.config.Services {
		if owner == c.leaders[service] || c.request.Artifacts[name] == "" { // Compose rejects a file with an empty image
			c.request.Artifacts[name] = c.request.Artifact
		}
	}
	return service, image, c.startDependencies(ctx, service, staged)
}

// selectImage returns the image of the requested artifact, or else of the live one.
func (c stackRun) selectImage(ctx context.Context, live deployedService) (string, error) {
	if c.request.Artifact == "" {
		if c.request.Artifact = live.artifact; live.artifact == "" {
			return "", driver.NothingLive(c.environment)
		}
		return live.image, nil
	}
	if err := c.Bring(ctx, c.request, c.artifacts, c.reporter); err != nil {
		return "", driver.ArtifactUnavailable(c.request.Artifact, err)
	}
	return c.composeImage(ctx, c.request.Artifact)
}

// startDependencies starts the services that service depends on and that are not
// running, such as the database before the first deployment. It skips those that get a
// release, because Compose would start them with the image in the file.
func (c stackRun) startDependencies(ctx context.Context, service string, staged *stagedCommit) (err error) {
	if c.before, err = c.serviceContainers(ctx); err != nil {
		return err
	}
	needed := []string{service}
	for i := 0; i < len(needed); i++ {
		for _, name := range slices.Sorted(maps.Keys(c.model.Services[needed[i]].DependsOn)) {
			if _, active := c.model.Services[name]; active && !slices.Contains(needed, name) {
				needed = append(needed, name)
			}
		}
	}
	needed = slices.DeleteFunc(needed, func(name string) bool {
		return c.leaders[name] != "" || slices.ContainsFunc(c.before, func(x container.InspectResponse) bool {
			return x.Config.Labels[labelService] == name && (x.State.Running || c.hasCompleted(x))
		})
	})
	if len(needed) == 0 {
		return nil
	}
	for _, name := range needed {
		if staged != nil && staged.changedMounts[name] != "" { // the service would outlive the copy
			return staged.needsDeployment("changes %s, which service %s mounts, and that dependency is not running", staged.changedMounts[name], name)
		}
	}
	c.reporter.Progress("starting " + strings.Join(needed, ", "))
	if err := c.runCompose(ctx, c.request, append([]string{"up", "-d", "--no-deps", "--no-recreate"}, needed...)...); err != nil {
		return err
	}
	containers, err := c.serviceContainers(ctx)
	if err != nil {
		return err
	}
	started := map[string]bool{}
	for _, x := range containers {
		started[x.ID] = slices.Contains(needed, x.Config.Labels[labelService])
	}
	return c.waitHealthy(ctx, nil, started, c.effectiveSettings(c.request))
}

// start creates and starts the container. The task's variables reach it through the
// environment of Compose, so that no secret is written to a file.
func (c stackRun) start(ctx context.Context, service, image string) error {
	r := c.request
	values, err := secret.Asked(r.Once.Env, r.Values)
	if err != nil {
		return err
	}
	variables := map[string]string{}
	r.Values = map[string]string{}
	maps.Copy(r.Values, c.request.Values)
	for i, name := range slices.Sorted(maps.Keys(values)) {
		key := fmt.Sprintf("RUN_VARIABLE_%d", i)
		r.Values[key], variables[name] = values[name], "${PENSTOCK_SECRET_"+key+"}"
	}
	override := map[string]any{"image": image, "restart": "no", "environment": variables}
	if r.Once.Command != nil {
		var entrypoint []string
		for _, word := range r.Once.Command {
			entrypoint = append(entrypoint, strings.ReplaceAll(word, "$", "$$")) // escape variable interpolation
		}
		override["entrypoint"] = entrypoint
	}
	if len(r.Once.Args) == 0 { // otherwise Compose would run the service's own command
		override["command"] = []string{}
	}
	text, err := json.Marshal(map[string]any{"services": map[string]any{service: override}})
	if err != nil {
		return err
	}
	file, err := writeTempComposeFile(string(text))
	if err != nil {
		return err
	}
	defer os.Remove(file)
	return c.runCompose(ctx, r, slices.Concat([]string{"-f", file, "run", "-d", "-T", "--no-deps", "--name", c.containerName(), service}, r.Once.Args)...)
}

// await returns the attempt's recorded result, or waits for its container. startErr is
// the error with which this worker failed to start it.
func (c stackRun) await(task context.Context, artifact string, startErr error) events.Result {
	ctx := context.WithoutCancel(task)
	found, err := c.engine.ContainerInspect(ctx, c.containerName(), client.ContainerInspectOptions{})
	if result, recorded, err := c.recordedResult(ctx); err != nil { // read after the container, which is removed after the result is recorded
		return driver.ExitUnknown("target_unavailable", err.Error())
	} else if recorded {
		return c.finish(ctx, result)
	}
	neverStarted := cerrdefs.IsNotFound(err) || err == nil && found.Container.State.Status == container.StateCreated
	switch {
	case neverStarted && startErr != nil:
		return c.finish(ctx, driver.Untouched(ctx, startErr))
	case neverStarted:
		return driver.ExitUnknown("exit_unknown", "container "+c.containerName()+" was removed or has not started")
	case err != nil:
		return driver.ExitUnknown("target_unavailable", err.Error())
	}
	in := &instance{engine: c.engine, id: found.Container.ID}
	output, copied := &driver.OnceOutput{To: c.reporter}, make(chan struct{})
	logs, stopLogs := context.WithCancel(ctx)
	defer func() { stopLogs(); <-copied }()
	go func() {
		defer close(copied)
		if len(c.request.Values) < len(c.request.Secrets) {
			c.reporter.Note("the output is not shown, because this worker cannot read the secrets to redact")
			return
		}
		redacted := blank.New(c.request.Values).Writer(output)
		in.copyLogs(logs, redacted, time.Time{})
		redacted.Close()
	}()
	in.waitForExit(task)
	code, exited := in.ExitCode()
	switch {
	case exited:
		<-copied
		return c.finish(ctx, output.Result(artifact, code, in.exitReason))
	case task.Err() == nil:
		return driver.ExitUnknown("target_unavailable", "the connection to container "+c.containerName()+" was lost")
	case errors.Is(context.Cause(task), workers.ErrStopping):
		return workers.Interrupted(task)
	}
	return c.finish(ctx, workers.Interrupted(task))
}

// finish records the attempt's result, and then stops and removes its container. In
// this order, no worker mistakes the exit code of a stopped container for its result.
func (c stackRun) finish(ctx context.Context, result events.Result) events.Result {
	result, err := c.recordResult(ctx, result)
	if err != nil && result.Outcome == events.Succeeded { // the container remains as the record
		c.reporter.Note("cannot record the result on the Docker host: " + err.Error())
		return result
	}
	if err := c.removeRunContainer(ctx, c.containerName()); err != nil {
		if result.Outcome == events.TimedOut || result.Outcome == events.Cancelled {
			return driver.ExitUnknown("target_unavailable", fmt.Sprintf("cannot stop container %s (%v)", c.containerName(), err))
		}
		c.reporter.Note(fmt.Sprintf("cannot remove container %s: %v", c.containerName(), err))
	}
	return result
}

// removeRunContainer stops a container gracefully, and removes it with its anonymous
// volumes.
func (c stackRun) removeRunContainer(ctx context.Context, name string) error {
	if _, err := c.engine.ContainerStop(ctx, name, client.ContainerStopOptions{}); err != nil && !cerrdefs.IsNotFound(err) {
		return err
	}
	if err := removeContainer(ctx, c.engine, name); err != nil {
		return err
	}
	c.removeStagedFiles()
	return nil
}
