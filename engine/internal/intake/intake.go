// Package intake reads incoming events in order and records each as its own aggregate,
// with the runs that it starts or the reason that it starts none.
//
// It reads the ingress stream from its own checkpoint, without acknowledgments. An
// event that was not recorded is read again, and one that was is recognized by its
// publisher, source and ID.
package intake

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Doer records a command. *owner.Owner implements it.
type Doer interface {
	Do(ctx context.Context, agg, id string, in record.Input) events.Answer
}

// Options configure Run.
type Options struct {
	Ingress jetstream.JetStream // for the account that holds the ingress stream
	Marks   jetstream.KeyValue  // where the checkpoint is kept
	Owner   Doer
	// Listening returns all runs that are recorded as listening for an event at the time
	// of the call. If there are none, the result must be empty but not nil.
	Listening func(ctx context.Context, event []byte) ([]string, error)
	// Lost is called if the stream ends before the checkpoint or has a different event
	// there. That happens when it was recreated, was restored from a backup, or lost its
	// tail in a power failure. It may be nil.
	Lost func(recorded, last uint64)
	// Admit rejects a publisher whose credential is invalid, or was when the event was
	// stored. A rejected event starts nothing. It may be nil.
	Admit func(publisher string, stored time.Time) error
	// AddSender adds the verified sender of an event to its input. It may be nil.
	AddSender func(publisher string, in *record.Input)
	Retry     time.Duration // retry interval for events that could not be recorded; default 10s
	Log       *slog.Logger
}

const checkpointKey = "router.ingress"

// position identifies an event in the stream.
type position struct {
	seq uint64
	at  int64 // server timestamp of the event; 0 if unknown
}

// Run reads and records events until ctx is done.
func Run(ctx context.Context, o Options) error {
	for {
		err := route(ctx, o)
		if ctx.Err() != nil {
			return nil
		}
		o.Log.Warn("restarting the event reader", "error", err)
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return nil
		}
	}
}

// The number of events per fetch, and the default for timeouts and retry intervals.
const (
	fetchSize   = 256
	defaultWait = 10 * time.Second
)

// reader delivers each event once and in order, and detects events lost in transit.
type reader struct {
	cons jetstream.Consumer
	seen uint64 // number of events received
}

func newReader(ctx context.Context, js jetstream.JetStream, after uint64) (*reader, error) {
	cons, err := js.CreateConsumer(ctx, events.StreamIngress, jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy,
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: after + 1, MemoryStorage: true, Replicas: 1,
		InactiveThreshold: 3 * defaultWait})
	if err != nil {
		return nil, fmt.Errorf("consumer of %s: %w", events.StreamIngress, err)
	}
	return &reader{cons: cons}, nil
}

// fetch calls take for each event in the next batch until take returns false. It waits
// up to wait for events.
func (r *reader) fetch(ctx context.Context, wait time.Duration, take func(jetstream.Msg, *jetstream.MsgMetadata) bool) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	list, err := r.cons.Fetch(fetchSize, jetstream.FetchContext(ctx))
	if err != nil {
		return err
	}
	n := 0
	for m := range list.Messages() {
		n++
		meta, err := m.Metadata()
		if err != nil {
			return err
		}
		if r.seen++; meta.Sequence.Consumer != r.seen {
			return errLost
		}
		if !take(m, meta) {
			return nil
		}
	}
	if err := list.Error(); err != nil && ctx.Err() == nil {
		return err
	}
	if n > 0 {
		return nil
	}
	// Detect an event lost with the connection even if no other event follows it.
	info, cancel := context.WithTimeout(context.WithoutCancel(ctx), defaultWait)
	defer cancel()
	state, err := r.cons.Info(info)
	if err == nil && state.Delivered.Consumer != r.seen {
		err = errLost
	}
	return err
}

var errLost = errors.New("an event was lost in transit from the stream")

func (r *reader) close(js jetstream.JetStream) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_ = js.DeleteConsumer(ctx, events.StreamIngress, r.cons.CachedInfo().Name) // the server expires it if this fails
}

