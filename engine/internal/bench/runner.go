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

// Side is a system under test: Penstock or the floor. Once started, its runs proceed
// automatically.
type Side interface {
	// Start starts a run. It may return before the run is stored.
	Start(ctx context.Context) error
	// Watch registers the callback for run events. It is called before any run starts.
	// The callback must not block.
	Watch(told func(Event))
	// Serve starts a worker that handles up to slots tasks concurrently until stop is
	// called.
	Serve(slots int) (stop func() error, err error)
	// Behind returns the number of messages that stored records have produced but that
	// are not yet stored themselves.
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

// maxBacklogPerRun is the number of unstored messages per run in flight above which
// a side starts no new runs. It is roughly what one round trip produces. Without a
// limit, a side could defer background work: it would be measured on only half of
// its work, and the next side would pay for the rest.
const allowed = 5

// completionTimeout limits the wait for runs in flight to finish, and for a command
// to get a final response.
const patience = 2 * time.Minute

// Runner keeps a side's runs in flight and tracks their progress.
type Runner struct {
	side  Side
	trips atomic.Int64
	runs  atomic.Uint64 // number of runs started

	mu      sync.Mutex
	open    map[string]time.Time // by run ID
	flying  int
	owed    int  // runs to start once the backlog shrinks
	going   bool // start a new run whenever one ends
	keep    bool
	took    []time.Duration
	fault   error
	changed chan struct{} // signaled when a run ends or fails
}

// NewRunner returns a runner for side. A side can have only one.
func NewRunner(side Side) *Runner {
	r := &Runner{side: side, open: map[string]time.Time{}, changed: make(chan struct{}, 1)}
	side.Watch(r.told)
	return r
}

// Runs returns the number of runs started.
func (r *Runner) Runs() uint64 { return r.runs.Load() }

// Trips returns the number of completed task round trips.
func (r *Runner) Trips() int64 { return r.trips.Load() }

func (r *Runner) told(e Event) {
	now := time.Now()
	if e.Err != nil {
		r.fail(e.Err)
		return
	}
	if e.Task > 0 {
		r.trips.Add(1)
	}
	r.mu.Lock()
	if r.keep && e.Task > 0 {
		r.took = append(r.took, now.Sub(r.open[e.Run]))
	}
	if !e.Last {
		if r.keep {
			r.open[e.Run] = now
		}
		r.mu.Unlock()
		return
	}
	delete(r.open, e.Run)
	if r.going {
		r.owed++
	} else {
		r.flying--
	}
	r.mu.Unlock()
	r.follow()
	r.signal()
}

// startPendingRuns replaces finished runs, unless the side's backlog is too large.
func (r *Runner) follow() {
	behind := r.side.Behind()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.going:
		r.flying -= r.owed
	case behind > int64(allowed*r.flying):
		return
	default:
		for range r.owed {
			go r.start(context.Background())
		}
	}
	r.owed = 0
}

func (r *Runner) signal() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

func (r *Runner) start(ctx context.Context) {
	r.runs.Add(1)
	if err := r.side.Start(ctx); err != nil {
		r.fail(err)
	}
}

func (r *Runner) fail(err error) {
	r.mu.Lock()
	if r.fault == nil {
		r.fault = err
	}
	r.mu.Unlock()
	r.signal()
}

// Rate is the throughput of a side.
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
	r.going, r.flying = true, inFlight
	r.mu.Unlock()
	cold := r.trips.Load()
	for range inFlight {
		go r.start(ctx)
	}
	following := r.keepFollowing()
	err = r.reached(ctx, warm, cold+int64(inFlight))
	before, began, cpu := r.trips.Load(), time.Now(), cpuTime()
	if err == nil {
		err = r.reached(ctx, span, before+1)
	}
	trips := r.trips.Load() - before
	rate.PerSecond = float64(trips) / time.Since(began).Seconds()
	rate.CPU = (cpuTime() - cpu) / time.Duration(max(trips, 1))
	r.mu.Lock()
	r.going = false
	r.mu.Unlock()
	following()
	return rate, errors.Join(err, r.ended(ctx))
}

// startRefillLoop polls for pending runs until end is called, so that they start
// even when no events arrive.
func (r *Runner) keepFollowing() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	work.Go(func() {
		for wait(ctx, time.Millisecond) == nil {
			r.follow()
		}
	})
	return func() {
		cancel()
		work.Wait()
		r.follow()
	}
}

// waitForTrips waits for d, and then until the round trip count reaches trips.
func (r *Runner) reached(ctx context.Context, d time.Duration, trips int64) error {
	if err := wait(ctx, d); err != nil {
		return err
	}
	limit := time.Now().Add(patience)
	for r.trips.Load() < trips {
		if err := r.broken(); err != nil {
			return err
		}
		if time.Now().After(limit) {
			return fmt.Errorf("only %d round trips completed in %v", r.trips.Load(), patience)
		}
		if err := wait(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// firstError returns the first error that the side reported.
func (r *Runner) broken() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.fault
}

// Latency executes runs sequentially and returns the duration of each task round
// trip.
func (r *Runner) Latency(ctx context.Context, runs int) ([]time.Duration, error) {
	r.mu.Lock()
	r.keep, r.took = true, nil
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.keep, r.took = false, nil
	}()
	for range runs {
		r.mu.Lock()
		r.flying = 1
		r.mu.Unlock()
		r.start(ctx)
		if err := r.ended(ctx); err != nil {
			return nil, err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.took, nil
}

// waitForRuns waits until no runs are in flight.
func (r *Runner) ended(ctx context.Context) error {
	limit := time.NewTimer(patience)
	defer limit.Stop()
	for {
		r.mu.Lock()
		flying, fault := r.flying, r.fault
		r.mu.Unlock()
		if fault != nil {
			return fault
		}
		if flying == 0 {
			return nil
		}
		select {
		case <-r.changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-limit.C:
			return fmt.Errorf("%d runs did not finish within %v", flying, patience)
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
		if err := r.broken(); err != nil {
			return err
		}
		more := got.Records > want.Records || got.Tasks > want.Tasks || got.Events > want.Events
		if more || wait(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("%d runs stored %+v, expected %+v", r.Runs(), got, want)
		}
	}
}

func wait(ctx context.Context, d time.Duration) error {
	repeat.Pause(ctx, d)
	return context.Cause(ctx)
}
