package local

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// takeOverTimeout limits the replacement of a supervisor on a busy machine.
const takeOverTimeout = time.Minute

// superviseInstead is like Supervise, but takes over from the running supervisor with a
// PID. It returns errLocked if that one has already been replaced.
func superviseInstead(ctx context.Context, dir string, pid int) error {
	dir, err := canonicalDir(dir)
	if err != nil {
		return fmt.Errorf("supervise: %w", err)
	}
	s := newSupervisor(dir, state{}, newSupervisorLog(dir), nil, loopbackHost)
	s.host = newProcesses(dir, s.log)
	s.enableHandover()
	own, err := s.takeOver(ctx, pid)
	if err != nil {
		return fmt.Errorf("cannot replace supervisor %d: %w", pid, err)
	}
	defer own.lock.Close()
	defer tuneGarbageCollector()()
	return s.serve(ctx, own.control, own.lock)
}

// takeOver makes s the supervisor of its directory. Whatever can fail is checked while
// the running supervisor is still untouched.
func (s *supervisor) takeOver(ctx context.Context, pid int) (ownership, error) {
	ctx, cancel := context.WithTimeout(ctx, takeOverTimeout)
	defer cancel()
	replacing, err := awaitLock(ctx, filepath.Join(s.dir, replaceLockFile))
	if err != nil {
		return ownership{}, err
	}
	defer replacing.Close()
	c, st, err := connect(ctx, s.dir)
	if err != nil {
		return ownership{}, err
	}
	defer c.close()
	running, err := c.build(ctx)
	switch {
	case err != nil:
		return ownership{}, err
	case st.Supervisor != pid || running == s.handover.build:
		return ownership{}, errLocked
	case running.canHandOver():
		return s.requestHandover(ctx)
	}
	if err := s.prepareRestart(ctx, st); err != nil {
		return ownership{}, err
	}
	return s.stopEarlierRelease(ctx, c)
}

// prepareRestart checks that s can start what a supervisor of an earlier release is
// running, and keeps the secrets of its instances in case they cannot be resolved here.
func (s *supervisor) prepareRestart(ctx context.Context, running State) error {
	st, err := loadState(s.dir)
	if err != nil {
		return err
	}
	if _, err := socketPath(s.dir); err != nil {
		return err
	}
	var releases []deploy.Release
	if st.Live != nil {
		releases = append(releases, st.Live.Release)
	}
	if st.Beside != nil {
		releases = append(releases, st.Beside.Release)
	}
	for _, r := range releases {
		for _, g := range running.Groups {
			if g.Artifact != r.Artifact {
				continue
			}
			for _, in := range g.Instances {
				for name, value := range readSecrets(s.host.Secrets(), in.Name) {
					if reference, ok := r.Secrets[name]; ok {
						s.secrets.store(reference, value)
					}
				}
			}
		}
	}
	for _, r := range releases {
		err := s.host.Verify(ctx, r)
		if err == nil && len(running.Lacks) == 0 { // otherwise it is down already
			var values map[string]string
			if values, err = s.secrets.resolve(ctx, r, s.log); err == nil {
				_, err = secret.Environ(r.Settings.Env, values)
			}
		}
		if err != nil {
			return fmt.Errorf("the running application could not be restarted: %w", err)
		}
	}
	return nil
}

// stopEarlierRelease stops a supervisor that cannot hand over, and takes its lock. It
// releases the lock only after its instances have exited, so none runs twice.
func (s *supervisor) stopEarlierRelease(ctx context.Context, c *client) (own ownership, err error) {
	var st State
	if err := c.call(ctx, http.MethodGet, "/v1/status", nil, &st); err != nil {
		return own, err
	}
	if err := checkReplaceable(st); err != nil {
		return own, err
	}
	c.close() // an open connection would delay its exit
	old, err := os.FindProcess(st.Supervisor)
	if err != nil {
		return own, err
	}
	s.log.Info("stopping the supervisor of an earlier release", "previous", st.Supervisor)
	if err := old.Signal(syscall.SIGTERM); err != nil {
		return own, err
	}
	// The application is going down, so there is no giving up early now.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), takeOverTimeout)
	defer cancel()
	if own.lock, err = awaitLock(ctx, filepath.Join(s.dir, lockFile)); err != nil {
		return own, err
	}
	if s.state, err = loadState(s.dir); err == nil {
		err = makeSubdirectories(s.dir)
	}
	if err == nil {
		own.control, err = listenControl(s.dir)
	}
	if err != nil {
		own.lock.Close()
	}
	return own, err
}

// awaitLock takes a lock as soon as it is free. It polls often, so that it is ahead of a
// supervisor that the Guard of an older worker starts.
func awaitLock(ctx context.Context, path string) (*os.File, error) {
	for {
		lock, err := flock(path)
		if !errors.Is(err, errLocked) {
			return lock, err
		}
		if !repeat.Pause(ctx, time.Millisecond) {
			return nil, fmt.Errorf("another process still holds %s: %w", path, context.Cause(ctx))
		}
	}
}

// isBeingReplaced reports whether a new supervisor is taking over dir.
func isBeingReplaced(dir string) bool {
	path := filepath.Join(dir, replaceLockFile)
	if _, err := os.Stat(path); err != nil {
		return false
	}
	lock, err := flock(path)
	if err == nil {
		lock.Close()
	}
	return errors.Is(err, errLocked)
}
