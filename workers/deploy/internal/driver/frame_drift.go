package driver

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// queryFunc returns what is running in the environment of r.
type queryFunc func(ctx context.Context, r deploy.Request) (events.TargetInfo, error)

// newRequestWatcher returns the DriftWatcher of a Frame. It stores the last request of
// each environment under root, in a directory for the engine's installation.
func newRequestWatcher(engine *Engine, root string, query queryFunc) *DriftWatcher[deploy.Request] {
	return &DriftWatcher[deploy.Request]{
		Dir: func() string { return filepath.Join(root, events.Token(engine.Info().Installation)) },
		Query: func(ctx context.Context, r deploy.Request) (events.TargetInfo, bool) {
			info, err := queryWithJob(ctx, r, query)
			return info, err == nil
		},
		ScanInterval: 10 * time.Second,
		QueryTimeout: time.Minute,
		Adaptive:     true,
	}
}

// trackRequest records a successful deployment, or forgets an environment that is now
// empty. A task with secret inputs is not recorded, to keep them off the disk.
func trackRequest(w *DriftWatcher[deploy.Request], r deploy.Request) error {
	if r.Artifact == "" || r.Job.Masked {
		return w.Forget(r.Environment)
	}
	return w.Track(r.Environment, r)
}

// queryWithJob calls query with a synthetic job like that of a task.
func queryWithJob(ctx context.Context, r deploy.Request, query queryFunc) (events.TargetInfo, error) {
	dir, err := os.MkdirTemp("", "penstock-look-")
	if err != nil {
		return events.TargetInfo{}, err
	}
	defer os.RemoveAll(dir)
	r.Job = &workers.Job{Dir: filepath.Join(dir, "work"), Stdout: io.Discard, Stderr: io.Discard, Note: io.Discard, Progress: func(string) {},
		Task: events.Task{ID: r.Attempt, Run: r.Run, Kind: deploy.Kind, Fence: r.Fence, Mode: events.ModeStatus, Issued: time.Now(),
			Environment: &events.TaskEnvironment{Name: r.Environment, Config: r.Config, Secrets: r.Secrets, Target: r.Target}}}
	secrets := filepath.Join(dir, "secrets")
	err = errors.Join(os.Mkdir(r.Job.Dir, 0o700), os.Mkdir(secrets, 0o700))
	if err == nil {
		r.Values, err = r.Job.Secrets(ctx)
	}
	if err == nil && len(r.Values) > 0 {
		env := map[string]string{"PENSTOCK_SECRETS": secrets}
		maps.Copy(env, r.With.Env)
		r.With.Env = env
		err = secret.WriteFiles(secrets, r.Values, 0o600)
	}
	if err != nil {
		return events.TargetInfo{}, err
	}
	info, err := query(ctx, r)
	info.Environment, info.Run = r.Environment, r.Run
	return info, err
}
