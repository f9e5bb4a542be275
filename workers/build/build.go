// Package build does tasks of kind "build": it fetches a commit, runs the
// build command in it, and stores what came of it by its digest, with a
// software bill of materials.
//
// Inputs:
//
//	repository, commit  what to build (see package gitsrc)
//	branch              the branch that has the commit; found out by default
//	directory           where in the checkout to run the command; its top by default
//	command             program and arguments, no shell; by default what the directory tells:
//	                    go.mod    go build -trimpath -buildvcs=false of the main package in
//	                              it, or of the only one below ./cmd
//	                    Makefile  make
//	artifact            the file that the command makes, relative to the top of the checkout;
//	                    known for the default go build, else required
//	image               the name of an image to build and push, without a tag: with the
//	                    Dockerfile of the directory or dockerfile by the Docker engine, else
//	                    the program that the command makes, on base or on nothing
//	platforms           of the image, such as linux/arm64; by default that of the worker
//	since               the commit that runs now, for the authors of what is new
//	running             commits that run in environments, likewise; the engine sets it
//
// Outputs: digest, size (bytes) and name of the artifact, commit in full,
// durationMs of the command alone, sbom (digest of a CycloneDX 1.6 document
// in JSON) and sbomComponents, the number of components it lists; for an image
// also image, name@digest.
//
// Facts: authors (e-mail addresses, left out when they are not known: see
// gitsrc.Checkout), commits (how many are new), history (the newest of these, an
// events.CommitHistory), subject of the commit, committedAt, its time, and branch
// and tag, where it is in the repository (left out when that could not be asked).
// The facts ancestry (events.CommitAncestry) and commitTimes (events.CommitTimes) let
// the engine order commits and measure lead time.
//
// Error codes: those of package gitsrc, bad_inputs, no_build_command,
// build_failed, no_artifact, and store_failed, which may be tried again; for images
// those of package registry, no_docker, no_program, no_platform and push_failed. The
// message of build_failed ends with the last lines of the output.
//
// The same commit built twice by the same toolchain gives the same digests
// with the default go build; the bill of materials holds no time and no
// random number.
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

// Options of the handler; the zero value is good.
type Options struct {
	// Grace is the time between asking a cancelled command to end and
	// killing it; proc.DefaultGrace when 0.
	Grace time.Duration
}

// New is the handler of kind "build".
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
}

// Do builds.
func (h *handler) Do(ctx context.Context, job *workers.Job) events.Result {
	outputs, facts, err := h.build(ctx, job)
	return kind.Result(ctx, outputs, facts, err)
}

func (h *handler) build(ctx context.Context, job *workers.Job) (outputs, facts map[string]any, err error) {
	in, err := read(job)
	if err != nil {
		return nil, nil, err
	}
	job.Progress("fetching the source")
	src, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: in.Repository, Commit: in.Commit, Branch: in.Branch, Since: in.Since, Running: in.Running,
		Ancestry: true, Dir: filepath.Join(job.Dir, "src"), Note: job.Note})
	if err != nil {
		return nil, nil, err
	}
	facts = src.Facts()
	build := h.file
	if in.Image != "" {
		build = h.image
	}
	outputs, took, err := build(ctx, job, in, src)
	if err != nil {
		return nil, facts, err
	}
	outputs["durationMs"] = took.Milliseconds()
	outputs["commit"] = src.Commit
	fmt.Fprintf(job.Note, "built %s of commit %s: %s, %d bytes\n", outputs["name"], src.Commit, outputs["digest"], outputs["size"])
	return outputs, facts, nil
}

// file builds a file and stores it.
func (h *handler) file(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout) (outputs map[string]any, took time.Duration, err error) {
	p, err := h.plan(ctx, job, in, src)
	if err != nil {
		return nil, 0, err
	}
	job.Progress("building: " + strings.Join(p.command, " "))
	if took, err = h.run(ctx, job, p); err != nil {
		return nil, 0, err
	}
	job.Progress("storing the artifact")
	outputs, err = store(ctx, job, src, p)
	return outputs, took, err
}

func read(job *workers.Job) (in inputs, err error) {
	if err := kind.Read(job, &in); err != nil {
		return in, err
	}
	for name, file := range map[string]string{"artifact": in.Artifact, "dockerfile": in.Dockerfile} {
		if file != "" && !filepath.IsLocal(filepath.FromSlash(file)) {
			return in, kind.Fail(kind.BadInputs, "%s %q: give a path inside the checkout", name, file)
		}
	}
	if in.Image == "" && (in.Dockerfile != "" || in.Base != "" || len(in.Platforms) > 0) {
		return in, kind.Fail(kind.BadInputs, "dockerfile, base and platforms are for images: name one with `image`")
	}
	return in, nil
}

// plan is what to run and where its product will be: artifact is relative to root.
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
	if said := tail.Lines(10); said != "" {
		message += "\n" + said
	}
	return 0, kind.Fail("build_failed", "%s", message)
}

// store puts the artifact and its bill of materials into the store.
func store(ctx context.Context, job *workers.Job, src *gitsrc.Checkout, p plan) (map[string]any, error) {
	file, err := open(p)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	name := path.Base(filepath.ToSlash(p.artifact))
	digest, size, err := job.Artifacts.Put(ctx, name, file)
	if err != nil {
		return nil, storeFailed(name, err)
	}
	outputs, err := bill(ctx, job, product{name: name, digest: digest, commit: src.Commit, file: file, source: p.dir})
	if err == nil {
		outputs["size"] = size
	}
	return outputs, err
}

// open opens what a command has made.
func open(p plan) (*os.File, error) {
	// A Root follows no link that leads out of it: a checkout must not make
	// the worker publish a file of its own.
	root, err := os.OpenRoot(p.root)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	// Looking before opening: to open a pipe would wait for ever.
	if info, err := root.Stat(filepath.FromSlash(p.artifact)); err == nil && !info.Mode().IsRegular() {
		return nil, kind.Fail("no_artifact", "artifact %s is not a file: let the command pack it, for example with tar", p.artifact)
	}
	file, err := root.Open(filepath.FromSlash(p.artifact))
	if err != nil {
		return nil, kind.Fail("no_artifact", "the command succeeded but left no readable file %s: %v", p.artifact, errors.Unwrap(err))
	}
	return file, nil
}

// bill stores the bill of materials of a product, and gives what is told of both.
func bill(ctx context.Context, job *workers.Job, p product) (map[string]any, error) {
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
	return &events.TaskError{Code: "store_failed", Message: fmt.Sprintf("%s could not be stored: %v", name, err), Retryable: true}
}
