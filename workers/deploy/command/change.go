package command

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// change holds the state of one deployment, which moves an environment from its
// current versions to the desired ones.
type change struct {
	*tool
	state     *envState
	from      workers.Artifacts
	was       *versions // the versions before the deployment; nil if unknown
	want      versions
	version   driver.Version // what the request deploys; see resolveVersion
	served    bool           // whether a command is known to have affected traffic
	reverting bool           // the deployment has failed
	// reportsPartial means that the status command distinguishes partial deployments.
	reportsPartial bool
}

// deploy runs the request. It ends with the desired versions, the previous versions, or
// an inconclusive result.
func (x *change) deploy(ctx context.Context) events.Result {
	err := x.prepare(ctx)
	if err == nil {
		err = x.plan(ctx)
	}
	if err == nil && x.was != nil && x.request.Undo != "" && x.was.sameTraffic(x.want) && x.was.Beside.Equal(x.want.Beside) {
		x.to.Note("nothing to roll back: the previous version is already live")
		return x.successResult(x.request.Undo)
	}
	if err == nil {
		err = x.fetchAll(ctx)
	}
	if err == nil {
		err = driver.CheckImages(ctx, x.request)
	}
	if err == nil {
		err = x.state.beginAttempt(x.request, x.was, x.want, x.fetched())
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	now, result := &x.want, events.Result{}
	if err := x.rollForward(ctx); err != nil {
		now, result = x.handleFailure(ctx, err)
		result = driver.WithServed(result, x.served)
	} else {
		result = x.successResult(x.previous())
	}
	if err := x.state.endAttempt(x.request.Attempt, now, result); err != nil {
		x.to.Note("cannot save the deployment on this worker: " + err.Error())
	}
	return result
}

// plan computes the desired versions from the current ones.
func (x *change) plan(ctx context.Context) (err error) {
	if x.was, err = x.currentVersions(ctx); err != nil {
		return err
	}
	r, was := x.request, versions{}
	if x.was != nil {
		was = *x.was
	}
	x.version = x.resolveVersion(was.Live)
	x.want = versions{Live: x.version}
	for _, name := range r.Keep {
		driver.NoteDrift(x.to, r, name, x.version[name])
	}
	switch listed := x.withoutKept(was); {
	case r.Undo == "" && r.Step > 0 && r.Weight < 100 && !was.Live.Equal(x.version):
		x.want = versions{Live: was.Live, Beside: x.version, Weight: r.Weight}
	case r.Undo == "" || x.was == nil:
	case was.Partial && (len(listed.Live) == 0 || listed.Live.Equal(x.version.Without(r.Keep))):
	case listed.Beside.Has(r.Undo):
		x.want = versions{Live: was.Live}
	case listed.Live.Equal(x.version.Without(r.Keep)):
		x.want = was
	case !listed.Live.Has(r.Undo):
		return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("found %s instead of %s, which was to be rolled back; check the environment and resolve this manually", was, events.ShortArtifact(r.Undo))}
	case len(x.Undo) == 0:
		if name := droppedName(was.Live, x.version); name != "" {
			return driver.Invalid(r, "command", fmt.Errorf("removing artifact %s requires an undo command; add one, or remove the artifact manually", name))
		}
	}
	return x.checkRemoval(was)
}

// currentVersions returns the versions that the status command reports, or the saved
// ones if the target has no such command.
func (x *change) currentVersions(ctx context.Context) (*versions, error) {
	if len(x.Status) == 0 {
		return x.savedVersions(), nil
	}
	answer, err := x.queryStatus(ctx)
	x.reportsPartial = answer.HasPartial
	if err == nil && x.request.Undo == "" && !answer.Partial && len(answer.Live)+len(answer.Beside) == 0 && x.state.expectsLive() {
		// Many status commands also report nothing for an application that is unhealthy.
		x.to.Note("status reports that nothing is deployed, but this host deployed a version earlier; a rollback will not remove the application")
		answer.Partial = true
	}
	return &answer.versions, err
}

