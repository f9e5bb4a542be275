// Package strutil provides string helpers for the workers.
package strutil

import "unicode/utf8"

// Truncate returns s unchanged if it has at most maxBytes bytes. Otherwise it returns the
// longest prefix of at most maxBytes bytes that does not split a UTF-8 character,
// followed by suffix. The suffix does not count toward maxBytes.
func Truncate(s string, maxBytes int, suffix string) string {
	if len(s) <= maxBytes {
		return s
	}
	end := maxBytes
	for end > 0 && maxBytes-end < utf8.UTFMax-1 && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + suffix
}
