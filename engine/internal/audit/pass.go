package audit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/events"
)

// pass reads LOG and the audit log once, for one partition or for many.
type pass struct {
	v          *Verifier
	since      time.Time
	pos        uint64 // LOG sequence up to which the audit log is complete
	from       uint64 // LOG sequence from which the audit log is read
	parts      map[int]*partitionCheck
	vps        []int // keys of parts
	maxTracked int   // limit on aggregates in memory; above it, some partitions wait for another pass
	tracked    int   // aggregates currently in memory
}

// maxTrackedAggregates limits the aggregates that a pass keeps in memory, to about 300
// MB.
const maxTrackedAggregates = 1 << 20

func newPass(v *Verifier, vps []int, since time.Time) *pass {
	s := &pass{v: v, since: since, parts: map[int]*partitionCheck{}, vps: vps, maxTracked: maxTrackedAggregates}
	for _, vp := range vps {
		s.parts[vp] = &partitionCheck{pass: s, vp: vp, report: &Report{}, log: map[uint64][16]byte{}, spans: map[string]span{},
			replayed: map[string]replayState{}, differ: map[uint64]problem{}}
	}
	return s
}

// All verifies every partition, as Partition does, and the audit log itself. It reads
// everything once, or a few times if there are too many aggregates for one pass.
func (v *Verifier) All(ctx context.Context) (*Report, error) {
	return v.all(ctx, maxTrackedAggregates)
}

func (v *Verifier) all(ctx context.Context, most int) (*Report, error) {
	sum, err := VerifyLog(ctx, v.Store)
	if err != nil {
		return sum, err
	}
	sum.Records = 0 // the partitions count the same records
	left := make([]int, events.Partitions)
	for vp := range left {
		left[vp] = vp
	}
	for len(left) > 0 {
		s := newPass(v, left, time.Time{})
		s.maxTracked = most
		if err := s.run(ctx); err != nil {
			return sum, err
		}
		for _, vp := range s.vps {
			sum.add(s.parts[vp].report)
		}
		left = left[len(s.vps):]
	}
	return sum, nil
}

// add merges the verification report of one partition into r.
func (r *Report) add(of *Report) {
	r.Records += of.Records
	r.Aggregates += of.Aggregates
	r.Decisions += of.Decisions
	r.OtherCore += of.OtherCore
	r.Problems = append(r.Problems, of.Problems...)
	r.Known = append(r.Known, of.Known...)
	r.Lost = append(r.Lost, of.Lost...)
}

func (s *pass) run(ctx context.Context) error {
	at, err := findPosition(ctx, s.v.Store)
	if err != nil {
		return err
	}
	s.pos = at.pos
	for _, read := range []func(context.Context) error{s.findStart, s.readLog, s.readAudit, s.readNewer} {
		if err := read(ctx); err != nil {
			return err
		}
	}
	for _, vp := range s.vps {
		p := s.parts[vp]
		if p.unread != nil {
			return p.unread
		}
		if err := p.compare(ctx); err != nil {
			return err
		}
		p.conclude()
	}
	return nil
}

// filter matches the records in LOG.
func (s *pass) filter() string {
	if len(s.vps) == 1 {
		return s.parts[s.vps[0]].filter()
	}
	return journal.AllRecords
}

// query selects the audit log messages for this pass. It may also match others.
func (s *pass) query() Query {
	if len(s.vps) == 1 {
		return Query{Filters: []string{filterOf(s.vps[0]), epochFilter}, Since: s.since}
	}
	return Query{Since: s.since}
}

// findStart determines the LOG sequence from which the audit log is read.
func (s *pass) findStart(ctx context.Context) error {
	if s.from = 1; s.since.IsZero() {
		return nil
	}
	s.from = s.pos + 1
	return Scan(ctx, s.v.Store, s.query(), func(m *Message) error {
		if m.Kind != KindLog {
			return nil
		}
		s.from = m.From
		return ErrEnough
	})
}

