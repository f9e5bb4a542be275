// Package docker deploys to containers on Docker hosts.
//
// On each host, an environment has a supervisor (see package local) in its own
// container. The supervisor owns the router and the instances, which are also
// containers, and performs the deployments. The worker connects to it through the
// Docker engine.
//
//	worker ──engine──▶ exec in the supervisor's container ──▶ control socket
//	clients ──port of the host──▶ router in that container ──▶ instances
//
// The supervisor, network and volume share a name that identifies the environment.
// The volume holds the durable state: the highest fence, the live release and the
// results of attempts. The supervisor can exit at any time. Its instances keep
// running, and the next supervisor, which the engine starts, adopts them.
package docker

import (
	"context"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// Options configure a Driver.
type Options struct {
	// Dir is the directory that records the hosts of each deployed environment. Without
	// it, Targets and Output return nothing.
	Dir string
}

// Driver is the deploy.Driver for target "docker".
type Driver struct {
	opt    Options
	engine driver.Engine
	drift  *driver.DriftWatcher[trackedEnvironment]
}

// New returns a Driver. Deployments wait until Greet is called.
func New(opt Options) *Driver {
	d := &Driver{opt: opt}
	d.drift = d.newDriftWatcher()
	return d
}

var _ deploy.Watcher = (*Driver)(nil)

// Greet receives the Penstock server's identity. Environments of different
// installations are independent, even on the same host.
func (d *Driver) Greet(info events.ServerInfo) { d.engine.Greet(info) }

// installationID returns the ID of the installation that this worker serves.
func (d *Driver) installationID(ctx context.Context) (string, error) {
	engine, err := d.engine.Await(ctx)
	return engine.Installation, err
}

// Deploy implements deploy.Driver.
func (d *Driver) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	return d.runOnHosts(ctx, r, to, func(f hostGroup, r deploy.Request) events.Result { return f.deploy(ctx, r, from, to) })
}

// Settle implements deploy.Driver.
func (d *Driver) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	return d.runOnHosts(ctx, r, to, func(f hostGroup, r deploy.Request) events.Result { return f.resolveAttempt(ctx, r, to) })
}

// RunOnce implements deploy.Runner. It uses the environment's first host, which
// remembers the attempt.
func (d *Driver) RunOnce(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	c, err := parseConfig(r)
	if err != nil {
		return driver.OnceRejected(ctx, r, err)
	}
	f := d.newHostGroup(r.Environment, c, false)
	defer f.close()
	return f.prefixHostName(f[0], f[0].deployer.RunOnce(ctx, c.supervisorRequest(r), from, f.hostReporter(f[0], to)))
}

func (d *Driver) runOnHosts(ctx context.Context, r deploy.Request, to deploy.Reporter, do func(hostGroup, deploy.Request) events.Result) events.Result {
	c, err := parseConfig(r)
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	f := d.newHostGroup(r.Environment, c, false)
	defer f.close()
	result := do(f, c.supervisorRequest(r))
	if err := d.track(r, c, result); err != nil {
		to.Note("cannot record the environment's hosts, so this worker will not monitor it after a restart: " + err.Error())
	}
	return result
}

// Watch implements deploy.Watcher.
func (d *Driver) Watch(ctx context.Context, r deploy.Request, window time.Duration) (deploy.Seen, error) {
	c, err := parseConfig(r)
	if err != nil {
		return deploy.Seen{}, err
	}
	f := d.newHostGroup(r.Environment, c, true)
	defer f.close()
	return f.collectTraffic(ctx, c.supervisorRequest(r), window)
}

// newHostGroup returns the hosts of an environment without connecting to them. A
// read-only group never starts or replaces a supervisor.
func (d *Driver) newHostGroup(environment string, c config, readOnly bool) hostGroup {
	var f hostGroup
	for _, at := range c.hostNames() {
		f = append(f, newGroupHost(&dockerHost{getInstallation: d.installationID, envScope: envScope{environment: environment}, config: c, host: at, readOnly: readOnly}))
	}
	return f
}
