package engine

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/forge"
	"github.com/penstock-cd/penstock/engine/internal/connect/webhook"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

// webhookReceiver handles the webhooks that external services send to their
// connections.
type webhookReceiver struct {
	e        *Engine
	mu       sync.Mutex
	lastDone map[string]time.Time // when each throttled action last happened, by key
}

func newWebhookReceiver(e *Engine) *webhookReceiver {
	return &webhookReceiver{e: e, lastDone: map[string]time.Time{}}
}

// webhookError is the reason that a webhook was rejected.
type webhookError struct{ code, reason string }

func (u *webhookError) Error() string { return u.reason }
func (u *webhookError) Code() string  { return u.code }

const codeUnauthenticated = "unauthenticated"

// maxForgePayload is the size limit for a Git provider's webhook. GitHub and GitLab
// send at most 25 MB.
const maxForgePayload = 25 << 20

// Admit implements api.Webhooks.
func (w *webhookReceiver) Admit(name string, header http.Header) (int64, error) {
	c, err := w.e.connections.Get(name)
	if err != nil {
		return 0, &webhookError{events.CodeNotFound, "connection " + name + " not found; create it with penstock connect"}
	}
	switch c.Kind {
	case connect.Standard:
		return events.MaxEventSize, w.requireSignature(name, header)
	case connect.Slack:
		return events.MaxEventSize, nil
	default:
		return maxForgePayload, w.requireSignature(name, header)
	}
}

func (w *webhookReceiver) requireSignature(name string, header http.Header) error {
	if webhook.Signed(header) || header.Get("X-Event-Key") == bitbucketPingEvent {
		return nil
	}
	return w.rejectUnauthenticated(name, webhook.Unsigned)
}

// bitbucketPingEvent is the test event of Bitbucket Data Center, which has no
// signature and no content.
const bitbucketPingEvent = "diagnostics:ping"

// Take implements api.Webhooks.
func (w *webhookReceiver) Take(ctx context.Context, name string, r api.Webhook) (any, error) {
	c, err := w.e.connections.Get(name)
	if err != nil {
		return nil, &webhookError{events.CodeNotFound, err.Error()}
	}
	switch c.Kind {
	case connect.Standard:
		return w.receiveStandard(ctx, c, r)
	case connect.Slack:
		return nil, w.receiveSlack(ctx, c, r)
	default:
		return w.receiveForge(ctx, c, r)
	}
}

// verifySignature checks the signature of a request.
func (w *webhookReceiver) verifySignature(c connect.Connection, r api.Webhook) error {
	secret, err := c.Secret(connect.SecretWebhook)
	if err != nil {
		if w.allowOncePer("secret "+c.Name, time.Hour) {
			w.e.o.Log.Error("cannot read the secret of a connection, so its webhooks are rejected", "error", err)
		}
		return &webhookError{events.CodeInternal, "the server cannot read the secret of this connection; see the server's log"}
	}
	if why := webhook.Wrong(r.Header, r.Body, secret); why != "" {
		return w.rejectUnauthenticated(c.Name, why)
	}
	w.saveStatusThrottled(webhook.Received(c.Name), "")
	return nil
}

// rejectUnauthenticated rejects a request without a valid signature. It logs at most
// once an hour for each connection.
func (w *webhookReceiver) rejectUnauthenticated(name, why string) error {
	w.saveStatusThrottled(webhook.Refused(name), why)
	if w.allowOncePer("refuse "+name, time.Hour) {
		w.e.o.Log.Warn("rejected a webhook; further rejections in the next hour are only counted", "connection", name, "reason", why)
	}
	return &webhookError{codeUnauthenticated, why}
}

// saveStatusThrottled stores a connection's status at most once per webhook.Grain.
func (w *webhookReceiver) saveStatusThrottled(key, problem string) {
	if w.allowOncePer(key, webhook.Grain) {
		w.e.saveConnectionStatus(key, problem)
	}
}

