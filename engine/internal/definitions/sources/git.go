package sources

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/penstock-cd/penstock/events/gitclient"
)

// Limits on what is read from a repository.
const (
	maxFiles  = 10_000   // files that may contain definitions
	maxBytes  = 64 << 20 // total size of those files
	maxOutput = 32 << 20 // output of any other git command
)

// git runs a git command and returns its output.
func (r *Repository) git(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
	var out bytes.Buffer
	err := r.gitTo(ctx, &limitedWriter{w: &out, left: maxOutput}, stdin, args...)
	return out.Bytes(), err
}

// gitTo runs a git command and writes its output to out.
func (r *Repository) gitTo(ctx context.Context, out io.Writer, stdin io.Reader, args ...string) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r.watchSize(ctx, stop)
	err := r.client.Run(ctx, gitclient.Command{Args: append([]string{"--git-dir=" + r.dir}, args...), Dir: filepath.Dir(r.dir),
		Env: []string{"GIT_LITERAL_PATHSPECS=1"}, Stdin: stdin, Stdout: out})
	if w, ok := out.(interface{ end() error }); ok && w.end() != nil {
		return w.end() // return the writer's error, because it caused git to fail
	}
	return err
}

// watchSize cancels a command if the local clone grows too large.
func (r *Repository) watchSize(ctx context.Context, stop context.CancelCauseFunc) {
	dir, most := r.dir, r.maxSize // copy these fields, because the next command may use a different directory
	go func() {
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if size(dir) > most {
					stop(&largeError{most})
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}()
}

// largeError means that a repository is too large to fetch.
type largeError struct{ most int64 }

func (e *largeError) Error() string {
	return fmt.Sprintf("the fetch exceeds %d MiB; keep definitions in a separate repository", e.most>>20)
}

// size returns the total size in bytes of the readable files under dir.
func size(dir string) (sum int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil // ignore errors, because git creates and deletes files during the walk
		}
		if info, err := entry.Info(); err == nil {
			sum += info.Size()
		}
		return nil
	})
	return sum
}

// errTooMuch means that a limit on files or output was exceeded.
var errTooMuch = errors.New("the definitions exceed the limit of 10,000 files or 64 MiB")

// limitedWriter fails with errTooMuch once its byte limit is exceeded.
type limitedWriter struct {
	w    io.Writer
	left int
}

func (l *limitedWriter) Write(p []byte) (int, error) {
	if l.left -= len(p); l.left < 0 {
		return 0, errTooMuch
	}
	return l.w.Write(p)
}

func (l *limitedWriter) end() error {
	if l.left < 0 {
		return errTooMuch
	}
	return nil
}
