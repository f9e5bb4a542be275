package fakejs

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Client is a connection to the server.
type Client struct {
	jetstream.JetStream // nil, so calling an unimplemented method panics

	server   *Server
	name     string
	closedCh chan struct{} // closed by Close

	mu              sync.Mutex
	closed          bool
	disconnected    bool
	connGeneration  int // incremented on disconnect; responses to earlier generations are dropped
	inboxCount      int
	listeners       map[string]*listener
	statusListeners map[chan nats.Status]bool
	pendingBatches  map[string]*pendingBatch
}

type pendingBatch struct {
	msgs   []*message
	sentAt []time.Time
}

// Client returns a new connection. The name appears in all of its events.
func (s *Server) Client(name string) *Client {
	c := &Client{server: s, name: name, closedCh: make(chan struct{}), listeners: map[string]*listener{}, statusListeners: map[chan nats.Status]bool{},
		pendingBatches: map[string]*pendingBatch{}}
	s.mu.Lock()
	s.clients = append(s.clients, c)
	s.mu.Unlock()
	return c
}

// Close closes the connection permanently, as a process exit does. Requests that
// were already sent may still arrive.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.closed = true
	close(c.closedCh)
	for _, l := range c.listeners {
		l.close()
	}
	c.notifyStatus(nats.CLOSED)
}

// Disconnect interrupts the connection until Reconnect. Responses in flight are
// lost.
func (c *Client) Disconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.disconnected {
		return
	}
	c.disconnected = true
	c.connGeneration++
	c.pendingBatches = map[string]*pendingBatch{}
	c.notifyStatus(nats.RECONNECTING)
}

// Reconnect restores an interrupted connection.
func (c *Client) Reconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disconnected = false
}

func (c *Client) notifyStatus(s nats.Status) {
	for ch := range c.statusListeners {
		select {
		case ch <- s:
		default:
		}
	}
}

// connectionError returns the reason that the client cannot send, or nil.
func (c *Client) connectionError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return nats.ErrConnectionClosed
	case c.disconnected:
		return nats.ErrDisconnected
	}
	return nil
}

func (c *Client) generation() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.connGeneration
}

// Connected implements journal.Transport.
func (c *Client) Connected() bool { return c.connectionError() == nil }

// MaxPayload implements journal.Transport.
func (c *Client) MaxPayload() int64 { return 1 << 20 }

// listener queues messages and passes them to a handler one at a time.
type listener struct {
	mu     sync.Mutex
	cond   *sync.Cond
	queue  []*nats.Msg
	closed bool
}

func (l *listener) run(fn nats.MsgHandler) {
	for {
		l.mu.Lock()
		for len(l.queue) == 0 && !l.closed {
			l.cond.Wait()
		}
		if l.closed {
			l.mu.Unlock()
			return
		}
		m := l.queue[0]
		l.queue = l.queue[1:]
		l.mu.Unlock()
		fn(m)
	}
}

func (l *listener) enqueue(m *nats.Msg) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue = append(l.queue, m)
	l.cond.Signal()
}

func (l *listener) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.cond.Signal()
}

// Listen implements journal.Transport.
func (c *Client) Listen(fn nats.MsgHandler) (string, func(), error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return "", nil, nats.ErrConnectionClosed
	}
	c.inboxCount++
	inbox := fmt.Sprintf("_INBOX.%s.%d.", c.name, c.inboxCount)
	l := &listener{}
	l.cond = sync.NewCond(&l.mu)
	c.listeners[inbox] = l
	go l.run(fn)
	return inbox, func() {
		l.close()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.listeners, inbox)
	}, nil
}

// dispatchReply passes a response to the listener for its inbox.
func (c *Client) dispatchReply(m *nats.Msg) {
	c.mu.Lock()
	l := c.listeners[m.Subject[:strings.LastIndexByte(m.Subject, '.')+1]]
	c.mu.Unlock()
	if l != nil {
		l.enqueue(m)
	}
}

// Interrupted implements journal.Transport.
func (c *Client) Interrupted() (<-chan nats.Status, func()) {
	ch := make(chan nats.Status, 10)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.statusListeners[ch] = true
	return ch, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.statusListeners, ch)
	}
}

