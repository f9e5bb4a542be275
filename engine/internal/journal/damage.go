package journal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// If a stream's files are damaged but their index is intact, the server notices only
// when it reads the message. A consumer then stalls at that message or silently skips
// it, and a request for the message returns "not found". A last-per-subject read
// therefore counts the expected subjects and reports the missing ones. A sequential
// read detects a missing end; an earlier gap shows up in the records' versions.

// skipDamaged checks whether the reader is idle because the server cannot read the next
// message. If so, it delivers a damaged entry and advances the reader past it.
func (r *reader) skipDamaged(ctx context.Context) error {
	next := max(r.next, 1)
	s, err := r.l.t.Stream(ctx, r.stream)
	if err != nil {
		return fmt.Errorf("read stream %s: %w", r.stream, err)
	}
	last := s.CachedInfo().State.LastSeq
	if next > last {
		return nil
	}
	if readable, err := r.readable(ctx, next); err != nil || readable {
		return err // if the message is readable, it is merely still in transit
	}
	if state, err := r.l.querySubjects(ctx, r.stream, r.filter(), 0); err != nil || len(state.Subjects) == 0 {
		return err
	}
	// Search for the boundary: a lookup finds nothing from any sequence up to the damaged
	// one, and succeeds after it.
	low, high := next, last+1
	for step := uint64(1); low+step <= last; step *= 2 {
		found, err := r.readable(ctx, low+step)
		if err != nil {
			return err
		}
		if found {
			high = low + step
			break
		}
		low += step
	}
	for low+1 < high {
		middle := low + (high-low)/2
		found, err := r.readable(ctx, middle)
		if err != nil {
			return err
		}
		if found {
			high = middle
		} else {
			low = middle
		}
	}
	if err := r.fn(Entry{Seq: high - 1, Damaged: true}); err != nil {
		if errors.Is(err, errStopReading) {
			return err
		}
		return permanentError{err}
	}
	r.next = high
	return fmt.Errorf("read stream %s: unreadable message at or before sequence %d", r.stream, high-1)
}

