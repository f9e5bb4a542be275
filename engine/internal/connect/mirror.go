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

// Mirror is something outside that shows runs: the statuses of a forge, the
// messages of a chat.
type Mirror interface {
	// Shows reports whether an event may change what is shown. It is called for
	// every event and must be quick.
	Shows(e *events.Event) bool
	// Update shows a run as it is now. It is called once for several events, and
	// again with the same ones after a failure or a crash, which must do no harm.
	// The error may be a *Busy or a *Refused; a Memory beside it is kept.
	Update(ctx context.Context, c Change) (Shown, error)
}

// Change is a run of which something has happened.
type Change struct {
	Run    *events.RunView // as run.get gives it
	News   []events.Event  // what has happened since the last Update, as far as the mirror shows it
	Before []byte          // the Memory that the last Update of this run has returned
}

// Shown is what a Mirror has shown of a run.
type Shown struct {
	Memory []byte    // for the next call, such as the id of a message
	Again  time.Time // when to call Update though nothing happens; zero for never
}

// Busy and Refused are errors of services.
type (
	Busy    = forgeapi.Busy    // it takes nothing at the moment, whatever the run
	Refused = forgeapi.Refused // the run is shown again when it changes
)

// Ask sends a request to the engine, which answers it like one of an
// administrator. A refusal is a *bus.Refusal.
type Ask func(ctx context.Context, verb string, request, result any) error

// Options configure Run.
type Options struct {
	Mirror Mirror
	Memory Memory
	Ask    Ask
	Log    *slog.Logger
	Settle time.Duration // how long to wait for more events of a run; 300 ms when 0
	Pause  time.Duration // after a failure, doubled for each further one; 2 s when 0
}

// Status says how a mirror does.
type Status struct {
	Error string    `json:"error,omitempty"` // of the last update, if it has failed
	Since time.Time `json:"since,omitzero"`  // when that began
	Owes  bool      `json:"owes,omitempty"`  // it is repeated until it succeeds
}

const (
	firstPause   = 2 * time.Second
	longestPause = 3 * time.Minute
	patience     = 3 * 24 * time.Hour // how long a failing update is repeated
	atOnce       = 8                  // updates at the same time
	saveEvery    = 2 * time.Second
	updateIn     = time.Minute
)

// Run keeps a mirror up to date until ctx ends. What happens while it does not
// run is shown when it runs again.
func Run(ctx context.Context, o Options) {
	o.Settle, o.Pause = cmp.Or(o.Settle, 300*time.Millisecond), cmp.Or(o.Pause, firstPause)
	f := &follower{Options: o, runs: map[string]*pending{}, done: make(chan result)}
	for err := f.begin(ctx); err != nil && ctx.Err() == nil; err = f.begin(ctx) {
		o.Log.Warn("cannot read what was shown of runs; retrying", "error", err)
		repeat.Pause(ctx, firstPause)
	}
	pages := make(chan events.EventPage)
	go f.read(ctx, f.at, pages)
	f.follow(ctx, pages)
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	for ; f.working > 0; f.working-- {
		f.ended(last, <-f.done)
	}
	f.save(last)
}

type follower struct {
	Options
	at      uint64 // cursor of the last event that was read
	saved   uint64
	savedAt time.Time
	runs    map[string]*pending
	working int
	done    chan result
	until   time.Time // the service takes nothing before
	pauses  int       // how often it was busy in a row
	status  Status
	told    Status // as it is stored
}

// pending is a run that is to be shown.
type pending struct {
	from    uint64 // cursor before the first event that is not shown yet; noEvent for none
	due     time.Time
	working bool
	events  []events.Event
	told    int // how many of them the update knows
	tries   int
	since   time.Time // the first failure
}

const noEvent = ^uint64(0)

type result struct {
	run   string
	shown Shown
	err   error
}

