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
	"strconv"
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
	buildx    bool   // the buildx plugin is installed
	secrets   buildSecrets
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
	option := in.firstDockerfileOption()
	switch exists, err := isFileInCheckout(src.Dir, file); {
	case err != nil:
		return nil, err
	case exists:
	case in.Dockerfile != "":
		return nil, kind.Fail(kind.BadInputs, "dockerfile: commit %s has no file %s", src.Commit, in.Dockerfile)
	case option != "":
		return nil, kind.Fail(kind.BadInputs, "%s requires a Dockerfile, but commit %s has none in %s; commit one, or set `dockerfile`",
			option, src.Commit, describeDirectory(in.Directory))
	default:
		return nil, nil
	}
	env, err := proc.EnvIn(job.Dir, dockerVariables...)
	if err != nil {
		return nil, err
	}
	d := &dockerBuilder{h: h, job: job, env: env, file: file, dir: dir}
	if d.secrets, err = resolveBuildSecrets(ctx, job, in.dockerfileOptions); err != nil {
		return nil, err
	}
	if _, err := d.query(ctx, "version", "--format", "{{.Server.Version}}"); err != nil {
		if ctx.Err() == nil && in.Dockerfile == "" && option == "" && isFile(dir, "go.mod") {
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
	if len(d.secrets.flags) > 0 && !d.buildx && !d.hasBuiltInBuildKit(ctx) {
		return nil, kind.Fail("no_buildkit", "buildSecrets requires BuildKit, which this worker's docker command lacks; install the docker buildx plugin on this worker")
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

// hasBuiltInBuildKit reports whether the docker command accepts build secrets
// without the buildx plugin. Docker 20.10 and Podman do; Docker 23 and later do
// not.
func (d *dockerBuilder) hasBuiltInBuildKit(ctx context.Context) bool {
	var help strings.Builder
	err := proc.Run(ctx, proc.Command{Args: []string{"docker", "build", "--help"}, Dir: d.dir, Env: append(slices.Clone(d.env), "DOCKER_BUILDKIT=1"),
		Stdout: &help, Stderr: io.Discard, Grace: d.h.Grace})
	return err == nil && strings.Contains(help.String(), "--secret")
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

// build builds the image and, by default, pushes it. size is set only for an image
// that is not pushed. digest is empty if only the registry knows it.
func (d *dockerBuilder) build(ctx context.Context, to registry.Reference, in inputs, labels map[string]string) (digest string, size int64, err error) {
	platforms := in.Platforms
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
	args = slices.Concat(args, in.dockerFlags(), d.secrets.flags)
	kit := "DOCKER_BUILDKIT=0"
	if d.buildx || len(d.secrets.flags) > 0 {
		kit = "DOCKER_BUILDKIT=1"
	}
	d.job.Progress("building " + to.String())
	if _, err := d.h.run(ctx, d.job, plan{command: append(args, d.dir), dir: d.dir, env: slices.Concat(d.env, d.secrets.env, []string{kit})}); err != nil {
		return "", 0, err
	}
	if !in.pushes() {
		return d.inspectImage(ctx, to)
	}
	if len(platforms) <= 1 {
		digest, err = d.push(ctx, to)
		return digest, 0, err
	}
	var image struct {
		Digest string `json:"containerimage.digest"`
	}
	b, err := os.ReadFile(metadataFile)
	if err == nil {
		err = json.Unmarshal(b, &image)
	}
	return image.Digest, 0, err
}

// inspectImage returns the ID and size of an image in the Docker engine.
func (d *dockerBuilder) inspectImage(ctx context.Context, image registry.Reference) (id string, size int64, err error) {
	line, err := d.query(ctx, "image", "inspect", "--format", "{{.Id}} {{.Size}}", image.String())
	if err != nil {
		return "", 0, fmt.Errorf("cannot find %s in the Docker engine after the build: %w", image, err)
	}
	found := imageIDAndSizePattern.FindStringSubmatch(line)
	if found == nil {
		return "", 0, fmt.Errorf("docker image inspect printed %q instead of the ID and size of %s", line, image)
	}
	size, err = strconv.ParseInt(found[2], 10, 64)
	return "sha256:" + found[1], size, err
}

var (
	imageIDAndSizePattern = regexp.MustCompile(`^(?:sha256:)?([0-9a-f]{64}) ([0-9]+)$`) // Podman omits the prefix
	pushedDigestPattern   = regexp.MustCompile(`digest: (sha256:[0-9a-f]{64})`)
	deniedPattern         = regexp.MustCompile(`(?i)denied|unauthorized|no basic auth|authentication required`)
)

// push has the Docker engine push an image and then removes the local tag.
// Layers that the next build can reuse are kept. The digest is empty if the
// command does not print it, as with Podman.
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
	case err == nil:
		return "", nil
	case deniedPattern.MatchString(text):
		return "", registry.Denied(to, text)
	}
	return "", &events.TaskError{Code: "push_failed", Retryable: true, Message: fmt.Sprintf("the Docker engine could not push %s: %v\n%s", to, err, text)}
}
