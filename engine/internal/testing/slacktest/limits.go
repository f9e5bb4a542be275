package slacktest

import (
	"fmt"
	"strings"
	"unicode/utf16"
)

// checkMessageLimits returns the Slack limit that a message exceeds, or "".
func tooLarge(m *Message) string {
	if length(m.Text) > 40000 || m.Text == "" {
		return fmt.Sprintf("the text has %d characters", length(m.Text))
	}
	if len(m.Blocks) > 50 {
		return fmt.Sprintf("there are %d blocks", len(m.Blocks))
	}
	for _, b := range m.Blocks {
		if why := b.tooLarge(); why != "" {
			return why
		}
	}
	return ""
}

func (b Block) tooLarge() string {
	if n := length(textOf(b["text"])); b["type"] == "section" && (n == 0 || n > 3000) {
		return fmt.Sprintf("a section has %d characters", n)
	}
	elements, _ := b["elements"].([]any)
	if len(elements) > 25 {
		return fmt.Sprintf("there are %d buttons", len(elements))
	}
	for _, e := range elements {
		button := e.(map[string]any)
		value, _ := button["value"].(string)
		if text := textOf(button["text"]); length(text) > 75 || length(value) > 2000 {
			return fmt.Sprintf("a button has %d characters and a value of %d", length(text), length(value))
		}
		if sure, ok := button["confirm"].(map[string]any); ok && (length(textOf(sure["text"])) > 300 || length(textOf(sure["title"])) > 100) {
			return "the question behind a button is too long"
		}
	}
	return ""
}

func textOf(v any) string {
	object, _ := v.(map[string]any)
	text, _ := object["text"].(string)
	return text
}

func length(text string) int { return len(utf16.Encode([]rune(text))) }

// Shown returns the markup of all of a message's visible text.
func (m Message) Shown() string {
	all := []string{}
	for _, b := range m.Blocks {
		all = append(all, textOf(b["text"]))
	}
	if len(all) == 0 {
		return m.Text
	}
	return strings.Join(all, "\n")
}

// findButton returns the element with the given action ID, or nil.
func (m Message) button(action string) map[string]any {
	for _, b := range m.Blocks {
		elements, _ := b["elements"].([]any)
		for _, e := range elements {
			if button := e.(map[string]any); button["action_id"] == action {
				return button
			}
		}
	}
	return nil
}

// Has reports whether a message has a button with the given action ID.
func (m Message) Has(action string) bool { return m.button(action) != nil }
