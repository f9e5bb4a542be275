// Package command implements the built-in kind "command", which runs a command
// specified in the workflow.
//
// Inputs: run is the program and its arguments (no shell is involved);
// repository and commit run it in a fresh checkout instead of an empty
// directory; env adds variables. Outputs: exitCode, and output if the last
// nonblank line that the command printed is a JSON object.
//
// A failing command fails the task with the code "exit_<n>" and still returns
// its outputs. Whatever the command prints becomes the task's output.
package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/exec"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/proc"
)

// CodeBadInput is the error code for a task with invalid inputs.
const CodeBadInput = "bad_input"

// Handler runs tasks of the kind "command".
type Handler struct{}

var _ workers.Handler = Handler{}

type inputs struct {
	Run        []string          `json:"run"`
	Repository string            `json:"repository"`
	Commit     string            `json:"commit"`
	Env        map[string]string `json:"env"`
}

// Do runs the command.
func (Handler) Do(ctx context.Context, job *workers.Job) events.Result {
	in, err := parseInputs(job.With)
	if err != nil {
		return workers.Fail(CodeBadInput, err.Error(), false)
	}
	dir := job.Dir
	if in.Repository != "" {
		job.Progress("fetching " + in.Commit)
		dir = filepath.Join(job.Dir, "source")
		if _, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: in.Repository, Commit: in.Commit, Dir: dir, Note: job.Note}); err != nil {
			return kind.Failed(ctx, err, gitsrc.CodeCloneFailed)
		}
	}
	env, err := job.Environ(ctx, in.Env)
	if err != nil {
		return kind.Failed(ctx, err, gitsrc.CodeCloneFailed)
	}
	fmt.Fprintf(job.Note, "running %s\n", strings.Join(in.Run, " "))
	job.Progress("running " + in.Run[0])
	var tail proc.Tail
	last := &proc.LastLine{}
	err = proc.Run(ctx, proc.Command{Args: in.Run, Dir: dir,
		Env:    proc.Env(append(env, exec.Variables(&job.Task)...)...), // task variables come last, so that a workflow cannot override them
		Stdout: io.MultiWriter(job.Stdout, &tail, last), Stderr: io.MultiWriter(job.Stderr, &tail)})
	return buildResult(ctx, err, last, &tail)
}

func parseInputs(with map[string]any) (in inputs, err error) {
	text, err := json.Marshal(with)
	if err != nil {
		return in, err
	}
	if err := json.Unmarshal(text, &in); err != nil {
		return in, fmt.Errorf("inputs: %w", err)
	}
	if len(in.Run) == 0 || in.Run[0] == "" {
		return in, errors.New("input run is empty; set it to a program and its arguments, such as [make, test]")
	}
	if (in.Repository == "") != (in.Commit == "") {
		return in, errors.New("inputs repository and commit must be set together")
	}
	for _, name := range slices.Sorted(maps.Keys(in.Env)) {
		if !envNamePattern.MatchString(name) {
			return in, fmt.Errorf("input env: %q is not a valid variable name", name)
		}
	}
	return in, nil
}

var envNamePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

func buildResult(ctx context.Context, err error, last *proc.LastLine, tail *proc.Tail) events.Result {
	if _, ok := errors.AsType[*proc.StartError](err); ok {
		return workers.Fail(exec.CodeStartFailed, err.Error(), false)
	}
	exit, failed := errors.AsType[*proc.ExitError](err)
	switch {
	case err == nil:
		return events.Result{Outcome: events.Succeeded, Outputs: outputs(0, last)}
	case !failed && ctx.Err() != nil:
		return workers.Interrupted(ctx)
	case !failed:
		return workers.Fail(exec.CodeStartFailed, err.Error(), true)
	}
	return events.Result{Outcome: events.Failed, Error: kind.Exited(err, tail), Outputs: outputs(exit.Code, last)}
}

func outputs(exitCode int, last *proc.LastLine) map[string]any {
	out := map[string]any{"exitCode": exitCode}
	if object := last.Object(); object != nil {
		out["output"] = object
	}
	return out
}
