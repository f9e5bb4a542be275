package notify

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
)

// redactor removes every part of a URL from a string.
type redactor struct{ pattern *regexp.Regexp }

// wordPattern matches the pieces that a library may extract from a URL and reassemble.
// Services split tokens at almost any other character.
var wordPattern = regexp.MustCompile(`[\pL\pN]{3,}`)

const redacted = "[redacted]"

// newRedactor returns a redactor for the parts of rawURL, both raw and decoded.
// Parameter values are redacted but their names are not. The host is kept only for
// HTTP and HTTPS URLs, because in other URLs it may be a token.
func newRedactor(rawURL string) *redactor {
	_, rest, ok := strings.Cut(rawURL, "://")
	if !ok {
		rest = rawURL
	}
	beforeQuery, query, _ := strings.Cut(rest, "?")
	pieces := []string{beforeQuery}
	if u, err := url.Parse(rawURL); err == nil && (u.Scheme == "http" || u.Scheme == "https") {
		pieces = []string{u.EscapedPath(), u.EscapedFragment()}
		if u.User != nil {
			pieces = append(pieces, u.User.String())
		}
	}
	for pair := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' || r == ';' || r == '#' }) {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || strings.ContainsAny(name, "@$") || strings.HasPrefix(name, "%") {
			pieces = append(pieces, name)
		}
		pieces = append(pieces, value)
	}
	r := &redactor{}
	var parts []string
	for _, p := range pieces {
		parts = append(parts, secretParts(p)...)
		if d, err := url.PathUnescape(p); err == nil {
			parts = append(parts, secretParts(d)...)
		}
		if d, err := url.QueryUnescape(p); err == nil {
			parts = append(parts, secretParts(d)...)
		}
	}
	// Match the longest first, so that no remnant of a longer part is left.
	slices.SortFunc(parts, func(a, b string) int { return len(b) - len(a) })
	if len(parts) > 0 {
		for i := range parts {
			parts[i] = regexp.QuoteMeta(parts[i])
		}
		r.pattern = regexp.MustCompile("(?i)" + strings.Join(parts, "|"))
	}
	return r
}

// secretParts returns piece and the words in it.
func secretParts(piece string) (parts []string) {
	piece = strings.ToValidUTF8(piece, "")
	if len(piece) >= 3 {
		parts = append(parts, piece)
	}
	return append(parts, wordPattern.FindAllString(piece, -1)...)
}

// clean returns text redacted, collapsed to one line and truncated.
func (r *redactor) clean(text string) string {
	text = strings.Join(strings.Fields(printable(text)), " ")
	if r.pattern != nil {
		text = r.pattern.ReplaceAllString(text, redacted)
	}
	for strings.Contains(text, redacted+redacted) {
		text = strings.ReplaceAll(text, redacted+redacted, redacted)
	}
	return render.Truncate(text, 300)
}
