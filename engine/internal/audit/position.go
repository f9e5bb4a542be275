package audit

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

// logPosition is the current end of the audit log.
type logPosition struct {
	seq    uint64 // sequence of the last message
	digest string // digest of the last message
	pos    uint64 // LOG sequence up to which the audit log is complete

	// have holds the LOG sequences after pos that a partially written group of messages
	// has already stored, and to is the highest of them.
	have map[uint64]bool
	to   uint64
}

// open reports whether the last group of messages was only partially written.
func (p *logPosition) open() bool { return len(p.have) > 0 }

// tailWindow is the number of messages initially read from the end of the audit log.
// It is at least the size of the largest group of messages.
const tailWindow = 512

// findPosition reads the position from the last message of the audit log. If the
// last group of messages was only partially written, it also reads that group's
// earlier messages.
func findPosition(ctx context.Context, s Store) (logPosition, error) {
	raw, err := s.Last(ctx)
	if err != nil || raw.Seq == 0 {
		return logPosition{}, err
	}
	last, err := decode(raw)
	if err != nil {
		return logPosition{}, err
	}
	p := logPosition{seq: last.Seq(), digest: last.digest(), pos: last.Pos}
	if !last.Open {
		return p, nil
	}
	for back := uint64(tailWindow); ; back *= 4 {
		t, err := tailOf(ctx, s, p, back)
		if err != nil {
			return p, err
		}
		if !t.begun && !t.whole { // read further back to find the start of the partially written group
			continue
		}
		p.have = map[uint64]bool{}
		for seq := range t.entries {
			if seq > p.pos {
				p.have[seq], p.to = true, max(p.to, seq)
			}
		}
		return p, nil
	}
}

// appendStandalone appends a message that is not part of a group, retrying if other
// writers interfere.
func appendStandalone(ctx context.Context, s Store, h Header, at time.Time) error {
	var sent []byte // last attempt, whose outcome is unknown
	var after uint64
	for wait := 5 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		p, err := findPosition(ctx, s)
		if err == nil && sent != nil {
			var there bool
			if there, err = isStored(ctx, s, after+1, sent); there {
				return nil
			}
		}
		if err == nil {
			h.Format, h.Pos, h.Open, h.Prev = FormatVersion, p.pos, p.open(), p.digest
			line, fault := json.Marshal(h)
			if fault != nil {
				return fault
			}
			sent, after = line, p.seq
			if err = s.Append(ctx, p.seq, []Out{{Subject: subject(h.VP, at), Data: line}}); err == nil {
				return nil
			}
		}
		if errors.Is(err, errFormat) {
			return err
		}
		if !repeat.Pause(ctx, wait+rand.N(wait)) {
			return fmt.Errorf("%w (%w)", ctx.Err(), err)
		}
	}
}

// isStored reports whether the message at seq equals sent.
func isStored(ctx context.Context, s Store, seq uint64, sent []byte) (same bool, err error) {
	err = s.Read(ctx, Query{From: seq}, func(raw Raw) error {
		same = raw.Seq == seq && bytes.Equal(raw.Data, sent)
		return ErrEnough
	})
	return same, err
}

// compareTail checks that the end of LOG still matches the audit log. It returns the
// loss, if any, and the partitions with changed records.
func compareTail(ctx context.Context, s Store, log Source, p logPosition) (loss *Loss, changed map[int]error, err error) {
	limit := max(p.pos, p.to)
	if limit == 0 {
		return nil, nil, nil
	}
	for back := uint64(tailWindow); ; back *= 4 {
		t, err := tailOf(ctx, s, p, back)
		if err != nil {
			return nil, nil, err
		}
		loss, changed, sure, err := t.compareWithLog(ctx, log, limit)
		if err != nil || sure || t.whole {
			return loss, changed, err
		}
	}
}

// tail is the end of the audit log: hashes and partitions by sequence in LOG.
type tail struct {
	entries map[uint64]tailEntry
	low     uint64 // lowest sequence
	whole   bool   // the tail covers the entire audit log
	begun   bool   // the tail includes the last message of a complete group
}

type tailEntry struct {
	hash [sha256.Size]byte
	vp   int
	key  string
}

// tailOf reads the end of the audit log, up to position p. back is the number of
// messages to read.
func tailOf(ctx context.Context, s Store, p logPosition, back uint64) (tail, error) {
	t := tail{entries: map[uint64]tailEntry{}, whole: p.seq <= back}
	err := Scan(ctx, s, Query{From: max(p.seq, back) - back + 1}, func(m *Message) error {
		t.begun = t.begun || !m.Open
		for _, e := range m.Entries() {
			t.entries[e.Seq] = tailEntry{hash: sha256.Sum256(e.Data), vp: e.VP, key: e.Key}
		}
		if m.Loss != nil {
			maps.DeleteFunc(t.entries, func(seq uint64, _ tailEntry) bool { return seq >= m.Loss.From })
		}
		return nil
	})
	for seq := range t.entries {
		if t.low == 0 || seq < t.low {
			t.low = seq
		}
	}
	return t, err
}

// compareWithLog compares the tail with LOG. sure reports that reading further back
// would not change the result.
func (t tail) compareWithLog(ctx context.Context, log Source, limit uint64) (loss *Loss, changed map[int]error, sure bool, err error) {
	if t.low == 0 {
		return nil, nil, false, nil
	}
	same, end := t.low-1, t.low-1
	var differ []uint64
	err = log.From(ctx, t.low, func(e journal.Entry) error {
		if e.Seq > limit {
			end = limit
			return ErrEnough
		}
		if e.Damaged {
			for seq := end + 1; seq <= e.Seq; seq++ {
				if _, known := t.entries[seq]; known {
					differ = append(differ, seq)
				}
			}
			end = e.Seq
			return nil
		}
		end = e.Seq
		was, known := t.entries[e.Seq]
		if vp, key, err := parseLogSubject(e.Subject); known && err == nil && vp == was.vp && key == was.key && sha256.Sum256(e.Data) == was.hash {
			same = e.Seq
		} else if known {
			differ = append(differ, e.Seq)
		}
		return nil
	})
	if errors.Is(err, ErrEnough) || errors.Is(err, journal.ErrLost) {
		err = nil
	}
	if err != nil {
		return nil, nil, false, err
	}
	lost := end < limit
	changed = map[int]error{}
	for _, seq := range differ {
		if seq > same {
			lost = true
			continue
		}
		changed[t.entries[seq].vp] = fmt.Errorf("the record at sequence %d was changed: it differs from its copy in the audit log", seq)
	}
	if !lost {
		return nil, changed, true, nil
	}
	loss = &Loss{From: same + 1, To: limit}
	for seq, e := range t.entries {
		if seq > same && e.key != "" {
			loss.Partitions = append(loss.Partitions, e.vp)
		}
	}
	slices.Sort(loss.Partitions)
	loss.Partitions = slices.Compact(loss.Partitions)
	return loss, changed, same >= t.low, nil
}

// Position returns the LOG sequence up to which the audit log is complete.
func Position(ctx context.Context, s Store) (uint64, error) {
	p, err := findPosition(ctx, s)
	return p.pos, err
}
