package broker

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// readTimeout limits a single read. A cluster that has lost its leader does not
	// respond.
	readTimeout = 5 * time.Second
	// electionTimeout is how long a read is retried.
	electionTimeout = 10 * time.Second
)

// Bucket opens a key-value bucket whose Get returns the latest value stored by any
// engine. The NATS client's Get queries any replica, and a lagging one returns a stale
// value or none. Buckets still allow direct gets, because older engines reject a bucket
// that does not.
func Bucket(ctx context.Context, js jetstream.JetStream, name string) (jetstream.KeyValue, error) {
	kv, err := js.KeyValue(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", name, err)
	}
	leader, err := js.Conn().JetStream() // unlike the newer API, the legacy JetStream API can read from the stream leader
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", name, err)
	}
	return &leaderBucket{kv, leader}, nil
}

type leaderBucket struct {
	jetstream.KeyValue
	leader nats.JetStreamManager
}

// validKey matches the keys that the NATS client accepts. Wildcards are not valid.
var validKey = regexp.MustCompile(`^[-/=\w]+(\.[-/=\w]+)*$`)

// Get implements jetstream.KeyValue.
func (b *leaderBucket) Get(ctx context.Context, key string) (jetstream.KeyValueEntry, error) {
	if !validKey.MatchString(key) {
		return nil, jetstream.ErrInvalidKey
	}
	var m *nats.RawStreamMsg
	err := awaitLeader(ctx, electionTimeout, func(error) {}, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		m, err = b.leader.GetLastMsg(bucketStream(b.Bucket()), "$KV."+b.Bucket()+"."+key, nats.Context(ctx))
		if api, ok := errors.AsType[*nats.APIError](err); ok {
			return &jetstream.APIError{Code: api.Code, ErrorCode: jetstream.ErrorCode(api.ErrorCode), Description: api.Description}
		}
		return err
	})
	switch {
	case errors.Is(err, jetstream.ErrMsgNotFound), err == nil && m.Header.Get("KV-Operation") != "": // deleted or purged
		return nil, jetstream.ErrKeyNotFound
	case err != nil:
		return nil, err
	}
	return bucketEntry{b.Bucket(), key, m}, nil
}

// bucketEntry implements jetstream.KeyValueEntry.
type bucketEntry struct {
	bucket, key string
	m           *nats.RawStreamMsg
}

func (e bucketEntry) Bucket() string                  { return e.bucket }
func (e bucketEntry) Key() string                     { return e.key }
func (e bucketEntry) Value() []byte                   { return e.m.Data }
func (e bucketEntry) Revision() uint64                { return e.m.Sequence }
func (e bucketEntry) Created() time.Time              { return e.m.Time }
func (e bucketEntry) Delta() uint64                   { return 0 }
func (e bucketEntry) Operation() jetstream.KeyValueOp { return jetstream.KeyValuePut }
