package journal

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// NewPublisher returns a publisher for one stream in the account of js. Give it a
// dedicated connection if its messages must not wait behind other traffic.
func NewPublisher(ctx context.Context, js jetstream.JetStream, stream string, opts Options) (*Relay, error) {
	return NewPublisherOn(ctx, On(js), stream, opts)
}

// NewPublisherOn is NewPublisher on another transport.
func NewPublisherOn(ctx context.Context, t Transport, stream string, opts Options) (*Relay, error) {
	opts = opts.withDefaults()
	lim, err := streamLimits(ctx, t, stream)
	if err != nil {
		return nil, err
	}
	w, err := newSender(t, stream, lim.replicas, opts.AckTimeout)
	if err != nil {
		return nil, err
	}
	if lim.async {
		opts.Sync = SyncLazy
	}
	p := &Relay{c: newCommitter(w, policyFor(opts.Sync, lim.replicas), opts), limit: lim.maxSize - headerRoom}
	p.c.start()
	return p, nil
}

// Relay implements Publisher for one JetStream stream.
type Relay struct {
	c     *committer
	limit int
}

// Publish implements Publisher.
func (p *Relay) Publish(msgs ...Message) {
	records := make([]*record, len(msgs))
	for i, m := range msgs {
		r := &record{subject: m.Subject, header: m.Header, data: m.Data, vp: -1, done: m.Done}
		if r.done == nil {
			r.done = func(uint64, error) {}
		}
		if size := m.size(); size > p.limit {
			r.err = tooLargeError(size, p.limit)
		} else if m.Subject == "" {
			r.err = fmt.Errorf("message has no subject")
		}
		records[i] = r
	}
	p.c.add(records...)
}

// size returns the size of the data and headers, as the server counts it.
func (m Message) size() int {
	n := len(m.Data)
	for k, vs := range m.Header {
		for _, v := range vs {
			n += len(k) + len(v) + len(": \r\n")
		}
	}
	return n
}

// Close implements Publisher.
func (p *Relay) Close(ctx context.Context) error { return p.c.close(ctx) }

// Waiting returns the number of messages that are not stored yet.
func (p *Relay) Waiting() int {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	return len(p.c.queue) - p.c.head + p.c.heldCount + p.c.inFlight
}

// Stuck returns an error if publishing has been failing for a while, and nil otherwise.
func (p *Relay) Stuck() error {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	if since := p.c.failingSince; !since.IsZero() && time.Since(since) >= stuckThreshold {
		return fmt.Errorf("publishing to stream %s has been failing since %s: %w", p.c.sender.stream, since.UTC().Format(time.RFC3339), p.c.lastErr)
	}
	return nil
}

// stuckThreshold is how long publishing must fail before Stuck reports it.
const stuckThreshold = 30 * time.Second
