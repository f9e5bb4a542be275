// Package git deploys by committing to a branch that the environment follows, as with
// Argo CD and Flux. A deployment sets a value in a YAML file and waits until the
// environment reports that it runs that value.
//
// The branch is the only state. Each commit's trailers record its attempt, environment
// and fence, so any worker can determine an attempt's result, and a push whose response
// was lost is not repeated. Others may push at any time; the value is then set again on
// top of their commit.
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
	// Edit returns the YAML file with each value at path replaced by change, and nothing
	// else modified. parse.Replace implements it. Required.
	Edit func(file []byte, path string, change func(value string) (string, error)) ([]byte, error)
	// AddKey and RemoveKey add and remove the last key of path. The functions of the same
	// names in package parse implement them. Without both, a missing key is an error.
	AddKey    func(file []byte, path, value string) ([]byte, error)
	RemoveKey func(file []byte, path string) ([]byte, error)
	// Dir is the directory that records the deployed environments, which Targets
	// reports. If Dir is empty, environments are not tracked.
	Dir string
	// Commands allows a target to run a command to check that a deployment is live.
	Commands bool
}

// Driver is the deploy.Driver for target "git".
type Driver struct{ frame }

type frame = driver.Frame

// New returns a Driver. Deployments wait until Greet has passed it the engine's
// server info.
func New(opt Options) *Driver {
	client := address.NewClient(func(ip netip.Addr) error {
		if address.Metadata(ip) {
			return fmt.Errorf("address %s is blocked: it is a link-local or cloud metadata address", ip)
		}
		return nil
	})
	return &Driver{driver.New(driver.Target{
		Dir:   opt.Dir,
		Check: func(r deploy.Request) error { _, err := parseConfig(r, opt.Commands); return err },
		Open: func(ctx context.Context, t driver.Task) (driver.Environment, error) {
			c, err := parseConfig(t.Request, opt.Commands)
			if err != nil {
				return nil, err
			}
			t.To.Progress("fetching " + cmp.Or(c.File, "the branch"))
			branch, err := gitsrc.OpenBranch(ctx, gitsrc.Request{Repository: c.Repository, Branch: c.Branch, Dir: filepath.Join(t.Job.Dir, "branch"), Note: t.Job.Note})
			return &change{config: c, options: opt, client: client, engine: t.Engine, request: t.Request, to: t.To, branch: branch, locations: c.locationsOf(t.Request), kept: c.keptLocations(t.Request)}, err
		},
	})}
}

// Close implements driver.Environment.
func (x *change) Close() {}

// Running implements driver.Environment. It reports the artifact that the YAML file
// on the branch names, and whether the environment runs that artifact.
func (x *change) Running(ctx context.Context) (info events.TargetInfo, err error) {
	info.Instances, info.Healthy = 1, 1
	running := driver.Version{}
	locations := slices.Concat(x.locations, x.kept)
	info.Unobserved = !slices.ContainsFunc(locations, func(p place) bool { return p.Live != nil })
	for _, p := range locations {
		is, err := x.currentValue(ctx, p)
		if err != nil {
			return info, err
		}
		if running[p.name], err = x.resolveArtifact(ctx, p, is); err != nil {
			return info, err
		}
		if p.Live == nil || !driver.Same(running[p.name], p.artifact) {
			continue
		}
		ask, err := x.newProbe(ctx, p, is, "")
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

// currentValue returns the value at location p on the tip of the branch.
func (x *change) currentValue(ctx context.Context, p place) (string, error) {
	file, err := x.branch.File(ctx, p.File)
	if err != nil {
		return "", err
	}
	if x.Render != nil {
		return x.branch.BlobID(file), nil
	}
	_, is, _, err := x.setValue(file, p, keepValue)
	return is, err
}

// resolveArtifact returns the artifact that the value at location p refers to. If
// the artifact cannot be determined, it returns the value itself.
func (x *change) resolveArtifact(ctx context.Context, p place, value string) (string, error) {
	if artifact := p.artifactOf(value); artifact != "" {
		return artifact, nil
	}
	if want, err := driver.Expand(p.Value, x.variables(p, value)); p.Value != "" && err == nil && want == value {
		return p.artifact, nil
	}
	since := x.historyStart()
	if p.Value != "" || x.Render != nil || slices.Contains(x.request.Keep, p.name) { // search the whole history, because a much older deployment may have set the value
		since = time.Time{}
	}
	all, err := x.readRecords(ctx, since)
	return cmp.Or(recordedArtifact(all, p, value), value, "nothing"), err
}
