// Package fakejs is an in-memory JetStream server with fault injection, for
// simulations. It provides the parts of streams, consumers, and key-value buckets
// that Penstock uses.
//
// A Client implements journal.Transport and those parts of jetstream.JetStream.
// Other methods panic with a nil pointer, because a simulation must not continue
// past behavior that is not modeled.
//
// Everything that passes between a client and the server is an Event, which is
// submitted to a Net. The Net decides when and in what order events arrive, and
// which faults they suffer (Fate). Without a Net, events arrive immediately. The
// server itself can also misbehave: see Restart, LoseTail, Freeze, and CutOff.
//
// The model covers limits and DiscardNew, MaxMsgsPerSubject, the duplicate window,
// expected last sequences (of the subject, another subject, or the stream), atomic
// batches and their errors, pull consumers and redelivery order, consumers without
// acknowledgments and their gaps, reads by sequence and of each subject's last
// message, purges, stale reads from a lagging replica, and key revisions and
// watches.
//
// The conformance tests in this package run the same scripts against a real server
// and compare the responses.
package fakejs

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// Kind is the direction of an event.
type Kind string

// Kinds of events.
const (
	Request  Kind = "request"  // from a client to the server
	Answer   Kind = "answer"   // the server's response to a request
	Delivery Kind = "delivery" // messages from a consumer, or entries from a watched bucket
)

// Event is a request, response, or delivery in transit.
type Event struct {
	Client string
	Kind   Kind
	Stream string   // name of the stream that the event concerns
	Verb   string   // the operation: publish, batch, fetch, last, …
	What   string   // description of the operation; identical operations have identical descriptions
	Writes []Stored // for a request, the messages to store
	Again  bool     // a rejected request that also reaches another server (see Fate.Yet)

	// Arrive delivers the event. A Net calls it at most once, from any goroutine. A Net
	// drops a request or response by never calling it, but must eventually call it for a
	// delivery.
	Arrive func(Fate)
}

// Fate is the set of faults to inject when an event arrives.
type Fate struct {
	Mute   bool     // request: execute it, but lose the response
	Refuse *Refusal // request: do not execute it, and respond with this error
	Yet    bool     // rejected request: also send it to the new leader, which executes it
	Nobody bool     // request: fail with "no responders"
	Stale  bool     // read: respond from a lagging replica, where possible
	Gap    bool     // batch: lose one message; delivery: lose the first message
	Most   int      // delivery: maximum number of messages; 0 means no limit
}

// Refusal is a JetStream API error.
type Refusal struct {
	Status      int    `json:"code"`
	Code        int    `json:"err_code"`
	Description string `json:"description"`
}

func (r *Refusal) toAPIError() *jetstream.APIError {
	return &jetstream.APIError{Code: r.Status, ErrorCode: jetstream.ErrorCode(r.Code), Description: r.Description}
}

// Errors that a Net can inject. The server generates others itself.
var (
	RefuseInFlight  = &Refusal{400, 10164, "wrong last sequence"}
	RefuseResources = &Refusal{503, 10023, "insufficient resources"}
	RefuseStorage   = &Refusal{500, 10047, "insufficient storage resources available"}
	RefuseTooMany   = &Refusal{429, 10210, "atomic publish too many inflight"}
	RefuseNoLeader  = &Refusal{503, 10008, "JetStream system temporarily unavailable"}
	RefuseSequence  = &Refusal{400, 10071, "wrong last sequence: 1"}
)

// Net decides when events arrive.
type Net interface{ Submit(*Event) }

type directNet struct{}

func (directNet) Submit(e *Event) { e.Arrive(Fate{}) }

// Options configures a Server.
type Options struct {
	Net          Net              // if nil, events arrive immediately
	Now          func() time.Time // the server's wall clock; defaults to time.Now
	BatchTimeout time.Duration    // how long an uncommitted batch is kept; defaults to 10s
	// Broken makes the server violate its guarantees, so that tests can prove that they
	// detect it.
	Broken Broken
}

// Broken selects the guarantees that the server violates.
type Broken struct {
	Expectations bool // ignore expected sequences
	Atomic       bool // store the acceptable part of a rejected batch
	Dedupe       bool // treat every message ID as a duplicate
}

// Server is a fake JetStream server. It is safe for concurrent use.
type Server struct {
	opts Options

	mu             sync.Mutex
	streams        map[string]*stream
	clients        []*Client
	ephemeralCount int
	deferredEvents []*Event // submitted when the lock is released
}

