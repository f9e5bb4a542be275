package render

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Inputs formats the values of inputs on one line: `replicas=3, ticket="OPS-7"`.
func Inputs(values map[string]any) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, name+"="+inputValue(values[name]))
	}
	return strings.Join(pairs, ", ")
}

func inputValue(v any) string {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(v) // inputs are plain values, which always encode
	return strings.TrimSpace(text.String())
}

// ApprovalInputs describes what an approver must provide. agreed has the values that
// earlier approvers gave, if any.
func ApprovalInputs(inputs []events.InputView, agreed map[string]any) string {
	if len(agreed) > 0 {
		return "Approvers must confirm " + Inputs(agreed)
	}
	var list []string
	for _, in := range inputs {
		kind := in.Type
		if len(in.Enum) > 0 {
			var choices []string
			for _, v := range in.Enum {
				choices = append(choices, inputValue(v))
			}
			kind = Or(choices)
		}
		if in.Default != nil {
			kind += ", default " + inputValue(in.Default)
		}
		list = append(list, in.Name+" ("+kind+")")
	}
	return "Approvers provide " + And(list)
}
