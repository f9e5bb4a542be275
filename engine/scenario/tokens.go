package scenario

import (
	"slices"
	"strings"
)

// token is a lexical element of a CEL expression.
type token struct {
	kind   byte // 'n' number, 's' string, 'i' identifier, 'o' operator
	text   string
	offset int // in bytes, from the start of the source
}

// multiCharOperators are the tokens of more than one punctuation character, longest
// first.
var multiCharOperators = []string{"&&", "||", "<=", ">=", "==", "!=", ".?", "[?", "{?"}

// tokenize splits an expression that is known to compile.
func tokenize(source string) []token {
	var out []token
	for i := 0; i < len(source); {
		c := source[i]
		switch {
		case strings.IndexByte(" \t\r\n", c) >= 0:
			i++
			continue
		case strings.HasPrefix(source[i:], "//"):
			for i < len(source) && source[i] != '\n' {
				i++
			}
			continue
		}
		kind, n := scanToken(source[i:])
		out = append(out, token{kind, source[i : i+n], i})
		i += n
	}
	return out
}

// scanToken returns the kind and length of the first token in s.
func scanToken(s string) (byte, int) {
	if n := stringLiteralLength(s); n > 0 {
		return 's', n
	}
	c := s[0]
	switch {
	case c >= '0' && c <= '9':
		n := 1
		for n < len(s) && (isIdentChar(s[n]) || s[n] == '.' && n+1 < len(s) && s[n+1] >= '0' && s[n+1] <= '9' ||
			(s[n] == '-' || s[n] == '+') && (s[n-1] == 'e' || s[n-1] == 'E')) {
			n++
		}
		return 'n', n
	case isIdentChar(c):
		n := 1
		for n < len(s) && isIdentChar(s[n]) {
			n++
		}
		return 'i', n
	}
	for _, o := range multiCharOperators {
		if strings.HasPrefix(s, o) {
			return 'o', len(o)
		}
	}
	return 'o', 1
}

func isIdentChar(c byte) bool {
	return c == '_' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c >= 0x80
}

// stringLiteralLength returns the length of the string literal at the start of s, or
// 0 if there is none.
func stringLiteralLength(s string) int {
	prefix := 0
	for prefix < len(s) && prefix < 2 && strings.IndexByte("rRbB", s[prefix]) >= 0 {
		prefix++
	}
	if prefix >= len(s) || s[prefix] != '"' && s[prefix] != '\'' {
		return 0
	}
	raw := strings.ContainsAny(s[:prefix], "rR")
	quote := s[prefix : prefix+1]
	if three := strings.Repeat(quote, 3); strings.HasPrefix(s[prefix:], three) {
		quote = three
	}
	for i := prefix + len(quote); i < len(s); i++ {
		if s[i] == '\\' && !raw {
			i++
		} else if strings.HasPrefix(s[i:], quote) {
			return i + len(quote)
		}
	}
	return len(s)
}

// nestingDelta returns 1 for an opening bracket, -1 for a closing bracket and 0 for
// any other token.
func (t token) nestingDelta() int {
	if t.kind != 'o' {
		return 0
	}
	switch t.text {
	case "(", "[", "{", "[?", "{?":
		return 1
	case ")", "]", "}":
		return -1
	}
	return 0
}

func (t token) isOperator(text string) bool { return t.kind == 'o' && t.text == text }

// expression is a range of tokens in a CEL source string.
type expression struct {
	source string
	tokens []token
}

func newExpression(source string) expression { return expression{source, tokenize(source)} }

// sourceText returns the substring of the source that e covers.
func (e expression) sourceText() string {
	if len(e.tokens) == 0 {
		return ""
	}
	last := e.tokens[len(e.tokens)-1]
	return e.source[e.tokens[0].offset : last.offset+len(last.text)]
}

func (e expression) slice(from, to int) expression { return expression{e.source, e.tokens[from:to]} }

// splitTopLevel divides e at each occurrence of operator that is outside all
// brackets.
func (e expression) splitTopLevel(operator string) []expression {
	var parts []expression
	level, from := 0, 0
	for i, t := range e.tokens {
		if level == 0 && t.isOperator(operator) {
			parts = append(parts, e.slice(from, i))
			from = i + 1
		}
		level += t.nestingDelta()
	}
	return append(parts, e.slice(from, len(e.tokens)))
}

// trimParens removes the parentheses that enclose all of e.
func (e expression) trimParens() expression {
	for len(e.tokens) >= 2 && e.tokens[0].isOperator("(") && e.matchingBracket(0) == len(e.tokens)-1 {
		e = e.slice(1, len(e.tokens)-1)
	}
	return e
}

// matchingBracket returns the index of the token that closes the bracket at i.
func (e expression) matchingBracket(i int) int {
	level := 0
	for j := i; j < len(e.tokens); j++ {
		if level += e.tokens[j].nestingDelta(); level == 0 {
			return j
		}
	}
	return len(e.tokens)
}

// splitTernary splits "condition ? ifTrue : ifFalse". ok is false if e is not a
// conditional expression.
func (e expression) splitTernary() (condition, ifTrue, ifFalse expression, ok bool) {
	level, open, mark := 0, 0, -1
	for i, t := range e.tokens {
		if level == 0 {
			switch {
			case t.isOperator("?"):
				if open++; mark < 0 {
					mark = i
				}
			case t.isOperator(":") && open > 0:
				if open--; open == 0 {
					return e.slice(0, mark), e.slice(mark+1, i), e.slice(i+1, len(e.tokens)), true
				}
			}
		}
		level += t.nestingDelta()
	}
	return e, e, e, false
}

// quantifierMacros are the CEL macros that evaluate a predicate for each element of
// a list.
var quantifierMacros = []string{"all", "exists", "exists_one", "existsOne", "filter"}

// quantifier is a macro call of the form list.exists(names, body).
type quantifier struct {
	list, names, body expression
}

// findQuantifiers returns the outermost quantifiers in e.
func (e expression) findQuantifiers() []quantifier {
	var out []quantifier
	for i := 1; i+2 < len(e.tokens); i++ {
		if !e.tokens[i].isOperator(".") || e.tokens[i+1].kind != 'i' || !slices.Contains(quantifierMacros, e.tokens[i+1].text) || !e.tokens[i+2].isOperator("(") {
			continue
		}
		end := e.matchingBracket(i + 2)
		if end >= len(e.tokens) {
			continue
		}
		parts := e.slice(i+3, end).splitTopLevel(",")
		if len(parts) < 2 {
			continue
		}
		body := parts[len(parts)-1]
		names := e.slice(i+3, end-len(body.tokens)-1)
		out = append(out, quantifier{e.slice(e.operandStart(i), i), names, body})
		i = end
	}
	return out
}

// operandStart returns the index of the first token of the term that ends just
// before i.
func (e expression) operandStart(i int) int {
	for i > 0 {
		t := e.tokens[i-1]
		switch {
		case t.nestingDelta() < 0:
			level := 0
			for i--; i >= 0; i-- {
				if level += e.tokens[i].nestingDelta(); level == 0 {
					break
				}
			}
			i = max(i, 0)
		case t.kind == 'i', t.kind == 's', t.isOperator("."), t.isOperator(".?"):
			i--
		default:
			return i
		}
		if i > 0 && e.tokens[i-1].kind != 'o' && e.tokens[i].kind == 'i' {
			return i // two adjacent identifiers, such as "in list"
		}
	}
	return i
}
