package scenario

import (
	"regexp/syntax"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// placeholderInputs returns a valid value for each required input of a workflow.
func placeholderInputs(wf *workflows.Workflow) map[string]any { return placeholdersFor(wf.Spec.Inputs) }

// approvalPlaceholders returns a valid value for each required input of an approval, or
// nil if it has none.
func approvalPlaceholders(inputs []events.InputView) map[string]any {
	declared := map[string]*workflows.Input{}
	for _, in := range inputs {
		declared[in.Name] = &workflows.Input{Type: in.Type, Pattern: in.Pattern, Enum: in.Enum, Default: in.Default}
	}
	if values := placeholdersFor(declared); len(values) > 0 {
		return values
	}
	return nil
}

func placeholdersFor(inputs map[string]*workflows.Input) map[string]any {
	out := map[string]any{}
	for name, in := range inputs {
		switch {
		case in.Default != nil:
		case len(in.Enum) > 0:
			out[name] = in.Enum[0]
		case in.Pattern != "":
			out[name] = matchingString(in.Pattern)
		default:
			out[name] = placeholderValue("inputs", name, workflows.Type(in.Type), nil)
		}
	}
	return out
}

// matchingString returns a short string that matches a regular expression.
func matchingString(pattern string) string {
	re, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return ""
	}
	var b strings.Builder
	writeMatch(&b, re.Simplify(), 0)
	return b.String()
}

const maxMatchBytes = 2_000

func writeMatch(b *strings.Builder, re *syntax.Regexp, depth int) {
	if depth > 100 || b.Len() > maxMatchBytes {
		return
	}
	switch re.Op {
	case syntax.OpLiteral:
		b.WriteString(string(re.Rune))
	case syntax.OpCharClass:
		if len(re.Rune) > 0 {
			b.WriteRune(re.Rune[0])
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		b.WriteByte('a')
	case syntax.OpPlus, syntax.OpCapture:
		writeMatch(b, re.Sub[0], depth+1)
	case syntax.OpAlternate:
		writeMatch(b, re.Sub[0], depth+1)
	case syntax.OpConcat:
		for _, sub := range re.Sub {
			writeMatch(b, sub, depth+1)
		}
	case syntax.OpRepeat:
		for range re.Min {
			writeMatch(b, re.Sub[0], depth+1)
		}
	}
}
