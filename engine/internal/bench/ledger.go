package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Do sends a command to the owner of an aggregate's partition and returns the
// response.
type Do func(ctx context.Context, agg, id string, in record.Input) events.Answer

// Load is a load generator that starts and cancels runs of the workflow in
// Definitions. It keeps a ledger of the acknowledged commands.
type Load struct {
	send   Do
	lastID atomic.Int64

	mu       sync.Mutex
	started  map[string]bool // runs whose start was acknowledged; true if the cancellation was too
	ackCount int
	stopping atomic.Bool
	wg       sync.WaitGroup
	err      error
}

// NewLoad returns an idle Load that sends its commands through do.
func NewLoad(do Do) *Load { return &Load{send: do, started: map[string]bool{}} }

// Begin starts the given number of goroutines, which start and cancel runs until End
// is called.
func (l *Load) Begin(ctx context.Context, concurrency int) {
	for range concurrency {
		l.wg.Go(func() {
			for !l.stopping.Load() {
				if err := l.startAndCancelRun(ctx); err != nil {
					l.mu.Lock()
					l.err = errors.Join(l.err, err)
					l.mu.Unlock()
					return
				}
			}
		})
	}
}

// End stops the load and waits for commands in flight, so that the log is stable
// when it is compared with the ledger. It returns the errors of commands that failed
// or timed out.
func (l *Load) End() error {
	l.stopping.Store(true)
	l.wg.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

func (l *Load) startAndCancelRun(ctx context.Context) error {
	id := record.Derive("bench", "load", l.lastID.Add(1))
	if err := l.Start(ctx, id); err != nil {
		return err
	}
	in := record.Input{ID: id + "/cancel", Kind: record.InCancel, By: "bench", Admin: true, Cancel: &events.CancelRun{ID: id + "/cancel", Run: id}}
	return l.sendUntilAcked(ctx, id, in, true)
}

// Start starts a run and remembers that the start was acknowledged.
func (l *Load) Start(ctx context.Context, id string) error {
	in := record.Input{ID: id, Kind: record.InStart, By: "bench", Admin: true, Start: &record.Start{Run: id, Workflow: "waits", Inputs: record.Values{"note": "x"}}}
	return l.sendUntilAcked(ctx, id, in, false)
}

// sendUntilAcked retries a command with the same ID until it is acknowledged.
func (l *Load) sendUntilAcked(ctx context.Context, id string, in record.Input, ends bool) error {
	deadline := time.Now().Add(completionTimeout)
	for {
		a := l.send(ctx, record.Run, id, in)
		switch {
		case a.Status == events.StatusApplied || a.Status == events.StatusAlready:
			l.mu.Lock()
			defer l.mu.Unlock()
			l.started[id] = ends
			l.ackCount++
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case a.Status != events.StatusBusy || time.Now().After(deadline):
			return fmt.Errorf("%s of run %s: %s %s %s", in.Kind, id, a.Status, a.Code, a.Reason)
		}
	}
}

// Inputs returns the number of acknowledged commands.
func (l *Load) Inputs() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ackCount
}

// Lost returns the acknowledged commands that are missing from the log: runs that do
// not exist, and canceled runs that have not ended. others is the number of stored
// runs that are not in the ledger.
func (l *Load) Lost(ctx context.Context, j journal.Journal) (lost []string, others int, err error) {
	last := map[string]record.Summary{}
	err = j.LastPerSubject(ctx, []string{journal.AllRecords}, func(e journal.Entry) error {
		got, err := partition.EntryOf(e)
		if err == nil && got.Aggregate == record.Run {
			last[got.ID] = got.Summary
		}
		return err
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, ended := range l.started {
		s, there := last[id]
		delete(last, id)
		switch {
		case !there:
			lost = append(lost, fmt.Sprintf("start of %s in partition %d", id, events.Partition(record.Run, id)))
		case ended && s.Status != run.StatusDone:
			lost = append(lost, fmt.Sprintf("cancel of %s in partition %d, which is %s", id, events.Partition(record.Run, id), s.Status))
		}
	}
	return lost, len(last), err
}

// Everywhere concurrently starts one run in every partition and returns the time
// until the last one is acknowledged.
func (l *Load) Everywhere(ctx context.Context) (time.Duration, error) {
	ids := map[int]string{}
	for len(ids) < events.Partitions {
		id := record.Derive("bench", "everywhere", l.lastID.Add(1))
		ids[events.Partition(record.Run, id)] = id
	}
	began := time.Now()
	errs := make([]error, events.Partitions)
	var work sync.WaitGroup
	for vp, id := range ids {
		work.Go(func() { errs[vp] = l.Start(ctx, id) })
	}
	work.Wait()
	return time.Since(began), errors.Join(errs...)
}
