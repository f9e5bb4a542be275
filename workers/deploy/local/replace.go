package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// replaceOutdatedSupervisor replaces the supervisor on this machine before a deployment
// is submitted, if the worker has a newer build, and connects c to the new one. If that
// is not possible, the deployment continues on the old supervisor unless it needs a
// feature that the old one lacks.
func (v *taskSession) replaceOutdatedSupervisor(ctx context.Context, c *client) error {
	site, ok := v.site.(*localSite)
	if !ok {
		return nil
	}
	var st State
	if err := c.call(ctx, http.MethodGet, "/v1/status", nil, &st); err != nil {
		return err
	}
	running, err := c.build(ctx)
	if err != nil || v.request.Fence.Before(st.Fence) { // the supervisor rejects a stale task
		return err
	}
	needed, err := v.needsReplacement(ctx, c, running)
	if err != nil {
		return err
	}
	// A rollback must not wait or take a risk, a canary would lose its metrics, and a run
	// task is not a deployment.
	canWait := v.request.Undo != "" || v.request.Redeploy == events.KindRollback || st.Beside != nil || v.request.Once != nil
	if !needed && (canWait || !site.driver.isNewerThan(running)) {
		return nil
	}
	if err = checkReplaceable(st); err == nil {
		if running.canHandOver() {
			v.to.Note("replacing the environment's supervisor with this worker's version")
		} else {
			v.to.Note("replacing the environment's supervisor, which is from an earlier release; the application restarts")
		}
		err = site.replaceSupervisor(ctx, st.Supervisor)
	}
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return &unsentError{markUndone(workers.Interrupted(ctx))}
	case needed:
		return &unsentError{markUndone(workers.Fail("supervisor_outdated", fmt.Sprintf(
			"this task needs a newer supervisor in environment %s, and the running one could not be replaced: %v", v.request.Environment, err), true))}
	default:
		v.to.Note(fmt.Sprintf("continuing with the outdated supervisor, which could not be replaced: %v", err))
	}
	next, err := site.connect(ctx)
	if err != nil {
		return err
	}
	c.close()
	*c = *next
	return nil
}

// checkReplaceable returns an error if the supervisor is changing its environment.
func checkReplaceable(st State) error {
	switch {
	case len(st.Deploying) > 0:
		return errors.New("another deployment or run task is in progress")
	case st.Restoring:
		return errors.New("it is still starting the application")
	}
	return nil
}

// needsReplacement reports whether the running supervisor cannot do what the task asks.
func (v *taskSession) needsReplacement(ctx context.Context, c *client, running buildID) (bool, error) {
	err := v.checkSupport(ctx, c)
	if _, lacksSetting := errors.AsType[*unsentError](err); lacksSetting {
		return true, nil
	}
	if err != nil || running.canHandOver() {
		return false, err
	}
	predatesSecrets := isNotFound(c.call(ctx, http.MethodPost, "/v1/secrets", map[string]string{}, nil))
	return !earlierReleaseSupports(v.request, predatesSecrets), nil
}

// earlierReleaseSupports reports whether a supervisor that predates handovers can run r.
// Such a supervisor rejects keys of the target that it does not know.
func earlierReleaseSupports(r deploy.Request, predatesSecrets bool) bool {
	keys := []string{"port", "instances", "args", "env", "health", "healthTimeout", "drain"}
	if !predatesSecrets {
		keys = append(keys, "healthCommand", "bake", "sticky", "preview")
	} else if r.Strategy != "recreate" && r.Strategy != "blue-green" || r.Step > 0 || len(r.Secrets) > 0 && r.Undo == "" ||
		len(r.With.HealthCommand) > 0 || r.With.Sticky {
		return false
	}
	return !slices.ContainsFunc(slices.Collect(maps.Keys(r.Target)), func(key string) bool { return !slices.Contains(keys, key) })
}

// replaceSupervisor starts a supervisor that takes over from the one with a PID, and
// waits until another one responds. The new process does the work, so a worker that dies
// meanwhile leaves nothing half done.
func (f *localSite) replaceSupervisor(ctx context.Context, pid int) error {
	command, err := f.driver.command()
	if err != nil {
		return err
	}
	log := filepath.Join(f.dir, logFile)
	exited, err := startSupervisor(f.dir, append(slices.Clone(command), "--replace", strconv.Itoa(pid)))
	if err != nil {
		return fmt.Errorf("cannot start the new supervisor: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout+takeOverTimeout)
	defer cancel()
	isReplaced := func() bool {
		c, st, err := connect(ctx, f.dir)
		if err == nil {
			c.close()
		}
		return err == nil && st.Supervisor != pid
	}
	for !isReplaced() {
		select {
		case err := <-exited:
			if code, ok := errors.AsType[*exec.ExitError](err); ok && code.ExitCode() == exitLocked {
				return nil // another process replaced it first
			}
			return fmt.Errorf("the new supervisor exited (%v): %s", err, lastLines(tail(log, 4<<10), 3))
		case <-ctx.Done():
			return fmt.Errorf("the new supervisor is not responding; see %s", log)
		case <-time.After(20 * time.Millisecond):
		}
	}
	return nil
}