// begin finds out where the last Run has ended.
func (f *follower) begin(ctx context.Context) error {
	cursor, again, err := f.Memory.Load(ctx)
	if err != nil {
		return err
	}
	if f.told, err = f.Memory.Status(ctx); err != nil {
		return err
	}
	f.status = f.told               // what failed before has not succeeded yet
	if f.at = cursor; cursor == 0 { // the past is nobody's news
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

// read gives the events behind a cursor until ctx ends.
func (f *follower) read(ctx context.Context, after uint64, pages chan<- events.EventPage) {
	for ctx.Err() == nil {
		var page events.EventPage
		err := f.Ask(ctx, events.VerbEvents, events.ReadEvents{After: after, Limit: 500, Wait: 20_000}, &page)
		if err != nil {
			if ctx.Err() == nil {
				f.Log.Warn("cannot read events; retrying", "error", err)
			}
			repeat.Pause(ctx, firstPause)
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
		wake := time.NewTimer(f.start(ctx))
		select {
		case page := <-pages:
			f.take(page)
		case r := <-f.done:
			f.working--
			f.ended(ctx, r)
		case <-wake.C:
		case <-ctx.Done():
			wake.Stop()
			return
		}
		wake.Stop()
		if time.Since(f.savedAt) >= saveEvery {
			f.save(ctx)
		}
	}
}

// take notes which runs events are about.
func (f *follower) take(page events.EventPage) {
	for i := range page.Events {
		e := &page.Events[i]
		if run := e.Subject; run != "" && f.Mirror.Shows(e) {
			f.note(run, page.Cursors[i]-1, *e)
		}
	}
	f.at = max(f.at, page.Next)
}

func (f *follower) note(run string, from uint64, e events.Event) {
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

// start begins what is due, and says when the next is.
func (f *follower) start(ctx context.Context) time.Duration {
	now, next := time.Now(), time.Hour
	if f.saved != f.mark() || f.status != f.told {
		next = max(time.Until(f.savedAt.Add(saveEvery)), 0)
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
		// After it was busy, one run finds out whether it still is.
		if f.working == atOnce || f.pauses > 0 && f.working > 0 {
			continue // the end of another one wakes
		}
		p.working, p.told = true, len(p.events)
		f.working++
		news := p.events[:p.told:p.told]
		go func() {
			shown, err := f.update(ctx, run, news)
			f.done <- result{run, shown, err}
		}()
	}
	return next
}

// update shows one run.
func (f *follower) update(ctx context.Context, run string, news []events.Event) (shown Shown, err error) {
	ctx, cancel := context.WithTimeout(ctx, updateIn)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			err = &Refused{Err: fmt.Errorf("this is a fault of Penstock: %v", p)}
		}
	}()
	before, err := f.Memory.Get(ctx, run)
	if err != nil {
		return shown, err
	}
	var view events.RunView
	if err := f.Ask(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil {
		if refusal, ok := errors.AsType[*bus.Refusal](err); ok && refusal.Code == events.CodeNotFound {
			return shown, nil // it was removed
		}
		return shown, err
	}
	if shown, err = f.Mirror.Update(ctx, Change{&view, news, before.Memory}); err != nil && shown.Memory == nil {
		return shown, err
	}
	store, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // it is shown, whatever ends now
	defer cancel()
	return shown, cmp.Or(err, f.Memory.Put(store, run, before, shown))
}

// ended notes what has become of an update.
func (f *follower) ended(ctx context.Context, r result) {
	p := f.runs[r.run]
	p.working = false
	busy, isBusy := errors.AsType[*Busy](r.err)
	refused, isRefused := errors.AsType[*Refused](r.err)
	switch {
	case errors.Is(r.err, context.Canceled): // Run ends
		return
	case isBusy:
		f.pauses++
		f.until = time.Now().Add(max(busy.After, f.pause(f.pauses)))
		f.failed(r, true)
		return
	case r.err != nil && !isRefused:
		if p.tries++; p.tries == 1 {
			p.since = time.Now()
		}
		f.failed(r, time.Since(p.since) < patience)
		if time.Since(p.since) < patience {
			p.due = time.Now().Add(f.pause(p.tries))
			return
		}
	case isRefused:
		f.failed(result{run: r.run, err: refused.Err}, false)
	default:
		f.status = Status{}
	}
	f.pauses = 0
	switch p.events = p.events[p.told:]; {
	case len(p.events) > 0: // it was about what happened before them
		p.tries, p.due = 0, time.Now().Add(f.Settle)
	case !r.shown.Again.IsZero():
		*p = pending{from: noEvent, due: r.shown.Again}
	default:
		delete(f.runs, r.run)
	}
}

func (f *follower) failed(r result, again bool) {
	f.status.Owes = again
	if f.status.Error == "" {
		f.status.Since = time.Now()
	}
	if text := r.err.Error(); text != f.status.Error {
		f.status.Error = text
		f.Log.Warn("cannot show a run", "run", r.run, "error", r.err)
	}
}

// pause is how long to wait after some failures.
func (f *follower) pause(failures int) time.Duration {
	d := min(f.Pause<<min(failures-1, 20), longestPause)
	return d + time.Duration(rand.Int64N(int64(d)/4))
}

// mark is the cursor up to which everything is shown.
func (f *follower) mark() uint64 {
	mark := f.at
	for _, p := range f.runs {
		mark = min(mark, p.from)
	}
	return mark
}

func (f *follower) save(ctx context.Context) {
	f.savedAt = time.Now()
	if mark := f.mark(); mark != f.saved {
		if err := f.Memory.Save(ctx, mark); err != nil {
			if !errors.Is(err, context.Canceled) { // else the engine stops
				f.Log.Warn("cannot store up to where runs are shown; retrying", "error", err)
			}
			return
		}
		f.saved = mark
	}
	if f.status != f.told && f.Memory.SaveStatus(ctx, f.status) == nil {
		f.told = f.status
	}
}
