package docker

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/files"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// place is an environment that this worker has deployed to, and where it is. It
// is a file in Options.Dir, so that a worker that starts again knows it.
type place struct {
	Installation string            `json:"installation"`
	Environment  string            `json:"environment"`
	Hosts        []string          `json:"hosts"`
	Secrets      map[string]string `json:"secrets,omitempty"` // references, for a supervisor that begins again
	Compose      string            `json:"compose,omitempty"` // of a stack
}

func (d *Driver) path(environment string) string {
	return filepath.Join(d.opt.Dir, events.Token(environment)+".json")
}

// remember notes where an environment is, or that nothing is left of it.
func (d *Driver) remember(r deploy.Request, c config, result events.Result) error {
	if d.opt.Dir == "" || result.Outcome != events.Succeeded {
		return nil
	}
	if result.Outputs["artifact"] == "" {
		if err := os.Remove(d.path(r.Environment)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.Marshal(place{d.engine.Info().Installation, r.Environment, c.hosts(), r.Secrets, c.Compose})
	return errors.Join(err, os.MkdirAll(d.opt.Dir, 0o700), os.WriteFile(d.path(r.Environment), text, 0o600))
}

// places are the environments of the installation that this worker knows.
func (d *Driver) places() []place {
	var list []place
	for _, path := range files.Glob(d.opt.Dir, "*.json") {
		var p place
		text, err := os.ReadFile(path)
		if err == nil && json.Unmarshal(text, &p) == nil && p.Installation == d.engine.Info().Installation {
			list = append(list, p)
		}
	}
	return list
}

const (
	watchInterval = 20 * time.Second
	watchTime     = 15 * time.Second // for the answer of a host
)

// Guard looks at what runs, for Targets, until ctx ends.
func (d *Driver) Guard(ctx context.Context) {
	every := time.NewTicker(watchInterval)
	defer every.Stop()
	for {
		var seen []events.TargetInfo
		for _, p := range d.places() {
			if t, ok := d.look(ctx, p); ok {
				seen = append(seen, t)
			}
		}
		d.mu.Lock()
		d.seen = seen
		d.mu.Unlock()
		select {
		case <-every.C:
		case <-ctx.Done():
			return
		}
	}
}

// look adds up what runs on the hosts of an environment.
func (d *Driver) look(ctx context.Context, p place) (all events.TargetInfo, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, watchTime)
	defer cancel()
	f := d.fleet(p.Environment, config{Hosts: p.Hosts, Compose: p.Compose}, true)
	defer f.close()
	for _, m := range f {
		st, err := m.on.Status(ctx, deploy.Request{Environment: p.Environment, Secrets: p.Secrets})
		if err != nil || st.Live == nil {
			return all, false
		}
		t := st.Info()
		all.Environment, all.Run, all.Artifact = t.Environment, t.Run, t.Artifact
		if s, isStack := m.on.(*stack); isStack {
			deployed, err := s.deployed(ctx)
			if err != nil {
				return all, false
			}
			all.Artifacts = events.JoinArtifacts(deployed.named())
		}
		all.Instances, all.Healthy, all.Restarts = all.Instances+t.Instances, all.Healthy+t.Healthy, max(all.Restarts, t.Restarts)
	}
	return all, len(f) > 0
}

// Targets tells what runs in the environments that this worker has deployed to.
func (d *Driver) Targets() []events.TargetInfo {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.seen
}

// outputPause is how often hosts are asked for what is printed.
const outputPause = time.Second

// Output gives what the instances of an environment have printed: the last of
// it, or what came after a cursor, for which it waits a while. ok is false where
// this worker does not know the environment.
func (d *Driver) Output(ctx context.Context, q events.ReadDeployed) (events.DeployedOutput, bool) {
	for _, p := range d.places() {
		if p.Environment != q.Environment {
			continue
		}
		f := d.fleet(p.Environment, config{Hosts: p.Hosts, Compose: p.Compose}, true)
		defer f.close()
		for until := time.Now().Add(time.Duration(q.Wait) * time.Millisecond); ; {
			out, ok := f.output(ctx, q)
			if !ok || len(out.Chunks) > 0 || time.Now().After(until) || !repeat.Pause(ctx, outputPause) {
				return out, ok
			}
		}
	}
	return events.DeployedOutput{}, false
}

// output asks each host once. The cursor has one for each of them.
func (f fleet) output(ctx context.Context, q events.ReadDeployed) (all events.DeployedOutput, ok bool) {
	after := map[string]string{}
	_ = json.Unmarshal([]byte(q.After), &after) // the first time there is none
	for _, m := range f {
		out, err := m.on.Output(ctx, deploy.Request{Environment: q.Environment}, after[m.name])
		if err != nil {
			return all, false
		}
		all.Chunks, after[m.name] = append(all.Chunks, out.Chunks...), out.Next
	}
	next, _ := json.Marshal(after) // texts always encode
	all.Next = string(next)
	return all, true
}
