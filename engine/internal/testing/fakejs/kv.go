package fakejs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// bucket is a key-value bucket: a stream with a subject for each key.
type bucket struct {
	jetstream.KeyValue
	client *Client
	name   string
}

// CreateKeyValue implements jetstream.JetStream.
func (c *Client) CreateKeyValue(ctx context.Context, cfg jetstream.KeyValueConfig) (jetstream.KeyValue, error) {
	_, err := c.CreateStream(ctx, jetstream.StreamConfig{Name: "KV_" + cfg.Bucket, Subjects: []string{"$KV." + cfg.Bucket + ".>"},
		MaxMsgsPerSubject: int64(max(cfg.History, 1)), Discard: jetstream.DiscardNew, AllowRollup: true, DenyDelete: true, AllowDirect: true,
		Replicas: cfg.Replicas, Storage: cfg.Storage})
	if err != nil {
		return nil, err
	}
	return &bucket{client: c, name: cfg.Bucket}, nil
}

// KeyValue implements jetstream.JetStream.
func (c *Client) KeyValue(ctx context.Context, name string) (jetstream.KeyValue, error) {
	if _, err := c.Stream(ctx, "KV_"+name); errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, jetstream.ErrBucketNotFound
	} else if err != nil {
		return nil, err
	}
	return &bucket{client: c, name: name}, nil
}

func (b *bucket) Bucket() string { return b.name }

func (b *bucket) subject(key string) string { return "$KV." + b.name + "." + key }

// entry is a revision of a key.
type entry struct {
	bucket, key string
	msg         *message
	op          jetstream.KeyValueOp
}

func (e *entry) Bucket() string                  { return e.bucket }
func (e *entry) Key() string                     { return e.key }
func (e *entry) Value() []byte                   { return slices.Clone(e.msg.data) }
func (e *entry) Revision() uint64                { return e.msg.seq }
func (e *entry) Created() time.Time              { return e.msg.storedAt }
func (e *entry) Delta() uint64                   { return 0 }
func (e *entry) Operation() jetstream.KeyValueOp { return e.op }

func (b *bucket) newEntry(m *message) *entry {
	e := &entry{bucket: b.name, key: strings.TrimPrefix(m.subject, b.subject("")), msg: m, op: jetstream.KeyValuePut}
	switch m.header.Get("KV-Operation") {
	case "DEL":
		e.op = jetstream.KeyValueDelete
	case "PURGE":
		e.op = jetstream.KeyValuePurge
	}
	return e
}

// Get implements jetstream.KeyValue.
func (b *bucket) Get(ctx context.Context, key string) (jetstream.KeyValueEntry, error) {
	return roundTrip(ctx, b.client, "KV_"+b.name, "kv.get", key, func(_ *Server, st *stream, f Fate) (jetstream.KeyValueEntry, error) {
		m := st.readFromReplica(b.subject(key), f)
		if m == nil {
			return nil, jetstream.ErrKeyNotFound
		}
		if e := b.newEntry(m); e.op == jetstream.KeyValuePut {
			return e, nil
		}
		return nil, jetstream.ErrKeyNotFound
	})
}

// Put implements jetstream.KeyValue.
func (b *bucket) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	return b.publishKey(ctx, "kv.put", key, value, nats.Header{})
}

// Update implements jetstream.KeyValue.
func (b *bucket) Update(ctx context.Context, key string, value []byte, revision uint64) (uint64, error) {
	seq, err := b.publishKey(ctx, "kv.update", key, value, expectRevisionHeader(revision))
	return seq, wrapRevisionMismatch(err)
}

// Create implements jetstream.KeyValue.
func (b *bucket) Create(ctx context.Context, key string, value []byte, _ ...jetstream.KVCreateOpt) (uint64, error) {
	seq, err := b.publishKey(ctx, "kv.create", key, value, expectRevisionHeader(0))
	if !isWrongSequence(err) {
		return seq, err
	}
	last, looked := roundTrip(ctx, b.client, "KV_"+b.name, "kv.get", key, func(_ *Server, st *stream, f Fate) (jetstream.KeyValueEntry, error) {
		m := st.readFromReplica(b.subject(key), f)
		if m == nil {
			return nil, jetstream.ErrKeyNotFound
		}
		return b.newEntry(m), nil
	})
	if looked == nil && last.Operation() != jetstream.KeyValuePut {
		return b.publishKey(ctx, "kv.create", key, value, expectRevisionHeader(last.Revision()))
	}
	return 0, fmt.Errorf("%w: %w", err, jetstream.ErrKeyExists)
}

// Delete implements jetstream.KeyValue.
func (b *bucket) Delete(ctx context.Context, key string, opts ...jetstream.KVDeleteOpt) error {
	h := nats.Header{"KV-Operation": {"DEL"}}
	if revision := deleteRevision(opts); revision != 0 {
		h.Set(jetstream.ExpectedLastSubjSeqHeader, fmt.Sprint(revision))
	}
	_, err := b.publishKey(ctx, "kv.delete", key, nil, h)
	return wrapRevisionMismatch(err)
}

