package render

import (
	"cmp"
	"maps"
	"slices"
)

// maxScanDepth is how deep scan results lie among the outputs of a run: in a state, or
// in its branches or members, or in the outputs of their child runs.
const maxScanDepth = 3

// UncheckedScans returns warnings about the scan results in outputs, a map of outputs
// by state, that do not confirm a check for known vulnerabilities. A scan that only
// looks for other things, such as secrets, is left out if another scan checked.
func UncheckedScans(outputs map[string]any) (warnings []string) {
	const otherTools = "the scan ran no vulnerability scanner"
	paths, anyChecked := map[string][]string{}, false // paths of scans by reason
	visitScans("", outputs, maxScanDepth, func(path string, scan map[string]any) {
		reason, _ := scan["unchecked"].(string)
		switch checked, reported := scan["checked"].(bool); {
		case checked:
			anyChecked = true
			return
		case !reported:
			reason = "the worker did not report whether it had a vulnerability database; upgrade it"
		}
		reason = cmp.Or(reason, otherTools)
		paths[reason] = append(paths[reason], path)
	})
	if anyChecked {
		delete(paths, otherTools)
	}
	for _, reason := range slices.Sorted(maps.Keys(paths)) {
		warnings = append(warnings, "Vulnerabilities were not checked in "+And(Limit(paths[reason], 3))+": "+Truncate(reason, 300))
	}
	return warnings[:min(len(warnings), maxScanWarnings)]
}

// maxScanWarnings limits the warnings, because a forEach can have many scans.
const maxScanWarnings = 5

// visitScans calls visit for each result of a scan task in values, in the order of
// their paths. A result is recognized by its outputs, because a rollback has the
// results of the original run without its states.
func visitScans(prefix string, values map[string]any, depth int, visit func(path string, scan map[string]any)) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch v, _ := values[name].(map[string]any); {
		case v["critical"] != nil && !isMap(v["critical"]) && (v["checked"] != nil || v["tools"] != nil && v["report"] != nil):
			visit(prefix+name, v)
		case v != nil && depth > 1:
			visitScans(prefix+name+".", v, depth-1, visit)
		}
	}
}

func isMap(v any) bool {
	_, ok := v.(map[string]any)
	return ok
}
