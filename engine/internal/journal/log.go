package journal

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// Log is the journal on JetStream.
type Log struct {
	t      Transport
	c      *committer
	limit  int // maximum record size in bytes
	fences fences

	replicated bool // the log has several replicas, so reads can be stale

	ckptMu  chanMutex      // serializes Checkpoint, so that expected sequences stay valid
	ckptSeq map[int]uint64 // last known sequence of each partition's checkpoint
}

var _ Journal = (*Log)(nil)

// Open opens the journal in the account of js. The streams must exist
// (EnsureStreams). It owns no partition yet.
func Open(ctx context.Context, js jetstream.JetStream, opts Options) (*Log, error) {
	return OpenOn(ctx, On(js), opts)
}

// OpenOn is Open on another transport.
func OpenOn(ctx context.Context, t Transport, opts Options) (*Log, error) {
	opts = opts.withDefaults()
	lim, err := streamLimits(ctx, t, events.StreamLog)
	if err != nil {
		return nil, err
	}
	w, err := newSender(t, events.StreamLog, lim.replicas, opts.AckTimeout)
	if err != nil {
		return nil, err
	}
	l := &Log{
		t: t, limit: min(MaxRecord, lim.maxSize-headerRoom), replicated: lim.replicas > 1,
		c:      newCommitter(w, policyFor(opts.Sync, lim.replicas), opts),
		ckptMu: make(chanMutex, 1), ckptSeq: map[int]uint64{},
	}
	l.c.ordered = true
	l.c.check = l.fences.check
	l.c.splitFenced = l.splitFenced
	l.c.start()
	return l, nil
}

// chanMutex is a mutex that may be held across blocking calls. Waiters block on a
// channel, which a simulation can distinguish from a running goroutine.
type chanMutex chan struct{}

func (l chanMutex) lock()   { l <- struct{}{} }
func (l chanMutex) unlock() { <-l }

// fences holds the sequence of the owner record for each partition that the journal
// owns.
type fences struct {
	mu  sync.RWMutex
	seq [events.Partitions]uint64 // 0 if this journal does not own the partition
}