// Purge implements jetstream.KeyValue.
func (b *bucket) Purge(ctx context.Context, key string, _ ...jetstream.KVDeleteOpt) error {
	_, err := b.publishKey(ctx, "kv.purge", key, nil, nats.Header{"KV-Operation": {"PURGE"}, "Nats-Rollup": {"sub"}})
	return err
}

func (b *bucket) publishKey(ctx context.Context, verb, key string, value []byte, h nats.Header) (uint64, error) {
	m := &message{subject: b.subject(key), header: h, data: slices.Clone(value)}
	a, err := b.client.publishAndWait(ctx, verb, []*message{m}, nil)
	return a.Seq, err
}

func expectRevisionHeader(revision uint64) nats.Header {
	return nats.Header{jetstream.ExpectedLastSubjSeqHeader: {fmt.Sprint(revision)}}
}

func isWrongSequence(err error) bool {
	refused := new(jetstream.APIError)
	return errors.As(err, &refused) && (refused.ErrorCode == 10071 || refused.ErrorCode == 10164)
}

func wrapRevisionMismatch(err error) error {
	if isWrongSequence(err) {
		return fmt.Errorf("%w: %w", err, jetstream.ErrKeyRevisionMismatch)
	}
	return err
}

// Keys implements jetstream.KeyValue.
func (b *bucket) Keys(ctx context.Context, _ ...jetstream.WatchOpt) ([]string, error) {
	keys, err := roundTrip(ctx, b.client, "KV_"+b.name, "kv.keys", "", func(_ *Server, st *stream, _ Fate) (keys []string, _ error) {
		for _, list := range st.bySubject {
			if e := b.newEntry(list[len(list)-1]); e.op == jetstream.KeyValuePut {
				keys = append(keys, e.key)
			}
		}
		slices.Sort(keys)
		return keys, nil
	})
	if err == nil && len(keys) == 0 {
		err = jetstream.ErrNoKeysFound
	}
	return keys, err
}

// watcher delivers a bucket's entries as they change.
type watcher struct {
	bucket           *bucket
	consumer         *consumer
	updates          chan jetstream.KeyValueEntry
	initialRemaining uint64 // existing entries that have not been delivered yet
	stopped          bool
}

// WatchAll implements jetstream.KeyValue.
func (b *bucket) WatchAll(ctx context.Context, opts ...jetstream.WatchOpt) (jetstream.KeyWatcher, error) {
	return b.Watch(ctx, ">", opts...)
}

// watchBufferSize is the number of entries that can queue for a watcher.
const watchBufferSize = 10000

// Watch implements jetstream.KeyValue.
func (b *bucket) Watch(ctx context.Context, keys string, opts ...jetstream.WatchOpt) (jetstream.KeyWatcher, error) {
	o := parseWatchOptions(opts)
	cfg := jetstream.ConsumerConfig{FilterSubject: b.subject(keys), AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy}
	switch {
	case o.history:
		cfg.DeliverPolicy = jetstream.DeliverAllPolicy
	case o.updatesOnly:
		cfg.DeliverPolicy = jetstream.DeliverNewPolicy
	}
	w := &watcher{bucket: b, updates: make(chan jetstream.KeyValueEntry, watchBufferSize)}
	_, err := roundTrip(ctx, b.client, "KV_"+b.name, "kv.watch", keys, func(s *Server, st *stream, _ Fate) (struct{}, error) {
		w.consumer = s.newConsumer(st, cfg)
		st.watchers = append(st.watchers, w)
		if w.initialRemaining = w.consumer.numPending(); w.initialRemaining == 0 && !o.updatesOnly {
			w.updates <- nil
		}
		w.consumer.pulls = []*pullRequest{{client: b.client, remaining: 1 << 60, deliver: w.sendUpdates, close: func(error) {}, isDone: func() bool { return w.stopped }}}
		s.scheduleDelivery(w.consumer)
		return struct{}{}, nil
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = w.Stop() })
	return w, nil
}

// sendUpdates passes msgs to the watcher. The caller must hold the server's lock.
func (w *watcher) sendUpdates(msgs []jetstream.Msg) {
	for _, m := range msgs {
		w.updates <- w.bucket.newEntry(m.(*jsMsg).stored)
		if w.initialRemaining > 0 {
			if w.initialRemaining--; w.initialRemaining == 0 {
				w.updates <- nil
			}
		}
	}
}

func (w *watcher) Updates() <-chan jetstream.KeyValueEntry { return w.updates }

// Stop implements jetstream.KeyWatcher.
func (w *watcher) Stop() error {
	s := w.bucket.client.server
	s.mu.Lock()
	defer s.unlockAndFlush()
	if w.stopped {
		return nil
	}
	w.stopped = true
	close(w.updates)
	if st := s.streams["KV_"+w.bucket.name]; st != nil {
		st.watchers = slices.DeleteFunc(st.watchers, func(x *watcher) bool { return x == w })
	}
	return nil
}
