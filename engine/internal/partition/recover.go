package partition

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
)

// summarized is the state of any aggregate.
type summarized interface{ Summary() record.Summary }

// lazyAggregates lists the aggregate types whose state is decoded only while they are
// busy. Marks and authors are not listed, because the index needs their state.
var lazyAggregates = []string{record.Run, record.Environment, record.Event, record.Key, record.Schedule, record.Page}

// EntryOf decodes a stored record. It skips the state of an aggregate with no pending
// work, so that a million waiting aggregates stay cheap.
func EntryOf(stored journal.Entry) (Entry, error) {
	h, err := record.DecodeHead(stored.Data)
	if err != nil {
		return Entry{}, err
	}
	e := Entry{Aggregate: h.Aggregate, ID: h.ID, V: h.V, Prev: h.Prev, T: h.T, Seq: stored.Seq, Summary: h.Summary, Catalog: h.Catalog}
	if !h.Busy && !h.Old && slices.Contains(lazyAggregates, h.Aggregate) {
		return e, nil
	}
	if _, e.State, err = decode(stored.Data); err != nil {
		return Entry{}, err
	}
	if s, ok := e.State.(summarized); ok && h.Old {
		e.Summary = s.Summary()
	}
	return e, nil
}

// recover restores an aggregate from its last record, without sending its messages
// yet. An error means that the partition must stop.
func (t *takeover) recover(p *partition, stored journal.Entry) error {
	e, err := EntryOf(stored)
	if err != nil {
		return err
	}
	if err := validateRecord(e.Aggregate, e.ID, e.V, e.Prev, stored.Subject); err != nil {
		return err
	}
	o, k := t.o, key{e.Aggregate, e.ID}
	p.floor = max(p.floor, e.T)
	o.observe(e)
	p.watch(k, e.Summary, e.State)
	p.wakeIfCatalogChanged(k, e)
	if s, ok := e.State.(*run.State); ok {
		for _, q := range s.Queued() {
			o.pub.ensureConsumer(q[0], q[1])
		}
	}
	t.noteUnanswered(p.vp, k, e.State)
	return nil
}

// noteUnanswered saves the state of an aggregate whose messages await a response.
func (t *takeover) noteUnanswered(vp int, k key, state any) {
	delete(t.outbox[vp], k)
	if len(outboxOf(state)) == 0 {
		return
	}
	if t.outbox[vp] == nil {
		t.outbox[vp] = map[key]any{}
	}
	t.outbox[vp][k] = state
}

// waitsOnDefinitions reports whether new definitions could unblock an aggregate or its
// waiters: a run that waits for people, or an environment that runs are waiting to
// enter.
func waitsOnDefinitions(e Entry) bool {
	s, ok := e.State.(*env.Environment)
	return e.Summary.Status == run.StatusWaiting || ok && s.Waited()
}
