// Package driver has what the drivers of targets have in common: whose tasks they do,
// how they wait and go back, and how they say what came of a task. Frame is all of a
// driver but the work on its environments.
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

// Unavailable says that the target cannot be reached now.
func Unavailable(err error) error {
	return &deploy.Failure{Code: "target_unavailable", Message: err.Error(), Retryable: true}
}

// Invalid says what is wrong with the target of an environment; kind is its key.
func Invalid(r deploy.Request, kind string, err error) error {
	return &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("environment %q: target.%s: %v", r.Environment, kind, err)}
}

// Stale says that a later task has come to the environment of r.
func Stale(r deploy.Request) error {
	return &deploy.Failure{Code: "stale_fence", Message: fmt.Sprintf("environment %q: grant %d.%d is older than its latest; nothing was changed", r.Environment, r.Fence.Grant, r.Fence.Version)}
}

// Failed is the result for err, or for the end of ctx.
func Failed(ctx context.Context, err error) events.Result {
	if f, ok := errors.AsType[*deploy.Failure](err); ok && ctx.Err() == nil {
		return workers.Fail(f.Code, f.Message, f.Retryable)
	}
	return kind.Failed(ctx, err, "deploy_failed")
}

// Untouched is the result of a deployment of which nothing is left.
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

// Unknown is the result when nobody can tell what is there, or the end of ctx keeps
// a question from being answered.
func Unknown(ctx context.Context, code, message string) events.Result {
	if ctx.Err() != nil {
		return workers.Interrupted(ctx)
	}
	return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: code, Message: message}}
}

// Back takes back what a task has done, because of why, and gives its result. undo has
// so much time, also after the end of ctx.
func Back(ctx context.Context, to deploy.Reporter, why error, limit time.Duration, undo func(context.Context) error) events.Result {
	result := Untouched(ctx, why)
	to.Progress(result.Error.Message)
	back, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	err := errors.New("another worker looks after it")
	if !errors.Is(context.Cause(ctx), workers.ErrStale) {
		err = undo(back)
	}
	if err != nil {
		return Unknown(context.WithoutCancel(ctx), "undo_failed", fmt.Sprintf("%s; going back failed too: %v; check the environment before the next deployment", result.Error.Message, err))
	}
	return result
}

// Poll looks again and again, after pauses that grow to the longest, until there is
// nothing to wait for. At the end of ctx the error is its cause.
func Poll(ctx context.Context, longest time.Duration, look func() (done bool, err error)) error {
	for pause := 20 * time.Millisecond; ; pause = min(pause*3/2, longest) {
		if done, err := look(); done || err != nil {
			return err
		}
		if !repeat.Pause(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

// Same reports whether two artifacts are the same: an image is its digest, whatever
// registry it comes from.
func Same(a, b string) bool { return events.ArtifactDigest(a) == events.ArtifactDigest(b) }

// Untagged takes tag and digest from an image.
func Untagged(image string) string {
	image, _, _ = strings.Cut(image, "@")
	if i := strings.LastIndexByte(image, ':'); i > strings.LastIndexByte(image, '/') {
		return image[:i]
	}
	return image
}

// Expand puts variables into a text; one that is not there is an error.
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
		return "", &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("%q: there is no %s; there are $%s; give others with env in the state",
			text, strings.Join(missing, ", "), strings.Join(slices.Sorted(maps.Keys(variables)), ", $"))}
	}
	return out, nil
}

// At gives a reporter that says where a line comes from.
func At(place string, to deploy.Reporter) deploy.Reporter { return placed{to, place} }

type placed struct {
	deploy.Reporter
	place string
}

func (p placed) Progress(line string) { p.Reporter.Progress(p.place + ": " + line) }
func (p placed) Note(line string)     { p.Reporter.Note(p.place + ": " + line) }
