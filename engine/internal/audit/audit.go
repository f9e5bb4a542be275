// Package audit maintains the audit log: a totally ordered history of everything
// stored in LOG, and of decisions that have no record there. LOG is compacted as runs
// end. The audit log is permanent, and is enough to prove what happened and in what
// order.
//
// # Contents
//
// The audit log contains everything in LOG: the records byte for byte with their
// sequences, and the owner records, which show which engine was allowed to write. It
// also contains notes (API denials, credentials created and revoked, definitions
// applied, administrator commands), epochs (who resumed a stopped partition, why, and
// what was lost) and losses (the tail of LOG was lost and its sequences are being
// reused).
//
// A message is a one-line JSON header followed by the records that it lists, one per
// line. Its subject is penstock.audit.<yyyymm>.<partition>. Notes use "api" in place
// of the partition, and epochs and losses use "epoch". The history of an aggregate can
// therefore be read from one partition's messages, starting at the time it began.
//
// # Guarantees
//
// The stream does not allow deletes or purges. Every append is conditional on the
// stream's last sequence, so two writers cannot interleave: a stale writer is
// rejected, reads the current position and continues from there. The position is kept
// only in the last message. So after a restart, or a write with an unknown outcome,
// every record of LOG appears exactly once and in order.
//
// A group of messages is stored as one atomic batch. If a power failure tears a batch,
// the next writer stores the missing part without duplicates.
//
// Messages are hash-chained: each contains the digest of the previous message and its
// contents. Any change, removal or reordering is detectable.
//
// The writer checks that the versions and hashes of an aggregate's records are
// consecutive. It does so only for recently seen aggregates; Watch slowly checks all
// of LOG. A mismatch is written to the audit log with the record and stops the
// partition.
//
// Each engine writes its own notes, in order, from a bounded queue. A change waits for
// space in the queue; denials that do not fit are counted and the count is noted. A
// clean shutdown loses no notes, and a kill loses those of the last second. A denial
// then leaves no trace, but a change is also recorded elsewhere: definitions and
// credentials store who created them and when, and commands to runs and environments
// are in LOG with their results before the caller gets a response.
package audit

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// FormatVersion is the message format that this code writes, and the newest that it
// reads.
const FormatVersion = 1

// Kinds of messages.
const (
	KindLog   = "log"   // records and owner records
	KindNote  = "api"   // actions that have no record
	KindEpoch = "epoch" // a stopped partition was resumed
	KindLoss  = "loss"  // the tail of LOG was lost
)

const (
	subjectPrefix = "penstock.audit."
	logPrefix     = "penstock.log."
	ownPrefix     = "penstock.own."
	notesToken    = "api"
	epochToken    = "epoch"
	noteFilter    = subjectPrefix + "*." + notesToken
	epochFilter   = subjectPrefix + "*." + epochToken
)

// Placeholder partition numbers for messages that belong to no partition.
const (
	noteVP  = -1
	epochVP = -2
)

// Header is the first line of a message.
type Header struct {
	Format int    `json:"f"`
	Kind   string `json:"kind"`
	Writer string `json:"w"` // name of the engine instance that wrote the message
	At     int64  `json:"t"` // milliseconds, by the writer's clock
	// Pos is the sequence of LOG up to which everything is in the audit log,
	// this message included.
	Pos uint64 `json:"pos"`
	// Open means that this message belongs to a group of messages, and that more of them
	// follow.
	Open bool   `json:"open,omitempty"`
	Prev string `json:"prev,omitempty"` // digest of the message before; empty for the first
	VP   int    `json:"vp"`             // partition; negative if the message belongs to none

	// For a group of records, the sequences From to To are spread over Parts messages.
	// Part is this message's number, starting at 1.
	From    uint64      `json:"from,omitempty"`
	To      uint64      `json:"to,omitempty"`
	Part    int         `json:"part,omitempty"`
	Parts   int         `json:"parts,omitempty"`
	Missing [][2]uint64 `json:"missing,omitempty"` // ranges of sequences that were not in LOG when it was read; set only in part 1
	Probes  [][2]uint64 `json:"probes,omitempty"`  // ranges of sequences that hold write probes instead of records; set only in part 1
	Breaks  []Break     `json:"breaks,omitempty"`
	Records []Stored    `json:"records,omitempty"`

	Notes []Note `json:"notes,omitempty"`
	Epoch *Epoch `json:"epoch,omitempty"`
	Loss  *Loss  `json:"loss,omitempty"`
}

