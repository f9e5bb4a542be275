package slack

import (
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode/utf16"

	"github.com/slack-go/slack"
)

// Slack's length limits, in characters.
const (
	maxSection = 3000
	maxText    = 4000
	maxConfirm = 300
	maxValue   = 2000
)

// markupEscaper escapes the control characters of Slack markup.
var entities = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// escapeAndTruncate escapes value so that it cannot mention users or disguise a
// link, and shortens the result to limit characters.
func escape(value string, most int) string {
	for n := most; ; n = n * 3 / 4 {
		if text := entities.Replace(cut(value, n)); size(text) <= most {
			return text
		}
	}
}

// escapeLine returns value as a single escaped line of at most 300 characters.
func plain(value string) string { return escape(strings.Join(strings.Fields(value), " "), 300) }

// utf16Length returns the length of text in UTF-16 code units. Slack does not
// document how it counts characters, so this is the conservative choice.
func size(text string) (n int) {
	for _, r := range text {
		n += utf16.RuneLen(r)
	}
	return n
}

// truncate shortens text to limit characters, at a word boundary if possible, and
// ends it with an ellipsis.
func cut(text string, most int) string {
	if size(text) <= most {
		return text
	}
	used, end, word := 1, 0, 0
	for i, r := range text {
		if r == ' ' || r == '\n' {
			word = i
		}
		if used += utf16.RuneLen(r); used > most {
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
func lines(all []string, most int) string {
	text := strings.Join(all, "\n")
	for n := len(all) - 1; n > 0 && size(text) > most; n-- {
		text = strings.Join(all[:n], "\n") + fmt.Sprintf("\n… and %d more lines", len(all)-n)
	}
	return text
}

// sectionBlock returns a block that contains the given lines of markup.
func section(all ...string) slack.Block {
	return slack.NewSectionBlock(markup(cut(lines(all, maxSection), maxSection)), nil, nil)
}

// mrkdwnText returns a verbatim mrkdwn object, in which Slack does not detect
// mentions or links automatically.
func markup(text string) *slack.TextBlockObject {
	return slack.NewTextBlockObject(slack.MarkdownType, text, false, true)
}

func words(text string) *slack.TextBlockObject {
	return slack.NewTextBlockObject(slack.PlainTextType, text, false, false)
}

// formatLocalTime returns markup that Slack shows in each reader's time zone.
func moment(t time.Time) string {
	return fmt.Sprintf("<!date^%d^{date_short_pretty} {time}|%s>", t.Unix(), t.UTC().Format("2006-01-02 15:04 MST"))
}

// formatLink returns markup that points already escaped text to a URL. If the URL is
// empty, it returns just the text.
func link(to, text string) string {
	if to == "" {
		return text
	}
	return "<" + entities.Replace(to) + "|" + strings.ReplaceAll(text, "|", "¦") + ">"
}

// maxCustomTextLength is the maximum length of the custom text in a message.
const maxOwn = 4 * maxSection

// escapeExceptLiterals escapes text except for the given template literals, which
// must appear in order.
func withMarkup(text string, own []string) string {
	text = cut(text, maxOwn)
	var b strings.Builder
	for _, piece := range own {
		if before, after, found := strings.Cut(text, piece); found && strings.ContainsAny(piece, "<>&") {
			b.WriteString(linked(before) + piece)
			text = after
		}
	}
	return b.String() + linked(text)
}

// urlPattern matches URLs in text. Slack links only the URLs that are marked up.
var address = regexp.MustCompile(`https?://[^\s<>|]+[^\s<>|.,;:!?)\]]`)

func linked(text string) string { return address.ReplaceAllString(entities.Replace(text), "<$0>") }

// splitIntoSections splits markup at line breaks into at most 8 section blocks.
func sections(text string) (all []slack.Block) {
	rest := strings.Split(text, "\n")
	for len(rest) > 0 && len(all) < 8 {
		n := 1
		for n < len(rest) && size(strings.Join(rest[:n+1], "\n")) <= maxSection {
			n++
		}
		if part := strings.Join(rest[:n], "\n"); strings.TrimSpace(part) != "" {
			all = append(all, section(part))
		}
		rest = rest[n:]
	}
	return all
}
