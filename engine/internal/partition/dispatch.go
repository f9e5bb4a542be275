package partition

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// afterStore updates deadlines, expected heartbeats, outgoing messages and the index
// after a record is stored.
func (p *partition) afterStore(k key, q *queue, seq uint64, r *record.Record) {
	p.watchAndDeliver(k, *r.Summary, q.state)
	e := Entry{Aggregate: k.agg, ID: k.id, V: q.v, Prev: r.Prev, T: r.T, Seq: seq, Catalog: r.Catalog, Summary: *r.Summary, State: q.state}
	p.o.observe(e)
	p.wakeIfCatalogChanged(k, e)
}

// wakeIfCatalogChanged wakes an aggregate that is blocked by definitions that are no
// longer active. The code that applied the new ones may have missed it, because its
// record was in flight or belonged to another engine.
func (p *partition) wakeIfCatalogChanged(k key, e Entry) {
	if e.Catalog != p.o.o.Catalogs.Current().Digest && waitsOnDefinitions(e) {
		p.wake(k)
	}
}

// watchAndDeliver tracks the deadline and heartbeats of a state and sends its
// messages.
func (p *partition) watchAndDeliver(k key, sum record.Summary, state any) {
	p.watch(k, sum, state)
	p.deliver(k, outboxOf(state))
}

// watch tracks the deadline and heartbeats that an aggregate waits for. state is nil
// if the aggregate has no pending work.
func (p *partition) watch(k key, sum record.Summary, state any) {
	if onCalendar(k.agg) {
		p.calendarDue.set(k, sum.Due)
	} else {
		p.due.set(k, sum.Due)
	}
	if k.agg != record.Run {
		return
	}
	if s, ok := state.(*run.State); ok {
		p.beats.expect(k.id, s.Running(), time.Duration(s.BeatLimit)*time.Millisecond)
		p.noteQueued(k.id, s.Waits())
	}
}

// outboxOf returns the messages of an aggregate that await a response.
func outboxOf(state any) []record.Send {
	switch s := state.(type) {
	case *run.State:
		return s.Outbox
	case interface{ Messages() []record.Send }:
		return s.Messages()
	}
	return nil
}

// maxSending limits the in-flight messages of one aggregate.
const maxSending = 32

// deliver sends the outbox messages that are not yet in flight. To preserve order, a
// message is sent only after the response to the previous message to the same target
// is recorded. Different targets do not block each other.
func (p *partition) deliver(k key, outbox []record.Send) {
	if len(outbox) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closing != nil || p.stopErr != nil {
		return
	}
	targets := make([]key, 0, min(len(outbox), maxSending))
	for _, m := range outbox {
		to := key{m.To, m.ID}
		if slices.Contains(targets, to) {
			continue
		}
		if targets = append(targets, to); !p.sending[m.Input.ID] {
			p.sending[m.Input.ID] = true
			p.sends.Go(func() {
				p.transmit(k, m)
				p.mu.Lock()
				delete(p.sending, m.Input.ID)
				p.mu.Unlock()
			})
		}
		if len(targets) == maxSending {
			return
		}
	}
}