// allowOncePer reports whether interval has passed since it last returned true for
// key.
func (w *webhookReceiver) allowOncePer(key string, interval time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.lastDone[key]) < interval {
		return false
	}
	w.lastDone[key] = time.Now()
	return true
}

func (w *webhookReceiver) receiveStandard(ctx context.Context, c connect.Connection, r api.Webhook) (any, error) {
	if err := w.verifySignature(c, r); err != nil {
		return nil, err
	}
	ev, err := webhook.ReadStandard(c.Name, r.Header, r.Body)
	if err != nil {
		return nil, &webhookError{events.CodeInvalid, err.Error()}
	}
	return api.Accepted(1), w.e.svc.Ingest(ctx, c.Name, ev)
}

// forgeLookupTimeout limits the query to a Git provider for details that its webhook
// omitted. The provider is waiting for our response meanwhile; Gitea waits five
// seconds.
const forgeLookupTimeout = 3 * time.Second

// forgeReceiveTimeout limits the whole handling of a Git provider's webhook.
const forgeReceiveTimeout = 30 * time.Second

func (w *webhookReceiver) receiveForge(ctx context.Context, c connect.Connection, r api.Webhook) (any, error) {
	if r.Header.Get("X-Event-Key") == bitbucketPingEvent {
		return api.Accepted(0), nil
	}
	if err := w.verifySignature(c, r); err != nil {
		return nil, err
	}
	if r.Query.Has(webhook.CheckQuery) {
		return api.Accepted(0), nil
	}
	d, err := webhook.Read(c.Kind, r.Header, r.Body)
	if err != nil {
		return nil, &webhookError{events.CodeInvalid, err.Error()}
	}
	if d.Test {
		w.e.saveConnectionStatus(webhook.Received(c.Name), "") // penstock connect is waiting for it
	}
	received := time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), forgeReceiveTimeout) // continue if the provider stops waiting
	defer cancel()
	if w.fetchMissingDetails(ctx, c, &d, forgeLookupTimeout) != nil {
		w.pollIfSourcePushed(d.Events)
		return api.Accepted(len(d.Events)), webhook.NewPending(w.e.mirrorState, c).Add(ctx, d.ID, webhook.Request{Header: r.Header, Body: r.Body, Received: received})
	}
	n, err := w.storeEvents(ctx, c, &d, received)
	return api.Accepted(n), err
}

// storeEvents stores the events of a delivery and returns how many there are.
func (w *webhookReceiver) storeEvents(ctx context.Context, c connect.Connection, d *webhook.Delivery, received time.Time) (int, error) {
	d.MarkOwnCommits(w.e.defs.Installation())
	list, err := d.Messages(c.Name, received)
	if err != nil {
		return 0, err
	}
	for _, ev := range list {
		if err := w.e.svc.Ingest(ctx, c.Name, ev); err != nil {
			return 0, err
		}
	}
	w.pollIfSourcePushed(d.Events)
	return len(list), nil
}

