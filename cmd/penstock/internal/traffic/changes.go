package traffic

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Target holds the driver, settings and artifact builder of a deploy target under
// benchmark.
type Target struct {
	Name      string // key in an environment definition, such as "local"
	Driver    deploy.Driver
	Settings  map[string]any
	Artifacts workers.Artifacts
	Artifact  func(version string) (digest string, err error) // builds an artifact that runs Serve
}

// Result summarizes the requests of the simulated users.
type Result struct {
	Requests, Failed int64
	Changes          int   // number of version changes
	First            error // first request error
	Took             time.Duration
}

// drainLimit replaces the default drain time. On an overloaded machine, a WebSocket
// conversation can outlast the default, and is then cut off by design.
const drainLimit = deploy.Span(time.Minute)

// environment deploys to a Target directly. Its fencing token increases with each
// deployment.
type environment struct {
	Target
	grant int64
}

func (e *environment) deploy(ctx context.Context, r deploy.Request) (url string, err error) {
	e.grant++
	r.Attempt, r.Run, r.Environment = fmt.Sprintf("change-%d", e.grant), "bench", "bench"
	r.Fence, r.Target = events.Fence{Grant: e.grant, Version: 1}, e.Settings
	r.With.Drain = drainLimit
	result := e.Driver.Deploy(ctx, r, e.Artifacts, discardReporter{})
	if result.Outcome != events.Succeeded {
		return "", fmt.Errorf("%s deployment: %s: %s", r.Strategy, result.Outcome, result.Error.Message)
	}
	url, _ = result.Outputs["url"].(string)
	return url, nil
}

type discardReporter struct{}

func (discardReporter) Progress(string) {}
func (discardReporter) Note(string)     {}
func (discardReporter) Output(string)   {}

// Measure deploys and rolls back with every strategy, repeatedly, until the
// simulated users have sent the given number of requests.
func Measure(ctx context.Context, t Target, requests int64, perSecond int, progress func(string)) (*Result, error) {
	e := &environment{Target: t}
	v1, err1 := t.Artifact("v1")
	v2, err2 := t.Artifact("v2")
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	url, err := e.deploy(ctx, deploy.Request{Strategy: "blue-green", Artifact: v1})
	if err != nil {
		return nil, err
	}
	u, start := newLoadGenerator(url, "v1", "v2"), time.Now()
	loadCtx, stop := context.WithCancel(ctx)
	loadDone := make(chan struct{})
	go func() {
		defer close(loadDone)
		u.run(loadCtx, perSecond)
	}()
	r := &Result{}
	for err == nil && u.sent.Load() < requests {
		err = e.cycleStrategies(ctx, v1, v2, r)
		progress(fmt.Sprintf("B9 on %s: %d changes, %d requests, %d failed", t.Name, r.Changes, u.sent.Load(), u.failed.Load()))
	}
	stop()
	<-loadDone
	r.Requests, r.Failed, r.First, r.Took = u.sent.Load(), u.failed.Load(), u.firstErr, time.Since(start)
	return r, err
}

// cycleStrategies deploys and rolls back once with each strategy.
func (e *environment) cycleStrategies(ctx context.Context, v1, v2 string, r *Result) error {
	steps := []deploy.Request{
		{Strategy: "rolling", Artifact: v2}, {Strategy: "rolling", Artifact: v1},
		{Strategy: "blue-green", Artifact: v2}, {Strategy: "blue-green", Artifact: v1, Undo: v2},
	}
	for i, weight := range []int{0, 10, 50, 100} {
		steps = append(steps, deploy.Request{Strategy: "canary", Artifact: v2, Step: i + 1, Weight: weight})
	}
	steps = append(steps, deploy.Request{Strategy: "canary", Artifact: v1, Undo: v2},
		deploy.Request{Strategy: "canary", Artifact: v2, Step: 1, Weight: 30}, deploy.Request{Strategy: "canary", Artifact: v1, Undo: v2})
	for _, s := range steps {
		if _, err := e.deploy(ctx, s); err != nil {
			return err
		}
		r.Changes++
	}
	return nil
}
