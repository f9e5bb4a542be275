package sample

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// placeholderPattern matches a placeholder for a version or environment value
// in a query, such as ${{ artifact.commit }}.
var placeholderPattern = regexp.MustCompile(`\$\{\{\s*(.*?)\s*\}\}`)

// keyRun is the version attribute with the ID of the run that deployed the version.
const keyRun = "deployment.run"

// perVersion runs the query for the new version and, if the expanded query
// differs, for the old one. escape escapes a value for use in the query.
func (q *sampleRequest) perVersion(ctx context.Context, escape func(string) string, runQuery func(context.Context, string) (float64, error)) (a measurement, err error) {
	text, err := q.expand(q.Version, escape)
	if err != nil {
		return a, err
	}
	if a.value, err = runQuery(ctx, text); err != nil || len(q.Baseline) == 0 {
		return a, err
	}
	before, err := q.expand(q.Baseline, escape)
	if err != nil {
		q.note("no baseline: %v", err)
		return a, nil
	}
	if before == text {
		return a, nil
	}
	baseline, err := runQuery(ctx, before)
	if err == nil {
		err = checkFinite(baseline)
	}
	if err != nil {
		q.note("no baseline: %v", err)
		return a, nil
	}
	a.baseline = &baseline
	return a, nil
}

// expand replaces the query's placeholders with one version's values.
func (q *sampleRequest) expand(version map[string]any, escape func(string) string) (string, error) {
	known := map[string]string{}
	if env := q.job.Environment; env != nil {
		known["env.name"] = env.Name
		for name, v := range env.Config {
			known["env.config."+name] = formatValue(v)
		}
	}
	for name, v := range version {
		if !strings.Contains(name, ".") { // a flag release's keys already have a prefix, as in flag.variant
			name = "artifact." + name
		}
		known[name] = formatValue(v)
	}
	var problem error
	text := placeholderPattern.ReplaceAllStringFunc(q.text, func(placeholder string) string {
		name := placeholderPattern.FindStringSubmatch(placeholder)[1]
		value, ok := known[name]
		if !ok && problem == nil {
			problem = kind.Fail(codeInput, "unknown variable %s in the query; available variables: %s", name, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
		return escape(value)
	})
	return text, problem
}

// formatValue formats a value for a query. Numbers never get an exponent.
func formatValue(v any) string {
	if n, ok := v.(float64); ok {
		return strconv.FormatFloat(n, 'f', -1, 64)
	}
	return fmt.Sprint(v)
}
