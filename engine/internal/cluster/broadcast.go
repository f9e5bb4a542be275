package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
)

// notice is a broadcast to all other engines, or a response to one.
type notice struct {
	Format int             `json:"f"`
	From   string          `json:"from"`
	Body   json.RawMessage `json:"body,omitempty"`
	Error  string          `json:"error,omitempty"` // set only in responses
}

func topicSubject(topic string) string { return "penstock.engines." + topic }

// Listen calls f for each broadcast from another engine on a topic. If the sender
// expects a response, a non-nil result or error is sent back; otherwise this engine
// stays silent.
func (p *Peers) Listen(topic string, f func(ctx context.Context, body []byte) (any, error)) error {
	if p.o.Conn == nil {
		return nil
	}
	sub, err := p.o.Conn.Subscribe(topicSubject(topic), func(m *nats.Msg) {
		var n notice
		if json.Unmarshal(m.Data, &n) != nil || n.Format < 1 || n.Format > wireVersion || n.From == p.o.Instance || p.ctx.Err() != nil {
			return
		}
		p.work.Go(func() { p.handleNotice(m, n.Body, f) })
	})
	if err != nil {
		return fmt.Errorf("subscribe to messages from other engines: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.all = append(p.all, sub)
	return nil
}

func (p *Peers) handleNotice(m *nats.Msg, body []byte, f func(context.Context, []byte) (any, error)) {
	ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
	defer cancel()
	out, err := f(ctx, body)
	if m.Reply == "" || out == nil && err == nil {
		return
	}
	n := notice{Format: wireVersion, From: p.o.Instance}
	if err != nil {
		n.Error = err.Error()
	} else if n.Body, err = json.Marshal(out); err != nil {
		n.Error = err.Error()
	}
	data, err := json.Marshal(n)
	if err != nil { // unreachable: strings always encode
		return
	}
	p.answers.Add(nats.Msg{Subject: m.Reply, Data: data})
}

// Tell broadcasts to all other engines. Engines that are down miss the message.
func (p *Peers) Tell(topic string, body any) {
	if p.o.Conn == nil {
		return
	}
	data, err := p.encodeNotice(body)
	if err == nil {
		err = p.o.Conn.Publish(topicSubject(topic), data)
	}
	if err != nil {
		p.o.Log.Warn("could not notify the other engines", "topic", topic, "error", err)
	}
}

func (p *Peers) encodeNotice(body any) ([]byte, error) {
	raw, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(notice{Format: wireVersion, From: p.o.Instance, Body: raw})
}

// Gather broadcasts a request and collects the given number of responses. If wait
// elapses first, it returns those that arrived and an error.
func (p *Peers) Gather(ctx context.Context, topic string, body any, answers int, wait time.Duration) ([]json.RawMessage, error) {
	if p.o.Conn == nil || answers <= 0 {
		return nil, nil
	}
	data, err := p.encodeNotice(body)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	inbox := p.o.Conn.NewRespInbox()
	sub, err := p.o.Conn.SubscribeSync(inbox)
	if err != nil {
		return nil, err
	}
	defer sub.Unsubscribe() // if Unsubscribe fails, the subscription ends with the connection
	if err := p.o.Conn.PublishRequest(topicSubject(topic), inbox, data); err != nil {
		return nil, err
	}
	var got []json.RawMessage
	for len(got) < answers {
		m, err := sub.NextMsgWithContext(ctx)
		if err != nil {
			return got, fmt.Errorf("only %d of %d engines responded to %s: %w", len(got), answers, topic, err)
		}
		var n notice
		if err := json.Unmarshal(m.Data, &n); err != nil {
			return got, fmt.Errorf("cannot parse the response from another engine: %w", err)
		}
		if n.Error != "" {
			return got, fmt.Errorf("engine %s: %s", n.From, n.Error)
		}
		got = append(got, n.Body)
	}
	return got, nil
}
