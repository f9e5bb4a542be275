package bus

import (
	"errors"

	"github.com/nats-io/nats.go"
)

// Unreachable reports whether an error from Connect means that no server was reachable.
func Unreachable(err error) bool { return errors.Is(err, errUnreachable) }

// NotAccepted reports whether err means that the server rejected the credential.
func NotAccepted(err error) bool {
	return errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) || errors.Is(err, nats.ErrAuthRevoked)
}
