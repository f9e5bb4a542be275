package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// defaultTimeout limits a deployment whose task has no timeout.
const defaultTimeout = 30 * time.Minute

// The causes with which a supervisor cancels a deployment.
var (
	errSuperseded = errors.New("superseded by a newer grant for the environment")
	errShutdown   = errors.New("the environment's supervisor is shutting down")
)

var errStaleFence = errors.New("the environment already has a newer grant")

// supervisor owns an environment's router, instances and deployments. Deployments run
// here one at a time, regardless of what happens to the worker that requested them.
type supervisor struct {
	dir     string
	log     *slog.Logger
	router  *router
	outputs outputSet
	host    host.Instances
	adopted map[string][]host.Instance // instances that outlived the previous supervisor, by attempt; used only while restoring
	secrets secretCache
	turn    chan struct{} // holds one token, which is needed to change the environment

	handover    *handoverState // nil unless the instances are local processes
	predecessor *predecessor   // nil unless it took over from a running supervisor

	ctx    context.Context // canceled when the supervisor shuts down
	cancel context.CancelCauseFunc
	work   sync.WaitGroup // deployments and the initial restore

	mu          sync.Mutex // guards the fields below
	state       state      // mirrors the file on disk
	deployments map[string]*deployment
	groups      map[deploy.Group]*group
	live        *group
	canary      *group // nil unless a canary is in progress
	lastGroup   int
	closed      bool // no more deployments are accepted
	restoring   bool
	lastUsed    time.Time // the time of the last request
}

func newSupervisor(dir string, st state, log *slog.Logger, on host.Instances, listen string) *supervisor {
	s := &supervisor{dir: dir, log: log, router: newRouter(log, listen), host: on, turn: make(chan struct{}, 1),
		state: st, deployments: map[string]*deployment{}, groups: map[deploy.Group]*group{}, lastUsed: time.Now()}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.turn <- struct{}{}
	return s
}

// update changes the state on disk, then in memory. The caller holds mu.
func (s *supervisor) update(change func(*state)) error {
	next := s.state
	change(&next)
	if err := next.save(s.dir); err != nil {
		return fmt.Errorf("cannot save the environment's state: %w", err)
	}
	s.state = next
	return nil
}