// transmit retries a message until it gets a final response and that response is
// recorded.
func (p *partition) transmit(from key, m record.Send) {
	wait := 50 * time.Millisecond
	for {
		answer := p.o.o.Send(p.activeCtx, m.To, m.ID, m.Input)
		if answer.Final() {
			sent := &record.Sent{ID: m.Input.ID, Status: answer.Status, Reason: answer.Reason}
			reply := p.o.Do(p.activeCtx, from.agg, from.id, record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine", Sent: sent})
			if reply.Final() {
				return
			}
		}
		if !repeat.Pause(p.activeCtx, deterministicJitter(wait, m.Input.ID)) {
			return
		}
		wait = min(2*wait, 5*time.Second)
	}
}

// onCalendar reports whether an aggregate type uses wall-clock time.
func onCalendar(agg string) bool { return agg == record.Environment || agg == record.Schedule }

// timers fires deadlines as commands when the time source reaches them.
func (p *partition) timers(due *deadlines, by timeSource) {
	for {
		k, at, ok := due.wait(p.activeCtx, by)
		if !ok {
			return
		}
		p.sends.Go(func() {
			in := record.Input{ID: fmt.Sprintf("timer:%d", at), Kind: record.InTimer, By: "engine"}
			wait := 100 * time.Millisecond
			for !p.o.Do(p.activeCtx, k.agg, k.id, in).Final() && repeat.Pause(p.activeCtx, deterministicJitter(wait, k.id)) {
				wait = min(2*wait, 10*time.Second)
			}
		})
	}
}

// Look wakes this engine's aggregates so that they check whether the active
// definitions unblock them or their waiters. It includes partitions that are being
// taken, because those may already have been read.
func (o *Owner) Look(agg string, ids ...string) {
	for _, id := range ids {
		vp := events.Partition(agg, id)
		p := o.parts[vp].Load()
		if p == nil {
			o.mu.Lock()
			p = o.changing[vp]
			o.mu.Unlock()
		}
		if p != nil {
			p.wake(key{agg, id})
		}
	}
}

// wake fires an aggregate's timer now. An aggregate with nothing to do restores its
// own deadline.
func (p *partition) wake(k key) {
	if onCalendar(k.agg) {
		p.calendarDue.set(k, p.o.clock.wallTime())
	} else {
		p.due.set(k, p.now())
	}
}

// takeoverPauseThreshold is how long this process must be paused before another engine
// may have taken its partitions.
const takeoverPauseThreshold = 3 * time.Second

// watchBeats marks attempts as lost when their workers stop sending heartbeats.
func (o *Owner) watchBeats() {
	const every = time.Second
	last := time.Now()
	for repeat.Pause(o.ctx, every) {
		// No heartbeats could be received while this process was paused.
		gap := time.Since(last) - every
		last = time.Now()
		if gap > time.Second {
			o.o.Log.Warn("the engine was suspended; extending worker deadlines", "for", gap)
			for p := range o.held {
				p.beats.extendDeadlines(gap)
			}
		}
		if gap > takeoverPauseThreshold {
			o.work.Go(o.verifyOwnership)
		}
		o.clock.tick()
		for p := range o.held {
			p.reportLostAttempts()
		}
	}
}

// reportLostAttempts records the loss of attempts whose heartbeats timed out.
func (p *partition) reportLostAttempts() {
	for _, lost := range p.beats.lost() {
		p.goIfActive(func() {
			in := record.Input{ID: "lost:" + lost.task, Kind: record.InAttemptLost, By: "engine", Attempt: &record.Attempt{Task: lost.task, Worker: lost.worker}}
			if a := p.o.Do(p.activeCtx, record.Run, lost.run, in); !a.Final() {
				p.beats.retryLoss(lost)
			}
		})
	}
}

// goIfActive runs f in a goroutine, unless the partition is closing or stopped.
func (p *partition) goIfActive(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closing == nil && p.stopErr == nil {
		p.sends.Go(f)
	}
}

// verifyOwnership drops the partitions that another engine has taken over.
func (o *Owner) verifyOwnership() {
	var ours [events.Partitions]*partition
	for p := range o.held {
		ours[p.vp] = p
	}
	ctx, cancel := context.WithTimeout(o.ctx, 30*time.Second)
	defer cancel()
	err := o.o.Journal.LastPerSubject(ctx, []string{"penstock.own.*"}, func(e journal.Entry) error {
		var vp int
		if _, err := fmt.Sscanf(e.Subject, "penstock.own.%d", &vp); err != nil || vp < 0 || vp >= len(ours) || ours[vp] == nil {
			return nil
		}
		if !bytes.Equal(e.Data, o.token) {
			o.dropLost(ours[vp], errTaken)
		}
		return nil
	})
	if err != nil && o.ctx.Err() == nil {
		o.o.Log.Warn("cannot check whether another engine has taken over; the next write will detect it", "error", err)
	}
}
