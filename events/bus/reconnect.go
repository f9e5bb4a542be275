package bus

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

// Delays between reconnection attempts. A restarting server should be found quickly,
// but one that rejects the credential is unlikely to accept it soon.
const (
	retryDelay       = 200 * time.Millisecond
	retryJitter      = 300 * time.Millisecond
	maxRejectedDelay = time.Minute
)

// Reconnects retries a lost connection indefinitely and logs each new failure reason once.
type Reconnects struct {
	log *slog.Logger

	mu         sync.Mutex
	nc         *nats.Conn
	lastReason string // most recent error message
	refused    int    // consecutive attempts that the server rejected
}

// NewReconnects returns a Reconnects for a single connection. Watch must be called
// when the connection is lost.
func NewReconnects(log *slog.Logger) *Reconnects { return &Reconnects{log: log} }

// Watch starts monitoring the errors of nc.
func (r *Reconnects) Watch(nc *nats.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nc = nc
}

// Options returns the NATS options that set up reconnection.
func (r *Reconnects) Options() []nats.Option {
	return []nats.Option{
		nats.MaxReconnects(-1),
		nats.IgnoreAuthErrorAbort(), // a restarted server may accept the credential again
		nats.CustomReconnectDelay(r.delay),
		nats.ReconnectErrHandler(func(_ *nats.Conn, err error) { r.recordFailure(err) }),
	}
}

// Connected must be called when the connection is restored.
func (r *Reconnects) Connected() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastReason, r.refused = "", 0
}

// delay returns the wait before the next attempt. It also records the last error,
// because no other callback reports certificate or credential errors that occur after
// the server is reached.
func (r *Reconnects) delay(int) time.Duration {
	r.mu.Lock()
	nc := r.nc
	r.mu.Unlock()
	if nc != nil {
		r.recordFailure(nc.LastError())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	wait := retryDelay
	if r.refused > 0 {
		wait = min(retryDelay<<min(r.refused, 10), maxRejectedDelay)
	}
	return wait + rand.N(max(retryJitter, wait/4))
}

func (r *Reconnects) recordFailure(err error) {
	if err == nil {
		return
	}
	r.mu.Lock()
	refused, again := IsRefused(err), r.lastReason == err.Error()
	if r.lastReason = err.Error(); refused {
		r.refused++
	} else {
		r.refused = 0
	}
	r.mu.Unlock()
	switch {
	case again:
	case refused:
		r.log.Error("the NATS server no longer accepts this credential: it was revoked, has expired, or its password changed; retrying every minute", "error", err)
	default:
		r.log.Warn("cannot reconnect to the NATS server; retrying", "error", err)
	}
}

// isRefused reports whether the server rejected the most recent attempts.
func (r *Reconnects) isRefused() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.refused > 1
}

// IsRefused reports whether err means that a server rejected a credential.
func IsRefused(err error) bool {
	return errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) || errors.Is(err, nats.ErrAuthRevoked) || errors.Is(err, nats.ErrAccountAuthExpired)
}
