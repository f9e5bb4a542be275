package fakejs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// consumer is a pull consumer of a stream.
type consumer struct {
	stream           *stream
	cfg              jetstream.ConsumerConfig
	created          time.Time
	lastActive       time.Time
	initialSeqs      []uint64 // each subject's last message at creation; delivered before nextSeq
	nextSeq          uint64   // next stream sequence to deliver
	delivered        jetstream.SequenceInfo
	ackFloor         jetstream.SequenceInfo
	pending          map[uint64]*unackedMsg
	redeliveryQueue  []uint64
	pulls            []*pullRequest
	deliveryInFlight bool
	ackTimer         *time.Timer
}

// unackedMsg is a message that was delivered but not acknowledged.
type unackedMsg struct {
	consumerSeq uint64
	redeliverAt time.Time
	deliveries  uint64
}

// pullRequest is a client's outstanding request for messages.
type pullRequest struct {
	client    *Client
	remaining int // number of messages still wanted
	deliver   func([]jetstream.Msg)
	close     func(error)
	isDone    func() bool // reports whether the client has stopped waiting
}

func (s *Server) newConsumer(st *stream, cfg jetstream.ConsumerConfig) *consumer {
	now := s.opts.Now()
	c := &consumer{stream: st, cfg: cfg, created: now, lastActive: time.Now(), nextSeq: max(st.firstSeq(), 1), pending: map[uint64]*unackedMsg{}}
	switch cfg.DeliverPolicy {
	case jetstream.DeliverByStartSequencePolicy:
		c.nextSeq = max(cfg.OptStartSeq, 1)
	case jetstream.DeliverByStartTimePolicy:
		c.nextSeq = st.lastSeq + 1
		for _, m := range st.msgs {
			if cfg.OptStartTime != nil && !m.storedAt.Before(*cfg.OptStartTime) {
				c.nextSeq = m.seq
				break
			}
		}
	case jetstream.DeliverNewPolicy:
		c.nextSeq = st.lastSeq + 1
	case jetstream.DeliverLastPolicy, jetstream.DeliverLastPerSubjectPolicy:
		for subject, list := range st.bySubject {
			if c.matchesFilter(subject) {
				c.initialSeqs = append(c.initialSeqs, list[len(list)-1].seq)
			}
		}
		slices.Sort(c.initialSeqs)
		if cfg.DeliverPolicy == jetstream.DeliverLastPolicy && len(c.initialSeqs) > 1 {
			c.initialSeqs = c.initialSeqs[len(c.initialSeqs)-1:]
		}
		c.nextSeq = st.lastSeq + 1
	}
	return c
}

func (c *consumer) filters() []string {
	if len(c.cfg.FilterSubjects) > 0 {
		return c.cfg.FilterSubjects
	}
	return []string{c.cfg.FilterSubject}
}

func (c *consumer) matchesFilter(subject string) bool {
	return slices.ContainsFunc(c.filters(), func(f string) bool { return Matches(f, subject) })
}

func (c *consumer) requiresAck() bool { return c.cfg.AckPolicy == jetstream.AckExplicitPolicy }

// peek returns the next message to deliver, or nil.
func (c *consumer) peek() *message {
	for len(c.redeliveryQueue) > 0 {
		if m := c.stream.messageAt(c.redeliveryQueue[0]); m != nil && c.pending[m.seq] != nil {
			return m
		}
		delete(c.pending, c.redeliveryQueue[0]) // the message was removed or acknowledged after it was queued
		c.redeliveryQueue = c.redeliveryQueue[1:]
	}
	if limit := c.cfg.MaxAckPending; c.requiresAck() && len(c.pending) >= cmp.Or(limit, 1000) {
		return nil
	}
	for len(c.initialSeqs) > 0 {
		if m := c.stream.messageAt(c.initialSeqs[0]); m != nil {
			return m
		}
		c.initialSeqs = c.initialSeqs[1:]
	}
	for i := c.stream.searchSeq(c.nextSeq); i < len(c.stream.msgs); i++ {
		if c.matchesFilter(c.stream.msgs[i].subject) {
			return c.stream.msgs[i]
		}
	}
	return nil
}

