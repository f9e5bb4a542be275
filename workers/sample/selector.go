package sample

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/workers/internal/kind"
)

const nameLabel = "__name__"

// selector is a PromQL series selector. The metric name is a matcher of nameLabel.
type selector struct {
	text     string
	matchers []matcher
}

type matcher struct{ label, op, value string }

const (
	stringPattern = `"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|` + "`[^`]*`"
	namePattern   = `[a-zA-Z_:][a-zA-Z0-9_:]*`
)

var (
	selectorPattern = regexp.MustCompile(`(?s)^(` + namePattern + `)?\s*(?:\{\s*(.*)\})?$`)
	matcherPattern  = regexp.MustCompile(`^(` + namePattern + `|` + stringPattern + `)\s*(?:(=~|!~|!=|=)\s*(` + stringPattern + `))?\s*(?:,\s*|$)`)
)

func parseSelector(text string) (selector, error) {
	s := selector{text: strings.TrimSpace(text)}
	invalid := kind.Fail(codeInput, `%s is not a series selector; compare needs one such as http_requests_total{code=~"5.."}, without functions or a range`, s.text)
	parts := selectorPattern.FindStringSubmatch(s.text)
	if parts == nil {
		return s, invalid
	}
	if parts[1] != "" {
		s.matchers = append(s.matchers, matcher{nameLabel, "=", parts[1]})
	}
	for rest := parts[2]; rest != ""; {
		m := matcherPattern.FindStringSubmatch(rest)
		if m == nil {
			return s, invalid
		}
		rest = rest[len(m[0]):]
		label, labelOK := unquote(m[1])
		value, valueOK := unquote(m[3])
		switch {
		case !labelOK || !valueOK || m[2] == "" && label == m[1]:
			return s, invalid
		case m[2] == "": // a quoted metric name
			s.matchers = append(s.matchers, matcher{nameLabel, "=", label})
		default:
			s.matchers = append(s.matchers, matcher{label, m[2], value})
		}
	}
	if len(s.matchers) == 0 {
		return s, invalid
	}
	return s, nil
}

// unquote returns the value of a PromQL string literal. Other text is returned as is.
func unquote(text string) (value string, ok bool) {
	if text == "" || !strings.ContainsRune("\"'`", rune(text[0])) {
		return text, true
	}
	quote, rest := text[0], text[1:len(text)-1]
	if quote == '`' {
		return rest, true
	}
	var out []byte
	for rest != "" {
		r, multibyte, tail, err := strconv.UnquoteChar(rest, quote)
		if err != nil {
			return "", false
		}
		if rest = tail; multibyte {
			out = append(out, string(r)...)
		} else {
			out = append(out, byte(r))
		}
	}
	return string(out), true
}

var plainLabel = regexp.MustCompile(`^` + namePattern + `$`)

func (m matcher) String() string {
	label := m.label
	if !plainLabel.MatchString(label) {
		label = strconv.Quote(label)
	}
	return label + m.op + strconv.Quote(m.value)
}

// predicate returns a function that reports whether m accepts a label value.
func (m matcher) predicate() func(string) bool {
	equal := func(v string) bool { return v == m.value }
	if strings.HasSuffix(m.op, "~") {
		if pattern, err := regexp.Compile(`^(?s:` + m.value + `)$`); err == nil { // the server has accepted it
			equal = pattern.MatchString
		}
	}
	return func(v string) bool { return equal(v) != strings.HasPrefix(m.op, "!") }
}

func formatSelector(matchers []matcher) string {
	parts := make([]string, len(matchers))
	for i, m := range matchers {
		parts[i] = m.String()
	}
	return "{" + strings.Join(parts, ",") + "}"
}
