package bench

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Start starts an in-process engine and returns when it is ready. The implementation
// is in package engine, which this package cannot import.
type Start func(ctx context.Context, s Setup) (*Engine, error)

// Setup configures an engine for a benchmark. The engine does not serve HTTP.
type Setup struct {
	Dir       string // data directory
	External  string // config file of an external NATS server; empty means an embedded server with no listener
	Sync      string
	HTTP      bool   // serve the HTTP API and the console on a loopback port
	Workflows string // directory of definitions
	Log       *slog.Logger
	Observe   func(partition.Entry) // if not nil, called with each state as it is stored
}

// Engine is the benchmark's handle to a running in-process engine.
type Engine struct {
	Broker    *broker.Broker
	Partition *partition.Owner
	Do        Do
	Info      func() events.ServerInfo
	Counts    func() (runs, waiting int)
	Behind    func() int64 // number of messages that records produced but that are not yet stored
	Keeper    cluster.Keeper
	Done      <-chan error // receives the engine's exit error
	Cancel    context.CancelFunc
}

// Stop stops the engine and returns its exit error.
func (e *Engine) Stop() error {
	e.Cancel()
	return <-e.Done
}

// startEngine writes the definitions to dir and starts an engine there.
func (o Options) startEngine(ctx context.Context, dir, sync, definitions string, observe func(partition.Entry)) (*Engine, error) {
	defs, err := writeDefinitions(dir, definitions)
	if err != nil {
		return nil, err
	}
	return o.start(ctx, Setup{Dir: filepath.Join(dir, "data"), Sync: sync, Workflows: defs, Log: o.Log, Observe: observe})
}

// writeDefinitions writes text to a subdirectory of dir and returns that
// subdirectory.
func writeDefinitions(dir, text string) (string, error) {
	defs := filepath.Join(dir, "definitions")
	if err := os.MkdirAll(defs, 0o700); err != nil {
		return "", err
	}
	return defs, os.WriteFile(filepath.Join(defs, "bench.yaml"), []byte(text), 0o600)
}

// startRun starts a run of a workflow without inputs.
func (e *Engine) startRun(ctx context.Context, id, workflow string) error {
	a := e.Partition.Do(ctx, record.Run, id, record.Input{ID: id, Kind: record.InStart, By: "bench", Admin: true, Start: &record.Start{Run: id, Workflow: workflow}})
	if a.Status != events.StatusApplied {
		return fmt.Errorf("cannot start run: %s %s %s", a.Status, a.Code, a.Reason)
	}
	return nil
}

// engineSide is the Side that measures a complete engine. Workers connect over the
// bus; runs are started and observed in process.
type engineSide struct {
	*Engine
	opts          Options
	initialCounts Counts
	lastID        atomic.Uint64
	notify        atomic.Pointer[func(Event)]
}

const taskDefinitions = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: ` + Kind + `, description: does nothing}
spec: {runs: repeatable}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: bench}
spec:
  initial: one
  states:
    one: {task: bench, next: two, onFail: failed}
    two: {task: bench, next: three, onFail: failed}
    three: {task: bench, next: four, onFail: failed}
    four: {task: bench, next: five, onFail: failed}
    five: {task: bench, next: done, onFail: failed}
    done: {final: succeeded}
    failed: {final: failed}
`

func newEngineSide(ctx context.Context, o Options, dir, sync string) (p *engineSide, err error) {
	p = &engineSide{opts: o}
	if p.Engine, err = o.startEngine(ctx, dir, sync, taskDefinitions, p.observe); err != nil {
		return nil, err
	}
	return p, nil
}

// captureShape executes one run and returns the messages that it stored. Stored does
// not count this run.
func (p *engineSide) captureShape(ctx context.Context) (*Shape, error) {
	ended := make(chan Event, 1)
	p.Watch(func(e Event) {
		if e.Last || e.Err != nil {
			ended <- e
		}
	})
	stop, err := p.Serve(1)
	if err != nil {
		return nil, err
	}
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := p.Start(ctx); err != nil {
		return nil, err
	}
	select {
	case e := <-ended:
		if e.Err != nil {
			return nil, e.Err
		}
		shape, err := ReadShape(ctx, p.Broker, e.Run)
		if err != nil {
			return nil, err
		}
		p.initialCounts, err = Since(ctx, p.Broker, Counts{})
		return shape, err
	case <-ctx.Done():
		return nil, fmt.Errorf("the first run did not finish: %w", context.Cause(ctx))
	}
}

// Start implements Side.
func (p *engineSide) Start(ctx context.Context) error {
	return p.startRun(ctx, record.Derive("bench", p.lastID.Add(1)), "bench")
}

// Watch implements Side.
func (p *engineSide) Watch(notify func(Event)) { p.notify.Store(&notify) }

func (p *engineSide) observe(e partition.Entry) {
	s, ok := e.State.(*run.State)
	notify := p.notify.Load()
	if !ok || notify == nil {
		return
	}
	n := len(s.Ended)
	switch {
	case s.Done() && s.Outcome != events.Succeeded:
		(*notify)(Event{Err: fmt.Errorf("run %s ended with outcome %s", s.ID, s.Outcome)})
	case e.V == 1:
		(*notify)(Event{Run: s.ID})
	case n > 0 && s.Ended[n-1].V == e.V:
		(*notify)(Event{Run: s.ID, Task: n, Last: s.Done()})
	}
}

// Serve implements Side.
func (p *engineSide) Serve(slots int) (stop func() error, err error) {
	name := fmt.Sprintf("bench%d", p.lastID.Add(1))
	cred, err := p.Broker.AddPrincipal(bus.KindWorker, name, "")
	if err != nil {
		return nil, err
	}
	cred.TaskKeys = p.Info().TaskKeys
	ctx, cancel := context.WithCancel(context.Background())
	conn, err := bus.Connect(ctx, &cred, bus.InProcess(p.Broker.InProcess()), bus.WithLogger(p.opts.Log))
	if err != nil {
		cancel()
		return nil, err
	}
	var failed error
	var working sync.WaitGroup
	working.Go(func() { failed = p.opts.Work(ctx, conn, slots) })
	return func() error {
		cancel()
		working.Wait()
		conn.Close()
		return errors.Join(failed, p.Broker.RevokePrincipal(bus.KindWorker, name))
	}, nil
}

// Behind implements Side.
func (p *engineSide) Behind() int64 { return p.Engine.Behind() }

// Stored implements Side.
func (p *engineSide) Stored(ctx context.Context) (Counts, error) {
	return Since(ctx, p.Broker, p.initialCounts)
}
