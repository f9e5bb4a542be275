// Package webhook converts webhooks from Git providers and other services into
// provider-independent events (see Event). It also installs webhooks at providers
// and requests redelivery of failed deliveries.
//
// Parsing a request makes no API calls. Complete fetches what the request omits,
// such as the changed files of a pull request.
package webhook

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Delivery holds the events of one webhook request.
type Delivery struct {
	ID     string // identifies the request; redeliveries keep the same ID
	Events []Event
	Test   bool // a push that moves no ref, which is how Gitea tests a webhook
}

// Read parses a request whose signature has been verified. An irrelevant request,
// such as the test of a new webhook, has no events.
func Read(kind string, header http.Header, body []byte) (Delivery, error) {
	from, ok := senders[kind]
	if !ok {
		return Delivery{}, fmt.Errorf("%s connections do not accept Git provider events", kind)
	}
	body, err := jsonBody(header, body)
	if err != nil {
		return Delivery{}, err
	}
	event := firstHeader(header, from.events)
	if event == "" {
		return Delivery{}, fmt.Errorf("the %s header is missing: this URL only accepts webhooks from %s", from.events[0], from.name)
	}
	identity := []string{event}
	if kind == connect.GitLab {
		identity = append(identity, header.Get(gitLabEventHeader)) // GitLab sends no delivery ID before 17.4
	}
	d := Delivery{ID: cmp.Or(firstHeader(header, from.ids), digest(append(identity, string(body))...))}
	read := from.reader(event)
	if read == nil {
		return d, nil
	}
	var p forgeapi.Payload
	if err := json.Unmarshal(body, &p); err != nil {
		return d, fmt.Errorf("the body is not a valid %q event: %w", event, err)
	}
	d.Test = p.Text("after") != "" && p.Text("before") == p.Text("after")
	for _, e := range read(p, event) {
		e.missing.defaultBranch = kind == connect.Bitbucket && e.DefaultBranch == "" && e.Type != CommentCreated
		if e.Forge = kind; !strings.HasPrefix(e.Text, ownComment) {
			e.setAccounts(p)
			d.Events = append(d.Events, e)
		}
	}
	return d, nil
}

const gitLabEventHeader = "X-Gitlab-Event-UUID"

// parseFunc converts the payload of a supported webhook to events.
type parseFunc func(p forgeapi.Payload, event string) []Event

// senders describes each provider's webhook format. Gitea has no ID header here,
// because a replayed delivery gets a new ID while its body, which includes
// timestamps, stays the same.
var senders = map[string]struct {
	name        string
	events, ids []string // headers with the event name and the delivery ID
	reader      func(event string) parseFunc
}{
	connect.GitHub:    {"GitHub", []string{"X-GitHub-Event"}, []string{"X-GitHub-Delivery"}, func(event string) parseFunc { return gitHubEvents[event] }},
	connect.Gitea:     {"Gitea and Forgejo", []string{"X-Gitea-Event", "X-Forgejo-Event", "X-Gogs-Event"}, nil, func(event string) parseFunc { return giteaEvents[event] }},
	connect.GitLab:    {"GitLab", []string{"X-Gitlab-Event"}, []string{"Idempotency-Key", "Webhook-Id"}, func(event string) parseFunc { return gitLabEvents[event] }},
	connect.Bitbucket: {"Bitbucket", []string{"X-Event-Key"}, []string{"X-Request-UUID"}, bitbucketParser},
}

// IsGitProvider reports whether Read supports a kind of connection.
func IsGitProvider(kind string) bool {
	_, ok := senders[kind]
	return ok
}

// firstHeader returns the value of the first of the named headers that is set.
func firstHeader(header http.Header, names []string) string {
	for _, name := range names {
		if value := header.Get(name); value != "" {
			return value
		}
	}
	return ""
}

// ownComment is the prefix of Penstock's own comments, which trigger nothing. See
// the mirror in package forge.
const ownComment = "[//]: # (penstock "

// jsonBody returns the JSON in a body, which GitHub and Gitea can also send as a
// form field.
func jsonBody(header http.Header, body []byte) ([]byte, error) {
	media, _, _ := mime.ParseMediaType(header.Get("Content-Type"))
	if media != "application/x-www-form-urlencoded" || bytes.HasPrefix(body, []byte("{")) { // curl sends this content type by default
		return body, nil
	}
	form, err := url.ParseQuery(string(body))
	if err != nil || form.Get("payload") == "" {
		return nil, fmt.Errorf("the form has no payload field; configure the webhook to send application/json")
	}
	return []byte(form.Get("payload")), nil
}

// digest identifies a request by its contents, for providers without a stable
// delivery ID.
func digest(parts ...string) string {
	h := sha256.New()
	for _, p := range parts {
		fmt.Fprintf(h, "%d:%s", len(p), p)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// Received, Refused and MissedBy return the names under which a connection's
// received, rejected and missed deliveries are tracked, in addition to the status of
// its mirror. See connect.Memory.
func Received(connection string) string { return connection + "/received" } // the status's Since field is the time of the last delivery
func Refused(connection string) string  { return connection + "/refused" }
func MissedBy(connection string) string { return connection + "/missed" }

// Grain is the precision of the stored time of the last delivery.
const Grain = time.Minute
