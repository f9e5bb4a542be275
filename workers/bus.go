package workers

import (
	"context"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Bus is the part of the message bus that a worker uses. OnBus returns an
// implementation that connects to a real installation.
type Bus interface {
	// Fetch returns up to n tasks of a kind for a pool as soon as one is available.
	// It returns no tasks if none arrives within wait.
	Fetch(ctx context.Context, pool, kind string, n int, wait time.Duration) ([]Message, error)
	// Output returns the destination for one attempt's output.
	Output(task *events.Task) Output
	Artifacts() Artifacts
	// Request sends a request to the engine. An error means that no response
	// arrived; a rejection is a response, not an error.
	Request(ctx context.Context, verb string, request any) (events.Answer, error)
}

// Message is a fetched task. It is redelivered unless it is acknowledged within
// 30 s.
type Message interface {
	Task() *events.Task
	Ack() error                    // prevents redelivery
	Nak(delay time.Duration) error // requests redelivery after delay
}

// Output receives the output chunks of one attempt.
type Output interface {
	Write(c events.Chunk) error
	Close(ctx context.Context) error
}
