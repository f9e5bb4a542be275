package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers"
)

// RunKind is the task kind that runs an environment's application once.
const RunKind = "run"

// Once is the part of a Request that describes a single execution of the application.
// The request's Artifact is "" for the live version.
type Once struct {
	Args    []string          `json:"args,omitempty"`
	Command []string          `json:"command,omitempty"` // replaces an image's entrypoint
	Env     map[string]string `json:"env,omitempty"`     // added to the target's variables
	Service string            `json:"service,omitempty"` // of a Compose stack
	// Lost means that the attempt's worker was lost. The driver must not start the
	// application, and must keep that worker from starting it later.
	Lost bool `json:"-"`
}

// Runner is a Driver that can run the application once.
type Runner interface {
	// RunOnce runs r.Once and waits for it to exit. It starts an attempt at most once,
	// and returns the same result if it is repeated. The outcome is inconclusive if the
	// exit code is unknown. If ctx is done, the application is stopped, unless the
	// cause is workers.ErrStopping: another worker then fetches the result.
	RunOnce(ctx context.Context, r Request, from workers.Artifacts, to Reporter) events.Result
}

// NewRun returns the handler of kind "run". drivers is as for New.
func NewRun(drivers map[string]Driver) workers.Handler {
	return runHandler{&handler{drivers: maps.Clone(drivers)}}
}

type runHandler struct{ deployer *handler }

// Takes leaves the tasks of a custom kind named "run" to their own workers.
func (runHandler) Takes(task *events.Task) bool { return task.KindDigest == "" }

// Do implements workers.Handler.
func (h runHandler) Do(ctx context.Context, job *workers.Job) events.Result {
	runner, r, err := h.parse(job)
	if failure, ok := errors.AsType[*Failure](err); ok {
		if job.Mode == events.ModeStatus { // another worker may have accepted the attempt
			return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: failure.Code, Message: failure.Message}}
		}
		return failWithoutChanges(failure.Code, failure.Message, false)
	}
	if r.Values, err = job.Secrets(ctx); err != nil && !r.Once.Lost {
		if failed, ok := errors.AsType[*events.TaskError](err); ok && ctx.Err() == nil {
			return failWithoutChanges(failed.Code, failed.Message, failed.Retryable)
		}
		result := workers.Interrupted(ctx)
		result.Facts = map[string]any{FactUndone: true}
		return result
	}
	if r.Once.Lost {
		jobReporter{job}.Note("reconnecting to the job that was already started; it does not run again, but its log may be repeated from the beginning")
	}
	return runner.RunOnce(ctx, r, job.Artifacts, jobReporter{job})
}

// parse returns the driver and the request of a task. An error is a *Failure.
func (h runHandler) parse(job *workers.Job) (Runner, Request, error) {
	invalid := func(code, format string, args ...any) (Runner, Request, error) {
		return nil, Request{}, &Failure{Code: code, Message: fmt.Sprintf(format, args...)}
	}
	var in struct {
		Artifact string `json:"artifact"`
		Attempt  string `json:"attempt"`
		Once
	}
	if err := Decode(job.With, &in); err != nil {
		return invalid("invalid_input", "with: %v", err)
	}
	e := job.Environment
	if e == nil {
		return invalid("invalid_target", "task %s has no environment; set environment to the one whose application it runs", job.State)
	}
	if why, hint := targets.RunOnce(e.Target, in.Command != nil, in.Service != ""); why != "" {
		return invalid("invalid_target", "environment %q: %s; %s", e.Name, why, hint)
	}
	driver, target, err := h.deployer.driverFor(e, job.State)
	if err != nil {
		return invalid("invalid_target", "%v", err)
	}
	runner, ok := driver.(Runner)
	if !ok {
		return invalid("invalid_target", "environment %q: this worker cannot run the application on its target", e.Name)
	}
	r := newRequest(job, target)
	r.Artifact, r.Once = in.Artifact, &in.Once
	if job.Mode == events.ModeStatus {
		r.Attempt, r.Once.Lost = in.Attempt, true
	}
	switch _, envErr := (Settings{Env: in.Env}).Complete(); {
	case r.Attempt == "":
		return invalid("no_attempt", "with.attempt is required for a status task")
	case in.Args == nil && in.Command == nil:
		return invalid("invalid_input", "with.args or with.command is required, such as args: [migrate]")
	case in.Command != nil && (len(in.Command) == 0 || in.Command[0] == ""):
		return invalid("invalid_input", "with.command: the program name is empty")
	case envErr != nil:
		return invalid("invalid_input", "with.%v", envErr)
	case in.Artifact == "":
	case !artifactPattern.MatchString(in.Artifact):
		return invalid("invalid_input", "with.artifact: %q is not a digest (sha256: and 64 hex digits); use the digest that a build returned", in.Artifact)
	default:
		if err := checkArtifacts(r, e); err != nil {
			return invalid("invalid_target", "%v", err)
		}
	}
	return runner, r, nil
}
