// Package command deploys with a tool of the user's own: the target names the
// commands that bring an artifact, share out the traffic, go back, and tell what
// is there.
//
// The tool has the environment, and the worker only a memory of what it did
// there. So an attempt that was cut off is judged by what status says; without
// status, or when that fails, nobody knows, and the result says so.
//
// A deployment is a step from what an environment has to what it is to have
// (versions). Only one at a time goes on in an environment, also where several
// workers of a host keep their memory in the same folder.
package command

import (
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
	Dir string // keeps the memory of each environment; required
	// Work is where commands run that need no checkout; the directory of this
	// process when empty.
	Work string
}

// Driver is the deploy.Driver for target "command".
type Driver struct{ frame }

type frame = driver.Frame

// New gives a Driver. It deploys nothing before Greet.
func New(opt Options) *Driver {
	return &Driver{driver.New(driver.Target{
		Dir:   filepath.Join(opt.Dir, ".live"), // no installation has such a folder
		Check: func(r deploy.Request) error { _, err := read(r); return err },
		Tells: func(r deploy.Request) bool { c, err := read(r); return err == nil && len(c.Status) > 0 },
		Open:  opt.open,
	})}
}

// busyTime is how long somebody who only looks waits for a deployment.
const busyTime = time.Second

// open opens the memory of an environment, when nobody else works on it: the tool may
// allow only one use at a time.
func (opt Options) open(ctx context.Context, t driver.Task) (driver.Environment, error) {
	c, err := read(t.Request)
	if err != nil {
		return nil, err
	}
	if t.Looks {
		soon, cancel := context.WithTimeout(ctx, busyTime)
		defer cancel()
		ctx = soon
	}
	m := &memory{path: filepath.Join(opt.Dir, events.Token(t.Engine.Installation), events.Token(t.Environment))}
	if err := m.open(ctx); err != nil {
		return nil, driver.Unavailable(err)
	}
	return &change{tool: newTool(c, t, m, opt.Work), memory: m, from: t.From}, nil
}

// Deploy implements driver.Environment.
func (x *change) Deploy(ctx context.Context) events.Result {
	if past := x.memory.attempt(x.request.Attempt); past != nil {
		return x.settle(ctx, past)
	}
	if x.request.Fence.Before(x.memory.Fence) {
		return driver.Untouched(ctx, driver.Stale(x.request))
	}
	return x.deploy(ctx)
}

// Settle implements driver.Environment.
func (x *change) Settle(ctx context.Context) events.Result {
	return x.settle(ctx, x.memory.attempt(x.request.Attempt))
}

// Running implements driver.Environment: it asks status.
func (x *change) Running(ctx context.Context) (info events.TargetInfo, err error) {
	if err := x.prepare(ctx); err != nil {
		return info, err
	}
	now, err := x.ask(ctx)
	info.Artifact, info.Artifacts = now.Live.Pick(x.primary), events.JoinArtifacts(now.Live.Named())
	if len(now.Live) > 0 {
		info.Instances, info.Healthy = x.count, x.count
	}
	if err == nil && len(now.Beside) > 0 {
		err = errors.New("a canary is under way")
	}
	return info, err
}

// Close implements driver.Environment.
func (x *change) Close() { x.memory.close() }
