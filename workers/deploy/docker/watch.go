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

// trackedEnvironment records the hosts of an environment that this worker has
// deployed to. It is stored in Options.Dir so that it survives a worker restart.
type trackedEnvironment struct {
	Installation string            `json:"installation"`
	Environment  string            `json:"environment"`
	Hosts        []string          `json:"hosts"`
	Secrets      map[string]string `json:"secrets,omitempty"` // secret references, for a supervisor that restarts
	Compose      string            `json:"compose,omitempty"` // the Compose file, for a stack
}

func (d *Driver) trackingFile(environment string) string {
	return filepath.Join(d.opt.Dir, events.Token(environment)+".json")
}

// track records an environment's hosts, or forgets an environment that is now empty.
func (d *Driver) track(r deploy.Request, c config, result events.Result) error {
	if d.opt.Dir == "" || result.Outcome != events.Succeeded {
		return nil
	}
	if result.Outputs["artifact"] == "" {
		if err := os.Remove(d.trackingFile(r.Environment)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.Marshal(trackedEnvironment{d.engine.Info().Installation, r.Environment, c.hostNames(), r.Secrets, c.Compose})
	return errors.Join(err, os.MkdirAll(d.opt.Dir, 0o700), os.WriteFile(d.trackingFile(r.Environment), text, 0o600))
}

// trackedEnvironments returns the installation's environments that this worker has
// recorded.
func (d *Driver) trackedEnvironments() []trackedEnvironment {
	var list []trackedEnvironment
	for _, path := range files.Glob(d.opt.Dir, "*.json") {
		var p trackedEnvironment
		text, err := os.ReadFile(path)
		if err == nil && json.Unmarshal(text, &p) == nil && p.Installation == d.engine.Info().Installation {
			list = append(list, p)
		}
	}
	return list
}

const (
	watchInterval = 20 * time.Second
	statusTimeout = 15 * time.Second // for all hosts of an environment
)

// Guard periodically checks what is running, for Targets, until ctx is done.
func (d *Driver) Guard(ctx context.Context) {
	every := time.NewTicker(watchInterval)
	defer every.Stop()
	for {
		var seen []events.TargetInfo
		for _, p := range d.trackedEnvironments() {
			if t, ok := d.queryStatus(ctx, p); ok {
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

// queryStatus sums the status of an environment over its hosts.
func (d *Driver) queryStatus(ctx context.Context, p trackedEnvironment) (all events.TargetInfo, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	f := d.newHostGroup(p.Environment, config{Hosts: p.Hosts, Compose: p.Compose}, true)
	defer f.close()
	for _, m := range f {
		st, err := m.deployer.Status(ctx, deploy.Request{Environment: p.Environment, Secrets: p.Secrets})
		if err != nil || st.Live == nil {
			return all, false
		}
		t := st.Info()
		all.Environment, all.Run, all.Artifact = t.Environment, t.Run, t.Artifact
		if s, isStack := m.deployer.(*composeStack); isStack {
			deployed, err := s.liveServices(ctx)
			if err != nil {
				return all, false
			}
			all.Artifacts = events.JoinArtifacts(deployed.namedArtifacts())
		}
		all.Instances, all.Healthy, all.Restarts = all.Instances+t.Instances, all.Healthy+t.Healthy, max(all.Restarts, t.Restarts)
	}
	return all, len(f) > 0
}

// Targets returns what is running in the environments that this worker has deployed
// to.
func (d *Driver) Targets() []events.TargetInfo {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.seen
}

// outputPollInterval is how often hosts are polled for new logs.
const outputPollInterval = time.Second

// Output returns the logs of an environment's instances: the most recent ones, or
// those after a cursor, waiting up to q.Wait for them. It returns false if this
// worker does not know the environment.
func (d *Driver) Output(ctx context.Context, q events.ReadDeployed) (events.DeployedOutput, bool) {
	for _, p := range d.trackedEnvironments() {
		if p.Environment != q.Environment {
			continue
		}
		f := d.newHostGroup(p.Environment, config{Hosts: p.Hosts, Compose: p.Compose}, true)
		defer f.close()
		for until := time.Now().Add(time.Duration(q.Wait) * time.Millisecond); ; {
			out, ok := f.readOutput(ctx, q)
			if !ok || len(out.Chunks) > 0 || time.Now().After(until) || !repeat.Pause(ctx, outputPollInterval) {
				return out, ok
			}
		}
	}
	return events.DeployedOutput{}, false
}

// readOutput queries each host once. The cursor holds a position for each host.
func (f hostGroup) readOutput(ctx context.Context, q events.ReadDeployed) (all events.DeployedOutput, ok bool) {
	after := map[string]string{}
	_ = json.Unmarshal([]byte(q.After), &after) // the first request has no cursor
	for _, m := range f {
		out, err := m.deployer.Output(ctx, deploy.Request{Environment: q.Environment}, after[m.name])
		if err != nil {
			return all, false
		}
		all.Chunks, after[m.name] = append(all.Chunks, out.Chunks...), out.Next
	}
	next, _ := json.Marshal(after) // strings always encode
	all.Next = string(next)
	return all, true
}
