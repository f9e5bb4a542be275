package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// loopDefinitions defines a workflow that loops, running one task per state.
const loopDefinitions = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: round, description: does nothing}
spec: {runs: once}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: loop}
spec:
  initial: there
  states:
    there: {task: round, next: back, onFail: failed}
    back: {task: round, transitions: [{when: 'visits("there") < 1000000', to: there}], next: done, onFail: failed}
    done: {final: succeeded}
    failed: {final: failed}
`

const (
	longHistory     = 10_000
	shortHistory    = 10
	loopRuns        = 8  // number of concurrent looping runs
	recordsPerRound = 60 // records that each run adds in one measurement
	historyRounds   = 15 // number of alternating measurements of each history length
)

// loopDriver advances looping runs as fast as an in-process engine allows.
type loopDriver struct{ *Engine }

// measureHistory compares the transition rate of runs with a long history to that of
// new runs.
func measureHistory(ctx context.Context, o Options, dir string) (results []Result, err error) {
	e, err := o.startEngine(ctx, dir, broker.SyncLazy, loopDefinitions, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, e.Stop()) }()
	l := loopDriver{e}
	o.Progress(fmt.Sprintf("B6: advancing %d runs to %d records each", loopRuns, longHistory))
	old, err := l.startRuns(ctx, "old", longHistory)
	if err != nil {
		return nil, err
	}
	var long, short []float64
	for i := range historyRounds {
		o.Progress(fmt.Sprintf("B6: transitions of runs with %d and with %d records, round %d of %d", longHistory, shortHistory, i+1, historyRounds))
		young, err := l.startRuns(ctx, fmt.Sprint("young", i), shortHistory)
		if err != nil {
			return nil, err
		}
		s, err := l.measureRate(ctx, young)
		if err != nil {
			return nil, err
		}
		g, err := l.measureRate(ctx, old)
		if err != nil {
			return nil, err
		}
		short, long = append(short, s), append(long, g)
	}
	what := fmt.Sprintf("transitions of %d runs with %d records each, lazy sync", loopRuns, longHistory)
	r := Result{ID: "B6", What: what, Unit: "1/s", Value: Median(long), Target: "ratio ≥ 0.9"}.
		withBaseline(Median(short), fmt.Sprintf("the same with %d records", shortHistory))
	r.Met = r.Ratio >= 0.9
	return []Result{r}, nil
}

// startRuns starts loopRuns workflow executions and advances each by the given
// number of records.
func (l loopDriver) startRuns(ctx context.Context, name string, records int64) ([]string, error) {
	var ids []string
	for i := range loopRuns {
		id := record.Derive("bench", "loop", name, i)
		if err := l.startRun(ctx, id, "loop"); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, l.forEachParallel(ids, func(id string) error { return l.advanceRun(ctx, id, records) })
}

func (l loopDriver) forEachParallel(ids []string, do func(id string) error) error {
	var work sync.WaitGroup
	errs := make([]error, len(ids))
	for i, id := range ids {
		work.Go(func() { errs[i] = do(id) })
	}
	work.Wait()
	return errors.Join(errs...)
}

// measureRate advances the runs and returns the number of records written per
// second.
func (l loopDriver) measureRate(ctx context.Context, ids []string) (float64, error) {
	began := time.Now()
	err := l.forEachParallel(ids, func(id string) error { return l.advanceRun(ctx, id, recordsPerRound) })
	return float64(len(ids)*recordsPerRound) / time.Since(began).Seconds(), err
}

// advanceRun adds records to a run by alternately starting and finishing its current
// task.
func (l loopDriver) advanceRun(ctx context.Context, id string, records int64) error {
	for range records {
		state, _, err := l.Partition.State(ctx, record.Run, id)
		if err != nil {
			return err
		}
		s, ok := state.(*run.State)
		if !ok || s == nil || len(s.Tasks) == 0 {
			return fmt.Errorf("run %s not found or has no task", id)
		}
		t := s.Tasks[0]
		in := record.Input{Kind: record.InAttemptStart, By: "worker:bench", Attempt: &record.Attempt{Task: t.ID, Worker: "bench", Pool: t.Pool}}
		if _, running := s.Running()[t.ID]; running {
			in.Kind, in.Attempt.Result = record.InAttemptFinish, &events.Result{Outcome: events.Succeeded}
		}
		in.ID = t.ID + "/" + in.Kind
		if a := l.Partition.Do(ctx, record.Run, id, in); a.Status != events.StatusApplied {
			return fmt.Errorf("cannot advance run %s: %s %s %s", id, a.Status, a.Code, a.Reason)
		}
	}
	return nil
}
