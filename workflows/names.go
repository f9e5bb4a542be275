package workflows

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	identifierPattern   = regexp.MustCompile(`^[a-z][A-Za-z0-9]*$`)
	documentNamePattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
)

// celKeywords are reserved in CEL and cannot be used as names.
var celKeywords = []string{"as", "break", "const", "continue", "else", "false", "for", "function", "if", "import", "in", "let", "loop",
	"namespace", "null", "package", "return", "true", "var", "void", "while"}

// predeclaredNames are the identifiers that expressions already define.
var predeclaredNames = []string{"event", "inputs", "run", "env", "outcome", "error", "visits", "attempt", "approvals", "rejections", "artifact",
	"attestations", "value", "samples", "baseline", "elapsed", "state", "labels", "entered", "approved", "now", "semver", "why",
	"bool", "bytes", "double", "dyn", "int", "list", "map", "string", "type", "uint", "duration", "timestamp", "size", "has", "matches",
	"math", "sets", "lists", "strings", "optional", "cel", "base64", "regex"}

// CheckName returns why a state or branch name is invalid, or "" if it is valid.
// These names are top-level identifiers in expressions.
func CheckName(name string) string {
	if slices.Contains(predeclaredNames, name) {
		return fmt.Sprintf("invalid name %q: it is predefined in expressions", name)
	}
	return CheckField(name)
}

// CheckField returns why an input or output name is invalid, or "" if it is valid.
// These names are fields in expressions.
func CheckField(name string) string {
	switch {
	case slices.Contains(celKeywords, name):
		return fmt.Sprintf("invalid name %q: it is a reserved word in expressions", name)
	case len(name) > 64:
		return "a name can have at most 64 characters"
	case !identifierPattern.MatchString(name):
		return fmt.Sprintf("invalid name %q: it must start with a lowercase letter and contain only letters and digits", name)
	}
	return ""
}

// RunOutcomes lists the outcomes that a run can have.
func RunOutcomes() []string {
	return []string{"succeeded", "failed", "rejected", "expired", "cancelled", "superseded"}
}

// Join appends a key to a path: "spec.states" and "build" give "spec.states.build".
// Keys with special characters are quoted in brackets to keep paths unambiguous:
// spec.tasks["verify.test"].
func Join(path, key string) string {
	plain := key != ""
	for i := range len(key) {
		c := key[i]
		plain = plain && (c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_' || c == '-')
	}
	switch {
	case !plain:
		return path + "[" + strconv.Quote(key) + "]"
	case path == "":
		return key
	}
	return path + "." + key
}

// Parent returns the path without its last key, or "" for a top-level key.
func Parent(path string) string {
	if strings.HasSuffix(path, "]") {
		depth := strings.LastIndex(path, "[")
		if strings.HasSuffix(path, "\"]") {
			depth = strings.LastIndex(path[:len(path)-2], "[\"")
		}
		return path[:max(depth, 0)]
	}
	return path[:max(strings.LastIndexByte(path, '.'), 0)]
}

// synonyms maps terms from other tools to their Penstock equivalents.
var synonyms = map[string]string{"success": "succeeded", "ok": "succeeded", "failure": "failed", "error": "failed", "timeout": "timedOut",
	"canceled": "cancelled", "unknown": "inconclusive", "onfailure": "onFail", "onerror": "onFail", "onsuccess": "next", "then": "next",
	"if": "when", "condition": "when", "uses": "task", "retries": "retry", "approvers": "quorum", "env": "environment", "foreach": "forEach",
	"matrix": "forEach", "sleep": "wait", "rollback": "compensate", "cleanup": "finally", "sum": "math.sum", "average": "math.average", "avg": "math.average", "mean": "math.average", "math.avg": "math.average", "math.mean": "math.average",
	"max": "math.greatest", "math.max": "math.greatest", "min": "math.least", "math.min": "math.least"}

// Nearest returns the name that text most likely misspells, or "" if none is close.
func Nearest(text string, names []string) string {
	if len(text) > 64 {
		return ""
	}
	if word := synonyms[strings.ToLower(strings.ReplaceAll(text, "_", ""))]; slices.Contains(names, word) {
		return word
	}
	best, least := "", 1+min(len(text)/3, 2) // at most a third of a short word may differ
	for _, name := range names {
		if strings.EqualFold(name, text) {
			return name
		}
		if d := editDistance(text, name); d < least {
			best, least = name, d
		}
	}
	return best
}

// editDistance counts the insertions, deletions, substitutions and adjacent
// transpositions that turn a into b.
func editDistance(a, b string) int {
	before, row, next := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		next[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			next[j+1] = min(row[j]+cost, row[j+1]+1, next[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				next[j+1] = min(next[j+1], before[j-1]+1)
			}
		}
		before, row, next = row, next, before
	}
	return row[len(b)]
}