// takeNext marks a consumer's next message as delivered and returns it.
func (s *Server) takeNext(c *consumer, client *Client) *jsMsg {
	m := c.peek()
	if m == nil {
		return nil
	}
	times := uint64(1)
	switch {
	case len(c.redeliveryQueue) > 0 && c.redeliveryQueue[0] == m.seq:
		c.redeliveryQueue = c.redeliveryQueue[1:]
		times = c.pending[m.seq].deliveries + 1
	case len(c.initialSeqs) > 0 && c.initialSeqs[0] == m.seq:
		c.initialSeqs = c.initialSeqs[1:]
	default:
		c.nextSeq = m.seq + 1
	}
	c.delivered.Consumer++
	c.delivered.Stream = max(c.delivered.Stream, m.seq)
	if c.requiresAck() {
		c.pending[m.seq] = &unackedMsg{consumerSeq: c.delivered.Consumer, redeliverAt: s.now().Add(cmp.Or(c.cfg.AckWait, 30*time.Second)), deliveries: times}
		s.resetAckTimer(c)
	} else {
		c.ackFloor = c.delivered
	}
	return &jsMsg{client: client, consumer: c, stored: m, consumerSeq: c.delivered.Consumer, deliveries: times, numPending: c.numPending()}
}

// numPending returns the number of messages that have never been delivered.
func (c *consumer) numPending() (n uint64) {
	n = uint64(len(c.initialSeqs))
	for i := c.stream.searchSeq(c.nextSeq); i < len(c.stream.msgs); i++ {
		if c.matchesFilter(c.stream.msgs[i].subject) {
			n++
		}
	}
	return n
}

// handleAck acknowledges a message or, if redeliver is true, schedules it for
// redelivery after delay.
func (s *Server) handleAck(c *consumer, seq uint64, redeliver bool, delay time.Duration) {
	p := c.pending[seq]
	switch {
	case p == nil:
		return // the message is already acknowledged, possibly by another client
	case redeliver && delay == 0:
		c.queueRedelivery(seq)
	case redeliver:
		p.redeliverAt = s.now().Add(delay)
		s.resetAckTimer(c)
	default:
		delete(c.pending, seq)
		c.updateAckFloor()
	}
	s.scheduleDelivery(c)
}

func (c *consumer) queueRedelivery(seq uint64) {
	if !slices.Contains(c.redeliveryQueue, seq) {
		c.redeliveryQueue = append(c.redeliveryQueue, seq)
	}
}

// updateAckFloor moves the floor to just below the oldest unacknowledged message.
func (c *consumer) updateAckFloor() {
	c.ackFloor = c.delivered
	for seq, p := range c.pending {
		c.ackFloor.Stream = min(c.ackFloor.Stream, seq-1)
		c.ackFloor.Consumer = min(c.ackFloor.Consumer, p.consumerSeq-1)
	}
}

// resetAckTimer sets the timer for a consumer's earliest redelivery.
func (s *Server) resetAckTimer(c *consumer) {
	var first time.Time
	for seq, p := range c.pending {
		if !slices.Contains(c.redeliveryQueue, seq) && (first.IsZero() || p.redeliverAt.Before(first)) {
			first = p.redeliverAt
		}
	}
	if c.ackTimer != nil {
		c.ackTimer.Stop()
	}
	if first.IsZero() {
		return
	}
	c.ackTimer = time.AfterFunc(max(first.Sub(s.now()), 0), func() {
		s.mu.Lock()
		defer s.unlockAndFlush()
		s.redeliverOverdue(c)
	})
}

// redeliverOverdue queues the messages whose ack deadline has passed.
func (s *Server) redeliverOverdue(c *consumer) {
	now := s.now()
	for _, seq := range slices.Sorted(maps.Keys(c.pending)) {
		if !c.pending[seq].redeliverAt.After(now) {
			c.queueRedelivery(seq)
		}
	}
	s.resetAckTimer(c)
	s.scheduleDelivery(c)
}

// notifyConsumers schedules deliveries for all of a stream's consumers and watchers.
func (s *Server) notifyConsumers(st *stream) {
	for _, name := range slices.Sorted(maps.Keys(st.consumers)) {
		s.scheduleDelivery(st.consumers[name])
	}
	for _, w := range st.watchers {
		s.scheduleDelivery(w.consumer)
	}
}

// scheduleDelivery queues a Delivery event if a client is waiting and a message is
// available.
func (s *Server) scheduleDelivery(c *consumer) {
	c.pulls = slices.DeleteFunc(c.pulls, func(p *pullRequest) bool { return p.isDone() })
	if c.deliveryInFlight || len(c.pulls) == 0 || c.stream.frozen || c.peek() == nil {
		return
	}
	c.deliveryInFlight = true
	p := c.pulls[0]
	s.deferredEvents = append(s.deferredEvents, &Event{Client: p.client.name, Kind: Delivery, Stream: c.stream.cfg.Name, Verb: "deliver",
		What: fmt.Sprint(c.filters(), " ", c.peek().seq), Arrive: func(f Fate) {
			s.mu.Lock()
			defer s.unlockAndFlush()
			c.deliveryInFlight = false
			if !p.isDone() {
				s.deliver(c, p, f)
			}
			s.scheduleDelivery(c)
		}})
}

