// Package deploy implements the worker of kind "deploy", which deploys an artifact to
// an environment using a strategy.
//
// It has three independent parts, each behind an interface:
//
//   - a Driver handles one kind of target ("local", "docker"). It is selected by the
//     only key of the environment's target and decides where the steps run.
//   - a Target is a strategy's view of one environment: start a release alongside the
//     live one, wait until it is healthy, split traffic, stop it.
//   - a Strategy is the order of those steps (recreate, blue-green, rolling,
//     canary). It is the same for every target.
//
// Run wraps a strategy and provides this package's guarantee: in the end either the new
// release is live, or everything is as it was before (Facts["undone"] is true), or the
// outcome is inconclusive and an operator must investigate. Cancellation and timeouts
// roll back just as a failure does. Rollout.Commit is the only point of no return;
// after it, all that remains is to clean up the old release. A deployment that did not
// succeed also reports events.FactServed if it served or interrupted traffic.
//
// A deployment must not run twice. A driver therefore compares the task's fence with
// the highest one its target has seen, stores the result of each attempt on the target,
// and can later determine the result of an attempt whose worker was lost
// (Driver.Settle).
package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// Kind is the task kind of this worker.
const Kind = "deploy"

// FactUndone is the fact in an unsuccessful Result that reports that nothing of the
// attempt remains on the target.
const FactUndone = "undone"

// Driver runs deployments on one kind of target. Its results follow the guarantee in
// the package documentation.
type Driver interface {
	// Deploy runs r. If the target already knows the attempt, Deploy waits for it to finish
	// and returns the same result. If ctx is done, the deployment is rolled back before
	// Deploy returns.
	Deploy(ctx context.Context, r Request, from workers.Artifacts, to Reporter) events.Result
	// Settle returns the result of the attempt r.Attempt, whose worker was lost, and waits
	// for it if it is still running. An attempt that never reached the target is rejected
	// there from now on; its result is failed and undone, with code "not_started". Only the
	// attempt, environment and target of r are set. If ctx is done, the attempt is left
	// alone.
	Settle(ctx context.Context, r Request, to Reporter) events.Result
}

// Reporter receives the user-visible output of a running deployment. Its methods are
// safe for concurrent use.
type Reporter interface {
	Progress(line string) // the current status, one line
	Note(line string)     // what was done, one line
	Output(text string)   // what the deployed program printed
}

// New returns the handler of kind "deploy". drivers is keyed by target kind, which is
// the key under "target" in an Environment.
func New(drivers map[string]Driver) workers.Handler {
	return &handler{drivers: maps.Clone(drivers)}
}

type handler struct{ drivers map[string]Driver }

// Do implements workers.Handler.
func (h *handler) Do(ctx context.Context, job *workers.Job) events.Result {
	driver, conf, err := h.driverFor(job.Environment, job.State)
	if err != nil {
		return failWithoutChanges("invalid_target", err.Error(), false)
	}
	to := jobReporter{job}
	r := newRequest(job, conf)
	if job.Mode == events.ModeStatus {
		attempt, _ := job.With["attempt"].(string)
		if attempt == "" {
			return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "no_attempt",
				Message: "with.attempt is required for a status task"}}
		}
		r.Attempt = attempt
		return withURL(driver.Settle(ctx, r, to))
	}
	if err := r.readInputs(job.With); err != nil {
		return failWithoutChanges("invalid_input", err.Error(), false)
	}
	if err := checkArtifacts(r, job.Environment); err != nil {
		return failWithoutChanges("invalid_target", err.Error(), false)
	}
	if _, canPlan := driver.(Planner); r.Plan != "" && !canPlan {
		return failWithoutChanges("invalid_target", cannotPlanMessage(job.Environment), false)
	}
	if !r.Removes() {
		r.Values, err = job.Secrets(secretsContext(ctx, job.Environment))
	}
	if failed, ok := errors.AsType[*events.TaskError](err); ok && r.Undo == "" && ctx.Err() == nil { // a rollback continues with what the target already has
		return failWithoutChanges(failed.Code, failed.Message, failed.Retryable)
	}
	return withURL(driver.Deploy(ctx, r, job.Artifacts, to))
}

// secretsContext returns the context for reading a deployment's secrets. These targets
// hand them to the application; the others use them only during the task.
func secretsContext(ctx context.Context, e *events.TaskEnvironment) context.Context {
	for _, kind := range []string{"local", "docker", "kubernetes"} {
		if _, ok := e.Target[kind]; ok {
			return secret.ForApplication(ctx)
		}
	}
	return ctx
}

// withURL sets the required output "url" to "" if the driver reported none, as for a
// program without a port.
func withURL(r events.Result) events.Result {
	if r.Outcome == events.Succeeded && r.Outputs != nil && r.Outputs["url"] == nil {
		r.Outputs["url"] = ""
	}
	return r
}

// checkArtifacts returns an error if the environment's target cannot run the
// artifacts of r.
func checkArtifacts(r Request, e *events.TaskEnvironment) error {
	for kind := range e.Target { // there is exactly one
		if why, hint := targets.NamedArtifacts(kind, r.Target, slices.Collect(maps.Keys(r.Artifacts))); why != "" {
			return fmt.Errorf("environment %q: %s; %s", e.Name, why, hint)
		}
		if why := targets.Artifact(kind, r.Artifact); why != "" {
			return fmt.Errorf("environment %q: %s; deploy a file that a build stored, or use another target", e.Name, why)
		}
	}
	return nil
}

// driverFor returns the driver and the configuration of the environment's target.
func (h *handler) driverFor(e *events.TaskEnvironment, state string) (Driver, map[string]any, error) {
	known := strings.Join(slices.Sorted(maps.Keys(h.drivers)), ", ")
	if e == nil {
		return nil, nil, fmt.Errorf("task %s has no environment; a deployment requires an environment with a target (%s)", state, known)
	}
	names := slices.Sorted(maps.Keys(e.Target))
	if len(names) != 1 {
		return nil, nil, fmt.Errorf("environment %q: the target must have exactly one of the keys %s, but has %d", e.Name, known, len(names))
	}
	d, ok := h.drivers[names[0]]
	if !ok {
		return nil, nil, fmt.Errorf("environment %q: this worker does not support target %q; supported targets: %s", e.Name, names[0], known)
	}
	switch conf := e.Target[names[0]].(type) {
	case nil:
		return d, nil, nil
	case map[string]any:
		return d, conf, nil
	default:
		return nil, nil, fmt.Errorf("environment %q: target %q must be a mapping", e.Name, names[0])
	}
}

// failWithoutChanges returns the result of a deployment that failed before it changed
// anything.
func failWithoutChanges(code, message string, retryable bool) events.Result {
	r := workers.Fail(code, message, retryable)
	r.Facts = map[string]any{FactUndone: true}
	return r
}

// jobReporter reports to the task's output and heartbeats.
type jobReporter struct{ job *workers.Job }

func (j jobReporter) Progress(line string) {
	if j.job.Progress != nil {
		j.job.Progress(line)
	}
}

func (j jobReporter) Note(line string) {
	if j.job.Note != nil {
		fmt.Fprintln(j.job.Note, line)
	}
}

func (j jobReporter) Output(text string) {
	if j.job.Stdout != nil {
		io.WriteString(j.job.Stdout, text)
	}
}
