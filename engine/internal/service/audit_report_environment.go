package service

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// A run changes an environment only while it holds the lock. The report of one
// environment therefore reads that environment's records and the runs that they name,
// instead of the whole audit log.

// environmentCursor is added to the log sequence in the cursor of such a report, to
// tell it apart from a position in the audit log.
const environmentCursor = 1 << 52

// lockRecord is a record of an environment, or of a flag in it.
type lockRecord struct {
	journal.Entry
	place    string
	granted  *env.Holder // set if the record is the first with this holder
	first    bool        // the holder did not have this lock before
	released time.Time   // when the holder lost the lock; zero if it still has it
}

// buildEnvironmentPage builds a page of one environment's report. done is false if
// the environment's records are not enough, so that the audit log must be scanned.
func (r *reportBuilder) buildEnvironmentPage(ctx context.Context) (done bool, err error) {
	records, whole, err := r.loadLockRecords(ctx)
	switch {
	case err != nil:
		return false, err
	case !whole && r.req.After > 0:
		return false, requestErrorf(events.CodeConflict, "the records have changed since the previous page; start the report again")
	case !whole:
		return false, nil
	}
	for i, rec := range records {
		if rec.Seq+environmentCursor <= r.req.After {
			continue
		}
		if err := cmp.Or(r.addEnvironmentCommand(rec.Time, rec.Data), r.addHolderChanges(ctx, rec)); err != nil {
			return false, err
		}
		if i+1 < len(records) && (r.size > r.maxBytes || time.Now().After(r.deadline)) {
			r.out.Next = rec.Seq + environmentCursor
			break
		}
	}
	r.sortChanges()
	return true, nil
}

// loadLockRecords returns the records of the environment and its flags in log order,
// up to the end of the period. whole is false if they, or their runs, are incomplete.
func (r *reportBuilder) loadLockRecords(ctx context.Context) (records []lockRecord, whole bool, err error) {
	s, name := r.s, r.req.Environment
	if lost, err := audit.HasLosses(ctx, s.o.Audit); lost || err != nil {
		return nil, false, err
	}
	places := []string{name}
	for _, flag := range s.o.Index.EnvironmentFlags(name) {
		places = append(places, workflows.FlagPlace(flag, name))
	}
	for _, place := range places {
		list, whole, err := audit.HistorySince(ctx, s.o.Journal, s.o.Audit, record.Environment, place, r.req.From)
		if err == nil && len(list) == 0 && s.o.Index.Environment(place) == nil { // it was never used
			continue
		}
		if !whole || err != nil {
			return nil, false, err
		}
		some, err := findHolders(place, list)
		if err != nil {
			return nil, false, err
		}
		records = append(records, some...)
	}
	records = slices.DeleteFunc(records, func(rec lockRecord) bool { return !r.req.To.IsZero() && !rec.Time.Before(r.req.To) })
	slices.SortFunc(records, func(a, b lockRecord) int { return cmp.Compare(a.Seq, b.Seq) })
	// Finding a run that is only in the audit log takes a scan of its own.
	return records, !slices.ContainsFunc(records, func(rec lockRecord) bool { return rec.granted != nil && !s.o.Index.Has(rec.granted.Run) }), nil
}

// findHolders determines who got the lock in each record of a place, and for how long.
func findHolders(place string, list []journal.Entry) ([]lockRecord, error) {
	records, seen := make([]lockRecord, len(list)), map[string]bool{}
	var held *lockRecord
	for i, e := range list {
		var stored struct {
			State struct {
				Holder *env.Holder `json:"holder"`
			} `json:"state"`
		}
		if err := json.Unmarshal(e.Data, &stored); err != nil {
			return nil, err
		}
		records[i] = lockRecord{Entry: e, place: place}
		h := stored.State.Holder
		if held != nil && (h == nil || h.Run != held.granted.Run || h.Grant != held.granted.Grant) {
			held.released, held = e.Time, nil
		}
		if held == nil && h != nil {
			held = &records[i]
			held.granted, held.first, seen[h.Run] = h, !seen[h.Run], true
		}
	}
	return records, nil
}

// addHolderChanges adds the changes that a run made under the lock that a record
// granted.
func (r *reportBuilder) addHolderChanges(ctx context.Context, rec lockRecord) error {
	if rec.granted == nil || !rec.released.IsZero() && rec.released.Before(r.req.From) {
		return nil
	}
	line, _ := r.s.o.Index.Run(rec.granted.Run)
	run, err := r.loadFullRun(ctx, rec.granted.Run, line.StartedAt)
	if err != nil {
		return err
	}
	for i, c := range run.Changes {
		if place, grant := c.Lock(); place == rec.place && (grant == rec.granted.Grant || grant == 0 && rec.first) {
			if err := r.addChange(ctx, run, i); err != nil {
				return err
			}
		}
	}
	return nil
}
