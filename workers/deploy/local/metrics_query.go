package local

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// trafficPath and matchesPath build the supervisor API paths that an analysis queries.

func trafficPath(r deploy.Request, window time.Duration) string {
	return "/v1/traffic?" + sampleQuery(r, window).Encode()
}

func matchesPath(r deploy.Request, pattern string, window time.Duration) string {
	q := sampleQuery(r, window)
	q.Set("pattern", pattern)
	return "/v1/matches?" + q.Encode()
}

// sampleQuery returns the parameters of a sample. Older supervisors ignore run and cursor.
func sampleQuery(r deploy.Request, window time.Duration) url.Values {
	return url.Values{"artifact": {r.Artifact}, "run": {r.Run}, "window": {window.String()}, "cursor": {r.Cursor}}
}

func (s *supervisor) sampleTraffic(q url.Values) (deploy.Seen, error) {
	window, err := time.ParseDuration(q.Get("window"))
	if err != nil {
		return deploy.Seen{}, err
	}
	s.router.countHangs()
	return s.router.metrics.sample(q.Get("artifact"), q.Get("run"), q.Get("cursor"), window)
}

func unknownDeploymentError(artifact, run string) error {
	return fmt.Errorf("the router has no deployment of %s by run %s", events.ShortArtifact(artifact), run)
}

// get queries the supervisor of an environment on this host. It does not start one, and
// creates no directory for an environment that is deployed on another host.
func (d *Driver) get(ctx context.Context, r deploy.Request, path string, v any) error {
	dir, err := canonicalDir(d.Dir(r.Environment))
	if err != nil || ownerOf(dir) != d.owner() {
		return fmt.Errorf("environment %q is not running on this host", r.Environment)
	}
	c, _, err := connect(ctx, dir)
	if err != nil {
		return fmt.Errorf("environment %q: %w", r.Environment, err)
	}
	defer c.close()
	return c.call(ctx, http.MethodGet, path, nil, v)
}

// Watch implements deploy.Watcher.
func (d *Driver) Watch(ctx context.Context, r deploy.Request, window time.Duration) (seen deploy.Seen, err error) {
	err = d.get(ctx, r, trafficPath(r, window), &seen)
	return seen, err
}

// Match implements deploy.Reader.
func (d *Driver) Match(ctx context.Context, r deploy.Request, pattern string, window time.Duration) (found deploy.Matches, err error) {
	err = d.get(ctx, r, matchesPath(r, pattern, window), &found)
	return found, err
}

// Watch implements deploy.Watcher.
func (d *Remote) Watch(ctx context.Context, r deploy.Request, window time.Duration) (seen deploy.Seen, err error) {
	err = d.get(ctx, r, trafficPath(r, window), &seen)
	return seen, err
}

// Match implements deploy.Reader.
func (d *Remote) Match(ctx context.Context, r deploy.Request, pattern string, window time.Duration) (found deploy.Matches, err error) {
	err = d.get(ctx, r, matchesPath(r, pattern, window), &found)
	return found, err
}
