package env

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Line is the lock and wait queue that environments and concurrency keys share. One
// run holds the lock, the others wait in request order, and every grant has an
// increasing number. Messages to runs stay in the outbox until they are answered.
type Line struct {
	Last   int64         `json:"last"` // number of the newest grant
	Holder *Holder       `json:"holder,omitempty"`
	Queue  []Holder      `json:"queue,omitempty"` // first in, first out
	Outbox []record.Send `json:"outbox,omitempty"`
	Sent   int64         `json:"sent,omitempty"`
}

// Holder is a run that holds or waits for an environment or key.
type Holder struct {
	Run   string `json:"run"`
	State string `json:"state,omitempty"`
	Grant int64  `json:"grant,omitempty"`
	Since int64  `json:"since"`           // Unix milliseconds
	Asked int64  `json:"asked,omitempty"` // sequence number of the run's request for a concurrency key
	// Again is true if the run sent another request before it responded to its grant. If
	// it declines that grant, it is queued again.
	Again bool   `json:"again,omitempty"`
	Glass bool   `json:"glass,omitempty"` // the run has an emergency override, so it may enter a closed environment
	Told  string `json:"told,omitempty"`  // the open or closed status that was last sent to the run
	Off   string `json:"off,omitempty"`   // why the feature flag is off, as last sent to the run

	Priority  *record.Priority `json:"priority,omitempty"`  // set for a rollback or restart
	Preempted bool             `json:"preempted,omitempty"` // the run was asked to cancel its canary so that a rollback can proceed
}

// grantExtractor returns the grant number in a message. ok is false if the message
// is not a grant.
type grantExtractor func(in *record.Input) (grant int64, ok bool)

// clone returns a copy that a step can modify.
func (l Line) clone() Line {
	l.Queue, l.Outbox = slices.Clone(l.Queue), slices.Clone(l.Outbox)
	if l.Holder != nil {
		l.Holder = new(*l.Holder)
	}
	return l
}

// enqueue adds a run to the end of the queue. It returns false for a duplicate
// request.
func (l *Line) enqueue(run, state string, now int64, grantOf grantExtractor) bool {
	if slices.ContainsFunc(l.Queue, func(h Holder) bool { return h.Run == run }) {
		return false
	}
	if h := l.Holder; h != nil && h.Run == run {
		if h.Again || !l.isGrantPending(h.Grant, grantOf) {
			return false
		}
		l.Holder = new(*h)
		l.Holder.Again = true
		return true
	}
	l.Queue = append(l.Queue, Holder{Run: run, State: state, Since: now})
	return true
}

// isGrantPending reports whether a run has not responded to a grant yet.
func (l *Line) isGrantPending(grant int64, grantOf grantExtractor) bool {
	return slices.ContainsFunc(l.Outbox, func(m record.Send) bool {
		n, ok := grantOf(&m.Input)
		return ok && n == grant
	})
}

// releaseOrDequeue releases the holder's grant, in which case held is true. If grant
// is 0, it removes the run from the queue instead. ok is false if it did neither.
func (l *Line) releaseOrDequeue(run string, grant int64) (held, ok bool) {
	if l.Holder != nil && l.Holder.Run == run && l.Holder.Grant == grant {
		l.Holder = nil
		return true, true
	}
	n := len(l.Queue)
	l.Queue = slices.DeleteFunc(l.Queue, func(h Holder) bool { return h.Run == run && grant == 0 })
	return false, len(l.Queue) < n
}

// handleResponse processes a run's response to an outbox message. A run that
// declines its grant loses the lock. ok is false if no message awaits the response.
func (l *Line) handleResponse(sent *record.Sent, now int64, grantOf grantExtractor) (ok bool) {
	i := slices.IndexFunc(l.Outbox, func(m record.Send) bool { return m.Input.ID == sent.ID })
	if i < 0 {
		return false
	}
	m := l.Outbox[i]
	l.Outbox = slices.Delete(l.Outbox, i, i+1)
	taken := sent.Status == events.StatusApplied || sent.Status == events.StatusAlready
	grant, about := grantOf(&m.Input)
	if h := l.Holder; !taken && about && h != nil && h.Grant == grant {
		l.Holder = nil
		if h.Again {
			l.Queue = append(l.Queue, Holder{Run: h.Run, State: h.State, Since: now, Glass: h.Glass, Priority: h.Priority})
		}
	}
	return true
}

// promoteNext makes the first eligible run in the queue the holder if the lock is
// free, and returns the new holder or nil. If eligible is nil, every run is
// eligible.
func (l *Line) promoteNext(now int64, eligible func(Holder) bool) *Holder {
	if l.Holder != nil {
		return nil
	}
	i := slices.IndexFunc(l.Queue, func(h Holder) bool { return eligible == nil || eligible(h) })
	if i < 0 {
		return nil
	}
	l.Last++
	l.Holder = new(l.Queue[i])
	l.Queue = slices.Delete(l.Queue, i, i+1)
	l.Holder.Grant, l.Holder.Since = l.Last, now
	return l.Holder
}

// send adds a message for a run to the outbox, where it stays until it is answered.
// senderType and name identify the sender.
func (l *Line) send(senderType, name, run string, in record.Input) {
	l.Sent++
	in.ID, in.By = record.Derive("send", senderType, name, l.Sent), senderPrefix(senderType)+":"+name
	l.Outbox = append(l.Outbox, record.Send{To: record.Run, ID: run, Input: in})
}

// senderPrefix returns the prefix of Input.By for a sender of the given aggregate
// type.
func senderPrefix(aggregate string) string {
	if aggregate == record.Environment {
		return "environment"
	}
	return aggregate
}

// Messages returns the messages that await a response.
func (l *Line) Messages() []record.Send { return l.Outbox }

// Place returns the 1-based position of a run in the queue, or 0 if it is not
// queued.
func (l *Line) Place(run string) int {
	return 1 + slices.IndexFunc(l.Queue, func(h Holder) bool { return h.Run == run })
}
