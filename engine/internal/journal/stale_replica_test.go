package journal_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
)

// staleReplica is a connection to a real cluster on which reads are answered as by a
// replica that has only the first staleSeq messages. Writes go to the real leader.
type staleReplica struct {
	journal.Transport
	staleReads atomic.Int64 // how many more stream states and messages are stale
}

const staleSeq = 20

func (s *staleReplica) API(ctx context.Context, name string, body []byte) ([]byte, error) {
	if strings.HasPrefix(name, "STREAM.MSG.GET.") && s.staleReads.Add(-1) >= 0 {
		return []byte(`{"error":{"code":404,"err_code":10037,"description":"no message found"}}`), nil
	}
	if strings.HasPrefix(name, "STREAM.INFO.") && s.staleReads.Add(-1) >= 0 {
		return fmt.Appendf(nil, `{"state":{"last_seq":%d}}`, staleSeq), nil
	}
	return s.Transport.API(ctx, name, body)
}

func (s *staleReplica) Stream(ctx context.Context, name string) (jetstream.Stream, error) {
	stream, err := s.Transport.Stream(ctx, name)
	if err != nil || s.staleReads.Add(-1) < 0 {
		return stream, err
	}
	stream.CachedInfo().State.LastSeq = staleSeq
	return staleStream{stream}, nil
}

type staleStream struct{ jetstream.Stream }

// CreateConsumer returns a consumer that lists the messages that the replica has, and
// delivers the others as the replica catches up.
func (s staleStream) CreateConsumer(ctx context.Context, cfg jetstream.ConsumerConfig) (jetstream.Consumer, error) {
	cfg.DeliverPolicy, cfg.OptStartSeq = jetstream.DeliverAllPolicy, 0
	consumer, err := s.Stream.CreateConsumer(ctx, cfg)
	if err == nil {
		consumer.CachedInfo().NumPending = staleSeq
	}
	return consumer, err
}

func TestStaleReplica(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow: starts a cluster of three NATS servers")
	}
	nc, err := nats.Connect(newCluster(t, 3)[0].ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, func(ctx context.Context) error { return journal.EnsureStreams(ctx, js, journal.Streams(3)...) })
	replica := &staleReplica{Transport: journal.On(js)}
	j, err := journal.OpenOn(t.Context(), replica, journal.Options{AckTimeout: generousTimeout})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeJournal(t, j) })
	const partitions, records = 10, 100
	var filters []string
	for p := 1; p <= partitions; p++ {
		mustOwn(t, j, p)
		filters = append(filters, fmt.Sprintf("penstock.log.%d.>", p))
	}
	if failed := appendAll(t, j, "a", records, partitions); len(failed) > 0 {
		t.Fatalf("%d records failed: %v", len(failed), failed)
	}

	t.Run("is not mistaken for lost records", func(t *testing.T) {
		replica.staleReads.Store(2)
		if _, err := j.At(t.Context(), records); !errors.Is(err, journal.ErrUnavailable) || errors.Is(err, journal.ErrLost) {
			t.Errorf("At: %v, want ErrUnavailable", err)
		}
		replica.staleReads.Store(1)
		if err := j.From(t.Context(), records, func(journal.Entry) error { return nil }); !errors.Is(err, journal.ErrUnavailable) || errors.Is(err, journal.ErrLost) {
			t.Errorf("From: %v, want ErrUnavailable", err)
		}
		replica.staleReads.Store(1)
		errDelivered := errors.New("delivered")
		if err := j.Tail(t.Context(), records, func(journal.Entry) error { return errDelivered }); !errors.Is(err, errDelivered) {
			t.Errorf("Tail: %v, want it to retry", err)
		}
	})
	t.Run("must catch up before a takeover completes", func(t *testing.T) {
		replica.staleReads.Store(1000)
		subjects := map[string]bool{}
		if err := j.LastPerSubject(t.Context(), filters, func(e journal.Entry) error { subjects[e.Subject] = true; return nil }); err != nil {
			t.Fatal(err)
		}
		if len(subjects) != records {
			t.Errorf("read %d subjects, want %d", len(subjects), records)
		}
	})
	t.Run("does not hide a real loss", func(t *testing.T) {
		replica.staleReads.Store(0)
		if _, err := j.At(t.Context(), 10*records); !errors.Is(err, journal.ErrLost) {
			t.Errorf("At beyond the end: %v, want ErrLost", err)
		}
	})
}

func TestStreams_AreCompressedOnlyWithOneReplica(t *testing.T) {
	for replicas, want := range map[int]jetstream.StoreCompression{1: jetstream.S2Compression, 3: jetstream.NoCompression} {
		for _, config := range journal.Streams(replicas) {
			if config.Compression != want {
				t.Errorf("%s with %d replicas has compression %s, want %s", config.Name, replicas, config.Compression, want)
			}
		}
	}
}