func (s *pass) pace(ctx context.Context) error {
	if s.v.Pace != nil {
		return s.v.Pace(ctx)
	}
	return ctx.Err()
}

// scanLog calls fn with the records of LOG, starting at a sequence.
func (s *pass) scanLog(ctx context.Context, from uint64, fn func(p *partitionCheck, key string, e journal.Entry) error) error {
	return s.v.Log.Select(ctx, s.filter(), from, func(e journal.Entry) error {
		if e.Damaged {
			s.damaged(e.Seq)
			return s.pace(ctx)
		}
		vp, key, err := parseLogSubject(e.Subject)
		if err != nil {
			return err
		}
		if p := s.parts[vp]; p != nil {
			if err := fn(p, key, e); err != nil {
				return err
			}
		}
		return s.pace(ctx)
	})
}

// damaged reports an unreadable record in LOG. Its partition is known only if the pass
// reads a single partition.
func (s *pass) damaged(seq uint64) {
	p, of := s.parts[s.vps[0]], ""
	if len(s.vps) == 1 {
		of = fmt.Sprintf("partition %d: ", p.vp)
	}
	p.found = append(p.found, problem{seq: seq, fatal: true, text: fmt.Sprintf("%scannot read a record at or before sequence %d: the store file is damaged", of, seq)})
}

// readLog reads LOG up to the position of the audit log.
func (s *pass) readLog(ctx context.Context) error {
	err := s.scanLog(ctx, 1, func(p *partitionCheck, key string, e journal.Entry) error {
		if e.Seq > s.pos {
			return ErrEnough
		}
		p.addLogRecord(ctx, key, e)
		return nil
	})
	if errors.Is(err, ErrEnough) {
		return nil
	}
	return err
}

// readAudit replays the messages of the audit log.
func (s *pass) readAudit(ctx context.Context) error {
	return s.v.Store.Read(ctx, s.query(), func(raw Raw) error {
		m, err := decode(raw)
		if err != nil {
			s.unreadable(raw, err)
			return nil
		}
		if m.Loss != nil {
			for _, p := range s.parts {
				p.applyLoss(m.Loss, raw.Seq)
			}
		}
		if m.Epoch != nil && s.parts[m.Epoch.Partition] != nil {
			s.parts[m.Epoch.Partition].applyEpoch(m)
		}
		if p := s.parts[m.VP]; p != nil {
			err = p.addAuditMessage(ctx, m)
			s.shedPartitions()
		}
		return err
	})
}

// unreadable reports an audit log message that cannot be decoded. It could belong to
// any partition, unless its subject identifies one.
func (s *pass) unreadable(raw Raw, err error) {
	grave := !errors.Is(err, errFormat)
	for i, vp := range s.vps {
		p, its := s.parts[vp], raw.Subject == subject(vp, raw.Time)
		if its || i == 0 {
			p.found = append(p.found, problem{at: raw.Seq, fatal: grave && its, text: err.Error()})
		}
		p.excuseAll(fmt.Sprintf("unreadable audit log message %d", raw.Seq))
	}
}

// shedPartitions defers half of the partitions to another pass when too many
// aggregates are in memory.
func (s *pass) shedPartitions() {
	if s.tracked <= s.maxTracked || len(s.vps) == 1 {
		return
	}
	half := (len(s.vps) + 1) / 2
	for _, vp := range s.vps[half:] {
		s.tracked -= len(s.parts[vp].replayed)
		delete(s.parts, vp)
	}
	s.vps = s.vps[:half]
}

// readNewer replays the records that are not in the audit log yet.
func (s *pass) readNewer(ctx context.Context) error {
	return s.scanLog(ctx, s.pos+1, func(p *partitionCheck, key string, e journal.Entry) error {
		p.span(key, e)
		p.replay(ctx, key, e, 0)
		return nil
	})
}
