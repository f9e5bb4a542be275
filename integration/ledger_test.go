package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// seededRand returns a test's random number generator and its number of rounds, and
// logs both. Set PENSTOCK_SEED to reproduce a run, and PENSTOCK_ROUNDS to make it
// longer (make proof).
func seededRand(t testing.TB, rounds int) (*rand.Rand, int) {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if v := os.Getenv("PENSTOCK_SEED"); v != "" {
		n, err := strconv.ParseUint(v, 10, 64)
		requireNoError(t, err)
		seed = n
	}
	if v := os.Getenv("PENSTOCK_ROUNDS"); v != "" {
		n, err := strconv.Atoi(v)
		requireNoError(t, err)
		rounds = n
	}
	t.Logf("PENSTOCK_SEED=%d PENSTOCK_ROUNDS=%d", seed, rounds)
	return rand.New(rand.NewPCG(seed, 1)), rounds
}

// ledgerTotals summarizes the comparison with the ledger. The ledger is kept outside
// Penstock: the test records acknowledged commands, and the worker records the tasks
// that it ran.
type ledgerTotals struct {
	Runs        int // runs checked
	Acked, Lost int // acknowledged inputs, and those missing from the records
	Transitions int // records of these runs
	Doubled     int // records with a duplicate version or input
	Effects     int // task executions
	Missing     int // states of finished runs whose task never ran
	Twice       int // repeated executions of run-once tasks
}

func (r ledgerTotals) String() string {
	return fmt.Sprintf("%d runs: %d inputs acknowledged, %d lost; %d transitions, %d doubled; %d effects, %d missing, %d twice that must not be",
		r.Runs, r.Acked, r.Lost, r.Transitions, r.Doubled, r.Effects, r.Missing, r.Twice)
}

// recordAck adds an acknowledged input of a run to the ledger.
func (c *client) recordAck(run, input string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ackedInputs == nil {
		c.ackedInputs = map[string][]string{}
	}
	c.ackedInputs[run] = append(slices.Clip(c.ackedInputs[run]), input) // a cloned client may share the backing array
}

// changeCount returns the number of runs that driveChange has started.
func (c *client) changeCount() int { return len(c.drivenRuns) }

// checkLedger waits for all of the client's runs to finish and fails the test if
// their records do not match the ledger.
func (c *client) checkLedger(ledger string) {
	c.t.Helper()
	for _, run := range c.drivenRuns {
		if v := c.waitDone(run); v.Outcome != events.Succeeded {
			c.t.Errorf("run %s ended %s: %+v", run, v.Outcome, v.Path)
		}
		c.verifyRun(run)
		c.checkEffects(ledger, run)
	}
	c.checkCanceledRuns()
}

// checkCanceledRuns checks the runs whose cancellation was acknowledged. There are
// many, so it fetches them concurrently.
func (c *client) checkCanceledRuns() {
	c.t.Helper()
	next, looked := make(chan string, len(c.canceledRuns)), make(chan runSnapshot, len(c.canceledRuns))
	for _, run := range c.canceledRuns {
		next <- run
	}
	close(next)
	for range 8 {
		go func() {
			for run := range next {
				looked <- c.fetchFinishedRun(run)
			}
		}()
	}
	for range c.canceledRuns {
		f := <-looked
		if f.err != nil {
			c.failWait(f.view, f.run, "done", f.err)
		}
		if f.view.Outcome != events.Cancelled {
			c.t.Errorf("run %s ended %s, and its cancel was acknowledged", f.run, f.view.Outcome)
		}
		c.checkRecords(f)
	}
}

// startBackgroundLoad simulates n users who start and cancel runs at the client's
// load interval. When stop returns, every acknowledged start and cancellation is in
// the ledger.
func (c *client) startBackgroundLoad(n int) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	tick := time.NewTicker(c.loadInterval)
	var people sync.WaitGroup
	c.loadCount++
	for person := range n {
		people.Go(func() {
			for i := 0; waitForTick(ctx, tick.C); i++ {
				id := fmt.Sprintf("crowd-%d-%d-%d", c.loadCount, person, i)
				var v events.RunView
				if _, err := c.requestContext(ctx, c.marta, events.VerbStart, events.StartRun{ID: id, Workflow: "hold"}, &v); err != nil {
					if ctx.Err() == nil {
						c.t.Errorf("%s is not started: %v", id, err)
					}
					return
				}
				_, err := c.requestContext(ctx, c.li, events.VerbCancel, events.CancelRun{ID: id, Run: v.ID}, nil)
				if err != nil && ctx.Err() == nil {
					c.t.Errorf("%s is not cancelled: %v", id, err)
				}
				c.recordAck(v.ID, id)
				if err == nil {
					c.recordAck(v.ID, "li:"+id)
					c.mu.Lock()
					c.canceledRuns = append(c.canceledRuns, v.ID)
					c.mu.Unlock()
				}
			}
		})
	}
	return func() { cancel(); people.Wait(); tick.Stop() }
}

