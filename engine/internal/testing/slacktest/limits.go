package slacktest

import (
	"fmt"
	"strings"
	"unicode/utf16"
)

// checkMessageLimits returns the Slack limit that a message exceeds, or "".
func checkMessageLimits(m *Message) string {
	if utf16Len(m.Text) > 40000 || m.Text == "" {
		return fmt.Sprintf("the text has %d characters", utf16Len(m.Text))
	}
	if len(m.Blocks) > 50 {
		return fmt.Sprintf("there are %d blocks", len(m.Blocks))
	}
	if n := utf16Len(m.Shown()) - utf16Len(m.Text); n > 13000 {
		return fmt.Sprintf("the blocks have %d characters", n)
	}
	for _, b := range m.Blocks {
		if why := b.checkLimits(); why != "" {
			return why
		}
	}
	return ""
}

func (b Block) checkLimits() string {
	if n := utf16Len(textObjectString(b["text"])); b["type"] == "section" && (n == 0 || n > 3000) {
		return fmt.Sprintf("a section has %d characters", n)
	}
	elements, _ := b["elements"].([]any)
	if len(elements) > 25 {
		return fmt.Sprintf("there are %d buttons", len(elements))
	}
	for _, e := range elements {
		button := e.(map[string]any)
		value, _ := button["value"].(string)
		if text := textObjectString(button["text"]); utf16Len(text) > 75 || utf16Len(value) > 2000 {
			return fmt.Sprintf("a button has %d characters and a value of %d", utf16Len(text), utf16Len(value))
		}
		if sure, ok := button["confirm"].(map[string]any); ok && (utf16Len(textObjectString(sure["text"])) > 300 || utf16Len(textObjectString(sure["title"])) > 100) {
			return "the question behind a button is too long"
		}
	}
	return ""
}

func textObjectString(v any) string {
	object, _ := v.(map[string]any)
	text, _ := object["text"].(string)
	return text
}

func utf16Len(text string) int { return len(utf16.Encode([]rune(text))) }

// Shown returns the markup of all of a message's visible text.
func (m Message) Shown() string {
	all := []string{}
	for _, b := range m.Blocks {
		all = append(all, textObjectString(b["text"]))
	}
	if len(all) == 0 {
		return m.Text
	}
	return strings.Join(all, "\n")
}

// findButton returns the element with the given action ID, or nil.
func (m Message) findButton(action string) map[string]any {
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
func (m Message) Has(action string) bool { return m.findButton(action) != nil }
