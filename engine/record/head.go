package record

import (
	"bytes"
	"errors"
	"strconv"

	"github.com/penstock-cd/penstock/events"
)

// Head is the header of a record. It has enough information to index an idle
// aggregate without decoding its state.
type Head struct {
	Aggregate string
	ID        string
	V         int64
	Prev      string
	T         int64
	// Old is true if the record predates summaries, so Summary must be derived from the
	// state.
	Old bool
	Summary
	Catalog string // digest of the definitions that were active for the record
}

// Summary is the part of a state that startup and the aggregate index need. It is
// derived from the state and stored with it.
type Summary struct {
	// Due is the time at which the aggregate next needs a timer input, in Unix
	// milliseconds, or 0 if there is none.
	Due int64 `json:"due,omitempty"`
	// Busy is true if a new partition owner must load the aggregate's state, because it
	// has messages to send or attempts to monitor, or because others query all of it.
	Busy bool `json:"busy,omitempty"`

	// The following fields apply only to runs.

	Workflow string   `json:"wf,omitempty"`
	Status   string   `json:"s,omitempty"`  // running, waiting or done
	Outcome  string   `json:"o,omitempty"`  // set once the run is done
	Started  int64    `json:"t0,omitempty"` // Unix milliseconds
	Parent   string   `json:"up,omitempty"` // ID of the parent run
	Listen   []string `json:"l,omitempty"`  // event types that the run listens for
	Untold   bool     `json:"u,omitempty"`  // a notification was not delivered
	Review   string   `json:"g,omitempty"`  // review status of emergency overrides: ReviewWaits, ReviewLate, or "" if none is pending
}

// Values of Summary.Review.
const (
	ReviewWaits = "waits"
	ReviewLate  = "late" // the review deadline has passed
)

// DecodeHead decodes the header of a stored record. It ignores the rest, except for
// checking the last byte.
func DecodeHead(p []byte) (Head, error) {
	if len(p) == 0 || p[len(p)-1] != '}' {
		return Head{}, errors.New("record: unexpected end of data")
	}
	s := headScanner{remaining: p, ok: true}
	var h Head
	format := s.readHead(&h)
	if !s.ok {
		return decodeHeadSlow(p)
	}
	if format < 1 || format > FormatVersion {
		return Head{}, &FormatError{Aggregate: h.Aggregate, ID: h.ID, Format: int(format)}
	}
	return h, nil
}

// decodeHeadSlow decodes a header that does not have the exact layout that Encode
// writes.
func decodeHeadSlow(p []byte) (Head, error) {
	r, err := Decode(p)
	if err != nil {
		return Head{}, err
	}
	return r.Head(), nil
}

// Head returns the same header that DecodeHead returns for the stored record.
func (r *Record) Head() Head {
	h := Head{Aggregate: r.Aggregate, ID: r.ID, V: r.V, Prev: r.Prev, T: r.T, Old: r.Summary == nil, Catalog: r.Catalog}
	if r.Summary != nil {
		h.Summary = *r.Summary
	}
	return h
}

// headScanner is a fast parser for the JSON that Encode writes, with keys in field
// order. ok becomes false as soon as the input deviates from that layout.
type headScanner struct {
	remaining []byte
	ok        bool
}

// readHead reads the header into h and returns the record's format.
func (s *headScanner) readHead(h *Head) int64 {
	s.expect(`{"f":`)
	format := s.readInt()
	s.expect(`,"agg":`)
	h.Aggregate = intern(s.readString())
	s.expect(`,"id":`)
	h.ID = string(s.readString())
	s.expect(`,"v":`)
	h.V = s.readInt()
	if s.accept(`,"prev":`) {
		h.Prev = string(s.readString())
	}
	s.expect(`,"t":`)
	h.T = s.readInt()
	s.expect(`,"h":{`) // a record without a summary fails here and is decoded by decodeHeadSlow
	s.readSummary(&h.Summary)
	if s.accept(`,"cat":`) {
		h.Catalog = string(s.readString())
	}
	s.expect(`,"`) // a complete record always has more fields after the header
	return format
}

// readSummary reads the fields of a Summary.
func (s *headScanner) readSummary(h *Summary) {
	if s.acceptKey(`"due":`) {
		h.Due = s.readInt()
	}
	if s.acceptKey(`"busy":`) {
		s.expect("true")
		h.Busy = true
	}
	if s.acceptKey(`"wf":`) {
		h.Workflow = string(s.readString())
	}
	if s.acceptKey(`"s":`) {
		h.Status = intern(s.readString())
	}
	if s.acceptKey(`"o":`) {
		h.Outcome = intern(s.readString())
	}
	if s.acceptKey(`"t0":`) {
		h.Started = s.readInt()
	}
	if s.acceptKey(`"up":`) {
		h.Parent = string(s.readString())
	}
	if s.acceptKey(`"l":[`) {
		for more := true; more && s.ok; more = s.accept(",") {
			h.Listen = append(h.Listen, string(s.readString()))
		}
		s.expect("]")
	}
	if s.acceptKey(`"u":`) {
		s.expect("true")
		h.Untold = true
	}
	if s.acceptKey(`"g":`) {
		h.Review = intern(s.readString())
	}
	s.expect("}")
}

// acceptKey consumes an optional key and the comma before it, and reports whether
// the key was present.
func (s *headScanner) acceptKey(key string) bool {
	rest, _ := bytes.CutPrefix(s.remaining, []byte{','})
	rest, found := bytes.CutPrefix(rest, []byte(key))
	if found {
		s.remaining = rest
	}
	return found
}

func (s *headScanner) accept(text string) bool {
	if len(s.remaining) < len(text) || string(s.remaining[:len(text)]) != text {
		return false
	}
	s.remaining = s.remaining[len(text):]
	return true
}

func (s *headScanner) expect(text string) { s.ok = s.accept(text) && s.ok }

// readString reads a string that contains only unescaped printable ASCII.
func (s *headScanner) readString() []byte {
	s.expect(`"`)
	for i, c := range s.remaining {
		switch {
		case c == '"':
			text := s.remaining[:i]
			s.remaining = s.remaining[i+1:]
			return text
		case c < ' ', c == '\\', c >= 0x7f:
			s.ok = false
			return nil
		}
	}
	s.ok = false
	return nil
}

func (s *headScanner) readInt() int64 {
	i := 0
	for i < len(s.remaining) && (s.remaining[i] == '-' || s.remaining[i] >= '0' && s.remaining[i] <= '9') {
		i++
	}
	n, err := strconv.ParseInt(string(s.remaining[:i]), 10, 64)
	s.ok = s.ok && err == nil
	s.remaining = s.remaining[i:]
	return n
}

// internedStrings are the strings that occur in many headers.
var internedStrings = []string{Run, Environment, Event, Key, Schedule, "running", "waiting", "done", events.Succeeded, events.Failed, events.TimedOut,
	events.Cancelled, events.Rejected, events.Expired, events.Superseded, ReviewWaits, ReviewLate}

// intern converts text to a string, without allocating if it is one of
// internedStrings.
func intern(text []byte) string {
	for _, w := range internedStrings {
		if string(text) == w {
			return w
		}
	}
	return string(text)
}
