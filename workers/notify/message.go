package notify

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/secret"
	"github.com/penstock-cd/penstock/workers/proc"
)

// message holds the content to send and the channel's destination.
type message struct {
	channel, url, title, text string
	id                        string   // task ID, unchanged across retries
	attempts                  int      // maximum attempts; 0 uses the worker's default
	markup                    []string // pieces of text that come from the template and are not escaped, in order
}

func readMessage(with map[string]any) (m message, err error) {
	for name, dst := range map[string]*string{"channel": &m.channel, "url": &m.url, "title": &m.title, "text": &m.text} {
		v, ok := with[name]
		if !ok || v == nil {
			continue
		}
		if *dst, ok = v.(string); !ok {
			return m, fmt.Errorf("input %q must be a string, got %T", name, v)
		}
	}
	switch n := with["attempts"].(type) {
	case nil:
	case float64:
		m.attempts = int(n)
	case int64:
		m.attempts = int(n)
	default:
		return m, fmt.Errorf("input \"attempts\" must be a whole number, got %T", n)
	}
	list, _ := with["markup"].([]any)
	for _, piece := range list {
		text, _ := piece.(string)
		m.markup = append(m.markup, printable(text))
	}
	m.title = strings.Join(strings.Fields(printable(m.title)), " ")
	m.text = printable(m.text)
	m.url = strings.TrimSpace(m.url)
	if m.channel == "" {
		return m, errors.New("input \"channel\" is missing; set it to the channel to notify")
	}
	if strings.TrimSpace(m.text) == "" && m.title == "" {
		return m, errors.New("input \"text\" is empty, so there is nothing to send")
	}
	return m, nil
}

// printable removes control characters and bidirectional overrides, because the input
// is untrusted and they can manipulate a terminal, a mail header or a reader. Unicode
// line and paragraph separators become spaces.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return r
		case unicode.In(r, unicode.Zl, unicode.Zp):
			return ' '
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r):
			return -1
		}
		return r
	}, proc.Plain(strings.ToValidUTF8(s, "\ufffd")))
}

// resolveURL resolves url if it is a secret reference, and returns it unchanged otherwise.
func resolveURL(ctx context.Context, url string) (string, error) {
	if !secret.IsReference(url) {
		return url, nil
	}
	value, err := secret.ResolveURL(ctx, url)
	if err != nil {
		return "", err
	}
	text, err := events.Text([]byte(value))
	if err != nil {
		return "", &events.TaskError{Code: codeURL, Message: url + ": " + err.Error()}
	}
	return strings.TrimSpace(string(text)), nil
}
