package local

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// group is the instances of one release.
//
// A new group's instances are started but not yet in the router. attach adds them to
// it. After supervise, each instance has a goroutine that checks its health and
// restarts it, until it is removed.
type group struct {
	id      deploy.Group
	release deploy.Release
	health  healthCheck
	worker  string // its name in Settings.Workers, if these are background workers
	s       *supervisor

	mu          sync.Mutex
	instances   []*instance
	workers     []*group // see workers.go
	serving     bool     // attached to the router
	supervised  bool
	noPort      bool // no instance listened on its port at the end of the bake time
	hasFallback bool // it is the canary, and the live release can take its traffic
}

// instance is a slot in a group, which outlives restarts. Its mutable fields are
// guarded by group.mu.
type instance struct {
	process     host.Instance
	previous    host.Instance // the last process that exited or was stopped as unhealthy, if any
	previousErr error         // the failed check for which previous was stopped; nil if it exited
	backend     *backend      // nil until the process first gets traffic
	routed      bool          // backend gets new requests
	restarting  bool          // the process is stopping, or is not yet healthy after a restart
	health      instanceHealth
	restarts    int
	failing     int // consecutive restarts after running for less than stableUptime
	supervised  bool

	ctx     context.Context // canceled when the instance is removed
	cancel  context.CancelFunc
	monitor sync.WaitGroup
}

// maxStartAttempts limits the starts of an instance whose port another process took.
const maxStartAttempts = 3

// startInstance starts an instance of a release.
func (s *supervisor) startInstance(ctx context.Context, r deploy.Release, of deploy.Group) (host.Instance, error) {
	name := fmt.Sprintf("%s-%s-%d", time.Now().UTC().Format("20060102T150405.000"), of, instanceCounter.Add(1))
	file, err := openOutput(s.logPath(name))
	if err != nil {
		return nil, err
	}
	file.artifact, file.attempt = r.Artifact, r.Attempt
	s.outputs.add(file)
	r, out, err := s.injectSecrets(ctx, r, name, file)
	if err != nil {
		fmt.Fprintln(out, "failed to start:", err)
		out.Close()
		if s.isRestoring() {
			return unstartedInstance{name, time.Now(), err}, nil
		}
		return nil, err
	}
	p, err := s.host.Start(ctx, r, name, out)
	if err != nil {
		out.Close()
	}
	return p, err
}

var instanceCounter atomic.Int64 // numbers instances

func (s *supervisor) logPath(instance string) string {
	return filepath.Join(s.dir, logsDir, instance+".log")
}

// startGroup starts n instances of a release, or none on error. The instances in
// running count toward n.
func (s *supervisor) startGroup(ctx context.Context, id deploy.Group, r deploy.Release, health healthCheck, n int, running ...host.Instance) (*group, error) {
	g := &group{id: id, release: r, health: health, s: s}
	for _, p := range running {
		g.instances = append(g.instances, newInstance(p))
	}
	more, err := g.start(ctx, n-len(running))
	if err != nil {
		g.stop()
		return nil, err
	}
	g.instances = append(g.instances, more...)
	return g, nil
}

func newInstance(p host.Instance) *instance {
	in := &instance{process: p}
	in.ctx, in.cancel = context.WithCancel(context.Background())
	return in
}

// start starts n more instances, or none on error. The caller adds them to the group.
func (g *group) start(ctx context.Context, n int) ([]*instance, error) {
	var more []*instance
	for range n {
		p, err := g.s.startInstance(ctx, g.release, g.id)
		if err != nil {
			g.stopInstances(ctx, more, 0)
			return nil, err
		}
		more = append(more, newInstance(p))
	}
	return more, nil
}