func (x *change) queryStatus(ctx context.Context) (commandOutput, error) {
	requested := driver.Requested(x.request)
	answer, err := x.run(ctx, actionStatus, x.Status, requested, nil, nil)
	switch {
	case err != nil:
	case answer.Unknown:
		err = &deploy.Failure{Code: codeStatusUnknown, Message: "status reports that the state of the environment is unknown"}
	case answer.Partial && len(answer.Live) == 0:
	case len(requested) > 1 && (!answer.Known || answer.Live[""] != "" || answer.Beside[""] != ""):
		err = &deploy.Failure{Code: codeBadStatus, Message: fmt.Sprintf(`status must report each artifact by name in its last line, like {"artifacts": {%q: "sha256:…"}}`, x.primary)}
	case !answer.Known:
		err = &deploy.Failure{Code: codeBadStatus, Message: `status must print {"artifact": "sha256:…"} as its last line, with "" if nothing is deployed`}
	}
	return answer, err
}

// resolveVersion returns the version that the request deploys. Named artifacts that
// the request does not list stay at their live value. In an undo, they return to
// their previous value instead, unless they are in Request.Keep.
func (x *change) resolveVersion(live driver.Version) driver.Version {
	requested, keep := driver.Requested(x.request), x.request.Keep
	if requested.Named() == nil {
		return requested
	}
	requested = x.withKept(requested, live)
	if x.request.Undo != "" {
		if live.Without(keep).Equal(requested.Without(keep)) {
			return requested
		}
		earlier := maps.Clone(x.state.previousVersion(live, keep))
		maps.DeleteFunc(earlier, func(name, _ string) bool { return live[name] == "" })
		live = earlier
	}
	version := driver.Version{}
	maps.Copy(version, live.Named())
	maps.Copy(version, requested)
	return version
}

// droppedName returns the name of an artifact that is in version from but not in
// version to, or "" if there is none.
func droppedName(from, to driver.Version) string {
	for _, name := range from.Names() {
		if name != "" && to.Named() != nil && to[name] == "" {
			return name
		}
	}
	return ""
}

// fetchAll downloads the artifact files of the requested version and of the version
// that a failure would roll back to. It fetches the latter in advance because they
// may be unavailable by the time of the rollback.
func (x *change) fetchAll(ctx context.Context) error {
	needed := []driver.Version{x.version}
	if x.was != nil && (len(x.Undo) == 0 || x.request.Undo != "" || x.was.Live.Named() != nil) {
		needed = append(needed, x.was.Live, x.was.Beside)
	}
	for _, version := range needed {
		for _, artifact := range version {
			if err := x.fetch(ctx, artifact); err != nil {
				return err
			}
		}
	}
	if x.canaryRunning() || x.request.Undo != "" && len(x.Undo) > 0 { // the apply command will not run, so it needs no files
		return nil
	}
	requested := driver.Requested(x.request)
	for _, name := range requested.Names() {
		if artifact := requested[name]; driver.Same(artifact, x.version[name]) && x.files[artifact] == "" && x.needsFile(artifact) {
			return driver.ArtifactGone(artifact, "the artifact store")
		}
	}
	return nil
}

// needsFile reports whether the apply command is known to expect a file for the
// artifact. Other artifacts may be in a store that only the target's commands can
// access.
func (x *change) needsFile(artifact string) bool {
	readsFile := slices.ContainsFunc(x.Apply, func(arg string) bool { return strings.Contains(arg, "$PENSTOCK_FILE") })
	return x.state.hadFile(artifact) || readsFile && strings.HasPrefix(artifact, "sha256:")
}

// fetched returns the artifacts whose files have been downloaded.
func (x *change) fetched() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(x.files)), func(artifact string) bool { return x.files[artifact] == "" })
}

