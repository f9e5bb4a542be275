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
}

// Watcher is a Driver whose targets have a router that records request metrics.
type Watcher interface {
	Driver
	// Watch returns the router's recent metrics for the artifact of r.
	Watch(ctx context.Context, r Request, window time.Duration) (Seen, error)
}

// Watch queries an environment's router for the metrics of an artifact.
func Watch(ctx context.Context, drivers map[string]Driver, e *events.TaskEnvironment, artifact string, window time.Duration) (Seen, error) {
	w, r, err := analysisDriver[Watcher](drivers, e, artifact, "has no router to collect metrics")
	if err != nil {
		return Seen{}, err
	}
	return w.Watch(ctx, r, window)
}

// analysisDriver returns the environment's driver as a D, and the request for an
// analysis. If the driver is not a D, the error uses lacks to say what is missing.
func analysisDriver[D Driver](drivers map[string]Driver, e *events.TaskEnvironment, artifact, lacks string) (able D, r Request, err error) {
	driver, conf, err := (&handler{drivers}).driverFor(e, "the analysis")
	if err != nil {
		return able, r, err
	}
	able, ok := driver.(D)
	switch {
	case !ok:
		err = fmt.Errorf("environment %q: the target %s; use another metrics provider", e.Name, lacks)
	case artifact == "":
		err = errors.New("no artifact to analyze was specified")
	}
	return able, Request{Environment: e.Name, Artifact: artifact, Target: conf}, err
}