// router holds the state of reading and recording the ingress stream.
type router struct {
	Options
	pos     position       // last event read
	saved   position       // stored checkpoint
	savedAt time.Time      //
	waiting []waitingEvent // events up to pos that have no record yet, in order
	triedAt time.Time      // when the waiting events were last tried
	logged  map[int]bool   // partitions whose waiting events have been logged
}

// waitingEvent is an event that could not be recorded when it was read.
type waitingEvent struct {
	position
	before position // position of the previous event
	vp     int      // the partition that the event belongs to
}

func route(ctx context.Context, o Options) error {
	pos, err := startPosition(ctx, o)
	if err != nil {
		return err
	}
	r, err := newReader(ctx, o.Ingress, pos.seq)
	if err != nil {
		return err
	}
	defer r.close(o.Ingress)
	o.Retry = cmp.Or(o.Retry, defaultWait)
	t := &router{Options: o, pos: pos, saved: pos, savedAt: time.Now(), logged: map[int]bool{}}
	defer func() {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		t.saveCheckpoint(last)
	}()
	for ctx.Err() == nil {
		wait := o.Retry
		if t.saved != t.checkpoint() {
			wait = min(wait, time.Second)
		}
		err := r.fetch(ctx, wait, func(m jetstream.Msg, meta *jetstream.MsgMetadata) bool {
			return t.handleEvent(ctx, message{m.Subject(), m.Headers(), m.Data(), position{meta.Sequence.Stream, meta.Timestamp.UnixNano()}})
		})
		if err != nil {
			return err
		}
		if err := t.retryWaiting(ctx); err != nil {
			return err
		}
		if time.Since(t.savedAt) > time.Second {
			t.saveCheckpoint(ctx)
		}
	}
	return ctx.Err()
}

// handleEvent records the next event. It returns false if ctx was done first.
func (t *router) handleEvent(ctx context.Context, m message) bool {
	switch o := recordEvent(ctx, t.Options, m); o.status {
	case statusCanceled:
		return false
	case statusDeferred: // keep the checkpoint before this event, but continue with later events
		if len(t.waiting) == 0 {
			t.triedAt = time.Now()
			clear(t.logged)
		}
		if !t.logged[o.vp] {
			t.logged[o.vp] = true
			t.Log.Error("cannot record an event yet; it stays in the stream and will be retried with later events in its partition",
				"subject", m.subject, "sequence", m.seq, "partition", o.vp, "reason", o.answer.Reason)
		}
		t.waiting = append(t.waiting, waitingEvent{m.position, t.pos, o.vp})
	}
	t.pos = m.position
	if time.Since(t.savedAt) > time.Second {
		t.saveCheckpoint(ctx)
	}
	return true
}

// retryWaiting retries the waiting events once per Retry interval. For a stopped
// partition it tries only the first. It returns an error if an event is missing or was
// replaced in the stream, and reading then restarts from the checkpoint.
func (t *router) retryWaiting(ctx context.Context) error {
	if len(t.waiting) == 0 || time.Since(t.triedAt) < t.Retry {
		return nil
	}
	s, err := t.Ingress.Stream(ctx, events.StreamIngress)
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamIngress, err)
	}
	stopped, left := map[int]bool{}, []waitingEvent{}
	for i, w := range t.waiting {
		if stopped[w.vp] {
			left = append(left, w)
			continue
		}
		raw, err := s.GetMsg(ctx, w.seq)
		if err == nil && raw.Time.UnixNano() != w.at {
			err = errors.New("a different event now has this sequence")
		}
		if err != nil {
			return fmt.Errorf("stream %s: unrecorded event %d: %w", events.StreamIngress, w.seq, err)
		}
		o := recordEvent(ctx, t.Options, message{raw.Subject, raw.Header, raw.Data, w.position})
		if o.status == statusCanceled {
			left = append(left, t.waiting[i:]...)
			break
		}
		if o.status == statusDeferred {
			stopped[w.vp] = o.answer.Code == events.CodeStopped
			left = append(left, w)
		}
	}
	t.waiting, t.triedAt = left, time.Now()
	return nil
}

// checkpoint returns the position up to which every event has a record.
func (t *router) checkpoint() position {
	if len(t.waiting) > 0 {
		return t.waiting[0].before
	}
	return t.pos
}

