package partition

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
)

// fakeClocks simulates the clocks of a machine.
type fakeClocks struct {
	mu           sync.Mutex
	wall         time.Time
	mono, asleep time.Duration
	notices      []string
}

func newFakeClocks() *fakeClocks {
	return &fakeClocks{wall: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
}

// advance moves all clocks forward, stepWall moves only the wall clock, and suspend
// simulates a system suspend.
func (x *fakeClocks) advance(d time.Duration)  { x.shiftClocks(d, d, 0) }
func (x *fakeClocks) stepWall(d time.Duration) { x.shiftClocks(d, 0, 0) }
func (x *fakeClocks) suspend(d time.Duration)  { x.shiftClocks(d, 0, d) }

func (x *fakeClocks) shiftClocks(wall, mono, asleep time.Duration) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.wall, x.mono, x.asleep = x.wall.Add(wall), x.mono+mono, x.asleep+asleep
}

func (x *fakeClocks) options() Options {
	get := func(f func()) {
		x.mu.Lock()
		defer x.mu.Unlock()
		f()
	}
	return Options{Log: slog.New(slog.DiscardHandler),
		Clock: Clock{
			Wall:   func() (t time.Time) { get(func() { t = x.wall }); return },
			Mono:   func() (d time.Duration) { get(func() { d = x.mono }); return },
			Asleep: func() (d time.Duration) { get(func() { d = x.asleep }); return }}}
}

func (x *fakeClocks) recordNotice(why string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.notices = append(x.notices, why)
}

// realTimeOptions returns options that use the real wall clock.
func (x *fakeClocks) realTimeOptions() Options {
	o, begin := x.options(), time.Now()
	o.Clock.Wall, o.Clock.Mono = time.Now, func() time.Duration { return time.Since(begin) }
	return o
}

// elapsedSince returns the logical time elapsed since begin.
func elapsedSince(c *clock, begin int64) time.Duration {
	return time.Duration(c.now()-begin) * time.Millisecond
}

func TestClock_FollowsSmallAdjustments(t *testing.T) {
	x := newFakeClocks()
	c := newClock(x.options(), x.recordNotice)
	begin := c.now()
	x.advance(time.Hour)
	x.stepWall(20 * time.Second)
	if got := elapsedSince(c, begin); got != time.Hour+20*time.Second || c.reason() != "" {
		t.Errorf("after a small step forward: %v, %q", got, c.reason())
	}
	x.stepWall(-20 * time.Second)
	if got := elapsedSince(c, begin); got != time.Hour+20*time.Second {
		t.Errorf("it runs backwards, to %v", got)
	}
	x.advance(30 * time.Second)
	if got := elapsedSince(c, begin); got != time.Hour+30*time.Second || c.reason() != "" {
		t.Errorf("after the wall clock has caught up: %v, %q", got, c.reason())
	}
	if len(x.notices) > 0 {
		t.Errorf("told %q", x.notices)
	}
}

func TestClock_StepHoldsTimersUntilCorrected(t *testing.T) {
	for _, by := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
		x := newFakeClocks()
		c := newClock(x.options(), x.recordNotice)
		begin := c.now()
		x.stepWall(by)
		x.advance(time.Minute)
		if got := elapsedSince(c, begin); got != time.Minute {
			t.Errorf("%v: time goes on by what has passed: %v", by, got)
		}
		if why := c.reason(); !strings.Contains(why, "jumped by "+by.String()) {
			t.Errorf("%v: %q", by, why)
		}
		x.advance(10 * time.Hour)
		if c.reason() == "" {
			t.Errorf("%v: a step that stays is believed", by)
		}
		x.stepWall(-by)
		if got := elapsedSince(c, begin); got != 10*time.Hour+time.Minute || c.reason() != "" {
			t.Errorf("%v: after it was set right: %v, %q", by, got, c.reason())
		}
		if len(x.notices) != 2 || x.notices[0] == "" || x.notices[1] != "" {
			t.Errorf("%v: told %q", by, x.notices)
		}
	}
}

func TestClock_AcceptedStepIsTrusted(t *testing.T) {
	x := newFakeClocks()
	c := newClock(x.options(), x.recordNotice)
	begin := c.now()
	x.stepWall(2 * time.Hour)
	c.now()
	c.accept()
	if got := elapsedSince(c, begin); got != 2*time.Hour || c.reason() != "" {
		t.Errorf("forward: %v, %q", got, c.reason())
	}
	x.stepWall(-3 * time.Hour)
	c.now()
	c.accept()
	x.advance(time.Minute)
	if got := elapsedSince(c, begin); got != 2*time.Hour+time.Minute || c.reason() != "" {
		t.Errorf("back: %v, %q; it goes on from where it is", got, c.reason())
	}
}

