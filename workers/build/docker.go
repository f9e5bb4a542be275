package build

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/registry"
	"github.com/penstock-cd/penstock/workers/proc"
)

// dockerBuilder builds from a Dockerfile with the worker's docker command.
type dockerBuilder struct {
	h         *handler
	job       *workers.Job
	env       []string
	file, dir string // the Dockerfile and the build context directory
	buildx    bool   // BuildKit is available
}

// dockerVariables locate the Docker engine and its credentials.
var dockerVariables = []string{"DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "DOCKER_CERT_PATH", "DOCKER_TLS", "DOCKER_TLS_VERIFY", "SSH_AUTH_SOCK", "XDG_RUNTIME_DIR"}

// newDockerBuilder returns a builder if the image is built from a Dockerfile,
// after running the input command, if any. It returns nil if there is no
// Dockerfile, or if the Docker engine is unreachable and a Go module can be
// built without it.
func (h *handler) newDockerBuilder(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout, dir string) (*dockerBuilder, error) {
	file := filepath.Join(dir, "Dockerfile")
	if in.Dockerfile != "" {
		file = filepath.Join(src.Dir, filepath.FromSlash(in.Dockerfile))
	}
	if exists, err := isFileInCheckout(src.Dir, file); err != nil || !exists && in.Dockerfile == "" {
		return nil, err
	} else if !exists {
		return nil, kind.Fail(kind.BadInputs, "dockerfile: commit %s has no file %s", src.Commit, in.Dockerfile)
	}
	env, err := proc.EnvIn(job.Dir, dockerVariables...)
	if err != nil {
		return nil, err
	}
	d := &dockerBuilder{h: h, job: job, env: env, file: file, dir: dir}
	if _, err := d.query(ctx, "version", "--format", "{{.Server.Version}}"); err != nil {
		if ctx.Err() == nil && in.Dockerfile == "" && isFile(dir, "go.mod") {
			fmt.Fprintf(job.Note, "building the image without the Dockerfile because no Docker engine is reachable: %v\n", err)
			return nil, nil
		}
		return nil, &events.TaskError{Code: "no_docker", Retryable: true,
			Message: fmt.Sprintf("the Dockerfile requires a Docker engine, but this worker cannot reach one (%v); start Docker, or set DOCKER_HOST for the worker", err)}
	}
	_, err = d.query(ctx, "buildx", "version")
	d.buildx = err == nil
	if len(in.Platforms) > 1 && !d.buildx {
		return nil, kind.Fail("no_platform", "a multi-platform image requires docker buildx; install it on this worker, or build for one platform")
	}
	if len(in.Command) == 0 {
		return d, nil
	}
	before, err := h.environment(ctx, job, src)
	if err == nil {
		_, err = h.run(ctx, job, plan{command: in.Command, dir: dir, env: before})
	}
	return d, err
}

// isFileInCheckout reports whether file is a regular file. Symlinks that lead
// out of the checkout do not count.
func isFileInCheckout(checkout, file string) (bool, error) {
	root, err := os.OpenRoot(checkout)
	if err != nil {
		return false, err
	}
	defer root.Close()
	name, err := filepath.Rel(checkout, file)
	if err != nil {
		return false, err
	}
	info, err := root.Stat(name)
	return err == nil && info.Mode().IsRegular(), nil
}

// query runs a docker command and returns the last line of its output.
func (d *dockerBuilder) query(ctx context.Context, args ...string) (string, error) {
	var out, logTail proc.Tail
	err := proc.Run(ctx, proc.Command{Args: append([]string{"docker"}, args...), Dir: d.dir, Env: d.env, Stdout: &out, Stderr: &logTail, Grace: d.h.Grace})
	if text := logTail.Lines(1); err != nil && text != "" {
		err = errors.New(text)
	}
	return out.Lines(1), err
}

// build builds and pushes the image and returns its digest.
func (d *dockerBuilder) build(ctx context.Context, to registry.Reference, platforms []string, labels map[string]string) (digest string, err error) {
	args, metadataFile := []string{"docker", "build"}, filepath.Join(d.job.Dir, "image.json")
	if len(platforms) > 1 { // the Docker engine may be unable to store a multi-platform image
		args = []string{"docker", "buildx", "build", "--push", "--metadata-file", metadataFile}
	}
	args = append(args, "--file", d.file, "--tag", to.String())
	if len(platforms) > 0 {
		args = append(args, "--platform", strings.Join(platforms, ","))
	}
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		args = append(args, "--label", name+"="+labels[name])
	}
	kit := "DOCKER_BUILDKIT=0"
	if d.buildx {
		kit = "DOCKER_BUILDKIT=1"
	}
	d.job.Progress("building " + to.String())
	if _, err := d.h.run(ctx, d.job, plan{command: append(args, d.dir), dir: d.dir, env: append(slices.Clone(d.env), kit)}); err != nil {
		return "", err
	}
	if len(platforms) <= 1 {
		return d.push(ctx, to)
	}
	var image struct {
		Digest string `json:"containerimage.digest"`
	}
	b, err := os.ReadFile(metadataFile)
	if err == nil {
		err = json.Unmarshal(b, &image)
	}
	return image.Digest, err
}

var (
	pushedDigestPattern = regexp.MustCompile(`digest: (sha256:[0-9a-f]{64})`)
	deniedPattern       = regexp.MustCompile(`(?i)denied|unauthorized|no basic auth|authentication required`)
)

// push has the Docker engine push an image and then removes the local tag.
// Layers that the next build can reuse are kept.
func (d *dockerBuilder) push(ctx context.Context, to registry.Reference) (digest string, err error) {
	d.job.Progress("pushing " + to.String())
	var logTail proc.Tail
	err = proc.Run(ctx, proc.Command{Args: []string{"docker", "push", to.String()}, Dir: d.dir, Env: d.env, Grace: d.h.Grace,
		Stdout: io.MultiWriter(&logTail, d.job.Stdout), Stderr: io.MultiWriter(&logTail, d.job.Stderr)})
	if ctx.Err() != nil {
		return "", err
	}
	text := logTail.Lines(5)
	if _, err := d.query(ctx, "image", "rm", "--no-prune", to.String()); err != nil {
		fmt.Fprintf(d.job.Note, "cannot remove the image from the Docker engine: %v\n", err)
	}
	found := pushedDigestPattern.FindStringSubmatch(text)
	switch {
	case err == nil && found != nil:
		return found[1], nil
	case deniedPattern.MatchString(text):
		return "", registry.Denied(to, text)
	}
	return "", &events.TaskError{Code: "push_failed", Retryable: true, Message: fmt.Sprintf("the Docker engine could not push %s: %v\n%s", to, err, text)}
}
