package render

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// And joins items as "a, b and c".
func And(items []string) string { return joinList(items, " and ") }

// Or joins items as "a, b or c".
func Or(items []string) string { return joinList(items, " or ") }

func joinList(items []string, conjunction string) string {
	if last := len(items) - 1; last > 0 {
		return strings.Join(items[:last], ", ") + conjunction + items[last]
	}
	return strings.Join(items, "")
}

// Limit returns the first n items, followed by an item such as "3 more" if there
// are others. It does not modify items.
func Limit(items []string, n int) []string {
	if len(items) <= n {
		return items
	}
	return append(items[:n:n], fmt.Sprintf("%d more", len(items)-n))
}

// Count returns a number and a regular noun, such as "1 run" or "3 runs".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Truncate shortens s to at most n characters. If it removes any, the last one
// is an ellipsis.
func Truncate(s string, n int) string {
	if n <= 0 {
		return ""
	}
	seen, end := 0, 0
	for i := range s {
		if seen == n {
			return s[:end] + "…"
		}
		seen, end = seen+1, i
	}
	return s
}

// TruncateBytes shortens s to at most n bytes without splitting a character. It
// adds no ellipsis.
func TruncateBytes(s string, n int) string {
	if len(s) <= n {
		return s
	}
	n = max(n, 0)
	for start := n; start >= 0 && n-start < utf8.UTFMax; start-- {
		if utf8.RuneStart(s[start]) {
			return s[:start]
		}
	}
	return s[:n]
}

// Sentence adds a period to s unless it already ends with punctuation. It keeps
// the case of the first word, which may be a name.
func Sentence(s string) string {
	if last, _ := utf8.DecodeLastRuneInString(s); s == "" || strings.ContainsRune(".!?…", last) {
		return s
	}
	return s + "."
}

// Paragraph joins sentences on one line. It adds no period to the last one.
func Paragraph(sentences []string) string {
	var b strings.Builder
	for i, s := range sentences {
		if i < len(sentences)-1 {
			s = Sentence(s) + " "
		}
		b.WriteString(s)
	}
	return b.String()
}

// Capitalize uppercases the first letter of a phrase. Do not use it on a phrase
// that starts with a name.
func Capitalize(s string) string {
	if s == "" || s[0] < 'a' || s[0] > 'z' {
		return s
	}
	return string(s[0]-'a'+'A') + s[1:]
}

// optional returns s between prefix and suffix, or nothing if s is empty.
func optional(prefix, s, suffix string) string {
	if s == "" {
		return ""
	}
	return prefix + s + suffix
}

// detail returns a cause or comment as the end of a sentence.
func detail(s string) string { return optional(": ", s, "") }

func joinClauses(clauses []string) string { return strings.Join(clauses, "; ") }

// splitFlag splits a name such as "new-checkout@production", under which a
// feature flag is locked and released in an environment.
func splitFlag(name string) (flag, environment string, ok bool) { return strings.Cut(name, "@") }

// Target names an environment, or a feature flag in an environment.
func Target(name string) string {
	if flag, environment, ok := splitFlag(name); ok {
		return "flag " + flag + " in " + environment
	}
	return name
}

func targets(names []string) string {
	named := make([]string, len(names))
	for i, name := range names {
		named[i] = Target(name)
	}
	return And(named)
}
