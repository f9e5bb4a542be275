package connect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Mirror publishes run status to an external system, such as a Git provider's
// commit statuses or chat messages.
type Mirror interface {
	// Shows reports whether an event may change the published status. It is called for
	// every event and must be fast.
	Shows(e *events.Event) bool
	// Update publishes the current state of a run. It is called once per batch of
	// events, and again with the same events after a failure or crash, so it must be
	// idempotent. The error may be a *Busy or a *Refused. A Memory returned with an
	// error is still stored.
	Update(ctx context.Context, c Change) (Shown, error)
}

// Change is the input to Mirror.Update.
type Change struct {
	Run    *events.RunView // the run, as returned by the run.get API
	News   []events.Event  // events since the last Update that Shows accepted
	Before []byte          // the Memory returned by the last Update of this run
}

// Shown is the result of Mirror.Update.
type Shown struct {
	Memory []byte    // state for the next call, such as a message ID
	Again  time.Time // when to call Update even without new events; zero means never
}

// Busy and Refused classify errors from external services.
type (
	Busy    = forgeapi.Busy    // the service is temporarily unavailable for all runs
	Refused = forgeapi.Refused // the service rejected the update, which is not retried until the run changes
)

// Ask sends a request to the engine with administrator permissions. If the engine
// rejects the request, the error is a *bus.Refusal.
type Ask func(ctx context.Context, verb string, request, result any) error

// Options configure Run.
type Options struct {
	Mirror Mirror
	Memory Memory
	Ask    Ask
	Log    *slog.Logger
	Settle time.Duration // how long to wait for more events of a run; 300 ms when 0
	Pause  time.Duration // delay after a failure, doubled for each further one; 2 s when 0
}

// Status is the health of a mirror.
type Status struct {
	Error string    `json:"error,omitempty"` // set if the last update failed
	Since time.Time `json:"since,omitzero"`  // when the failures started
	Owes  bool      `json:"owes,omitempty"`  // whether the failed update is being retried
}

const (
	initialRetryDelay = 2 * time.Second
	maxRetryDelay     = 3 * time.Minute
	retryTimeout      = 3 * 24 * time.Hour // how long a failing update is retried
	maxConcurrent     = 8                  // concurrent updates
	saveInterval      = 2 * time.Second
	updateTimeout     = time.Minute
)

// Run keeps a mirror up to date until ctx is done. Events that occur while it is
// stopped are published when it runs again.
func Run(ctx context.Context, o Options) {
	o.Settle, o.Pause = cmp.Or(o.Settle, 300*time.Millisecond), cmp.Or(o.Pause, initialRetryDelay)
	f := &follower{Options: o, runs: map[string]*pending{}, done: make(chan result)}
	for err := f.loadState(ctx); err != nil && ctx.Err() == nil; err = f.loadState(ctx) {
		o.Log.Warn("cannot read the published status of runs; retrying", "error", err)
		repeat.Pause(ctx, initialRetryDelay)
	}
	pages := make(chan events.EventPage)
	go f.read(ctx, f.at, pages)
	f.follow(ctx, pages)
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	for ; f.working > 0; f.working-- {
		f.handleResult(last, <-f.done)
	}
	f.save(last)
}

type follower struct {
	Options
	at          uint64 // cursor of the last event that was read
	saved       uint64
	savedAt     time.Time
	runs        map[string]*pending
	working     int
	done        chan result
	until       time.Time // no updates are sent before this time
	busyCount   int       // consecutive Busy errors
	status      Status
	savedStatus Status // the stored status
}

// pending is a run that needs an update.
type pending struct {
	from     uint64 // cursor before the first unpublished event, or noEvent
	due      time.Time
	working  bool
	events   []events.Event
	inFlight int // number of entries in events that the current update includes
	tries    int
	since    time.Time // time of the first failure
}

const noEvent = ^uint64(0)

type result struct {
	run   string
	shown Shown
	err   error
}

// loadState loads the state that the previous Run left.
func (f *follower) loadState(ctx context.Context) error {
	cursor, again, err := f.Memory.Load(ctx)
	if err != nil {
		return err
	}
	if f.savedStatus, err = f.Memory.Status(ctx); err != nil {
		return err
	}
	f.status = f.savedStatus        // keep reporting a failure from before the restart
	if f.at = cursor; cursor == 0 { // at the first start, skip all existing events
		var end events.EventPage
		if err := f.Ask(ctx, events.VerbEvents, events.ReadEvents{End: true}, &end); err != nil {
			return err
		}
		f.at = end.Next
	}
	for run, at := range again {
		f.runs[run] = &pending{from: noEvent, due: at}
	}
	return nil
}

// read sends the events after a cursor to pages until ctx is done.
func (f *follower) read(ctx context.Context, after uint64, pages chan<- events.EventPage) {
	for ctx.Err() == nil {
		var page events.EventPage
		err := f.Ask(ctx, events.VerbEvents, events.ReadEvents{After: after, Limit: 500, Wait: 20_000}, &page)
		if err != nil {
			if ctx.Err() == nil {
				f.Log.Warn("cannot read events; retrying", "error", err)
			}
			repeat.Pause(ctx, initialRetryDelay)
			continue
		}
		after = max(page.Next, after)
		select {
		case pages <- page:
		case <-ctx.Done():
		}
	}
}

func (f *follower) follow(ctx context.Context, pages <-chan events.EventPage) {
	for {
		wake := time.NewTimer(f.startDue(ctx))
		select {
		case page := <-pages:
			f.enqueuePage(page)
		case r := <-f.done:
			f.working--
			f.handleResult(ctx, r)
		case <-wake.C:
		case <-ctx.Done():
			wake.Stop()
			return
		}
		wake.Stop()
		if time.Since(f.savedAt) >= saveInterval {
			f.save(ctx)
		}
	}
}

