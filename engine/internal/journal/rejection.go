package journal

import (
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events/bus"
)

// rejectionError is the server's response to a request that it rejected.
type rejectionError struct {
	jetstream.APIError
	stream string
	// replicated is set for a stream with several replicas, where a deposed leader that
	// does not know it yet may reject a write that the current leader stores.
	replicated bool
}

// errMaybeFenced is a fencing rejection from a server that may not be the leader.
var errMaybeFenced = fmt.Errorf("%w, and %w", ErrFenced, ErrUnknown)

func (r *rejectionError) Error() string {
	return fmt.Sprintf("stream %s: the server rejected the write: %s (%d)", r.stream, r.Description, r.ErrorCode)
}

func (r *rejectionError) kind() bus.StoreError { return bus.StoreErrorOf(&r.APIError) }

// Unwrap returns the journal error that the rejection corresponds to.
func (r *rejectionError) Unwrap() error {
	switch r.kind() {
	case bus.StoreStale:
		if r.replicated {
			return errMaybeFenced
		}
		return ErrFenced
	case bus.StoreFull, bus.StoreBusy:
		return ErrFull
	case bus.StoreTooLarge:
		return ErrTooLarge
	case bus.StoreInFlight, bus.StoreInDoubt:
		return ErrUnknown
	case bus.StoreNoLeader:
		if r.replicated {
			return ErrUnknown
		}
		return ErrUnavailable
	}
	if r.Code == 503 || r.Code == 429 {
		return ErrUnavailable
	}
	return nil
}

// isSequenceConflict reports whether the server rejected a write because of its
// expected sequence: a newer message is stored or in flight.
func isSequenceConflict(err error) bool {
	r, ok := errors.AsType[*rejectionError](err)
	return ok && (r.kind() == bus.StoreStale || r.kind() == bus.StoreInFlight)
}

// isStaleSequence reports whether the server has a newer message than the expected one.
func isStaleSequence(err error) bool {
	r, ok := errors.AsType[*rejectionError](err)
	return ok && r.kind() == bus.StoreStale
}
