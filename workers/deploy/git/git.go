// Package git deploys by a commit: the environment follows a branch, as Argo CD
// and Flux make it. A deployment sets a value in a YAML file there, and waits until
// the environment says that it runs.
//
// The branch is all the memory there is. The trailers of each commit say which
// attempt made it, for which environment, and with which fence, so that any worker
// can tell what became of an attempt, and a push whose answer was lost is not
// repeated. Others may push at any time: then the value is set once more, on top
// of theirs.
package git

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/address"
)

// Options configure a Driver.
type Options struct {
	// Edit gives a YAML file in which change has replaced each value to which a path
	// leads, and nothing else; parse.Replace does. Required.
	Edit func(file []byte, path string, change func(value string) (string, error)) ([]byte, error)
	// Dir keeps where the environments are that were deployed, for Targets; without it
	// these know nothing.
	Dir string
	// Commands allows targets to name a command that tells what runs.
	Commands bool
}

// Driver is the deploy.Driver for target "git".
type Driver struct{ frame }

type frame = driver.Frame

// New gives a Driver. It deploys nothing before Greet.
func New(opt Options) *Driver {
	client := address.NewClient(func(ip netip.Addr) error {
		if address.Metadata(ip) {
			return fmt.Errorf("the address %s is link-local or one of a cloud's metadata, which is never called", ip)
		}
		return nil
	})
	return &Driver{driver.New(driver.Target{
		Dir:   opt.Dir,
		Check: func(r deploy.Request) error { _, err := read(r, opt.Commands); return err },
		Open: func(ctx context.Context, t driver.Task) (driver.Environment, error) {
			c, err := read(t.Request, opt.Commands)
			if err != nil {
				return nil, err
			}
			t.To.Progress("fetching " + cmp.Or(c.File, "the branch"))
			branch, err := gitsrc.OpenBranch(ctx, gitsrc.Request{Repository: c.Repository, Branch: c.Branch, Dir: filepath.Join(t.Job.Dir, "branch"), Note: t.Job.Note})
			return &change{config: c, edits: opt.Edit, client: client, engine: t.Engine, request: t.Request, to: t.To, branch: branch, places: c.placesOf(t.Request), kept: c.keptPlaces(t.Request)}, err
		},
	})}
}

// Close implements driver.Environment.
func (x *change) Close() {}

// Running implements driver.Environment: it tells what the file says, and whether the
// environment runs it.
func (x *change) Running(ctx context.Context) (info events.TargetInfo, err error) {
	info.Instances, info.Healthy = 1, 1
	running := driver.Version{}
	for _, p := range slices.Concat(x.places, x.kept) {
		is, err := x.current(ctx, p)
		if err != nil {
			return info, err
		}
		if running[p.name], err = x.stands(ctx, p, is); err != nil {
			return info, err
		}
		if p.Live == nil || !driver.Same(running[p.name], p.artifact) {
			continue
		}
		ask, err := x.question(ctx, p, is, "")
		if err != nil {
			return info, err
		}
		if ask(ctx) != nil {
			info.Healthy = 0
		}
	}
	info.Artifact, info.Artifacts = running[x.primary().name], events.JoinArtifacts(running.Named())
	return info, nil
}

// current returns the value that the branch has at a place.
func (x *change) current(ctx context.Context, p place) (string, error) {
	file, err := x.branch.File(ctx, p.File)
	if err != nil {
		return "", err
	}
	_, is, _, err := x.set(file, p, keep)
	return is, err
}

// stands gives the artifact for which a value is at a place, or else the value.
func (x *change) stands(ctx context.Context, p place, value string) (string, error) {
	if artifact := p.artifactOf(value); artifact != "" {
		return artifact, nil
	}
	if want, err := driver.Expand(p.Value, x.variables(p, value)); p.Value != "" && err == nil && want == value {
		return p.artifact, nil
	}
	since := x.since()
	if p.Value != "" || slices.Contains(x.request.Keep, p.name) { // the deployment that set it may be much older than this one
		since = time.Time{}
	}
	all, err := x.marks(ctx, since)
	return cmp.Or(recorded(all, p, value), value, "nothing"), err
}
