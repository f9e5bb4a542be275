package local

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// trafficPath and matchesPath build the supervisor API paths that an analysis queries.

func trafficPath(r deploy.Request, window time.Duration) string {
	return "/v1/traffic?" + url.Values{"artifact": {r.Artifact}, "window": {window.String()}}.Encode()
}

func matchesPath(r deploy.Request, pattern string, window time.Duration) string {
	return "/v1/matches?" + url.Values{"artifact": {r.Artifact}, "window": {window.String()}, "pattern": {pattern}}.Encode()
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