// If the clocks differ at startup, the NATS server's is used and timers are held until
// the local clock agrees.
func TestClock_SkewFromServerIsNotTrusted(t *testing.T) {
	for _, by := range []time.Duration{72 * time.Hour, -72 * time.Hour} {
		x := newFakeClocks()
		right := x.wall.UnixMilli()
		x.stepWall(by)
		o := x.options()
		o.Clock.Skew = -by
		c := newClock(o, x.recordNotice)
		x.advance(time.Minute)
		if got := elapsedSince(c, right); got != time.Minute || c.wallTime() != right+60_000 {
			t.Errorf("%v: time is %v, and %v on the wall", by, got, time.Duration(c.wallTime()-right)*time.Millisecond)
		}
		if why := c.reason(); !strings.Contains(why, "3d "+map[bool]string{true: "ahead of", false: "behind"}[by > 0]) || !strings.Contains(why, "NATS server") {
			t.Errorf("%v: %q", by, why)
		}
		x.stepWall(-by)
		if got := elapsedSince(c, right); got != time.Minute || c.reason() != "" {
			t.Errorf("%v: after it was set right: %v, %q", by, got, c.reason())
		}
	}
	x := newFakeClocks()
	o := x.options()
	o.Clock.Skew = 10 * time.Second
	if why := newClock(o, x.recordNotice).reason(); why != "" {
		t.Errorf("a little difference: %q", why)
	}
}

// Calendars use the wall clock even when logical time stays ahead of it.
func TestClock_WallTimeMovesBackAfterCorrection(t *testing.T) {
	x := newFakeClocks()
	x.stepWall(480 * time.Hour) // the wall clock is wrong until NTP syncs, and the error goes undetected
	c := newClock(x.options(), x.recordNotice)
	c.now()
	x.stepWall(-480 * time.Hour)
	if got := c.wallTime(); got != x.wall.UnixMilli() || c.reason() == "" {
		t.Errorf("after it was set right: %v, %q", time.UnixMilli(got).UTC(), c.reason())
	}
	c.accept()
	x.advance(time.Hour)
	if got, logical := c.wallTime(), c.now(); got != x.wall.UnixMilli() || logical-got != (480*time.Hour).Milliseconds() {
		t.Errorf("after it was accepted: %v on the wall, %v ahead", time.UnixMilli(got).UTC(), time.Duration(logical-got)*time.Millisecond)
	}
	x.stepWall(2 * time.Hour) // a forward jump must not open a deployment window either
	if got := c.wallTime(); got != x.wall.Add(-2*time.Hour).UnixMilli() {
		t.Errorf("after a step ahead: %v", time.UnixMilli(got).UTC())
	}
}

func TestClock_HoldsTimersForOneMinuteAfterSuspend(t *testing.T) {
	x := newFakeClocks()
	c := newClock(x.options(), x.recordNotice)
	begin := c.now()
	x.advance(time.Hour)
	c.tick()
	x.suspend(8 * time.Hour)
	c.tick()
	if why := c.reason(); !strings.Contains(why, "suspended for 8h") {
		t.Errorf("held: %q", why)
	}
	x.advance(59 * time.Second)
	if got := elapsedSince(c, begin); got != time.Hour+59*time.Second || c.reason() == "" {
		t.Errorf("before the minute is over: %v, %q", got, c.reason())
	}
	x.advance(time.Second)
	if got := elapsedSince(c, begin); got != 9*time.Hour+time.Minute || c.reason() != "" {
		t.Errorf("after it: %v, %q", got, c.reason())
	}
	// A later wall clock step must not be attributed to the earlier suspend.
	x.stepWall(8 * time.Hour)
	c.now()
	x.advance(time.Hour)
	if c.reason() == "" {
		t.Error("a step is taken for a suspend")
	}
}

func TestClock_SecondStepIsDetected(t *testing.T) {
	x := newFakeClocks()
	c := newClock(x.options(), x.recordNotice)
	x.suspend(time.Hour)
	c.now()
	x.stepWall(time.Hour)
	c.now()
	x.advance(time.Hour)
	if why := c.reason(); !strings.Contains(why, "jumped by 2h") {
		t.Errorf("held: %q", why)
	}
}

func TestSuspendedReadsSystemClocks(t *testing.T) {
	if d := suspended(); d < 0 || d > 10*365*24*time.Hour {
		t.Errorf("%v", d)
	}
}

// A due deadline does not fire while timers are held.
func TestDeadlines_DoNotFireWhileHeld(t *testing.T) {
	x := newFakeClocks()
	c := newClock(x.options(), x.recordNotice)
	d := newDeadlines()
	due := c.now() + 1
	d.set(key{"run", "r"}, due)
	x.stepWall(time.Hour)
	x.advance(time.Minute)
	fired := make(chan int64, 1)
	go func() {
		_, at, _ := d.wait(t.Context(), c)
		fired <- at
	}()
	for range 100 {
		select {
		case at := <-fired:
			t.Fatalf("deadline %d has come", at)
		default:
			d.poke()
		}
	}
	c.accept()
	d.poke()
	if at := <-fired; at != due {
		t.Errorf("deadline %d, want %d", at, due)
	}
}
