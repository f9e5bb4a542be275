package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/forge"
	"github.com/penstock-cd/penstock/engine/internal/connect/webhook"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// runMirrors keeps the run status that Git providers and chats show up to date,
// until ctx is done.
func (e *Engine) runMirrors(ctx context.Context) {
	var channels sync.WaitGroup
	channels.Go(func() { e.runChannels(ctx) })
	defer channels.Wait()
	e.restartOnConnectionChange(ctx, func(ctx context.Context, all *sync.WaitGroup) {
		for name, m := range e.newMirrors() {
			all.Go(func() {
				connect.Run(ctx, connect.Options{Mirror: m, Memory: connect.NewMemory(e.mirrorState, name), Ask: e.callAsEngine, Log: e.o.Log.With("connection", name)})
			})
		}
		for _, c := range e.connections.All() {
			if webhook.IsGitProvider(c.Kind) {
				all.Go(func() { e.runPendingWebhooks(ctx, c) })
			}
			if len(c.Repositories) > 0 {
				all.Go(func() { e.runRedelivery(ctx, c) })
			}
		}
	})
}

// restartOnConnectionChange calls start, and calls it again whenever the connections
// change, until ctx is done. Before each restart, it cancels the previous call's
// context and waits for its goroutines. The first call waits until a restored
// installation is resumed, so that a test of a backup contacts no external service.
func (e *Engine) restartOnConnectionChange(ctx context.Context, start func(ctx context.Context, all *sync.WaitGroup)) {
	e.awaitResumed(ctx)
	for ctx.Err() == nil {
		changed := e.connections.Changed()
		running, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		start(running, &all)
		select {
		case <-changed:
		case <-ctx.Done():
		}
		stop()
		all.Wait()
	}
}

// newMirrors returns, by connection name, the components that publish run status to
// Git providers and chats.
func (e *Engine) newMirrors() map[string]connect.Mirror {
	all := map[string]connect.Mirror{}
	maps.Copy(all, forge.Mirrors(forge.Options{Connections: e.connections.All(), Link: e.runURL, Ask: e.callAsEngine, Log: e.o.Log}))
	for _, c := range e.connections.All() {
		switch c.Kind {
		case connect.CDEvents:
			all[c.Name] = &connect.Sink{Connection: c, Site: e.info.HTTP, Skip: service.MessageWorkflow}
		case connect.Slack:
			all[c.Name] = e.newSlackApp(c)
		}
	}
	e.addTraceMirror(all)
	return all
}

// runURL returns the URL of a run's console page, which prompts users to sign in if
// necessary.
func (e *Engine) runURL(run string) string {
	if e.info.HTTP == "" {
		return ""
	}
	return strings.TrimSuffix(e.info.HTTP, "/") + "/runs/" + url.PathEscape(run)
}

// callAsEngine calls the service as the engine itself, which may read everything.
func (e *Engine) callAsEngine(ctx context.Context, verb string, request, result any) error {
	return e.callService(ctx, service.Principal{Kind: bus.KindAdmin, Name: "connections", Via: "engine"}, verb, request, result)
}

// callerForUser returns a function that calls the service as a user whom an external
// service, such as a chat, has authenticated.
func (e *Engine) callerForUser(name, via string) connect.Ask {
	return func(ctx context.Context, verb string, request, result any) error {
		return e.callService(ctx, service.Principal{Kind: bus.KindUser, Name: name, Via: via}, verb, request, result)
	}
}

// answerToError converts a response to the error that bus clients would get.
func answerToError(a events.Answer) error {
	return &bus.Refusal{Status: a.Status, Code: a.Code, Reason: a.Reason, Record: a.Record}
}

func (e *Engine) callService(ctx context.Context, who service.Principal, verb string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	a := e.svc.Handle(ctx, who, verb, body)
	if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
		return answerToError(a)
	}
	if result == nil || len(a.Result) == 0 {
		return nil
	}
	return json.Unmarshal(a.Result, result)
}

// lostSecretsProblem describes the connections that have lost secrets, or returns "".
func (e *Engine) lostSecretsProblem() string {
	var problems []string
	for _, c := range e.connections.All() {
		if problem := c.LostProblem(); problem != "" {
			problems = append(problems, problem)
		}
	}
	return strings.Join(problems, "; ")
}

// disconnectedChannelProblem describes the first channel that posts to a chat
// without a connection, or returns "".
func (e *Engine) disconnectedChannelProblem() string {
	channels := e.defs.Current().Channels
	for _, name := range slices.Sorted(maps.Keys(channels)) {
		if chat := channels[name].Spec.Chat; chat != nil {
			if why := e.connections.Missing(chat); why != "" {
				return fmt.Sprintf("channel %s cannot deliver messages: %s", name, why)
			}
		}
	}
	return ""
}

// connectionFailureGrace is how long a connection may fail before it is reported,
// since external services have brief outages.
const connectionFailureGrace = 15 * time.Minute

// failingConnectionProblem describes the first connection that has been failing for
// longer than connectionFailureGrace, or returns "".
func (e *Engine) failingConnectionProblem(ctx context.Context) string {
	for _, c := range e.connections.All() {
		for _, of := range []string{c.Name, webhook.MissedBy(c.Name), webhook.PendingOf(c.Name)} {
			s, err := connect.NewMemory(e.mirrorState, of).Status(ctx)
			if err == nil && s.Owes && time.Since(s.Since) > connectionFailureGrace {
				return fmt.Sprintf("%s has been failing since %s: %s; see penstock connect list for details", c.Name, s.Since.UTC().Format(time.RFC3339), s.Error)
			}
		}
	}
	return ""
}
