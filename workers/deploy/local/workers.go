package local

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// Each entry of Settings.Workers is a group that belongs to the release's group and is
// never attached to the router. Weights cannot limit how many jobs a worker takes, so
// workers start only when their release has all traffic.

// workerRelease returns the release that a worker of r runs. It has its own attempt, by
// which the next supervisor finds its instances.
func workerRelease(r deploy.Release, name string) deploy.Release {
	w, set := r.Settings.Workers[name], r.Settings
	r.Attempt += "/" + name
	r.Settings = deploy.Settings{Instances: cmp.Or(w.Instances, 1), Args: w.Args, Env: set.Env,
		HealthCommand: w.HealthCommand, HealthInterval: set.HealthInterval, HealthTimeout: set.HealthTimeout}
	return r
}

// startWorkers starts the group's workers and waits until they are healthy, unless they
// have been started. On error, those that started stay in the group.
func (g *group) startWorkers(ctx context.Context, to deploy.Reporter) error {
	if len(g.withWorkers()) > 1 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(g.release.Settings.Workers)) {
		r := workerRelease(g.release, name)
		var adopted []host.Instance
		if g.s.isRestoring() {
			adopted = g.s.adopted[r.Attempt]
		}
		w, err := g.s.startGroup(ctx, g.id+"-"+deploy.Group(name), r, healthCheck{Settings: r.Settings}, r.Settings.Instances, adopted...)
		if err != nil {
			return err
		}
		w.worker = name
		g.mu.Lock()
		g.workers = append(g.workers, w)
		g.mu.Unlock()
	}
	for _, w := range g.withWorkers()[1:] {
		if err := w.waitHealthy(ctx, to); err != nil {
			return err
		}
	}
	return nil
}

// withWorkers returns g, followed by its workers.
func (g *group) withWorkers() []*group {
	g.mu.Lock()
	defer g.mu.Unlock()
	return append([]*group{g}, g.workers...)
}

func (g *group) stopWorkers() {
	g.mu.Lock()
	gone := g.workers
	g.workers = nil
	g.mu.Unlock()
	var all sync.WaitGroup
	for _, w := range gone {
		all.Go(w.stop)
	}
	all.Wait()
}

// stopCanaryWorkers stops the workers that a failed last step of a canary started.
func (s *supervisor) stopCanaryWorkers() {
	s.mu.Lock()
	canary := s.canary
	s.mu.Unlock()
	if canary != nil {
		canary.stopWorkers()
	}
}
