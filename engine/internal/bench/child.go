package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/record"
)

// Roles of the child processes that Run starts. See Serve.
const (
	processNATS   = "nats"
	processEngine = "engine"
)

// statusTimeout limits the wait for each status message from a child process.
// Loading a million runs is slow.
const statusTimeout = 15 * time.Minute

// Serve is the entry point of a benchmark's child process. It runs the given role
// with JSON-encoded options until ctx is canceled or in is closed, and writes status
// messages to out.
func Serve(ctx context.Context, start Start, role, options string, in io.Reader, out io.Writer) error {
	ctx, cancel := cancelOnEOF(ctx, in)
	defer cancel()
	var process interface {
		run(ctx context.Context, out io.Writer) error
	}
	switch role {
	case processNATS:
		process = &serverOptions{}
	case processEngine:
		process = &engineProcess{start: start}
	default:
		return fmt.Errorf("bench: unknown process role %q", role)
	}
	if err := json.Unmarshal([]byte(options), process); err != nil {
		return err
	}
	return process.run(ctx, out)
}

// engineProcess configures a child process that runs an engine on an external NATS
// server.
type engineProcess struct {
	Dir      string `json:"dir"`
	External string `json:"external"` // path of the NATS config file
	Lazy     bool   `json:"lazy"`
	// Steps is the number of runs to start sequentially once the engine is ready.
	Steps int `json:"steps,omitempty"`
	// Engines is the expected cluster size. If it is set, the engine reports when it
	// owns its share of the partitions.
	Engines   int    `json:"engines,omitempty"`
	Workflows string `json:"workflows,omitempty"` // directory of definitions

	start Start
}

// engineStatus is the status message of an engineProcess. Each message adds to the
// previous one: first the run counts, then memory use, then start latency, then the
// number of owned partitions.
type engineStatus struct {
	Runs    int           `json:"runs"`
	Waiting int           `json:"waiting"`
	Live    int64         `json:"live,omitempty"` // heap bytes in use
	Median  time.Duration `json:"median,omitempty"`
	P99     time.Duration `json:"p99,omitempty"`
	Held    int           `json:"held,omitempty"`
}

func (o *engineProcess) run(ctx context.Context, out io.Writer) error {
	sync := broker.SyncAlways
	if o.Lazy {
		sync = broker.SyncLazy
	}
	e, err := o.start(ctx, Setup{Dir: o.Dir, External: o.External, Sync: sync, Workflows: o.Workflows,
		Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	if err != nil {
		return err
	}
	enc := json.NewEncoder(out)
	var status engineStatus
	status.Runs, status.Waiting = e.Counts()
	err = enc.Encode(status)
	runtime.GC()
	runtime.GC() // a second GC cycle frees memory that finalizers and pools held
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	status.Live = int64(m.HeapAlloc)
	err = errors.Join(err, enc.Encode(status))
	if o.Steps > 0 {
		err = errors.Join(err, o.measureStartLatency(ctx, e, &status), enc.Encode(status))
	}
	if o.Engines > 0 {
		status.Held = o.waitForPartitions(ctx, e)
		err = errors.Join(err, enc.Encode(status))
	}
	return errors.Join(err, <-e.Done)
}

// measureStartLatency starts runs sequentially and records the median and p99
// latency in status.
func (o *engineProcess) measureStartLatency(ctx context.Context, e *Engine, status *engineStatus) error {
	load := NewLoad(e.Do)
	var took []time.Duration
	for n := range o.Steps {
		id := record.Derive("bench", "step", o.Dir, n)
		began := time.Now()
		if err := load.Start(ctx, id); err != nil {
			return err
		}
		took = append(took, time.Since(began))
	}
	status.Median, status.P99 = Median(took), Quantile(took, 0.99)
	return nil
}

// waitForPartitions waits until all engines have joined and this one owns the
// partitions assigned to it. It returns their number, which varies by engine.
func (o *engineProcess) waitForPartitions(ctx context.Context, e *Engine) int {
	for ctx.Err() == nil {
		held, members := e.Keeper.Held().Partitions, e.Keeper.Members()
		if len(members) == o.Engines && held == cluster.Desired(e.Info().Instance, members).Partitions {
			return held.Len()
		}
		_ = sleepContext(ctx, 50*time.Millisecond) // the loop condition checks ctx
	}
	return 0
}

// startChild starts a child process that runs Serve.
func (o Options) startChild(ctx context.Context, role string, options any) (*Process, error) {
	if o.Process == nil {
		return nil, errors.New("bench: Options.Process is required")
	}
	p, err := json.Marshal(options)
	if err != nil {
		return nil, err
	}
	return StartProcess(o.Process(ctx, "bench-process", role, string(p)))
}
