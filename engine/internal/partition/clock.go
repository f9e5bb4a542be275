package partition

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// clock provides logical time in milliseconds for all partitions of an owner. It
// follows the wall clock while that keeps pace with the monotonic clock, and never
// runs backward.
//
// A wall clock that steps by more than maxDrift is not trusted. Time then advances
// with the monotonic clock and timers are paused, because it is unknown whether they are
// due. The hold ends when the wall clock agrees again or an administrator accepts it
// (accept). If the step matches the time the machine was suspended, the hold ends
// after a grace period in which workers can send heartbeats again.
//
// The NATS server may have a different clock. If the two differ by more than maxDrift
// at startup, the server's time is used and timers are paused until the wall clock
// agrees with it. Otherwise one engine with a wrong clock would time out work that the
// others still wait for, and would write records that are ahead of theirs.
//
// Calendars use wallTime instead, because logical time stays ahead after a clock was
// briefly wrong.
type clock struct {
	wall   func() time.Time
	mono   func() time.Duration // monotonic; unaffected by wall clock changes
	asleep func() time.Duration // total time suspended since boot
	log    *slog.Logger
	notify func(why string)

	mu            sync.Mutex
	anchor        time.Duration // monotonic reading at which base was set
	base          int64         // logical time at the anchor
	slept         time.Duration // value of asleep at the anchor
	ahead         int64         // accepted offset of logical time ahead of the wall clock
	last          int64
	date          int64         // trusted wall-clock time
	latest        int64         // upper bound on the wall-clock time
	server        bool          // using the NATS server's time; the wall clock has disagreed since startup
	held          string        // why timers are paused; empty if they are not
	since         time.Duration // monotonic time at which the hold began
	stepSize      time.Duration // size of the wall clock step
	suspend       bool          // the step matches the time the machine was suspended
	pendingNotice *string       // passed to notify after mu is released
}

const (
	maxDrift    = 30 * time.Second
	suspendHold = time.Minute
)

// newClock returns a clock. The callback receives the reason when timers are paused, and
// an empty string when they resume.
func newClock(o Options, told func(why string)) *clock {
	is := o.Clock
	c := &clock{wall: is.Wall, mono: is.Mono, asleep: is.Asleep, log: o.Log, notify: told,
		anchor: is.Mono(), base: is.Wall().UnixMilli(), slept: is.Asleep()}
	if is.Skew.Abs() > maxDrift {
		c.base, c.server = c.base+is.Skew.Milliseconds(), true
	}
	return c
}

func (c *clock) now() int64 {
	c.mu.Lock()
	defer c.unlock()
	return c.read()
}

// tick detects clock steps even when nothing reads the time.
func (c *clock) tick() {
	c.mu.Lock()
	defer c.unlock()
	if c.read(); c.held == "" {
		c.slept = c.asleep()
	}
}

// unlock releases mu and delivers any pending notice.
func (c *clock) unlock() {
	news := c.pendingNotice
	c.pendingNotice = nil
	c.mu.Unlock()
	if news != nil {
		c.notify(*news)
	}
}

// read returns logical time. The caller holds mu.
func (c *clock) read() int64 {
	mono, wall := c.mono(), c.wall().UnixMilli()+c.ahead
	now := c.base + (mono - c.anchor).Milliseconds()
	drift := time.Duration(wall-now) * time.Millisecond
	switch {
	case drift > -maxDrift && drift < maxDrift:
		now = c.follow(mono, wall, "the wall clock is back in sync")
	case c.held == "" || drift-c.stepSize > maxDrift || c.stepSize-drift > maxDrift:
		c.hold(mono, drift)
	case c.suspend && mono-c.since >= suspendHold:
		now = c.follow(mono, wall, "the delay after the machine was suspended has passed")
	}
	c.date = now - c.ahead
	c.latest = c.date
	if c.held != "" && !c.server { // either clock may be right; using the earlier one never opens a deployment window too soon
		c.date, c.latest = min(c.date, wall-c.ahead), max(c.date, wall-c.ahead)
	}
	c.last = max(c.last, now)
	return c.last
}

// wallTime returns wall-clock time. Unlike logical time, it moves backward when a
// clock that was ahead is corrected.
func (c *clock) wallTime() int64 {
	c.mu.Lock()
	defer c.unlock()
	c.read()
	return c.date
}

// expiryTime returns the latest possible wall-clock time, so that nothing outlives its
// expiry whichever clock is right.
func (c *clock) expiryTime() int64 {
	c.mu.Lock()
	defer c.unlock()
	c.read()
	return c.latest
}

// wall is the timeSource for calendar deadlines.
type wall struct{ c *clock }

func (w wall) now() int64  { return w.c.wallTime() }
func (w wall) holds() bool { return w.c.holds() }

// follow syncs logical time to the wall clock and resumes timers.
func (c *clock) follow(mono time.Duration, wall int64, why string) int64 {
	c.anchor, c.base, c.server = mono, wall, false
	if c.held != "" {
		c.log.Info("timers resumed", "since", why)
		c.held, c.slept, c.pendingNotice = "", c.asleep(), new("")
	}
	return wall
}

