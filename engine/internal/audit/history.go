package audit

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// clockSkewMargin is how far before an aggregate's start its history is searched. A
// record's time and its storage time come from different clocks.
const clockSkewMargin = 10 * time.Minute

// History returns all records of an aggregate, oldest first: those only in the audit
// log, then those in LOG. since is when the aggregate began, if known. If records are
// missing from both, the result starts after version 1 or has a gap.
func History(ctx context.Context, log interface {
	History(ctx context.Context, subject string) ([]journal.Entry, error)
}, s Store, agg, id string, since time.Time) ([]journal.Entry, error) {
	subject := events.LogSubject(agg, id)
	list, err := log.History(ctx, subject)
	if err != nil {
		return nil, err
	}
	first := record.Head{V: -1} // first record in LOG
	if len(list) > 0 {
		if first, err = record.DecodeHead(list[0].Data); err != nil || first.V == 1 {
			return list, nil // the caller reports a decoding error
		}
	}
	vp, key, err := parseLogSubject(subject)
	if err != nil {
		return nil, err
	}
	if !since.IsZero() {
		since = since.Add(-clockSkewMargin)
	}
	old, whole, err := readOlderRecords(ctx, s, vp, key, since, first)
	if err == nil && !whole && !since.IsZero() {
		old, _, err = readOlderRecords(ctx, s, vp, key, time.Time{}, first)
	}
	return append(old, list...), err
}

// readOlderRecords returns an aggregate's records in the audit log that precede first,
// or all of them if first.V is -1. whole reports that none are missing.
func readOlderRecords(ctx context.Context, s Store, vp int, key string, since time.Time, first record.Head) (list []journal.Entry, whole bool, err error) {
	var versions []int64
	err = Scan(ctx, s, Query{Filters: []string{filterOf(vp)}, Since: since}, func(m *Message) error {
		for _, e := range m.Entries() {
			if e.Key != key {
				continue
			}
			h, err := record.DecodeHead(e.Data)
			if err != nil {
				return err
			}
			// Versions are reused after a loss; the later record wins.
			for len(versions) > 0 && versions[len(versions)-1] >= h.V {
				versions, list = versions[:len(versions)-1], list[:len(list)-1]
			}
			if first.V >= 0 && h.V >= first.V {
				continue
			}
			versions = append(versions, h.V)
			list = append(list, journal.Entry{Seq: e.Seq, Subject: e.Subject(), Data: bytes.Clone(e.Data), Time: time.UnixMilli(e.Time)})
			if whole = versions[0] == 1 && h.V == int64(len(versions)) && h.V == first.V-1 && record.Hash(e.Data) == first.Prev; whole {
				return ErrEnough
			}
		}
		return nil
	})
	if first.V < 0 && len(versions) > 0 {
		whole = versions[0] == 1 && versions[len(versions)-1] == int64(len(versions))
	}
	return list, whole, err
}

// Altered reports the records of an aggregate that differ from the audit log. list
// holds the records from the store, oldest first; since is when the aggregate began.
func Altered(ctx context.Context, s Store, list []journal.Entry, since time.Time) (problems []string, err error) {
	if len(list) == 0 {
		return nil, nil
	}
	vp, key, err := parseLogSubject(list[0].Subject)
	if err != nil {
		return nil, err
	}
	if !since.IsZero() {
		since = since.Add(-clockSkewMargin)
	}
	there, differ := map[uint64][]byte{}, map[uint64]bool{}
	for _, e := range list {
		there[e.Seq] = e.Data
	}
	err = Scan(ctx, s, Query{Filters: []string{filterOf(vp)}, Since: since}, func(m *Message) error {
		for _, e := range m.Entries() {
			// Sequences are reused after a loss; the later record wins.
			if data := there[e.Seq]; data != nil && e.Key == key {
				differ[e.Seq] = !bytes.Equal(data, e.Data)
			}
		}
		return nil
	})
	for _, e := range list {
		if differ[e.Seq] {
			problems = append(problems, fmt.Sprintf("the record at sequence %d was changed: it differs from its copy in the audit log", e.Seq))
		}
	}
	return problems, err
}

// Superseded is a record that makes the earlier records of its aggregate unnecessary
// in LOG.
type Superseded struct {
	VP        int
	Aggregate string // aggregate type, such as run or event
	Subject   string
	Seq       uint64
	Data      []byte
	Message   uint64 // sequence of the audit log message that contains the record
	First     bool   // whether this is the aggregate's first record
	// Ended means that this record ended the aggregate. It can be removed from LOG too,
	// once the aggregate's start can no longer be retried.
	Ended bool
}

// versionsPerCompaction is the number of records between compactions of aggregates
// that never end, such as environments, concurrency keys and schedules.
const versionsPerCompaction = 64

