package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// config is the "local" part of an environment's target.
type config struct {
	Port        int         `json:"port"`                 // of the router; 0 picks a free port at the first deployment and keeps it
	StopTimeout deploy.Span `json:"stopTimeout,omitzero"` // between SIGTERM and SIGKILL
	deploy.Settings
}

// parseRequest returns the release and the configuration that r asks for, or all
// validation errors.
func parseRequest(r deploy.Request) (deploy.Release, config, error) {
	var c config
	if err := deploy.Decode(r.Target, &c); err != nil {
		return deploy.Release{}, c, fmt.Errorf("environment %q: target.local: %w", r.Environment, err)
	}
	set, err := c.Settings.Over(r.With).Complete()
	if c.Port < 0 || c.Port > 65535 {
		err = errors.Join(err, fmt.Errorf("port: %d is not between 0 and 65535", c.Port))
	}
	if c.StopTimeout < 0 {
		err = errors.Join(err, errors.New("stopTimeout must not be negative"))
	}
	if err != nil {
		return deploy.Release{}, c, fmt.Errorf("environment %q: %w", r.Environment, err)
	}
	if c.StopTimeout > 0 {
		r.Options = map[string]any{"stopTimeout": c.StopTimeout.String()}
	}
	return deploy.Release{Artifact: r.Artifact, Run: r.Run, Attempt: r.Attempt, Settings: set, Environ: r.Environ(), Secrets: r.Secrets, Options: r.Options}, c, nil
}

// target implements deploy.Splitter on a supervisor's environment, for one rollout.
type target struct {
	s          *supervisor
	to         deploy.Reporter
	attempt    string // of this rollout
	port       int    // the configured port; 0 keeps the current one
	routerPort int    // the port that the router listens on for this rollout

	isRollback bool      // it restores an earlier version
	isPartial  bool      // it is a canary step before the last one
	portReason string    // for the healthCheck of the new release
	baseline   *baseline // nil until the rollout first changes the weights
}

var _ deploy.Splitter = (*target)(nil)

// Current implements deploy.Target.
func (t *target) Current(context.Context) (deploy.Running, bool, error) {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	if t.s.live == nil {
		return deploy.Running{}, false, nil
	}
	return deploy.Running{Group: t.s.live.id, Release: t.s.live.currentRelease()}, true, nil
}

// Prepare implements deploy.Target.
func (t *target) Prepare(ctx context.Context, r deploy.Release) error {
	if err := t.s.host.Verify(ctx, r); err != nil {
		return &deploy.Failure{Code: "artifact_unavailable", Message: err.Error(), Retryable: true}
	}
	port := t.port
	if port == 0 {
		port = t.s.port()
	}
	routerPort, err := t.s.router.open(port)
	if err != nil {
		return &deploy.Failure{Code: "port_unavailable", Message: err.Error() + portOwnerHint(t.s.dir, port), Retryable: true}
	}
	t.routerPort = routerPort
	return nil
}

// portOwnerHint names the other environment on this host that uses a port, if any. That
// happens when an environment is renamed.
func portOwnerHint(dir string, port int) string {
	for _, other := range Dirs(filepath.Dir(dir)) {
		if st, err := loadState(other); err == nil && other != dir && st.Port == port && st.Live != nil {
			return fmt.Sprintf("; environment %s is using the port; to free it, run penstock environments remove %s", st.Environment, st.Environment)
		}
	}
	return ""
}

// Forgo implements deploy.Target.
func (t *target) Forgo(ctx context.Context, _ deploy.Release) error {
	if t.routerPort != 0 && t.routerPort != t.s.port() {
		return t.s.router.closePort(ctx, t.routerPort)
	}
	return nil
}

// Start implements deploy.Target.
func (t *target) Start(ctx context.Context, r deploy.Release) (deploy.Group, error) {
	return t.start(ctx, r)
}

func (t *target) start(ctx context.Context, r deploy.Release, running ...host.Instance) (deploy.Group, error) {
	id := t.s.newGroupID()
	health := healthCheck{Settings: r.Settings}
	if r.Attempt == t.attempt { // not an earlier release that is being restored
		health.portReason = t.portReason
	}
	g, err := t.s.startGroup(ctx, id, r, health, r.Settings.Instances, running...)
	if err != nil {
		return "", err
	}
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	t.s.router.metrics.register(id, r)
	t.s.groups[id] = g
	return id, nil
}

