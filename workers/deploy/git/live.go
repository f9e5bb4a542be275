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

// liveTime is how long the environment may take where the state has no timeout.
const liveTime = 30 * time.Minute

// lastPause is the longest one between two questions to the environment.
const lastPause = 10 * time.Second

// await returns when the environment says that it runs what the files have. It asks
// about the artifacts that changed, or about all listed ones if none did.
func (x *change) await(ctx context.Context, m mark) error {
	places := slices.DeleteFunc(slices.Clone(x.places), func(p place) bool { return m.Was[p.name] == m.Now[p.name] })
	if len(places) == 0 {
		places = slices.DeleteFunc(slices.Clone(x.places), func(p place) bool { return slices.Contains(x.request.Keep, p.name) })
	}
	var questions []func(context.Context) error
	for _, p := range places {
		switch {
		case p.Live == nil:
		case p.artifact == "":
			x.to.Note("the environment is not asked: nobody knows which artifact it is to run")
		default:
			ask, err := x.question(ctx, p, m.Now[p.name], m.Commit)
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
	limit := cmp.Or(time.Duration(x.request.Timeout), liveTime)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	said := ""
	if driver.Poll(ctx, lastPause, func() (bool, error) {
		err := ask(ctx)
		if err != nil && ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			x.to.Progress("waiting for the environment: " + said)
		}
		return err == nil, nil
	}) != nil {
		return &deploy.Failure{Code: codeNotLive, Message: fmt.Sprintf("the environment did not say that it runs: %s", cmp.Or(said, "it did not answer"))}
	}
	x.to.Progress("the environment runs it")
	return nil
}

// question gives what asks the environment once about the value at a place.
func (x *change) question(ctx context.Context, p place, value, commit string) (func(context.Context) error, error) {
	variables := x.variables(p, value)
	variables["PENSTOCK_COMMIT"] = commit
	if p.Live.URL != "" {
		usual := "$PENSTOCK_DIGEST"
		if p.Value != "" {
			usual = "$PENSTOCK_VALUE"
		}
		want, err := driver.Expand(cmp.Or(p.Live.Contains, usual), variables)
		return func(ctx context.Context) error { return x.get(ctx, p.Live.URL, want) }, err
	}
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
	return func(ctx context.Context) error { return x.run(ctx, p.Live.Command, proc.Env(env...)) }, nil
}

// maxAnswer is how much of an answer is read, in bytes.
const maxAnswer = 1 << 20

// get asks the address.
func (x *change) get(ctx context.Context, address, want string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	res, err := x.client.Do(req)
	if e, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("%s does not answer: %w", req.URL.Host, e.Err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, maxAnswer))
	switch {
	case err != nil:
		return fmt.Errorf("%s does not answer: %w", req.URL.Host, err)
	case res.StatusCode < 200 || res.StatusCode > 299:
		return fmt.Errorf("%s answers %s", req.URL.Host, res.Status)
	case !strings.Contains(string(body), want):
		return fmt.Errorf("the answer of %s does not contain %s", req.URL.Host, want)
	}
	return nil
}

// run asks the command.
func (x *change) run(ctx context.Context, command, env []string) error {
	var tail proc.Tail
	err := proc.Run(ctx, proc.Command{Args: command, Dir: x.request.Job.Dir, Env: env, Stdout: &tail, Stderr: &tail})
	if lines := tail.Lines(5); err != nil && lines != "" {
		return fmt.Errorf("%w: %s", err, lines)
	}
	return err
}
