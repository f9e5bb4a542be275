package workers

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/penstock-cd/penstock/workers/internal/files"
)

// dirPattern is the name pattern for the temporary directory of a worker process.
const dirPattern = "penstock-worker-*"

// workDir is this process's directory. Its lock shows that the process is
// alive. A killed process leaves its directory behind, and the next worker on
// the same machine removes it.
type workDir struct {
	path string
	lock *os.File
}

func openDir(parent string) (*workDir, error) {
	if parent == "" {
		parent = os.TempDir()
	} else if err := os.MkdirAll(parent, 0o700); err != nil {
		return nil, err
	}
	removeAbandoned(parent)
	for range 10 {
		path, err := os.MkdirTemp(parent, dirPattern)
		if err != nil {
			return nil, err
		}
		lock, err := files.Lock(lockPath(path), true)
		if err != nil {
			return nil, fmt.Errorf("directory %s: %w", path, err)
		}
		if _, err := os.Stat(lockPath(path)); err == nil {
			return &workDir{path, lock}, nil
		}
		lock.Close() // another worker removed the directory as abandoned just before we locked it
	}
	return nil, fmt.Errorf("directory %s: cannot lock any subdirectory", parent)
}

func (d *workDir) close() {
	removeAll(d.path)
	d.lock.Close()
}

func lockPath(dir string) string { return filepath.Join(dir, ".lock") }

func removeAbandoned(parent string) {
	for _, dir := range files.Glob(parent, dirPattern) {
		if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
			continue
		}
		if lock, err := files.Lock(lockPath(dir), false); err == nil {
			removeAll(dir)
			lock.Close()
		}
	}
}

func makeJobDir(parent string) (string, error) { return os.MkdirTemp(parent, "task-*") }

// removeAll is like os.RemoveAll but also removes read-only directories, such
// as build tool caches.
func removeAll(dir string) error {
	err := os.RemoveAll(dir)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if d != nil && d.IsDir() {
			os.Chmod(path, 0o700)
		}
		return nil
	})
	return os.RemoveAll(dir)
}
