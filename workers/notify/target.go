package notify

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/nicholas-fedor/shoutrrr/pkg/router"
)

// target is the parsed destination of a channel.
type target struct {
	service string // user-facing scheme, such as "slack" or "webhook"
	dialect string // the service that renders the text; for a chat webhook, the chat service
	url     string // in shoutrrr's format; secret
	redact  *redactor

	workflow bool // url is the unchanged URL of a Teams or Power Automate workflow
}

// parseTarget parses a channel URL. Its errors contain no part of the URL except the scheme.
func parseTarget(secret string) (target, error) {
	u, err := url.Parse(secret)
	if err != nil || u.Scheme == "" {
		return target{}, errors.New("cannot parse the URL; use a URL like slack://… or https://…, or a reference like env:NAME or file:PATH")
	}
	scheme, inner, _ := strings.Cut(strings.ToLower(u.Scheme), "+")
	t := target{service: scheme, url: secret, redact: newRedactor(secret)}
	switch scheme {
	case "generic":
		lowercaseOptions(u)
		t.url = u.String()
	case "http", "https":
		if t.recognizeChat(u) {
			return t, nil
		}
		t.service, t.url = "webhook", webhookURL(u, scheme)
	case "webhook":
		if inner != "http" && inner != "https" {
			return target{}, errors.New("invalid \"webhook\" URL; use https://… or webhook+https://…")
		}
		t.url = webhookURL(u, inner)
	}
	t.dialect = detectDialect(t.service, u)
	known := (&router.ServiceRouter{}).ListServices()
	if t.service != "webhook" && !slices.Contains(known, scheme) {
		slices.Sort(known)
		return target{}, fmt.Errorf("unknown service %q in the URL; use webhook, %s", printable(scheme), strings.Join(known, ", "))
	}
	return t, nil
}

// webhookOptions are the URL parameters that control how a webhook message is sent.
// shoutrrr recognizes them only in lowercase.
var webhookOptions = []string{"template", "messagekey", "titlekey", "contenttype", "disabletls", "method"}

func lowercaseOptions(u *url.URL) {
	q := u.Query()
	for name, values := range u.Query() {
		if low := strings.ToLower(name); low != name && slices.Contains(webhookOptions, low) {
			q.Del(name)
			q[low] = values
			u.RawQuery = q.Encode()
		}
	}
}

// webhookURL converts a plain webhook URL for shoutrrr's generic service. The body is
// JSON unless the URL selects another template.
func webhookURL(u *url.URL, scheme string) string {
	lowercaseOptions(u)
	q := u.Query()
	if !q.Has("template") {
		q.Set("template", "json")
	}
	if u.Hostname() == slackHost && !q.Has("messagekey") {
		q.Set("messagekey", "text")
	}
	u.RawQuery = q.Encode()
	w := *u
	w.Scheme = "generic+" + scheme
	return w.String()
}

const slackHost = "hooks.slack.com"

// detectDialect returns the service that renders messages sent to u. For a webhook,
// that is the chat service behind it, if it can be inferred. Slack, Mattermost and
// Rocket.Chat read the "text" field. Mattermost webhooks have one path segment after
// /hooks/, and Rocket.Chat webhooks have two.
func detectDialect(service string, u *url.URL) string {
	if service != "webhook" && service != "generic" || u.Query().Get("messagekey") != "text" {
		return service
	}
	_, hook, found := strings.Cut(u.Path, "/hooks/")
	switch {
	case u.Hostname() == slackHost:
		return "slack"
	case found && strings.Contains(strings.Trim(hook, "/"), "/"):
		return "rocketchat"
	case found:
		return "mattermost"
	}
	return service
}
