package git

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/proc"
)

// render configures the command that prints an environment's manifests. The value of a
// rendered file is its Git object ID, so a commit's trailers can restore it.
type render struct {
	Command    []string `json:"command,omitempty"`
	Repository string   `json:"repository,omitempty"` // the sources; defaults to the target's repository
	Commit     string   `json:"commit,omitempty"`     // the commit, tag or branch of the sources; may use variables
}

// maxRenderedBytes is the size of the largest file that gitsrc.Branch can read back.
const maxRenderedBytes = 4 << 20

func (c config) validateRender(commands bool) error {
	switch r := c.Render; {
	case r == nil:
	case len(r.Command) == 0 || r.Command[0] == "" || r.Commit == "":
		return errors.New("render: command and commit are required; set them to the program that prints the manifests, and the commit or branch that it runs in")
	case c.At != "" || c.Value != "" || c.Create || len(c.Also)+len(c.Artifacts) > 0:
		return errors.New("render replaces the whole file; remove at, value, create, also and artifacts")
	case !commands:
		return errors.New("render: this worker does not run commands from definitions; start the worker with the command task kind")
	}
	return nil
}

// planRender returns a setter for the rendered file. The command runs on first use, so
// an attempt that has already made its commit does not depend on it.
func (x *change) planRender(ctx context.Context) setter {
	return func(p place, _, _ string) (id string, err error) {
		if x.rendered == nil {
			x.rendered, err = x.renderManifests(ctx, p)
		}
		return x.branch.BlobID(x.rendered), err
	}
}

// renderManifests runs the render command in a checkout and returns its output.
func (x *change) renderManifests(ctx context.Context, p place) ([]byte, error) {
	job, variables := x.request.Job, x.variables(p, "")
	commit, err := driver.Expand(x.Render.Commit, variables)
	if err != nil {
		return nil, err
	}
	env, err := x.commandEnv(ctx, variables)
	if err == nil {
		env, err = proc.EnvIn(job.Dir, env...)
	}
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(job.Dir, "source-")
	if err != nil {
		return nil, err
	}
	x.to.Progress("rendering " + p.File)
	if _, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: cmp.Or(x.Render.Repository, x.Repository), Commit: commit, Dir: dir, Note: job.Note}); err != nil {
		return nil, err
	}
	var tail proc.Tail
	var output limitedBuffer
	if err := proc.Run(ctx, proc.Command{Args: x.Render.Command, Dir: dir, Env: env, Stdout: &output, Stderr: io.MultiWriter(job.Stderr, &tail)}); err != nil {
		e := kind.Exited(err, &tail)
		return nil, &deploy.Failure{Code: e.Code, Message: "render: " + e.Message}
	}
	return x.checkManifests(output)
}

// checkManifests returns the output of the render command if it is safe to commit. An
// empty file would make the cluster prune the application.
func (x *change) checkManifests(output []byte) ([]byte, error) {
	why, objects := "", 0
	if len(output) > maxRenderedBytes {
		why = "is larger than 4 MiB"
	} else if _, err := x.options.Edit(output, "kind", func(kind string) (string, error) { objects++; return kind, nil }); err != nil {
		why = "cannot be read (" + err.Error() + ")"
	} else if objects == 0 {
		why = "has no Kubernetes object"
	} else {
		return output, nil
	}
	return nil, &deploy.Failure{Code: "bad_manifests", Message: "the output of render.command " + why + "; it must print only the manifests to standard output"}
}

// limitedBuffer keeps at most one byte more than maxRenderedBytes.
type limitedBuffer []byte

func (b *limitedBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), maxRenderedBytes+1-len(*b))]...)
	return len(p), nil
}

// replaceFile is editFiles for a rendered file.
func (x *change) replaceFile(ctx context.Context, m *commitRecord, to setter) (map[string][]byte, error) {
	p := x.locations[0]
	was, err := x.currentValue(ctx, p)
	if err != nil {
		return nil, err
	}
	now, err := to(p, "", was)
	if m.Was[""], m.Now[""] = was, now; err != nil || was == now {
		return nil, err
	}
	content := x.rendered
	if now != x.branch.BlobID(content) {
		content, err = x.branch.Blob(ctx, now)
	}
	return map[string][]byte{p.File: content}, err
}
