// Package build runs tasks of kind "build": it fetches a commit, runs the build
// command in it, and stores the result by its digest, along with a software
// bill of materials (SBOM).
//
// Inputs:
//
//	repository, commit  what to build (see package gitsrc)
//	branch              the branch that contains the commit; detected by default
//	directory           where to run the command; the root of the checkout by default
//	command             program and arguments, no shell; the default depends on the directory:
//	                    go.mod    go build -trimpath -buildvcs=false of its main package,
//	                              or of the only one under ./cmd
//	                    Makefile  make
//	artifact            the file that the command creates, relative to the root of the checkout;
//	                    required except for the default go build
//	image               the name of an image to build and push, without a tag. The Docker engine
//	                    builds it from dockerfile or the directory's Dockerfile; without one, the
//	                    program that the command creates is added to base or to an empty image
//	platforms           the image's platforms, such as linux/arm64; the worker's by default
//	buildArgs, stage    values for the Dockerfile's ARG instructions, and the stage to build
//	buildSecrets        secrets for the Dockerfile's RUN --mount=type=secret, by ID
//	push                false keeps a Dockerfile's image in the Docker engine instead of pushing it
//	since               the currently deployed commit, to find the authors of new commits
//	running             the commits deployed in environments, used the same way; set by the engine
//
// Outputs: the artifact's digest, size (bytes) and name; commit (the full
// hash); durationMs (the command only); sbom (the digest of a CycloneDX 1.6
// JSON document); and sbomComponents (the number of components it lists). An
// image build also outputs image, as name@digest. The digest of an image that
// is not pushed is its image ID. With a signing key, provenance is the digest of a
// Sigstore bundle, and the fact signatures describes it.
//
// Facts: authors (email addresses, omitted if unknown; see gitsrc.Checkout),
// commits (the number of new commits), history (the newest of them, as an
// events.CommitHistory), the commit's subject and committedAt time, and its
// branch and tag (omitted if the repository could not be queried). The facts
// ancestry (events.CommitAncestry) and commitTimes (events.CommitTimes) let the
// engine order commits and measure lead time. The fact newCommits lists the
// commits that authors covers.
//
// Error codes: those of package gitsrc, bad_inputs, no_build_command,
// build_failed, no_artifact, and store_failed, which is retryable. Image builds
// add those of package registry, no_docker, no_buildkit, no_program,
// no_platform and push_failed. The message of build_failed ends with the last
// lines of the output.
//
// With the default go build, building the same commit twice with the same
// toolchain produces the same digests. The SBOM contains no timestamp or random
// value.
package build

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/proc"
)

// Options configures the handler. The zero value is ready to use.
type Options struct {
	// Grace is the time between asking a canceled command to exit and killing it;
	// proc.DefaultGrace when 0.
	Grace time.Duration
	// SigningKey, if set, signs the SLSA provenance of every build.
	SigningKey *SigningKey
}

// New returns the handler for kind "build".
func New(o Options) workers.Handler { return &handler{o} }

type handler struct{ Options }

type inputs struct {
	Repository string   `json:"repository"`
	Commit     string   `json:"commit"`
	Branch     string   `json:"branch"`
	Directory  string   `json:"directory"`
	Command    []string `json:"command"`
	Artifact   string   `json:"artifact"`
	Since      string   `json:"since"`
	Running    []string `json:"running"`

	Image      string   `json:"image"`
	Dockerfile string   `json:"dockerfile"`
	Base       string   `json:"base"`
	Platforms  []string `json:"platforms"`

	dockerfileOptions
}

// Do runs the build.
func (h *handler) Do(ctx context.Context, job *workers.Job) events.Result {
	outputs, facts, err := h.build(ctx, job)
	return kind.Result(ctx, outputs, facts, err)
}

func (h *handler) build(ctx context.Context, job *workers.Job) (outputs, facts map[string]any, err error) {
	in, err := parseInputs(job)
	if err != nil {
		return nil, nil, err
	}
	started := time.Now()
	job.Progress("fetching the source")
	src, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: in.Repository, Commit: in.Commit, Branch: in.Branch, Since: in.Since, Running: in.Running,
		Ancestry: true, Dir: filepath.Join(job.Dir, "src"), Note: job.Note})
	if err != nil {
		return nil, nil, err
	}
	facts = src.Facts()
	build := h.buildFile
	if in.Image != "" {
		build = h.buildImage
	}
	outputs, took, err := build(ctx, job, in, src)
	if err != nil {
		return nil, facts, err
	}
	outputs["durationMs"] = took.Milliseconds()
	outputs["commit"] = src.Commit
	if h.SigningKey != nil {
		if err := h.signProvenance(ctx, job, in, src, started, outputs, facts); err != nil {
			return nil, facts, err
		}
	}
	fmt.Fprintf(job.Note, "built %s of commit %s: %s, %d bytes\n", outputs["name"], src.Commit, outputs["digest"], outputs["size"])
	return outputs, facts, nil
}

