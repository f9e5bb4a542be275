package journal

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// MaxRecord is the largest record and the largest checkpoint, in bytes. It
// leaves room for the journal's own headers below the server's usual limit
// of 1 MB for a message.
const MaxRecord = maxMessage - headerRoom

const (
	maxMessage = 768 << 10
	headerRoom = 1 << 10
)

// Compression returns the compression for a new stream of records or output.
//
// Replicated streams are not compressed. Before version 2.15.4, a NATS server that
// restarts after a crash can truncate its replica while it compresses the last block,
// and then append to that block, which leaves it unreadable.
func Compression(replicas int) jetstream.StoreCompression {
	if replicas > 1 {
		return jetstream.NoCompression
	}
	return jetstream.S2Compression
}

// Streams returns the configuration of the journal's streams, LOG and CKPT, with the
// given replica count (1 for an embedded server, 3 in a cluster). Their messages cannot
// be deleted, rolled up or expired. When full, they reject new messages instead of
// dropping old ones.
func Streams(replicas int) []jetstream.StreamConfig {
	base := jetstream.StreamConfig{
		Retention:          jetstream.LimitsPolicy,
		Discard:            jetstream.DiscardNew,
		Storage:            jetstream.FileStorage,
		Compression:        Compression(replicas),
		Replicas:           replicas,
		MaxMsgSize:         maxMessage,
		MaxMsgs:            -1,
		MaxBytes:           -1,
		MaxMsgsPerSubject:  -1,
		MaxConsumers:       -1,
		DenyDelete:         true,
		AllowAtomicPublish: true,
	}
	log, ckpt := base, base
	log.Name = events.StreamLog
	log.Description = "The record log: one message per transition, fenced by partition"
	log.Subjects = []string{AllRecords, "penstock.own.*"}
	ckpt.Name = events.StreamCkpt
	ckpt.Description = "Partition checkpoints, stored separately from the log so that lost records can be detected"
	ckpt.Subjects = []string{"penstock.ckpt.*"}
	ckpt.MaxMsgsPerSubject = 1
	// A new checkpoint replaces the old one; DiscardNew applies only to the size limit.
	return []jetstream.StreamConfig{log, ckpt}
}

// EnsureStreams creates missing streams and compares existing ones with the wanted
// configuration. If a stream differs in a setting that matters, it returns an error
// that lists every difference and leaves the stream unchanged, because a modified
// stream may no longer meet the journal's guarantees.
func EnsureStreams(ctx context.Context, js jetstream.JetStream, want ...jetstream.StreamConfig) error {
	var problems []error
	for _, cfg := range want {
		if err := ensureStream(ctx, js, cfg); err != nil {
			problems = append(problems, err)
		}
	}
	return errors.Join(problems...)
}

