// Package blank masks secrets in the output of tasks and applications.
package blank

import (
	"encoding/base64"
	"encoding/json"
	"html"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Mark replaces a masked secret.
const Mark = "***"

// Blanker masks secrets that appear verbatim, in base64, URL-escaped or
// JSON-escaped, even if they are wrapped across lines. It does not detect other
// forms, such as reversed, compressed, hex-encoded or split into pieces.
type Blanker struct{ patterns []pattern }

// pattern is one encoding of a secret, with its Knuth-Morris-Pratt table:
// fallback[n] is the match length to resume from after a mismatch that follows
// n matching bytes.
type pattern struct {
	text     string
	fallback []int
}

// minPatternLen is the minimum pattern length in bytes. Shorter patterns would
// match too much.
const minPatternLen = 6

// minLineLen is the minimum length in bytes for a line of a secret to be masked
// on its own.
const minLineLen = 16

// New returns a Blanker for the values of secrets, or nil if there is nothing
// to mask.
func New(secrets ...map[string]string) *Blanker {
	b := &Blanker{}
	for _, values := range secrets {
		for _, value := range values {
			for _, part := range append(sensitiveParts(value), value) {
				b.addEncodings(part)
			}
		}
	}
	if len(b.patterns) == 0 {
		return nil
	}
	return b
}

// sensitiveParts returns the parts of a secret that a program may extract and
// print separately: the password of a URL, and the long string values of a JSON
// object.
func sensitiveParts(secret string) (found []string) {
	if u, err := url.Parse(secret); err == nil && u.User != nil {
		password, _ := u.User.Password()
		found = append(found, password)
	}
	var object map[string]any
	if json.Unmarshal([]byte(secret), &object) == nil {
		for _, v := range object {
			if text, ok := v.(string); ok && len(text) >= minLineLen {
				found = append(found, text)
			}
		}
	}
	return found
}

// The ways in which test reports escape text.
var (
	escapeXMLText      = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
	escapeXMLQuotes    = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", `"`, "&quot;")
	escapeXMLAttribute = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", `"`, "&quot;", "'", "&apos;")
)

// addEncodings adds a pattern for each encoding of text.
func (b *Blanker) addEncodings(text string) {
	b.add(text)
	for line := range strings.Lines(text) { // mask each long line of a multiline secret, such as a key file; short lines are mostly boilerplate
		if line = strings.TrimSpace(line); len(line) >= minLineLen {
			b.add(line)
		}
	}
	for _, f := range []func(string) string{url.QueryEscape, url.PathEscape, escapeUserInfo, escapeURIComponent, escapeJSON, escapePlainJSON,
		html.EscapeString, escapeXMLText.Replace, escapeXMLQuotes.Replace, escapeXMLAttribute.Replace} {
		b.add(f(text))
	}
	for _, e := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
		for before := range 3 {
			b.add(base64Core(e, text, before))
		}
	}
}

func (b *Blanker) add(text string) {
	text = strings.NewReplacer("\n", "", "\r", "").Replace(text)
	if len(text) < minPatternLen || slices.ContainsFunc(b.patterns, func(f pattern) bool { return f.text == text }) {
		return
	}
	back := make([]int, len(text)+1)
	for n, fits := 1, 0; n < len(text); n++ {
		for fits > 0 && text[fits] != text[n] {
			fits = back[fits]
		}
		if text[fits] == text[n] {
			fits++
		}
		back[n+1] = fits
	}
	b.patterns = append(b.patterns, pattern{text, back})
}

// base64Core returns the part of text's base64 encoding that does not depend on
// the surrounding bytes. before is the number of preceding bytes, modulo 3.
func base64Core(e *base64.Encoding, text string, before int) string {
	code := e.EncodeToString([]byte(strings.Repeat("\x00", before) + text))
	return code[(before*8+5)/6 : (before+len(text))*8/6]
}

func escapeUserInfo(text string) string {
	return strings.TrimPrefix(url.UserPassword("", text).String(), ":")
}

func escapeURIComponent(text string) string {
	return strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
}

func escapeJSON(text string) string {
	p, _ := json.Marshal(text) // marshaling a string cannot fail
	return string(p[1 : len(p)-1])
}

// escapePlainJSON escapes text as most JSON encoders do, without HTML escapes.
func escapePlainJSON(text string) string {
	return strings.NewReplacer(`\u0026`, "&", `\u003c`, "<", `\u003e`, ">").Replace(escapeJSON(text))
}

