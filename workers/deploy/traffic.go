package deploy

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Traffic holds the request metrics that an environment's router recorded for a
// version.
type Traffic struct {
	Requests int64 `json:"requests"`
	Errors   int64 `json:"errors"` // a 5xx response, or no response
	// Percentiles of the time until the response started.
	P50 Span `json:"p50"`
	P95 Span `json:"p95"`
	P99 Span `json:"p99"`
}

// Seen compares a version's traffic with that of the other versions in the same window.
type Seen struct {
	Window Span    `json:"window"`
	New    Traffic `json:"new"`
	Old    Traffic `json:"old"`
	// Cursor marks the end of the window; see Request.Cursor. It is empty, and Comparison
	// is nil, if the router does not support them.
	Cursor     string      `json:"cursor,omitempty"`
	Comparison *Comparison `json:"comparison,omitempty"`
}

// Comparison holds the requests that statistical analysis can compare: those that were
// assigned to a version independently, under the same weights.
type Comparison struct {
	Bounds []float64 `json:"bounds"` // ascending upper bounds of the latency buckets, in seconds
	New    Counts    `json:"new"`
	Old    Counts    `json:"old"`
}

// Counts is one version's part of a Comparison.
type Counts struct {
	Total int64 `json:"total"`
	Bad   int64 `json:"bad"` // failed or hung
	// Buckets has a count for each bound and one for slower requests. It is not cumulative,
	// and excludes fast failures.
	Buckets []int64 `json:"buckets"`
}

// Selection identifies the deployment and the period that a sample covers.
type Selection struct {
	Artifact string
	Run      string        // the run that deployed Artifact; "" selects its newest deployment
	Cursor   string        // where the previous sample ended
	Window   time.Duration // the period to cover without a cursor
}

// Watcher is a Driver whose targets have a router that records request metrics.
type Watcher interface {
	Driver
	// Watch returns the router's recent metrics for the artifact of r. If r.Run is set,
	// only the deployment by that run is the new version.
	Watch(ctx context.Context, r Request, window time.Duration) (Seen, error)
}

// Watch queries an environment's router for the metrics of an artifact.
func Watch(ctx context.Context, drivers map[string]Driver, e *events.TaskEnvironment, artifact string, window time.Duration) (Seen, error) {
	return WatchSelection(ctx, drivers, e, Selection{Artifact: artifact, Window: window})
}

// WatchSelection queries an environment's router for the metrics of one deployment.
func WatchSelection(ctx context.Context, drivers map[string]Driver, e *events.TaskEnvironment, s Selection) (Seen, error) {
	w, r, err := analysisDriver[Watcher](drivers, e, s, "has no router to collect metrics")
	if err != nil {
		return Seen{}, err
	}
	return w.Watch(ctx, r, s.Window)
}

// analysisDriver returns the environment's driver as a D, and the request for an
// analysis. If the driver is not a D, the error uses lacks to say what is missing.
func analysisDriver[D Driver](drivers map[string]Driver, e *events.TaskEnvironment, s Selection, lacks string) (able D, r Request, err error) {
	driver, conf, err := (&handler{drivers}).driverFor(e, "the analysis")
	if err != nil {
		return able, r, err
	}
	able, ok := driver.(D)
	switch {
	case !ok:
		err = fmt.Errorf("environment %q: the target %s; use another metrics provider", e.Name, lacks)
	case s.Artifact == "":
		err = errors.New("no artifact to analyze was specified")
	}
	return able, Request{Environment: e.Name, Artifact: s.Artifact, Run: s.Run, Cursor: s.Cursor, Target: conf}, err
}
