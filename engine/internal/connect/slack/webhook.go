package slack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/engine/internal/connect"
)

// ErrUnproved is returned for a request whose Slack signature is missing, invalid or
// expired.
var ErrUnproved = errors.New("cannot verify the request's Slack signature")

// Webhook handles an HTTP request from Slack when Socket Mode is not used. It
// returns immediately and processes the request in the background, because Slack
// waits only 3 seconds.
func (a *App) Webhook(ctx context.Context, header http.Header, body []byte) error {
	secret, err := a.opts.Connection.Secret(connect.SecretWebhook)
	if err != nil {
		return err
	}
	if secret == "" {
		return fmt.Errorf("%w: connection %s has no signing secret", ErrUnproved, a.opts.Connection.Name)
	}
	verifier, err := slack.NewSecretsVerifier(header, secret) // rejects requests older than 5 minutes
	if err == nil {
		_, _ = verifier.Write(body) // hash.Write never fails
		err = verifier.Ensure()
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnproved, err)
	}
	form, err := url.ParseQuery(string(body))
	if err != nil {
		return fmt.Errorf("cannot parse the request as a form: %w", err)
	}
	ctx = context.WithoutCancel(ctx)
	switch {
	case form.Has("payload"):
		go a.handleInteraction(ctx, []byte(form.Get("payload")))
	case form.Has("command"):
		fields := map[string]string{}
		for name := range form {
			fields[name] = form.Get(name)
		}
		delete(fields, "is_enterprise_install") // drop this field: it is a string in the form, but the JSON decoder expects a boolean
		p, err := json.Marshal(fields)
		if err != nil {
			return err
		}
		go a.handleCommand(ctx, p)
	}
	return nil
}
