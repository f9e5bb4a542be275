package local

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// Remote is a deploy.Watcher for supervisors that run elsewhere with SuperviseOn. Site
// returns the site of an environment's supervisor; it may be called repeatedly for the
// same request.
type Remote struct {
	Site func(r deploy.Request) (host.Site, error)
}

// remoteSite adapts a host.Site to the site interface.
type remoteSite struct{ host.Site }

func (e remoteSite) connect(ctx context.Context) (*client, error) {
	c := &client{&http.Client{Transport: &http.Transport{DialContext: dialer(e.Dial)}}}
	var st State
	if err := c.call(ctx, http.MethodGet, "/v1/status", nil, &st); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (e remoteSite) transferArtifact(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error {
	return e.Bring(ctx, r, from, to)
}

// Deploy implements deploy.Driver.
func (d *Remote) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	at, err := d.Site(r)
	if err != nil {
		return markUndone(workers.Fail("invalid_target", err.Error(), false))
	}
	return deployAt(ctx, remoteSite{at}, r, from, to)
}

// Settle implements deploy.Driver.
func (d *Remote) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	at, err := d.Site(r)
	if err != nil {
		return markUndone(workers.Fail("invalid_target", err.Error(), false))
	}
	return settleAt(ctx, remoteSite{at}, r, to)
}

// Status returns the live release and the current activity of an environment. If a
// restarted supervisor cannot resolve secrets on its host, Status sends it those that r
// references.
func (d *Remote) Status(ctx context.Context, r deploy.Request) (st State, err error) {
	if err = d.get(ctx, r, "/v1/status", &st); err != nil {
		return st, err
	}
	values, reading := map[string]string{}, secret.Together(secret.ForApplication(ctx))
	for _, reference := range r.Secrets { // only these: the host must not choose which secrets it gets
		if slices.Contains(st.Lacks, reference) {
			if value, err := secret.Resolve(reading, reference); err == nil { // on error, the next call retries
				values[reference] = value
			}
		}
	}
	if len(values) > 0 {
		err = d.call(ctx, r, http.MethodPost, "/v1/secrets", values, nil)
	}
	return st, err
}

// Output returns the output of the instances since a cursor.
func (d *Remote) Output(ctx context.Context, r deploy.Request, after string) (out events.DeployedOutput, err error) {
	return out, d.get(ctx, r, "/v1/printed?after="+url.QueryEscape(after), &out)
}

// Down stops everything in an environment, including its supervisor.
func (d *Remote) Down(ctx context.Context, r deploy.Request) error {
	return d.call(ctx, r, http.MethodPost, "/v1/down", nil, nil)
}

func (d *Remote) get(ctx context.Context, r deploy.Request, path string, v any) error {
	return d.call(ctx, r, http.MethodGet, path, nil, v)
}

func (d *Remote) call(ctx context.Context, r deploy.Request, method, path string, body, v any) error {
	at, err := d.Site(r)
	if err != nil {
		return err
	}
	c, err := remoteSite{at}.connect(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	return c.call(ctx, method, path, body, v)
}