// buildFile builds a file artifact and stores it.
func (h *handler) buildFile(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout) (outputs map[string]any, took time.Duration, err error) {
	p, err := h.plan(ctx, job, in, src)
	if err != nil {
		return nil, 0, err
	}
	job.Progress("building: " + strings.Join(p.command, " "))
	if took, err = h.run(ctx, job, p); err != nil {
		return nil, 0, err
	}
	job.Progress("storing the artifact")
	outputs, err = storeArtifact(ctx, job, src, p)
	return outputs, took, err
}

func parseInputs(job *workers.Job) (in inputs, err error) {
	if err := kind.Read(job, &in); err != nil {
		return in, err
	}
	for name, file := range map[string]string{"artifact": in.Artifact, "dockerfile": in.Dockerfile} {
		if file != "" && !filepath.IsLocal(filepath.FromSlash(file)) {
			return in, kind.Fail(kind.BadInputs, "%s %q must be a path inside the checkout", name, file)
		}
	}
	if in.Image == "" && (in.Dockerfile != "" || in.Base != "" || len(in.Platforms) > 0) {
		return in, kind.Fail(kind.BadInputs, "dockerfile, base and platforms apply only to images; set `image`")
	}
	return in, in.validateDockerfileOptions()
}

// plan is a command to run and the location of its product. artifact is
// relative to root.
type plan struct {
	command        []string
	dir            string
	env            []string
	root, artifact string
}

func (h *handler) run(ctx context.Context, job *workers.Job, p plan) (time.Duration, error) {
	fmt.Fprintf(job.Note, "running %s\n", strings.Join(p.command, " "))
	var tail proc.Tail
	start := time.Now()
	err := proc.Run(ctx, proc.Command{Args: p.command, Dir: p.dir, Env: p.env, Grace: h.Grace,
		Stdout: io.MultiWriter(&tail, job.Stdout), Stderr: io.MultiWriter(&tail, job.Stderr)})
	if err == nil || ctx.Err() != nil {
		return time.Since(start), err
	}
	message := fmt.Sprintf("the build failed: %v", err)
	if lines := tail.Lines(10); lines != "" {
		message += "\n" + lines
	}
	return 0, kind.Fail("build_failed", "%s", message)
}

// storeArtifact stores the artifact and its SBOM.
func storeArtifact(ctx context.Context, job *workers.Job, src *gitsrc.Checkout, p plan) (map[string]any, error) {
	file, err := openArtifact(p)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	name := path.Base(filepath.ToSlash(p.artifact))
	digest, size, err := job.Artifacts.Put(ctx, name, file)
	if err != nil {
		return nil, storeFailed(name, err)
	}
	outputs, err := storeSBOM(ctx, job, product{name: name, digest: digest, commit: src.Commit, file: file, source: p.dir})
	if err == nil {
		outputs["size"] = size
	}
	return outputs, err
}

// openArtifact opens the file that the command produced.
func openArtifact(p plan) (*os.File, error) {
	// os.Root does not follow symlinks out of the root, so a checkout cannot make
	// the worker publish one of the worker's own files.
	root, err := os.OpenRoot(p.root)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	// Stat first, because opening a named pipe would block forever.
	if info, err := root.Stat(filepath.FromSlash(p.artifact)); err == nil && !info.Mode().IsRegular() {
		return nil, kind.Fail("no_artifact", "artifact %s is not a file; have the command archive it, for example with tar", p.artifact)
	}
	file, err := root.Open(filepath.FromSlash(p.artifact))
	if err != nil {
		return nil, kind.Fail("no_artifact", "the command succeeded but did not create a readable file %s: %v", p.artifact, errors.Unwrap(err))
	}
	return file, nil
}

// storeSBOM stores a product's SBOM and returns the task outputs for both.
func storeSBOM(ctx context.Context, job *workers.Job, p product) (map[string]any, error) {
	bom, components, err := billOfMaterials(p)
	if err != nil {
		return nil, err
	}
	sbom, _, err := job.Artifacts.Put(ctx, p.name+".cdx.json", bom)
	if err != nil {
		return nil, storeFailed(p.name+".cdx.json", err)
	}
	return map[string]any{"name": p.name, "digest": p.digest, "sbom": sbom, "sbomComponents": components}, nil
}

func storeFailed(name string, err error) error {
	return &events.TaskError{Code: "store_failed", Message: fmt.Sprintf("cannot store %s: %v", name, err), Retryable: true}
}
