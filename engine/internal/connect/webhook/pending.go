package webhook

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

// Request is a Git provider's webhook whose signature has been verified.
type Request struct {
	Header   http.Header `json:"header"`
	Body     []byte      `json:"body"`
	Received time.Time   `json:"received"`
}

// Pending stores a connection's webhooks that wait for the provider's API. Most providers
// do not repeat a failed delivery, and GitLab disables a webhook that keeps failing, so
// responding with an error would lose events.
type Pending struct {
	kv     jetstream.KeyValue
	kind   string
	prefix string
}

// PendingOf returns the name under which the status of a connection's pending webhooks is
// tracked. See connect.Memory.
func PendingOf(connection string) string { return connection + "/pending" }

// NewPending returns the pending webhooks of a connection.
func NewPending(kv jetstream.KeyValue, c connect.Connection) Pending {
	return Pending{kv, c.Kind, events.Token(PendingOf(c.Name)) + ".request."}
}

// Add stores the request of a delivery, unless it is already pending. It keeps only the
// headers that Read needs, because others contain the webhook's secret.
func (p Pending) Add(ctx context.Context, deliveryID string, r Request) error {
	header := http.Header{}
	for _, name := range slices.Concat(senders[p.kind].events, senders[p.kind].ids, []string{"Content-Type", gitLabEventHeader}) {
		if value := r.Header.Get(name); value != "" {
			header.Set(name, value)
		}
	}
	r.Header = header
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if err := errors.Join(json.NewEncoder(w).Encode(r), w.Close()); err != nil {
		return err
	}
	_, err := p.kv.Create(ctx, p.prefix+digest(deliveryID), packed.Bytes())
	if errors.Is(err, jetstream.ErrKeyExists) {
		return nil
	}
	return err
}

// Watch returns a watcher that reports each request that is added from now on.
func (p Pending) Watch(ctx context.Context) (jetstream.KeyWatcher, error) {
	return p.kv.Watch(ctx, p.prefix+"*", jetstream.UpdatesOnly(), jetstream.MetaOnly(), jetstream.IgnoreDeletes())
}

// Drain calls process for each pending request, oldest first, and removes those for which
// it succeeds. It returns how many remain and the first error. It stops early if the
// provider is unavailable, because the other requests would fail too.
func (p Pending) Drain(ctx context.Context, process func(Request) error) (remaining int, first error) {
	var entries []jetstream.KeyValueEntry
	err := connect.Entries(ctx, p.kv, p.prefix+"*", func(e jetstream.KeyValueEntry) error {
		entries = append(entries, e)
		return nil
	})
	if err != nil {
		return 0, err
	}
	remaining = len(entries)
	unavailable := 0
	for _, e := range entries {
		r, err := decodeRequest(e.Value())
		if err == nil {
			err = process(r)
		}
		if err == nil {
			err = p.kv.Delete(ctx, e.Key())
		}
		if err == nil {
			remaining--
		} else if first == nil {
			first = err
		}
		if _, busy := errors.AsType[*connect.Busy](err); busy {
			unavailable++
		}
		if unavailable == maxUnavailable || ctx.Err() != nil {
			break
		}
	}
	return remaining, first
}

// maxUnavailable is how many requests of one Drain may find the provider unavailable. It is
// more than one because a single large comparison can time out.
const maxUnavailable = 5

func decodeRequest(packed []byte) (r Request, err error) {
	text, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		err = json.NewDecoder(text).Decode(&r)
	}
	if err != nil {
		return r, fmt.Errorf("cannot decode a stored webhook: %w", err)
	}
	return r, nil
}