func (f *fences) get(vp int) uint64 {
	if vp < 0 || vp >= events.Partitions {
		return 0
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.seq[vp]
}

func (f *fences) set(vps []int, seq func(i int) uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, vp := range vps {
		f.seq[vp] = seq(i)
	}
}

// clearIfEqual clears the fence of vp if it is still seq.
func (f *fences) clearIfEqual(vp int, seq uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.seq[vp] == seq {
		f.seq[vp] = 0
	}
}

// check rejects a record whose fence is no longer current. The server would reject it
// too, along with the rest of its batch.
func (f *fences) check(r *record) error {
	if f.get(r.vp) != r.expect || r.expect == 0 {
		return fmt.Errorf("partition %d: %w", r.vp, ErrFenced)
	}
	return nil
}

var ownSubjects = func() (s [events.Partitions]string) {
	for vp := range s {
		s[vp] = events.OwnSubject(vp)
	}
	return s
}()

func checkPartitions(vps []int) error {
	for i, vp := range vps {
		if vp < 0 || vp >= events.Partitions {
			return fmt.Errorf("partition %d is out of range (0 to %d)", vp, events.Partitions-1)
		}
		if slices.Contains(vps[:i], vp) {
			return fmt.Errorf("partition %d is listed twice", vp)
		}
	}
	return nil
}

// Own implements Journal.
func (l *Log) Own(ctx context.Context, vps []int, owner []byte) error {
	if err := checkPartitions(vps); err != nil {
		return err
	}
	if len(owner) > l.limit {
		return fmt.Errorf("owner record is %d bytes (limit %d): %w", len(owner), l.limit, ErrTooLarge)
	}
	l.Disown(vps)
	l.forgetCheckpoints(vps)
	if len(vps) == 0 {
		return nil
	}
	records := make([]*record, len(vps))
	for i, vp := range vps {
		records[i] = &record{subject: ownSubjects[vp], data: owner, vp: -1}
	}
	first, err := l.send(ctx, records)
	if err != nil {
		return fmt.Errorf("acquire %d partitions: %w", len(vps), err)
	}
	l.fences.set(vps, func(i int) uint64 { return first + uint64(i) })
	return nil
}

// Renew implements Journal.
func (l *Log) Renew(ctx context.Context, vp int, expect uint64, owner []byte) error {
	if err := checkPartitions([]int{vp}); err != nil {
		return err
	}
	l.Disown([]int{vp})
	seq, err := l.send(ctx, []*record{{subject: ownSubjects[vp], data: owner, vp: -1, expectOn: ownSubjects[vp], expect: expect}})
	if err != nil {
		return fmt.Errorf("renew ownership of partition %d: %w", vp, err)
	}
	l.fences.set([]int{vp}, func(int) uint64 { return seq })
	return nil
}

// send bypasses the queue, sends records as one commit, and waits for the result.
func (l *Log) send(ctx context.Context, records []*record) (first uint64, err error) {
	type answer struct {
		seq uint64
		err error
	}
	results := make(chan answer, 1)
	l.c.sender.send(records, len(records) > 1, func(seq uint64, err error) { results <- answer{seq, err} })
	select {
	case a := <-results:
		return a.seq, a.err
	case <-ctx.Done():
		return 0, fmt.Errorf("%w: %w", ctx.Err(), ErrUnknown)
	}
}

// Disown implements Journal.
func (l *Log) Disown(vps []int) {
	l.fences.set(slices.DeleteFunc(slices.Clone(vps), func(vp int) bool {
		return vp < 0 || vp >= events.Partitions
	}), func(int) uint64 { return 0 })
}

// Fence implements Journal.
func (l *Log) Fence(vp int) (uint64, bool) {
	seq := l.fences.get(vp)
	return seq, seq != 0
}

// Interruptions implements Journal.
func (l *Log) Interruptions() uint64 { return l.c.sender.interruptions.Load() }

// Append implements Journal.
func (l *Log) Append(vp int, subject string, data []byte, done func(uint64, error)) {
	l.c.add(newRecord(&l.fences, vp, subject, data, l.limit, done))
}

func newRecord(f *fences, vp int, subject string, data []byte, limit int, done func(uint64, error)) *record {
	r := &record{subject: subject, data: data, vp: vp, expect: f.get(vp), done: done}
	switch {
	case r.expect == 0:
		r.err = fmt.Errorf("partition %d: %w", vp, ErrFenced)
	case !strings.HasPrefix(subject, "penstock.log."):
		r.err = errors.New("record subject must start with penstock.log")
	case len(data) > limit:
		r.err = tooLargeError(len(data), limit)
	default:
		r.expectOn = ownSubjects[vp]
	}
	return r
}

func tooLargeError(size, limit int) error {
	return fmt.Errorf("%d bytes exceeds the limit of %d; store large values as artifacts and reference them: %w", size, limit, ErrTooLarge)
}

// splitFenced reads the current owner record of each record's partition. It returns as
// stale the records whose partition has a newer one.
func (l *Log) splitFenced(records []*record) (rest, stale []*record, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	owned := map[int]uint64{}
	for _, r := range records {
		at, known := owned[r.vp]
		if !known {
			e, err := l.Last(ctx, ownSubjects[r.vp])
			if err != nil && !errors.Is(err, ErrNotFound) {
				return nil, nil, err
			}
			at = e.Seq
			owned[r.vp] = at
		}
		if at > r.expect {
			l.fences.clearIfEqual(r.vp, r.expect)
			stale = append(stale, r)
		} else {
			rest = append(rest, r)
		}
	}
	return rest, stale, nil
}

// Last implements Journal.
func (l *Log) Last(ctx context.Context, subject string) (Entry, error) {
	return l.lastMessage(ctx, events.StreamLog, subject)
}

// lastMessage returns the last message of a subject from the stream's leader. It avoids
// direct gets, which a lagging replica may answer.
func (l *Log) lastMessage(ctx context.Context, stream, subject string) (Entry, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	return l.getMessage(ctx, stream, subject, map[string]any{"last_by_subj": subject})
}

// At implements Journal.
func (l *Log) At(ctx context.Context, seq uint64) (Entry, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	e, err := l.getMessage(ctx, events.StreamLog, fmt.Sprint("sequence ", seq), map[string]any{"seq": seq})
	if !errors.Is(err, ErrNotFound) {
		return e, err
	}
	s, lookupErr := l.t.Stream(ctx, events.StreamLog)
	if lookupErr != nil {
		return Entry{}, fmt.Errorf("stream %s: %w", events.StreamLog, lookupErr)
	}
	if tailErr := l.checkTail(ctx, events.StreamLog, s.CachedInfo().State.LastSeq, seq+1); tailErr != nil {
		return Entry{}, tailErr
	}
	return Entry{}, err
}

// getMessage requests a message from the stream's leader.
func (l *Log) getMessage(ctx context.Context, stream, what string, query map[string]any) (Entry, error) {
	body, err := json.Marshal(query)
	if err != nil {
		return Entry{}, err
	}
	answer, err := l.t.API(ctx, "STREAM.MSG.GET."+stream, body)
	if isUnreachable(err) {
		return Entry{}, fmt.Errorf("stream %s: read %s: %w: %w", stream, what, err, ErrUnavailable)
	}
	if err != nil {
		return Entry{}, fmt.Errorf("stream %s: read %s: %w", stream, what, err)
	}
	return parseStored(stream, what, answer)
}

func parseStored(stream, subject string, data []byte) (Entry, error) {
	var got struct {
		Error   *rejectionError `json:"error"`
		Message *struct {
			Subject string    `json:"subject"`
			Seq     uint64    `json:"seq"`
			Data    string    `json:"data"`
			Time    time.Time `json:"time"`
		} `json:"message"`
	}
	if err := json.Unmarshal(data, &got); err != nil {
		return Entry{}, fmt.Errorf("stream %s: read %s: invalid response: %w", stream, subject, err)
	}
	switch {
	case got.Error != nil && got.Error.ErrorCode == jetstream.JSErrCodeMessageNotFound:
		return Entry{}, fmt.Errorf("%s: %w", subject, ErrNotFound)
	case got.Error != nil:
		got.Error.stream = stream
		return Entry{}, fmt.Errorf("read %s: %w", subject, got.Error)
	case got.Message == nil:
		return Entry{}, fmt.Errorf("stream %s: read %s: response contains no message", stream, subject)
	}
	body, err := base64.StdEncoding.DecodeString(got.Message.Data)
	if err != nil {
		return Entry{}, fmt.Errorf("stream %s: read %s: invalid response: %w", stream, subject, err)
	}
	m := got.Message
	return Entry{Seq: m.Seq, Subject: m.Subject, Data: body, Time: m.Time}, nil
}

// Close implements Journal.
func (l *Log) Close(ctx context.Context) error { return l.c.close(ctx) }

// Checkpoint implements Journal.
func (l *Log) Checkpoint(ctx context.Context, data map[int][]byte) error {
	vps := slices.Sorted(maps.Keys(data))
	if err := checkPartitions(vps); err != nil {
		return err
	}
	l.ckptMu.lock()
	defer l.ckptMu.unlock()
	records := make([]*record, 0, len(vps))
	for _, vp := range vps {
		if len(data[vp]) > l.limit {
			return fmt.Errorf("checkpoint of partition %d: %w", vp, tooLargeError(len(data[vp]), l.limit))
		}
		at, err := l.checkpointSeq(ctx, vp)
		if err != nil {
			return err
		}
		subject := events.CkptSubject(vp)
		records = append(records, &record{subject: subject, data: data[vp], vp: vp, expectOn: subject, expect: at})
	}
	if len(records) > 1 {
		err := l.storeCheckpoints(ctx, records)
		if !isSequenceConflict(err) {
			return err
		}
	}
	// Another owner's checkpoint caused the batch to be rejected. Store them individually.
	var problems []error
	for _, r := range records {
		problems = append(problems, l.storeCheckpoints(ctx, []*record{r}))
	}
	return errors.Join(problems...)
}

func (l *Log) storeCheckpoints(ctx context.Context, records []*record) error {
	first, err := l.send(ctx, records)
	for i, r := range records {
		switch {
		case err == nil:
			l.ckptSeq[r.vp] = first + uint64(i)
		case isStaleSequence(err) && len(records) == 1:
			l.resyncCheckpoint(ctx, r.vp)
		case isSequenceConflict(err): // another write is in flight; the next attempt resolves the conflict
		case errors.Is(err, ErrUnknown):
			delete(l.ckptSeq, r.vp) // the stored sequence is now unknown, so reread it next time
		}
	}
	if err != nil && len(records) == 1 {
		return fmt.Errorf("checkpoint of partition %d: %w", records[0].vp, err)
	}
	return err
}

// resyncCheckpoint handles a rejected checkpoint. If this journal still owns the
// partition, the previous checkpoint was lost in a power failure, so the expected
// sequence is reset. That sequence is read before ownership is confirmed, so a new
// owner's checkpoint is never replaced.
func (l *Log) resyncCheckpoint(ctx context.Context, vp int) {
	at, err := l.lastMessage(ctx, events.StreamCkpt, events.CkptSubject(vp))
	if err != nil && !errors.Is(err, ErrNotFound) {
		return
	}
	own, err := l.Last(ctx, ownSubjects[vp])
	if err == nil && own.Seq == l.fences.get(vp) {
		l.ckptSeq[vp] = at.Seq
	}
}

// checkpointSeq returns the sequence of the checkpoint that the next one for vp will
// replace. It is read once per period of ownership, so a previous owner keeps expecting
// its own checkpoint and is rejected.
func (l *Log) checkpointSeq(ctx context.Context, vp int) (uint64, error) {
	if at, ok := l.ckptSeq[vp]; ok {
		return at, nil
	}
	e, err := l.lastMessage(ctx, events.StreamCkpt, events.CkptSubject(vp))
	if err != nil && !errors.Is(err, ErrNotFound) {
		return 0, fmt.Errorf("checkpoint of partition %d: %w", vp, err)
	}
	l.ckptSeq[vp] = e.Seq
	return e.Seq, nil
}

func (l *Log) forgetCheckpoints(vps []int) {
	l.ckptMu.lock()
	defer l.ckptMu.unlock()
	for _, vp := range vps {
		delete(l.ckptSeq, vp)
	}
}

// LoadCheckpoints implements Journal.
func (l *Log) LoadCheckpoints(ctx context.Context) (map[int][]byte, error) {
	all := map[int][]byte{}
	r := &reader{l: l, stream: events.StreamCkpt, filters: []string{ckptFilter}, lastPerSubject: true, fn: skipProbes(func(e Entry) error {
		if e.Damaged {
			return nil
		}
		vp, _, err := parseCheckpointSubject(e.Subject)
		if err != nil {
			return err
		}
		all[vp] = e.Data
		return nil
	})}
	if err := r.readLastPerSubject(ctx); err != nil {
		return all, err
	}
	return all, l.addMissedCheckpoints(ctx, all)
}

const ckptFilter = "penstock.ckpt.*"

// parseCheckpointSubject returns the partition that a checkpoint subject belongs to.
func parseCheckpointSubject(subject string) (vp int, probe bool, err error) {
	if subject == probeCkpt {
		return 0, true, nil
	}
	if _, err := fmt.Sscanf(subject, "penstock.ckpt.%d", &vp); err != nil || checkPartitions([]int{vp}) != nil {
		return 0, false, fmt.Errorf("checkpoint subject %s does not name a valid partition", subject)
	}
	return vp, false, nil
}
