package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

// Tasks is the number of sequential tasks in a run.
const Tasks = 5

// Side is a system under test: Penstock or the baseline. Once started, its runs
// proceed automatically.
type Side interface {
	// Start starts a run. It may return before the run is stored.
	Start(ctx context.Context) error
	// Watch registers the callback for run events. It is called before any run starts.
	// The callback must not block.
	Watch(notify func(Event))
	// Serve starts a worker that handles up to slots tasks concurrently until stop is
	// called.
	Serve(slots int) (stop func() error, err error)
	// Behind returns the backlog: the number of tasks and events that have been produced
	// but not yet stored.
	Behind() int64
	// Stored counts the messages stored since the side was created.
	Stored(ctx context.Context) (Counts, error)
}

// Event reports that a step of a run was stored.
type Event struct {
	Run  string
	Task int   // number of finished tasks; 0 when the run starts
	Last bool  // the run has ended
	Err  error // an unexpected failure; no other field is set
}

// Counts holds the number of stored messages of each type.
type Counts struct {
	Records uint64 `json:"records"`
	Tasks   uint64 `json:"tasks"`
	Events  uint64 `json:"events"`
}

// Times returns c multiplied by runs.
func (c Counts) Times(runs uint64) Counts {
	return Counts{runs * c.Records, runs * c.Tasks, runs * c.Events}
}

// maxBacklogPerRun limits the unstored messages per run in flight. Above the limit,
// no new runs are started. It is roughly what one task round trip produces. Without
// a limit, the system under test could defer background work until after its
// measurement, and slow down the next one.
const maxBacklogPerRun = 5

// completionTimeout limits the wait for runs in flight to finish, and for a command
// to get a final response.
const completionTimeout = 2 * time.Minute

// Runner starts runs on a system under test and tracks their progress.
type Runner struct {
	side  Side
	trips atomic.Int64
	runs  atomic.Uint64 // number of runs started

	mu              sync.Mutex
	lastEventAt     map[string]time.Time // by run ID
	inFlight        int
	pendingStarts   int  // runs to start once the backlog shrinks
	replaceFinished bool // start a new run whenever one ends
	recordLatency   bool
	latencies       []time.Duration
	err             error
	runEnded        chan struct{} // signaled when a run ends or fails
}

// NewRunner returns a Runner for side. Each side can have only one Runner.
func NewRunner(side Side) *Runner {
	r := &Runner{side: side, lastEventAt: map[string]time.Time{}, runEnded: make(chan struct{}, 1)}
	side.Watch(r.handleEvent)
	return r
}

// Runs returns the number of runs started.
func (r *Runner) Runs() uint64 { return r.runs.Load() }

// Trips returns the number of completed task round trips.
func (r *Runner) Trips() int64 { return r.trips.Load() }

func (r *Runner) handleEvent(e Event) {
	now := time.Now()
	if e.Err != nil {
		r.fail(e.Err)
		return
	}
	if e.Task > 0 {
		r.trips.Add(1)
	}
	r.mu.Lock()
	if r.recordLatency && e.Task > 0 {
		r.latencies = append(r.latencies, now.Sub(r.lastEventAt[e.Run]))
	}
	if !e.Last {
		if r.recordLatency {
			r.lastEventAt[e.Run] = now
		}
		r.mu.Unlock()
		return
	}
	delete(r.lastEventAt, e.Run)
	if r.replaceFinished {
		r.pendingStarts++
	} else {
		r.inFlight--
	}
	r.mu.Unlock()
	r.startPendingRuns()
	r.signalRunEnded()
}

// startPendingRuns replaces finished runs, unless the side's backlog is too large.
func (r *Runner) startPendingRuns() {
	behind := r.side.Behind()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.replaceFinished:
		r.inFlight -= r.pendingStarts
	case behind > int64(maxBacklogPerRun*r.inFlight):
		return
	default:
		for range r.pendingStarts {
			go r.startRun(context.Background())
		}
	}
	r.pendingStarts = 0
}

func (r *Runner) signalRunEnded() {
	select {
	case r.runEnded <- struct{}{}:
	default:
	}
}

func (r *Runner) startRun(ctx context.Context) {
	r.runs.Add(1)
	if err := r.side.Start(ctx); err != nil {
		r.fail(err)
	}
}

