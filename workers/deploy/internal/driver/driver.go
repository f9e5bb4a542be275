// Package driver contains the code that target drivers share: identifying the engine,
// polling, rolling back and building task results. Frame implements all of a driver
// except the operations on its environments.
package driver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// Unavailable returns the retryable failure for a target that is unreachable.
func Unavailable(err error) error {
	return &deploy.Failure{Code: "target_unavailable", Message: err.Error(), Retryable: true}
}

// Invalid returns the failure for invalid target settings; kind is the target's key.
func Invalid(r deploy.Request, kind string, err error) error {
	return &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("environment %q: target.%s: %v", r.Environment, kind, err)}
}

// Stale returns the failure for a request that a newer task in its environment has
// superseded.
func Stale(r deploy.Request) error {
	return &deploy.Failure{Code: "stale_fence", Message: fmt.Sprintf("environment %q: grant %d.%d is older than the latest grant; nothing was changed", r.Environment, r.Fence.Grant, r.Fence.Version)}
}

// Failed returns the result for err, or for the interruption if ctx is done.
func Failed(ctx context.Context, err error) events.Result {
	if f, ok := errors.AsType[*deploy.Failure](err); ok && ctx.Err() == nil {
		return workers.Fail(f.Code, f.Message, f.Retryable)
	}
	return kind.Failed(ctx, err, "deploy_failed")
}

// Untouched returns the result of a failed deployment that left no changes behind.
func Untouched(ctx context.Context, err error) events.Result {
	r := Failed(ctx, err)
	r.Facts = map[string]any{deploy.FactUndone: true}
	return r
}

// WithServed adds events.FactServed to the result of a deployment that did not
// succeed, if it served or interrupted traffic.
func WithServed(r events.Result, served bool) events.Result {
	if !served || r.Outcome == events.Succeeded {
		return r
	}
	facts := map[string]any{events.FactServed: true}
	maps.Copy(facts, r.Facts)
	r.Facts = facts
	return r
}

// Served reports whether a result has events.FactServed.
func Served(r events.Result) bool { return r.Facts[events.FactServed] == true }

// Unknown returns an inconclusive result, for when the state of the target cannot be
// determined. If ctx is done, it returns the result for the interruption instead.
func Unknown(ctx context.Context, code, message string) events.Result {
	if ctx.Err() != nil {
		return workers.Interrupted(ctx)
	}
	return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: code, Message: message}}
}

// Back rolls back a task that failed with why, and returns the task's result. undo may
// run for up to limit, even after ctx is done.
func Back(ctx context.Context, to deploy.Reporter, why error, limit time.Duration, undo func(context.Context) error) events.Result {
	result := Untouched(ctx, why)
	to.Progress(result.Error.Message)
	back, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	err := errors.New("another worker has taken over")
	if !errors.Is(context.Cause(ctx), workers.ErrStale) {
		err = undo(back)
	}
	if err != nil {
		return Unknown(context.WithoutCancel(ctx), "undo_failed", fmt.Sprintf("%s; the rollback also failed: %v; check the environment before the next deployment", result.Error.Message, err))
	}
	return result
}

// Poll calls check until it reports done or fails, with delays that grow to maxDelay.
// If ctx is done, Poll returns its cause.
func Poll(ctx context.Context, maxDelay time.Duration, check func() (done bool, err error)) error {
	for pause := 20 * time.Millisecond; ; pause = min(pause*3/2, maxDelay) {
		if done, err := check(); done || err != nil {
			return err
		}
		if !repeat.Pause(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

// Same reports whether two artifacts have the same digest. The registry of an image is
// ignored.
func Same(a, b string) bool { return events.ArtifactDigest(a) == events.ArtifactDigest(b) }

// Untagged returns an image name without its tag and digest.
func Untagged(image string) string {
	image, _, _ = strings.Cut(image, "@")
	if i := strings.LastIndexByte(image, ':'); i > strings.LastIndexByte(image, '/') {
		return image[:i]
	}
	return image
}

// Expand substitutes variables in a string. An undefined variable is an error.
func Expand(text string, variables map[string]string) (string, error) {
	var missing []string
	out := os.Expand(text, func(name string) string {
		value, ok := variables[name]
		if !ok {
			missing = append(missing, "$"+name)
		}
		return value
	})
	if len(missing) > 0 {
		return "", &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("%q: undefined variable %s (available: $%s); define more with env in the state",
			text, strings.Join(missing, ", "), strings.Join(slices.Sorted(maps.Keys(variables)), ", $"))}
	}
	return out, nil
}

// At returns a reporter that prefixes progress lines and notes with place.
func At(place string, to deploy.Reporter) deploy.Reporter { return prefixReporter{to, place} }

type prefixReporter struct {
	deploy.Reporter
	prefix string
}

func (p prefixReporter) Progress(line string) { p.Reporter.Progress(p.prefix + ": " + line) }
func (p prefixReporter) Note(line string)     { p.Reporter.Note(p.prefix + ": " + line) }
