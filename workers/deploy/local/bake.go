package local

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// errorRateInterval is how often the error rate is evaluated during the bake time.
const errorRateInterval = 250 * time.Millisecond

// Verify implements deploy.Target.
func (t *target) Verify(ctx context.Context, id deploy.Group) error {
	g, err := t.s.group(id)
	if err != nil {
		return err
	}
	if err := g.earlierFailure(); err != nil { // a canary may have failed since its last step
		return err
	}
	served := t.s.router.tallyFromNow(id)
	if hasHealthPath(g.release.Settings) { // other programs may not speak HTTP
		for range g.release.Settings.Instances {
			if err := t.s.router.check(ctx, t.routerPort, id, g.release); err != nil {
				return &deploy.Failure{Code: "verify_failed", Message: "the new version is healthy but did not respond through the router: " + err.Error(), Retryable: true}
			}
		}
	}
	if !t.isPartial {
		if err := g.startWorkers(ctx, t.to); err != nil {
			return err
		}
	}
	if err := t.bake(ctx, g, served); err != nil {
		return err
	}
	for _, part := range g.withWorkers() {
		if err := part.waitHealthy(ctx, t.to); err != nil {
			return err
		}
	}
	seen := served()
	if err := t.checkErrorRate(g, seen, finalMargin); err != nil {
		return err
	}
	if seen.errors > 0 {
		t.to.Note(fmt.Sprintf("warning: the new version failed %s during the bake time", seen))
	}
	g.detectPort(ctx)
	return nil
}

// bake waits out the bake time of g while it serves traffic. It fails early if an
// instance exits or becomes unhealthy, or if far too many requests fail.
func (t *target) bake(ctx context.Context, g *group, served func() tally) error {
	baked, cancel := context.WithTimeout(ctx, time.Duration(g.release.Settings.Bake))
	defer cancel()
	failed := make(chan error)
	for _, part := range g.withWorkers() {
		for _, p := range part.running() {
			go func() {
				if err := t.watchBakingInstance(baked, part, p); err != nil {
					select {
					case failed <- err:
					case <-baked.Done():
					}
				}
			}()
		}
	}
	tick := time.NewTicker(errorRateInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-failed:
			return err
		case <-tick.C:
			if err := t.checkErrorRate(g, served(), earlyMargin); err != nil {
				return err
			}
		case <-baked.Done():
			return context.Cause(ctx)
		}
	}
}

// watchBakingInstance returns a failure if p exits or becomes unhealthy before ctx is
// done. In a rollback, only the check at the end of the bake time counts.
func (t *target) watchBakingInstance(ctx context.Context, g *group, p host.Instance) error {
	var failures int
	var unhealthy error
	g.health.watch(ctx, p, func(err error) bool {
		if failures++; err == nil {
			failures = 0
		}
		if failures >= healthFailures && !t.isRollback {
			unhealthy = err
		}
		return unhealthy == nil
	})
	if unhealthy == nil && !hasExited(p) {
		return nil
	}
	return g.servingFailure(p, unhealthy)
}

// checkErrorRate returns a failure if g fails clearly more requests than the old
// version did. A rollback is exempt, because an outage elsewhere must not block it. So
// are the early steps of a canary, which its analysis judges.
func (t *target) checkErrorRate(g *group, seen tally, margin int64) error {
	if t.isRollback || t.isPartial || t.baseline == nil {
		return nil
	}
	err := t.baseline.check(seen, margin)
	if f, ok := errors.AsType[*deploy.Failure](err); ok {
		running := g.running()
		for _, p := range running {
			if hasExited(p) { // the more useful explanation
				return g.servingFailure(p, nil)
			}
		}
		f.Output = tail(g.s.logPath(running[0].Name()), 8<<10)
	}
	return err
}

// earlierFailure returns a failure if an instance had to be restarted since the group
// started.
func (g *group) earlierFailure() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, in := range g.instances {
		switch {
		case in.previousErr != nil:
			return g.servingFailure(in.previous, in.previousErr)
		case in.previous != nil:
			return g.failure(in.previous, "crashed", "exited while serving traffic: "+in.previous.Exit())
		}
	}
	return nil
}

// servingFailure returns the failure of an instance that has just exited, or that
// failed a health check with unhealthy if that is not nil.
func (g *group) servingFailure(p host.Instance, unhealthy error) error {
	if unhealthy != nil {
		return g.failure(p, "unhealthy", "became unhealthy while serving traffic: "+unhealthy.Error())
	}
	return g.failure(p, "crashed", fmt.Sprintf("exited after %s while serving traffic: %s", render.Duration(time.Since(p.Started())), p.Exit()))
}