// Healthy implements deploy.Target.
func (t *target) Healthy(ctx context.Context, id deploy.Group) error {
	g, err := t.s.group(id)
	if err != nil {
		return err
	}
	return g.waitHealthy(ctx, t.to)
}

// Weights implements deploy.Target.
func (t *target) Weights(_ context.Context, shares map[deploy.Group]int) error {
	if t.baseline == nil {
		t.baseline = new(t.s.liveBaseline())
	}
	var newest *group
	for id := range shares {
		g, err := t.s.group(id)
		if err != nil {
			return err
		}
		g.attach()
		if newest == nil || compareGroups(g, newest) > 0 {
			newest = g
		}
	}
	if newest != nil {
		t.s.updateRoutingRules(newest)
	}
	t.s.router.setWeights(maps.Clone(shares))
	return nil
}

// RecordServed saves that the rollout is about to serve or interrupt traffic, so
// that the next supervisor can report it after a crash.
func (t *target) RecordServed() {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	err := t.s.update(func(st *state) {
		st.Pending = slices.Clone(st.Pending)
		for i := range st.Pending {
			if st.Pending[i].Attempt == t.attempt {
				st.Pending[i].Served = true
			}
		}
	})
	if err != nil { // this must not delay a rollback
		t.s.log.Warn("cannot record that the attempt is serving traffic", "attempt", t.attempt, "error", err)
	}
}

// Commit implements deploy.Target.
func (t *target) Commit(ctx context.Context, id deploy.Group) error {
	if id == "" {
		return t.s.commitNothing()
	}
	g, err := t.s.group(id)
	if err != nil {
		return err
	}
	before := t.s.port()
	if err := t.s.commit(g, t.attempt, t.routerPort, t.port == 0); err != nil {
		return err
	}
	err = g.startWorkers(ctx, t.to) // only a release that is being restored has none yet
	for _, part := range g.withWorkers() {
		part.supervise()
	}
	if now := t.s.port(); before != 0 && before != now {
		go func() { // let requests on the old port finish
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(g.release.Settings.Drain))
			defer cancel()
			t.s.router.closePort(ctx, before)
		}()
	}
	return err
}

// Drain implements deploy.Target.
func (t *target) Drain(ctx context.Context, id deploy.Group) error {
	g, err := t.s.group(id)
	if err != nil {
		return nil // it has been stopped
	}
	return t.s.router.drain(ctx, id, time.Duration(g.release.Settings.Drain))
}

// Stop implements deploy.Target.
func (t *target) Stop(_ context.Context, id deploy.Group) error {
	g, err := t.s.group(id)
	if err != nil {
		return nil // it has been stopped
	}
	g.stop()
	t.s.router.forgetOutcomes(id)
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	delete(t.s.groups, id)
	return nil
}

func (s *supervisor) newGroupID() deploy.Group {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastGroup++
	return deploy.Group(fmt.Sprintf("g%d", s.lastGroup))
}

func (s *supervisor) group(id deploy.Group) (*group, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.groups[id]; g != nil {
		return g, nil
	}
	return nil, fmt.Errorf("group %s is not running", id)
}

func (s *supervisor) port() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Port
}

// commitNothing leaves nothing live.
func (s *supervisor) commitNothing() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.update(func(st *state) { st.Live = nil }); err != nil {
		return saveFailure(err)
	}
	s.live = nil
	return nil
}

// commit makes g the live release. A live release that was only restarted keeps its
// record.
func (s *supervisor) commit(g *group, attempt string, port int, chosen bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	again := s.state.Live != nil && s.state.Live.Release.Attempt == g.release.Attempt
	if !again {
		err := s.update(func(st *state) {
			previous := ""
			if st.Live != nil {
				previous = st.Live.Release.Artifact
			}
			st.Live = &liveRelease{Release: g.currentRelease(), By: attempt, Previous: previous, Since: time.Now().UTC(), NoPort: g.hasNoPort()}
			st.Beside = nil
			if st.Port != port {
				st.Port, st.Chosen = port, chosen
			}
		})
		if err != nil {
			return saveFailure(err)
		}
	}
	s.live = g
	if s.canary == g {
		s.canary = nil
	}
	return nil
}

func saveFailure(err error) error {
	return &deploy.Failure{Code: "state_not_saved", Message: err.Error(), Retryable: true}
}
