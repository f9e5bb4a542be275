package bus

import (
	"errors"
	"fmt"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"
)

func TestStoreErrorOf_MatchesServerCodes(t *testing.T) {
	for want, errs := range map[StoreError][]*server.ApiError{
		StoreOther:    {nil, server.NewJSStreamNotFoundError(), server.NewJSNotEnabledError(), server.NewJSStreamOfflineReasonError(errors.New("it needs a newer server"))},
		StoreStale:    {server.NewJSStreamWrongLastSequenceError(7)},
		StoreInFlight: {server.NewJSStreamWrongLastSequenceConstantError()},
		StoreInDoubt:  {server.NewJSStreamStoreFailedError(errors.New("write: input/output error"))},
		StoreFull: {server.NewJSAccountResourcesExceededError(), server.NewJSInsufficientResourcesError(), server.NewJSStorageResourcesExceededError(),
			server.NewJSStreamMaxStreamBytesExceededError(), server.NewJSStreamStoreFailedError(server.ErrMaxBytes), server.NewJSStreamStoreFailedError(server.ErrMaxMsgs)},
		StoreBusy:     {server.NewJSStreamTooManyRequestsError(), server.NewJSAtomicPublishTooManyInflightError()},
		StoreTooLarge: {server.NewJSStreamMessageExceedsMaximumError()},
		StoreNoLeader: {server.NewJSClusterNotAvailError(), server.NewJSClusterNotLeaderError(), server.NewJSStreamOfflineError(),
			server.NewJSConsumerOfflineError(), server.NewJSAtomicPublishIncompleteBatchError()},
	} {
		for _, e := range errs {
			var err error
			if e != nil {
				err = fmt.Errorf("a stream: %w", &jetstream.APIError{Code: e.Code, ErrorCode: jetstream.ErrorCode(e.ErrCode), Description: e.Description})
			}
			if got := StoreErrorOf(err); got != want {
				t.Errorf("%v: %d, want %d", err, got, want)
			}
		}
	}
}