// canaryRunning reports whether an earlier canary step already started the version.
func (x *change) canaryRunning() bool {
	return x.request.Undo == "" && x.request.Step > 1 && x.was != nil && x.was.Beside.Equal(x.version)
}

// replaced returns the version that the deployment replaces.
func (x *change) replaced() driver.Version {
	var was versions
	if x.was != nil {
		was = *x.was
	}
	switch undo := x.request.Undo; {
	case undo == "":
		return was.Live
	case was.Beside.Named() != nil && x.withoutKept(was).Beside.Has(undo):
		return was.Beside
	case was.Live.Named() != nil && was.Live.Has(undo):
		return was.Live
	}
	return driver.Unnamed(x.request.Undo)
}

// previous returns the artifact that the result reports as replaced.
func (x *change) previous() string {
	if x.request.Undo != "" {
		return x.request.Undo
	}
	return x.replaced().Pick(x.primary)
}

func (x *change) rollForward(ctx context.Context) error {
	if x.request.Undo != "" {
		if err := x.restore(ctx, x.want, x.replaced(), x.Undo); err != nil {
			return err
		}
		return x.confirm(ctx)
	}
	if !x.canaryRunning() {
		if err := x.runApply(ctx, x.version, x.replaced()); err != nil {
			return err
		}
	}
	weight := x.want.Weight
	if len(x.want.Beside) == 0 {
		weight = 100
	}
	if err := x.runShift(ctx, x.version, weight); err != nil {
		return err
	}
	return x.confirm(ctx)
}

// modify runs a command that changes the environment, and records whether it affects
// traffic. If the target has a shift command, the apply command starts a version
// without routing traffic to it.
func (x *change) modify(ctx context.Context, action string, command []string, version, previous driver.Version, weight *int) error {
	exposes := !x.reverting && (action == actionUndo || len(x.Shift) == 0 || weight != nil && *weight > 0)
	if exposes {
		x.updateAttempt(func(a *attempt) { a.Exposed = true })
	}
	touched := x.touched
	x.touched = false
	_, err := x.run(ctx, action, command, version, previous, weight)
	x.served = x.served || exposes && x.touched
	x.touched = x.touched || touched
	return err
}

// updateAttempt saves the attempt's progress, so that another worker can determine
// the result if this worker is lost.
func (x *change) updateAttempt(update func(*attempt)) {
	update(x.state.attempt(x.request.Attempt))
	if err := x.state.save(); err != nil {
		x.to.Note("cannot save the progress of the deployment: " + err.Error())
	}
}

// runApply runs the apply command.
func (x *change) runApply(ctx context.Context, version, previous driver.Version) error {
	return x.modify(ctx, actionApply, x.Apply, version, previous, nil)
}

// runShift runs the shift command, if the target has one.
func (x *change) runShift(ctx context.Context, version driver.Version, weight int) error {
	if len(x.Shift) == 0 {
		return nil
	}
	return x.modify(ctx, actionShift, x.Shift, version, x.replaced(), &weight)
}

// confirm checks with the status command that the desired versions are deployed. If
// status fails, it trusts the commands, which succeeded, but not if status reports that
// the state is unknown.
func (x *change) confirm(ctx context.Context) error {
	if len(x.Status) == 0 {
		return nil
	}
	now, err := x.queryStatus(ctx)
	if isStatusUnknown(err) {
		return err
	}
	if err != nil {
		x.to.Note("cannot verify the deployment: " + err.Error())
		return nil
	}
	if !x.matches(now.versions, x.want) {
		return &deploy.Failure{Code: "not_there", Message: fmt.Sprintf("the commands succeeded, but status reports %s instead of %s", now.versions, x.want)}
	}
	return nil
}

