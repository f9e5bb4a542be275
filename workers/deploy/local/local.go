// Package local deploys to processes on this machine, behind a router.
//
// Every environment has a directory and, while a release is live or being deployed, a
// supervisor: a separate process that owns the router and the instances and runs the
// deployments. The worker starts it on demand and is only its client, so killing a
// worker leaves nothing half done. The deployment continues, and any worker can fetch
// its result (Settle).
//
//	worker ──control socket──▶ supervisor ──▶ instance (a process, PORT=…)
//	clients ──────HTTP───────▶  router   ────▶ instance
//
// The router listens on one port of 127.0.0.1 for the life of the environment. An
// instance is the artifact, an executable, started with PORT set to a port of 127.0.0.1
// to listen on. It is healthy when its health path responds. It is stopped with SIGTERM
// and then SIGKILL, is restarted if it exits or stays unhealthy (monitor.go), and dies
// with the supervisor.
//
// A worker with a newer build replaces the supervisor before it submits a deployment
// (replace.go), and the instances keep running (handover.go).
//
// These rules keep a deployment from running twice or too late:
//
//   - each directory has one supervisor (the process holds a file lock) and accepts
//     tasks from only one installation (owner.go);
//   - the highest fence and the result of every attempt are saved before they are
//     reported; an older fence is rejected (stale_fence), and a repeated attempt gets
//     its saved result;
//   - a newer fence cancels and rolls back the deployment of an older one;
//   - an attempt that was settled before it arrived is rejected when it arrives;
//   - the live release is saved at the point of no return. A supervisor that finds an
//     unfinished deployment at startup restores the live release and records the
//     corresponding result for the attempt.
package local

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/files"
)

// Options configure a Driver.
type Options struct {
	// Dir holds a directory for each environment: Dir/<events.Token(name)>.
	Dir string
	// Command starts a supervisor when "--dir" and a directory are appended to it; it must
	// call Main. The default is this program with "supervise".
	Command []string
	// Before is the directory in which an earlier version kept environments; see Greet.
	Before string
	// Greeted means that Greet will be called. Deployments then wait for it.
	Greeted bool
}

// Driver is the deploy.Driver for target "local".
type Driver struct {
	opt    Options
	engine driver.Engine
}

// New returns a Driver. It starts nothing until the first deployment.
func New(opt Options) *Driver { return &Driver{opt: opt} }

// Dir returns the directory of an environment, for Status and Down.
func (d *Driver) Dir(environment string) string {
	return filepath.Join(d.opt.Dir, events.Token(environment))
}

func (d *Driver) command() ([]string, error) {
	if len(d.opt.Command) > 0 {
		return d.opt.Command, nil
	}
	self, err := os.Executable()
	return []string{self, "supervise"}, err
}

// Deploy implements deploy.Driver.
func (d *Driver) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	return deployAt(ctx, d.siteFor(r), r, from, to)
}

// Settle implements deploy.Driver.
func (d *Driver) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	return settleAt(ctx, d.siteFor(r), r, to)
}

var _ deploy.Watcher = (*Driver)(nil)

// localSite is the site for an environment's directory on this machine.
type localSite struct {
	driver *Driver
	path   string
	dir    string // the canonical path, once connected
}

func (d *Driver) siteFor(r deploy.Request) *localSite {
	return &localSite{driver: d, path: d.Dir(r.Environment)}
}

func (f *localSite) connect(ctx context.Context) (*client, error) {
	command, err := f.driver.command()
	if err != nil {
		return nil, err
	}
	if f.dir, err = ensureDir(f.path); err != nil {
		return nil, err
	}
	if err := f.driver.checkOwner(ctx, f.dir); err != nil {
		return nil, err
	}
	return ensureSupervisor(ctx, f.dir, command)
}

func (f *localSite) transferArtifact(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error {
	to.Progress("fetching artifact " + r.Artifact)
	return fetchArtifact(ctx, f.dir, r.Artifact, from)
}

// guardInterval is how often Guard checks for missing supervisors.
const guardInterval = 2 * time.Second

// Guard ensures that every environment with a live release has a supervisor, until ctx
// is done. It starts missing ones, for example after a reboot. A worker runs it
// alongside its tasks.
func (d *Driver) Guard(ctx context.Context) error {
	command, err := d.command()
	if err != nil {
		return err
	}
	every := time.NewTicker(guardInterval)
	defer every.Stop()
	for {
		for _, dir := range Dirs(d.opt.Dir) {
			if st, err := Status(dir); err != nil || st.Live == nil || st.Supervisor != 0 {
				continue
			}
			if c, err := ensureSupervisor(ctx, dir, command); err == nil {
				c.close()
			}
		}
		select {
		case <-every.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// Dirs returns the environment directories under root, sorted by name.
func Dirs(root string) []string {
	found := files.Glob(root, "*/"+lockFile)
	for i := range found {
		found[i] = filepath.Dir(found[i])
		if real, err := canonicalDir(found[i]); err == nil {
			found[i] = real
		}
	}
	return found
}
