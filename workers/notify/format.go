package notify

import (
	"regexp"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events/render"
)

// limits holds a service's maximum title and text lengths, in the units that the
// service counts. 0 means no limit.
type limits struct {
	title, text int
	units       func(rune) int
}

func runeUnits(rune) int { return 1 }

// serviceLimits lists the services that reject messages over a certain length.
var serviceLimits = map[string]limits{
	"slack":      {4000, 36000, runeUnits},
	"mattermost": {1000, 15000, runeUnits}, // the limit is 16383 for title and text combined
	"rocketchat": {0, 5000, runeUnits},
	"discord":    {256, 5700, utf16.RuneLen}, // the limit is 6000 for title and text combined
	"telegram":   {256, 3800, utf16.RuneLen}, // the limit is 4096 for title and text combined
	"pushover":   {250, 1024, runeUnits},
	"ntfy":       {250, 4096, utf8.RuneLen},
	"lark":       {250, 4096, utf8.RuneLen},
	"wecom":      {0, 4096, utf8.RuneLen},
	"zulip":      {60, 9900, utf8.RuneLen}, // the title may be used as the topic, which is short
	"opsgenie":   {130, 15000, runeUnits},
	"twilio":     {160, 1400, utf16.RuneLen}, // the limit is 1600 for title and text combined
	"googlechat": {0, 30000, utf8.RuneLen},
	"teams":      {250, 24000, utf8.RuneLen}, // the limit is 28 KB for the whole request
	"matrix":     {250, 60000, utf8.RuneLen}, // the limit is 64 KiB for the whole event
}

// truncateKeepingLink truncates text to length, preserving a link on its last line.
func truncateKeepingLink(text string, length int, units func(rune) int) string {
	text = strings.TrimRight(text, "\n")
	rest, last := text, ""
	if i := strings.LastIndexByte(text, '\n'); i >= 0 && len(text)-i <= maxLinkLength && linkLine.MatchString(text[i+1:]) {
		rest, last = text[:i], text[i:]
	}
	for _, r := range last {
		length -= units(r)
	}
	if length <= 1 {
		return truncate(text, length, units)
	}
	return truncate(rest, length, units) + last
}

// linkLine matches a line that is only a link. The length limit is checked separately,
// because compiling it into the pattern would add 4 ms to the startup of every
// command.
var linkLine = regexp.MustCompile(`^https?://\S+$`)

const maxLinkLength = 500 // bytes

// maxWordTrim is how many extra bytes may be dropped to end on a word boundary.
const maxWordTrim = 30

// truncate shortens text to length and marks the cut with an ellipsis.
func truncate(text string, length int, units func(rune) int) string {
	if length == 0 {
		return text
	}
	used, end := 0, 0 // end is where the text is cut when it is too long
	for i, r := range text {
		if used+units('…') <= length {
			end = i
		}
		if used += units(r); used > length {
			text = render.TruncateBytes(text, end)
			if i := strings.LastIndexAny(text, " \n"); i > 0 && end-i <= maxWordTrim {
				text = text[:i]
			}
			return strings.TrimRightFunc(text, isSpace) + "…"
		}
	}
	return text
}

func isSpace(r rune) bool { return r == ' ' || r == '\n' || r == '\t' }

// escapers maps each service that always interprets markup to its escape function.
var escapers = map[string]func(string) string{"slack": escapeEntities, "mattermost": escapeMarkdown, "rocketchat": escapeMarkdown,
	"discord": breakMentionsAndLinks, "teams": breakMentionsAndLinks, "telegram": breakMentionsAndLinks, "matrix": breakMentionsAndLinks}

// escapeEntities escapes the three control characters of Slack's markup, as Slack requires.
var escapeEntities = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace

// zeroWidthSpace separates characters that would otherwise form markup.
const zeroWidthSpace = "\u200b"

var (
	mention = regexp.MustCompile(`(^|[^\pL\pN_.+-])@([\pL\pN_&!])`) // does not match email addresses
	link    = regexp.MustCompile(`\]([(\[:])`)
)

// escapeMarkdown prevents Markdown from mentioning users or hiding a link's destination.
func escapeMarkdown(text string) string { return breakMentionsAndLinks(escapeEntities(text)) }

// breakMentionsAndLinks is escapeMarkdown for services that show HTML entities literally.
func breakMentionsAndLinks(text string) string {
	text = mention.ReplaceAllString(text, "$1@"+zeroWidthSpace+"$2")
	return link.ReplaceAllString(text, "]"+zeroWidthSpace+"$1")
}

// escapeExcept escapes all of text except the pieces in own, which come from the
// template and appear in order.
func escapeExcept(text string, own []string, with func(string) string) string {
	var b strings.Builder
	for _, piece := range own {
		before, after, found := strings.Cut(text, piece)
		if piece == "" || !found {
			continue
		}
		b.WriteString(with(before) + piece)
		text = after
	}
	return b.String() + with(text)
}

// servicesWithoutTitle have no title field, so the title becomes the first line of the text.
var servicesWithoutTitle = map[string]bool{"pagerduty": true, "notifiarr": true, "logger": true, "googlechat": true, "hangouts": true,
	"signal": true, "rocketchat": true, "wecom": true, "mqtt": true, "mqtts": true}

// formatMessage adapts the title and text to the limits and markup of the target's service.
func (t target) formatMessage(m message) message {
	hook := t.dialect != t.service // a chat webhook ignores the title field
	if m.title != "" && (hook || servicesWithoutTitle[t.service]) {
		if !strings.Contains(m.text, m.title) {
			m.text = strings.TrimSpace(m.title + "\n\n" + m.text)
		}
		m.title = ""
	}
	if strings.TrimSpace(m.text) == "" {
		m.text = m.title
	}
	if l, ok := serviceLimits[t.dialect]; ok {
		m.title, m.text = truncate(m.title, l.title, l.units), truncateKeepingLink(m.text, l.text, l.units)
	}
	if with := escapers[t.dialect]; with != nil {
		m.title, m.text = with(m.title), escapeExcept(m.text, m.markup, with)
	}
	return m
}
