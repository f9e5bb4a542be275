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

// change is one deployment: a step from what there is to what is wanted.
type change struct {
	*tool
	memory    *memory
	from      workers.Artifacts
	was       *versions // nil where nobody knows
	want      versions
	version   driver.Version // that the request deploys; see resolve
	served    bool           // a command has affected traffic, as far as is known
	reverting bool           // the deployment has failed
}

// deploy carries the request out. In the end the wanted versions are there, or
// those from before, or the result says that nobody knows.
func (x *change) deploy(ctx context.Context) events.Result {
	err := x.prepare(ctx)
	if err == nil {
		err = x.plan(ctx)
	}
	if err == nil && x.was != nil && x.request.Undo != "" && x.was.is(x.want) && x.was.Beside.Equal(x.want.Beside) {
		x.to.Note("nothing is to be undone: what it brings back is there")
		return x.succeeded(x.request.Undo)
	}
	if err == nil {
		err = x.fetchAll(ctx)
	}
	if err == nil {
		err = driver.CheckImages(ctx, x.request)
	}
	if err == nil {
		err = x.memory.begin(x.request, x.was, x.want, x.fetched())
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	now, result := &x.want, events.Result{}
	if err := x.forward(ctx); err != nil {
		now, result = x.back(ctx, err)
		result = driver.WithServed(result, x.served)
	} else {
		result = x.succeeded(x.previous())
	}
	if err := x.memory.end(x.request.Attempt, now, result); err != nil {
		x.to.Note("this worker will not remember the deployment: " + err.Error())
	}
	return result
}

// plan says what is wanted, by what there is.
func (x *change) plan(ctx context.Context) (err error) {
	if x.was, err = x.look(ctx); err != nil {
		return err
	}
	r, was := x.request, versions{}
	if x.was != nil {
		was = *x.was
	}
	x.version = x.resolve(was.Live)
	x.want = versions{Live: x.version}
	for _, name := range r.Keep {
		driver.NoteDrift(x.to, r, name, x.version[name])
	}
	switch listed := x.listed(was); {
	case r.Undo == "" && r.Step > 0 && r.Weight < 100 && !was.Live.Equal(x.version):
		x.want = versions{Live: was.Live, Beside: x.version, Weight: r.Weight}
	case r.Undo == "" || x.was == nil:
	case listed.Beside.Has(r.Undo):
		x.want = versions{Live: was.Live}
	case listed.Live.Equal(x.version.Without(r.Keep)):
		x.want = was
	case !listed.Live.Has(r.Undo):
		return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("there is %s instead of %s, which should be rolled back; a person must decide", was, events.ShortArtifact(r.Undo))}
	case len(x.Undo) == 0:
		if name := dropped(was.Live, x.version); name != "" {
			return driver.Invalid(r, "command", fmt.Errorf("only the command undo can remove the artifact %s; add it, or remove the artifact by hand", name))
		}
	}
	if r.Removes() && r.Action == "" && x.memory.blind(r.Undo) {
		return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("nobody knows what was there before %s, so a person must decide; with the command status the target would tell", events.ShortArtifact(r.Undo))}
	}
	return nil
}

// look gives what there is: what status says, else what this worker remembers.
func (x *change) look(ctx context.Context) (*versions, error) {
	if len(x.Status) == 0 {
		return x.remembered(), nil
	}
	answer, err := x.ask(ctx)
	return &answer.versions, err
}

func (x *change) ask(ctx context.Context) (said, error) {
	requested := driver.Requested(x.request)
	answer, err := x.run(ctx, doesStatus, x.Status, requested, nil, nil)
	switch {
	case err != nil:
	case len(requested) > 1 && (!answer.Known || answer.Live[""] != "" || answer.Beside[""] != ""):
		err = &deploy.Failure{Code: codeBadStatus, Message: fmt.Sprintf(`status must report each artifact by name in its last line, like {"artifacts": {%q: "sha256:…"}}`, x.primary)}
	case !answer.Known:
		err = &deploy.Failure{Code: codeBadStatus, Message: `status must print {"artifact": "sha256:…"} as its last line, with "" if nothing is there`}
	}
	return answer, err
}

