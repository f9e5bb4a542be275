// Package record defines Penstock's durable storage format. A record is one
// transition of one aggregate.
//
// An aggregate is an entity with its own lifecycle and log subject, such as a run,
// an environment or an incoming event. Its records have the versions 1..n without
// gaps. Each holds the input, the response, the evaluated rules with their inputs,
// the emitted events, the tasks to publish and the new state. One message is
// therefore a whole transition, and the newest one is all that is needed to
// continue. Prev is the hash of the previous record, which reveals gaps, changes and
// a lost tail.
//
// Records are stored as JSON. Fields may be added, but are never renamed or given a
// different meaning. A reader that finds a record whose Format is higher than
// FormatVersion must stop rather than skip it.
package record

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/wire"
)

// FormatVersion is the data format that this code writes, and the newest that it
// reads. The store, backups and evidence archives carry the same number. Since
// format 2, each environment stores its own deployment history.
const FormatVersion = 2

// Aggregate types.
const (
	Run         = "run"
	Environment = "env"
	Event       = "event"
	Key         = "key"
	Schedule    = "schedule"
	Page        = "page"   // older deployments of an environment
	Marks       = "marks"  // the bad-artifact marks on one digest
	Author      = "author" // the identification of one commit address or account
)

// Record is the stored form of one transition.
type Record struct {
	Format    int             `json:"f"`
	Aggregate string          `json:"agg"`
	ID        string          `json:"id"`
	V         int64           `json:"v"`
	Prev      string          `json:"prev,omitempty"` // Hash of version V-1; empty for 1
	T         int64           `json:"t"`              // logical time in Unix milliseconds
	Summary   *Summary        `json:"h,omitempty"`    // summary of State; the header ends here
	Catalog   string          `json:"cat,omitempty"`  // digest of the definitions that were active for this transition
	Engine    string          `json:"eng,omitempty"`  // the engine instance that wrote the record
	Core      int             `json:"core,omitempty"` // version of the core that produced the record (run.CoreVersion)
	In        Input           `json:"in"`
	Answer    Answer          `json:"ans"`
	Decisions []Decision      `json:"dec,omitempty"`
	Events    []Emitted       `json:"ev,omitempty"`
	Tasks     []*events.Task  `json:"tasks,omitempty"` // tasks to publish
	State     json.RawMessage `json:"state" wire:"compact"`
}