// enqueuePage queues updates for the runs that a page of events affects.
func (f *follower) enqueuePage(page events.EventPage) {
	for i := range page.Events {
		e := &page.Events[i]
		if run := e.Subject; run != "" && f.Mirror.Shows(e) {
			f.enqueue(run, page.Cursors[i]-1, *e)
		}
	}
	f.at = max(f.at, page.Next)
}

func (f *follower) enqueue(run string, from uint64, e events.Event) {
	p := f.runs[run]
	if p == nil {
		p = &pending{from: noEvent}
		f.runs[run] = p
	}
	p.from = min(p.from, from)
	p.events = append(p.events, e)
	if p.tries == 0 && !p.working {
		p.due = time.Now().Add(f.Settle)
	}
}

// startDue starts the updates that are due and returns the time until the next
// one.
func (f *follower) startDue(ctx context.Context) time.Duration {
	now, next := time.Now(), time.Hour
	if f.saved != f.checkpoint() || f.status != f.savedStatus {
		next = max(time.Until(f.savedAt.Add(saveInterval)), 0)
	}
	for run, p := range f.runs {
		if p.working {
			continue
		}
		due := p.due
		if due.Before(f.until) {
			due = f.until
		}
		if wait := due.Sub(now); wait > 0 {
			next = min(next, wait)
			continue
		}
		// After a Busy error, probe the service with one run at a time.
		if f.working == maxConcurrent || f.busyCount > 0 && f.working > 0 {
			continue // the loop wakes when another update finishes
		}
		p.working, p.inFlight = true, len(p.events)
		f.working++
		news := p.events[:p.inFlight:p.inFlight]
		go func() {
			shown, err := f.update(ctx, run, news)
			f.done <- result{run, shown, err}
		}()
	}
	return next
}

// update publishes one run.
func (f *follower) update(ctx context.Context, run string, news []events.Event) (shown Shown, err error) {
	ctx, cancel := context.WithTimeout(ctx, updateTimeout)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			err = &Refused{Err: fmt.Errorf("internal error in Penstock: %v", p)}
		}
	}()
	before, err := f.Memory.Get(ctx, run)
	if err != nil {
		return shown, err
	}
	var view events.RunView
	if err := f.Ask(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil {
		if refusal, ok := errors.AsType[*bus.Refusal](err); ok && refusal.Code == events.CodeNotFound {
			return shown, nil // the run no longer exists, so there is nothing to publish
		}
		return shown, err
	}
	if shown, err = f.Mirror.Update(ctx, Change{&view, news, before.Memory}); err != nil && shown.Memory == nil {
		return shown, err
	}
	store, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // the update is already published, so store its result even if ctx is canceled
	defer cancel()
	return shown, cmp.Or(err, f.Memory.Put(store, run, before, shown))
}

// handleResult records the result of an update and schedules the next one.
func (f *follower) handleResult(ctx context.Context, r result) {
	p := f.runs[r.run]
	p.working = false
	busy, isBusy := errors.AsType[*Busy](r.err)
	refused, isRefused := errors.AsType[*Refused](r.err)
	switch {
	case errors.Is(r.err, context.Canceled): // Run is stopping
		return
	case isBusy:
		f.busyCount++
		f.until = time.Now().Add(max(busy.After, f.backoff(f.busyCount)))
		f.recordFailure(r, true)
		return
	case r.err != nil && !isRefused:
		if p.tries++; p.tries == 1 {
			p.since = time.Now()
		}
		f.recordFailure(r, time.Since(p.since) < retryTimeout)
		if time.Since(p.since) < retryTimeout {
			p.due = time.Now().Add(f.backoff(p.tries))
			return
		}
	case isRefused:
		f.recordFailure(result{run: r.run, err: refused.Err}, false)
	default:
		f.status = Status{}
	}
	f.busyCount = 0
	switch p.events = p.events[p.inFlight:]; {
	case len(p.events) > 0: // more events arrived during the update
		p.tries, p.due = 0, time.Now().Add(f.Settle)
	case !r.shown.Again.IsZero():
		*p = pending{from: noEvent, due: r.shown.Again}
	default:
		delete(f.runs, r.run)
	}
}

func (f *follower) recordFailure(r result, again bool) {
	f.status.Owes = again
	if f.status.Error == "" {
		f.status.Since = time.Now()
	}
	if text := r.err.Error(); text != f.status.Error {
		f.status.Error = text
		f.Log.Warn("cannot publish the status of a run", "run", r.run, "error", r.err)
	}
}

// backoff returns the delay after the given number of failures.
func (f *follower) backoff(failures int) time.Duration {
	d := min(f.Pause<<min(failures-1, 20), maxRetryDelay)
	return d + time.Duration(rand.Int64N(int64(d)/4))
}

// checkpoint returns the cursor up to which all events are published.
func (f *follower) checkpoint() uint64 {
	mark := f.at
	for _, p := range f.runs {
		mark = min(mark, p.from)
	}
	return mark
}

func (f *follower) save(ctx context.Context) {
	f.savedAt = time.Now()
	if mark := f.checkpoint(); mark != f.saved {
		if err := f.Memory.Save(ctx, mark); err != nil {
			if !errors.Is(err, context.Canceled) { // cancellation means that the engine is stopping
				f.Log.Warn("cannot store the position of published run events; retrying", "error", err)
			}
			return
		}
		f.saved = mark
	}
	if f.status != f.savedStatus && f.Memory.SaveStatus(ctx, f.status) == nil {
		f.savedStatus = f.status
	}
}