// resolve returns the version that the request deploys. Names that it does not list
// keep their live artifact, and an undo gives them the one that they had before, unless
// the request keeps them.
func (x *change) resolve(live driver.Version) driver.Version {
	requested, keep := driver.Requested(x.request), x.request.Keep
	if requested.Named() == nil {
		return requested
	}
	requested = x.withKept(requested, live)
	if x.request.Undo != "" {
		if live.Without(keep).Equal(requested.Without(keep)) {
			return requested
		}
		earlier := maps.Clone(x.memory.before(live, keep))
		maps.DeleteFunc(earlier, func(name, _ string) bool { return live[name] == "" })
		live = earlier
	}
	version := driver.Version{}
	maps.Copy(version, live.Named())
	maps.Copy(version, requested)
	return version
}

// dropped returns a name that one version has and the next one lacks, or "".
func dropped(from, to driver.Version) string {
	for _, name := range from.Names() {
		if name != "" && to.Named() != nil && to[name] == "" {
			return name
		}
	}
	return ""
}

// fetchAll gets the files of the version, and of the one to which a failure
// would go back: later may be too late.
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
	if x.stands() || x.request.Undo != "" && len(x.Undo) > 0 { // apply does not run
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

// needsFile reports whether apply is known to expect the file of an artifact. Other
// digests may refer to a store that only the commands know.
func (x *change) needsFile(artifact string) bool {
	readsFile := slices.ContainsFunc(x.Apply, func(arg string) bool { return strings.Contains(arg, "$PENSTOCK_FILE") })
	return x.memory.hadFile(artifact) || readsFile && strings.HasPrefix(artifact, "sha256:")
}

// fetched returns the artifacts that have a file.
func (x *change) fetched() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(x.files)), func(artifact string) bool { return x.files[artifact] == "" })
}

// stands reports whether the version is there since an earlier step of its canary.
func (x *change) stands() bool {
	return x.request.Undo == "" && x.request.Step > 1 && x.was != nil && x.was.Beside.Equal(x.version)
}

// replaced is the version that the deployment replaces.
func (x *change) replaced() driver.Version {
	var was versions
	if x.was != nil {
		was = *x.was
	}
	switch undo := x.request.Undo; {
	case undo == "":
		return was.Live
	case was.Beside.Named() != nil && x.listed(was).Beside.Has(undo):
		return was.Beside
	case was.Live.Named() != nil && was.Live.Has(undo):
		return was.Live
	}
	return driver.Unnamed(x.request.Undo)
}

// previous is the artifact that the result reports as replaced.
func (x *change) previous() string {
	if x.request.Undo != "" {
		return x.request.Undo
	}
	return x.replaced().Pick(x.primary)
}

func (x *change) forward(ctx context.Context) error {
	if x.request.Undo != "" {
		if err := x.restore(ctx, x.want, x.replaced(), x.Undo); err != nil {
			return err
		}
		return x.confirm(ctx)
	}
	if !x.stands() {
		if err := x.bring(ctx, x.version, x.replaced()); err != nil {
			return err
		}
	}
	weight := x.want.Weight
	if len(x.want.Beside) == 0 {
		weight = 100
	}
	if err := x.share(ctx, x.version, weight); err != nil {
		return err
	}
	return x.confirm(ctx)
}