// hold pauses timers after the wall clock has jumped.
func (c *clock) hold(mono, drift time.Duration) {
	slept := c.asleep() - c.slept
	c.since, c.stepSize = mono, drift
	c.suspend = !c.server && slept > 0 && drift-slept < maxDrift && slept-drift < maxDrift
	switch {
	case c.server:
		c.held = fmt.Sprintf("this engine's clock is %s the NATS server's; timers are paused until the clocks agree or an administrator confirms the time: penstock admin clock accept", describeSkew(drift))
		c.log.Error("timers are paused", "reason", c.held)
	case c.suspend:
		c.held = fmt.Sprintf("the machine was suspended for %v; timers resume in %v", slept.Round(time.Second), suspendHold)
		c.log.Warn("timers are paused", "reason", c.held)
	default:
		c.held = fmt.Sprintf("the wall clock jumped by %v; timers are paused until it is back in sync or an administrator confirms the time: penstock admin clock accept", drift.Round(time.Second))
		c.log.Error("timers are paused", "reason", c.held)
	}
	c.pendingNotice = new(c.held)
}

// describeSkew formats the offset between two clocks.
func describeSkew(d time.Duration) string {
	if d < 0 {
		return render.Duration((-d).Round(time.Second)) + " behind"
	}
	return render.Duration(d.Round(time.Second)) + " ahead of"
}

// reason returns why timers are paused, or "" if they are not.
func (c *clock) reason() string {
	c.mu.Lock()
	defer c.unlock()
	c.read()
	return c.held
}

func (c *clock) holds() bool { return c.reason() != "" }

// accept trusts the wall clock. If the wall clock is behind, logical time continues
// from its current value instead of running backward.
func (c *clock) accept() {
	c.mu.Lock()
	defer c.unlock()
	mono, wall := c.mono(), c.wall().UnixMilli()
	now := max(c.last, c.base+(mono-c.anchor).Milliseconds())
	c.ahead = max(0, now-wall)
	c.follow(mono, wall+c.ahead, "an administrator accepted the wall clock")
}

// ahead returns how far the partition's records, written under another clock, are
// ahead of this engine's clock. Time is frozen in the partition until the clock
// catches up or an administrator accepts it. It then continues from the time of the
// records.
func (p *partition) ahead() time.Duration {
	return time.Duration(p.floor-p.lead.Load()-p.o.clock.now()) * time.Millisecond
}

// now is logical time in the partition.
func (p *partition) now() int64 { return max(p.o.clock.now()+p.lead.Load(), p.floor) }

// holds reports whether the partition's timers are paused.
func (p *partition) holds() bool { return p.o.clock.holds() || p.ahead() > maxDrift }

// accept unfreezes a partition whose records are ahead of this engine's clock, after
// an administrator has accepted that clock. The partition's logical time then
// continues from the time of its newest record.
func (p *partition) accept() {
	if by := p.ahead(); by > 0 {
		p.lead.Add(by.Milliseconds())
	}
	p.due.poke()
	p.calendarDue.poke()
}

// HeldFor returns a human-readable reason why a run's timers are paused. It returns ""
// if they are not, or if another engine owns the partition.
func (o *Owner) HeldFor(run string) string {
	p, err := o.partitionFor(record.Run, run)
	if err != nil {
		return ""
	}
	if why := o.clock.reason(); why != "" {
		return why
	}
	if by := p.ahead(); by > maxDrift {
		return fmt.Sprintf("the partition's last record is %v ahead of the engine's clock; timers are paused until the clock catches up or an administrator confirms the time: penstock admin clock accept", by.Round(time.Second))
	}
	return ""
}

// ClockHeld returns a human-readable reason why timers are paused, or "" if they are
// not.
func (o *Owner) ClockHeld() string {
	if why := o.clock.reason(); why != "" {
		return why
	}
	most, of, n := time.Duration(0), 0, 0
	for p := range o.held {
		if by := p.ahead(); by > maxDrift {
			n++
			if by > most {
				most, of = by, p.vp
			}
		}
	}
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("the records of %d partitions (including partition %d) are up to %v ahead of this engine's clock; their timers are paused until the clock catches up or an administrator confirms the time: penstock admin clock accept", n, of, most.Round(time.Second))
}

// timersHeld notifies subscribers that timers are paused. An empty reason means that
// they resumed, which is not announced. Both request a task recheck, because the
// server may have expired tasks while a clock was wrong.
func (o *Owner) timersHeld(why string) {
	o.requestTaskRecheck()
	if why != "" {
		o.alarm(events.ClockStepped, why)
	}
}

// AcceptClock declares the wall clock correct and resumes timers.
func (o *Owner) AcceptClock() {
	o.clock.accept()
	for p := range o.held {
		p.accept()
	}
}

// reportRecordsAhead raises an alarm if a newly taken partition has records ahead of
// the clock.
func (t *takeover) reportRecordsAhead() {
	for _, p := range t.parts {
		if p.ahead() > maxDrift {
			why := t.o.ClockHeld()
			t.o.o.Log.Error("timers are paused", "reason", why)
			t.o.timersHeld(why)
			return
		}
	}
}
