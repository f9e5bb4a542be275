package local

import (
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// An instance that exits is restarted with exponential backoff.
const (
	restartDelay    = 200 * time.Millisecond
	maxRestartDelay = 10 * time.Second
	stableUptime    = time.Minute // an instance that ran this long did not fail at startup
)

// An unhealthy instance is restarted after a number of failed checks, which doubles with
// each restart that does not help.
//
// If no instance passes, the cause is probably a dependency. All of them then stay in
// the router, where they may still serve some requests, and only the first is restarted.
// If that helps, the others follow.
const (
	restartFailures       = 6  // while another instance passes
	outageRestartFailures = 12 // while none passes
	maxRestartFailures    = 120
	stablePasses          = 12 // consecutive passes that reset the backoff
)

// instanceHealth is the result of an instance's recent health checks.
type instanceHealth struct {
	unhealthy        bool
	passes, failures int // consecutive
	isolatedFailures int // those of failures during which another instance passed
	restarts         int // for being unhealthy, since it was last stable
}

// record adds the result of a check. peerPasses means that another instance is passing.
func (h *instanceHealth) record(passed, peerPasses bool) {
	if passed {
		*h = instanceHealth{passes: h.passes + 1, restarts: h.restarts}
		if h.passes >= stablePasses {
			h.restarts = 0
		}
		return
	}
	h.passes = 0
	h.failures++
	h.unhealthy = h.unhealthy || h.failures >= healthFailures
	if peerPasses {
		h.isolatedFailures++
	}
}

// needsRestart reports whether the instance has failed enough checks to be restarted.
func (h *instanceHealth) needsRestart(peerPasses, isFirst bool) bool {
	limit := func(base int) int { return min(base<<min(h.restarts, 8), maxRestartFailures) }
	if peerPasses {
		return h.isolatedFailures >= limit(restartFailures)
	}
	return isFirst && h.failures >= limit(outageRestartFailures)
}

// isRunning, isHealthy and isPassing are increasingly strict. The caller holds group.mu.

func (in *instance) isRunning() bool { return !in.restarting && !hasExited(in.process) }
func (in *instance) isHealthy() bool { return in.isRunning() && !in.health.unhealthy }
func (in *instance) isPassing() bool { return in.isHealthy() && in.health.failures == 0 }

// attach puts the instances into the router, which sends them traffic by the weight of
// the group.
func (g *group) attach() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.serving = true
	g.updateRouterLocked()
}

// updateRouterLocked decides which instances get traffic. An unhealthy instance leaves
// the router when another one is passing, and returns when none is healthy. In between
// it stays as it is, so that a single failed check elsewhere does not move traffic.
func (g *group) updateRouterLocked() {
	if !g.serving {
		return
	}
	anyPassing := g.hasFallback || slices.ContainsFunc(g.instances, (*instance).isPassing)
	anyHealthy := slices.ContainsFunc(g.instances, (*instance).isHealthy)
	var leaving []*backend
	for _, in := range g.instances {
		was := in.routed
		in.routed = in.isHealthy() || in.isRunning() && !anyPassing && (was || !anyHealthy)
		switch {
		case in.routed == was:
		case was:
			leaving = append(leaving, in.backend)
		case in.backend == nil:
			in.backend = g.s.router.add(g.id, in.process.Address(), g.release.Artifact)
		default:
			g.s.router.setUp(in.backend, true)
		}
	}
	for _, b := range leaving { // last, so that no request finds the group empty
		g.s.router.setUp(b, false)
	}
}

// isRouted reports whether any instance of g is in the router.
func (g *group) isRouted() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(g.instances, func(in *instance) bool { return in.routed })
}

// canFallBack reports whether g is the canary and the live release can take its traffic.
func (s *supervisor) canFallBack(g *group) bool {
	s.mu.Lock()
	live, isCanary := s.live, s.canary == g
	s.mu.Unlock()
	if !isCanary || live == nil || s.router.weight(live.id) == 0 {
		return false
	}
	live.mu.Lock()
	defer live.mu.Unlock()
	return slices.ContainsFunc(live.instances, (*instance).isPassing)
}