func (r *Runner) fail(err error) {
	r.mu.Lock()
	if r.err == nil {
		r.err = err
	}
	r.mu.Unlock()
	r.signalRunEnded()
}

// Rate is the measured throughput and CPU cost of a system under test.
type Rate struct {
	PerSecond float64       // task round trips
	CPU       time.Duration // CPU time of this process per round trip, or 0 if unknown
}

// Throughput keeps inFlight runs going and measures their rate over span. The warmup
// lasts for warm, and at least for inFlight round trips. The measurement is extended
// until it includes at least one round trip. Throughput returns after all runs have
// ended.
func (r *Runner) Throughput(ctx context.Context, inFlight int, warm, span time.Duration) (rate Rate, err error) {
	r.mu.Lock()
	r.replaceFinished, r.inFlight = true, inFlight
	r.mu.Unlock()
	cold := r.trips.Load()
	for range inFlight {
		go r.startRun(ctx)
	}
	stopRefill := r.startRefillLoop()
	err = r.waitForTrips(ctx, warm, cold+int64(inFlight))
	before, began, cpu := r.trips.Load(), time.Now(), CPUTime()
	if err == nil {
		err = r.waitForTrips(ctx, span, before+1)
	}
	trips := r.trips.Load() - before
	rate.PerSecond = float64(trips) / time.Since(began).Seconds()
	rate.CPU = (CPUTime() - cpu) / time.Duration(max(trips, 1))
	r.mu.Lock()
	r.replaceFinished = false
	r.mu.Unlock()
	stopRefill()
	return rate, errors.Join(err, r.waitForRuns(ctx))
}

// startRefillLoop polls for pending runs until end is called, so that they start
// even when no events arrive.
func (r *Runner) startRefillLoop() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	work.Go(func() {
		for sleepContext(ctx, time.Millisecond) == nil {
			r.startPendingRuns()
		}
	})
	return func() {
		cancel()
		work.Wait()
		r.startPendingRuns()
	}
}

// waitForTrips waits for d, and then until the round trip count reaches trips.
func (r *Runner) waitForTrips(ctx context.Context, d time.Duration, trips int64) error {
	if err := sleepContext(ctx, d); err != nil {
		return err
	}
	limit := time.Now().Add(completionTimeout)
	for r.trips.Load() < trips {
		if err := r.firstError(); err != nil {
			return err
		}
		if time.Now().After(limit) {
			return fmt.Errorf("only %d round trips completed in %v", r.trips.Load(), completionTimeout)
		}
		if err := sleepContext(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// firstError returns the first error that the side reported.
func (r *Runner) firstError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Latency executes runs sequentially and returns the duration of each task round
// trip.
func (r *Runner) Latency(ctx context.Context, runs int) ([]time.Duration, error) {
	r.mu.Lock()
	r.recordLatency, r.latencies = true, nil
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.recordLatency, r.latencies = false, nil
	}()
	for range runs {
		r.mu.Lock()
		r.inFlight = 1
		r.mu.Unlock()
		r.startRun(ctx)
		if err := r.waitForRuns(ctx); err != nil {
			return nil, err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latencies, nil
}

// waitForRuns waits until no runs are in flight.
func (r *Runner) waitForRuns(ctx context.Context) error {
	limit := time.NewTimer(completionTimeout)
	defer limit.Stop()
	for {
		r.mu.Lock()
		flying, fault := r.inFlight, r.err
		r.mu.Unlock()
		if fault != nil {
			return fault
		}
		if flying == 0 {
			return nil
		}
		select {
		case <-r.runEnded:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-limit.C:
			return fmt.Errorf("%d runs did not finish within %v", flying, completionTimeout)
		}
	}
}

// Check waits until the side has stored perRun messages for every run started. It
// returns an error if the counts differ.
func (r *Runner) Check(ctx context.Context, perRun Counts) error {
	want := perRun.Times(r.Runs())
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		got, err := r.side.Stored(ctx)
		if err != nil {
			return err
		}
		if got == want {
			return nil
		}
		if err := r.firstError(); err != nil {
			return err
		}
		more := got.Records > want.Records || got.Tasks > want.Tasks || got.Events > want.Events
		if more || sleepContext(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("%d runs stored %+v, expected %+v", r.Runs(), got, want)
		}
	}
}

func sleepContext(ctx context.Context, d time.Duration) error {
	repeat.Pause(ctx, d)
	return context.Cause(ctx)
}
