package docker

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// hostGroup is the hosts of an environment, in deployment order.
type hostGroup []groupHost

// groupHost is one host of a hostGroup.
type groupHost struct {
	name       string // as written in the target
	deployer   hostDeployer
	disconnect func()
}

// hostDeployer deploys and inspects an environment on one host, through a supervisor
// or with Docker Compose.
type hostDeployer interface {
	deploy.Watcher
	deploy.Reader
	deploy.Runner
	Status(ctx context.Context, r deploy.Request) (local.State, error)
	Output(ctx context.Context, r deploy.Request, after string) (events.DeployedOutput, error)
}

func newGroupHost(s *dockerHost) groupHost {
	if s.config.Compose.mainFile() != "" {
		return groupHost{s.host, &composeStack{dockerHost: s}, s.close}
	}
	return groupHost{s.host, supervisorClient{&local.Remote{Site: func(deploy.Request) (host.Site, error) { return s, nil }}, s}, s.close}
}

// supervisorClient deploys through a host's supervisor. It replaces the URL in
// results with the one that is reachable from outside the supervisor's container.
type supervisorClient struct {
	*local.Remote
	site *dockerHost
}

func (p supervisorClient) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	result := p.withPublishedURL(p.Remote.Deploy(ctx, r, from, to))
	if r.Action == deploy.ActionRemove && result.Outcome == events.Succeeded {
		if err := p.site.pruneImages(ctx, p.site.engine, nil, 0); err != nil {
			to.Note("cannot remove old images from the Docker host: " + err.Error())
		}
	}
	return result
}

func (p supervisorClient) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	return p.withPublishedURL(p.Remote.Settle(ctx, r, to))
}

func (p supervisorClient) withPublishedURL(r events.Result) events.Result {
	if r.Outputs["url"] != nil {
		r.Outputs["url"] = p.site.publishedURL()
	}
	return r
}

func (f hostGroup) close() {
	for _, m := range f {
		m.disconnect()
	}
}

// deploy deploys r to each host in turn. If one fails, the earlier hosts are rolled
// back.
func (f hostGroup) deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	if result, ok := f.prefetchArtifact(ctx, r, from, to); !ok {
		return result
	}
	var done []events.Result
	before := make([]local.State, len(f))
	for i, m := range f {
		if r.Step > 0 && i < len(f)-1 { // save the host's state for a rollback, because a result does not include the previous canary weight
			var err error
			if before[i], err = m.deployer.Status(ctx, r); err != nil {
				why := driver.Untouched(ctx, driver.Unavailable(fmt.Errorf("cannot read the host's state: %w", err)))
				return driver.WithServed(f.rollBack(ctx, r, before[:i], done, why, from, to), i > 0 && takesTraffic(r))
			}
		}
		result := m.deployer.Deploy(ctx, r, from, f.hostReporter(m, to))
		if result.Outcome != events.Succeeded {
			served := driver.Served(result) || i > 0 && takesTraffic(r)
			return driver.WithServed(f.rollBack(ctx, r, before[:i], done, f.prefixHostName(m, result), from, to), served)
		}
		done = append(done, result)
	}
	return mergeResults(done)
}

// prefetchArtifact copies the artifact of a rollback or restart to every host before
// any host changes, because it may be gone from its source and remain on only some
// hosts.
func (f hostGroup) prefetchArtifact(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) (failure events.Result, ok bool) {
	if len(f) < 2 || r.Redeploy == "" || r.Undo != "" {
		return failure, true
	}
	for _, m := range f {
		p, isHost := m.deployer.(supervisorClient)
		if !isHost {
			continue
		}
		if err := p.site.connect(ctx); err != nil {
			return f.prefixHostName(m, driver.Untouched(ctx, err)), false
		}
		if err := p.site.Bring(ctx, r, from, f.hostReporter(m, to)); err != nil {
			return f.prefixHostName(m, driver.Untouched(ctx, driver.ArtifactUnavailable(r.Artifact, err))), false
		}
	}
	return failure, true
}

