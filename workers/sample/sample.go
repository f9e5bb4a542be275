// Package sample runs tasks of kind "sample": it measures one metric once
// during the analysis of a new version. It does not evaluate the value.
//
// The input query has a single key, the provider, whose value is the query:
//
//   - prometheus: an instant query. The server is the prometheus setting in the
//     environment's configuration, or else the worker's PROMETHEUS_URL.
//   - http: a URL that returns JSON: either a number, or a document with a
//     number at the JSON pointer (RFC 6901) after the #.
//   - command: a shell command that prints a number.
//   - log: a regular expression; the value is its matches per minute in the
//     application's output.
//   - router: requests, errors, p50, p95 or p99, as measured by the target's
//     own router.
//
// The output value is the measurement for the new version. baseline is the
// measurement for the old version over the same window, if the two can be
// distinguished. Without a measurement the task fails, which the engine counts
// as an inconclusive sample.
//
// With the input compare, the outputs are both versions' counts for statistical
// analysis; see compare.go. The output cursor, if present, is the next sample's
// input cursor, and makes that sample start where this one ended.
package sample

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// Error codes for samples that could not be taken.
const (
	codeInput       = "bad_input"        // the query is invalid
	codeNoData      = "no_data"          // there is nothing to measure
	codeNoAnswer    = "no_answer"        // the data source did not respond successfully
	codeBadAnswer   = "bad_answer"       // the response is not a number
	codePartial     = "partial_response" // the data source left out some of its data
	codeUnavailable = "unavailable"      // this worker cannot run the query
)

// Options configures the handler. The zero value is ready to use.
type Options struct {
	// Commands enables the command provider. Anyone who can write a workflow can
	// then run commands on this worker.
	Commands bool
	// Targets holds the drivers of the targets whose routers can be queried, as in
	// deploy.New.
	Targets map[string]deploy.Driver
}

type handler struct {
	opts   Options
	client *http.Client
}

// New returns the handler of kind "sample".
func New(opts Options) workers.Handler { return &handler{opts: opts, client: newClient()} }

// sampleRequest holds a task's inputs.
type sampleRequest struct {
	Metric   string            `json:"metric"`
	Query    map[string]string `json:"query"`
	Artifact string            `json:"artifact"`
	Version  map[string]any    `json:"version"`  // attributes of the new version: digest, commit, tag …
	Baseline map[string]any    `json:"baseline"` // attributes of the old version
	Window   string            `json:"window"`
	Cursor   string            `json:"cursor"`  // the output of the previous successful sample
	Compare  string            `json:"compare"` // compareErrors or compareLatency, for statistical analysis
	Total    string            `json:"total"`   // with compareErrors, the Prometheus selector of all events

	text   string        // the query string
	window time.Duration // the period that the sample covers
	job    *workers.Job
}

// measurement is the result of a query.
type measurement struct {
	value    float64
	baseline *float64 // nil if unknown
	cursor   string   // "" if the provider has none
}

// Do takes one sample.
func (h *handler) Do(ctx context.Context, job *workers.Job) events.Result {
	providers := map[string]func(context.Context, *sampleRequest) (measurement, error){
		"prometheus": h.prometheus, "http": h.http, "command": h.command, "log": h.log, "router": h.router}
	q, err := parseInputs(job)
	if err != nil {
		return workers.Fail(codeInput, err.Error(), false)
	}
	name := slices.Collect(maps.Keys(q.Query))[0]
	measure := providers[name]
	if measure == nil {
		return workers.Fail(codeInput, fmt.Sprintf("this worker has no provider %q (available: %s); to use a custom provider, run your own worker in a separate pool", name, strings.Join(slices.Sorted(maps.Keys(providers)), ", ")), false)
	}
	var outputs map[string]any
	if q.Compare != "" {
		outputs, err = h.compare(ctx, name, q)
	} else if a, failure := measure(ctx, q); failure != nil {
		err = failure
	} else {
		outputs, err = a.outputs()
	}
	if err != nil {
		return kind.Failed(ctx, err, codeNoAnswer)
	}
	shown := maps.Clone(outputs)
	delete(shown, "cursor")
	encoded, _ := json.Marshal(shown) // marshaling finite numbers cannot fail
	q.note("%s: %s", q.Metric, encoded)
	return events.Result{Outcome: events.Succeeded, Outputs: outputs}
}

// outputs returns the outputs of a sample for threshold rules. JSON has no infinity, so
// an infinite value, such as errors divided by zero successes, becomes the largest
// finite one.
func (a measurement) outputs() (map[string]any, error) {
	if math.IsNaN(a.value) {
		return nil, checkFinite(a.value)
	}
	outputs := map[string]any{"value": min(max(a.value, -math.MaxFloat64), math.MaxFloat64)}
	if a.baseline != nil && checkFinite(*a.baseline) == nil {
		outputs["baseline"] = *a.baseline
	}
	if a.cursor != "" {
		outputs["cursor"] = a.cursor
	}
	return outputs, nil
}

func parseInputs(job *workers.Job) (*sampleRequest, error) {
	text, err := json.Marshal(job.With)
	if err != nil {
		return nil, err
	}
	q := &sampleRequest{job: job, window: time.Minute}
	if err := json.Unmarshal(text, q); err != nil {
		return nil, fmt.Errorf("inputs: %w", err)
	}
	if len(q.Query) != 1 {
		return nil, errors.New("input query must have exactly one provider and its query, such as {router: errors}")
	}
	for _, q.text = range q.Query {
	}
	if q.Window != "" {
		if q.window, err = time.ParseDuration(q.Window); err != nil || q.window <= 0 {
			return nil, fmt.Errorf("input window: %q is not a positive duration like 30s", q.Window)
		}
	}
	if q.Version == nil {
		q.Version = map[string]any{}
	}
	if q.Artifact != "" && q.Version["digest"] == nil {
		q.Version["digest"] = q.Artifact
	}
	return q, nil
}

func (q *sampleRequest) note(format string, args ...any) {
	fmt.Fprintf(q.job.Note, format+"\n", args...)
}

// checkFinite rejects NaN and infinite values.
func checkFinite(v float64) error {
	switch {
	case math.IsNaN(v):
		return kind.Fail(codeNoData, "the result is NaN, as from dividing 0 by 0; there was probably nothing to count, such as no requests")
	case math.IsInf(v, 0):
		return kind.Fail(codeNoData, "the result is infinite, as from dividing by 0; there was probably nothing to compare with")
	}
	return nil
}
