// Package files provides atomic writes and file locks for state that must
// outlive a process.
package files

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/penstock-cd/penstock/events/atomicfile"
)

// ErrLocked means that another process holds the lock.
var ErrLocked = errors.New("another process holds the lock")

// Write atomically replaces a file with v as JSON and syncs it to disk.
func Write(path string, v any) error {
	text, err := json.MarshalIndent(v, "", " ")
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(path, append(text, '\n'), 0o600)
}

// Glob returns the sorted paths under dir that match a slash-separated pattern.
// Unlike with filepath.Glob, dir is taken literally, so it may be named "shop
// [old]".
func Glob(dir, pattern string) []string {
	paths, _ := fs.Glob(os.DirFS(filepath.Clean(dir)), pattern) // fs.Glob fails only for a malformed pattern
	for i, name := range paths {
		paths[i] = filepath.Join(dir, name)
	}
	return paths
}