// waitForTick reports whether a tick arrived before ctx was canceled.
func waitForTick(ctx context.Context, tick <-chan time.Time) bool {
	select {
	case <-tick:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// checkEffects checks that each of a run's tasks ran at least once, and that the
// run-once task ran only once.
func (c *client) checkEffects(ledger, run string) {
	c.t.Helper()
	all, err := readLedger(ledger)
	requireNoError(c.t, err)
	done := map[string]int{}
	for _, e := range all {
		if e.Run == run {
			done[e.State]++
			c.totals.Effects++
		}
	}
	for _, state := range []string{"build", "verify.unit", "verify.lint", "ship", "finally.1"} {
		if done[state] == 0 {
			c.totals.Missing++
			c.t.Errorf("run %s succeeded, and %s was never done", run, state)
		}
	}
	if n := done["ship"]; n > 1 {
		c.totals.Twice += n - 1
		c.t.Errorf("run %s: ship was done %d times", run, n)
	}
}

// runSnapshot holds a run's status, records, and verification result.
type runSnapshot struct {
	run          string
	view         events.RunView
	verification events.Verification
	records      events.Records
	err          error // why the snapshot is incomplete
}

// fetchFinishedRun waits for a run to finish and reads its records. It never calls
// t.Fatal, so it is safe to call concurrently.
func (c *client) fetchFinishedRun(run string) runSnapshot {
	v, err := c.pollRun(run, isDone)
	if err != nil {
		return runSnapshot{run: run, view: v, err: err}
	}
	f := c.fetchRecords(run)
	f.view = v
	return f
}

// fetchRecords returns a run's records and their verification result.
func (c *client) fetchRecords(run string) runSnapshot {
	f, about := runSnapshot{run: run}, events.GetRun{Run: run}
	if _, f.err = c.request(c.admin, events.VerbVerify, about, &f.verification); f.err == nil {
		_, f.err = c.request(c.admin, events.VerbRecords, about, &f.records)
	}
	return f
}

// verifyRun fetches, checks, and returns a run's records.
func (c *client) verifyRun(run string) []record.Record {
	c.t.Helper()
	f := c.fetchRecords(run)
	requireNoError(c.t, f.err)
	return c.checkRecords(f)
}

// checkRecords checks that a run's hash chain is intact, that no input appears
// twice, and that no acknowledged input is missing.
func (c *client) checkRecords(f runSnapshot) []record.Record {
	c.t.Helper()
	if !f.verification.OK {
		c.t.Errorf("run %s does not verify: %v", f.run, f.verification.Problems)
	}
	seen := map[string]int64{}
	var all []record.Record
	for i, s := range f.records.Records {
		var r record.Record
		requireNoError(c.t, json.Unmarshal(s.Record, &r))
		if r.V != int64(i+1) {
			c.totals.Doubled++
			c.t.Errorf("run %s: record %d has the version %d", f.run, i+1, r.V)
		}
		if at, twice := seen[r.In.ID]; twice {
			c.totals.Doubled++
			c.t.Errorf("run %s: input %s stands in record %d and again in %d", f.run, r.In.ID, at, r.V)
		}
		seen[r.In.ID] = r.V
		all = append(all, r)
	}
	c.totals.Runs++
	c.totals.Transitions += len(all)
	for _, id := range c.ackedInputs[f.run] {
		c.totals.Acked++
		if _, there := seen[id]; !there && id != "start" {
			c.totals.Lost++
			c.t.Errorf("run %s: the input %s was acknowledged and is not in the record", f.run, id)
		}
	}
	return all
}

// assertRanOnce fails the test if an attempt ran twice, or if any of the given
// states did not run exactly once. Attempts of the kind "make" may repeat: they
// start without the engine's grant, so a killed worker's attempt is redelivered to
// the next worker.
func assertRanOnce(t testing.TB, ledger, run string, states ...string) {
	t.Helper()
	all, err := readLedger(ledger)
	requireNoError(t, err)
	tasks := map[string]int{}
	ran := map[string]int{}
	for _, e := range all {
		if tasks[e.Task]++; tasks[e.Task] > 1 && e.Kind != "make" {
			t.Errorf("attempt %s (%s of run %s) was done %d times", e.Task, e.State, e.Run, tasks[e.Task])
		}
		if e.Run == run {
			ran[e.State]++
		}
	}
	for _, s := range states {
		if ran[s] != 1 {
			t.Errorf("run %s: %s had %d effects, want 1", run, s, ran[s])
		}
	}
}
