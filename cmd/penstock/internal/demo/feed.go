package demo

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// decodedEvent is a Penstock event with its decoded data.
type decodedEvent struct {
	event *events.Event
	events.Happening
}

// eventFeed acts as a chat bot: it follows Penstock's events with its own credential
// and stores them.
type eventFeed struct {
	onEvent func(decodedEvent) // called for each event, in order

	mu       sync.Mutex
	received []decodedEvent
	changed  chan struct{} // closed when an event arrives
}

func newEventFeed(onEvent func(decodedEvent)) *eventFeed {
	return &eventFeed{onEvent: onEvent, changed: make(chan struct{})}
}

// follow collects events until ctx is canceled. It starts after the first event,
// which reports the applied definitions, so it misses nothing later.
func (f *eventFeed) follow(ctx context.Context, conn *bus.Conn) error {
	return conn.Follow(ctx, bus.FollowOptions{After: 1}, func(_ context.Context, e *events.Event) error {
		h, err := events.DecodeHappening(e)
		if err != nil {
			return nil // not a Penstock event
		}
		one := decodedEvent{e, *h}
		f.onEvent(one)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.received = append(f.received, one)
		close(f.changed)
		f.changed = make(chan struct{})
		return nil
	})
}

// matching returns the events received so far that satisfy match, and a channel that
// is closed when the next event arrives.
func (f *eventFeed) matching(match func(decodedEvent) bool) ([]decodedEvent, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var found []decodedEvent
	for _, h := range f.received {
		if match(h) {
			found = append(found, h)
		}
	}
	return found, f.changed
}

// awaitTimeout is how long the demo waits for one event.
const awaitTimeout = 3 * time.Minute

// await returns the first event that satisfies match, waiting for it if necessary.
func (f *eventFeed) await(ctx context.Context, what string, match func(decodedEvent) bool) decodedEvent {
	timeout := time.NewTimer(awaitTimeout)
	defer timeout.Stop()
	for {
		found, more := f.matching(match)
		if len(found) > 0 {
			return found[0]
		}
		select {
		case <-ctx.Done():
			abortOnError(context.Cause(ctx))
		case <-timeout.C:
			abortOnError(fmt.Errorf("%s did not happen within %s", what, awaitTimeout))
		case <-more:
		}
	}
}

// matchRunEvent returns a predicate for a run's events of the given types. An empty
// state matches any state.
func matchRunEvent(run, state string, types ...string) func(decodedEvent) bool {
	return func(h decodedEvent) bool {
		return h.Run == run && (state == "" || h.State == state) && slices.Contains(types, h.event.Type)
	}
}
