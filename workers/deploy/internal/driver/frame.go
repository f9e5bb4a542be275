package driver

import (
	"context"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Frame is a deploy.Driver for targets that have no long-running Penstock process. Each
// task opens its environment and reads the state that earlier tasks left.
type Frame struct {
	engine *Engine
	drift  *DriftWatcher[deploy.Request]
	target Target
}

// Target describes one kind of target.
type Target struct {
	// Dir stores the list of deployed environments, for Targets. If it is empty, they are
	// not tracked.
	Dir string
	// Check validates a request.
	Check func(r deploy.Request) error
	// Tells reports whether the request's environment supports Running. If it is nil, all
	// environments do.
	Tells func(r deploy.Request) bool
	// Open opens the environment of a task that Check has accepted.
	Open func(ctx context.Context, t Task) (Environment, error)
}

// Task is a request to a driver, with its dependencies.
type Task struct {
	deploy.Request
	Engine events.ServerInfo // the engine that issued the task
	From   workers.Artifacts // nil if the task deploys nothing
	To     deploy.Reporter
	Looks  bool // the task only queries what is running
}

// Environment is an environment opened for one task.
type Environment interface {
	// Deploy and Settle behave like the methods of deploy.Driver.
	Deploy(ctx context.Context) events.Result
	Settle(ctx context.Context) events.Result
	// Running returns what is running, or an error if that cannot be determined.
	Running(ctx context.Context) (events.TargetInfo, error)
	Close()
}

// New returns the Frame for a target. It deploys nothing until Greet is called.
func New(target Target) Frame {
	f := Frame{engine: &Engine{}, target: target}
	f.drift = newRequestWatcher(f.engine, target.Dir, f.queryRunning)
	return f
}

var _ deploy.Driver = (*Frame)(nil)

// Greet records the engine's server info. The environments and fences of different
// installations are independent, even on the same target.
func (f *Frame) Greet(info events.ServerInfo) { f.engine.Greet(info) }

// Guard periodically checks what is running, for Targets, until ctx is done.
func (f *Frame) Guard(ctx context.Context) {
	select {
	case <-f.engine.greetedChan():
		f.drift.Run(ctx)
	case <-ctx.Done():
	}
}

// Targets returns what is running in the environments that this worker has deployed to.
func (f *Frame) Targets() []events.TargetInfo { return f.drift.Targets() }

// Open opens the environment of a task for an operation that only some targets have.
func Open(ctx context.Context, f *Frame, t Task) (Environment, error) { return f.open(ctx, t) }

func (f *Frame) open(ctx context.Context, t Task) (e Environment, err error) {
	if t.Engine, err = f.engine.Await(ctx); err != nil {
		return nil, Unavailable(err)
	}
	return f.target.Open(ctx, t)
}

// Deploy implements deploy.Driver.
func (f *Frame) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	began := time.Now()
	err := f.target.Check(r)
	if err != nil {
		return Untouched(ctx, err)
	}
	e, err := f.open(ctx, Task{Request: r, From: from, To: to})
	if err != nil {
		return Untouched(ctx, err)
	}
	defer e.Close()
	result := e.Deploy(ctx)
	if result.Outcome == events.Succeeded {
		result.Outputs["durationMs"] = time.Since(began).Milliseconds()
	}
	return f.trackEnvironment(r, result, to)
}

// Settle implements deploy.Driver.
func (f *Frame) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	r, err := r.Lost()
	if err == nil {
		err = f.target.Check(r)
	}
	if err != nil { // the lost worker rejected it too
		return Untouched(ctx, err)
	}
	e, err := f.open(ctx, Task{Request: r, To: to})
	if err != nil {
		return Unknown(ctx, "target_unavailable", "the worker was lost, and the deployment's state is unknown: "+err.Error())
	}
	defer e.Close()
	return f.trackEnvironment(r, e.Settle(ctx), to)
}

// trackEnvironment registers the environment for drift checks and returns result.
func (f *Frame) trackEnvironment(r deploy.Request, result events.Result, to deploy.Reporter) events.Result {
	if f.target.Dir == "" || result.Outcome != events.Succeeded || f.target.Tells != nil && !f.target.Tells(r) {
		return result
	}
	if err := trackRequest(f.drift, r); err != nil {
		to.Note("this worker cannot monitor the environment for drift: " + err.Error())
	}
	return result
}

func (f *Frame) queryRunning(ctx context.Context, r deploy.Request) (info events.TargetInfo, err error) {
	e, err := f.open(ctx, Task{Request: r, To: nopReporter{}, Looks: true})
	if err != nil {
		return info, err
	}
	defer e.Close()
	return e.Running(ctx)
}

// nopReporter is a deploy.Reporter that discards everything, for drift checks.
type nopReporter struct{}

func (nopReporter) Progress(string) {}
func (nopReporter) Note(string)     {}
func (nopReporter) Output(string)   {}
