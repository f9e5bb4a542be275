package bench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"time"
)

// comparison holds the two systems that a round-trip benchmark compares: Penstock
// and the baseline ("floor").
type comparison struct {
	opts     Options
	penstock *engineSide
	floor    *Floor
	runners  [2]*Runner // indexed by penstockSide and floorSide
	perRun   Counts
}

// measureRoundTrips runs the benchmarks in ids, which all use the given sync mode.
func measureRoundTrips(ctx context.Context, o Options, r *Report, sync string, ids []string) (err error) {
	p := &comparison{opts: o}
	defer func() { err = errors.Join(err, p.close()) }()
	var shape *Shape
	withProfileLabel(ctx, penstockSide, func(ctx context.Context) {
		if p.penstock, err = newEngineSide(ctx, o, filepath.Join(o.Dir, "penstock-"+sync), sync); err == nil {
			shape, err = p.penstock.captureShape(ctx)
		}
	})
	if err != nil {
		return err
	}
	withProfileLabel(ctx, floorSide, func(ctx context.Context) {
		p.floor, err = NewFloor(ctx, filepath.Join(o.Dir, "floor-"+sync), sync, Kind, shape, o.Log)
	})
	if err != nil {
		return err
	}
	p.runners = [2]*Runner{NewRunner(p.penstock), NewRunner(p.floor)}
	p.perRun = shape.PerRun()
	r.PerRun, r.Bytes = p.perRun, shape.Bytes()
	for _, id := range ids {
		switch id {
		case "B1":
			err = p.measureThroughput(ctx, r, id, "durable task round trips", 15_000)
		case "B2":
			err = p.measureThroughput(ctx, r, id, "task round trips with lazy sync", 18_000)
		case "B3":
			err = p.measureLatency(ctx, r)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", id, err)
		}
	}
	return nil
}

// Indexes into comparison.runners.
const (
	penstockSide = iota
	floorSide
)

// sideNames holds the names used in messages and profile labels.
var sideNames = [2]string{"penstock", "floor"}

// withProfileLabel calls do with the pprof label "side" set. Goroutines that do
// starts inherit the label.
func withProfileLabel(ctx context.Context, side int, do func(ctx context.Context)) {
	pprof.Do(ctx, pprof.Labels("side", sideNames[side]), do)
}

func (p *comparison) close() (err error) {
	if p.floor != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		err = p.floor.Close(ctx)
	}
	if p.penstock != nil {
		err = errors.Join(err, p.penstock.Stop())
	}
	return err
}

// withWorkers calls do while a worker runs for both Penstock and the baseline, and
// then checks that both stored the expected messages.
func (p *comparison) withWorkers(ctx context.Context, slots int, do func() error) (err error) {
	for i, side := range []Side{p.penstock, p.floor} {
		var stop func() error
		withProfileLabel(ctx, i, func(context.Context) { stop, err = side.Serve(slots) })
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	if err := do(); err != nil {
		return err
	}
	for i, runner := range p.runners {
		if err := runner.Check(ctx, p.perRun); err != nil {
			return fmt.Errorf("%s: %w", sideNames[i], err)
		}
	}
	return nil
}

// measureThroughput measures round trips per second for each number of runs in
// flight. minRate is the target for 1,000 runs in flight.
func (p *comparison) measureThroughput(ctx context.Context, r *Report, id, what string, minRate float64) error {
	for _, n := range p.opts.InFlight {
		var got, cpu [2][]float64
		err := p.withWorkers(ctx, n, func() error {
			for round := range p.opts.Rounds {
				p.opts.Progress(fmt.Sprintf("%s: %s, %d runs in flight, round %d of %d", id, what, n, round+1, p.opts.Rounds))
				for i, runner := range p.runners {
					var v Rate
					var err error
					withProfileLabel(ctx, i, func(ctx context.Context) { v, err = runner.Throughput(ctx, n, p.opts.Span/4, p.opts.Span) })
					if err == nil { // drain this side's backlog so that it does not slow down the other
						err = runner.Check(ctx, p.perRun)
					}
					if err != nil {
						return fmt.Errorf("%s: %w", sideNames[i], err)
					}
					got[i] = append(got[i], v.PerSecond)
					cpu[i] = append(cpu[i], float64(v.CPU.Nanoseconds())/1000)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		res := Result{ID: id, What: fmt.Sprintf("%s, %d runs in flight", what, n), Unit: "1/s", Value: Median(got[0])}.withBaseline(Median(got[1]), "")
		res.CPU, res.FloorCPU = Median(cpu[0]), Median(cpu[1])
		res.Target, res.Met = "ratio ≥ 0.7", res.Ratio >= 0.7
		if n == 1000 {
			res.Target, res.Met = fmt.Sprintf("ratio ≥ 0.7 and ≥ %.0f/s", minRate), res.Met && res.Value >= minRate
		}
		r.Results = append(r.Results, res)
	}
	return nil
}

// measureLatency measures the duration of a round trip on an idle system.
func (p *comparison) measureLatency(ctx context.Context, r *Report) error {
	quantiles := []float64{0.5, 0.99}
	var got [2][2][]float64 // latency samples, indexed by quantile and then by side
	rounds := 3 * p.opts.Rounds
	runs := max(1, p.opts.Trips/Tasks)
	err := p.withWorkers(ctx, runtime.NumCPU(), func() error {
		for round := range rounds {
			p.opts.Progress(fmt.Sprintf("B3: latency of a task round trip, round %d of %d", round+1, rounds))
			for i, runner := range p.runners {
				var took []time.Duration
				var err error
				withProfileLabel(ctx, i, func(ctx context.Context) { took, err = runner.Latency(ctx, runs) })
				if err != nil {
					return err
				}
				for q, at := range quantiles {
					got[q][i] = append(got[q][i], float64(Quantile(took, at).Microseconds())/1000)
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for q, at := range quantiles {
		res := Result{ID: "B3", What: fmt.Sprintf("latency of one task round trip, idle, durable, p%g", 100*at), Unit: "ms", Value: Median(got[q][0])}.
			withBaseline(Median(got[q][1]), "")
		res.Target, res.Met = "ratio ≤ 1.5", res.Ratio <= 1.5
		r.Results = append(r.Results, res)
	}
	return nil
}
