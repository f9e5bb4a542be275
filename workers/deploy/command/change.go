package command

import (
	"context"
	"errors"
	"fmt"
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
	served    bool // a command has affected traffic, as far as is known
	reverting bool // the deployment has failed
}

// deploy carries the request out. In the end the wanted versions are there, or
// those from before, or the result says that nobody knows.
func (x *change) deploy(ctx context.Context) events.Result {
	err := x.prepare(ctx)
	if err == nil {
		err = x.plan(ctx)
	}
	if err == nil && x.was != nil && x.request.Undo != "" && x.was.is(x.want) && driver.Same(x.was.Beside, x.want.Beside) {
		x.to.Note("nothing is to be undone: what it brings back is there")
		return x.succeeded(x.request.Undo)
	}
	if err == nil {
		err = x.fetchAll(ctx)
	}
	if err == nil {
		err = x.memory.begin(x.request.Attempt, x.request.Fence, x.was, x.want)
	}
	if err != nil {
		return driver.Untouched(ctx, err)
	}
	now, result := &x.want, events.Result{}
	if err := x.forward(ctx); err != nil {
		now, result = x.back(ctx, err)
		result = driver.WithServed(result, x.served)
	} else {
		result = x.succeeded(x.replaced())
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
	x.want = versions{Live: r.Artifact}
	switch {
	case r.Undo == "" && r.Step > 0 && r.Weight < 100 && !driver.Same(was.Live, r.Artifact):
		x.want = versions{Live: was.Live, Beside: r.Artifact, Weight: r.Weight}
	case r.Undo == "" || x.was == nil:
	case was.Beside != "" && driver.Same(was.Beside, r.Undo):
		x.want = versions{Live: was.Live}
	case driver.Same(was.Live, r.Artifact):
		x.want = was
	case !driver.Same(was.Live, r.Undo):
		return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("there is %s instead of %s, which should be rolled back; a person must decide", was, events.ShortArtifact(r.Undo))}
	}
	if r.Removes() && r.Action == "" && x.memory.blind(r.Undo) {
		return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("nobody knows what was there before %s, so a person must decide; with the command status the target would tell", events.ShortArtifact(r.Undo))}
	}
	return nil
}

// look gives what there is: what status says, else what this worker remembers.
func (x *change) look(ctx context.Context) (*versions, error) {
	if len(x.Status) == 0 {
		return x.memory.Now, nil
	}
	answer, err := x.ask(ctx)
	return &answer.versions, err
}

func (x *change) ask(ctx context.Context) (said, error) {
	answer, err := x.run(ctx, doesStatus, x.Status, x.request.Artifact, "", nil)
	if err == nil && !answer.Known {
		err = &deploy.Failure{Code: codeBadStatus, Message: `status must print {"artifact": "sha256:…"} as its last line, with "" if nothing is there`}
	}
	return answer, err
}

// fetchAll gets the files of the artifact, and of the one to which a failure
// would go back: later may be too late.
func (x *change) fetchAll(ctx context.Context) error {
	err := x.fetch(ctx, x.request.Artifact)
	if err == nil && x.was != nil && (len(x.Undo) == 0 || x.request.Undo != "") {
		err = errors.Join(x.fetch(ctx, x.was.Live), x.fetch(ctx, x.was.Beside))
	}
	return err
}

// stands reports whether the artifact is there since an earlier step of its canary.
func (x *change) stands() bool {
	return x.request.Undo == "" && x.request.Step > 1 && x.was != nil && driver.Same(x.was.Beside, x.request.Artifact)
}

// replaced is the artifact that the deployment replaces.
func (x *change) replaced() string {
	switch {
	case x.request.Undo != "":
		return x.request.Undo
	case x.was != nil:
		return x.was.Live
	}
	return ""
}

func (x *change) forward(ctx context.Context) error {
	r := x.request
	if r.Undo != "" {
		if err := x.restore(ctx, x.want, r.Undo, x.Undo); err != nil {
			return err
		}
		return x.confirm(ctx)
	}
	if !x.stands() {
		if err := x.bring(ctx, r.Artifact, x.replaced()); err != nil {
			return err
		}
	}
	weight := x.want.Weight
	if x.want.Beside == "" {
		weight = 100
	}
	if err := x.share(ctx, r.Artifact, weight); err != nil {
		return err
	}
	return x.confirm(ctx)
}

// modify runs a command that changes the environment, and records whether it affects
// traffic. With shift, apply starts a version without traffic.
func (x *change) modify(ctx context.Context, action string, command []string, artifact, previous string, weight *int) error {
	exposes := !x.reverting && (action == doesUndo || len(x.Shift) == 0 || weight != nil && *weight > 0)
	if exposes {
		x.updateAttempt(func(a *attempt) { a.Exposed = true })
	}
	touched := x.touched
	x.touched = false
	_, err := x.run(ctx, action, command, artifact, previous, weight)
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
func (x *change) bring(ctx context.Context, artifact, previous string) error {
	return x.modify(ctx, doesApply, x.Apply, artifact, previous, nil)
}

// share calls shift, where the target has it.
func (x *change) share(ctx context.Context, artifact string, weight int) error {
	if len(x.Shift) == 0 {
		return nil
	}
	return x.modify(ctx, doesShift, x.Shift, artifact, x.replaced(), &weight)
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
	if !now.is(x.want) {
		return &deploy.Failure{Code: "not_there", Message: fmt.Sprintf("the commands ended well, but status says that there is %s instead of %s", now.versions, x.want)}
	}
	return nil
}

// restore brings versions back in the place of gone, by undo if that is given.
func (x *change) restore(ctx context.Context, to versions, gone string, undo []string) error {
	var err error
	switch {
	case len(undo) > 0:
		err = x.modify(ctx, doesUndo, undo, to.Live, gone, nil)
	case to.Live == "":
		return fmt.Errorf("nothing was there before, and without the command undo nobody can take %s away", events.ShortArtifact(gone))
	default:
		if err = x.bring(ctx, to.Live, gone); err == nil {
			err = x.share(ctx, to.Live, 100)
		}
	}
	if err == nil && to.Beside != "" {
		if err = x.bring(ctx, to.Beside, ""); err == nil {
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
	if x.stands() && x.share(ctx, x.request.Artifact, x.was.Weight) == nil && (len(x.Status) == 0 || x.backAgain(ctx)) {
		return nil
	}
	undo := x.Undo
	if x.request.Undo != "" { // it is what failed
		undo = nil
	}
	if err := x.restore(ctx, *x.was, x.request.Artifact, undo); err != nil {
		return err
	}
	if len(x.Status) > 0 && !x.backAgain(ctx) {
		return fmt.Errorf("status does not say that %s is there again", x.was)
	}
	return nil
}

// backAgain reports whether status says that everything is as it was.
func (x *change) backAgain(ctx context.Context) bool {
	if len(x.Status) == 0 {
		return false
	}
	now, err := x.ask(ctx)
	return err == nil && now.is(*x.was)
}

func (x *change) succeeded(previous string) events.Result {
	if x.want.Live == "" && x.want.Beside == "" {
		x.count = 0
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": x.request.Artifact, "previous": previous, "instances": x.count, "url": x.url, "durationMs": 0}}
}
