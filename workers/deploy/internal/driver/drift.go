package driver

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/files"
)

// DriftWatcher periodically checks what is running in the environments that a worker has
// deployed to. Each environment is stored as a T in a JSON file, so that it survives a
// worker restart.
type DriftWatcher[T any] struct {
	// Dir returns the directory of the files.
	Dir func() string
	// Include selects the stored environments to use. If it is nil, all are used.
	Include func(T) bool
	// Query returns what is running in an environment, or false if that is unknown.
	Query func(context.Context, T) (events.TargetInfo, bool)

	ScanInterval time.Duration // between scans of Dir
	QueryTimeout time.Duration

	// Adaptive is for expensive queries. It keeps an environment's result until the next
	// deployment, or for a time that grows with the duration of the query, and eventually
	// forgets an environment whose queries keep failing. Without it, each scan queries
	// every environment and then replaces all results.
	Adaptive bool

	mu   sync.Mutex
	seen map[string]*observation // by file
}

// observation is the result of the last check of an environment.
type observation struct {
	info events.TargetInfo
	ok   bool
	next time.Time // when the next adaptive check is due
}

// The schedule of an adaptive DriftWatcher.
const (
	minCheckInterval    = 2 * time.Minute
	maxCheckInterval    = time.Hour
	checkIntervalFactor = 50 // the interval, as a multiple of the duration of the last check
	forgetAfter         = 30 * 24 * time.Hour
)

// Track stores an environment after a deployment.
func (w *DriftWatcher[T]) Track(environment string, stored T) error {
	return w.updateFile(environment, func(path string) error {
		text, err := json.Marshal(stored)
		return errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600))
	})
}

// Forget stops watching an environment.
func (w *DriftWatcher[T]) Forget(environment string) error {
	return w.updateFile(environment, func(path string) error {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
}

// updateFile calls update with the path of an environment's file, and discards the
// environment's result if the watcher is adaptive.
func (w *DriftWatcher[T]) updateFile(environment string, update func(path string) error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	path := filepath.Join(w.Dir(), events.Token(environment)+".json")
	if w.Adaptive {
		delete(w.seen, path)
	}
	return update(path)
}

// Environments returns the stored environments, sorted by file name.
func (w *DriftWatcher[T]) Environments() (list []T) {
	for _, path := range w.listFiles() {
		if stored, ok := w.readFile(path); ok {
			list = append(list, stored)
		}
	}
	return list
}

func (w *DriftWatcher[T]) listFiles() []string { return files.Glob(w.Dir(), "*.json") }

// readFile returns the environment in a file, or false if it is unreadable or excluded.
func (w *DriftWatcher[T]) readFile(path string) (stored T, ok bool) {
	text, err := os.ReadFile(path)
	if err != nil || json.Unmarshal(text, &stored) != nil {
		return stored, false
	}
	return stored, w.Include == nil || w.Include(stored)
}

// Run checks the environments until ctx is done.
func (w *DriftWatcher[T]) Run(ctx context.Context) {
	ticker := time.NewTicker(w.ScanInterval)
	defer ticker.Stop()
	for {
		if w.Adaptive {
			for _, path := range w.listFiles() {
				w.checkIfDue(ctx, path)
			}
		} else {
			w.checkAll(ctx)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// checkAll queries every environment and then replaces all results.
func (w *DriftWatcher[T]) checkAll(ctx context.Context) {
	seen := map[string]*observation{}
	for _, path := range w.listFiles() {
		if stored, ok := w.readFile(path); ok {
			seen[path] = w.queryWithTimeout(ctx, stored)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen = seen
}

// checkIfDue queries the environment in a file, unless its last result is recent enough.
func (w *DriftWatcher[T]) checkIfDue(ctx context.Context, path string) {
	w.mu.Lock()
	old := w.seen[path]
	w.mu.Unlock()
	if old != nil && time.Now().Before(old.next) {
		return
	}
	stored, ok := w.readFile(path)
	if !ok {
		return
	}
	began := time.Now()
	now := w.queryWithTimeout(ctx, stored)
	if ctx.Err() != nil {
		return
	}
	now.next = time.Now().Add(min(max(checkIntervalFactor*time.Since(began), minCheckInterval), maxCheckInterval))
	if file, gone := os.Stat(path); now.ok {
		_ = os.Chtimes(path, time.Time{}, time.Now()) // postpones forgetting it
	} else if gone == nil && time.Since(file.ModTime()) > forgetAfter {
		_ = os.Remove(path)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen == nil {
		w.seen = map[string]*observation{}
	}
	if w.seen[path] == old { // nothing was deployed meanwhile
		w.seen[path] = now
	}
}

func (w *DriftWatcher[T]) queryWithTimeout(ctx context.Context, stored T) *observation {
	ctx, cancel := context.WithTimeout(ctx, w.QueryTimeout)
	defer cancel()
	info, ok := w.Query(ctx, stored)
	return &observation{info: info, ok: ok}
}

// Targets returns what is running in each environment whose last check succeeded.
func (w *DriftWatcher[T]) Targets() (list []events.TargetInfo) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, path := range slices.Sorted(maps.Keys(w.seen)) {
		if s := w.seen[path]; s.ok && filepath.Dir(path) == filepath.Clean(w.Dir()) {
			list = append(list, s.info)
		}
	}
	return list
}