// fetchMissingDetails queries the Git provider for what a delivery omits, if the
// connection has a token. It returns an error only if the delivery should be retried.
func (w *webhookReceiver) fetchMissingDetails(ctx context.Context, c connect.Connection, d *webhook.Delivery, timeout time.Duration) error {
	if !d.Incomplete() {
		return nil
	}
	if c.Secrets[connect.SecretToken] == "" {
		d.SkipLookups("connection " + c.Name + " has no token to fetch missing fields; add one with penstock connect --token")
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client, err := forge.New(c)
	if err != nil {
		d.FailLookups(err)
	} else {
		err = webhook.NewSite(c, client).Complete(ctx, d)
	}
	if err == nil {
		return nil
	}
	retry := d.NeedsRetry(w.e.defs.Current())
	if w.allowOncePer("complete "+c.Name, 10*time.Minute) {
		w.e.o.Log.Warn("could not fetch the details of an event from the Git provider", "connection", c.Name, "delivery", d.ID, "retrying", retry, "error", err)
	}
	if retry {
		return err
	}
	return nil
}

// pollIfSourcePushed polls for definitions immediately if one of the events is a
// push to their repository.
func (w *webhookReceiver) pollIfSourcePushed(list []webhook.Event) {
	for _, ev := range list {
		if ev.Type != webhook.BranchPushed {
			continue
		}
		sources := w.e.sources.Names()
		for _, d := range w.e.defs.List().Definitions {
			sources = append(sources, d.Source)
		}
		if slices.ContainsFunc(sources, func(source string) bool { return isSourceInRepository(source, ev.Repository) }) {
			w.e.pollSourcesNow()
			return
		}
	}
}

// isSourceInRepository reports whether a source of definitions is in the named
// repository.
func isSourceInRepository(source, repository string) bool {
	address, _, _ := strings.Cut(strings.ToLower(source), "#")
	address, remote := strings.CutPrefix(address, "git+")
	address = strings.TrimSuffix(strings.TrimSuffix(address, "/"), ".git")
	return remote && strings.HasSuffix(strings.ReplaceAll(address, ":", "/"), "/"+strings.ToLower(repository))
}

// redeliveryInterval is how often Git providers are checked for failed deliveries.
const redeliveryInterval = 5 * time.Minute

// runRedelivery asks a Git provider to resend failed deliveries, until ctx is done.
func (e *Engine) runRedelivery(ctx context.Context, c connect.Connection) {
	log, missed := e.o.Log.With("connection", c.Name), map[string]*webhook.Missed{}
	memory := connect.NewMemory(e.mirrorState, webhook.MissedBy(c.Name))
	last, _ := memory.Status(ctx) // ignore the error: at worst, an unchanged status is stored again
	for ctx.Err() == nil {
		var problems []error
		for _, repository := range c.Repositories {
			if err := e.redeliverFailed(ctx, c, repository, missed, log); err != nil {
				problems = append(problems, err)
			}
		}
		if ctx.Err() != nil {
			return
		}
		now := connect.Status{}
		if err := errors.Join(problems...); err != nil {
			now = connect.Status{Error: err.Error(), Since: time.Now().UTC(), Owes: true}
		}
		if now.Error != last.Error {
			if last = now; now.Error != "" {
				log.Warn("events from a Git provider may be missing", "error", now.Error)
			}
			if err := memory.SaveStatus(ctx, now); err != nil {
				last = connect.Status{Error: "unknown"}
			}
		}
		repeat.Pause(ctx, redeliveryInterval)
	}
}

// redeliverFailed requests redelivery of the failed webhooks of one repository.
func (e *Engine) redeliverFailed(ctx context.Context, c connect.Connection, repository string, missed map[string]*webhook.Missed, log *slog.Logger) error {
	client, err := forge.New(c)
	if err != nil {
		return err
	}
	var addresses []string // engines may each have their own address
	for _, other := range e.liveEngines() {
		if at := strings.TrimSuffix(other.HTTP, "/") + "/v1/webhooks/" + c.Name; !slices.Contains(addresses, at) {
			addresses = append(addresses, at)
		}
	}
	hook, err := webhook.NewSite(c, client).Hook(ctx, repository, addresses...)
	if err != nil {
		return err
	}
	m := missed[repository]
	if m == nil || !m.Of(hook) {
		m = webhook.NewSite(c, client).NewMissed(repository, hook)
		missed[repository] = m
	}
	if m == nil {
		return nil
	}
	sent, lost, err := m.Look(ctx, time.Now())
	if sent > 0 {
		log.Info("requested redelivery of failed webhooks", "repository", repository, "deliveries", sent)
	}
	if lost > 0 {
		log.Error("gave up on webhook deliveries that failed repeatedly; see the webhook's page at the Git provider", "repository", repository, "deliveries", lost)
	}
	return err
}
