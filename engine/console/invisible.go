package console

import (
	"bytes"
	"unicode"
	"unicode/utf8"
)

// finishHTML prepares rendered HTML for the browser. Every page and fragment passes
// through it.
func (c *console) finishHTML(text []byte) []byte { return c.withBasePath(revealInvisible(text)) }

// revealInvisible replaces the characters that can disguise text, such as a
// right-to-left override that makes "gnp.exe" read "exe.png", with U+FFFD.
func revealInvisible(text []byte) []byte {
	for i, b := range text {
		if b >= 0x7f || b < ' ' && b != '\n' && b != '\t' && b != '\r' {
			return append(text[:i:i], bytes.Map(visibleRune, text[i:])...)
		}
	}
	return text
}

func visibleRune(r rune) rune {
	switch {
	case r >= ' ' && r < 0x7f, r == '\n', r == '\t', r == '\r':
		return r
	case r == '\u200c', r == '\u200d': // joiners are part of the spelling of Persian, Indic scripts and emoji
		return r
	case r == '\u200e', r == '\u200f', r == '\u061c', r == '\u00ad': // common in pasted text, so a marker would be noise
		return -1
	case unicode.Is(unicode.Prepended_Concatenation_Mark, r): // visible, although they are format characters
		return r
	case unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp, unicode.Other_Default_Ignorable_Code_Point):
		return utf8.RuneError
	}
	return r
}
