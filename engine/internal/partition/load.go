package partition

import (
	"errors"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// load reads an aggregate's last record, unless it is already loaded.
func (p *partition) load(k key, q *queue) error {
	if q.loaded {
		return nil
	}
	if q.v == 0 && len(p.skip) == 0 && p.o.o.Index != nil && p.o.o.Index.Absent(k.agg, k.id) {
		q.loaded = true
		return nil
	}
	e, err := p.o.o.Journal.Last(p.ctx, q.subject)
	switch {
	case errors.Is(err, journal.ErrNotFound) && q.v == 0:
		q.loaded = true
		return nil
	case errors.Is(err, journal.ErrNotFound):
		return p.stopForCorruption(k, fmt.Errorf("no record found, but version %d was read earlier", q.v))
	case err != nil:
		if why := p.stopReason(); why != nil { // stopping the partition canceled the read, so report the stop reason
			return why
		}
		return fmt.Errorf("temporarily unable to read the record: %w", err)
	}
	if slices.Contains(p.skip, e.Seq) {
		return fmt.Errorf("%s %s: %w", k.agg, k.id, errUnreadable)
	}
	r, state, err := decode(e.Data)
	if err == nil {
		err = validateRecord(r.Aggregate, r.ID, r.V, r.Prev, q.subject)
	}
	if err == nil {
		err = q.checkContinuity(r, record.Hash(e.Data))
	}
	if err != nil {
		return p.stopForCorruption(k, err)
	}
	q.loaded, q.state, q.v, q.head, q.size = true, state, r.V, record.Hash(e.Data), len(e.Data)
	return nil
}

// stopForCorruption stops the partition because an aggregate's record is unreadable or
// has changed.
func (p *partition) stopForCorruption(k key, err error) error {
	p.stop(fmt.Errorf("%s %s: %w", k.agg, k.id, err))
	return p.stopReason()
}

// checkContinuity compares the last record with the cached version of the aggregate.
// There is no other writer, so it must be either the cached record or the next one,
// whose outcome was unknown.
func (q *queue) checkContinuity(r *record.Record, hash string) error {
	switch {
	case r.V < q.v:
		return fmt.Errorf("the last record has version %d, but version %d was read earlier", r.V, q.v)
	case q.v > 0 && r.V == q.v && hash != q.head:
		return fmt.Errorf("version %d has changed since it was last read", r.V)
	case q.v > 0 && r.V == q.v+1 && r.Prev != q.head:
		return fmt.Errorf("version %d does not follow the previously read version %d", r.V, q.v)
	case q.v > 0 && r.V > q.v+1:
		return fmt.Errorf("the last record has version %d, but this engine stored nothing after version %d", r.V, q.v+1)
	}
	return nil
}

// validateRecord checks that a record matches its subject, and that it has a previous
// hash exactly when it is not the first version.
func validateRecord(agg, id string, v int64, prev, subject string) error {
	if events.LogSubject(agg, id) != subject {
		return fmt.Errorf("the record belongs to %s %s", agg, id)
	}
	if v < 1 || (v == 1) != (prev == "") {
		return fmt.Errorf("the record has version %d, which is inconsistent with its previous hash %q", v, prev)
	}
	return nil
}

// decode reads a record and its state.
func decode(p []byte) (*record.Record, any, error) {
	r, err := record.Decode(p)
	if err != nil {
		return nil, nil, err
	}
	state, err := env.Load(r.Aggregate, r.State)
	return r, state, err
}
