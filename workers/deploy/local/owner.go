package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// ownerFile, in an environment's directory, names the installation that deploys there.
// Fences of different installations are not comparable, so other installations are
// rejected.
const ownerFile = "installation"

// Targets returns what is running in this driver's environments. That includes those
// that an earlier version kept in Options.Before, unless another installation owns
// them.
func (d *Driver) Targets() []events.TargetInfo {
	var list []events.TargetInfo
	for _, dir := range d.dirs() {
		if owner := ownerOf(dir); owner != "" && owner != d.owner() {
			continue
		}
		if st, err := Status(dir); err == nil && st.Live != nil {
			info := st.Info()
			info.SupervisorOutdated = d.hasOutdatedSupervisor(dir)
			list = append(list, info)
		}
	}
	return list
}

// dirs returns all environment directories that may belong to this driver.
func (d *Driver) dirs() []string {
	list := Dirs(d.opt.Dir)
	if d.opt.Before != "" {
		list = append(list, Dirs(d.opt.Before)...)
	}
	slices.Sort(list)
	return slices.Compact(list) // an adopted environment is in both
}

// Info returns the summary of an environment that is reported to the engine.
func (st State) Info() events.TargetInfo {
	t := events.TargetInfo{Environment: st.Environment, Run: st.Live.Run, Artifact: st.Live.Artifact}
	for _, g := range st.Groups {
		if g.Weight == 0 { // starting up or shutting down
			continue
		}
		for _, in := range g.Instances {
			t.Instances++
			if in.Running && !in.Idle && !in.Unhealthy {
				t.Healthy++
			}
			t.Restarts = max(t.Restarts, in.Failing)
		}
	}
	return t
}

// Greet records the engine's server info and claims the environments that its runs have
// deployed. Those in Options.Before are used in place, so that their releases keep
// running. With Options.Greeted, nothing is deployed until Greet is called.
func (d *Driver) Greet(info events.ServerInfo) error {
	if info.Installation == "" {
		return nil // older engines send no installation ID
	}
	var errs []error
	for _, dir := range d.dirs() {
		if ownerOf(dir) != "" {
			continue
		}
		st, err := Status(dir)
		if err != nil || !slices.Contains(info.Deployed, st.Environment) {
			continue
		}
		here := d.Dir(st.Environment)
		if _, err := os.Lstat(here); errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, os.MkdirAll(d.opt.Dir, 0o700), os.Symlink(dir, here))
		}
		if real, err := canonicalDir(here); err == nil && real == dir {
			errs = append(errs, setOwner(dir, info.Installation))
		}
	}
	d.engine.Greet(info)
	return errors.Join(errs...)
}

func (d *Driver) owner() string {
	return d.engine.Info().Installation
}

func ownerOf(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, ownerFile))
	return strings.TrimSpace(string(text))
}

func setOwner(dir, installation string) error {
	if err := os.WriteFile(filepath.Join(dir, ownerFile), []byte(installation+"\n"), 0o600); err != nil {
		return fmt.Errorf("cannot record the owner of %s: %w", dir, err)
	}
	return nil
}

// checkOwner returns an error unless the environment in dir belongs to the task's
// installation. It claims a new environment for that installation.
func (d *Driver) checkOwner(ctx context.Context, dir string) error {
	if d.opt.Greeted {
		if _, err := d.engine.Await(ctx); err != nil {
			return err
		}
	}
	installation := d.owner()
	if installation == "" {
		return nil
	}
	switch owner := ownerOf(dir); {
	case owner == installation:
		return nil
	case owner == "":
		if st, err := loadState(dir); err != nil || st.Live == nil {
			return errors.Join(err, setOwner(dir, installation))
		}
	}
	return &deploy.Failure{Code: "other_installation", Message: fmt.Sprintf("the deployment in %s belongs to another Penstock installation and was not changed; "+
		"start this worker with its own directory (--targets DIR), or remove that directory if its deployment is no longer needed", dir)}
}
