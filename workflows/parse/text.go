package parse

import (
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// Text formats problems for a terminal: file:line:column, the message, the source
// excerpt and the hint.
func Text(problems []workflows.Problem) string {
	var b strings.Builder
	for i, p := range problems {
		if i > 0 {
			b.WriteByte('\n')
		}
		if position := p.Pos.String(); position != "" {
			b.WriteString(position + ": ")
		}
		if p.Warning {
			b.WriteString("warning: ")
		}
		b.WriteString(p.Message + "\n")
		for line := range strings.Lines(p.Excerpt) {
			b.WriteString("  | " + strings.TrimRight(line, "\n") + "\n")
		}
		if p.Hint != "" {
			b.WriteString("  = " + p.Hint + "\n")
		}
	}
	return b.String()
}

// Failed reports whether any of the problems is an error rather than a warning.
func Failed(problems []workflows.Problem) bool {
	return slices.ContainsFunc(problems, func(p workflows.Problem) bool { return !p.Warning })
}

// Caret formats a problem in a standalone expression: the message, the expression
// with a caret, and the hint.
func Caret(p workflows.Problem) string {
	text := p.Message + "\n"
	for line := range strings.Lines(p.Excerpt) {
		text += "  " + strings.TrimRight(line, "\n") + "\n"
	}
	if p.Hint != "" {
		text += p.Hint + "\n"
	}
	return strings.TrimRight(text, "\n")
}