// New returns a server with no streams.
func New(o Options) *Server {
	if o.Net == nil {
		o.Net = directNet{}
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	o.BatchTimeout = cmp.Or(o.BatchTimeout, 10*time.Second)
	return &Server{opts: o, streams: map[string]*stream{}}
}

// unlockAndFlush releases the lock and submits the events queued while it was held.
func (s *Server) unlockAndFlush() {
	later := s.deferredEvents
	s.deferredEvents = nil
	s.mu.Unlock()
	for _, e := range later {
		s.opts.Net.Submit(e)
	}
}

// message is a stored message.
type message struct {
	seq      uint64
	subject  string
	header   nats.Header
	data     []byte
	storedAt time.Time
}

func (m *message) size() int64 { return int64(len(m.subject) + payloadSize(m.header, m.data)) }

// payloadSize returns the number of bytes that count toward MaxMsgSize.
func payloadSize(h nats.Header, data []byte) int {
	n := len(data)
	if len(h) > 0 {
		n += len("NATS/1.0\r\n\r\n")
	}
	for k, vs := range h {
		for _, v := range vs {
			n += len(k) + len(v) + len(": \r\n")
		}
	}
	return n
}

// stream is the server-side state of a stream. Its messages are sorted by sequence.
type stream struct {
	cfg        jetstream.StreamConfig
	created    time.Time
	msgs       []*message
	bySubject  map[string][]*message
	previous   map[string]*message // each subject's second-to-last message, for stale reads
	lastSeq    uint64
	bytes      int64
	seenIDs    map[string]dedupeEntry
	tombstones []tombstone // oldest first; LoseTail can restore these messages
	consumers  map[string]*consumer
	watchers   []*watcher
	frozen     bool
	isolation  *isolatedLeader // not nil while the leader is cut off from its peers
}

// tombstone records a removed message. It is stored just before the message with
// sequence logPosition, and is lost if that message is lost.
type tombstone struct {
	msg         *message
	logPosition uint64
}

type dedupeEntry struct {
	seq      uint64
	storedAt time.Time
}

func newStream(cfg jetstream.StreamConfig, now time.Time) *stream {
	return &stream{cfg: cfg, created: now, bySubject: map[string][]*message{}, previous: map[string]*message{},
		seenIDs: map[string]dedupeEntry{}, consumers: map[string]*consumer{}}
}

// searchSeq returns the index of the first message at or after seq.
func (st *stream) searchSeq(seq uint64) int {
	i, _ := slices.BinarySearchFunc(st.msgs, seq, func(m *message, seq uint64) int { return cmp.Compare(m.seq, seq) })
	return i
}

func (st *stream) messageAt(seq uint64) *message {
	if i := st.searchSeq(seq); i < len(st.msgs) && st.msgs[i].seq == seq {
		return st.msgs[i]
	}
	return nil
}

// lastMatching returns the last message whose subject matches filter.
func (st *stream) lastMatching(filter string) (last *message) {
	if !strings.ContainsAny(filter, "*>") {
		if list := st.bySubject[filter]; len(list) > 0 {
			return list[len(list)-1]
		}
		return nil
	}
	for subject, list := range st.bySubject {
		if Matches(filter, subject) && (last == nil || list[len(list)-1].seq > last.seq) {
			last = list[len(list)-1]
		}
	}
	return last
}

func (st *stream) lastSeqMatching(filter string) uint64 {
	if m := st.lastMatching(filter); m != nil {
		return m.seq
	}
	return 0
}

// appendMessage adds a message and enforces MaxMsgsPerSubject.
func (st *stream) appendMessage(m *message) {
	st.lastSeq++
	m.seq = st.lastSeq
	st.msgs = append(st.msgs, m)
	list := st.bySubject[m.subject]
	if len(list) > 0 {
		st.previous[m.subject] = list[len(list)-1]
	}
	st.bySubject[m.subject] = append(list, m)
	st.bytes += m.size()
	if limit := st.cfg.MaxMsgsPerSubject; limit > 0 {
		for int64(len(st.bySubject[m.subject])) > limit {
			st.removeWithTombstone(st.bySubject[m.subject][0], st.lastSeq)
		}
	}
}

// removeWithTombstone deletes a message and records the deletion at logPosition.
func (st *stream) removeWithTombstone(m *message, logPosition uint64) {
	st.tombstones = append(st.tombstones, tombstone{m, logPosition})
	st.deleteMessage(m)
}

// deleteMessage removes a message without a tombstone.
func (st *stream) deleteMessage(m *message) {
	if i := st.searchSeq(m.seq); i < len(st.msgs) && st.msgs[i] == m {
		st.msgs = slices.Delete(st.msgs, i, i+1)
	}
	list := st.bySubject[m.subject]
	if i := slices.Index(list, m); i >= 0 {
		list = slices.Delete(slices.Clone(list), i, i+1)
	}
	if st.bySubject[m.subject] = list; len(list) == 0 {
		delete(st.bySubject, m.subject)
	}
	st.bytes -= m.size()
}

func (st *stream) firstSeq() uint64 {
	switch {
	case len(st.msgs) > 0:
		return st.msgs[0].seq
	case st.lastSeq == 0:
		return 0
	}
	return st.lastSeq + 1
}

// checkLimits returns an error if m exceeds the stream's limits. batchMsgs and
// batchBytes count the messages that precede m in its batch.
func (st *stream) checkLimits(m *message, batchMsgs, batchBytes int64) *Refusal {
	full := func(what string) *Refusal { return &Refusal{503, 10077, "maximum " + what + " exceeded"} }
	if st.cfg.MaxMsgSize > 0 && payloadSize(m.header, m.data) > int(st.cfg.MaxMsgSize) {
		return &Refusal{400, 10054, "message size exceeds maximum allowed"}
	}
	if st.cfg.Discard != jetstream.DiscardNew {
		return nil
	}
	replaces := st.cfg.MaxMsgsPerSubject > 0 && int64(len(st.bySubject[m.subject])) >= st.cfg.MaxMsgsPerSubject
	switch {
	case replaces && st.cfg.DiscardNewPerSubject:
		return full("messages per subject")
	case st.cfg.MaxMsgs > 0 && int64(len(st.msgs))+batchMsgs >= st.cfg.MaxMsgs && !replaces:
		return full("messages")
	case st.cfg.MaxBytes > 0 && st.bytes+batchBytes+m.size() > st.cfg.MaxBytes && !replaces:
		return full("bytes")
	}
	return nil
}

// streamForSubject returns the stream that captures a subject, or nil.
func (s *Server) streamForSubject(subject string) *stream {
	for _, st := range s.streams {
		for _, filter := range st.cfg.Subjects {
			if Matches(filter, subject) {
				return st
			}
		}
	}
	return nil
}

// pubAck is the server's response to a publish.
type pubAck struct {
	Error       *Refusal `json:"error,omitempty"`
	Stream      string   `json:"stream"`
	Seq         uint64   `json:"seq"`
	Duplicate   bool     `json:"duplicate,omitempty"`
	Batch       string   `json:"batch,omitempty"`
	Count       int      `json:"count,omitempty"`
	uncommitted bool     // accepted by an isolated leader, so no response is sent
}

// publish stores a message. The caller must hold the lock.
func (s *Server) publish(st *stream, m *message) pubAck {
	a := pubAck{Stream: st.cfg.Name}
	if want := m.header.Get(jetstream.ExpectedStreamHeader); want != "" && want != st.cfg.Name {
		a.Error = &Refusal{400, 10060, "expected stream does not match"}
		return a
	}
	if a.Error = s.checkExpectedSeqs(st, m, st.proposedLastSeq(), nil); a.Error != nil {
		return a
	}
	if st.isolation.hasInFlightID(m) {
		a.Error = &Refusal{409, 10158, "duplicate message id is in process"}
		return a
	}
	if d, known := s.findDuplicate(st, m); known {
		a.Seq, a.Duplicate = d.seq, true
		return a
	}
	a.Error = st.checkLimits(m, 0, 0)
	if a.Error == nil && st.isolation != nil {
		st.isolation.accept(m)
		return pubAck{uncommitted: true}
	}
	if a.Error == nil {
		s.storeMessage(st, m)
		a.Seq = m.seq
		s.notifyConsumers(st)
	}
	return a
}

// storeMessage appends a message and records its ID for deduplication.
func (s *Server) storeMessage(st *stream, m *message) {
	m.storedAt = s.opts.Now()
	if m.header.Get("Nats-Rollup") == "sub" && st.cfg.AllowRollup {
		for _, old := range slices.Clone(st.bySubject[m.subject]) {
			st.removeWithTombstone(old, st.lastSeq+1)
		}
	}
	st.appendMessage(m)
	if id := m.header.Get(jetstream.MsgIDHeader); id != "" {
		st.seenIDs[id] = dedupeEntry{m.seq, m.storedAt}
	}
}

// findDuplicate reports whether a message's ID was seen within the deduplication
// window.
func (s *Server) findDuplicate(st *stream, m *message) (dedupeEntry, bool) {
	id := m.header.Get(jetstream.MsgIDHeader)
	if id == "" {
		return dedupeEntry{}, false
	}
	if s.opts.Broken.Dedupe {
		return dedupeEntry{seq: st.lastSeq}, true
	}
	d, known := st.seenIDs[id]
	window := cmp.Or(st.cfg.Duplicates, 2*time.Minute)
	if known && s.opts.Now().Sub(d.storedAt) >= window {
		delete(st.seenIDs, id)
		known = false
	}
	return d, known
}

// checkExpectedSeqs validates a message's sequence conditions. last is the stream's
// last sequence, counting earlier messages in the batch, and written holds their
// subjects.
func (s *Server) checkExpectedSeqs(st *stream, m *message, last uint64, written map[string]bool) *Refusal {
	if s.opts.Broken.Expectations {
		return nil
	}
	wrong := func(seq uint64) *Refusal { return &Refusal{400, 10071, fmt.Sprintf("wrong last sequence: %d", seq)} }
	if want, ok := parseUintHeader(m.header, jetstream.ExpectedLastSubjSeqHeader); ok {
		on := cmp.Or(m.header.Get("Nats-Expected-Last-Subject-Sequence-Subject"), m.subject)
		if written[on] {
			return &Refusal{400, 10071, "wrong last sequence: 0"}
		}
		if st.isolation != nil && st.isolation.inFlightSubjects[on] {
			return RefuseInFlight
		}
		if seq := st.lastSeqMatching(on); seq != want {
			return wrong(seq)
		}
	}
	if want, ok := parseUintHeader(m.header, jetstream.ExpectedLastSeqHeader); ok && last != want {
		return wrong(last)
	}
	return nil
}

func parseUintHeader(h nats.Header, name string) (uint64, bool) {
	v := h.Get(name)
	if v == "" {
		return 0, false
	}
	n, err := strconv.ParseUint(v, 10, 64)
	return n, err == nil
}

// maxBatch is the server's limit on messages in a batch.
const maxBatch = 1000

// commitBatch stores all messages or none. sent holds the time at which each message
// was sent.
func (s *Server) commitBatch(st *stream, batch []*message, sent []time.Time) pubAck {
	id := batch[0].header.Get("Nats-Batch-Id")
	a := pubAck{Stream: st.cfg.Name}
	if a.Error = s.checkBatchComplete(st, batch, sent); a.Error != nil {
		return a
	}
	if a.Error = s.validateBatch(st, batch); a.Error != nil {
		if !s.opts.Broken.Atomic {
			return a
		}
		a.Error = nil
		batch = slices.DeleteFunc(batch, func(m *message) bool { return s.checkExpectedSeqs(st, m, st.lastSeq, nil) != nil })
	}
	if st.isolation != nil {
		st.isolation.accept(batch...)
		return pubAck{uncommitted: true}
	}
	for _, m := range batch {
		s.storeMessage(st, m)
	}
	s.notifyConsumers(st)
	a.Seq, a.Batch, a.Count = st.lastSeq, id, len(batch)
	return a
}

// checkBatchComplete returns an error unless all of a batch's messages arrived in
// order and in time.
func (s *Server) checkBatchComplete(st *stream, batch []*message, sent []time.Time) *Refusal {
	incomplete := &Refusal{400, 10176, "atomic publish batch is incomplete"}
	if !st.cfg.AllowAtomicPublish {
		return &Refusal{400, 10174, "atomic publish is disabled"}
	}
	if len(batch) > maxBatch {
		return &Refusal{400, 10199, fmt.Sprintf("atomic publish batch is too large: %d", maxBatch)}
	}
	for i, m := range batch {
		n, ok := parseUintHeader(m.header, "Nats-Batch-Sequence")
		if !ok {
			return &Refusal{400, 10175, "atomic publish sequence is missing"}
		}
		if n != uint64(i+1) || i > 0 && sent[i].Sub(sent[i-1]) > s.opts.BatchTimeout {
			return incomplete
		}
	}
	return nil
}

// validateBatch returns an error if any message in a batch cannot be stored.
func (s *Server) validateBatch(st *stream, batch []*message) *Refusal {
	written, ids := map[string]bool{}, map[string]bool{}
	var bytes int64
	for i, m := range batch {
		if id := m.header.Get(jetstream.MsgIDHeader); id != "" {
			if _, known := s.findDuplicate(st, m); known || ids[id] || st.isolation.hasInFlightID(m) {
				return &Refusal{400, 10201, "atomic publish batch contains duplicate message id"}
			}
			ids[id] = true
		}
		if m.header.Get("Nats-Expected-Last-Msg-Id") != "" {
			return &Refusal{400, 10177, "atomic publish unsupported header used: Nats-Expected-Last-Msg-Id"}
		}
		if r := s.checkExpectedSeqs(st, m, st.proposedLastSeq()+uint64(i), written); r != nil {
			return r
		}
		if r := st.checkLimits(m, int64(i), bytes); r != nil {
			return r
		}
		bytes += m.size()
		written[m.subject] = true
	}
	return nil
}

// Matches reports whether a subject matches a wildcard filter. An empty filter
// matches everything.
func Matches(filter, subject string) bool {
	return filter == "" || events.MatchSubject(filter, subject)
}