// Send implements journal.Transport. A batch's messages are held back and sent
// together with the commit message.
func (c *Client) Send(m *nats.Msg) error {
	if err := c.connectionError(); err != nil {
		return err
	}
	one := &message{subject: m.Subject, header: cloneHeader(m.Header), data: append([]byte(nil), m.Data...)}
	id := m.Header.Get("Nats-Batch-Id")
	if id == "" {
		c.submit("publish", m.Reply, []*message{one}, nil)
		return nil
	}
	c.mu.Lock()
	b := c.pendingBatches[id]
	if b == nil {
		b = &pendingBatch{}
		c.pendingBatches[id] = b
	}
	b.msgs, b.sentAt = append(b.msgs, one), append(b.sentAt, time.Now())
	commit := m.Header.Get("Nats-Batch-Commit") != ""
	if commit {
		delete(c.pendingBatches, id)
	}
	c.mu.Unlock()
	if commit {
		c.submit("batch", m.Reply, b.msgs, b.sentAt)
	}
	return nil
}

func cloneHeader(h nats.Header) nats.Header {
	if len(h) == 0 {
		return nil
	}
	out := make(nats.Header, len(h))
	for k, v := range h {
		out[k] = append([]string(nil), v...)
	}
	return out
}

// fingerprint returns a deterministic description of msgs.
func fingerprint(msgs []*message) string {
	h := fnv.New64a()
	for _, m := range msgs {
		fmt.Fprint(h, m.subject, m.header.Get(jetstream.ExpectedLastSubjSeqHeader), m.header.Get(jetstream.ExpectedLastSeqHeader))
		h.Write(m.data)
	}
	return fmt.Sprintf("%s +%d %x", msgs[0].subject, len(msgs)-1, h.Sum64())
}

// submit passes a publish request to the simulated network.
func (c *Client) submit(verb, reply string, msgs []*message, sent []time.Time) {
	s := c.server
	s.mu.Lock()
	stream := ""
	if st := s.streamForSubject(msgs[0].subject); st != nil {
		stream = st.cfg.Name
	}
	s.mu.Unlock()
	life := c.generation()
	what := fingerprint(msgs)
	var writes []Stored
	for _, m := range msgs {
		writes = append(writes, Stored{Subject: m.subject, Header: m.header, Data: m.data})
	}
	s.opts.Net.Submit(&Event{Client: c.name, Kind: Request, Stream: stream, Verb: verb, What: what, Writes: writes, Arrive: func(f Fate) {
		m := s.handlePublish(verb, msgs, sent, f)
		if f.Refuse != nil && f.Yet {
			s.opts.Net.Submit(&Event{Client: c.name, Kind: Request, Stream: stream, Verb: verb, What: what, Writes: writes, Again: true, Arrive: func(f Fate) {
				s.handlePublish(verb, msgs, sent, f)
			}})
		}
		if m == nil || f.Mute || reply == "" {
			return
		}
		m.Subject = reply
		s.opts.Net.Submit(&Event{Client: c.name, Kind: Answer, Stream: stream, Verb: verb, What: what, Arrive: func(Fate) {
			if c.generation() == life {
				c.dispatchReply(m)
			}
		}})
	}})
}

// handlePublish executes a publish and returns the response, or nil if there is
// none.
func (s *Server) handlePublish(verb string, msgs []*message, sent []time.Time, f Fate) *nats.Msg {
	s.mu.Lock()
	defer s.unlockAndFlush()
	st := s.streamForSubject(msgs[0].subject)
	switch {
	case st == nil, f.Nobody:
		return &nats.Msg{Header: nats.Header{"Status": {"503"}}}
	case st.frozen:
		return nil
	}
	a := pubAck{Stream: st.cfg.Name, Error: f.Refuse}
	switch {
	case f.Refuse != nil:
	case verb == "batch":
		if f.Gap && len(msgs) > 1 {
			msgs, sent = append(msgs[:1:1], msgs[2:]...), append(sent[:1:1], sent[2:]...)
		}
		a = s.commitBatch(st, msgs, sent)
	default:
		a = s.publish(st, msgs[0])
	}
	if a.uncommitted {
		return nil
	}
	data, _ := json.Marshal(a) // a pubAck always encodes
	return &nats.Msg{Data: data}
}

