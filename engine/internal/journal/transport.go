package journal

import (
	"context"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Transport is the part of JetStream and its connection that the journal uses. On
// returns the real implementation. Simulations substitute a fake, so that they exercise
// the whole journal, including its committer, fences and reader.
type Transport interface {
	// Connected reports whether a message sent now could arrive.
	Connected() bool
	// MaxPayload returns the maximum message size in bytes.
	MaxPayload() int64
	// Send sends a message without waiting. It must not retain m. Messages from one sender
	// arrive in order or not at all.
	Send(m *nats.Msg) error
	// Listen calls fn, one message at a time, for subjects that start with inbox. stop
	// unsubscribes.
	Listen(fn nats.MsgHandler) (inbox string, stop func(), err error)
	// Interrupted returns a channel that receives a value when the connection is lost,
	// along with any responses in flight. stop releases the channel.
	Interrupted() (lost <-chan nats.Status, stop func())
	// API sends a JetStream API request to the leader and returns the JSON response. name
	// is the request subject without the API prefix.
	API(ctx context.Context, name string, body []byte) ([]byte, error)
	// Stream returns a stream with its current state.
	Stream(ctx context.Context, name string) (jetstream.Stream, error)
	// DeleteConsumer removes a consumer.
	DeleteConsumer(ctx context.Context, stream, consumer string) error
}

// On returns a Transport that uses the connection of js.
func On(js jetstream.JetStream) Transport { return &transport{JetStream: js, nc: js.Conn()} }

type transport struct {
	jetstream.JetStream
	nc *nats.Conn
}

func (t *transport) Connected() bool        { return t.nc.IsConnected() }
func (t *transport) MaxPayload() int64      { return t.nc.MaxPayload() }
func (t *transport) Send(m *nats.Msg) error { return t.nc.PublishMsg(m) }

func (t *transport) Listen(fn nats.MsgHandler) (string, func(), error) {
	inbox := t.nc.NewInbox() + "."
	sub, err := t.nc.Subscribe(inbox+"*", fn)
	if err != nil {
		return "", nil, err
	}
	// Acknowledgments are small, and dropping them as a slow consumer would cause unknown
	// outcomes.
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return "", nil, err
	}
	// Unsubscribe fails only if the connection is closed, which also ends the
	// subscription.
	return inbox, func() { _ = sub.Unsubscribe() }, nil
}

func (t *transport) Interrupted() (<-chan nats.Status, func()) {
	lost := t.nc.StatusChanged(nats.RECONNECTING, nats.DISCONNECTED, nats.CLOSED)
	return lost, func() { t.nc.RemoveStatusListener(lost) }
}

func (t *transport) API(ctx context.Context, name string, body []byte) ([]byte, error) {
	answer, err := t.nc.RequestWithContext(ctx, apiPrefix(t.JetStream)+name, body)
	if err != nil {
		return nil, err
	}
	return answer.Data, nil
}

func apiPrefix(js jetstream.JetStream) string {
	o := js.Options()
	switch {
	case o.APIPrefix != "":
		return strings.TrimSuffix(o.APIPrefix, ".") + "."
	case o.Domain != "":
		return "$JS." + o.Domain + ".API."
	}
	return jetstream.DefaultAPIPrefix
}