// readable reports whether the server can return the first matching message at or after
// seq.
func (r *reader) readable(ctx context.Context, seq uint64) (bool, error) {
	reqCtx, cancel := withRequestTimeout(ctx)
	defer cancel()
	_, err := r.l.getMessage(reqCtx, r.stream, r.filter(), map[string]any{"seq": seq, "next_by_subj": r.filter()})
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// filter returns the subject filter of a reader that has at most one.
func (r *reader) filter() string {
	if len(r.filters) == 0 {
		return ">"
	}
	return r.filters[0]
}

// MendCheckpoints replaces each unreadable checkpoint with instead, and returns the
// affected partitions. The server does not allow overwriting an unreadable message, so
// all checkpoints are rewritten. No other writer may store checkpoints meanwhile.
func (l *Log) MendCheckpoints(ctx context.Context, js jetstream.JetStream, instead []byte) (vps []int, err error) {
	all, err := l.LoadCheckpoints(ctx)
	if err != nil {
		return nil, err
	}
	for vp, data := range all {
		if len(data) == 0 {
			all[vp] = instead
			vps = append(vps, vp)
		}
	}
	if len(vps) == 0 {
		return nil, nil
	}
	reqCtx, cancel := withRequestTimeout(ctx)
	defer cancel()
	s, err := js.Stream(reqCtx, events.StreamCkpt)
	if err == nil {
		err = s.Purge(reqCtx)
	}
	if err != nil {
		return nil, fmt.Errorf("stream %s: delete unreadable messages: %w", events.StreamCkpt, err)
	}
	l.forgetCheckpoints(slices.Collect(maps.Keys(all)))
	return vps, l.Checkpoint(ctx, all)
}

// streamState is a stream's state as reported by the server.
type streamState struct {
	LastSeq     uint64            `json:"last_seq"`
	NumSubjects uint64            `json:"num_subjects"`
	Subjects    map[string]uint64 `json:"subjects"` // subjects that match the requested filter
	Lost        *struct {
		Bytes uint64 `json:"bytes"`
	} `json:"lost"` // data that the server truncated at startup
}

// Damaged reports whether the server found damaged files in LOG and truncated each at
// the damage. Records may then be missing between files, with no later record to reveal
// it.
func Damaged(ctx context.Context, js jetstream.JetStream) (bool, error) {
	now, err := (&Log{t: On(js)}).querySubjects(ctx, events.StreamLog, probeLog, 0)
	return now.Lost != nil, err
}

// querySubjects returns the stream state with one page of the subjects that match
// filter, starting at offset.
func (l *Log) querySubjects(ctx context.Context, stream, filter string, offset int) (streamState, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	body, err := json.Marshal(map[string]any{"subjects_filter": filter, "offset": offset})
	if err != nil {
		return streamState{}, err
	}
	answer, err := l.t.API(ctx, "STREAM.INFO."+stream, body)
	if err != nil {
		return streamState{}, fmt.Errorf("stream %s: get info for %s: %w", stream, filter, err)
	}
	var got struct {
		Error *rejectionError `json:"error"`
		State streamState     `json:"state"`
	}
	if err := json.Unmarshal(answer, &got); err != nil {
		return streamState{}, fmt.Errorf("stream %s: get info for %s: invalid response: %w", stream, filter, err)
	}
	if got.Error != nil {
		got.Error.stream = stream
		return streamState{}, fmt.Errorf("get stream info for %s: %w", filter, got.Error)
	}
	return got.State, nil
}

// countSubjects counts the subjects that match filters, which must not overlap.
func (l *Log) countSubjects(ctx context.Context, filters []string) (n uint64, err error) {
	if slices.Equal(filters, []string{AllRecords}) { // avoids listing every subject
		now, err := l.querySubjects(ctx, events.StreamLog, "penstock.own.>", 0)
		return now.recordSubjects(), err
	}
	if len(filters) > maxFilterQueries {
		now, err := l.querySubjects(ctx, events.StreamLog, probeLog, 0)
		if err != nil {
			return 0, err
		}
		if now.NumSubjects <= maxFullListSubjects {
			return l.countFromFullList(ctx, filters)
		}
	}
	err = l.forEachSubjectPage(ctx, events.StreamLog, filters, func(page map[string]uint64) error {
		n += uint64(len(page))
		return nil
	})
	return n, err
}

// forEachSubjectPage calls fn with each page of subjects that match filters. An error
// from fn stops the iteration and is returned.
func (l *Log) forEachSubjectPage(ctx context.Context, stream string, filters []string, fn func(page map[string]uint64) error) error {
	for _, f := range filters {
		for offset := 0; ; {
			page, err := l.querySubjects(ctx, stream, f, offset)
			if err == nil {
				err = fn(page.Subjects)
			}
			if err != nil {
				return err
			}
			if offset += len(page.Subjects); len(page.Subjects) < subjectPageSize {
				break
			}
		}
	}
	return nil
}

// recordSubjects returns a lower bound on the number of subjects with records. The
// server counts all subjects before it lists the owner records, and more owner records
// may be stored in between.
func (s streamState) recordSubjects() uint64 {
	return s.NumSubjects - min(s.NumSubjects, uint64(len(s.Subjects)))
}

// countFromFullList counts matching subjects by listing all of them, which takes a
// single request if the stream has few.
func (l *Log) countFromFullList(ctx context.Context, filters []string) (n uint64, err error) {
	list, err := l.querySubjects(ctx, events.StreamLog, AllRecords, 0)
	matches := subjectMatcher(filters)
	for subject := range list.Subjects {
		if matches(subject) {
			n++
		}
	}
	return n, err
}

// subjectMatcher returns a function that reports whether a subject matches any of
// filters. It is optimized for many filters that are mostly prefixes.
func subjectMatcher(filters []string) func(subject string) bool {
	prefixes, others := map[string]bool{}, []string{}
	for _, f := range filters {
		if prefix, all := strings.CutSuffix(f, ">"); all && !strings.Contains(prefix, "*") {
			prefixes[prefix] = true
		} else {
			others = append(others, f)
		}
	}
	return func(subject string) bool {
		for i := range subject {
			if subject[i] == '.' && prefixes[subject[:i+1]] {
				return true
			}
		}
		return slices.ContainsFunc(others, func(f string) bool { return events.MatchSubject(f, subject) })
	}
}

const (
	maxFullListSubjects = 10_000
	subjectPageSize     = 100_000 // the most subjects the server returns per request
)

// readMissed reports the subjects whose last message was not delivered because it is
// unreadable. It also delivers all the others, since the server may have skipped one
// when a fetch expired. It rereads everything, which is acceptable because it is rarely
// needed.
func (l *Log) readMissed(ctx context.Context, stream string, filters []string, fn func(Entry) error) error {
	expected, err := l.countSubjects(ctx, filters)
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	rereader := &reader{l: l, stream: stream, filters: filters, lastPerSubject: true, expected: expected, fn: func(e Entry) error {
		seen[e.Subject] = true
		return fn(e) // deliver every entry, since any of them may have been skipped by the first read
	}}
	if err := rereader.readLastPerSubject(ctx); err != nil {
		return err
	}
	return l.forEachSubjectPage(ctx, stream, filters, func(page map[string]uint64) error {
		for _, subject := range slices.Sorted(maps.Keys(page)) {
			if seen[subject] {
				continue
			}
			if err := l.deliverLast(ctx, stream, subject, fn); err != nil {
				return err
			}
		}
		return nil
	})
}

// deliverLast calls fn with the last message of a subject, which may be damaged. It
// does nothing if the subject has no messages.
func (l *Log) deliverLast(ctx context.Context, stream, subject string, fn func(Entry) error) error {
	e, err := l.lastMessage(ctx, stream, subject)
	if !errors.Is(err, ErrNotFound) {
		if err != nil {
			return err
		}
		return fn(e)
	}
	if state, err := l.querySubjects(ctx, stream, subject, 0); err != nil || len(state.Subjects) == 0 {
		return err
	}
	reqCtx, cancel := withRequestTimeout(ctx)
	defer cancel()
	r := &reader{l: l, stream: stream, filters: []string{subject}, lastPerSubject: true}
	cons, err := r.createConsumer(reqCtx)
	if err != nil {
		return err
	}
	defer r.deleteConsumer(cons)
	return fn(Entry{Seq: cons.CachedInfo().Delivered.Stream + 1, Subject: subject, Damaged: true})
}

// addMissedCheckpoints reads the checkpoints that the consumer did not deliver, one by
// one, and adds them to all. An unreadable checkpoint is added as an empty value, to
// distinguish it from one that does not exist.
func (l *Log) addMissedCheckpoints(ctx context.Context, all map[int][]byte) error {
	state, err := l.querySubjects(ctx, events.StreamCkpt, ckptFilter, 0)
	for subject := range state.Subjects {
		vp, probe, err := parseCheckpointSubject(subject)
		if err != nil || probe || all[vp] != nil {
			continue
		}
		e, err := l.lastMessage(ctx, events.StreamCkpt, subject)
		switch {
		case err == nil:
			all[vp] = e.Data
		case errors.Is(err, ErrNotFound):
			all[vp] = []byte{}
		default:
			return err
		}
	}
	return err
}