// deliver sends the available messages to a pull request.
func (s *Server) deliver(c *consumer, p *pullRequest, f Fate) {
	var msgs []jetstream.Msg
	for p.remaining > 0 && (f.Most == 0 || len(msgs) < f.Most) {
		m := s.takeNext(c, p.client)
		if m == nil {
			break
		}
		if f.Gap {
			f.Gap = false
			continue
		}
		msgs = append(msgs, m)
		p.remaining--
	}
	p.deliver(msgs)
	if p.remaining == 0 {
		p.close(nil)
		c.pulls = slices.DeleteFunc(c.pulls, func(x *pullRequest) bool { return x == p })
	}
}

func (s *Server) now() time.Time { return time.Now() } // for timeouts; Options.Now is a wall clock that may jump

// consumerInfo returns a consumer's state as the API reports it.
func (s *Server) consumerInfo(c *consumer) *jetstream.ConsumerInfo {
	return &jetstream.ConsumerInfo{Stream: c.stream.cfg.Name, Name: c.cfg.Name, Created: c.created, Config: c.cfg, Delivered: c.delivered, AckFloor: c.ackFloor,
		NumAckPending: len(c.pending), NumWaiting: len(c.pulls), NumPending: c.numPending(), NumRedelivered: len(c.redeliveryQueue)}
}

// consumerHandle is the client-side jetstream.Consumer.
type consumerHandle struct {
	jetstream.Consumer
	client *Client
	stream string
	name   string
	info   *jetstream.ConsumerInfo
}

func (h *consumerHandle) CachedInfo() *jetstream.ConsumerInfo { return h.info }

func (h *consumerHandle) Info(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	return roundTrip(ctx, h.client, h.stream, "consumer.info", h.name, func(s *Server, st *stream, _ Fate) (*jetstream.ConsumerInfo, error) {
		c, err := s.lookupConsumer(st, h.name)
		if err != nil {
			return nil, err
		}
		return s.consumerInfo(c), nil
	})
}

// lookupConsumer returns a consumer by name, deleting it instead if it has been
// inactive for too long.
func (s *Server) lookupConsumer(st *stream, name string) (*consumer, error) {
	c := st.consumers[name]
	if c == nil {
		return nil, jetstream.ErrConsumerNotFound
	}
	if limit := c.cfg.InactiveThreshold; limit > 0 && c.cfg.Durable == "" && len(c.pulls) == 0 && time.Since(c.lastActive) > limit {
		delete(st.consumers, name)
		return nil, jetstream.ErrConsumerNotFound
	}
	c.lastActive = time.Now()
	return c, nil
}

// messageBatch is the result of a fetch.
type messageBatch struct {
	ch     chan jetstream.Msg
	mu     sync.Mutex
	err    error
	closed bool
}

func (b *messageBatch) Messages() <-chan jetstream.Msg { return b.ch }

func (b *messageBatch) Error() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

func (b *messageBatch) isClosed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.closed
}

func (b *messageBatch) close(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.closed, b.err = true, err
	close(b.ch)
}

func (b *messageBatch) addMessages(msgs []jetstream.Msg) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range msgs {
		if b.closed {
			return
		}
		b.ch <- m // never blocks: the buffer holds the whole request
	}
}

// Fetch implements jetstream.Consumer.
func (h *consumerHandle) Fetch(n int, opts ...jetstream.FetchOpt) (jetstream.MessageBatch, error) {
	o, err := parseFetchOptions(opts)
	if err != nil {
		return nil, err
	}
	b := &messageBatch{ch: make(chan jetstream.Msg, n)}
	h.sendPullRequest(b, n, o.noWait)
	t := time.AfterFunc(o.expires+timeoutJitter(h.client.name, h.stream, h.name), func() { b.close(nil) })
	if o.ctx != nil {
		context.AfterFunc(o.ctx, func() {
			t.Stop()
			b.close(o.ctx.Err())
		})
	}
	return b, nil
}

