package engine

import (
	"cmp"
	"context"
	"io"

	"github.com/penstock-cd/penstock/engine/internal/bench"
	"github.com/penstock-cd/penstock/engine/internal/broker"
)

// BenchKind is the task kind that Bench uses.
const BenchKind = bench.Kind

type (
	// BenchOptions configures a benchmark. A zero field means its default.
	BenchOptions = bench.Options
	// BenchReport holds the results of a benchmark and describes the machine.
	BenchReport = bench.Report
	// BenchResult is one measurement with the corresponding baseline.
	BenchResult = bench.Result
)

// Bench alternates between measuring Penstock and the baseline, and returns the
// medians.
func Bench(ctx context.Context, o BenchOptions) (*BenchReport, error) {
	return bench.Run(ctx, startForBench, Version(), o)
}

// BenchProcess runs a helper process of a benchmark in the given role, with options
// in JSON, until ctx is done or in is closed. It reports progress on out.
func BenchProcess(ctx context.Context, role, options string, in io.Reader, out io.Writer) error {
	return bench.Serve(ctx, startForBench, role, options, in, out)
}

// startForBench starts an in-process engine for a benchmark. It implements
// bench.Start.
func startForBench(ctx context.Context, s bench.Setup) (*bench.Engine, error) {
	o := Options{Dir: s.Dir, External: s.External, HTTP: "none", Sync: s.Sync, Workflows: []string{s.Workflows}, Log: s.Log}
	if s.External == "" {
		o.Listen = broker.ListenNot
	}
	if s.HTTP {
		o.HTTP = "127.0.0.1:0"
	}
	e, err := New(o)
	if err != nil {
		return nil, err
	}
	e.onEntry = s.Observe
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- e.Run(ctx) }()
	select {
	case err := <-done:
		cancel()
		return nil, cmp.Or(err, context.Cause(ctx))
	case <-e.Ready():
	}
	return &bench.Engine{Broker: e.broker, Partition: e.owner, Do: e.peers.Do, Info: e.Info, Counts: e.index.Counts, Keeper: e.membership,
		Behind: func() int64 { return int64(e.taskRelay.Waiting() + e.eventRelay.Waiting()) }, Done: done, Cancel: cancel}, nil
}
