package journal

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// A stream can stop accepting writes and still answer every status request, for example
// after a disk error or when its replicas disagree. Only a write reveals this, so Probe
// writes to a dedicated subject. Sequential readers of the log receive probes, so that
// they see no gaps (see IsProbe). Record queries do not.

const (
	probeLog  = "penstock.own.probe"
	probeCkpt = "penstock.ckpt.probe"
)

// Probed lists the streams that Probe can write to.
var Probed = []string{events.StreamLog, events.StreamCkpt}

// Probe writes a message to one of the journal's streams and waits for the
// acknowledgment. An error that wraps ErrFull means that the stream works but has
// reached a limit.
func Probe(ctx context.Context, js jetstream.JetStream, stream string) error {
	subject := map[string]string{events.StreamLog: probeLog, events.StreamCkpt: probeCkpt}[stream]
	if subject == "" {
		return fmt.Errorf("stream %s does not support probes", stream)
	}
	_, err := js.PublishMsg(ctx, &nats.Msg{Subject: subject}, jetstream.WithRetryAttempts(0), jetstream.WithExpectStream(stream))
	if api, ok := errors.AsType[*jetstream.APIError](err); ok {
		return &rejectionError{APIError: *api, stream: stream}
	}
	return err
}

// IsProbe reports whether a log entry is a probe rather than a record.
func IsProbe(e Entry) bool { return e.Subject == probeLog || e.Subject == probeCkpt }

// ForgetProbes purges the probes in LOG up to sequence upTo, which the audit log must
// already have passed. It keeps the stream's last message, which marks where LOG ends.
// The other streams keep only their last probe anyway.
func ForgetProbes(ctx context.Context, js jetstream.JetStream, upTo uint64) error {
	s, err := js.Stream(ctx, events.StreamLog)
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamLog, err)
	}
	upTo = min(upTo+1, s.CachedInfo().State.LastSeq)
	if upTo == 0 {
		return nil
	}
	if err := s.Purge(ctx, jetstream.WithPurgeSubject(probeLog), jetstream.WithPurgeSequence(upTo)); err != nil {
		return fmt.Errorf("stream %s: delete probes before sequence %d: %w", events.StreamLog, upTo, err)
	}
	return nil
}

// skipProbes wraps fn so that it is not called for probes.
func skipProbes(fn func(Entry) error) func(Entry) error {
	return func(e Entry) error {
		if IsProbe(e) {
			return nil
		}
		return fn(e)
	}
}