// FetchNoWait implements jetstream.Consumer.
func (h *consumerHandle) FetchNoWait(n int) (jetstream.MessageBatch, error) {
	b := &messageBatch{ch: make(chan jetstream.Msg, n)}
	h.sendPullRequest(b, n, true)
	time.AfterFunc(30*time.Second, func() { b.close(nil) })
	return b, nil
}

func (h *consumerHandle) sendPullRequest(b *messageBatch, n int, noWait bool) {
	s, client := h.client.server, h.client
	if err := client.connectionError(); err != nil {
		b.close(err)
		return
	}
	s.opts.Net.Submit(&Event{Client: client.name, Kind: Request, Stream: h.stream, Verb: "fetch", What: h.info.Config.FilterSubject, Arrive: func(f Fate) {
		s.mu.Lock()
		defer s.unlockAndFlush()
		st := s.streams[h.stream]
		if st == nil || f.Nobody || f.Refuse != nil {
			b.close(nats.ErrNoResponders)
			return
		}
		c, err := s.lookupConsumer(st, h.name)
		if err != nil {
			b.close(nats.ErrNoResponders)
			return
		}
		p := &pullRequest{client: client, remaining: n, deliver: b.addMessages, close: b.close, isDone: func() bool { return b.isClosed() || client.connectionError() != nil }}
		if noWait {
			s.deliver(c, p, Fate{})
			b.close(nil)
			return
		}
		c.pulls = append(c.pulls, p)
		s.scheduleDelivery(c)
	}})
}

// jsMsg is a message delivered by a consumer.
type jsMsg struct {
	jetstream.Msg
	client      *Client
	consumer    *consumer
	stored      *message
	consumerSeq uint64
	deliveries  uint64
	numPending  uint64
	settled     atomic.Bool // set by an ack or nak
}

func (m *jsMsg) Data() []byte         { return slices.Clone(m.stored.data) }
func (m *jsMsg) Headers() nats.Header { return m.stored.header }
func (m *jsMsg) Subject() string      { return m.stored.subject }
func (m *jsMsg) Reply() string {
	return fmt.Sprintf("$JS.ACK.%s.%s.%d.%d.%d.%d.%d", m.consumer.stream.cfg.Name, m.consumer.cfg.Name, m.deliveries, m.stored.seq, m.consumerSeq, m.stored.storedAt.UnixNano(), m.numPending)
}

func (m *jsMsg) Metadata() (*jetstream.MsgMetadata, error) {
	return &jetstream.MsgMetadata{Sequence: jetstream.SequencePair{Consumer: m.consumerSeq, Stream: m.stored.seq}, NumDelivered: m.deliveries,
		NumPending: m.numPending, Timestamp: m.stored.storedAt, Stream: m.consumer.stream.cfg.Name, Consumer: m.consumer.cfg.Name}, nil
}

// sendAck submits an ack or nak without waiting for a response.
func (m *jsMsg) sendAck(verb string, do func(*Server)) error {
	s := m.client.server
	if m.settled.Swap(true) {
		return jetstream.ErrMsgAlreadyAckd
	}
	if err := m.client.connectionError(); err != nil {
		return err
	}
	s.opts.Net.Submit(&Event{Client: m.client.name, Kind: Request, Stream: m.consumer.stream.cfg.Name, Verb: verb, What: m.stored.subject, Arrive: func(f Fate) {
		if f.Nobody || f.Refuse != nil {
			return
		}
		s.mu.Lock()
		defer s.unlockAndFlush()
		do(s)
	}})
	return nil
}

func (m *jsMsg) Ack() error {
	return m.sendAck("ack", func(s *Server) { s.handleAck(m.consumer, m.stored.seq, false, 0) })
}

func (m *jsMsg) Nak() error {
	return m.sendAck("nak", func(s *Server) { s.handleAck(m.consumer, m.stored.seq, true, 0) })
}

func (m *jsMsg) NakWithDelay(d time.Duration) error {
	return m.sendAck("nak", func(s *Server) { s.handleAck(m.consumer, m.stored.seq, true, d) })
}

// DoubleAck succeeds even if the message was redelivered to another client, as on a
// real server.
func (m *jsMsg) DoubleAck(ctx context.Context) error {
	if m.settled.Swap(true) {
		return jetstream.ErrMsgAlreadyAckd
	}
	_, err := roundTrip(ctx, m.client, m.consumer.stream.cfg.Name, "doubleack", m.stored.subject, func(s *Server, _ *stream, _ Fate) (struct{}, error) {
		s.handleAck(m.consumer, m.stored.seq, false, 0)
		return struct{}{}, nil
	})
	return err
}
