package notify

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/telegram"
)

// Services returns the services that Preview supports.
func Services() []string {
	return []string{"slack", "mattermost", "teams", "discord", "telegram", "matrix", "smtp", "webhook"}
}

// Preview returns a message as the service would receive it, without sending anything.
// markup lists the pieces of text that may contain markup, as in the task input.
func Preview(service, title, text string, markup []string) (string, error) {
	if !slices.Contains(Services(), service) {
		return "", fmt.Errorf("no preview is available for %q", service)
	}
	m, err := readMessage(map[string]any{"channel": "preview", "title": title, "text": text})
	if err != nil {
		return "", err
	}
	for _, piece := range markup {
		m.markup = append(m.markup, printable(piece))
	}
	m = target{service: service, dialect: service}.formatMessage(m)
	switch service {
	case "teams":
		var card any
		_ = json.Unmarshal(teamsCard(m), &card) // teamsCard returns valid JSON
		p, err := json.MarshalIndent(card, "", "  ")
		return string(p), err
	case "telegram":
		return telegramMessage(&telegram.Config{}, "0", m).Text, nil
	case "smtp":
		return "Subject: " + m.title + "\n\n" + m.text, nil
	case "webhook":
		p, err := json.MarshalIndent(map[string]string{"title": m.title, "message": m.text}, "", "  ")
		return string(p), err
	}
	if m.title == "" {
		return m.text, nil
	}
	return m.title + "\n" + m.text, nil
}
