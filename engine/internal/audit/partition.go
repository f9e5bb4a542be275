package audit

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// keepTerminal is how long LOG is guaranteed to keep the last record of an ended
// aggregate. One that disappears sooner was lost. The janitor, which uses another
// clock, keeps it a day longer.
const keepTerminal = 29 * 24 * time.Hour

// Verifier replays all decisions and compares LOG with the audit log.
type Verifier struct {
	Log         verifierLog
	Store       Store
	Definitions Catalogs
	Pace        func(ctx context.Context) error // called between records to throttle; may be nil
	Now         func() time.Time                // time.Now when nil
}

// verifierLog is the part of journal.Journal that a Verifier uses.
type verifierLog interface {
	Select(ctx context.Context, filter string, seq uint64, fn func(journal.Entry) error) error
}

// problem is a verification finding in a partition.
type problem struct {
	seq   uint64 // sequence of the record in LOG
	at    uint64 // sequence of the audit log message; 0 if the record is only in LOG
	fatal bool   // the record was definitely lost or changed
	text  string
	lost  *Affected
}

// partitionCheck is the state of one partition's verification.
type partitionCheck struct {
	*pass
	vp       int
	report   *Report
	log      map[uint64][16]byte
	spans    map[string]span
	replayed map[string]replayState
	differ   map[uint64]problem // records that differ in LOG
	found    []problem
	epoch    *Epoch // the partition's newest epoch
	epochAt  uint64
	unread   error // error reading definitions; does not imply a bad record
}

// span is the range of an aggregate's versions in LOG.
type span struct {
	first, last, count int64
	damaged            bool // some records are unreadable
}

// Partition verifies a partition. It replays every record in LOG, and in the audit log
// from since onward, and checks that the two agree and that no records are missing at
// the end or in between. Problems that precede an epoch are reported separately, in
// Report.Known.
//
// It uses a few bytes of memory for each of the partition's records in LOG, plus an
// entry per aggregate and the states of those that have not ended.
func (v *Verifier) Partition(ctx context.Context, vp int, since time.Time) (*Report, error) {
	s := newPass(v, []int{vp}, since)
	err := s.run(ctx)
	return s.parts[vp].report, err
}

// filter matches the partition's records in LOG.
func (p *partitionCheck) filter() string { return logPrefix + strconv.Itoa(p.vp) + ".>" }

// addLogRecord handles a record from LOG. It replays records that are older than the
// part of the audit log being read.
func (p *partitionCheck) addLogRecord(ctx context.Context, key string, e journal.Entry) {
	p.span(key, e)
	if e.Seq < p.from {
		p.replay(ctx, key, e, 0)
		return
	}
	hash := sha256.Sum256(e.Data)
	p.log[e.Seq] = [16]byte(hash[:16])
}

// span extends the range of versions that LOG is known to hold for an aggregate.
func (p *partitionCheck) span(key string, e journal.Entry) {
	s := p.spans[key]
	s.add(e)
	p.spans[key] = s
}

func (s *span) add(e journal.Entry) {
	if e.Damaged {
		s.damaged = true
		return
	}
	if h, err := record.DecodeHead(e.Data); err == nil {
		if s.count == 0 {
			s.first = h.V
		}
		s.last = h.V
	}
	s.count++
}

// addAuditMessage replays the records of an audit log message and compares them with
// LOG.
func (p *partitionCheck) addAuditMessage(ctx context.Context, m *Message) error {
	p.report.Messages++
	for _, e := range m.Entries() {
		if e.Key == "" || e.Seq > p.pos {
			continue
		}
		hash := sha256.Sum256(e.Data)
		if there, ok := p.log[e.Seq]; ok && !bytes.Equal(there[:], hash[:16]) {
			p.differ[e.Seq] = problem{seq: e.Seq, at: m.Seq(), fatal: true,
				text: fmt.Sprintf("%s: the record at sequence %d was changed after it was stored", displayName(e.Key), e.Seq)}
		} else if ok {
			delete(p.log, e.Seq)
		}
		p.replay(ctx, e.Key, journal.Entry{Subject: e.Subject(), Seq: e.Seq, Time: m.Time, Data: e.Data}, m.Seq())
		if err := p.pace(ctx); err != nil {
			return err
		}
	}
	return nil
}

