package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/exec"
	"github.com/penstock-cd/penstock/workers/proc"
)

const codeNotLive = "not_live"

// defaultLiveTimeout is how long to wait for a deployment to go live if the workflow
// state sets no timeout.
const defaultLiveTimeout = 30 * time.Minute

// maxLiveCheckDelay is the longest delay between two checks of whether a deployment
// is live.
const maxLiveCheckDelay = 10 * time.Second

// awaitLive waits until the environment reports that it runs the committed values.
// It checks the artifacts that changed or, if none changed, all artifacts of the
// deployment.
func (x *change) awaitLive(ctx context.Context, m commitRecord) error {
	places := slices.DeleteFunc(slices.Clone(x.locations), func(p place) bool { return m.Was[p.name] == m.Now[p.name] })
	if len(places) == 0 {
		places = slices.DeleteFunc(slices.Clone(x.locations), func(p place) bool { return slices.Contains(x.request.Keep, p.name) })
	}
	var questions []func(context.Context) error
	for _, p := range places {
		switch {
		case p.Live == nil:
		case p.artifact == "":
			x.to.Note("skipping the live check because the expected artifact is unknown")
		default:
			ask, err := x.newProbe(ctx, p, m.Now[p.name], m.Commit)
			if err != nil {
				return err
			}
			questions = append(questions, ask)
		}
	}
	if len(questions) == 0 {
		return nil
	}
	ask := func(ctx context.Context) error {
		for _, ask := range questions {
			if err := ask(ctx); err != nil {
				return err
			}
		}
		return nil
	}
	limit := cmp.Or(time.Duration(x.request.Timeout), defaultLiveTimeout)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	said := ""
	if driver.Poll(ctx, maxLiveCheckDelay, func() (bool, error) {
		err := ask(ctx)
		if err != nil && ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			x.to.Progress("waiting for the environment: " + said)
		}
		return err == nil, nil
	}) != nil {
		return &deploy.Failure{Code: codeNotLive, Message: fmt.Sprintf("the environment did not confirm that the version is live: %s", cmp.Or(said, "no response"))}
	}
	x.to.Progress("the version is live in the environment")
	return nil
}

// newProbe returns a function that checks once whether the environment runs the
// value at location p.
func (x *change) newProbe(ctx context.Context, p place, value, commit string) (func(context.Context) error, error) {
	variables := x.variables(p, value)
	variables["PENSTOCK_COMMIT"] = commit
	if p.Live.URL != "" {
		want, err := x.expectedText(p, value, commit)
		return func(ctx context.Context) error {
			body, err := x.fetchLiveURL(ctx, p.Live.URL)
			if err != nil {
				return err
			}
			return x.baselines[p.name].check(body, want, p.Live.URL)
		}, err
	}
	env, err := x.commandEnv(ctx, variables)
	return func(ctx context.Context) error { return x.probeCommand(ctx, p.Live.Command, proc.Env(env...)) }, err
}

// commandEnv returns the environment variables that a command of the target gets in
// addition to those of the worker.
func (x *change) commandEnv(ctx context.Context, variables map[string]string) ([]string, error) {
	env, err := x.request.Job.Environ(ctx, x.Env)
	if err != nil {
		return nil, err
	}
	env = append(env, exec.Variables(&x.request.Job.Task)...)
	for name, value := range variables {
		if strings.HasPrefix(name, "PENSTOCK_") {
			env = append(env, name+"="+value)
		}
	}
	return env, nil
}

// maxResponseBytes limits how much of a response is read.
const maxResponseBytes = 1 << 20

// fetchLiveURL returns the body of a 2xx response from address.
func (x *change) fetchLiveURL(ctx context.Context, address string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return "", err
	}
	res, err := x.client.Do(req)
	if e, ok := errors.AsType[*url.Error](err); ok {
		return "", fmt.Errorf("no response from %s: %w", req.URL.Host, e.Err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, maxResponseBytes))
	switch {
	case err != nil:
		return "", fmt.Errorf("no response from %s: %w", req.URL.Host, err)
	case res.StatusCode < 200 || res.StatusCode > 299:
		return "", fmt.Errorf("%s returned %s", req.URL.Host, res.Status)
	}
	return string(body), nil
}

// probeCommand checks that the command exits with 0.
func (x *change) probeCommand(ctx context.Context, command, env []string) error {
	var tail proc.Tail
	err := proc.Run(ctx, proc.Command{Args: command, Dir: x.request.Job.Dir, Env: env, Stdout: &tail, Stderr: &tail})
	if lines := tail.Lines(5); err != nil && lines != "" {
		return fmt.Errorf("%w: %s", err, lines)
	}
	return err
}
