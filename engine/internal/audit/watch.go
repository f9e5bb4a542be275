package audit

import (
	"context"
	"log/slog"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

// WatchOptions configure Watch.
type WatchOptions struct {
	Verifier *Verifier               // its Pace is set by Watch
	Share    float64                 // fraction of time spent verifying, including time in the store
	Owns     func(vp int) bool       // only owned partitions are verified
	Stop     func(vp int, err error) // called for a partition whose records were definitely lost or changed
	// Differ is called after each verification with the nonfatal problems, such as a
	// decision that replays to a different result. Usually there are none.
	Differ func(vp int, problems []string)
	Window time.Duration // how far back the audit log is read
	Log    *slog.Logger
}

const (
	watchStartDelay      = 20 * time.Second // delay before the first round
	minPartitionInterval = 10 * time.Second // a full round takes about 45 minutes
)

// Watch verifies the owned partitions in turn, repeatedly, until ctx ends. The longer
// a partition takes to read, for example in a large store, the longer Watch waits
// before the next.
func Watch(ctx context.Context, o WatchOptions) {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	pace := &pacer{share: o.Share}
	o.Verifier.Pace = pace.throttle
	told := map[string]bool{} // each problem is logged once
	for wait := watchStartDelay; ; wait = minPartitionInterval {
		for vp := range events.Partitions {
			if !o.Owns(vp) {
				continue
			}
			if !repeat.Pause(ctx, wait) {
				return
			}
			pace.begin()
			o.verifyPartition(ctx, vp, told)
			wait = max(minPartitionInterval, pace.owed())
		}
		if !repeat.Pause(ctx, wait) { // avoids a busy loop when no partition is owned
			return
		}
	}
}

// verifyPartition verifies one partition.
func (o *WatchOptions) verifyPartition(ctx context.Context, vp int, told map[string]bool) {
	r, err := o.Verifier.Partition(ctx, vp, time.Now().Add(-o.Window))
	if err != nil {
		if ctx.Err() == nil {
			o.Log.Warn("could not verify a partition; retrying in the next round", "partition", vp, "error", err)
		}
		return
	}
	for _, p := range r.Problems {
		if !told[p] && len(told) < 10_000 {
			told[p] = true
			o.Log.Error("verification found a problem in the records", "partition", vp, "problem", p)
		}
	}
	if err := r.Broken(); err != nil {
		o.Stop(vp, err)
	} else if o.Differ != nil {
		o.Differ(vp, r.Problems)
	}
}

// pacer limits work to a fraction of the elapsed time.
type pacer struct {
	share  float64
	began  time.Time
	rested time.Duration // total time slept in the current unit of work
	last   time.Time
	worked time.Duration // time worked since the last sleep
}

// begin starts timing a unit of work.
func (p *pacer) begin() { p.began, p.rested, p.last, p.worked = time.Now(), 0, time.Now(), 0 }

// throttle is called repeatedly during a unit of work and sleeps to limit CPU use.
// It counts at most 10ms of work per call, because a longer gap is time spent
// waiting for the store. The owed method accounts for that time after the unit has
// finished.
func (p *pacer) throttle(ctx context.Context) error {
	const enough = 10 * time.Millisecond
	now := time.Now()
	p.worked, p.last = p.worked+min(now.Sub(p.last), enough), now
	if p.worked < enough {
		return ctx.Err()
	}
	d := p.restFor(p.worked)
	p.worked = 0
	if !repeat.Pause(ctx, d) {
		return ctx.Err()
	}
	p.last = time.Now()
	p.rested += p.last.Sub(now)
	return nil
}

// restFor returns how long to sleep after working for the given time.
func (p *pacer) restFor(worked time.Duration) time.Duration {
	return time.Duration(float64(worked) * (1/p.share - 1))
}

// owed returns how much longer to sleep after a unit of work to stay within the
// allowed fraction of time.
func (p *pacer) owed() time.Duration {
	return p.restFor(time.Since(p.began)-p.rested) - p.rested
}
