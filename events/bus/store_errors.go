package bus

import (
	"errors"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// StoreError classifies a JetStream error from a publish or a stream request.
type StoreError int

const (
	StoreOther    StoreError = iota // another error, or none
	StoreStale                      // not stored: the stream has a newer message than expected
	StoreInFlight                   // a write with the same expected sequence is in progress; a former leader also reports this, so the message may be stored
	StoreInDoubt                    // the write failed, but the message may be stored
	StoreFull                       // not stored: out of space
	StoreBusy                       // not stored: too many pending requests; safe to retry
	StoreTooLarge                   // not stored: the message is larger than the stream accepts
	StoreNoLeader                   // there is no leader, or the leader just changed
)

// storeErrors classifies the error codes listed in the NATS server's errors.json.
var storeErrors = map[jetstream.ErrorCode]StoreError{
	jetstream.JSErrCodeStreamWrongLastSequence:         StoreStale,
	jetstream.JSErrCodeStreamWrongLastSequenceConstant: StoreInFlight,

	10077: StoreInDoubt, // generic store failure

	10002: StoreFull, // account limits exceeded
	10023: StoreFull, // insufficient resources
	10047: StoreFull, // insufficient storage
	10122: StoreFull, // the account's per-stream limit

	10167: StoreBusy, // too many requests
	10210: StoreBusy, // too many atomic batches

	jetstream.JSErrCodeStreamMessageExceedsMaximum: StoreTooLarge,

	10008: StoreNoLeader, // temporarily unavailable
	10009: StoreNoLeader, // this server is not the leader
	10118: StoreNoLeader, // all servers of the stream are offline
	10119: StoreNoLeader, // all servers of the consumer are offline
	10176: StoreNoLeader, // the leader is missing the start of an atomic batch
}

// StoreErrorOf classifies a JetStream error.
func StoreErrorOf(err error) StoreError {
	api, ok := errors.AsType[*jetstream.APIError](err)
	if !ok {
		return StoreOther
	}
	means := storeErrors[api.ErrorCode]
	if means == StoreInDoubt && strings.HasPrefix(api.Description, "maximum ") {
		return StoreFull // the server checks stream limits before it writes, so the message was not stored
	}
	return means
}