// Stored describes where a record was in LOG. Key is the part of its subject after the
// partition, such as "run.k3f9"; it is empty for an owner record.
type Stored struct {
	Seq  uint64 `json:"s"`
	Time int64  `json:"t"` // milliseconds, when the server stored it
	Key  string `json:"k,omitempty"`
	Size int    `json:"n"` // bytes
}

// Break identifies a record whose version or hash does not follow from the previous
// record of its aggregate.
type Break struct {
	Seq uint64 `json:"s"`
	Why string `json:"why"`
}

// Note describes an action that has no record in LOG.
type Note struct {
	At     int64  `json:"t"`
	By     string `json:"by"`
	Kind   string `json:"kind,omitempty"` // kind of actor: user, admin, worker, engine
	Via    string `json:"via,omitempty"`
	Verb   string `json:"verb"`
	What   string `json:"what,omitempty"`
	Status string `json:"status"`
	Code   string `json:"code,omitempty"`
	Reason string `json:"reason,omitempty"`
	Count  int    `json:"count,omitempty"` // number of denials that did not fit in the queue
}

// Epoch records that a stopped partition was resumed.
type Epoch struct {
	Partition int    `json:"partition"`
	Stopped   string `json:"stopped"` // why the partition was stopped
	By        string `json:"by"`
	Reason    string `json:"reason"` // the reason that the user gave for resuming
	Time      int64  `json:"time"`
	// Last and Hash identify the partition's newest record at the time it resumed. The
	// remaining fields describe what is known to be missing.
	Last uint64 `json:"last"`
	Hash string `json:"hash,omitempty"`
	// Checkpoint is the sequence of the newest record that the partition's owner knew
	// of.
	Checkpoint     uint64     `json:"checkpoint,omitempty"`
	CheckpointHash string     `json:"checkpointHash,omitempty"`
	Lost           []Affected `json:"lost,omitempty"`
	More           int        `json:"more,omitempty"` // number of aggregates omitted from Lost
}

// Affected is an aggregate with missing records.
type Affected struct {
	Aggregate string `json:"agg"`
	ID        string `json:"id"`
	Had       int64  `json:"had"` // newest version that is in the audit log
	Has       int64  `json:"has"` // newest version in LOG; 0 for none
	Why       string `json:"why,omitempty"`
}

// Loss records that LOG's records from From to To are missing or differ from those in
// the audit log.
type Loss struct {
	From       uint64 `json:"from"`
	To         uint64 `json:"to"`
	Partitions []int  `json:"partitions"` // partitions that had records in the range
}

// errFormat means that a message has a format that this code does not know.
var errFormat = errors.New("unknown format")

// Message is a stored message with its decoded header.
type Message struct {
	Raw
	Header
	line []byte // the header as it is stored
	body []byte
}

// Seq is the message's sequence in the audit log.
func (m *Message) Seq() uint64 { return m.Raw.Seq }

// decode reads a message.
func decode(raw Raw) (*Message, error) {
	m := &Message{Raw: raw}
	m.line, m.body, _ = bytes.Cut(raw.Data, []byte("\n"))
	if err := json.Unmarshal(m.line, &m.Header); err != nil {
		return nil, fmt.Errorf("audit log message %d: %w", raw.Seq, err)
	}
	if m.Format < 1 || m.Format > FormatVersion {
		return nil, fmt.Errorf("audit log message %d has format %d, but this version of Penstock reads up to %d; use the newer version: %w", raw.Seq, m.Format, FormatVersion, errFormat)
	}
	size := 0
	for _, r := range m.Header.Records {
		if r.Size < 0 || size+r.Size+1 > len(m.body) {
			return nil, fmt.Errorf("audit log message %d was truncated or changed: its record sizes do not match its length", raw.Seq)
		}
		size += r.Size + 1
	}
	if size != len(m.body) {
		return nil, fmt.Errorf("audit log message %d contains more data than its header lists", raw.Seq)
	}
	return m, nil
}

// digest returns the hash that the next message stores in Prev.
func (m *Message) digest() string {
	d := newDigest(m.Prev, m.line)
	for _, e := range m.Entries() {
		d.record(sha256.Sum256(e.Data))
	}
	return d.sum()
}

// Entry is a record in the audit log.
type Entry struct {
	Stored
	VP   int
	Data []byte // as it was in LOG
}