// scale resizes the group to n instances. New ones are healthy before they get traffic,
// and removed ones finish their requests.
func (g *group) scale(ctx context.Context, n int, to deploy.Reporter) error {
	g.mu.Lock()
	had := len(g.instances)
	gone := slices.Clone(g.instances[min(n, had):])
	g.instances = g.instances[:min(n, had)]
	g.updateRouterLocked()
	g.mu.Unlock()
	g.stopInstances(ctx, gone, time.Duration(g.release.Settings.Drain))
	if n <= had {
		return nil
	}
	more, err := g.start(ctx, n-had)
	if err != nil {
		return err
	}
	if err := g.waitAllHealthy(ctx, more, to); err != nil {
		g.stopInstances(ctx, more, 0)
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.instances = append(g.instances, more...)
	g.updateRouterLocked()
	if g.supervised {
		g.superviseLocked()
	}
	return nil
}

// stopInstances stops instances that were removed from the group. Their requests have
// up to drain to finish.
func (g *group) stopInstances(ctx context.Context, gone []*instance, drain time.Duration) {
	var all sync.WaitGroup
	for _, in := range gone {
		all.Go(func() {
			in.cancel()
			in.monitor.Wait()
			g.mu.Lock()
			b := in.backend
			in.backend = nil
			g.mu.Unlock()
			if b != nil {
				g.s.router.retire(ctx, b, drain)
			}
			g.processOf(in).Stop()
		})
	}
	all.Wait()
}

// waitHealthy waits until every instance is healthy.
func (g *group) waitHealthy(ctx context.Context, to deploy.Reporter) error {
	g.mu.Lock()
	list := slices.Clone(g.instances)
	g.mu.Unlock()
	return g.waitAllHealthy(ctx, list, to)
}

func (g *group) waitAllHealthy(ctx context.Context, list []*instance, to deploy.Reporter) error {
	ctx, cancel := context.WithCancelCause(ctx) // the first failure cancels the other waits
	defer cancel(nil)
	var wg sync.WaitGroup
	errs := make([]error, len(list))
	for i, in := range list {
		wg.Go(func() {
			if errs[i] = g.waitInstanceHealthy(ctx, in, to); errs[i] != nil {
				cancel(errOtherInstance)
			}
		})
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil && !errors.Is(err, errOtherInstance) {
			return g.failure(g.processOf(list[i]), "never_healthy", "did not become healthy: "+err.Error())
		}
	}
	return errors.Join(errs...)
}

var errOtherInstance = errors.New("another instance is not healthy")

func (g *group) waitInstanceHealthy(ctx context.Context, in *instance, to deploy.Reporter) error {
	for try := 1; ; try++ {
		g.mu.Lock()
		p, serving := in.process, in.backend != nil
		g.mu.Unlock()
		err := g.health.await(ctx, p)
		g.mu.Lock()
		if !in.supervised { // a restored release is supervised even if this check fails
			in.health.unhealthy = err != nil
		}
		g.mu.Unlock()
		if err == nil {
			to.Note(fmt.Sprintf("%s %s healthy after %s", g.id, p, render.Duration(time.Since(p.Started()))))
			return nil
		}
		if ctx.Err() != nil || serving || try == maxStartAttempts || !p.Unlucky() {
			return err
		}
		to.Note(fmt.Sprintf("%s %s: another process took its port; restarting", g.id, p))
		next, err := g.s.startInstance(ctx, g.release, g.id)
		if err != nil {
			return err
		}
		g.mu.Lock()
		in.process = next
		g.mu.Unlock()
	}
}

func (g *group) processOf(in *instance) host.Instance {
	g.mu.Lock()
	defer g.mu.Unlock()
	return in.process
}

// running returns the process or container of each instance, in order.
func (g *group) running() []host.Instance {
	g.mu.Lock()
	defer g.mu.Unlock()
	list := make([]host.Instance, len(g.instances))
	for i, in := range g.instances {
		list[i] = in.process
	}
	return list
}

// failure returns a Failure with what was observed of an instance and its last output.
func (g *group) failure(p host.Instance, code, seen string) error {
	printed := tail(g.s.logPath(p.Name()), 8<<10)
	message := fmt.Sprintf("an instance of %s (%s) %s", g.release.Artifact, p, seen)
	if g.worker != "" {
		message = fmt.Sprintf("worker %q of %s (%s) %s", g.worker, g.release.Artifact, p, seen)
	}
	if last := lastLines(printed, 5); last != "" {
		message += "; last output: " + last
	}
	return &deploy.Failure{Code: code, Message: message, Output: printed}
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	last := strings.Join(lines[max(0, len(lines)-n):], " | ")
	if len(last) > 500 {
		last = "…" + strings.ToValidUTF8(last[len(last)-500:], "")
	}
	return last
}

// stop stops and removes all instances and workers. It is safe to call twice.
func (g *group) stop() {
	g.mu.Lock()
	gone := g.instances
	g.instances = nil
	g.mu.Unlock()
	var workers sync.WaitGroup
	workers.Go(g.stopWorkers)
	g.stopInstances(context.Background(), gone, 0)
	workers.Wait()
}
