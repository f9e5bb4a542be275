package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/webhook"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events/render"
)

const (
	// pendingLookupTimeout limits the queries for one pending webhook.
	pendingLookupTimeout = time.Minute
	// maxPendingAge is how long a webhook waits for the provider's API. After that, its
	// events are stored without the missing fields.
	maxPendingAge = 72 * time.Hour
	// The delay between retries doubles from the first value to the second.
	minPendingDelay, maxPendingDelay = time.Second, 5 * time.Minute
)

// runPendingWebhooks retries a connection's webhooks that wait for the provider's API,
// until ctx is done.
func (e *Engine) runPendingWebhooks(ctx context.Context, c connect.Connection) {
	pending, receiver := webhook.NewPending(e.mirrorState, c), newWebhookReceiver(e)
	memory := connect.NewMemory(e.mirrorState, webhook.PendingOf(c.Name))
	retry := func(r webhook.Request) error { return receiver.retryForge(ctx, c, r) }
	repeat.Every(ctx, minPendingDelay, func(ctx context.Context) error {
		added, err := pending.Watch(ctx)
		if err != nil {
			return err
		}
		defer added.Stop()
		for delay := minPendingDelay; ; {
			remaining, failure := pending.Drain(ctx, retry)
			if ctx.Err() != nil {
				return nil
			}
			if err := savePendingStatus(ctx, memory, remaining, failure); err != nil {
				return err
			}
			if failure != nil {
				if busy, ok := errors.AsType[*connect.Busy](failure); ok {
					delay = max(delay, min(busy.After, time.Hour))
				}
				repeat.Pause(ctx, delay)
				delay = min(2*delay, maxPendingDelay)
				continue
			}
			delay = minPendingDelay
			select {
			case _, open := <-added.Updates():
				if !open {
					return nil
				}
			case <-time.After(maxPendingDelay): // in case a notification was lost
			case <-ctx.Done():
				return nil
			}
		}
	}, func(err error) {
		e.o.Log.Warn("cannot process pending webhooks; retrying", "connection", c.Name, "error", err)
	})
}

// savePendingStatus stores what penstock connect list reports about pending webhooks.
func savePendingStatus(ctx context.Context, memory connect.Memory, remaining int, failure error) error {
	last, err := memory.Status(ctx)
	if err != nil {
		return err
	}
	var now connect.Status
	if failure != nil {
		now = connect.Status{Error: fmt.Sprintf("retrying %s: %v", render.Count(remaining, "delayed webhook"), failure), Since: last.Since, Owes: true}
		if last.Error == "" {
			now.Since = time.Now().UTC()
		}
	}
	if now.Error == last.Error {
		return nil
	}
	return memory.SaveStatus(ctx, now)
}

// retryForge processes a pending webhook. It returns an error if the webhook must stay
// pending.
func (w *webhookReceiver) retryForge(ctx context.Context, c connect.Connection, r webhook.Request) error {
	d, err := webhook.Read(c.Kind, r.Header, r.Body)
	if err == nil {
		err = w.fetchMissingDetails(ctx, c, &d, pendingLookupTimeout)
		if err == nil || time.Since(r.Received) > maxPendingAge {
			_, err = w.storeEvents(ctx, c, &d, r.Received)
		}
	}
	return err
}