// modify runs a command that changes the environment, and records whether it affects
// traffic. With shift, apply starts a version without traffic.
func (x *change) modify(ctx context.Context, action string, command []string, version, previous driver.Version, weight *int) error {
	exposes := !x.reverting && (action == doesUndo || len(x.Shift) == 0 || weight != nil && *weight > 0)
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

// updateAttempt saves progress for the worker that settles the attempt if this one is lost.
func (x *change) updateAttempt(update func(*attempt)) {
	update(x.memory.attempt(x.request.Attempt))
	if err := x.memory.save(); err != nil {
		x.to.Note("cannot save the progress of the deployment: " + err.Error())
	}
}

// bring calls apply.
func (x *change) bring(ctx context.Context, version, previous driver.Version) error {
	return x.modify(ctx, doesApply, x.Apply, version, previous, nil)
}

// share calls shift, where the target has it.
func (x *change) share(ctx context.Context, version driver.Version, weight int) error {
	if len(x.Shift) == 0 {
		return nil
	}
	return x.modify(ctx, doesShift, x.Shift, version, x.replaced(), &weight)
}

// confirm asks status whether what is wanted is there. The commands have said so:
// where status cannot tell, that counts.
func (x *change) confirm(ctx context.Context) error {
	if len(x.Status) == 0 {
		return nil
	}
	now, err := x.ask(ctx)
	if err != nil {
		x.to.Note("what is there was not confirmed: " + err.Error())
		return nil
	}
	if !x.matches(now.versions, x.want) {
		return &deploy.Failure{Code: "not_there", Message: fmt.Sprintf("the commands ended well, but status says that there is %s instead of %s", now.versions, x.want)}
	}
	return nil
}

// restore brings versions back in the place of gone, by undo if that is given.
func (x *change) restore(ctx context.Context, to versions, gone driver.Version, undo []string) error {
	var err error
	switch {
	case len(undo) > 0:
		err = x.modify(ctx, doesUndo, undo, to.Live, gone, nil)
	case len(to.Live) == 0:
		return fmt.Errorf("nothing was there before, and without the command undo nobody can take %s away", gone)
	default:
		if err = x.bring(ctx, to.Live, gone); err == nil {
			err = x.share(ctx, to.Live, 100)
		}
	}
	if err == nil && len(to.Beside) > 0 {
		if err = x.bring(ctx, to.Beside, nil); err == nil {
			err = x.share(ctx, to.Beside, to.Weight)
		}
	}
	return err
}

// backTime is how long going back may take where the task has no timeout.
const backTime = 10 * time.Minute

// back takes back what a deployment did that failed for a reason, and gives what
// there is then; nil if nobody knows.
func (x *change) back(ctx context.Context, why error) (*versions, events.Result) {
	x.reverting = true
	if !x.touched {
		return x.was, driver.Untouched(ctx, why)
	}
	limit := backTime
	if x.request.Timeout > 0 {
		limit = max(time.Duration(x.request.Timeout), deploy.UndoTime)
	}
	result := driver.Back(ctx, x.to, why, limit, x.goBack)
	if result.Outcome == events.Inconclusive {
		return nil, result
	}
	return x.was, result
}

func (x *change) goBack(ctx context.Context) error {
	if x.was == nil {
		return errors.New("nobody knows what was there before; with the command status the target would tell")
	}
	if x.backAgain(ctx) {
		x.served = false // status confirms that the commands changed nothing
		return nil
	}
	if x.served {
		x.updateAttempt(func(a *attempt) { a.Reverted = true })
	}
	if x.stands() && x.share(ctx, x.version, x.was.Weight) == nil && (len(x.Status) == 0 || x.backAgain(ctx)) {
		return nil
	}
	undo := x.Undo
	if x.request.Undo != "" { // it is what failed
		undo = nil
	}
	if err := x.restore(ctx, *x.was, x.version, undo); err != nil {
		return err
	}
	if name := dropped(x.version, x.was.Live); name != "" && len(undo) == 0 && len(x.Status) == 0 {
		return fmt.Errorf("the artifact %s may still be there, because the target has no command undo that removes it", name)
	}
	if len(x.Status) > 0 && !x.backAgain(ctx) {
		return fmt.Errorf("status does not say that %s is there again", x.was)
	}
	return nil
}

// backAgain reports whether status says that everything is as it was. It takes over
// what kept names have now, so that going back does not overwrite that.
func (x *change) backAgain(ctx context.Context) bool {
	if len(x.Status) == 0 {
		return false
	}
	now, err := x.ask(ctx)
	if err != nil {
		return false
	}
	was := *x.was
	was.Live = x.withKept(was.Live, now.Live)
	x.was = &was
	return x.matches(now.versions, was)
}

func (x *change) succeeded(previous string) events.Result {
	if len(x.want.Live)+len(x.want.Beside) == 0 {
		x.count = 0
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": x.request.Artifact, "previous": previous, "instances": x.count, "url": x.url, "durationMs": 0}}
}
