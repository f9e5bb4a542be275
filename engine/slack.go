package engine

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/slack"
	"github.com/penstock-cd/penstock/engine/internal/connect/webhook"
	"github.com/penstock-cd/penstock/engine/internal/service"
)

// newSlackApp returns the app for a Slack connection.
func (e *Engine) newSlackApp(c connect.Connection) *slack.App {
	return slack.New(slack.Options{Connection: c, Ask: e.callAsEngine, As: func(user string) connect.Ask { return e.callerForUser(user, "slack") },
		User: e.svc.ByChat, Catalog: e.defs.Current, Link: e.runURL, Carrier: service.MessageWorkflow, Heard: func(problem error) { e.recordDelivery(c.Name, problem) }, Log: e.o.Log.With("connection", c.Name)})
}

// recordDelivery stores that a connection has just received something, or the
// problem that prevents it.
func (e *Engine) recordDelivery(connection string, problem error) {
	if problem != nil {
		e.saveConnectionStatus(webhook.Refused(connection), problem.Error())
		return
	}
	e.saveConnectionStatus(webhook.Received(connection), "")
}

// saveConnectionStatus stores the current time and an optional problem under a
// connection's status key.
func (e *Engine) saveConnectionStatus(key, problem string) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if err := connect.NewMemory(e.mirrorState, key).SaveStatus(ctx, connect.Status{Error: problem, Since: time.Now().UTC()}); err != nil {
		e.o.Log.Debug("could not store the status of a connection", "status", key, "error", err)
	}
}

// receiveSlack handles a user interaction from a workspace that does not use Socket
// Mode.
func (w *webhookReceiver) receiveSlack(ctx context.Context, c connect.Connection, r api.Webhook) error {
	err := w.e.newSlackApp(c).Webhook(ctx, r.Header, r.Body)
	if errors.Is(err, slack.ErrUnproved) {
		return w.rejectUnauthenticated(c.Name, err.Error())
	}
	if err == nil {
		w.saveStatusThrottled(webhook.Received(c.Name), "")
	}
	return err
}

// runSlackSockets receives Slack interactions until ctx is done. Every engine opens
// a socket to each workspace, so the others continue when one stops.
func (e *Engine) runSlackSockets(ctx context.Context) {
	e.restartOnConnectionChange(ctx, func(ctx context.Context, all *sync.WaitGroup) {
		for _, c := range e.connections.All() {
			if c.Kind == connect.Slack && slack.HasSocket(c) {
				all.Go(func() { e.newSlackApp(c).Listen(ctx) })
			}
		}
	})
}
