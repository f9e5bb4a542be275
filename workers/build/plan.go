package build

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/proc"
)

// plan decides what to run, based on the inputs and the directory's contents.
func (h *handler) plan(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout) (plan, error) {
	dir, err := src.Directory(in.Directory)
	if err != nil {
		return plan{}, err
	}
	env, err := h.environment(ctx, job, src)
	if err != nil {
		return plan{}, err
	}
	p := plan{command: in.Command, dir: dir, env: env, root: src.Dir, artifact: in.Artifact}
	switch {
	case len(p.command) > 0:
	case isFile(dir, "go.mod"):
		return h.goBuild(ctx, job, p)
	case slices.ContainsFunc([]string{"GNUmakefile", "makefile", "Makefile"}, func(f string) bool { return isFile(dir, f) }):
		p.command = []string{"make"}
	default:
		return plan{}, kind.Fail("no_build_command", "commit %s has no go.mod or Makefile in %s; set `command` and `artifact`",
			src.Commit, describeDirectory(in.Directory))
	}
	if p.artifact == "" {
		return plan{}, kind.Fail(kind.BadInputs, "set `artifact` to the file that `%s` creates, relative to the root of the checkout", strings.Join(p.command, " "))
	}
	return p, nil
}

// environment returns the environment variables for a build command.
func (h *handler) environment(ctx context.Context, job *workers.Job, src *gitsrc.Checkout) ([]string, error) {
	secrets, err := job.Environ(ctx, nil)
	if err != nil {
		return nil, err
	}
	return proc.EnvIn(job.Dir, append(secrets, "PENSTOCK_RUN="+job.Run, "PENSTOCK_COMMIT="+src.Commit)...)
}

// goBuild plans the default build of a Go module. The binary is written outside
// the checkout unless the artifact input is set.
func (h *handler) goBuild(ctx context.Context, job *workers.Job, p plan) (plan, error) {
	target, err := h.mainPackage(ctx, p)
	if err != nil {
		return plan{}, err
	}
	if p.artifact == "" {
		p.root, p.artifact = filepath.Join(job.Dir, "out"), binaryName(target)
		if err := os.MkdirAll(p.root, 0o700); err != nil {
			return plan{}, err
		}
	}
	p.command = []string{"go", "build", "-trimpath", "-buildvcs=false", "-o", filepath.Join(p.root, filepath.FromSlash(p.artifact)), target}
	return p, nil
}

// mainPackage returns the import path of the package to build.
func (h *handler) mainPackage(ctx context.Context, p plan) (string, error) {
	patterns := []string{"."}
	if info, err := os.Stat(filepath.Join(p.dir, "cmd")); err == nil && info.IsDir() {
		patterns = append(patterns, "./cmd/...")
	}
	var out bytes.Buffer
	var tail proc.Tail
	err := proc.Run(ctx, proc.Command{Dir: p.dir, Env: p.env, Stdout: &out, Stderr: &tail, Grace: h.Grace,
		Args: append([]string{"go", "list", "-e", "-find", "-f", "{{.Name}}\t{{.Module.Dir}}\t{{.Dir}}\t{{.ImportPath}}"}, patterns...)})
	if _, missing := errors.AsType[*proc.StartError](err); missing {
		return "", kind.Fail("build_failed", "cannot build the module: %v", err)
	}
	if err != nil {
		return "", kind.Fail("build_failed", "cannot read the module: %v\n%s", err, tail.Lines(10))
	}
	var mains []string
	for line := range strings.Lines(out.String()) {
		f := strings.Split(strings.TrimSpace(line), "\t")
		if len(f) != 4 || f[0] != "main" {
			continue
		}
		if f[1] == f[2] {
			return f[3], nil // prefer a main package at the root of the module
		}
		mains = append(mains, f[3])
	}
	switch len(mains) {
	case 1:
		return mains[0], nil
	case 0:
		return "", kind.Fail("no_build_command", "the module has no main package in its directory or under ./cmd; set `command` and `artifact`")
	}
	return "", kind.Fail("no_build_command", "the module has several main packages (%s); choose one with `command` and `artifact`", strings.Join(mains, ", "))
}

var majorVersion = regexp.MustCompile(`^v[0-9]+$`)

// binaryName returns the name that go build gives a package's binary.
func binaryName(importPath string) string {
	name := path.Base(importPath)
	if majorVersion.MatchString(name) && path.Dir(importPath) != "." {
		name = path.Base(path.Dir(importPath))
	}
	return name
}

func isFile(dir, name string) bool {
	info, err := os.Stat(filepath.Join(dir, name))
	return err == nil && info.Mode().IsRegular()
}

func describeDirectory(directory string) string {
	if directory == "" {
		return "its root directory"
	}
	return fmt.Sprintf("directory %s", directory)
}
