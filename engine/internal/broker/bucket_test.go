package broker

import (
	"errors"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
)

func TestBucketGet_ReadsFromLeaderAndMatchesClient(t *testing.T) {
	t.Parallel()
	ctx, js := t.Context(), natstest.JetStream(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	client, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test"})
	must(err)
	for _, key := range []string{"doc.a=2E/b-c_D", "doc.a=2E/b-c_D", "deleted", "purged"} {
		_, err := client.PutString(ctx, key, "of "+key)
		must(err)
	}
	must(client.Delete(ctx, "deleted"))
	must(client.Purge(ctx, "purged"))
	kv, err := Bucket(ctx, js, "test")
	must(err)

	for _, key := range []string{"doc.a=2E/b-c_D", "deleted", "purged", "never", "doc.*", "doc.>", "doc.", "doc..a", "a b", ""} {
		want, refused := client.Get(ctx, key)
		got, err := kv.Get(ctx, key)
		if !errors.Is(err, refused) {
			t.Errorf("%q: %v, want %v", key, err, refused)
		} else if err == nil && (got.Key() != key || string(got.Value()) != string(want.Value()) || got.Revision() != want.Revision() || !got.Created().Equal(want.Created())) {
			t.Errorf("%q: %+v, want %+v", key, got, want)
		}
	}

	replicas, err := js.Conn().SubscribeSync("$JS.API.DIRECT.GET.>")
	must(err)
	for _, c := range []struct {
		kv    jetstream.KeyValue
		asked int
	}{{kv, 0}, {client, 1}} {
		_, err := c.kv.Get(ctx, "doc.a=2E/b-c_D")
		must(err)
		must(js.Conn().Flush())
		if n, _, _ := replicas.Pending(); n != c.asked {
			t.Errorf("%T has asked replicas %d times, want %d", c.kv, n, c.asked)
		}
	}
}

// electingCluster is a fake cluster that has no leader until it receives its second
// request.
type electingCluster struct {
	nats.JetStreamManager
	requested bool
}

func (e *electingCluster) GetLastMsg(string, string, ...nats.JSOpt) (*nats.RawStreamMsg, error) {
	if !e.requested {
		e.requested = true
		return nil, &nats.APIError{Code: 503, ErrorCode: 10008, Description: "JetStream system temporarily unavailable"}
	}
	return &nats.RawStreamMsg{Data: []byte("value")}, nil
}

func TestBucketGet_RetriesDuringElection(t *testing.T) {
	t.Parallel()
	kv := &leaderBucket{natstest.Bucket(t), &electingCluster{}}
	if e, err := kv.Get(t.Context(), "key"); err != nil || string(e.Value()) != "value" {
		t.Errorf("got %v, %v", e, err)
	}
}