func ensureStream(ctx context.Context, js jetstream.JetStream, cfg jetstream.StreamConfig) error {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	s, err := js.Stream(ctx, cfg.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		// Two engines may start concurrently. Creating a stream twice is an error only if the
		// configurations differ.
		if s, err = js.CreateStream(ctx, cfg); err != nil {
			return fmt.Errorf("cannot create stream %s: %w", cfg.Name, err)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot look up stream %s: %w", cfg.Name, err)
	}
	if diff := configDiff(cfg, s.CachedInfo().Config); len(diff) > 0 {
		return fmt.Errorf("stream %s has the wrong configuration:\n  %s\nrevert it, for example with \"nats stream edit\", then restart",
			cfg.Name, strings.Join(diff, "\n  "))
	}
	return nil
}

// configDiff lists the differences that affect correctness or security. Operators are
// free to change MaxBytes, the compression and the description.
func configDiff(want, have jetstream.StreamConfig) []string {
	var diff []string
	check := func(name string, want, have any) {
		if w, h := fmt.Sprint(want), fmt.Sprint(have); w != h {
			diff = append(diff, fmt.Sprintf("%s is %s, want %s", name, h, w))
		}
	}
	check("subjects", want.Subjects, have.Subjects)
	check("retention", want.Retention, have.Retention)
	check("discard", want.Discard, have.Discard)
	check("storage", want.Storage, have.Storage)
	check("num_replicas", max(want.Replicas, 1), have.Replicas)
	check("max_age", want.MaxAge, have.MaxAge)
	check("max_msg_size", want.MaxMsgSize, have.MaxMsgSize)
	check("max_msgs", normalizeLimit(want.MaxMsgs), normalizeLimit(have.MaxMsgs))
	check("max_msgs_per_subject", normalizeLimit(want.MaxMsgsPerSubject), normalizeLimit(have.MaxMsgsPerSubject))
	check("discard_new_per_subject", want.DiscardNewPerSubject, have.DiscardNewPerSubject)
	check("no_ack", want.NoAck, have.NoAck)
	check("sealed", want.Sealed, have.Sealed)
	check("deny_delete", want.DenyDelete, have.DenyDelete)
	check("deny_purge", want.DenyPurge, have.DenyPurge)
	check("allow_rollup_hdrs", want.AllowRollup, have.AllowRollup)
	check("allow_direct", want.AllowDirect, have.AllowDirect)
	check("allow_msg_ttl", want.AllowMsgTTL, have.AllowMsgTTL)
	check("subject_delete_marker_ttl", want.SubjectDeleteMarkerTTL, have.SubjectDeleteMarkerTTL)
	check("allow_msg_counter", want.AllowMsgCounter, have.AllowMsgCounter)
	check("allow_msg_schedules", want.AllowMsgSchedules, have.AllowMsgSchedules)
	check("allow_atomic", want.AllowAtomicPublish, have.AllowAtomicPublish)
	check("allow_batched", want.AllowBatchPublish, have.AllowBatchPublish)
	check("persist_mode", want.PersistMode, have.PersistMode)
	check("mirror", want.Mirror != nil, have.Mirror != nil)
	check("sources", len(want.Sources), len(have.Sources))
	check("subject_transform", formatOptional(want.SubjectTransform), formatOptional(have.SubjectTransform))
	check("republish", formatOptional(want.RePublish), formatOptional(have.RePublish))
	return diff
}

func normalizeLimit(n int64) int64 {
	if n <= 0 {
		return -1
	}
	return n
}

func formatOptional[T any](p *T) string {
	if p == nil {
		return "none"
	}
	return fmt.Sprintf("%+v", *p)
}

// limits holds the stream settings that the sender must know.
type limits struct {
	replicas int
	maxSize  int  // maximum message size in bytes, including headers
	async    bool // the server acknowledges before a message is on disk
}

func streamLimits(ctx context.Context, t Transport, name string) (limits, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	s, err := t.Stream(ctx, name)
	if err != nil {
		return limits{}, fmt.Errorf("cannot look up stream %s: %w", name, err)
	}
	cfg := s.CachedInfo().Config
	async := cfg.PersistMode == jetstream.AsyncPersistMode
	if !cfg.AllowAtomicPublish && !async {
		return limits{}, fmt.Errorf("stream %s does not allow atomic batches: create it with AllowAtomicPublish", name)
	}
	size := int(t.MaxPayload())
	if cfg.MaxMsgSize > 0 {
		size = min(size, int(cfg.MaxMsgSize))
	}
	return limits{replicas: max(cfg.Replicas, 1), maxSize: size, async: async}, nil
}

// requestTimeout limits a single request to the server. A lost request, for example
// while a cluster has no leader, never gets a response.
const requestTimeout = 5 * time.Second

func withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, requestTimeout)
}

// isUnreachable reports whether err means that no server received the request.
func isUnreachable(err error) bool {
	return errors.Is(err, nats.ErrNoResponders) || errors.Is(err, nats.ErrDisconnected) || errors.Is(err, nats.ErrConnectionClosed)
}
