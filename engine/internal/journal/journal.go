// Package journal stores Penstock's record: every decision, in the order it was made.
// It rejects writes from an engine that no longer owns the partition.
//
// A record is opaque bytes on a subject of its partition. The journal knows nothing
// about runs or environments. It guarantees that:
//
//   - a record whose done callback got no error is stored, and is on disk if the server
//     syncs before it acknowledges;
//   - the records of a subject are stored in append order, and a record that was
//     appended while an earlier one was pending is not stored if that one fails;
//   - once another engine has stored an owner record for a partition, no record from
//     the previous owner is accepted (the fence);
//   - any error other than ErrUnknown means that nothing was stored.
//
// Open returns a journal on JetStream. OpenOn runs the same code on another Transport,
// such as the fake used in simulations and tests. Checkpoints have their own stream, so
// losing the tail of the log does not also lose the evidence of that loss.
//
// Publisher uses the same group commit for the engine's outgoing messages (tasks and
// notifications), in other streams and without a fence.
package journal

import (
	"context"
	"errors"
	"time"
)

// Errors returned by the journal. They are wrapped; use errors.Is. All except
// ErrUnknown mean that nothing was stored.
var (
	// ErrFenced means that another engine owns the partition, or that this journal never
	// did. Drop the partition. In a cluster the error may also match ErrUnknown, because a
	// deposed leader can reject a write that the current leader stores.
	ErrFenced = errors.New("not the owner of the partition")
	// ErrUnknown means that the record may have been stored, or may still be. Own the
	// partition again, which fences writes still in flight, then reload and compare.
	ErrUnknown = errors.New("the outcome is unknown")
	// ErrFull means that a stream or server limit was reached, or that the server is
	// temporarily not accepting writes. Retry later.
	ErrFull = errors.New("the stream is not accepting writes")
	// ErrUnavailable means that the stream is unreachable or has no leader. Retry later.
	ErrUnavailable = errors.New("the stream is unavailable")
	// ErrTooLarge means that the record exceeds the size limit. Do not retry.
	ErrTooLarge = errors.New("the record is too large")
	// ErrNotFound means that the subject has no record.
	ErrNotFound = errors.New("record not found")
	// ErrLost means that the stream ends before a sequence that was already read: its tail
	// was lost and sequences are being reused. The caller must stop.
	ErrLost = errors.New("the newest records were lost")
	// ErrClosed means that the journal or publisher is closed.
	ErrClosed = errors.New("closed")
)

// Entry is a stored record.
type Entry struct {
	Seq     uint64    // its sequence in the stream
	Subject string    //
	Data    []byte    // owned by the caller
	Time    time.Time // when the server stored it, by the server's clock
	// Damaged means that the server has a record here but cannot read it, so Data is
	// empty. In a sequential read, Subject is unknown and the entry may stand for several
	// records, the last of which has sequence Seq.
	Damaged bool
}

// AllRecords is the filter for the records of all partitions. A Log can count its
// matches without listing every subject.
const AllRecords = "penstock.log.>"

// Journal stores records and their checkpoints. It is safe for concurrent use.
type Journal interface {
	// Own stores owner as the owner record of each partition, and fences later appends
	// with it. The server rejects any records from previous owners that are not stored by
	// then, including this journal's own. Appends to the partitions fail while Own is
	// running and after it has failed. One call is one commit, regardless of the number of
	// partitions.
	Own(ctx context.Context, vps []int, owner []byte) error

	// Renew stores a new owner record for a partition, like Own, but only if the current
	// one has sequence expect. Otherwise it returns ErrFenced, so a replaced owner cannot
	// take the partition back.
	Renew(ctx context.Context, vp int, expect uint64, owner []byte) error

	// Disown clears the fences of the partitions. Later appends, and queued records that
	// have not been sent, fail with ErrFenced.
	Disown(vps []int)

	// Fence returns the sequence of the owner record that fences this journal's appends to
	// the partition, or false if it does not own the partition.
	Fence(vp int) (seq uint64, owned bool)

	// Interruptions counts lost connections to the server. A restarted server may have
	// lost the last writes that it acknowledged.
	Interruptions() uint64

	// Append queues a record for group commit and returns immediately. The caller must not
	// modify data afterward. done is called exactly once, never in the caller's goroutine,
	// with the record's sequence or an error. It must not block, but it may call Append. A
	// record uses the fence that its partition had when it was appended. If a record
	// fails, so do the records of the same subject that were appended after it and before
	// its done was called.
	Append(vp int, subject string, data []byte, done func(seq uint64, err error))

	// Last returns the last record of a subject, or ErrNotFound. It queries the stream's
	// leader, so it sees every acknowledged record.
	Last(ctx context.Context, subject string) (Entry, error)

	// At returns the record with the given sequence. It returns ErrNotFound if the record
	// was removed, and ErrLost if the stream ends before it.
	At(ctx context.Context, seq uint64) (Entry, error)

	// History returns all records of a subject, oldest first.
	History(ctx context.Context, subject string) ([]Entry, error)

	// LastPerSubject calls fn, in ascending sequence order, with the last record of each
	// subject that matches a filter. Filters may contain wildcards but must not overlap.
	// Records stored during the read may be delivered too; the last one delivered for a
	// subject wins. An error from fn stops the read and is returned.
	LastPerSubject(ctx context.Context, filters []string, fn func(Entry) error) error

	// From calls fn with every record and probe from sequence seq (0 and 1 both mean the
	// start) to the last one stored when From was called. It returns ErrLost if the stream
	// ends before seq-1.
	From(ctx context.Context, seq uint64, fn func(Entry) error) error

	// Select calls fn with the records whose subject matches filter (wildcards allowed),
	// from sequence seq to the last one stored when Select was called.
	Select(ctx context.Context, filter string, seq uint64, fn func(Entry) error) error

	// Tail is like From but keeps following the stream. It calls fn with every record from
	// seq on, once and in order, across reconnects and server restarts, until ctx is done
	// or fn fails, and returns that error. It also stops if the stream is deleted, and on
	// ErrLost.
	Tail(ctx context.Context, seq uint64, fn func(Entry) error) error

	// Checkpoint stores a checkpoint for each partition, replacing the previous one. A
	// previous owner cannot replace a checkpoint that the current owner has stored; only
	// those partitions fail, with ErrFenced.
	Checkpoint(ctx context.Context, data map[int][]byte) error

	// LoadCheckpoints returns the checkpoint of each partition that has one. An empty
	// value means that the checkpoint exists but is unreadable.
	LoadCheckpoints(ctx context.Context) (map[int][]byte, error)

	// Close sends queued records and waits for acknowledgments until ctx is done.
	// Remaining records fail with ErrUnknown if they were sent, and ErrClosed if not.
	Close(ctx context.Context) error
}

// Message is what a Publisher sends.
type Message struct {
	Subject string
	Header  map[string][]string // may be nil; must not be changed afterward
	Data    []byte              // must not be changed afterward
	// Done is called once, never in the caller's goroutine, with the
	// message's sequence or with an error. It must not block. It may be nil.
	Done func(seq uint64, err error)
}

// Publisher sends messages to one stream, grouped and pipelined. After
// ErrUnknown a message may be sent again: it is then stored once or twice.
type Publisher interface {
	// Publish queues messages and returns immediately. Messages are stored in queue order,
	// except that a rejected message that is published again comes later.
	Publish(msgs ...Message)
	// Close sends queued messages and waits for acknowledgments, like Journal.Close.
	Close(ctx context.Context) error
}