// takesTraffic reports whether the version that r deploys receives traffic once a
// host has completed r.
func takesTraffic(r deploy.Request) bool { return r.Step == 0 || r.Weight > 0 }

// rollBack rolls back r on the hosts that completed it, after another host failed
// with cause. If the failed host's state is unknown, it changes nothing and leaves
// the decision to an operator.
func (f hostGroup) rollBack(ctx context.Context, r deploy.Request, before []local.State, done []events.Result, cause events.Result, from workers.Artifacts, to deploy.Reporter) events.Result {
	if undone, _ := cause.Facts[deploy.FactUndone].(bool); !undone && len(done) > 0 {
		return cause
	}
	ctx = context.WithoutCancel(ctx)
	for i := len(done) - 1; i >= 0; i-- {
		m := f[i]
		to.Progress("rolling back on " + m.name)
		for _, step := range rollbackRequests(r, before[i], done[i]) {
			if result := m.deployer.Deploy(ctx, step, from, f.hostReporter(m, to)); result.Outcome != events.Succeeded {
				return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "undo_failed",
					Message: fmt.Sprintf("%s; the rollback on %s also failed: %s", cause.Error.Message, m.name, result.Error.Message)}}
			}
		}
	}
	return cause
}

// rollbackRequests returns the requests that restore a host's state from before r.
func rollbackRequests(r deploy.Request, before local.State, done events.Result) []deploy.Request {
	artifact, _ := done.Outputs["artifact"].(string)
	previous, _ := done.Outputs["previous"].(string)
	share, undo := r, r
	undo.Attempt += "-undo"
	undo.Undo, undo.Artifact, undo.Step, undo.Weight, undo.Action = artifact, previous, 0, 0, ""
	if b := before.Beside; b == nil || b.Artifact != artifact {
		return []deploy.Request{undo}
	}
	share.Attempt, share.Weight = r.Attempt+"-share", before.Beside.Weight
	if r.Weight < 100 {
		return []deploy.Request{share}
	}
	return []deploy.Request{undo, share}
}

// resolveAttempt queries each host for the outcome of an attempt and combines the
// results.
func (f hostGroup) resolveAttempt(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	var done []events.Result
	var failed []events.Result
	var where string
	for _, m := range f {
		result := m.deployer.Settle(ctx, r, f.hostReporter(m, to))
		if result.Outcome == events.Succeeded {
			done = append(done, result)
			continue
		}
		failed, where = append(failed, f.prefixHostName(m, result)), m.name
	}
	switch {
	case len(failed) == 0:
		return mergeResults(done)
	case len(done) == 0:
		unsure := slices.IndexFunc(failed, func(r events.Result) bool { return r.Facts[deploy.FactUndone] != true })
		return driver.WithServed(failed[max(0, unsure)], slices.ContainsFunc(failed, driver.Served))
	}
	if r.Job != nil {
		r, _ = r.Lost() // Lost cannot fail, because a host has already accepted these inputs
	}
	return driver.WithServed(events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "half_deployed",
		Message: fmt.Sprintf("deployed to %d of %d hosts, but not to %s; deploy again or roll back", len(done), len(f), where)}}, takesTraffic(r))
}

// mergeResults combines the results of all hosts, summing their numeric outputs.
func mergeResults(done []events.Result) events.Result {
	all := done[0]
	all.Outputs = maps.Clone(all.Outputs)
	for _, r := range done[1:] {
		for _, name := range []string{"instances", "durationMs", "requests", "errors"} {
			if a, ok := all.Outputs[name].(float64); ok {
				b, _ := r.Outputs[name].(float64)
				all.Outputs[name] = a + b
			}
		}
	}
	return all
}

// prefixHostName adds the host's name to a result's error if the group has several
// hosts.
func (f hostGroup) prefixHostName(m groupHost, r events.Result) events.Result {
	if len(f) > 1 && r.Error != nil {
		e := *r.Error
		e.Message = m.name + ": " + e.Message
		r.Error = &e
	}
	return r
}

func (f hostGroup) hostReporter(m groupHost, to deploy.Reporter) deploy.Reporter {
	if len(f) == 1 {
		return to
	}
	return driver.At(m.name, to)
}