// Done reads the audit log from message from up to the time until, and calls fn for
// each superseding record. All earlier records of that aggregate are in the audit log.
// If partitions are given, it reads only those. It returns the message to resume from.
// An error from fn stops the read before the current message and is returned, unless
// it is ErrEnough.
func Done(ctx context.Context, s Store, from uint64, until time.Time, fn func(Superseded) error, partitions ...int) (next uint64, err error) {
	at, err := findPosition(ctx, s)
	if err != nil {
		return from, err
	}
	next = max(from, 1)
	q := Query{From: next}
	for _, vp := range partitions {
		q.Filters = append(q.Filters, filterOf(vp))
	}
	err = Scan(ctx, s, q, func(m *Message) error {
		if !m.Time.Before(until) || m.To > at.pos {
			return ErrEnough
		}
		for _, e := range m.Entries() {
			h, err := record.DecodeHead(e.Data)
			if e.Key == "" || err != nil {
				continue // leave the record in LOG; verification reports decoding errors
			}
			ended, superseding := supersedes(h)
			if !superseding {
				continue
			}
			if err := fn(Superseded{VP: e.VP, Aggregate: h.Aggregate, Subject: e.Subject(), Seq: e.Seq, Data: e.Data, Message: m.Seq(), First: h.V == 1, Ended: ended}); err != nil {
				return err
			}
		}
		next = m.Seq() + 1
		return nil
	})
	return next, err
}

// supersedes reports whether a record ends its aggregate, and whether it makes the
// earlier records unnecessary.
func supersedes(h record.Head) (ended, superseding bool) {
	if h.Aggregate != record.Run && h.Aggregate != record.Event {
		return false, h.V%versionsPerCompaction == 0
	}
	over := !h.Busy && !h.Old && (h.Aggregate == record.Event || h.Status == run.StatusDone)
	return over && h.Due == 0, over // a pending reminder still needs the last record
}

// Ended looks up one LOG sequence per partition in the audit log. It returns the
// hashes of the records that ended a run or event and were stored before the given
// time; more recent final records are never removed.
func Ended(ctx context.Context, s Store, at map[int]uint64, before time.Time) (map[int]string, error) {
	found := map[int]string{}
	if len(at) == 0 {
		return found, nil
	}
	q := Query{}
	for vp := range at {
		q.Filters = append(q.Filters, filterOf(vp))
	}
	slices.Sort(q.Filters)
	err := Scan(ctx, s, q, func(m *Message) error {
		if !m.Time.Before(before) {
			return ErrEnough
		}
		for _, e := range m.Entries() {
			if e.Key == "" || e.Seq != at[e.VP] {
				continue
			}
			h, err := record.DecodeHead(e.Data)
			if err != nil {
				continue // verification reports decoding errors
			}
			if ended, _ := supersedes(h); ended {
				found[e.VP] = record.Hash(e.Data)
			}
		}
		if len(found) == len(at) {
			return ErrEnough
		}
		return nil
	})
	return found, err
}

// HistorySince returns the consecutive records of an aggregate from a time on, with at
// least one earlier record if there is any. whole is false if records are missing.
func HistorySince(ctx context.Context, log journal.Journal, s Store, agg, id string, from time.Time) (list []journal.Entry, whole bool, err error) {
	subject := events.LogSubject(agg, id)
	newer, err := log.History(ctx, subject)
	if err != nil || len(newer) == 0 {
		return nil, false, err
	}
	first, err := record.DecodeHead(newer[0].Data)
	if err != nil {
		return nil, false, err
	}
	vp, key, err := parseLogSubject(subject)
	if err != nil {
		return nil, false, err
	}
	const day = 24 * time.Hour
	list = newer
	for _, since := range []time.Time{from.Add(-day), from.Add(-30 * day), {}} {
		if whole, err = coversPeriod(list, from); whole || err != nil {
			return list, whole, err
		}
		if from.IsZero() && !since.IsZero() {
			continue
		}
		older, _, err := readOlderRecords(ctx, s, vp, key, since, first)
		if err != nil {
			return nil, false, err
		}
		list = append(older, newer...)
	}
	whole, err = coversPeriod(list, from)
	return list, whole, err
}

// coversPeriod reports whether records are consecutive, and start with the first one
// or before from.
func coversPeriod(list []journal.Entry, from time.Time) (bool, error) {
	var previous int64
	for i, e := range list {
		h, err := record.DecodeHead(e.Data)
		if err != nil || h.V != previous+1 && (i > 0 || !e.Time.Before(from)) {
			return false, err
		}
		previous = h.V
	}
	return true, nil
}

// HasLosses reports whether records were ever lost, so that the audit log may have
// records that the history of their aggregate does not.
func HasLosses(ctx context.Context, s Store) (lost bool, err error) {
	err = Scan(ctx, s, Query{Filters: []string{epochFilter}}, func(m *Message) error {
		if lost = m.Loss != nil || m.Epoch != nil && len(m.Epoch.Lost) > 0; lost {
			return ErrEnough
		}
		return nil
	})
	return lost, err
}