// defaultRequestTimeout applies to requests whose context has no deadline.
const defaultRequestTimeout = 5 * time.Second

// errNoResponse means that the server does not respond to a request.
var errNoResponse = errors.New("no answer")

// roundTrip sends a request that runs do on the server, and waits for the response.
func roundTrip[T any](ctx context.Context, c *Client, stream, verb, what string, do func(*Server, *stream, Fate) (T, error)) (T, error) {
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultRequestTimeout)
		defer cancel()
	}
	type result struct {
		v   T
		err error
	}
	var none T
	if err := c.connectionError(); err != nil {
		return none, err
	}
	s, life := c.server, c.generation()
	came := make(chan result, 1)
	answer := func(r result) {
		s.opts.Net.Submit(&Event{Client: c.name, Kind: Answer, Stream: stream, Verb: verb, What: what, Arrive: func(Fate) {
			if c.generation() == life {
				came <- r
			}
		}})
	}
	arrive := func(f Fate) (r result) {
		s.mu.Lock()
		defer s.unlockAndFlush()
		st := s.streams[stream]
		switch {
		case st == nil && stream != "":
			r.err = jetstream.ErrStreamNotFound
		case st != nil && st.frozen:
			r.err = errNoResponse
		default:
			r.v, r.err = do(s, st, f)
		}
		return r
	}
	s.opts.Net.Submit(&Event{Client: c.name, Kind: Request, Stream: stream, Verb: verb, What: what, Arrive: func(f Fate) {
		r := result{}
		switch {
		case f.Nobody:
			r.err = nats.ErrNoResponders
		case f.Refuse != nil:
			r.err = f.Refuse.toAPIError()
			if f.Yet {
				s.opts.Net.Submit(&Event{Client: c.name, Kind: Request, Stream: stream, Verb: verb, What: what, Arrive: func(f Fate) {
					if f.Refuse == nil && !f.Nobody {
						arrive(f)
					}
				}})
			}
		default:
			r = arrive(f)
		}
		if !f.Mute && r.err != errNoResponse {
			answer(r)
		}
	}})
	select {
	case r := <-came:
		return r.v, r.err
	case <-ctx.Done():
		time.Sleep(timeoutJitter(c.name, verb, what))
		return none, ctx.Err()
	case <-c.closedCh:
		return none, nats.ErrConnectionClosed
	}
}

// timeoutJitter returns a small, deterministic delay derived from keys. It keeps two
// timeouts from firing at the same instant, so that their order does not depend on
// the scheduler.
func timeoutJitter(keys ...string) time.Duration {
	h := fnv.New64a()
	for _, a := range keys {
		h.Write([]byte(a))
	}
	return time.Duration(1 + h.Sum64()%99_999)
}

// API implements journal.Transport for the stream info and get message requests.
func (c *Client) API(ctx context.Context, name string, body []byte) ([]byte, error) {
	if in, ok := strings.CutPrefix(name, "STREAM.INFO."); ok {
		return c.streamInfo(ctx, in, body)
	}
	in, ok := strings.CutPrefix(name, "STREAM.MSG.GET.")
	if !ok {
		return nil, fmt.Errorf("the fake JetStream does not know %s", name)
	}
	var q struct {
		Last string `json:"last_by_subj"`
		Next string `json:"next_by_subj"`
		Seq  uint64 `json:"seq"`
	}
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, err
	}
	answer, err := roundTrip(ctx, c, in, "last", q.Last, func(_ *Server, st *stream, _ Fate) (any, error) {
		m := st.messageAt(q.Seq)
		switch {
		case q.Next != "":
			m = st.nextMatching(q.Next, q.Seq)
		case q.Seq == 0:
			m = st.lastMatching(q.Last)
		}
		if m == nil {
			return map[string]any{"error": Refusal{404, 10037, "no message found"}}, nil
		}
		return map[string]any{"message": map[string]any{"subject": m.subject, "seq": m.seq, "time": m.storedAt,
			"data": base64.StdEncoding.EncodeToString(m.data)}}, nil
	})
	return encodeResponse(answer, err)
}