// supervise keeps the instances running and healthy until they are removed.
func (g *group) supervise() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.supervised {
		g.supervised = true
		g.superviseLocked()
	}
}

func (g *group) superviseLocked() {
	for _, in := range g.instances {
		if !in.supervised {
			in.supervised = true
			in.monitor.Go(func() { g.superviseInstance(in) })
		}
	}
}

// superviseInstance restarts the process of in whenever it exits or stays unhealthy.
func (g *group) superviseInstance(in *instance) {
	p, pause := g.processOf(in), restartDelay
	for {
		var unhealthy error
		g.health.watch(in.ctx, p, func(err error) bool {
			if g.recordCheck(in, err) {
				unhealthy = err
			}
			return unhealthy == nil
		})
		if in.ctx.Err() != nil {
			return
		}
		if time.Since(p.Started()) > stableUptime {
			pause = restartDelay
		}
		g.stopForRestart(in, p, unhealthy)
		g.s.log.Warn("instance exited or is unhealthy; restarting it", "group", g.id, "instance", p.String(), "exit", p.Exit(), "pause", pause)
		for p = nil; p == nil; pause = min(2*pause, maxRestartDelay) {
			if !repeat.Pause(in.ctx, pause) {
				return
			}
			p = g.restart(in)
		}
	}
}

// recordCheck applies the result of a periodic check, and reports whether the instance
// needs a restart.
func (g *group) recordCheck(in *instance, err error) (restart bool) {
	hasFallback := g.s.canFallBack(g)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hasFallback = hasFallback
	peerPasses := hasFallback || slices.ContainsFunc(g.instances, func(other *instance) bool { return other != in && other.isPassing() })
	wasUnhealthy := in.health.unhealthy
	in.health.record(err == nil, peerPasses)
	g.updateRouterLocked()
	switch {
	case in.health.unhealthy && !wasUnhealthy:
		g.s.log.Warn("instance is unhealthy", "group", g.id, "instance", in.process.String(), "error", g.s.secrets.redactText(err.Error()))
	case wasUnhealthy && !in.health.unhealthy:
		g.s.log.Info("instance is healthy again", "group", g.id, "instance", in.process.String())
	}
	return in.health.needsRestart(peerPasses, slices.Index(g.instances, in) == 0)
}

// stopForRestart takes p out of the router, lets its requests finish, and stops it.
// unhealthy is its last failed check, or nil if it exited.
func (g *group) stopForRestart(in *instance, p host.Instance, unhealthy error) {
	var drain time.Duration
	g.mu.Lock()
	in.restarting, in.previous, in.previousErr = true, p, unhealthy
	in.health = instanceHealth{unhealthy: unhealthy != nil, restarts: in.health.restarts}
	if unhealthy != nil {
		in.health.restarts++
		drain = time.Duration(g.release.Settings.Drain)
	}
	g.updateRouterLocked()
	b := in.backend
	in.backend, in.routed = nil, false
	g.mu.Unlock()
	if b != nil {
		g.s.router.retire(in.ctx, b, drain)
	}
	p.Stop()
}

// restart starts the next process of in, and waits up to the health timeout for it to
// become healthy. It returns nil if the process cannot be started.
func (g *group) restart(in *instance) host.Instance {
	p, err := g.s.startInstance(in.ctx, g.release, g.id)
	if err != nil {
		g.s.log.Error("cannot start instance", "group", g.id, "error", err)
		g.s.pruneFiles()
		return nil
	}
	g.mu.Lock()
	in.restarts++
	if in.failing++; time.Since(in.process.Started()) > stableUptime {
		in.failing = 1
	}
	// During an outage it cannot become healthy, so its traffic must not wait for that.
	in.process, in.restarting = p, !in.health.unhealthy
	g.updateRouterLocked()
	g.mu.Unlock()
	g.s.pruneFiles() // remove the logs of earlier processes
	err = g.health.await(in.ctx, p)
	g.mu.Lock()
	defer g.mu.Unlock()
	if !hasExited(p) && in.ctx.Err() == nil {
		in.restarting, in.health.unhealthy = false, err != nil
		g.updateRouterLocked()
	}
	return p
}