// applyLoss discards the replay state of records that LOG lost, because no later
// record follows from them. It also reports a fatal problem until an epoch starts,
// because the engine that found the loss may not have owned the partition.
func (p *partitionCheck) applyLoss(l *Loss, at uint64) {
	if slices.Contains(l.Partitions, p.vp) {
		p.found = append(p.found, problem{seq: l.From, at: at, fatal: true,
			text: fmt.Sprintf("partition %d: the store lost its newest records, starting at sequence %d (audit log message %d)", p.vp, l.From, at)})
	}
	for seq := range p.differ {
		if seq >= l.From {
			delete(p.differ, seq)
		}
	}
	for key, f := range p.replayed {
		if f.seq >= l.From && f.at > 0 {
			p.replayed[key] = replayState{excused: "the loss of records starting at sequence " + strconv.FormatUint(l.From, 10), lost: true}
		}
	}
}

// applyEpoch lets aggregates continue from their surviving records after an epoch.
func (p *partitionCheck) applyEpoch(m *Message) {
	p.epoch, p.epochAt = m.Epoch, m.Seq()
	why := fmt.Sprintf("the epoch that %s started at %s: %s", m.Epoch.By, time.UnixMilli(m.Epoch.Time).UTC().Format(time.RFC3339), m.Epoch.Reason)
	p.excuseAll(why)
	p.report.Known = append(p.report.Known, fmt.Sprintf("partition %d was stopped (%s) and resumed after %s", p.vp, m.Epoch.Stopped, why))
}

// excuseAll accepts the next record of every aggregate, even if it is not consecutive.
func (p *partitionCheck) excuseAll(why string) {
	for key, f := range p.replayed {
		f.excused = why
		p.replayed[key] = f
	}
}

// replay replays the next record of an aggregate. at is the audit log message that
// contains it, or 0 for a record from LOG.
func (p *partitionCheck) replay(ctx context.Context, key string, e journal.Entry, at uint64) {
	before, known := p.replayed[key]
	if !known {
		p.tracked++
	}
	if before.ended {
		before.state, before.known = p.reload(ctx, before)
	}
	after, decisions, problems := replayRecord(before, e.Seq, e.Subject, e.Data, p.v.Definitions)
	after.at, after.time = at, e.Time
	if after.unread != nil && p.unread == nil {
		p.unread = fmt.Errorf("%s: %w", displayName(key), after.unread)
	}
	if after.ended {
		after.state = nil
	}
	p.replayed[key] = after
	p.report.Records++
	p.report.Decisions += decisions
	if after.otherCore {
		p.report.OtherCore++
	}
	for _, pr := range problems {
		pr.seq, pr.at, pr.text = e.Seq, at, displayName(key)+": "+pr.text
		if before.excused != "" {
			p.report.Known = append(p.report.Known, fmt.Sprintf("%s, after %s", pr.text, before.excused))
			continue
		}
		p.found = append(p.found, pr)
	}
}

// reload rereads the state of an ended aggregate that has a new record.
func (p *partitionCheck) reload(ctx context.Context, f replayState) (state any, known bool) {
	take := func(seq uint64, data []byte) {
		if r, err := record.Decode(data); err == nil && seq == f.seq {
			if s, err := env.Load(r.Aggregate, r.State); err == nil {
				state, known = s, true
			}
		}
	}
	if f.at == 0 {
		_ = p.v.Log.Select(ctx, p.filter(), f.seq, func(e journal.Entry) error { take(e.Seq, e.Data); return ErrEnough })
		return state, known
	}
	_ = p.v.Store.Read(ctx, Query{From: f.at}, func(raw Raw) error {
		if m, err := decode(raw); err == nil {
			for _, e := range m.Entries() {
				if e.Seq == f.seq {
					take(e.Seq, e.Data)
				}
			}
		}
		return ErrEnough
	})
	return state, known
}

