// Package command deploys with the user's own tool. The target names the commands that
// deploy an artifact, shift traffic, roll back and report status.
//
// The tool owns the environment; the worker only records what it did there. The result
// of an interrupted attempt therefore comes from the status command. If there is none,
// or it fails, the result is inconclusive.
//
// A deployment moves an environment from its current versions to the desired ones. Only
// one runs in an environment at a time, even if several workers on a host share a state
// directory.
package command

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// Options configure a Driver.
type Options struct {
	Dir string // stores the state of each environment; required
	// Work is the working directory of commands that need no checkout. It defaults to
	// the worker's own working directory.
	Work string
}

// Driver is the deploy.Driver for target "command".
type Driver struct{ frame }

type frame = driver.Frame

// New returns a Driver. It deploys nothing until Greet is called.
func New(opt Options) *Driver {
	return &Driver{driver.New(driver.Target{
		Dir:   filepath.Join(opt.Dir, ".live"), // the name ".live" cannot collide with an installation's directory
		Check: func(r deploy.Request) error { _, err := parseConfig(r); return err },
		Tells: func(r deploy.Request) bool { c, err := parseConfig(r); return err == nil && len(c.Status) > 0 },
		Open:  opt.open,
	})}
}

// queryLockTimeout is how long a drift check waits for a running deployment.
const queryLockTimeout = time.Second

// open locks and loads the state of an environment. It takes the lock for every task,
// because the tool may not support concurrent use.
func (opt Options) open(ctx context.Context, t driver.Task) (driver.Environment, error) {
	c, err := parseConfig(t.Request)
	if err != nil {
		return nil, err
	}
	if t.Looks {
		soon, cancel := context.WithTimeout(ctx, queryLockTimeout)
		defer cancel()
		ctx = soon
	}
	m := &envState{path: filepath.Join(opt.Dir, events.Token(t.Engine.Installation), events.Token(t.Environment))}
	if err := m.open(ctx); err != nil {
		return nil, driver.Unavailable(err)
	}
	return &change{tool: newTool(c, t, m, opt.Work), state: m, from: t.From}, nil
}

// Deploy implements driver.Environment.
func (x *change) Deploy(ctx context.Context) events.Result {
	if past := x.state.attempt(x.request.Attempt); past != nil {
		return x.settle(ctx, past)
	}
	if x.request.Fence.Before(x.state.Fence) {
		return driver.Untouched(ctx, driver.Stale(x.request))
	}
	return x.deploy(ctx)
}

// Settle implements driver.Environment.
func (x *change) Settle(ctx context.Context) events.Result {
	return x.settle(ctx, x.state.attempt(x.request.Attempt))
}

// Running implements driver.Environment by running the status command.
func (x *change) Running(ctx context.Context) (info events.TargetInfo, err error) {
	if err := x.prepare(ctx); err != nil {
		return info, err
	}
	now, err := x.queryStatus(ctx)
	info.Artifact, info.Artifacts = now.Live.Pick(x.primary), events.JoinArtifacts(now.Live.Named())
	if len(now.Live) > 0 {
		info.Instances, info.Healthy = x.instanceCount, x.instanceCount
	}
	if now.Partial {
		info.Artifact, info.Instances, info.Healthy, info.Changed = cmp.Or(info.Artifact, x.request.Artifact), x.instanceCount, 0, "status reports a partial deployment"
	}
	if err == nil && len(now.Beside) > 0 {
		err = errors.New("a canary is in progress")
	}
	return info, err
}

// Close implements driver.Environment.
func (x *change) Close() { x.state.close() }
