package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// The supervisor runs the application once as an instance that gets no traffic and is
// never restarted. The attempt is recorded like a deployment, so it cannot run twice
// and outlives its worker.

// sharesGrant reports whether two requests are branches of one run that take turns,
// rather than one superseding the other.
func sharesGrant(a, b deploy.Request) bool {
	return (a.Once != nil || b.Once != nil) && a.Fence.Grant == b.Fence.Grant
}

// runOnce waits for the attempt's turn, runs the application and records the result.
func (s *supervisor) runOnce(d *deployment) {
	ctx := d.ctx
	if limit := time.Duration(d.request.Timeout); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, workers.ErrTimeout)
		defer cancel()
	}
	select {
	case <-s.turn:
		defer func() { s.turn <- struct{}{} }()
	case <-ctx.Done():
	}
	result := s.secrets.redact(s.execute(ctx, d))
	s.log.Info("run task finished", "attempt", d.request.Attempt, "outcome", result.Outcome)
	s.mu.Lock()
	s.settleLocked(d.request.Attempt, result)
	s.mu.Unlock()
	s.pruneFiles()
}

// execute starts the application and waits until it has exited.
func (s *supervisor) execute(ctx context.Context, d *deployment) events.Result {
	release, err := s.onceRelease(ctx, d.request)
	if err != nil || ctx.Err() != nil {
		return driver.Untouched(ctx, err)
	}
	name := fmt.Sprintf("%s-run-%d", time.Now().UTC().Format("20060102T150405.000"), instanceCounter.Add(1))
	output := &driver.OnceOutput{To: d}
	release, out, err := s.injectSecrets(ctx, release, name, output)
	if err != nil {
		out.Close()
		return driver.Untouched(ctx, err)
	}
	d.Progress(strings.TrimSpace("running " + events.ShortArtifact(release.Artifact) + " " + strings.Join(append(d.request.Once.Command, release.Settings.Args...), " ")))
	in, err := s.host.Start(context.WithoutCancel(ctx), release, name, out) // an interrupted start would have an unknown result
	if err != nil {
		out.Close()
		return driver.Failed(context.WithoutCancel(ctx), err)
	}
	select {
	case <-in.Done():
	case <-ctx.Done():
	}
	if !hasExited(in) {
		d.Progress("stopping " + in.String())
		in.Stop()
		return stoppedResult(ctx) // even exit code 0 does not mean that it finished its work
	}
	if exited, ok := in.(host.ExitCoder); ok {
		if code, known := exited.ExitCode(); known {
			return output.Result(release.Artifact, code, in.Exit())
		}
	}
	return driver.ExitUnknown("exit_unknown", in.Exit())
}

// onceRelease returns the release that a request runs.
func (s *supervisor) onceRelease(ctx context.Context, r deploy.Request) (deploy.Release, error) {
	if err := ctx.Err(); err != nil {
		return deploy.Release{}, err
	}
	if r.Artifact == "" {
		s.mu.Lock()
		live := s.state.Live
		s.mu.Unlock()
		if live == nil {
			return deploy.Release{}, driver.NothingLive(r.Environment)
		}
		r.Artifact = live.Release.Artifact
	}
	r.With.Env = r.Once.Env
	release, _, err := parseRequest(r)
	if err != nil {
		return release, &deploy.Failure{Code: "invalid_target", Message: err.Error()}
	}
	release.Settings.Args = r.Once.Args
	if r.Once.Command != nil {
		options := map[string]any{}
		maps.Copy(options, release.Options)
		options["command"], release.Options = r.Once.Command, options
	}
	if err := s.host.Verify(ctx, release); err != nil {
		return release, driver.ArtifactUnavailable(release.Artifact, err)
	}
	return release, nil
}

// stoppedResult returns the result of an application that was stopped because ctx is
// done.
func stoppedResult(ctx context.Context) events.Result {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errSuperseded):
		return driver.ExitUnknown("stale_fence", "the application was stopped because another run took the environment's lock")
	case errors.Is(cause, errShutdown):
		return driver.ExitUnknown("supervisor_stopped", "the application was stopped with the environment's supervisor")
	}
	return workers.Interrupted(ctx)
}

// ExitCode implements host.ExitCoder.
func (p *process) ExitCode() (int, bool) {
	return p.cmd.ProcessState.ExitCode(), p.cmd.ProcessState != nil
}
