package audit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
)

// maxProblems limits the listed problems; the rest are only counted.
const maxProblems = 50

// Report is the result of a verification.
type Report struct {
	Messages   int
	Records    int
	Aggregates int
	Decisions  int      // rules evaluated again
	Problems   []string // unresolved problems
	Known      []string // confirmed problems, with who confirmed them and why
	OtherCore  int      // records from another core version that replay differently
	Lost       []Affected
	more       int
	firstFatal string
}

func (r *Report) problem(format string, args ...any) {
	if len(r.Problems) >= maxProblems {
		r.more++
		return
	}
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

// end appends the number of unlisted problems.
func (r *Report) end() {
	if r.more > 0 {
		r.Problems = append(r.Problems, fmt.Sprintf("and %d more problems", r.more))
	}
}

// VerifyLog checks the internal consistency of the whole audit log: messages are
// consecutive, each has the digest of its predecessor, and every LOG sequence appears
// exactly once or is declared missing.
func VerifyLog(ctx context.Context, s Store) (*Report, error) {
	r := &Report{}
	var before Message
	var digest string              // digest of the previous message; "" if unknown
	var seen []uint64              // LOG sequences seen since the previous message's position
	var missing, empty [][2]uint64 // sequences without a record; empty also includes probes
	err := s.Read(ctx, Query{}, func(raw Raw) error {
		m, err := decode(raw)
		if err != nil {
			r.problem("%v", err)
			before, digest = Message{Raw: raw, Header: before.Header}, ""
			r.Messages++
			return nil
		}
		r.Messages++
		if m.Seq() != before.Raw.Seq+1 {
			r.problem("message %d follows message %d: messages were removed", m.Seq(), before.Raw.Seq)
		}
		if m.Prev != digest && (digest != "" || before.Raw.Seq == 0) {
			r.problem("message %d does not match the hash of the previous message: one of them was changed", m.Seq())
		}
		if m.Pos < before.Pos && m.Loss == nil {
			r.problem("message %d moves backward from sequence %d to %d", m.Seq(), before.Pos, m.Pos)
		}
		missing = append(missing, m.Missing...)
		empty = append(append(empty, m.Missing...), m.Probes...)
		for _, e := range m.Header.Records {
			seen = append(seen, e.Seq)
			r.Records++
		}
		if l := m.Loss; l != nil {
			seen = slices.DeleteFunc(seen, func(seq uint64) bool { return seq >= l.From })
			missing, empty = nil, nil
			r.Known = append(r.Known, fmt.Sprintf("message %d: the store lost records from sequence %d to %d; they exist only in the audit log", m.Seq(), l.From, l.To))
			before.Pos = min(before.Pos, m.Pos)
		}
		if m.Pos > before.Pos {
			checkCoverage(r, m.Seq(), before.Pos+1, m.Pos, seen, empty)
			for _, gap := range missing {
				r.problem("message %d: records from sequence %d to %d were missing from the store when it was read", m.Seq(), gap[0], gap[1])
			}
			seen = slices.DeleteFunc(seen, func(seq uint64) bool { return seq <= m.Pos })
			missing, empty = nil, nil
		}
		before, digest = Message{Raw: Raw{Seq: m.Seq()}, Header: Header{Pos: m.Pos}}, m.digest()
		return nil
	})
	r.end()
	return r, err
}

// checkCoverage checks that every sequence in [from, to] was seen exactly once or had
// no record.
func checkCoverage(r *Report, message, from, to uint64, seen []uint64, missing [][2]uint64) {
	slices.Sort(seen)
	slices.SortFunc(missing, func(a, b [2]uint64) int { return cmp.Compare(a[0], b[0]) })
	next := from
	step := func(first, last uint64) {
		switch {
		case first < next:
			r.problem("message %d: the record at sequence %d appears twice", message, first)
		case first > next:
			r.problem("message %d: records from sequence %d to %d are missing", message, next, first-1)
		}
		next = max(next, last+1)
	}
	for _, seq := range seen {
		if seq > to {
			break
		}
		for len(missing) > 0 && missing[0][0] < seq {
			step(max(missing[0][0], next), missing[0][1])
			missing = missing[1:]
		}
		step(seq, seq)
	}
	for _, gap := range missing {
		step(max(gap[0], next), gap[1])
	}
	if next <= to {
		r.problem("message %d: records from sequence %d to %d are missing", message, next, to)
	}
}
