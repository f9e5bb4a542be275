package journal_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
)

// hookedTransport runs a hook before a consumer is created.
type hookedTransport struct {
	journal.Transport
	beforeCreate func()
	fetch        func(jetstream.Consumer, int) (jetstream.MessageBatch, error) // replaces Fetch on the next consumer; may be nil
}

func (m *hookedTransport) Stream(ctx context.Context, name string) (jetstream.Stream, error) {
	s, err := m.Transport.Stream(ctx, name)
	return &hookedStream{s, m}, err
}

type hookedStream struct {
	jetstream.Stream
	m *hookedTransport
}

func (s *hookedStream) CreateConsumer(ctx context.Context, cfg jetstream.ConsumerConfig) (jetstream.Consumer, error) {
	if before := s.m.beforeCreate; before != nil {
		s.m.beforeCreate = nil
		before()
	}
	cons, err := s.Stream.CreateConsumer(ctx, cfg)
	if fetch := s.m.fetch; fetch != nil && err == nil {
		s.m.fetch = nil
		return &hookedConsumer{cons, fetch}, nil
	}
	return cons, err
}

// hookedConsumer is a consumer with a replaced Fetch.
type hookedConsumer struct {
	jetstream.Consumer
	fetch func(jetstream.Consumer, int) (jetstream.MessageBatch, error)
}

func (p *hookedConsumer) Fetch(n int, _ ...jetstream.FetchOpt) (jetstream.MessageBatch, error) {
	return p.fetch(p.Consumer, n)
}

// openHookedLog returns a journal that owns partition 1 and uses a hookedTransport.
func openHookedLog(t *testing.T) (*journal.Log, *hookedTransport) {
	b := newTestServer(t, journal.SyncLazy)
	m := &hookedTransport{Transport: journal.On(b.jetStream(b.connect(b.server.ClientURL())))}
	l, err := journal.OpenOn(t.Context(), m, journal.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeJournal(t, l) })
	mustOwn(t, l, 1)
	return l, m
}

func mustAppend(t *testing.T, l *journal.Log, id string, data []byte) {
	stored := make(chan error, 1)
	l.Append(1, "penstock.log.1.run."+id, data, func(_ uint64, err error) { stored <- err })
	if err := <-stored; err != nil {
		t.Errorf("%s is not stored: %v", id, err)
	}
}

// A subject that is written after the read starts, but before the server lists the
// subjects, moves to the end of the list and must still be delivered.
func TestLastPerSubject_SubjectWrittenAsReadStarts(t *testing.T) {
	l, m := openHookedLog(t)
	mustAppend(t, l, "a", []byte("1"))
	mustAppend(t, l, "b", []byte("1"))
	m.beforeCreate = func() { mustAppend(t, l, "a", []byte("2")) }
	got := map[string]string{}
	err := l.LastPerSubject(t.Context(), []string{"penstock.log.>"}, func(e journal.Entry) error {
		got[e.Subject] = string(e.Data)
		return nil
	})
	if err != nil || len(got) != 2 || got["penstock.log.1.run.a"] != "2" {
		t.Errorf("read %v, %v", got, err)
	}
}

// Records are delivered in order even though the fetch size grows with the backlog
// and shrinks for large records.
func TestRead_ManyAndLargeRecordsInOrder(t *testing.T) {
	t.Parallel()
	l, _ := openHookedLog(t)
	var want []string
	for i := range 3000 {
		want = append(want, fmt.Sprintf("penstock.log.1.run.r%04d", i))
	}
	done := make(chan error, len(want))
	for i, subject := range want {
		size := 1
		if i >= 1000 && i < 1040 {
			size = journal.MaxRecord / 2
		}
		l.Append(1, subject, make([]byte, size), func(_ uint64, err error) { done <- err })
	}
	for range want {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	for name, read := range map[string]func(func(journal.Entry) error) error{
		"the last of each": func(fn func(journal.Entry) error) error {
			return l.LastPerSubject(t.Context(), []string{"penstock.log.>"}, fn)
		},
		"all": func(fn func(journal.Entry) error) error { return l.Select(t.Context(), "penstock.log.>", 1, fn) },
	} {
		var got []string
		err := read(func(e journal.Entry) error {
			got = append(got, e.Subject)
			return nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %d records, %v", name, len(got), err)
		}
	}
}

// The server drops a record if the fetch expires just after the record was dequeued.
// The reader must deliver it anyway.
func TestLastPerSubject_DeliversRecordSkippedByServer(t *testing.T) {
	t.Parallel()
	// Simulate the dropped record with a fetch whose byte limit is below the record's
	// size.
	skipRecord := func(c jetstream.Consumer) error {
		b, err := c.FetchBytes(1, jetstream.FetchMaxWait(time.Second))
		if err != nil {
			return err
		}
		for range b.Messages() {
			return errors.New("a record has no bytes")
		}
		return nil
	}
	const records = 10
	for name, before := range map[string]int{"when a request runs out": 3, "unnoticed": 0, "the last of all": records - 1} {
		t.Run(name, func(t *testing.T) {
			l, m := openHookedLog(t)
			at := min(before, 1)
			for i := range records {
				mustAppend(t, l, fmt.Sprint("r", i), []byte("x"))
			}
			fetches := 0
			m.fetch = func(c jetstream.Consumer, n int) (jetstream.MessageBatch, error) {
				if fetches++; fetches <= at {
					return c.Fetch(before) // fetch fewer messages than the reader requested
				}
				if fetches == at+1 {
					if err := skipRecord(c); err != nil {
						return nil, err
					}
				}
				return c.Fetch(n, jetstream.FetchMaxWait(time.Second))
			}
			got := map[string]int{}
			ctx, cancel := context.WithTimeout(t.Context(), generousTimeout)
			defer cancel()
			err := l.LastPerSubject(ctx, []string{"penstock.log.>"}, func(e journal.Entry) error {
				got[e.Subject]++
				return nil
			})
			if err != nil || len(got) != records {
				t.Errorf("%d subjects of %d: %v, %v", len(got), records, got, err)
			}
		})
	}
}