// restore restarts what was live when the previous supervisor exited, and settles the
// deployments that it left unfinished.
func (s *supervisor) restore() {
	<-s.turn
	s.mu.Lock()
	s.restoring = true
	lost := s.state.Pending // later deployments wait for their turn
	s.mu.Unlock()
	s.work.Go(func() {
		defer func() { s.turn <- struct{}{} }()
		err := s.restartReleases()
		if err != nil {
			s.log.Error("cannot restore the live release", "error", err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.restoring = false
		if s.ctx.Err() != nil {
			return // interrupted by shutdown; the next supervisor restores and settles
		}
		for _, p := range lost {
			s.settleLocked(p.Attempt, driver.WithServed(s.resultAfterCrash(p, err), p.Served))
		}
	})
}

func (s *supervisor) isRestoring() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.restoring
}

// restartReleases starts the live release and the canary. A live release that does not
// become healthy gets its traffic anyway, and is restarted until it does.
func (s *supervisor) restartReleases() error {
	s.mu.Lock()
	live, beside, port, chosen := s.state.Live, s.state.Beside, s.state.Port, s.state.Chosen
	s.mu.Unlock()
	var keep []deploy.Release
	if live != nil {
		keep = append(keep, live.Release)
		for name := range live.Release.Settings.Workers {
			keep = append(keep, workerRelease(live.Release, name))
		}
	}
	if beside != nil {
		keep = append(keep, beside.Release)
	}
	var err error
	s.adopted, err = s.host.Adopt(s.ctx, keep, func(name string) (io.WriteCloser, error) {
		out, err := appendOutput(s.logPath(name))
		if err != nil {
			return nil, err
		}
		s.outputs.add(out)
		at := s.host.Secrets()
		return redactOutput(at, name, readSecrets(at, name), out), nil
	})
	if err == nil {
		s.sweepSecrets()
	}
	for _, r := range keep {
		for _, in := range s.adopted[r.Attempt] {
			s.outputs.setRelease(s.logPath(in.Name()), r)
		}
	}
	if err != nil || len(keep) == 0 {
		return err
	}
	routerPort, err := s.router.open(port)
	if err != nil && chosen {
		if routerPort, err = s.router.open(0); err == nil {
			s.log.Warn("another process uses the router's port; chose a different port", "port", port, "now", routerPort)
			s.mu.Lock()
			err = s.update(func(st *state) { st.Port = routerPort })
			s.mu.Unlock()
		}
	}
	if err != nil {
		return err
	}
	t := &target{s: s, to: logReporter{s.log}, routerPort: routerPort}
	var id deploy.Group
	if live != nil {
		if id, err = t.start(s.ctx, live.Release, s.adopted[live.Release.Attempt]...); err != nil {
			return err
		}
		health := t.Healthy(s.ctx, id)
		err = errors.Join(health, t.Weights(s.ctx, map[deploy.Group]int{id: 100}), t.Commit(s.ctx, id))
	}
	if beside != nil {
		err = errors.Join(err, t.restoreCanary(s.ctx, *beside, id))
	}
	return err
}

// resultAfterCrash returns the result of a deployment that was running when the
// supervisor died. Either the saved releases are still the old ones, so nothing of the
// deployment remains, or they are its own, so it succeeded.
func (s *supervisor) resultAfterCrash(p pendingAttempt, restored error) events.Result {
	live, beside := s.state.Live, s.state.Beside
	done := func(artifact, previous string, instances int, since time.Time) events.Result {
		return s.addURLLocked(events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": artifact, "previous": previous,
			"instances": instances, "durationMs": since.Sub(p.Accepted).Milliseconds()}})
	}
	switch {
	case p.Once:
		return driver.ExitUnknown("supervisor_lost", "the environment's supervisor stopped during the task")
	case restored != nil:
		return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "supervisor_lost",
			Message: fmt.Sprintf("the environment's supervisor stopped during the deployment, and the previous release could not be restored: %v", restored)}}
	case live != nil && live.attempt() == p.Attempt:
		return done(live.Release.Artifact, live.Previous, live.Release.Settings.Instances, live.Since)
	case beside != nil && beside.By == p.Attempt:
		previous := ""
		if live != nil {
			previous = live.Release.Artifact
		}
		return done(beside.Release.Artifact, previous, beside.Release.Settings.Instances, beside.Since)
	case p.Removes && live == nil && beside == nil:
		return done("", "", 0, time.Now())
	case p.Unsplits && beside == nil && live != nil:
		return done(live.Release.Artifact, "", live.Release.Settings.Instances, time.Now())
	}
	return markUndone(workers.Fail("supervisor_lost", "the environment's supervisor stopped during the deployment; the previous release is live again", true))
}

func markUndone(r events.Result) events.Result {
	r.Facts = map[string]any{deploy.FactUndone: true}
	return r
}

// submit accepts a deployment, unless its attempt is already known. refused is the
// result of a rejected deployment.
func (s *supervisor) submit(r deploy.Request) (refused *events.Result, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastUsed = time.Now()
	if s.knownLocked(r.Attempt) {
		return nil, nil
	}
	if s.closed {
		return nil, errShutdown
	}
	if r.Fence.Before(s.state.Fence) {
		return new(markUndone(workers.Fail("stale_fence", fmt.Sprintf("environment %q: grant %d.%d is older than the latest grant %d.%d; nothing was changed",
			r.Environment, r.Fence.Grant, r.Fence.Version, s.state.Fence.Grant, s.state.Fence.Version), false))), nil
	}
	for _, d := range s.deployments {
		if d.finished() == nil && !d.request.Fence.Before(r.Fence) && !sharesGrant(d.request, r) {
			return new(markUndone(workers.Fail("busy", fmt.Sprintf("environment %q is busy: attempt %s is already in progress under the same grant", r.Environment, d.request.Attempt), true))), nil
		}
	}
	if err := s.update(func(st *state) {
		st.Environment, st.Fence = r.Environment, r.Fence
		st.Pending = append(slices.Clone(st.Pending), pendingAttempt{Attempt: r.Attempt, Accepted: time.Now().UTC(), Removes: r.Removes(), Once: r.Once != nil,
			Unsplits: st.Beside != nil && events.ArtifactDigest(r.Undo) == events.ArtifactDigest(st.Beside.Release.Artifact)})
	}); err != nil {
		return nil, err
	}
	for _, d := range s.deployments {
		if !sharesGrant(d.request, r) {
			d.cancel(errSuperseded) // it is older; finished ones are unaffected
		}
	}
	d := newDeployment(s.ctx, r)
	s.deployments[r.Attempt] = d
	s.work.Go(func() { s.runDeployment(d) })
	return nil, nil
}

