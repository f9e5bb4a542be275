package connect

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/cdevents"
)

// Sink is a Mirror that posts run events to a URL as CDEvents in structured
// CloudEvents. If the connection has a secret, each is signed according to
// Standard Webhooks.
type Sink struct {
	Connection Connection
	Site       string // the URL of this server, for links
	Skip       string // a workflow to ignore, whose runs only deliver a message
}

// sinkEventTypes lists the event types that map to CDEvents.
var sinkEventTypes = []string{events.RunStarted, events.RunFinished, events.TaskStarted, events.TaskFinished, events.EnvironmentDeployed, events.EffectUndone}

// Shows implements Mirror.
func (s *Sink) Shows(e *events.Event) bool { return slices.Contains(sinkEventTypes, e.Type) }

// Update implements Mirror. Receivers detect duplicates by source and ID.
func (s *Sink) Update(ctx context.Context, c Change) (shown Shown, err error) {
	if s.Skip != "" && c.Run.Workflow == s.Skip {
		return shown, nil
	}
	for i := range c.News {
		for _, e := range cdevents.From(&c.News[i], s.Site) {
			if err := s.post(ctx, &e); err != nil {
				return shown, err
			}
		}
	}
	return shown, nil
}

func (s *Sink) post(ctx context.Context, e *events.Event) error {
	body, err := json.Marshal(e)
	if err != nil {
		return &Refused{Err: err}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.Connection.URL, bytes.NewReader(body))
	if err != nil {
		return &Busy{Err: fmt.Errorf("connection %s has an invalid URL: %w", s.Connection.Name, err)}
	}
	req.Header.Set("Content-Type", events.ContentType)
	secret, err := s.signingSecret()
	if err != nil {
		return &Busy{Err: err}
	}
	if secret != "" {
		if err := sign(req.Header, e.ID, body, secret, time.Now()); err != nil {
			return &Busy{Err: fmt.Errorf("connection %s: %w", s.Connection.Name, err)}
		}
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return &Busy{Err: err}
	}
	defer res.Body.Close()
	io.Copy(io.Discard, io.LimitReader(res.Body, 64<<10)) // drain so that the connection can be reused
	return Judge(res, req.URL.Host)
}

// signingSecret returns the secret, or "" if the connection was created without one.
// A secret that is lost or empty is an error, so that no event is sent unsigned.
func (s *Sink) signingSecret() (string, error) {
	c := &s.Connection
	if slices.Contains(c.Lost, SecretWebhook) {
		return "", errors.New(c.LostProblem())
	}
	secret, err := c.Secret(SecretWebhook)
	if err == nil && secret == "" && c.Secrets[SecretWebhook] != "" {
		return "", fmt.Errorf("connection %s: its signing secret is empty", c.Name)
	}
	return secret, err
}

// Judge converts an HTTP response to nil on success, a *Refused for a permanent
// failure, or a *Busy for one that can be retried. A wrong URL or token can be
// fixed, so only a rejection of the content itself is permanent.
func Judge(res *http.Response, who string) error {
	err := fmt.Errorf("%s responded with %s", who, res.Status)
	switch {
	case res.StatusCode < 300:
		return nil
	case res.StatusCode == http.StatusBadRequest || res.StatusCode == http.StatusRequestEntityTooLarge || res.StatusCode == http.StatusUnprocessableEntity:
		return &Refused{Err: err}
	}
	seconds, _ := strconv.Atoi(res.Header.Get("Retry-After"))
	return &Busy{After: time.Duration(min(seconds, 600)) * time.Second, Err: err}
}

// Check returns an error if the secret is unusable.
func (s *Sink) Check() error {
	secret, err := s.signingSecret()
	if err != nil || secret == "" {
		return err
	}
	return sign(http.Header{}, "", nil, secret, time.Time{})
}

// sign adds the headers of Standard Webhooks.
func sign(h http.Header, id string, body []byte, secret string, at time.Time) error {
	stamp := strconv.FormatInt(at.Unix(), 10)
	mac, err := StandardMAC(id, stamp, body, secret)
	if err != nil {
		return fmt.Errorf("the secret starts with whsec_ but is not valid base64: %w", err)
	}
	h.Set("Webhook-Id", id)
	h.Set("Webhook-Timestamp", stamp)
	h.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac))
	return nil
}

// StandardMAC returns the Standard Webhooks signature of a message, which also
// covers its ID and timestamp. If the secret starts with whsec_, the key is the
// base64-decoded remainder, and invalid base64 is an error.
func StandardMAC(id, stamp string, body []byte, secret string) (_ []byte, err error) {
	key := []byte(secret)
	if text, ok := strings.CutPrefix(secret, "whsec_"); ok {
		if key, err = base64.StdEncoding.DecodeString(text); err != nil {
			return nil, err
		}
	}
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%s.%s.%s", id, stamp, body)
	return mac.Sum(nil), nil
}
