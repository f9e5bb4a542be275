package sample

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// placeholderPattern matches a placeholder for a version or environment value
// in a query, such as ${{ artifact.commit }}.
var placeholderPattern = regexp.MustCompile(`\$\{\{\s*(.*?)\s*\}\}`)

// versionPlaceholder matches the placeholders with which a query selects one version.
var versionPlaceholder = regexp.MustCompile(`\$\{\{\s*artifact\.(commit|digest|tag)\s*\}\}`)

// keyRun is the version attribute with the ID of the run that deployed the version.
const keyRun = "deployment.run"

// perVersion runs the query for the new version and, if the expanded query
// differs, for the old one. escape escapes a value for use in the query.
func (q *sampleRequest) perVersion(ctx context.Context, escape func(string) string, runQuery func(context.Context, string) (float64, error)) (a measurement, err error) {
	text, err := q.expand(q.Version, escape)
	if err != nil {
		return a, err
	}
	before, noBaseline := q.expand(q.Baseline, escape)
	hasBaseline := len(q.Baseline) > 0
	if hasBaseline && noBaseline == nil && before == text && versionPlaceholder.MatchString(q.text) {
		return a, q.sameQueryError("the query")
	}
	if a.value, err = runQuery(ctx, text); err != nil || !hasBaseline {
		return a, err
	}
	if noBaseline != nil {
		q.note("no baseline: %v", noBaseline)
		return a, nil
	}
	if before == text {
		return a, nil
	}
	baseline, err := runQuery(ctx, before)
	if e, ok := errors.AsType[*events.TaskError](err); ok && e.Code == codePartial {
		return a, err
	}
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

// sameQueryError returns the error for a query that cannot tell the versions apart.
func (q *sampleRequest) sameQueryError(query string) error {
	if q.isFlagRelease() {
		return kind.Fail(codeInput, `%s is the same for both variants; label the metric with the variant, and add variant="${{ flag.variant }}"`, query)
	}
	return kind.Fail(codeInput, `%s is the same for the new and the old version; label the metric with the deploying run ($PENSTOCK_RUN), and add run="${{ deployment.run }}"`, query)
}

func (q *sampleRequest) isFlagRelease() bool { return q.Version["flag.variant"] != nil }

// messageOf returns an error's message without its code.
func messageOf(err error) string {
	if e, ok := errors.AsType[*events.TaskError](err); ok {
		return e.Message
	}
	return err.Error()
}

// expand replaces the query's placeholders with one version's values.
func (q *sampleRequest) expand(version map[string]any, escape func(string) string) (string, error) {
	return q.expandText(q.text, version, escape)
}

func (q *sampleRequest) expandText(template string, version map[string]any, escape func(string) string) (string, error) {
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
	text := placeholderPattern.ReplaceAllStringFunc(template, func(placeholder string) string {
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
