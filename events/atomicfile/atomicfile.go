// Package atomicfile replaces files so that a crash leaves either the old contents or
// the new ones. It is exported only so that the engine, the workers and the CLI can
// share it.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// Write replaces the file at path with what write puts into f, and syncs it to disk.
// If write fails, the file is unchanged. f is a temporary file in the same directory
// whose name starts with a dot.
func Write(path string, perm fs.FileMode, write func(f *os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // a no-op after a successful rename
	if err := write(f); err != nil {
		f.Close()
		return err
	}
	if perm != 0o600 { // temporary files already have mode 0600, and some file systems reject chmod
		err = f.Chmod(perm)
	}
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// WriteFile is like Write for contents that are in memory.
func WriteFile(path string, contents []byte, perm fs.FileMode) error {
	return Write(path, perm, func(f *os.File) error {
		_, err := f.Write(contents)
		return err
	})
}

// syncDir flushes a directory's entries to disk, except on Windows, which does not
// support that.
func syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