// restore replaces the version gone with the versions in to, using the undo command
// if one is given.
func (x *change) restore(ctx context.Context, to versions, gone driver.Version, undo []string) error {
	var err error
	switch {
	case len(undo) > 0:
		err = x.modify(ctx, actionUndo, undo, to.Live, gone, nil)
	case len(to.Live) == 0:
		return fmt.Errorf("cannot remove %s: there is no previous version to restore and no undo command", gone)
	default:
		if err = x.runApply(ctx, to.Live, gone); err == nil {
			err = x.runShift(ctx, to.Live, 100)
		}
	}
	if err == nil && len(to.Beside) > 0 {
		if err = x.runApply(ctx, to.Beside, nil); err == nil {
			err = x.runShift(ctx, to.Beside, to.Weight)
		}
	}
	return err
}

// defaultRollbackTimeout limits a rollback if the task has no timeout.
const defaultRollbackTimeout = 10 * time.Minute

// handleFailure rolls back a deployment that failed with the error why. It returns
// the resulting versions, or nil if they are unknown, and the task's result.
func (x *change) handleFailure(ctx context.Context, why error) (*versions, events.Result) {
	x.reverting = true
	if !x.touched {
		return x.was, driver.Untouched(ctx, why)
	}
	limit := defaultRollbackTimeout
	if x.request.Timeout > 0 {
		limit = max(time.Duration(x.request.Timeout), deploy.UndoTime)
	}
	result := driver.Back(ctx, x.to, why, limit, x.rollBack)
	if result.Outcome == events.Inconclusive {
		return nil, result
	}
	return x.was, result
}

func (x *change) rollBack(ctx context.Context) error {
	if x.was == nil {
		return errors.New("the previous version is unknown; add a status command so that the target can report it")
	}
	before := *x.was
	restored, uncertain := x.checkRestored(ctx)
	if restored {
		x.served = false // the status command confirms that the deployment changed nothing
		return nil
	}
	if removes(x.version, x.was.Live) {
		switch {
		case before.Partial:
			return errors.New("the previous version is unknown, so nothing was removed")
		case uncertain:
			return errors.New("status reports a partial or unknown deployment, so nothing was removed")
		}
	}
	if x.served {
		x.updateAttempt(func(a *attempt) { a.Reverted = true })
	}
	if x.canaryRunning() && x.runShift(ctx, x.version, x.was.Weight) == nil && (len(x.Status) == 0 || x.confirmRestored(ctx)) {
		return nil
	}
	undo := x.Undo
	if x.request.Undo != "" { // the undo command is what failed
		undo = nil
	}
	if err := x.restore(ctx, *x.was, x.version, undo); err != nil {
		return err
	}
	if name := droppedName(x.version, x.was.Live); name != "" && len(undo) == 0 && len(x.Status) == 0 {
		return fmt.Errorf("artifact %s may still be deployed because the target has no undo command to remove it", name)
	}
	if len(x.Status) > 0 && !x.confirmRestored(ctx) {
		return fmt.Errorf("status does not report that %s was restored", x.was)
	}
	return nil
}

// confirmRestored reports whether the status command shows the previous versions.
func (x *change) confirmRestored(ctx context.Context) bool {
	restored, _ := x.checkRestored(ctx)
	return restored
}

// checkRestored reports whether the status command shows the previous versions, and
// whether it reports a partial or unknown state. For the names in Request.Keep, it
// adopts the current artifacts, so that a rollback does not overwrite them.
func (x *change) checkRestored(ctx context.Context) (restored, uncertain bool) {
	if len(x.Status) == 0 {
		return false, false
	}
	now, err := x.queryStatus(ctx)
	if err != nil {
		return false, isStatusUnknown(err)
	}
	was := *x.was
	was.Partial = was.Partial && len(was.Live) == 0 // a rollback restores the last complete version
	was.Live = x.withKept(was.Live, now.Live)
	x.was = &was
	return x.matches(now.versions, was), now.Partial
}

func (x *change) successResult(previous string) events.Result {
	if len(x.want.Live)+len(x.want.Beside) == 0 {
		x.instanceCount = 0
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": x.request.Artifact, "previous": previous, "instances": x.instanceCount, "url": x.url, "durationMs": 0}}
}
