package driver

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/files"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// driftWatcher periodically checks the environments that a worker has deployed to. Each
// is stored in a file so that it survives a worker restart.
type driftWatcher struct {
	engine *Engine // the engine that the worker works for
	root   string
	query  func(ctx context.Context, r deploy.Request) (events.TargetInfo, error) // r has a synthetic job

	mu   sync.Mutex
	seen map[string]*observation // by file
}

// observation is the result of the last check of an environment.
type observation struct {
	info events.TargetInfo
	ok   bool
	next time.Time // when the next check is due
}

// dir returns the directory of the installation's files.
func (l *driftWatcher) dir() string {
	return filepath.Join(l.root, events.Token(l.engine.Info().Installation))
}

// track records a successful deployment, or forgets an environment that is now empty. A
// task with secret inputs is not recorded, to keep them off the disk.
func (l *driftWatcher) track(r deploy.Request, result events.Result) error {
	if l.root == "" || result.Outcome != events.Succeeded {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	path := filepath.Join(l.dir(), events.Token(r.Environment)+".json")
	delete(l.seen, path)
	if r.Artifact == "" || r.Job.Masked {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.Marshal(r)
	return errors.Join(err, os.MkdirAll(l.dir(), 0o700), os.WriteFile(path, text, 0o600))
}

// An environment whose check is slow is checked less often. One whose checks keep
// failing is eventually forgotten.
const (
	scanInterval        = 10 * time.Second
	minCheckInterval    = 2 * time.Minute
	maxCheckInterval    = time.Hour
	checkIntervalFactor = 50 // the interval, as a multiple of the duration of the last check
	checkTimeout        = time.Minute
	forgetAfter         = 30 * 24 * time.Hour
)

// run checks the environments until ctx is done.
func (l *driftWatcher) run(ctx context.Context) {
	select {
	case <-l.engine.greetedChan():
	case <-ctx.Done():
		return
	}
	every := time.NewTicker(scanInterval)
	defer every.Stop()
	for {
		for _, path := range files.Glob(l.dir(), "*.json") {
			l.checkIfDue(ctx, path)
		}
		select {
		case <-every.C:
		case <-ctx.Done():
			return
		}
	}
}

func (l *driftWatcher) checkIfDue(ctx context.Context, path string) {
	l.mu.Lock()
	old := l.seen[path]
	l.mu.Unlock()
	if old != nil && time.Now().Before(old.next) {
		return
	}
	var r deploy.Request
	text, err := os.ReadFile(path)
	if err != nil || json.Unmarshal(text, &r) != nil {
		return
	}
	began := time.Now()
	info, err := l.queryWithJob(ctx, r)
	if ctx.Err() != nil {
		return
	}
	now := &observation{info: info, ok: err == nil, next: time.Now().Add(min(max(checkIntervalFactor*time.Since(began), minCheckInterval), maxCheckInterval))}
	if file, gone := os.Stat(path); now.ok {
		_ = os.Chtimes(path, time.Time{}, time.Now()) // postpones forgetting it
	} else if gone == nil && time.Since(file.ModTime()) > forgetAfter {
		_ = os.Remove(path)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen[path] == old { // nothing was deployed meanwhile
		l.seen[path] = now
	}
}

// queryWithJob queries the driver with a synthetic job like that of a task.
func (l *driftWatcher) queryWithJob(ctx context.Context, r deploy.Request) (events.TargetInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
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
	info, err := l.query(ctx, r)
	info.Environment, info.Run = r.Environment, r.Run
	return info, err
}

// targets returns what is running in each environment whose last check succeeded.
func (l *driftWatcher) targets() (list []events.TargetInfo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for path, s := range l.seen {
		if s.ok && filepath.Dir(path) == l.dir() {
			list = append(list, s.info)
		}
	}
	return list
}
