package run

import (
	"fmt"
	"regexp"
	"strconv"
)

// FailedRule is an expression that could not be evaluated.
type FailedRule struct {
	At     string `json:"at,omitempty"` // file, line and column
	Source string `json:"src,omitempty"`
	Error  string `json:"error"`
}

// evalError is the error of an expression that has no value.
type evalError struct {
	position, source string
	err              error
}

func (e *evalError) Error() string { return fmt.Sprintf("%s: %q: %v", e.position, e.source, e.err) }
func (e *evalError) Unwrap() error { return e.err }

// storedEvalError matches an evalError as earlier releases stored it in Held.Reason.
var storedEvalError = regexp.MustCompile(`([^ ]+:[0-9]+:[0-9]+): ("(?:[^"\\]|\\.)*"): ((?s:.*))$`)

// failedRule returns the expression that holds the run, or nil if something else does.
func (h *Held) failedRule() *FailedRule {
	if h.Rule != nil {
		return h.Rule
	}
	m := storedEvalError.FindStringSubmatch(h.Reason)
	if m == nil {
		return nil
	}
	source, _ := strconv.Unquote(m[2]) // the pattern matched a quoted string
	return &FailedRule{At: m[1], Source: source, Error: m[3]}
}
