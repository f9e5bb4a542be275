package service

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// maxEventClockSkew is how long before a run's start its events may appear to be
// stored. The start time comes from the engine's clock, and the storage time from
// the server's.
const maxEventClockSkew = 10 * time.Minute

// eventPosition is a reader's position in the events of a run: just before one event
// of a record. Its cursor form is a single number that is small enough for any JSON
// parser.
type eventPosition struct {
	seq   uint64 // sequence of the record
	event int    // index of the event in that record
}

// eventIndexBits is the number of cursor bits for the event index. No record can
// hold more events than that allows.
const eventIndexBits = 13

func positionFromCursor(cursor uint64) eventPosition {
	return eventPosition{seq: cursor >> eventIndexBits, event: int(cursor & (1<<eventIndexBits - 1))}
}

func (p eventPosition) cursor() uint64 { return p.seq<<eventIndexBits | uint64(p.event) }

// lastReadSeq returns the sequence of the last record that was read, or 0.
func (p eventPosition) lastReadSeq() uint64 {
	if p.event > 0 || p.seq == 0 {
		return p.seq
	}
	return p.seq - 1
}

// errNeedAuditLog means that the requested records are only in the audit log.
var errNeedAuditLog = errors.New("the records are only in the audit log")

// readRunEvents returns the events of a run from its records. The cost depends only
// on the size of the run, and these events never expire.
func (s *Service) readRunEvents(ctx context.Context, who Principal, req events.ReadEvents) (*events.EventPage, error) {
	line, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	r := &runEventPager{pos: positionFromCursor(req.After), types: req.Types, limit: min(cmp.Or(req.Limit, 100), 500), displayName: s.o.Definitions.Current().Called, out: events.EventPage{Events: []events.Event{}}}
	release, err := s.acquireLongPoll(who, clampLongPoll(req.Wait))
	if err != nil {
		return nil, err
	}
	defer release()
	if last := r.pos.lastReadSeq(); last > 0 {
		_, err = s.o.Journal.At(ctx, last)
	}
	if err == nil {
		p := streamScan{js: s.engineJS, stream: events.StreamLog, filter: events.LogSubject(record.Run, line.ID), after: r.pos.lastReadSeq(), limit: r.limit, wait: clampLongPoll(req.Wait)}
		if r.pos.event > 0 {
			p.after-- // reread the partly delivered record to get its remaining events
		}
		_, _, err = p.run(ctx, func(m jetstream.Msg, seq uint64) (bool, error) { return r.addRecord(seq, m.Data()) })
	}
	if errors.Is(err, errNeedAuditLog) || errors.Is(err, journal.ErrNotFound) || errors.Is(err, journal.ErrLost) {
		err = s.readArchivedEvents(ctx, line.ID, r)
	}
	if err != nil && !errors.Is(err, errPageFull) {
		return nil, err
	}
	r.out.Next = r.pos.cursor()
	return &r.out, nil
}

func (s *Service) readArchivedEvents(ctx context.Context, id string, r *runEventPager) error {
	list, err := s.loadRunRecords(ctx, id)
	if err != nil {
		return err
	}
	r.hasFullHistory = true
	for _, e := range list {
		if e.Seq < r.pos.seq {
			continue
		}
		if _, err := r.addRecord(e.Seq, e.Data); err != nil {
			return err
		}
	}
	return nil
}

// runEventPager builds a page of events from the records of a run.
type runEventPager struct {
	pos            eventPosition
	types          []string
	limit          int
	displayName    func(name string) string
	hasFullHistory bool // there are no older records to load
	size           int
	out            events.EventPage
}

// addRecord adds the matching events of a record to the page, and reports whether
// there were any.
func (r *runEventPager) addRecord(seq uint64, data []byte) (bool, error) {
	rec, err := record.Decode(data)
	if err != nil {
		return false, err
	}
	if r.pos.seq == 0 && rec.V > 1 && !r.hasFullHistory {
		return false, errNeedAuditLog
	}
	if r.pos.seq != seq {
		r.pos = eventPosition{seq: seq}
	}
	found := false
	for ; r.pos.event < len(rec.Events); r.pos.event++ {
		if !events.MatchTypes(r.types, rec.Events[r.pos.event].Type) {
			continue
		}
		e, _, err := rec.Told(r.pos.event, r.displayName)
		if err != nil {
			return found, err
		}
		if len(r.out.Events) == r.limit || len(r.out.Events) > 0 && r.size+len(e.Data) > maxPageBytes {
			return found, errPageFull
		}
		found, r.size = true, r.size+len(e.Data)
		r.out.Events = append(r.out.Events, e)
		r.out.Cursors = append(r.out.Cursors, eventPosition{seq, r.pos.event + 1}.cursor())
	}
	r.pos = eventPosition{seq: seq + 1}
	return found, nil
}
