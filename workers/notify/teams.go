package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/teams"
)

// maxCardSize is the size limit for a card. Teams accepts 28 KB, including its own overhead.
const maxCardSize = 26 << 10

// sendTeams posts m as a card to a Teams workflow. shoutrrr only parses the URL,
// because its own cards have no button and truncate long titles.
func sendTeams(ctx context.Context, client *http.Client, c *teams.Config, m message) error {
	if err := teams.ValidateWebhookURL(c.Host); err != nil {
		return err
	}
	if m.title == "" {
		m.title = c.Title
	}
	return postToWorkflow(ctx, client, c.Host, teamsCard(m))
}

// workflowBody returns the request for a pasted workflow URL. The URL does not show
// whether the workflow posts a card to Teams or reads the fields of a plain webhook, so
// the request has both.
func workflowBody(m message) []byte {
	var body map[string]any
	_ = json.Unmarshal(teamsCard(target{service: "teams", dialect: "teams"}.formatMessage(m)), &body) // teamsCard returns valid JSON
	plain := target{service: "webhook", dialect: "webhook"}.formatMessage(m)
	if body["message"] = plain.text; plain.title != "" {
		body["title"] = plain.title
	}
	text, _ := json.Marshal(body) // encoding decoded JSON and strings never fails
	return text
}

func postToWorkflow(ctx context.Context, client *http.Client, url string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if _, err := io.Copy(io.Discard, res.Body); err != nil {
		return err
	}
	if res.StatusCode >= 300 {
		return fmt.Errorf("the Teams workflow returned %s", res.Status)
	}
	return nil
}

// teamsCard returns an Adaptive Card with the text, plus a button if the last line is
// a link. It drops lines to stay within the size limit.
func teamsCard(m message) []byte {
	type object = map[string]any
	lines := strings.FieldsFunc(m.text, func(r rune) bool { return r == '\n' })
	var actions []any
	if n := len(lines); n > 0 && linkLine.MatchString(lines[n-1]) {
		actions = []any{object{"type": "Action.OpenUrl", "title": "Open", "url": lines[n-1]}}
		lines = lines[:n-1]
	}
	for {
		var body []any
		if m.title != "" {
			body = append(body, object{"type": "TextBlock", "text": m.title, "weight": "Bolder", "size": "Medium", "wrap": true})
		}
		for _, line := range lines {
			body = append(body, object{"type": "TextBlock", "text": line, "wrap": true})
		}
		card := object{"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2", "body": body}
		if actions != nil {
			card["actions"] = actions
		}
		var out bytes.Buffer
		enc := json.NewEncoder(&out)
		enc.SetEscapeHTML(false)
		_ = enc.Encode(object{"type": "message", "attachments": []any{object{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}}}) // encoding strings never fails
		if out.Len() <= maxCardSize || len(lines) < 2 {
			return out.Bytes()
		}
		lines = append(lines[:len(lines)/2:len(lines)/2], "…")
	}
}