func (t *router) saveCheckpoint(ctx context.Context) {
	pos := t.checkpoint()
	if pos == t.saved {
		return
	}
	if _, err := t.Marks.Put(ctx, checkpointKey, fmt.Appendf(nil, "%d %d", pos.seq, pos.at)); err != nil {
		if !errors.Is(err, context.Canceled) { // cancellation means that the engine is stopping
			t.Log.Warn("could not store the position in the event stream", "error", err)
		}
		return
	}
	t.saved, t.savedAt = pos, time.Now()
}

// startPosition returns the position to resume after. If the stream ends before the
// checkpoint or has a different event there, it was recreated, was restored from a
// backup, or lost its tail and was written to again. It is then read from the start,
// and events that were already recorded are deduplicated.
func startPosition(ctx context.Context, o Options) (position, error) {
	pos, err := loadCheckpoint(ctx, o.Marks)
	if err != nil || pos.seq == 0 {
		return pos, err
	}
	s, err := o.Ingress.Stream(ctx, events.StreamIngress)
	if err != nil {
		return position{}, fmt.Errorf("stream %s: %w", events.StreamIngress, err)
	}
	same, err := matchesPosition(ctx, s, pos)
	if err != nil || same {
		return pos, err
	}
	last := s.CachedInfo().State.LastSeq
	o.Log.Error("the stream of incoming events was recreated or restored, or lost its newest events; reading it from the start. Send lost events again",
		"stream", events.StreamIngress, "recorded", pos.seq, "last", last)
	if o.Lost != nil {
		o.Lost(pos.seq, last)
	}
	// Store the reset position now, because the stream may later grow past the old
	// checkpoint and hide the loss.
	if _, err := o.Marks.Put(ctx, checkpointKey, []byte("0")); err != nil {
		return position{}, fmt.Errorf("store the event stream position: %w", err)
	}
	return position{}, nil
}

// matchesPosition reports whether the stream has, or once had, the event at pos.
func matchesPosition(ctx context.Context, s jetstream.Stream, pos position) (bool, error) {
	if s.CachedInfo().State.LastSeq < pos.seq {
		return false, nil
	}
	if pos.at == 0 {
		return true, nil
	}
	m, err := s.GetMsg(ctx, pos.seq)
	if errors.Is(err, jetstream.ErrMsgNotFound) { // recorded events are removed
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("stream %s: event %d: %w", events.StreamIngress, pos.seq, err)
	}
	return m.Time.UnixNano() == pos.at, nil
}

// Mark returns the sequence up to which incoming events are recorded, or 0 if the
// stream is not the one that they were read from.
func Mark(ctx context.Context, kv jetstream.KeyValue, ingress jetstream.JetStream) (uint64, error) {
	pos, err := loadCheckpoint(ctx, kv)
	if err != nil || pos.seq == 0 {
		return 0, err
	}
	s, err := ingress.Stream(ctx, events.StreamIngress)
	if err != nil {
		return 0, fmt.Errorf("stream %s: %w", events.StreamIngress, err)
	}
	if same, err := matchesPosition(ctx, s, pos); err != nil || !same {
		return 0, err
	}
	return pos.seq, nil
}

func loadCheckpoint(ctx context.Context, kv jetstream.KeyValue) (pos position, err error) {
	e, err := kv.Get(ctx, checkpointKey)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return pos, nil
	}
	if err != nil {
		return pos, fmt.Errorf("read the event stream position: %w", err)
	}
	seq, at, _ := strings.Cut(string(e.Value()), " ")
	if pos.seq, err = strconv.ParseUint(seq, 10, 64); err == nil && at != "" {
		pos.at, err = strconv.ParseInt(at, 10, 64)
	}
	if err != nil {
		return pos, fmt.Errorf("read the event stream position: %w", err)
	}
	return pos, nil
}

// outcome is the result of trying to record an event.
type outcome struct {
	status int
	vp     int           // the partition that the event belongs to
	answer events.Answer // set for statusDeferred
}

const (
	statusCanceled = iota // ctx ended before the event was recorded
	statusRecorded        // the event has a record
	statusDeferred        // nothing can be recorded now, not even the failure reason
)

// message is an incoming event as read from the ingress stream.
type message struct {
	subject string
	header  map[string][]string
	data    []byte
	position
}

