package main

import (
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/targets"
)

// addTargetSchema makes s, the schema of an environment's spec, check the target
// unless it is declared as custom. Like penstock check, it accepts an unknown kind that
// does not look like a misspelling.
func addTargetSchema(s object) {
	kinds := object{}
	var spellings []any
	for _, kind := range targets.Kinds() {
		settings, _ := targets.Settings(kind)
		kinds[kind] = settingSchema(settings)
		spellings = append(spellings, object{"if": object{"pattern": misspellingPattern(kind)}, "then": object{"const": kind}})
	}
	s["if"] = object{"required": []string{"customTarget"}, "properties": object{"customTarget": object{"const": true}}}
	s["else"] = object{"properties": object{"target": object{"properties": kinds, "propertyNames": object{"allOf": spellings}}}}
}

// misspellingPattern matches word, and every string that differs from it by one
// inserted, missing or replaced character, or by two swapped ones.
func misspellingPattern(word string) string {
	forms := []string{word + "."}
	for i := range len(word) {
		forms = append(forms, word[:i]+".?"+word[i+1:], word[:i]+"."+word[i:])
		if i > 0 {
			forms = append(forms, word[:i-1]+word[i:i+1]+word[i-1:i]+word[i+1:])
		}
	}
	return "^(" + strings.Join(forms, "|") + ")$"
}

// settingSchema returns the schema of a target's setting, which may always be null.
func settingSchema(s targets.Setting) object {
	var out object
	switch s.Type {
	case targets.Duration:
		out = object{"type": []string{"string", "number", "null"}, "pattern": `^\+?(0|[0-9.]+d|([0-9.]+(ns|us|µs|ms|s|m|h))+)$`}
	case targets.Paths:
		out = object{"type": []string{"string", "array", "null"}, "items": object{"type": "string"}, "minItems": 1}
	case targets.List:
		out = object{"type": []string{"array", "null"}, "items": settingSchema(*s.Element)}
	case targets.Map:
		out = object{"type": []string{"object", "null"}, "additionalProperties": settingSchema(*s.Element)}
	case targets.Object:
		properties, required := object{}, []string(nil)
		for _, name := range slices.Sorted(maps.Keys(s.Fields)) {
			if s.Fields[name].Unsupported == "" {
				properties[name] = settingSchema(s.Fields[name])
			}
			if s.Fields[name].Required {
				required = append(required, name)
			}
		}
		out = object{"type": []string{"object", "null"}, "properties": properties, "additionalProperties": false}
		if required != nil {
			out["required"] = required
		}
	default: // the other types have the names of JSON Schema
		out = object{"type": []string{string(s.Type), "null"}}
	}
	if s.Values != nil {
		allowed := []any{}
		for _, value := range s.Values {
			allowed = append(allowed, value)
		}
		out["enum"] = append(allowed, nil)
	}
	return withDescription(out, s.Description)
}