// Text masks the secrets in a complete string.
func (b *Blanker) Text(s string) string {
	if b == nil || s == "" {
		return s
	}
	in := b.Stream()
	return string(in.Rest(in.Add([]byte(s))))
}

// value masks the strings and numbers in a JSON value.
func (b *Blanker) value(v any) any {
	switch x := v.(type) {
	case string:
		return b.Text(x)
	case []any:
		out := make([]any, len(x))
		for i, e := range x {
			out[i] = b.value(e)
		}
		return out
	case map[string]any:
		return b.Values(x)
	case nil, bool:
		return v
	}
	p, err := json.Marshal(v)
	if err != nil || b.Text(string(p)) == string(p) {
		return v
	}
	var plain any // generic form of a typed list or object
	if p[0] != '[' && p[0] != '{' || events.DecodeJSON(p, &plain) != nil {
		return Mark
	}
	return b.value(plain)
}

func (b *Blanker) Values(m map[string]any) map[string]any {
	if b == nil || m == nil {
		return m
	}
	out := make(map[string]any, len(m))
	for k, v := range m {
		out[b.Text(k)] = b.value(v)
	}
	return out
}

// Stream masks text that arrives in pieces. It holds back anything that may be
// the start of a secret.
type Stream struct {
	patterns   []pattern
	matched    []int  // by pattern: how many of its bytes match the end of the text
	held       []byte // bytes held back
	hidden     []bool // which held bytes belong to a secret
	offsets    []int  // stream offsets of the held bytes that are not line breaks
	first      int    // stream offset of held[0]
	breaks     int    // consecutive line breaks
	lastMasked bool   // the last emitted byte belonged to a secret
}

// maxLineBreaks is the maximum number of line breaks between two bytes of a
// secret.
const maxLineBreaks = 2

func (b *Blanker) Stream() *Stream {
	return &Stream{patterns: b.patterns, matched: make([]int, len(b.patterns))}
}

// Add consumes p and returns the masked output that is safe to release.
func (b *Stream) Add(p []byte) (out []byte) {
	for _, c := range p {
		b.held, b.hidden = append(b.held, c), append(b.hidden, false)
		if c == '\n' || c == '\r' {
			if b.breaks++; b.breaks > maxLineBreaks {
				clear(b.matched)
			}
		} else {
			b.breaks = 0
			b.offsets = append(b.offsets, b.first+len(b.held)-1)
			b.advance(c)
		}
		if need := slices.Max(b.matched); need < len(b.offsets) || need == 0 {
			out = b.emit(out, need)
		}
	}
	return out
}

// advance feeds c to every pattern and marks any secret that ends with it.
func (b *Stream) advance(c byte) {
	for i, f := range b.patterns {
		n := b.matched[i]
		for n > 0 && f.text[n] != c {
			n = f.fallback[n]
		}
		if f.text[n] == c {
			n++
		}
		if n == len(f.text) {
			for offset := b.offsets[len(b.offsets)-n]; offset < b.first+len(b.held); offset++ {
				b.hidden[offset-b.first] = true
			}
			n = f.fallback[n]
		}
		b.matched[i] = n
	}
}

// emit appends the held bytes to out, masked, except for the last keep bytes.
// Line breaks do not count toward keep.
func (b *Stream) emit(out []byte, keep int) []byte {
	n := len(b.held)
	if keep > 0 {
		n = b.offsets[len(b.offsets)-keep] - b.first
	}
	for i, c := range b.held[:n] {
		switch {
		case !b.hidden[i]:
			out = append(out, c)
		case !b.lastMasked:
			out = append(out, Mark...)
		}
		b.lastMasked = b.hidden[i]
	}
	b.held, b.hidden, b.offsets, b.first = b.held[n:], b.hidden[n:], b.offsets[len(b.offsets)-keep:], b.first+n
	return out
}

// Rest appends all held bytes to out. Call it at the end of the input.
func (b *Stream) Rest(out []byte) []byte {
	clear(b.matched)
	return b.emit(out, 0)
}

// Holds reports whether any bytes are held back.
func (b *Stream) Holds() bool { return len(b.held) > 0 }

// Aged is called when the input has been idle. It releases the held bytes if they
// are too few to reveal a secret, because they may be the end of a prompt that is
// waiting for input.
func (b *Stream) Aged() []byte {
	if len(b.offsets) > 3 {
		return nil
	}
	return b.Rest(nil)
}
