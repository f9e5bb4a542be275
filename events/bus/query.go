package bus

import (
	"cmp"
	"context"
	"errors"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
)

// querySubject returns the subject on which a principal receives queries about topic.
// It is under the principal's inbox, which no one else in its account may read.
func querySubject(inbox, topic string) string { return inbox + ".ask." + topic }

// Answer responds to the engine's queries about topic until ctx is done. Every process
// of the principal receives each query; answer returns nil to let another process
// respond.
func (c *Conn) Answer(ctx context.Context, topic string, answer func(request []byte) []byte) error {
	inbox := cmp.Or(c.cred.InboxPrefix, InboxPrefix(c.cred.Name))
	sub, err := c.nc.Subscribe(querySubject(inbox, topic), func(m *nats.Msg) {
		go func() { // answer may block until there is new data
			if p := answer(m.Data); p != nil && m.Reply != "" {
				if err := m.Respond(p); err != nil {
					c.log.Warn("could not send a response", "topic", topic, "error", err)
				}
			}
		}()
	})
	if err != nil {
		return err
	}
	<-ctx.Done()
	return sub.Unsubscribe()
}

// Ask queries workers about topic over the engine's connection to their account, and
// returns the first response. Workers may publish only task output, so the reply
// subject is an output subject.
func Ask(ctx context.Context, nc *nats.Conn, workers []string, topic string, request []byte) ([]byte, error) {
	reply := "penstock.output.ask." + events.Token(nats.NewInbox()[len(nats.InboxPrefix):])
	sub, err := nc.SubscribeSync(reply)
	if err != nil {
		return nil, err
	}
	defer sub.Unsubscribe()
	for _, worker := range workers {
		if err := nc.PublishRequest(querySubject(InboxPrefix(worker), topic), reply, request); err != nil {
			return nil, err
		}
	}
	for range workers {
		m, err := sub.NextMsgWithContext(ctx)
		if errors.Is(err, nats.ErrNoResponders) { // this worker is not listening; another may be
			continue
		}
		if err != nil {
			return nil, err
		}
		return m.Data, nil
	}
	return nil, nats.ErrNoResponders
}
