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

// lookout looks from time to time at the environments that a worker has deployed to.
// Each is a file, so that a worker that starts again knows it.
type lookout struct {
	engine *Engine // whose tasks the worker does
	root   string
	look   func(ctx context.Context, r deploy.Request) (events.TargetInfo, error) // with a job of its own

	mu   sync.Mutex
	seen map[string]*sight // by file
}

// sight is what was seen in an environment.
type sight struct {
	info events.TargetInfo
	ok   bool
	next time.Time // when to look again
}

// dir has the files of the installation.
func (l *lookout) dir() string {
	return filepath.Join(l.root, events.Token(l.engine.Info().Installation))
}

// remember notes where something was deployed, or that nothing is left there. A task
// with secret inputs is not noted: they would lie on the disk.
func (l *lookout) remember(r deploy.Request, result events.Result) error {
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

// An environment is looked at seldom if that takes long, and forgotten when nobody
// could tell for long what runs there.
const (
	tick     = 10 * time.Second
	soonest  = 2 * time.Minute
	latest   = time.Hour
	share    = 50 // of the time, one part goes into looking
	lookTime = time.Minute
	forget   = 30 * 24 * time.Hour
)

// guard looks until ctx ends.
func (l *lookout) guard(ctx context.Context) {
	select {
	case <-l.engine.known():
	case <-ctx.Done():
		return
	}
	every := time.NewTicker(tick)
	defer every.Stop()
	for {
		for _, path := range files.Glob(l.dir(), "*.json") {
			l.visit(ctx, path)
		}
		select {
		case <-every.C:
		case <-ctx.Done():
			return
		}
	}
}

func (l *lookout) visit(ctx context.Context, path string) {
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
	info, err := l.see(ctx, r)
	if ctx.Err() != nil {
		return
	}
	now := &sight{info: info, ok: err == nil, next: time.Now().Add(min(max(share*time.Since(began), soonest), latest))}
	if file, gone := os.Stat(path); now.ok {
		_ = os.Chtimes(path, time.Time{}, time.Now()) // else it is forgotten too soon
	} else if gone == nil && time.Since(file.ModTime()) > forget {
		_ = os.Remove(path)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen[path] == old { // nothing was deployed meanwhile
		l.seen[path] = now
	}
}

// see calls the driver with a job as a task has one.
func (l *lookout) see(ctx context.Context, r deploy.Request) (events.TargetInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, lookTime)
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
	info, err := l.look(ctx, r)
	info.Environment, info.Run = r.Environment, r.Run
	return info, err
}

// targets tells what runs in the environments, as far as that is known.
func (l *lookout) targets() (list []events.TargetInfo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for path, s := range l.seen {
		if s.ok && filepath.Dir(path) == l.dir() {
			list = append(list, s.info)
		}
	}
	return list
}
