package parse

import (
	"errors"
	"regexp"
	"strings"
	"unicode/utf8"
)

// isLiteralGlob reports whether a glob matches only itself.
func isLiteralGlob(glob string) bool { return !strings.ContainsAny(glob, `*?[\{`) }

// globToRegexp converts a glob to an unanchored RE2 expression. * and ? do not match a
// slash, ** matches anything, [a-z] is a character class, and \ escapes a character.
func globToRegexp(glob string) (string, error) {
	var re strings.Builder
	for rest := glob; rest != ""; {
		_, size := utf8.DecodeRuneInString(rest)
		startsSegment := rest == glob || glob[len(glob)-len(rest)-1] == '/'
		part := regexp.QuoteMeta(rest[:size])
		switch {
		case startsSegment && strings.HasPrefix(rest, "**/"):
			part, size = "(.*/)?", 3
		case strings.HasPrefix(rest, "**"):
			part, size = ".*", 2
		case rest[0] == '*':
			part = "[^/]*"
		case rest[0] == '?':
			part = "[^/]"
		case rest[0] == '{':
			return "", errors.New(`braces are not supported; use a list, or \{ for the character`)
		case rest == `\`:
			return "", errors.New("it ends with a backslash")
		case rest[0] == '\\':
			_, n := utf8.DecodeRuneInString(rest[1:])
			part, size = regexp.QuoteMeta(rest[1:1+n]), 1+n
		case rest[0] == '[':
			class := globClassPattern.FindStringSubmatch(rest)
			if class == nil {
				return "", errors.New(`[ must start a class such as [0-9]; use \[ for the character`)
			}
			if part, size = class[0], len(class[0]); class[1] != "" {
				part = "[^/" + strings.Replace(class[2], "-", `\-`, strings.Count(class[2][:1], "-")) + "]"
			}
		}
		re.WriteString(part)
		rest = rest[size:]
	}
	if _, err := regexp.Compile(re.String()); err != nil {
		return "", errors.New("it has an invalid character class")
	}
	return re.String(), nil
}

var globClassPattern = regexp.MustCompile(`^\[([!^]?)([^\[\]\\/!^][^\[\]\\/]*)\]`)