// recordEvent records an event, retrying as long as necessary. It gives up if the
// partition is stopped, because that can last for days and must not block other events.
// An event that cannot be recorded as is gets a record that starts nothing and gives
// the reason, so no event is skipped without a record.
func recordEvent(ctx context.Context, o Options, m message) outcome {
	publisher := publisherOf(m.subject)
	in, id := Input(publisher, m.header, m.data, fmt.Sprintf("%d@%d", m.seq, m.at))
	if in.Bad == "" && o.Admit != nil {
		if err := o.Admit(publisher, time.Unix(0, m.at)); err != nil {
			in.Event, in.Bad = nil, err.Error()
		}
	}
	if in.Bad == "" && o.AddSender != nil {
		o.AddSender(publisher, &in)
	}
	vp := events.Partition(record.Event, id)
	wait, warnedAt := 50*time.Millisecond, time.Now()
	for {
		a := tryRecord(ctx, o, id, &in)
		switch {
		case a.Status == events.StatusError && in.Bad == "":
			o.Log.Error("ignored an event that cannot be recorded", "subject", m.subject, "sequence", m.seq, "reason", a.Reason)
			in.Event, in.Bad = nil, "cannot record the event: "+a.Reason
			continue
		case a.Status == events.StatusError, a.Code == events.CodeStopped:
			return outcome{statusDeferred, vp, a}
		case a.Status != events.StatusBusy:
			return outcome{status: statusRecorded}
		case time.Since(warnedAt) > defaultWait:
			warnedAt = time.Now()
			o.Log.Warn("an event is waiting to be recorded and is delaying all later events", "subject", m.subject, "sequence", m.seq, "reason", a.Reason)
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return outcome{status: statusCanceled}
		}
		wait = min(2*wait, 5*time.Second)
	}
}

// tryRecord makes one attempt to record an event, with the runs that currently listen
// for it.
func tryRecord(ctx context.Context, o Options, id string, in *record.Input) events.Answer {
	if in.Bad == "" {
		var err error
		if in.Listening, err = o.Listening(ctx, in.Event); err != nil {
			return events.Answer{Status: events.StatusBusy, Reason: err.Error()}
		}
	}
	return o.Owner.Do(ctx, record.Event, id, *in)
}

// Input returns the command that records an event, and the ID of its aggregate.
// publisher is the sender, as enforced by the server. place distinguishes messages that
// are not valid events from each other.
func Input(publisher string, headers map[string][]string, body []byte, place string) (record.Input, string) {
	ev, err := events.Parse(headers, body)
	if err == nil && !isPerson(publisher) && !events.SourceOf(publisher, ev.Source) {
		err = fmt.Errorf("publisher %q cannot use source %q: the source must be the publisher's name, optionally followed by \"/\" and a path", publisher, ev.Source)
	}
	in := record.Input{Kind: record.InEvent, By: actorName(publisher)}
	if err != nil {
		in.Bad = err.Error()
		in.ID = record.Derive("bad", publisher, place)
		return in, in.ID
	}
	in.ID = record.Derive("event", publisher, ev.Source, ev.ID)
	if in.Event, err = json.Marshal(ev); err != nil {
		in.Event, in.Bad = nil, err.Error()
	}
	return in, in.ID
}

// actorName returns the name that the record uses for a publisher. A person is recorded
// under their own name, so that a run's starter cannot hide behind an event.
func actorName(publisher string) string {
	if name, ok := strings.CutPrefix(publisher, PersonPrefix); ok {
		return name
	}
	return "event:" + publisher
}

// PersonPrefix precedes a person's name where it is used as an event's publisher.
// Publisher names cannot contain ':'.
const PersonPrefix = "user:"

func isPerson(publisher string) bool { return strings.HasPrefix(publisher, PersonPrefix) }

// publisherOf returns the publisher named in an ingress subject.
func publisherOf(subject string) string {
	tokens := strings.Split(subject, ".") // penstock.ev.<tenant>.<source>.…
	if len(tokens) < 4 {
		return "unknown"
	}
	name, err := events.Untoken(tokens[3])
	if err != nil {
		return tokens[3]
	}
	return name
}
