package notify

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Paths of the webhook URLs that chat services show to their users.
var (
	workflowPath = regexp.MustCompile(`/workflows/[^/]+/triggers/manual/paths/invoke/?$`)
	discordPath  = regexp.MustCompile(`^/api(?:/v\d+)?/webhooks/(\d+)/([\w-]+)/?$`)
	discordHost  = regexp.MustCompile(`^(?:ptb\.|canary\.)?discord(?:app)?\.com$`)
)

// recognizeChat adapts t to the chat service that an unmodified webhook URL belongs to.
// It reports false for other URLs, and for one whose parameters define the request.
func (t *target) recognizeChat(u *url.URL) bool {
	for name := range u.Query() {
		if slices.Contains(webhookOptions, strings.ToLower(name)) || strings.HasPrefix(name, "@") || strings.HasPrefix(name, "$") {
			return false
		}
	}
	host, discord := strings.ToLower(u.Hostname()), discordPath.FindStringSubmatch(u.Path)
	switch {
	case workflowPath.MatchString(u.Path):
		t.service, t.workflow = "webhook", true
	case discord != nil && discordHost.MatchString(host):
		converted := url.URL{Scheme: "discord", User: url.User(discord[2]), Host: discord[1]}
		if thread := u.Query().Get("thread_id"); thread != "" {
			converted.RawQuery = url.Values{"thread_id": {thread}}.Encode()
		}
		t.service, t.url = "discord", converted.String()
	case host == "chat.googleapis.com":
		converted := *u
		converted.Scheme = "googlechat"
		t.service, t.url = "googlechat", converted.String()
	default:
		return false
	}
	t.dialect = t.service
	return true
}