// streamInfo handles STREAM.INFO, including its subject filter.
func (c *Client) streamInfo(ctx context.Context, name string, body []byte) ([]byte, error) {
	var q struct {
		Filter string `json:"subjects_filter"`
		Offset int    `json:"offset"`
	}
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, err
	}
	answer, err := roundTrip(ctx, c, name, "stream.info", q.Filter, func(s *Server, st *stream, _ Fate) (any, error) {
		info := s.streamInfo(st, q.Filter)
		if q.Offset > 0 { // the first page contains all subjects
			info.State.Subjects = nil
		}
		return info, nil
	})
	return encodeResponse(answer, err)
}

// encodeResponse returns a result or API error in the server's wire format.
func encodeResponse(answer any, err error) ([]byte, error) {
	if refused := new(jetstream.APIError); errors.As(err, &refused) {
		answer, err = map[string]any{"error": Refusal{refused.Code, int(refused.ErrorCode), refused.Description}}, nil
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}

// nextMatching returns the first message at or after seq whose subject matches
// filter.
func (st *stream) nextMatching(filter string, seq uint64) *message {
	for _, m := range st.msgs {
		if m.seq >= seq && Matches(filter, m.subject) {
			return m
		}
	}
	return nil
}

// Publish implements jetstream.JetStream.
func (c *Client) Publish(ctx context.Context, subject string, data []byte, opts ...jetstream.PublishOpt) (*jetstream.PubAck, error) {
	return c.PublishMsg(ctx, &nats.Msg{Subject: subject, Data: data}, opts...)
}

// PublishMsg implements jetstream.JetStream.
func (c *Client) PublishMsg(ctx context.Context, m *nats.Msg, opts ...jetstream.PublishOpt) (*jetstream.PubAck, error) {
	h := cloneHeader(m.Header)
	if h == nil {
		h = nats.Header{}
	}
	if err := setPublishHeaders(h, opts); err != nil {
		return nil, err
	}
	one := &message{subject: m.Subject, header: h, data: append([]byte(nil), m.Data...)}
	a, err := c.publishAndWait(ctx, "publish", []*message{one}, nil)
	if err != nil {
		return nil, err
	}
	return &jetstream.PubAck{Stream: a.Stream, Sequence: a.Seq, Duplicate: a.Duplicate}, nil
}

// PublishBatch publishes msgs as one atomic batch, or a single message without batch
// headers, and returns the last sequence.
func (c *Client) PublishBatch(ctx context.Context, msgs ...*nats.Msg) (uint64, error) {
	list, sent := make([]*message, len(msgs)), make([]time.Time, len(msgs))
	for i, m := range msgs {
		h := cloneHeader(m.Header)
		if len(msgs) > 1 {
			if h == nil {
				h = nats.Header{}
			}
			h.Set("Nats-Batch-Id", "batch")
			h.Set("Nats-Batch-Sequence", fmt.Sprint(i+1))
		}
		list[i], sent[i] = &message{subject: m.Subject, header: h, data: append([]byte(nil), m.Data...)}, time.Now()
	}
	verb := "publish"
	if len(msgs) > 1 {
		verb = "batch"
	}
	a, err := c.publishAndWait(ctx, verb, list, sent)
	if err != nil {
		return 0, err
	}
	return a.Seq, nil
}

// publishAndWait publishes msgs and waits for the acknowledgment.
func (c *Client) publishAndWait(ctx context.Context, verb string, msgs []*message, sent []time.Time) (pubAck, error) {
	name := ""
	c.server.mu.Lock()
	if st := c.server.streamForSubject(msgs[0].subject); st != nil {
		name = st.cfg.Name
	}
	c.server.mu.Unlock()
	return roundTrip(ctx, c, name, verb, fingerprint(msgs), func(s *Server, st *stream, f Fate) (pubAck, error) {
		if st == nil {
			return pubAck{}, jetstream.ErrNoStreamResponse
		}
		var a pubAck
		if verb == "batch" {
			a = s.commitBatch(st, msgs, sent)
		} else {
			a = s.publish(st, msgs[0])
		}
		switch {
		case a.uncommitted:
			return a, errNoResponse
		case a.Error != nil:
			return a, a.Error.toAPIError()
		}
		return a, nil
	})
}
