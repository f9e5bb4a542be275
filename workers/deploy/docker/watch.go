package docker

import (
	"context"
	"encoding/json"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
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

// newDriftWatcher returns the watcher for the installation's tracked environments.
func (d *Driver) newDriftWatcher() *driver.DriftWatcher[trackedEnvironment] {
	return &driver.DriftWatcher[trackedEnvironment]{
		Dir:          func() string { return d.opt.Dir },
		Include:      func(e trackedEnvironment) bool { return e.Installation == d.engine.Info().Installation },
		Query:        d.queryStatus,
		ScanInterval: 20 * time.Second,
		QueryTimeout: 15 * time.Second, // the limit covers all hosts of an environment together
	}
}

// track records an environment's hosts, or forgets an environment that is now empty.
func (d *Driver) track(r deploy.Request, c config, result events.Result) error {
	if d.opt.Dir == "" || result.Outcome != events.Succeeded {
		return nil
	}
	if result.Outputs["artifact"] == "" {
		return d.drift.Forget(r.Environment)
	}
	return d.drift.Track(r.Environment, trackedEnvironment{d.engine.Info().Installation, r.Environment, c.hostNames(), r.Secrets, c.Compose.mainFile()})
}

// Guard periodically checks what is running in each tracked environment, until ctx
// is done. Targets returns the results.
func (d *Driver) Guard(ctx context.Context) { d.drift.Run(ctx) }

// queryStatus sums the status of an environment over its hosts.
func (d *Driver) queryStatus(ctx context.Context, p trackedEnvironment) (all events.TargetInfo, ok bool) {
	f := d.newHostGroup(p.Environment, config{Hosts: p.Hosts, Compose: singleComposeFile(p.Compose)}, true)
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
func (d *Driver) Targets() []events.TargetInfo { return d.drift.Targets() }

// outputPollInterval is how often hosts are polled for new logs.
const outputPollInterval = time.Second

// Output returns the logs of an environment's instances: the most recent ones, or
// those after a cursor, waiting up to q.Wait for them. It returns false if this
// worker does not know the environment.
func (d *Driver) Output(ctx context.Context, q events.ReadDeployed) (events.DeployedOutput, bool) {
	for _, p := range d.drift.Environments() {
		if p.Environment != q.Environment {
			continue
		}
		f := d.newHostGroup(p.Environment, config{Hosts: p.Hosts, Compose: singleComposeFile(p.Compose)}, true)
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
	next, _ := json.Marshal(after) // encoding strings cannot fail
	all.Next = string(next)
	return all, true
}