// Subject returns the record's subject in LOG.
func (e Entry) Subject() string {
	if e.Key == "" {
		return events.OwnSubject(e.VP)
	}
	return logPrefix + strconv.Itoa(e.VP) + "." + e.Key
}

// Entries returns the records of a message in sequence order.
func (m *Message) Entries() []Entry {
	out := make([]Entry, 0, len(m.Header.Records))
	rest := m.body
	for _, r := range m.Header.Records {
		out = append(out, Entry{Stored: r, VP: m.VP, Data: rest[:r.Size:r.Size]})
		rest = rest[r.Size+1:]
	}
	return out
}

// digest chains messages. It covers the previous digest, the header and the record
// hashes, which the chain check computes anyway.
type digest struct{ buf []byte }

func newDigest(prev string, header []byte) *digest {
	h := sha256.Sum256(header)
	return &digest{append([]byte(prev), h[:]...)}
}

func (d *digest) record(hash [sha256.Size]byte) { d.buf = append(d.buf, hash[:]...) }

func (d *digest) sum() string {
	h := sha256.Sum256(d.buf)
	return hex.EncodeToString(h[:])
}

// parseLogSubject returns the partition and key from the subject of a record or owner
// record.
func parseLogSubject(subject string) (vp int, key string, err error) {
	if rest, own := strings.CutPrefix(subject, ownPrefix); own {
		vp, err = strconv.Atoi(rest)
	} else if rest, ok := strings.CutPrefix(subject, logPrefix); ok {
		number, name, _ := strings.Cut(rest, ".")
		key = name
		vp, err = strconv.Atoi(number)
	} else {
		err = errors.New("unrecognized subject")
	}
	if err != nil || vp < 0 || vp >= events.Partitions {
		return 0, "", fmt.Errorf("%s is neither a record nor an owner record", subject)
	}
	return vp, key, nil
}

// subject returns the subject for a partition's message at the given time.
func subject(vp int, at time.Time) string {
	token := strconv.Itoa(vp)
	switch vp {
	case noteVP:
		token = notesToken
	case epochVP:
		token = epochToken
	}
	return subjectPrefix + at.UTC().Format("200601") + "." + token
}

// filterOf matches all messages of a partition.
func filterOf(vp int) string { return subjectPrefix + "*." + strconv.Itoa(vp) }

// Raw is a message as it is stored.
type Raw struct {
	Seq     uint64
	Subject string
	Time    time.Time
	Data    []byte
}

// Out is an encoded message that is ready to be appended to the audit log.
type Out struct {
	Subject string
	Data    []byte
}

// ErrBehind means that the stream's last message is not the expected one.
var ErrBehind = errors.New("the audit log has newer messages")

// Store is the stream of the audit log.
type Store interface {
	// Last returns the newest message according to the stream's leader, or a Raw with
	// sequence 0 if there is none.
	Last(ctx context.Context) (Raw, error)
	// Append stores messages atomically if the stream's last sequence equals after, and
	// returns ErrBehind otherwise. After any other error, they may or may not be stored.
	Append(ctx context.Context, after uint64, msgs []Out) error
	// Read calls fn, in order, for each message that matches q, up to the last one that
	// existed when Read was called. An error from fn stops the read and is returned,
	// unless it is ErrEnough.
	Read(ctx context.Context, q Query, fn func(Raw) error) error
}

// ErrEnough is returned by a callback to stop reading early.
var ErrEnough = errors.New("stop reading")

// Query selects the messages to read. Set From or Since, not both.
type Query struct {
	Filters []string // empty matches all; filters must not overlap
	From    uint64
	Since   time.Time
}

// Scan calls fn with the messages of the audit log, in order. It does not verify the
// chain, so it costs little more than Read. An error from fn stops the scan and is
// returned, unless it is ErrEnough.
func Scan(ctx context.Context, s Store, q Query, fn func(*Message) error) error {
	return s.Read(ctx, q, func(raw Raw) error {
		m, err := decode(raw)
		if err != nil {
			return err
		}
		return fn(m)
	})
}

// Diary is like Scan, but reads only notes, epochs and losses.
func Diary(ctx context.Context, s Store, q Query, fn func(*Message) error) error {
	q.Filters = []string{noteFilter, epochFilter}
	return Scan(ctx, s, q, func(m *Message) error {
		if m.Kind == KindLog { // a group that holds no records also uses these subjects
			return nil
		}
		return fn(m)
	})
}
