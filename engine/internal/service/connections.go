package service

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/forge"
	"github.com/penstock-cd/penstock/engine/internal/connect/slack"
	"github.com/penstock-cd/penstock/engine/internal/connect/webhook"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// forgeKinds are the connection kinds that are Git providers.
var forgeKinds = []string{connect.GitHub, connect.GitLab, connect.Gitea, connect.Bitbucket}

func (s *Service) setConnection(ctx context.Context, who Principal, req events.SetConnection) (*events.ConnectionSet, error) {
	if req.Kind == connect.CDEvents {
		return s.setSinkConnection(ctx, who, &req)
	}
	former, _ := s.o.Connections.Get(cmp.Or(req.Name, req.Kind))
	c, secretGenerated, err := s.connectionFromRequest(&req, who)
	if err != nil {
		return nil, err
	}
	address, err := s.webhookURL(ctx, c.Name)
	if err != nil && !slack.HasSocket(c) {
		return nil, err
	}
	workspace, err := s.verifySlackConnection(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := s.putConnection(ctx, c); err != nil {
		return nil, err
	}
	out := events.ConnectionSet{Warning: localAddressWarning(address, c), Workspace: workspace}
	if secretGenerated {
		out.Warning = strings.Trim(out.Warning+"; "+s.rotateWebhookSecrets(ctx, c, req.Repository, address), "; ")
	}
	if req.Repository != "" && c.Secrets[connect.SecretToken] != "" {
		if out.Webhook, err = s.installWebhook(ctx, &c, req.Repository, address); isInvalidToken(err) && req.Secrets[connect.SecretToken] != "" {
			out.Webhook.Problem += ". The token was not stored"
			if delete(c.Secrets, connect.SecretToken); former.Name != "" && !secretGenerated {
				c = former
			}
		}
		if err := s.putConnection(ctx, c); err != nil {
			return nil, err
		}
	}
	if c.Kind != connect.Slack && (out.Webhook == nil || !out.Webhook.Made) {
		addManualWebhookSteps(&out, c, req.Repository, address)
		if secretGenerated {
			out.Secret = c.Secrets[connect.SecretWebhook]
		}
	}
	out.Connection = s.connectionView(ctx, c)
	s.auditAction(ctx, who, events.VerbConnectionSet, map[string]any{"name": c.Name, "kind": c.Kind, "url": c.URL, "repository": req.Repository,
		"secrets": slices.Sorted(maps.Keys(req.Secrets)), "newSecret": req.NewSecret})
	return &out, nil
}

// addManualWebhookSteps adds instructions for creating the webhook manually.
func addManualWebhookSteps(out *events.ConnectionSet, c connect.Connection, repository, address string) {
	out.Page, out.Enter = webhook.Page(c, repository), []events.FormField{{Field: "URL", Value: address}}
	for _, e := range webhook.Form(c.Kind) {
		out.Enter = append(out.Enter, events.FormField(e))
	}
}

// connectionFromRequest returns the connection that a request describes, merged with
// the stored one. secretGenerated reports whether it has a new webhook secret.
func (s *Service) connectionFromRequest(req *events.SetConnection, who Principal) (c connect.Connection, secretGenerated bool, err error) {
	name := cmp.Or(req.Name, req.Kind)
	c, err = s.o.Connections.Get(name)
	switch {
	case err != nil:
		c = connect.Connection{Name: name, Kind: req.Kind}
		err = s.checkConnectionName(name)
	case c.Kind != req.Kind:
		err = requestErrorf(events.CodeConflict, "connection %s already exists with kind %s; choose another name, or remove it first", name, c.Kind)
	}
	if err != nil {
		return c, false, err
	}
	if at := strings.TrimSuffix(req.URL, "/"); at != "" && at != c.URL {
		if c.Secrets[connect.SecretToken] != "" && req.Secrets[connect.SecretToken] == "" { // do not send the stored token to another server
			return c, false, requestErrorf(events.CodeConflict, "connection %s has a token for another URL; provide the token for %s", name, at)
		}
		c.URL = at
	}
	c.By, c.At = who.Name, s.Now()
	if req.NoComments != nil {
		c.NoComments = *req.NoComments
	}
	c.Secrets = maps.Clone(c.Secrets)
	if c.Secrets == nil {
		c.Secrets = map[string]string{}
	}
	maps.Copy(c.Secrets, req.Secrets)
	if c.Kind != connect.Slack && (c.Secrets[connect.SecretWebhook] == "" || req.NewSecret) {
		c.Secrets[connect.SecretWebhook], secretGenerated = newWebhookSecret(c.Kind), true
	}
	if err := validateConnectionSecrets(&c); err != nil {
		return c, false, requestErrorf(events.CodeInvalid, "%v", err)
	}
	if slices.Contains(forgeKinds, c.Kind) {
		if _, err := forge.New(c); err != nil {
			return c, false, requestErrorf(events.CodeInvalid, "%v", err)
		}
	}
	return c, secretGenerated, nil
}

// minWebhookSecretLen is the minimum length of a webhook secret.
const minWebhookSecretLen = 16

// validateConnectionSecrets checks that the secrets of a connection are known,
// readable and long enough.
func validateConnectionSecrets(c *connect.Connection) error {
	known := []string{connect.SecretToken, connect.SecretWebhook, connect.SecretApp}
	for _, name := range slices.Sorted(maps.Keys(c.Secrets)) {
		value, err := c.Secret(name)
		switch {
		case !slices.Contains(known, name):
			return fmt.Errorf("unknown connection secret %q; the secrets are %s", name, strings.Join(known, ", "))
		case err != nil:
			return err
		case name == connect.SecretWebhook && len(value) < minWebhookSecretLen:
			return fmt.Errorf("the webhook secret has %d characters, but at least %d are required", len(value), minWebhookSecretLen)
		}
	}
	return nil
}

// checkConnectionName rejects a connection name that is reserved or belongs to an
// event publisher. That publisher's credential could otherwise impersonate the
// connected service.
func (s *Service) checkConnectionName(name string) error {
	if name == "git" {
		return requestErrorf(events.CodeInvalid, "a connection cannot be named git, which is reserved for the webhook for definitions")
	}
	taken := slices.ContainsFunc(s.o.Broker.ListPrincipals(), func(p events.Principal) bool { return p.Kind == bus.KindPublisher && p.Name == name })
	if taken || s.o.Broker.AdmitEvent(name, s.Now()) != nil {
		return requestErrorf(events.CodeConflict, "%s is the name of a current or former publisher, so their events would be indistinguishable; choose another name for the connection", name)
	}
	return nil
}

func newWebhookSecret(kind string) string {
	p := make([]byte, 32)
	rand.Read(p)
	if kind == connect.Standard {
		return "whsec_" + base64.StdEncoding.EncodeToString(p)
	}
	return hex.EncodeToString(p)
}

func (s *Service) putConnection(ctx context.Context, c connect.Connection) error {
	err := s.o.Connections.Put(ctx, c)
	if api := new(jetstream.APIError); err == nil || isTransient(err) || errors.As(err, &api) {
		return s.wrapStoreFull("the connection was not stored", err)
	}
	return requestErrorf(events.CodeInvalid, "%v", err)
}

// webhookURL returns the URL to which a connected service sends its webhooks.
func (s *Service) webhookURL(ctx context.Context, name string) (string, error) {
	at := s.o.Info(ctx).HTTP
	if at == "" {
		return "", requestErrorf(events.CodeConflict, "this server cannot receive webhooks because it runs with --http none")
	}
	return strings.TrimSuffix(at, "/") + "/v1/webhooks/" + name, nil
}

// localAddressWarning returns a warning if address is reachable only from this host,
// or "".
func localAddressWarning(address string, c connect.Connection) string {
	local := func(text string) bool {
		u, err := url.Parse(text)
		if err != nil {
			return false
		}
		ip := net.ParseIP(u.Hostname())
		return u.Hostname() == "localhost" || ip != nil && (ip.IsLoopback() || ip.IsUnspecified())
	}
	if c.Kind == connect.Slack || !local(address) || c.URL != "" && local(c.URL) {
		return ""
	}
	return address + " is reachable only from the server's own host; start the server with --http-url set to its external URL, then repeat this command"
}

// Timeouts for creating a webhook and for testing it.
const (
	webhookInstallTimeout = 7 * time.Second
	deliveryCheckTimeout  = 6 * time.Second
)

// isInvalidToken reports whether a Git provider rejected a token as unknown.
func isInvalidToken(err error) bool {
	refusal, ok := errors.AsType[*forge.Error](err)
	return ok && refusal.Status == http.StatusUnauthorized
}

// installWebhook creates and tests the webhook of a repository, and adds the
// repository to the connection. It returns an error only if creating the webhook
// fails.
func (s *Service) installWebhook(ctx context.Context, c *connect.Connection, repository, address string) (*events.WebhookMade, error) {
	out := &events.WebhookMade{Repository: repository}
	making, cancel := context.WithTimeout(ctx, webhookInstallTimeout)
	defer cancel()
	site, secret, err := newWebhookSite(*c)
	var hook webhook.Hook
	if err == nil {
		hook, err = site.Install(making, repository, address, secret)
	}
	if err != nil {
		out.Problem = err.Error() + webhook.Rights(c.Kind, err)
		return out, err
	}
	out.Made = true
	if !slices.Contains(c.Repositories, repository) {
		c.Repositories = append(slices.Clone(c.Repositories), repository)
	}
	checking, cancel := context.WithTimeout(ctx, deliveryCheckTimeout)
	defer cancel()
	err = site.Check(checking, repository, hook, secret, s.newDeliveryWaiter(checking, c.Name))
	out.Reached, out.Untold = err == nil, errors.Is(err, webhook.ErrUnchecked)
	if err != nil {
		out.Problem = err.Error()
	}
	return out, nil
}

// rotateWebhookSecrets updates the webhook secret in all of a connection's
// repositories except the given one. It returns a warning that lists the
// repositories that could not be updated.
func (s *Service) rotateWebhookSecrets(ctx context.Context, c connect.Connection, except, address string) string {
	ctx, cancel := context.WithTimeout(ctx, webhookInstallTimeout)
	defer cancel()
	others := slices.DeleteFunc(slices.Clone(c.Repositories), func(r string) bool { return r == except })
	left, _ := parallelMap(others, func(repository string) (string, error) {
		site, secret, err := newWebhookSite(c)
		if err == nil {
			_, err = site.Install(ctx, repository, address, secret)
		}
		if err != nil {
			return repository, nil
		}
		return "", nil
	})
	if left = slices.DeleteFunc(left, func(r string) bool { return r == "" }); len(left) == 0 {
		return ""
	}
	return "these repositories still use the old secret, and their webhooks are rejected until you connect them again: " + strings.Join(left, ", ")
}

func newWebhookSite(c connect.Connection) (*webhook.Site, string, error) {
	api, err := forge.New(c)
	if err != nil {
		return nil, "", err
	}
	secret, err := c.Secret(connect.SecretWebhook)
	return webhook.NewSite(c, api), secret, err
}

// newDeliveryWaiter returns a function that waits for the next delivery from a
// connection.
func (s *Service) newDeliveryWaiter(ctx context.Context, name string) func(context.Context) bool {
	m := connect.NewMemory(s.o.Mirrors, webhook.Received(name))
	before, err := m.Status(ctx)
	if err != nil {
		before.Since = time.Now()
	}
	return func(ctx context.Context) bool {
		for ctx.Err() == nil {
			if last, err := m.Status(ctx); err == nil && last.Since.After(before.Since) {
				return true
			}
			repeat.Pause(ctx, 200*time.Millisecond)
		}
		return false
	}
}

func (s *Service) listConnections(ctx context.Context, who Principal, _ emptyRequest) (*events.Connections, error) {
	out := events.Connections{Connections: []events.ConnectionView{}}
	for _, c := range s.o.Connections.All() {
		out.Connections = append(out.Connections, s.connectionView(ctx, c))
	}
	return &out, nil
}

func (s *Service) connectionView(ctx context.Context, c connect.Connection) events.ConnectionView {
	address := ""
	if c.Kind != connect.CDEvents { // a CDEvents connection only receives events, so it needs no webhook URL
		address, _ = s.webhookURL(ctx, c.Name) // the URL is empty if the HTTP API is disabled
	}
	v := events.ConnectionView{Name: c.Name, Kind: c.Kind, URL: c.URL, Address: address, Repositories: c.Repositories, NoComments: c.NoComments, By: c.By, At: c.At,
		Secrets: slices.Sorted(maps.Keys(c.Secrets))}
	lost := c.LostProblem()
	if lost != "" {
		what := "show"
		if c.Kind != connect.CDEvents && !slices.Equal(c.Lost, []string{connect.SecretToken}) {
			what = "receive"
		}
		v.Problems = append(v.Problems, events.ConnectionProblem{What: what, Reason: lost})
	}
	received, _ := connect.NewMemory(s.o.Mirrors, webhook.Received(c.Name)).Status(ctx)
	v.ReceivedAt = received.Since
	for _, of := range []struct{ what, memory string }{{"receive", webhook.Refused(c.Name)}, {"missed", webhook.MissedBy(c.Name)}, {"missed", webhook.PendingOf(c.Name)}, {"show", c.Name}} {
		status, err := connect.NewMemory(s.o.Mirrors, of.memory).Status(ctx)
		if err != nil {
			status.Error = "cannot read its status: " + err.Error()
		}
		if status.Error != "" && status.Error != lost && (of.what != "receive" || status.Since.After(received.Since)) {
			v.Problems = append(v.Problems, events.ConnectionProblem{What: of.what, Reason: status.Error, Since: status.Since})
		}
	}
	return v
}

func (s *Service) removeConnection(ctx context.Context, who Principal, req events.RemoveConnection) (*events.ConnectionRemoved, error) {
	c, err := s.o.Connections.Get(req.Name)
	if err != nil {
		return nil, notFoundErrorf(events.MissingConnection, "%v; list connections with penstock connect list", err)
	}
	if req.Repository != "" && !slices.Contains(c.Repositories, req.Repository) {
		return nil, notFoundErrorf(events.MissingWebhook, "the server did not create a webhook in %s for connection %s", req.Repository, c.Name)
	}
	out := events.ConnectionRemoved{Left: s.uninstallWebhooks(ctx, c, req.Repository)}
	if req.Repository == "" {
		err = s.deleteConnection(ctx, c.Name)
	} else {
		c.Repositories, c.By, c.At = slices.DeleteFunc(slices.Clone(c.Repositories), func(r string) bool { return r == req.Repository }), who.Name, s.Now()
		err = s.putConnection(ctx, c)
	}
	if err != nil {
		return nil, err
	}
	s.auditAction(ctx, who, events.VerbConnectionRemove, map[string]any{"name": c.Name, "kind": c.Kind, "repository": req.Repository})
	return &out, nil
}

// deleteConnection removes a connection and its stored status.
func (s *Service) deleteConnection(ctx context.Context, name string) error {
	if err := s.o.Connections.Remove(ctx, name); err != nil {
		return err
	}
	for _, memory := range []string{webhook.Received(name), webhook.Refused(name), webhook.MissedBy(name)} {
		if err := connect.NewMemory(s.o.Mirrors, memory).SaveStatus(ctx, connect.Status{}); err != nil {
			s.o.Log.Warn("could not clear the status of a removed connection", "connection", name, "error", err)
		}
	}
	return nil
}

// uninstallWebhooks removes the webhooks that the server created for a connection
// or, if a repository is given, only that repository's webhook. It returns a message
// for each webhook that it could not remove.
func (s *Service) uninstallWebhooks(ctx context.Context, c connect.Connection, only string) (left []string) {
	ctx, cancel := context.WithTimeout(ctx, webhookInstallTimeout)
	defer cancel()
	site, _, err := newWebhookSite(c)
	address, _ := s.webhookURL(ctx, c.Name)
	for _, repository := range c.Repositories {
		if only != "" && repository != only {
			continue
		}
		failed := err
		if failed == nil {
			failed = site.Uninstall(ctx, repository, address)
		}
		if failed != nil {
			left = append(left, fmt.Sprintf("could not remove the webhook of %s; remove it manually: %v", repository, failed))
		}
	}
	return left
}