// Answer is the response to a record's input.
type Answer struct {
	Status string `json:"status"`
	Code   string `json:"code,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// Decision is one evaluation of a rule, with its inputs and result. Replaying it on
// the same inputs must give the same result.
type Decision struct {
	Rule   string `json:"rule"`            // location of the rule, such as "states.verify.gate.tests.require"
	Source string `json:"src"`             // the expression
	Of     string `json:"of"`              // the owning definition, such as "Workflow/checkout-release" or "Environment/production"
	Inputs Values `json:"in,omitempty"`    // exactly the values that the expression reads
	Value  any    `json:"value,omitempty"` // nil when Error is set
	Error  string `json:"error,omitempty"`
}

// Emitted is an event as the core emits it. The relay adds the envelope. Its ID and
// source are derived from the record, so publishing it again produces a duplicate.
type Emitted struct {
	Type string           `json:"type"`
	Data events.Happening `json:"data"`
}

// Send is a message from one aggregate to another. It stays in the sender's state
// until the sender receives the response as an input.
type Send struct {
	To    string `json:"to"` // aggregate type of the recipient
	ID    string `json:"id"` // ID of the recipient
	Input Input  `json:"in"`
}

// AppendJSON appends the same bytes as json.Marshal, but faster.
func (r *Record) AppendJSON(b []byte) ([]byte, error)  { return wire.Append(b, r) }
func (a *Answer) AppendJSON(b []byte) ([]byte, error)  { return wire.Append(b, a) }
func (e *Emitted) AppendJSON(b []byte) ([]byte, error) { return wire.Append(b, e) }
func (in *Input) AppendJSON(b []byte) ([]byte, error)  { return wire.Append(b, in) }
func (a *Attempt) AppendJSON(b []byte) ([]byte, error) { return wire.Append(b, a) }
func (s *Summary) AppendJSON(b []byte) ([]byte, error) { return wire.Append(b, s) }

// Hash returns the hex SHA-256 of a stored record, which identifies it.
func Hash(stored []byte) string {
	h := sha256.Sum256(stored)
	return hex.EncodeToString(h[:])
}

// Encode returns the stored form of the record. State, the largest part, must
// already be JSON from its AppendJSON or json.Marshal, and is copied verbatim.
func (r *Record) Encode() ([]byte, error) {
	r.Format = FormatVersion
	return r.AppendJSON(make([]byte, 0, 1024+2*len(r.State)))
}

// Decode decodes a stored record.
func Decode(p []byte) (*Record, error) {
	var r Record
	if err := json.Unmarshal(p, &r); err != nil {
		return nil, fmt.Errorf("record: %w", err)
	}
	if r.Format < 1 || r.Format > FormatVersion {
		return nil, &FormatError{Aggregate: r.Aggregate, ID: r.ID, Format: r.Format}
	}
	return &r, nil
}

// FormatError reports a record in an unknown format. Its partition must stop,
// because this version cannot interpret the record safely.
type FormatError struct {
	Aggregate, ID string
	Format        int
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("the record of %s %s has data format %d, but this version of Penstock supports up to %d; upgrade Penstock", e.Aggregate, e.ID, e.Format, FormatVersion)
}

// Event returns the record's i-th event as a CloudEvent. Its ID is derived from the
// record, so publishing it again produces a duplicate.
func (r *Record) Event(i int) (events.Event, error) {
	e, _, err := r.Told(i, nil)
	return e, err
}

// Told is like Event, but maps environment names through displayName if that is not
// nil. It also returns the environment that the event concerns.
func (r *Record) Told(i int, displayName func(string) string) (e events.Event, environment string, err error) {
	h := &r.Events[i].Data
	if displayName != nil {
		h = new(*h)
		h.Environment, h.Environments = displayName(h.Environment), slices.Clone(h.Environments)
		for i, name := range h.Environments {
			h.Environments[i] = displayName(name)
		}
	}
	data, err := h.AppendJSON(make([]byte, 0, 512))
	return events.Event{ID: Derive(r.Aggregate, r.ID, r.V, i), Source: "/penstock/" + r.Aggregate + "/" + events.Token(r.ID),
		Type: r.Events[i].Type, Subject: r.ID, Time: time.UnixMilli(r.T), DataContentType: "application/json", Data: data}, h.Environment, err
}

// Derive returns a deterministic ID for parts: 16 lowercase base32 characters,
// excluding look-alikes.
//
// Part boundaries are significant, so ("ab", "c") and ("a", "bc") give different
// IDs.
func Derive(parts ...any) string {
	var room [256]byte
	b := room[:0]
	for _, p := range parts {
		switch x := p.(type) {
		case string:
			b = appendEscapedPart(b, x)
		case int:
			b = strconv.AppendInt(b, int64(x), 10)
		case int64:
			b = strconv.AppendInt(b, x, 10)
		default:
			b = appendEscapedPart(b, fmt.Sprint(p))
		}
		b = append(b, 0)
	}
	sum := sha256.Sum256(b)
	out := make([]byte, derivedIDLength)
	for i := range out {
		out[i] = derivedIDAlphabet[sum[i]&31]
	}
	return string(out)
}

// appendEscapedPart appends a part with the separator byte escaped.
func appendEscapedPart(b []byte, part string) []byte {
	for i := range len(part) {
		switch c := part[i]; c {
		case 0:
			b = append(b, 1, 2)
		case 1:
			b = append(b, 1, 1)
		default:
			b = append(b, c)
		}
	}
	return b
}

const (
	derivedIDLength   = 16
	derivedIDAlphabet = "0123456789abcdefghjkmnpqrstvwxyz"
)

// IsDerived reports whether s has the format of an ID from Derive.
func IsDerived(s string) bool {
	return len(s) == derivedIDLength && strings.Trim(s, derivedIDAlphabet) == ""
}