// knownLocked reports whether an attempt is known, and if so ensures that it is in
// s.deployments, so that it can be followed.
func (s *supervisor) knownLocked(attempt string) bool {
	if s.deployments[attempt] != nil {
		return true
	}
	if r, ok := s.state.result(attempt); ok {
		d := newDeployment(s.ctx, deploy.Request{Attempt: attempt})
		d.finish(r)
		s.deployments[attempt] = d
		return true
	}
	if slices.ContainsFunc(s.state.Pending, func(p pendingAttempt) bool { return p.Attempt == attempt }) {
		s.deployments[attempt] = newDeployment(s.ctx, deploy.Request{Attempt: attempt, Fence: s.state.Fence}) // restore will finish it
		return true
	}
	return false
}

// settle ensures that an attempt eventually has a result. One that never arrived is
// recorded as not started, and is rejected if it arrives later.
func (s *supervisor) settle(attempt string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastUsed = time.Now()
	if s.knownLocked(attempt) {
		return nil
	}
	r := markUndone(workers.Fail("not_started", "the attempt never reached the environment and will be rejected if it arrives late", true))
	if err := s.update(func(st *state) { st.settle(attempt, r) }); err != nil {
		return err
	}
	s.knownLocked(attempt)
	return nil
}

// cancelAttempt cancels an attempt. An attempt that never arrived is settled.
func (s *supervisor) cancelAttempt(attempt string, fence events.Fence, cause error) error {
	if err := s.settle(attempt); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if fence.Before(s.state.Fence) {
		return errStaleFence
	}
	s.deployments[attempt].cancel(cause)
	return nil
}

func (s *supervisor) deployment(attempt string) *deployment {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastUsed = time.Now()
	if s.knownLocked(attempt) {
		return s.deployments[attempt]
	}
	return nil
}

// runDeployment waits for the deployment's turn and runs it.
func (s *supervisor) runDeployment(d *deployment) {
	if d.request.Once != nil {
		s.runOnce(d)
		return
	}
	limit := time.Duration(d.request.Timeout)
	if limit <= 0 {
		limit = defaultTimeout
	}
	ctx, cancel := context.WithTimeoutCause(d.ctx, limit, workers.ErrTimeout)
	defer cancel()
	select {
	case <-s.turn:
		defer func() { s.turn <- struct{}{} }()
	case <-ctx.Done():
	}
	began := time.Now()
	var result events.Result
	if ctx.Err() != nil {
		result = markUndone(workers.Interrupted(ctx))
	} else {
		result = s.rollout(ctx, d)
	}
	if result.Outcome == events.Succeeded {
		result.Outputs["durationMs"] = time.Since(began).Milliseconds()
	}
	s.addRequestCounts(d.request, &result)
	result = s.secrets.redact(translateCancellation(result, context.Cause(ctx)))
	s.log.Info("deployment finished", "attempt", d.request.Attempt, "outcome", result.Outcome, "artifact", d.request.Artifact)
	if d.request.Action != "" && result.Outcome == events.Succeeded {
		s.vacate(d.request.Action == deploy.ActionRemove)
	}
	s.mu.Lock()
	s.settleLocked(d.request.Attempt, s.addURLLocked(result))
	s.mu.Unlock()
	s.pruneFiles()
}

// addRequestCounts adds to the result how many requests the new version served.
func (s *supervisor) addRequestCounts(r deploy.Request, result *events.Result) {
	requests, failed := s.router.metrics.total(cmp.Or(r.Undo, r.Artifact))
	switch {
	case result.Outcome == events.Succeeded:
		result.Outputs["requests"], result.Outputs["errors"] = requests, failed
	case requests > 0 && result.Error != nil && result.Error.Code != codeErrorRate && r.Undo == "":
		result.Error.Message += fmt.Sprintf("; the new version served %d requests, of which %d failed", requests, failed)
	}
}

// vacate closes the ports of an environment in which nothing is live. If files is set,
// it also removes the artifacts and logs.
func (s *supervisor) vacate(files bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	for _, port := range s.router.ports() {
		s.router.closePort(ctx, port)
	}
	if files {
		for _, name := range []string{artifactsDir, logsDir} {
			dir := filepath.Join(s.dir, name)
			if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
				s.log.Warn("cannot remove files", "error", err)
			}
		}
	}
}

