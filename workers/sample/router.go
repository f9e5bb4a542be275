package sample

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// routerMetrics lists the metrics that the router provider supports.
var routerMetrics = map[string]func(t deploy.Traffic, window time.Duration) float64{
	"requests": func(t deploy.Traffic, window time.Duration) float64 { return float64(t.Requests) / window.Seconds() },
	"errors":   func(t deploy.Traffic, _ time.Duration) float64 { return float64(t.Errors) / float64(t.Requests) },
	"p50":      func(t deploy.Traffic, _ time.Duration) float64 { return time.Duration(t.P50).Seconds() },
	"p95":      func(t deploy.Traffic, _ time.Duration) float64 { return time.Duration(t.P95).Seconds() },
	"p99":      func(t deploy.Traffic, _ time.Duration) float64 { return time.Duration(t.P99).Seconds() },
}

// router reads a metric from the router of the environment's target.
func (h *handler) router(ctx context.Context, q *sampleRequest) (a measurement, err error) {
	figure := routerMetrics[q.text]
	if figure == nil {
		return a, kind.Fail(codeInput, "unknown router metric %q; available metrics: %s", q.text, strings.Join(slices.Sorted(maps.Keys(routerMetrics)), ", "))
	}
	seen, err := deploy.WatchSelection(ctx, h.opts.Targets, q.job.Environment, q.selection())
	if err != nil {
		return a, err
	}
	window := time.Duration(seen.Window)
	if seen.New.Requests == 0 && q.text != "requests" {
		return a, kind.Fail(codeNoData, "the new version received no requests in the last %v", window.Round(time.Second))
	}
	a.value, a.cursor = figure(seen.New, window), seen.Cursor
	if seen.Old.Requests > 0 {
		baseline := figure(seen.Old, window)
		a.baseline = &baseline
	}
	return a, nil
}

// routerCounts reads both versions' counts from the router of the environment's target.
func (h *handler) routerCounts(ctx context.Context, q *sampleRequest) (c deploy.Comparison, cursor string, err error) {
	if q.text != q.Compare {
		return c, "", kind.Fail(codeInput, "compare: %s needs the query {router: %[1]s}, not {router: %s}", q.Compare, q.text)
	}
	seen, err := deploy.WatchSelection(ctx, h.opts.Targets, q.job.Environment, q.selection())
	if err != nil {
		return c, "", err
	}
	if seen.Comparison == nil {
		return c, "", kind.Fail(codeUnavailable, "the environment's supervisor is too old to count requests for statistical analysis; upgrade it, or use a threshold rule")
	}
	return *seen.Comparison, seen.Cursor, nil
}

func (q *sampleRequest) selection() deploy.Selection {
	return deploy.Selection{Artifact: q.Artifact, Run: stringOrEmpty(q.Version[keyRun]), Cursor: q.Cursor, Window: q.window}
}

// log measures a regular expression's matches per minute in the instances'
// output.
func (h *handler) log(ctx context.Context, q *sampleRequest) (a measurement, err error) {
	if _, err := regexp.Compile(q.text); err != nil {
		return a, kind.Fail(codeInput, "the log query is not a valid RE2 regular expression: %v", err)
	}
	found, err := deploy.MatchSelection(ctx, h.opts.Targets, q.job.Environment, q.selection(), q.text)
	if err != nil {
		return a, err
	}
	if found.New == nil {
		return a, kind.Fail(codeNoData, "no instance of the new version has run in the last %v", q.window)
	}
	return measurement{value: *found.New, baseline: found.Old, cursor: found.Cursor}, nil
}
