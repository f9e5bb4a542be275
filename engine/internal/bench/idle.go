package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/journal"
)

// latencySamples is the number of runs started to measure start latency while other
// runs wait.
const latencySamples = 500

// stateSize is the size of an idle run's state, in bytes.
const stateSize = 1024

// measureIdle starts an engine in a child process, first on an empty store and then
// on one with many runs waiting for an approval.
func measureIdle(ctx context.Context, o Options, dir string) (results []Result, err error) {
	s, err := o.startNATS(ctx, filepath.Join(dir, "nats"), true)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Stop()) }()
	o.Progress("B4: an engine without runs")
	empty, err := o.measureIdleEngine(ctx, s, filepath.Join(dir, "empty"), 0)
	if err != nil {
		return nil, err
	}
	o.Progress(fmt.Sprintf("B4: storing %d runs that are waiting for an approval", o.Runs))
	filled, err := fillStore(ctx, s, filepath.Join(dir, "filling"), journal.SyncLazy, o.Runs)
	if err != nil {
		return nil, err
	}
	total := o.Runs + latencySamples // includes the runs that the first engine started
	o.Progress(fmt.Sprintf("B4: an engine with %d runs, between two baseline reads", o.Runs))
	before, err := readStore(ctx, s, filepath.Join(dir, "reading"), total)
	if err != nil {
		return nil, err
	}
	full, err := o.measureIdleEngine(ctx, s, filepath.Join(dir, "full"), total)
	if err != nil {
		return nil, err
	}
	after, err := readStore(ctx, s, filepath.Join(dir, "reading"), total+latencySamples)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("%d runs waiting for an approval", o.Runs)
	each := float64(full.Live-empty.Live) / float64(total)
	memory := resultWithLimit("B4", what+": engine memory per run, including its timer", "B", each, 160, "100 B plus 60 B for the timer")
	memory.Note = fmt.Sprintf("%d bytes per state, %d per record; resident memory after startup is %d MB, or %d MB without runs",
		filled.State, filled.Bytes/int64(o.Runs), full.residentBytes>>20, empty.residentBytes>>20)
	ready := resultWithLimit("B4", what+": time from process start to ready", "s", full.startupTime.Seconds(), 15, "15 s").
		withBaseline(min(before, after).Seconds(), "an ordered read of each run's last record")
	ready.Note = fmt.Sprintf("%.2f s without runs; the baseline read took %.2f s before and %.2f s after", empty.startupTime.Seconds(), before.Seconds(), after.Seconds())
	const maxRatio = 1.5
	step := Result{ID: "B4", What: fmt.Sprintf("time to start a run with %d runs waiting, p99", o.Runs), Unit: "ms", Target: fmt.Sprintf("ratio ≤ %g", maxRatio),
		Value: milliseconds(full.P99), Note: fmt.Sprintf("the median is %.2f ms, or %.2f ms with no runs waiting", milliseconds(full.Median), milliseconds(empty.Median))}.
		withBaseline(milliseconds(empty.P99), "the same with no runs waiting")
	step.Met = step.Ratio <= maxRatio
	return []Result{memory, ready, step}, nil
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

// idleStats holds the measurements of an engine that has no work to do.
type idleStats struct {
	startupTime   time.Duration // from process start to ready
	residentBytes int64
	engineStatus
}

// measureIdleEngine starts an engine, checks that it loaded the given number of
// runs, measures it, and stops it.
func (o Options) measureIdleEngine(ctx context.Context, s *natsProcess, dir string, runs int) (found idleStats, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return found, err
	}
	external, err := s.writeExternalConfig(dir)
	if err != nil {
		return found, err
	}
	defs, err := writeDefinitions(dir, Definitions)
	if err != nil {
		return found, err
	}
	began := time.Now()
	p, err := o.startChild(ctx, processEngine, engineProcess{Dir: filepath.Join(dir, "data"), External: external, Lazy: true, Workflows: defs, Steps: latencySamples})
	if err != nil {
		return found, err
	}
	defer func() { err = errors.Join(err, p.Stop()) }()
	if err := p.Hear(statusTimeout, &found.engineStatus); err != nil {
		return found, err
	}
	found.startupTime = time.Since(began)
	if found.Runs != runs || found.Waiting != runs {
		return found, fmt.Errorf("the engine loaded %d runs (%d waiting), expected %d", found.Runs, found.Waiting, runs)
	}
	if err := p.Hear(statusTimeout, &found.engineStatus); err != nil {
		return found, err
	}
	found.residentBytes = p.Resident()
	err = p.Hear(statusTimeout, &found.engineStatus)
	return found, err
}

// fillStore stores waiting runs and copies them to the audit log.
func fillStore(ctx context.Context, s *natsProcess, dir, sync string, runs int) (filled Filled, err error) {
	err = s.withJournal(ctx, dir, sync, func(js jetstream.JetStream, j journal.Journal) error {
		if filled, err = Fill(ctx, j, runs, stateSize); err != nil {
			return fmt.Errorf("cannot store runs: %w", err)
		}
		return copyToAuditLog(ctx, js, j)
	})
	return filled, err
}

// copyToAuditLog copies every record in j to the audit log.
func copyToAuditLog(ctx context.Context, js jetstream.JetStream, j journal.Journal) error {
	last, err := j.Last(ctx, journal.AllRecords)
	for tries := 1; err != nil && tries < 10 && ctx.Err() == nil; tries++ { // the server may still be busy with the writes
		last, err = j.Last(ctx, journal.AllRecords)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	w := audit.NewWriter(audit.Options{Source: j, Store: audit.Open(js), Instance: "bench"})
	var work sync.WaitGroup
	work.Go(func() { w.Run(ctx) })
	for err == nil && w.Confirmed() < last.Seq {
		err = sleepContext(ctx, 20*time.Millisecond)
	}
	cancel()
	work.Wait()
	return err
}

// readStore times the fastest possible read of each run's last record.
func readStore(ctx context.Context, s *natsProcess, dir string, runs int) (took time.Duration, err error) {
	err = s.withJournal(ctx, dir, journal.SyncLazy, func(js jetstream.JetStream, _ journal.Journal) error {
		runtime.GC() // keep earlier garbage out of the measurement
		took, err = Read(ctx, js, runs)
		return err
	})
	if err != nil {
		err = fmt.Errorf("cannot read runs: %w", err)
	}
	return took, err
}

// withJournal connects to the server, opens its journal, and calls do.
func (s *natsProcess) withJournal(ctx context.Context, dir, sync string, do func(jetstream.JetStream, journal.Journal) error) (err error) {
	b, err := s.connect(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close(context.WithoutCancel(ctx))) }()
	if err := b.EnsureStreams(ctx); err != nil {
		return err
	}
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return err
	}
	j, err := journal.Open(ctx, js, journal.Options{Sync: sync, AckTimeout: time.Minute})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, j.Close(context.WithoutCancel(ctx))) }()
	return do(js, j)
}