// rollout deploys the release with the requested strategy.
func (s *supervisor) rollout(ctx context.Context, d *deployment) events.Result {
	release, conf, err := parseRequest(d.request)
	if err != nil {
		return markUndone(workers.Fail("invalid_target", err.Error(), false))
	}
	strategy := deploy.Strategies()[d.request.Strategy]
	if strategy == nil {
		return markUndone(workers.Fail("invalid_input", fmt.Sprintf("this supervisor does not support strategy %q", d.request.Strategy), false))
	}
	if d.request.Step > 0 {
		strategy = deploy.Canary(d.request.Weight)
	}
	to := &target{s: s, to: d, attempt: d.request.Attempt, port: conf.Port,
		isRollback: d.request.Undo != "" || d.request.Redeploy == events.KindRollback,
		isPartial:  d.request.Step > 0 && d.request.Weight < 100}
	if release.Settings.Health == "" && !to.isRollback {
		to.portReason = s.portReason(ctx, conf.Port != 0 && !d.request.PortOptional)
	}
	defer s.stopCanaryWorkers()
	if d.request.Undo != "" {
		return deploy.Undo(ctx, strategy, to, release, d.request.Undo, d)
	}
	return deploy.Run(ctx, strategy, to, release, d)
}

// translateCancellation turns a cancellation by the supervisor itself into a failure
// with a specific code.
func translateCancellation(r events.Result, cause error) events.Result {
	if r.Outcome != events.Cancelled {
		return r
	}
	switch {
	case errors.Is(cause, errSuperseded):
		r.Outcome, r.Error = events.Failed, &events.TaskError{Code: "stale_fence", Message: cause.Error() + "; the changes were rolled back"}
	case errors.Is(cause, errShutdown):
		r.Outcome, r.Error = events.Failed, &events.TaskError{Code: "supervisor_stopped", Message: cause.Error() + "; the changes were rolled back", Retryable: true}
	}
	return r
}

// settleLocked records the result of an attempt and delivers it to its followers. If
// saving fails, the result stays in memory and is saved with the next change. After a
// crash in between, the live release implies the same result.
func (s *supervisor) settleLocked(attempt string, r events.Result) {
	if err := s.update(func(st *state) { st.settle(attempt, r) }); err != nil {
		s.log.Error("cannot save the result of an attempt", "attempt", attempt, "error", err)
		s.state.settle(attempt, r)
	}
	if d := s.deployments[attempt]; d != nil {
		d.finish(r)
	}
	s.lastUsed = time.Now()
}

// pruneFiles removes artifacts and logs that are no longer needed.
func (s *supervisor) pruneFiles() {
	s.mu.Lock()
	var inUse []string
	if l := s.state.Live; l != nil {
		inUse = append(inUse, l.Release.Artifact, l.Previous)
	}
	if b := s.state.Beside; b != nil {
		inUse = append(inUse, b.Release.Artifact)
	}
	var logs []string
	for _, g := range s.groups {
		inUse = append(inUse, g.release.Artifact)
		for _, part := range g.withWorkers() {
			logs = append(logs, part.logs()...)
		}
	}
	for id, d := range s.deployments { // results stay in the state
		if d.finished() != nil && d.age() > time.Hour {
			delete(s.deployments, id)
		} else {
			inUse = append(inUse, d.request.Artifact)
		}
	}
	s.mu.Unlock()
	s.host.Prune(inUse)
	pruneLogs(s.dir, logs)
}

// addURLLocked adds the environment's URL to a successful result, if it has one.
func (s *supervisor) addURLLocked(r events.Result) events.Result {
	if url := s.state.url(); url != "" && r.Outcome == events.Succeeded {
		r.Outputs["url"] = url
	}
	return r
}

// close stops everything. If forget is set, the environment has no live release
// afterward; otherwise the next supervisor restarts it.
func (s *supervisor) close(forget bool) error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel(errShutdown)
	s.work.Wait()
	s.mu.Lock()
	var err error
	if forget && (s.state.Live != nil || s.state.Beside != nil) {
		err = s.update(func(st *state) { st.Live, st.Beside = nil, nil })
	}
	groups := slices.Collect(maps.Values(s.groups))
	clear(s.groups)
	s.live, s.canary = nil, nil
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for _, port := range s.router.ports() {
		wg.Go(func() { s.router.closePort(ctx, port) })
	}
	wg.Wait()
	for _, g := range groups {
		wg.Go(g.stop)
	}
	wg.Wait()
	s.predecessor.disconnect()
	os.RemoveAll(filepath.Join(s.dir, workDir))
	os.Remove(s.host.Secrets().Dir) // fails if an instance is still running
	return err
}

// idle reports whether nothing is live or in progress, and no request has arrived
// within timeout.
func (s *supervisor) idle(timeout time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Live == nil && s.state.Beside == nil && len(s.state.Pending) == 0 && len(s.groups) == 0 && time.Since(s.lastUsed) > timeout
}
