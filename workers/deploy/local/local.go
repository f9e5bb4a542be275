// Package local deploys to processes on this machine, behind a router.
//
// Every environment has a directory and, while something is live or going on
// there, a supervisor: a process of its own that owns the router and the
// instances and carries out the deployments. The worker starts it on demand
// and is only its client, so that a worker that is killed in the middle
// leaves nothing half-way: the deployment goes on, and its result is there
// for whoever asks (Settle).
//
//	worker ──control socket──▶ supervisor ──▶ instance (a process, PORT=…)
//	clients ──────HTTP───────▶  router   ────▶ instance
//
// The router listens on one port of 127.0.0.1 for the life of the
// environment. An instance is the artifact, an executable, started with PORT
// set to a port of 127.0.0.1 to listen on; it is healthy when its health path
// answers, gets SIGTERM to end and SIGKILL when it does not, is started again
// when it ends by itself, and dies with the supervisor.
//
// The rules that keep a deployment from happening twice or too late:
//
//   - one supervisor per directory (a file lock, held by the process), and one
//     installation, whose tasks alone get there (owner.go);
//   - the highest fence and the result of every attempt are on disk before
//     anybody is told; an older fence is refused (stale_fence), a repeated
//     attempt gets the result that it has;
//   - a newer fence ends and undoes what an older one has going on;
//   - an attempt that was settled before it arrived is refused when it does;
//   - the live release is written down at the point of no return. A
//     supervisor that finds a deployment unfinished at its start brings the
//     live release back and records what that means for the attempt.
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
	// Command starts a supervisor when "--dir" and a directory are added to
	// it; it must call Main. The default is this program with "supervise".
	Command []string
	// Before is where an earlier version kept environments; see Greet.
	Before string
	// Greeted says that Greet will be called: nothing is deployed before.
	Greeted bool
}

// Driver is the deploy.Driver for target "local".
type Driver struct {
	opt    Options
	engine driver.Engine
}

// New gives a Driver. It starts nothing before a deployment.
func New(opt Options) *Driver { return &Driver{opt: opt} }

// Dir is the directory of an environment, for Status and Down.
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
	return bring(ctx, d.folder(r), r, from, to)
}

// Settle implements deploy.Driver.
func (d *Driver) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	return settle(ctx, d.folder(r), r, to)
}

var _ deploy.Watcher = (*Driver)(nil)

// folder is the environment's directory on this machine, as a site.
type folder struct {
	driver *Driver
	path   string
	dir    string // its one absolute name, once connected
}

func (d *Driver) folder(r deploy.Request) *folder {
	return &folder{driver: d, path: d.Dir(r.Environment)}
}

func (f *folder) connect(ctx context.Context) (*client, error) {
	command, err := f.driver.command()
	if err != nil {
		return nil, err
	}
	if f.dir, err = realDir(f.path); err != nil {
		return nil, err
	}
	if err := f.driver.enter(ctx, f.dir); err != nil {
		return nil, err
	}
	return ensure(ctx, f.dir, command)
}

func (f *folder) bring(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error {
	to.Progress("bringing artifact " + r.Artifact)
	return fetchArtifact(ctx, f.dir, r.Artifact, from)
}

// guardInterval is how often Guard looks.
const guardInterval = 2 * time.Second

// Guard sees to it, until ctx ends, that every environment with a live
// release has a supervisor: it starts those that are missing, for example
// after the machine was restarted. A worker runs it beside its tasks.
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
			if c, err := ensure(ctx, dir, command); err == nil {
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

// Dirs are the directories of the environments below root, in the order of their names.
func Dirs(root string) []string {
	found := files.Glob(root, "*/"+lockFile)
	for i := range found {
		found[i] = filepath.Dir(found[i])
		if real, err := existing(found[i]); err == nil {
			found[i] = real
		}
	}
	return found
}