// compare reports records that are in only one of LOG and the audit log, or that
// differ.
func (p *partitionCheck) compare(ctx context.Context) error {
	for _, pr := range p.differ {
		delete(p.log, pr.seq)
		p.found = append(p.found, pr)
	}
	for seq := range p.log {
		p.found = append(p.found, problem{seq: seq, fatal: true, text: fmt.Sprintf("partition %d: the record at sequence %d is not in the audit log", p.vp, seq)})
	}
	now := time.Now
	if p.v.Now != nil {
		now = p.v.Now
	}
	for key, f := range p.replayed {
		p.report.Aggregates++
		if f.lost || f.newer {
			continue
		}
		removable := f.ended && now().Sub(f.time) >= keepTerminal
		s := p.spans[key]
		for range 3 {
			if s.damaged || s.describeMissing(f.v, removable) == "" {
				break
			}
			// Check LOG again, because the janitor may have removed records while they were
			// being read.
			var err error
			if s, err = p.spanOf(ctx, key); err != nil {
				return err
			}
		}
		if text := s.describeMissing(f.v, removable); text != "" {
			agg, id := parseKey(key)
			p.found = append(p.found, problem{seq: f.seq, at: f.at, fatal: true, text: displayName(key) + ": " + text,
				lost: &Affected{Aggregate: agg, ID: id, Had: f.v, Has: s.last}})
		}
	}
	return nil
}

// describeMissing describes the records of an aggregate that are missing from LOG,
// given that the audit log has version v. It returns "" if none are missing.
// removable means that all of the aggregate's records may have expired.
func (s span) describeMissing(v int64, removable bool) string {
	switch {
	case s.count == 0 && removable:
	case s.last < v:
		return fmt.Sprintf("the audit log has version %d, but the newest version in the store is %d: records were lost", v, s.last)
	case s.count != s.last-s.first+1:
		return fmt.Sprintf("between versions %d and %d, the store has only %d records: some records were lost", s.first, s.last, s.count)
	}
	return ""
}

// spanOf rereads an aggregate's span from LOG.
func (p *partitionCheck) spanOf(ctx context.Context, key string) (s span, err error) {
	err = p.v.Log.Select(ctx, strings.TrimSuffix(p.filter(), ">")+key, 1, func(e journal.Entry) error {
		s.add(e)
		return nil
	})
	return s, err
}

// conclude divides the problems into unresolved ones and those that an operator
// acknowledged by starting an epoch.
func (p *partitionCheck) conclude() {
	slices.SortFunc(p.found, func(a, b problem) int { return cmp.Or(cmp.Compare(a.seq, b.seq), strings.Compare(a.text, b.text)) })
	for _, pr := range p.found {
		if p.epoch != nil && (pr.at > 0 && pr.at < p.epochAt || pr.at == 0 && pr.seq <= p.epoch.Last) {
			p.report.Known = append(p.report.Known, pr.text)
			continue
		}
		if pr.fatal && p.report.firstFatal == "" {
			p.report.firstFatal = pr.text
		}
		if pr.lost != nil {
			p.report.Lost = append(p.report.Lost, *pr.lost)
		}
		p.report.problem("%s", pr.text)
	}
	p.report.end()
}

// Broken returns the first problem that requires stopping the partition, or nil.
func (r *Report) Broken() error {
	if r.firstFatal == "" {
		return nil
	}
	return fmt.Errorf("%s", r.firstFatal)
}

// displayName formats a key for messages, such as "run k3f9".
func displayName(key string) string {
	agg, id := parseKey(key)
	return agg + " " + id
}

// parseKey returns the aggregate type and ID in a key.
func parseKey(key string) (agg, id string) {
	agg, token, _ := strings.Cut(key, ".")
	id, err := events.Untoken(token)
	if err != nil {
		id = token
	}
	return agg, id
}
