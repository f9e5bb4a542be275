package slack

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode/utf16"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/events/render"
)

// Slack's length limits, in characters.
const (
	maxSectionLength     = 3000
	maxMessageLength     = 4000
	maxConfirmLength     = 300
	maxButtonValueLength = 2000
	maxBlocksLength      = 12000 // all blocks of a message; undocumented, and reported to be about 13,000
)

// markupEscaper escapes the control characters of Slack markup.
var markupEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// escapeAndTruncate escapes value so that it cannot mention users or disguise a
// link, and shortens the result to limit characters.
func escapeAndTruncate(value string, limit int) string {
	for n := limit; ; n = n * 3 / 4 {
		if text := markupEscaper.Replace(truncate(value, n)); utf16Length(text) <= limit {
			return text
		}
	}
}

// escapeLine returns value as a single escaped line of at most 300 characters.
func escapeLine(value string) string {
	return escapeAndTruncate(strings.Join(strings.Fields(value), " "), 300)
}

// utf16Length returns the length of text in UTF-16 code units. Slack does not
// document how it counts characters, so this is the conservative choice.
func utf16Length(text string) (n int) {
	for _, r := range text {
		n += utf16.RuneLen(r)
	}
	return n
}

// truncate shortens text to limit characters, and ends it with an ellipsis. Unlike
// render.Truncate, it counts UTF-16 code units and prefers a word boundary, so that
// it does not split an entity or a URL in markup.
func truncate(text string, limit int) string {
	if utf16Length(text) <= limit {
		return text
	}
	used, end, word := 1, 0, 0
	for i, r := range text {
		if r == ' ' || r == '\n' {
			word = i
		}
		if used += utf16.RuneLen(r); used > limit {
			break
		}
		end = i + len(string(r))
	}
	if word > end/2 {
		end = min(word, end)
	}
	return strings.TrimSpace(text[:end]) + "…"
}

// joinWithinLimit joins as many complete rows of markup as fit in limit characters,
// and notes how many were omitted.
func joinWithinLimit(all []string, limit int) string {
	text := strings.Join(all, "\n")
	for n := len(all) - 1; n > 0 && utf16Length(text) > limit; n-- {
		text = strings.Join(all[:n], "\n") + "\n… and " + render.Count(len(all)-n, "more line")
	}
	return text
}

// sectionBlock returns a block that contains the given lines of markup.
func sectionBlock(all ...string) slack.Block {
	return slack.NewSectionBlock(mrkdwnText(truncate(joinWithinLimit(all, maxSectionLength), maxSectionLength)), nil, nil)
}

// mrkdwnText returns a verbatim mrkdwn object, in which Slack does not detect
// mentions or links automatically.
func mrkdwnText(text string) *slack.TextBlockObject {
	return slack.NewTextBlockObject(slack.MarkdownType, text, false, true)
}

func plainText(text string) *slack.TextBlockObject {
	return slack.NewTextBlockObject(slack.PlainTextType, text, false, false)
}

// formatLocalTime returns markup that Slack shows in each reader's time zone.
func formatLocalTime(t time.Time) string {
	return fmt.Sprintf("<!date^%d^{date_short_pretty} {time}|%s>", t.Unix(), t.UTC().Format("2006-01-02 15:04 MST"))
}

// formatLink returns markup that points already escaped text to a URL. If the URL is
// empty, it returns just the text.
func formatLink(to, text string) string {
	if to == "" {
		return text
	}
	return "<" + markupEscaper.Replace(to) + "|" + strings.ReplaceAll(text, "|", "¦") + ">"
}

// maxCustomTextLength is the maximum length of the custom text in a message.
const maxCustomTextLength = 4 * maxSectionLength

// escapeExceptLiterals escapes text except for the given template literals, which
// must appear in order.
func escapeExceptLiterals(text string, literals []string) string {
	text = truncate(text, maxCustomTextLength)
	var b strings.Builder
	for _, piece := range literals {
		if before, after, found := strings.Cut(text, piece); found && strings.ContainsAny(piece, "<>&") {
			b.WriteString(escapeAndLinkURLs(before) + piece)
			text = after
		}
	}
	return b.String() + escapeAndLinkURLs(text)
}

// urlPattern matches URLs in text. Slack links only the URLs that are marked up.
var urlPattern = regexp.MustCompile(`https?://[^\s<>|]+[^\s<>|.,;:!?)\]]`)

func escapeAndLinkURLs(text string) string {
	return urlPattern.ReplaceAllString(markupEscaper.Replace(text), "<$0>")
}

// splitIntoSections splits markup at line breaks into at most 8 section blocks.
func splitIntoSections(text string) (all []slack.Block) {
	rest := strings.Split(text, "\n")
	for len(rest) > 0 && len(all) < 8 {
		n := 1
		for n < len(rest) && utf16Length(strings.Join(rest[:n+1], "\n")) <= maxSectionLength {
			n++
		}
		if part := strings.Join(rest[:n], "\n"); strings.TrimSpace(part) != "" {
			all = append(all, sectionBlock(part))
		}
		rest = rest[n:]
	}
	return all
}

// blocksLength returns the length of blocks in JSON, without optional escapes.
func blocksLength(blocks []slack.Block) int {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(blocks) // blocks contain only strings and booleans
	return utf16Length(text.String())
}

// sectionsWithin is splitIntoSections, with the text shortened until the blocks fit in
// limit characters.
func sectionsWithin(text string, limit int) []slack.Block {
	for n := limit; n > 1; n = n * 9 / 10 {
		if all := splitIntoSections(truncate(text, n)); blocksLength(all) <= limit {
			return all
		}
	}
	return nil
}
