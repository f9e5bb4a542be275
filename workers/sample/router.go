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
	seen, err := deploy.Watch(ctx, h.opts.Targets, q.job.Environment, q.Artifact, q.window)
	if err != nil {
		return a, err
	}
	window := time.Duration(seen.Window)
	if seen.New.Requests == 0 && q.text != "requests" {
		return a, kind.Fail(codeNoData, "the new version received no requests in the last %v", window.Round(time.Second))
	}
	a.value = figure(seen.New, window)
	if seen.Old.Requests > 0 {
		baseline := figure(seen.Old, window)
		a.baseline = &baseline
	}
	return a, nil
}

// log measures a regular expression's matches per minute in the instances'
// output.
func (h *handler) log(ctx context.Context, q *sampleRequest) (a measurement, err error) {
	if _, err := regexp.Compile(q.text); err != nil {
		return a, kind.Fail(codeInput, "the log query is not a valid RE2 regular expression: %v", err)
	}
	found, err := deploy.Match(ctx, h.opts.Targets, q.job.Environment, q.Artifact, q.text, q.window)
	if err != nil {
		return a, err
	}
	if found.New == nil {
		return a, kind.Fail(codeNoData, "no instance of the new version has run in the last %v", q.window)
	}
	return measurement{value: *found.New, baseline: found.Old}, nil
}
