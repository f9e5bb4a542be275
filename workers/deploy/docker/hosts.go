package docker

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// fleet are the hosts of an environment, in the order of their turns.
type fleet []member

// member is one of them.
type member struct {
	name string // as the target has it
	on   supervisor
	end  func()
}

// supervisor is that of an environment on one host, as a *local.Remote reaches it.
type supervisor interface {
	deploy.Watcher
	deploy.Reader
	Status(ctx context.Context, r deploy.Request) (local.State, error)
	Output(ctx context.Context, r deploy.Request, after string) (events.DeployedOutput, error)
}

func newMember(s *site) member {
	if s.config.Compose != "" {
		return member{s.host, &stack{s}, s.close}
	}
	return member{s.host, published{&local.Remote{Site: func(deploy.Request) (host.Site, error) { return s, nil }}, s}, s.close}
}

// published is a host whose results say where the environment answers, as it is
// seen from outside of the supervisor's container.
type published struct {
	*local.Remote
	site *site
}

func (p published) Deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	result := p.addressed(p.Remote.Deploy(ctx, r, from, to))
	if r.Action == deploy.ActionRemove && result.Outcome == events.Succeeded {
		if err := p.site.forget(ctx, p.site.engine, nil, 0); err != nil {
			to.Note("images stay on the Docker host: " + err.Error())
		}
	}
	return result
}

func (p published) Settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	return p.addressed(p.Remote.Settle(ctx, r, to))
}

func (p published) addressed(r events.Result) events.Result {
	if r.Outputs["url"] != nil {
		r.Outputs["url"] = p.site.url()
	}
	return r
}

func (f fleet) close() {
	for _, m := range f {
		m.end()
	}
}

// deploy takes r to each host in turn. When one fails, those before it go back to
// what they had.
func (f fleet) deploy(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) events.Result {
	if result, ok := f.prefetch(ctx, r, from, to); !ok {
		return result
	}
	var done []events.Result
	before := make([]local.State, len(f))
	for i, m := range f {
		if r.Step > 0 && i < len(f)-1 { // its result does not say which weight there was
			var err error
			if before[i], err = m.on.Status(ctx, r); err != nil {
				why := driver.Untouched(ctx, driver.Unavailable(fmt.Errorf("its state is unknown: %w", err)))
				return driver.WithServed(f.back(ctx, r, before[:i], done, why, from, to), i > 0 && takesTraffic(r))
			}
		}
		result := m.on.Deploy(ctx, r, from, f.reporter(m, to))
		if result.Outcome != events.Succeeded {
			served := driver.Served(result) || i > 0 && takesTraffic(r)
			return driver.WithServed(f.back(ctx, r, before[:i], done, f.named(m, result), from, to), served)
		}
		done = append(done, result)
	}
	return merge(done)
}

// prefetch copies the artifact of a rollback or restart to every host before any of
// them changes. It may be gone from its source and remain on only some hosts.
func (f fleet) prefetch(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) (failure events.Result, ok bool) {
	if len(f) < 2 || r.Redeploy == "" || r.Undo != "" {
		return failure, true
	}
	for _, m := range f {
		p, isHost := m.on.(published)
		if !isHost {
			continue
		}
		if err := p.site.connect(ctx); err != nil {
			return f.named(m, driver.Untouched(ctx, err)), false
		}
		if err := p.site.Bring(ctx, r, from, f.reporter(m, to)); err != nil {
			return f.named(m, driver.Untouched(ctx, driver.ArtifactUnavailable(r.Artifact, err))), false
		}
	}
	return failure, true
}

// takesTraffic reports whether a host that has completed r sends traffic to it.
func takesTraffic(r deploy.Request) bool { return r.Step == 0 || r.Weight > 0 }

// back takes r back on the hosts that have it, because of what happened on
// another one. If nobody knows what is there, everything stays for a person.
func (f fleet) back(ctx context.Context, r deploy.Request, before []local.State, done []events.Result, why events.Result, from workers.Artifacts, to deploy.Reporter) events.Result {
	if undone, _ := why.Facts[deploy.FactUndone].(bool); !undone && len(done) > 0 {
		return why
	}
	ctx = context.WithoutCancel(ctx)
	for i := len(done) - 1; i >= 0; i-- {
		m := f[i]
		to.Progress("going back on " + m.name)
		for _, step := range reverse(r, before[i], done[i]) {
			if result := m.on.Deploy(ctx, step, from, f.reporter(m, to)); result.Outcome != events.Succeeded {
				return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "undo_failed",
					Message: fmt.Sprintf("%s; going back on %s failed too: %s", why.Error.Message, m.name, result.Error.Message)}}
			}
		}
	}
	return why
}

// reverse gives the requests that bring back what a host had before r.
func reverse(r deploy.Request, before local.State, done events.Result) []deploy.Request {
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

// settle asks each host what became of an attempt.
func (f fleet) settle(ctx context.Context, r deploy.Request, to deploy.Reporter) events.Result {
	var done []events.Result
	var failed []events.Result
	var where string
	for _, m := range f {
		result := m.on.Settle(ctx, r, f.reporter(m, to))
		if result.Outcome == events.Succeeded {
			done = append(done, result)
			continue
		}
		failed, where = append(failed, f.named(m, result)), m.name
	}
	switch {
	case len(failed) == 0:
		return merge(done)
	case len(done) == 0:
		unsure := slices.IndexFunc(failed, func(r events.Result) bool { return r.Facts[deploy.FactUndone] != true })
		return driver.WithServed(failed[max(0, unsure)], slices.ContainsFunc(failed, driver.Served))
	}
	if r.Job != nil {
		r, _ = r.Lost() // a host has accepted these inputs
	}
	return driver.WithServed(events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "half_deployed",
		Message: fmt.Sprintf("%d of %d hosts have it, and %s does not; deploy it again, or roll it back", len(done), len(f), where)}}, takesTraffic(r))
}

// watch adds up what the routers have seen. Times are those of the slowest host.
func (f fleet) watch(ctx context.Context, r deploy.Request, window time.Duration) (deploy.Seen, error) {
	var all deploy.Seen
	for _, m := range f {
		seen, err := m.on.Watch(ctx, r, window)
		if err != nil {
			return all, err
		}
		all.Window = max(all.Window, seen.Window)
		all.New, all.Old = sum(all.New, seen.New), sum(all.Old, seen.Old)
	}
	return all, nil
}

func sum(a, b deploy.Traffic) deploy.Traffic {
	return deploy.Traffic{Requests: a.Requests + b.Requests, Errors: a.Errors + b.Errors,
		P50: max(a.P50, b.P50), P95: max(a.P95, b.P95), P99: max(a.P99, b.P99)}
}

// merge makes one result of those of all hosts: what can be counted is added up.
func merge(done []events.Result) events.Result {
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

// named says on which host something failed, if there are several.
func (f fleet) named(m member, r events.Result) events.Result {
	if len(f) > 1 && r.Error != nil {
		e := *r.Error
		e.Message = m.name + ": " + e.Message
		r.Error = &e
	}
	return r
}

func (f fleet) reporter(m member, to deploy.Reporter) deploy.Reporter {
	if len(f) == 1 {
		return to
	}
	return driver.At(m.name, to)
}
