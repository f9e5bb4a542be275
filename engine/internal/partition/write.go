package partition

import (
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// write is an in-flight append. It owns the queue until its outcome is known.
type write struct {
	k      key
	q      *queue
	j      *job
	r      *record.Record
	next   any           // the aggregate's state after the record
	answer events.Answer // sent once the record is stored
	sent   *entry

	subject string
	stored  []byte
	hash    string
	fence   uint64 // the fence under which the record was appended
	v       int64  // the aggregate's version before the record
	head    string // hash of the previous record
}

// append starts appending a record. The callback runs in the journal's goroutine, in
// sequence for the records of a batch, which keeps their tasks batched and avoids
// wakeups. A new goroutine starts only to handle an error or further queued jobs.
func (p *partition) append(w *write) {
	o := p.o
	w.sent = p.begin()
	w.fence, _ = o.o.Journal.Fence(p.vp)
	o.trace("record goes to the journal", w.k, w.r.V)
	o.o.Journal.Append(p.vp, w.subject, w.stored, func(seq uint64, err error) {
		if err != nil {
			go p.handleAppendError(w, err)
			return
		}
		p.completeWrite(w, seq)
		o.waiting.Add(-1)
		if !p.parkIfEmpty(w.k, w.q) {
			go p.run(w.k, w.q)
		}
	})
	o.pub.prebuild(w.sent, w.r)
}

// completeWrite updates the state, dispatches the effects and responds after a record
// is stored.
func (p *partition) completeWrite(w *write, seq uint64) {
	o, q := p.o, w.q
	o.applied.Add(1)
	o.trace("record stored", w.k, w.r.V)
	w.sent.acknowledged(Mark{seq, w.hash}, w.r)
	q.state, q.v, q.head, q.size = w.next, w.r.V, w.hash, len(w.stored)
	p.afterStore(w.k, q, seq, w.r)
	w.answer.Record = w.r.V
	o.trace("record carried out within the engine", w.k, w.r.V)
	w.j.reply(w.answer)
}

// handleAppendError resolves a failed append, then runs the rest of the queue.
func (p *partition) handleAppendError(w *write, err error) {
	seq, err := p.outcome(w, err)
	switch {
	case err == nil:
		p.completeWrite(w, seq)
	case errors.Is(err, errDecideAgain), w.shrinkInput(err):
		if p.decide(w.k, w.q, w.j) {
			return
		}
	default:
		w.j.reply(p.handleStoreError(err))
	}
	p.o.waiting.Add(-1)
	p.run(w.k, w.q)
}

// errDecideAgain means that the record was not stored and the command must be decided
// again.
var errDecideAgain = errors.New("decide again")

// outcome determines whether a record was stored despite an append error. The outbox
// entry is dropped only if it definitely was not; otherwise the checkpoint could pass
// the record.
func (p *partition) outcome(w *write, err error) (seq uint64, _ error) {
	switch {
	case errors.Is(err, journal.ErrUnknown): // an unknown outcome takes precedence, even if the error also matches ErrFenced
		seq, err = p.resolveUnknown(w)
	case errors.Is(err, journal.ErrFenced):
		if err = p.resolveFenced(); errors.Is(err, errFenceCurrent) { // rejected under a valid fence, so check the store
			seq, err = p.resolveUnknown(w)
		}
	}
	switch {
	case errors.Is(err, errUnsettled):
		w.q.loaded = false // reload before the next decision
		w.sent.abandon()
	case err != nil:
		w.sent.drop()
	}
	return seq, err
}

// shrinkInput rewrites a command whose record was too large into one that can be
// recorded. It reports whether that was possible.
func (w *write) shrinkInput(err error) bool {
	if !errors.Is(err, journal.ErrTooLarge) {
		return false
	}
	switch in := &w.j.in; {
	case w.k.agg == record.Run && in.Large == 0:
		in.Large = 1 // make the state machine omit optional data and name any value that it rejects as too large
		return true
	case in.Attempt != nil && in.Attempt.Result != nil && in.Attempt.Result.Outputs != nil:
		// Record a result that is too large as a failure.
		in.Attempt = &record.Attempt{Task: in.Attempt.Task, Worker: in.Attempt.Worker, Result: &events.Result{Outcome: events.Failed,
			Error: &events.TaskError{Code: "result_too_large", Message: "the result exceeds the record size limit; store large values in an artifact"}}}
		return true
	case in.Kind == record.InEvent && in.Bad == "":
		// The event was already acknowledged, so record why it starts nothing.
		in.Event, in.Bad = nil, fmt.Sprintf("the event and the inputs of the runs that it would start are too large to record: %v", err)
		return true
	case w.k.agg == record.Run && in.Large == 1 && mustAccept(in.Kind):
		in.Large = 2 // make the run end without its large results
		return true
	}
	return false
}

// mustAccept reports whether a run must accept an input of this kind, because nothing
// would replace it and the run would wait forever. For the other kinds, the sender
// gets an error.
func mustAccept(kind string) bool {
	switch kind {
	case record.InStart, record.InDecide, record.InPause, record.InResume, record.InRetry, record.InBreakGlass, record.InReview, record.InTell:
		return false
	}
	return true
}
