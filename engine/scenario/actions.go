package scenario

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// IDs of the other runs that a scenario simulates.
const (
	earlierRunID    = "earlier"
	lockHolderRunID = "another"
	contenderRunID  = "third"
)

// startRun sets up the initial state and starts the main run. It returns false if
// the start is rejected.
func (w *simulation) startRun() bool {
	for _, name := range sortedKeys(w.spec.Environments) {
		w.setUpEnvironment(name, w.spec.Environments[name])
	}
	w.timeline = nil // setup is not part of the timeline
	for i, p := range w.spec.People {
		w.scheduleAfterStart(p.At.D(), priorityUser, func() { w.performUserAction(i, p) })
	}
	for i, e := range w.spec.Events {
		w.scheduleAfterStart(e.At.D(), priorityEvent, func() { w.deliverEvent(i, e) })
	}
	in, err := w.startInput()
	if err != nil {
		w.recordStartFailure("spec.trigger", err.Error())
		return false
	}
	w.simulateKeyContention(in)
	a := w.getOrCreateAggregate(record.Run, mainRunID)
	if answer := w.sendInput(a, in); a.state == nil {
		w.recordStartFailure("spec.workflow", answer.Reason)
		return false
	}
	return true
}

// recordStartFailure records that the run did not start. That fails the scenario
// unless it was expected.
func (w *simulation) recordStartFailure(path, reason string) {
	w.startError = reason
	w.addNote("", "the run did not start: %s", reason)
	if !w.spec.Expect.NotStarted {
		w.addFailure(path, "the run did not start: %s", reason)
	}
}

// startInput returns the input that starts the run on behalf of a user, a
// placeholder event or the scenario's trigger event.
func (w *simulation) startInput() (record.Input, error) {
	by := w.spec.Facts.RequestedBy
	start := &record.Start{Run: mainRunID, Workflow: w.spec.Workflow, Inputs: record.Values{}}
	for name, v := range w.spec.Inputs {
		start.Inputs[name] = workflows.Normal(v)
	}
	if w.spec.Trigger != nil {
		return w.triggerStartInput()
	}
	var err error
	if wf := w.catalog.Workflows[w.spec.Workflow]; wf != nil {
		if start.Inputs, w.secrets, err = run.HideSecrets(wf, start.Inputs, secretMask); err != nil {
			return record.Input{}, err
		}
	}
	if source, isEvent := strings.CutPrefix(by, "event:"); isEvent || by == "" {
		if by == "" {
			by, source = "event:scenario", "scenario"
		}
		start.Cause = &events.Cause{ID: "1", Source: source, Type: "dev.penstock.scenario.v1"}
	}
	return record.Input{ID: "start", Kind: record.InStart, By: by, Start: start}, nil
}

// secretMask returns a deterministic mask for a secret input.
func secretMask(input, value string) string {
	sum := sha256.Sum256([]byte(input + "\x00" + value))
	return run.Mask(hex.EncodeToString(sum[:16]))
}

// triggerStartInput evaluates the workflow's triggers for the scenario's event and
// returns the resulting start input.
func (w *simulation) triggerStartInput() (record.Input, error) {
	ev, raw, err := w.buildEvent("trigger", w.spec.Trigger)
	if err != nil {
		return record.Input{}, err
	}
	only := *w.catalog
	only.Workflows = map[string]*workflows.Workflow{w.spec.Workflow: w.catalog.Workflows[w.spec.Workflow]}
	by := w.spec.Facts.RequestedBy
	if by == "" {
		by = "event:" + ev.Source
	}
	t := env.StepEvent(&only, nil, 1, record.Input{ID: ev.ID, Kind: record.InEvent, By: by, Event: raw}, w.now)
	w.trace.decisions = append(w.trace.decisions, t.Decisions...)
	e, _ := t.State.(*env.Event)
	if e == nil || len(e.Outbox) == 0 {
		reason := t.Answer.Reason
		if e != nil {
			reason = strings.Join(e.Reasons, "; ")
		}
		return record.Input{}, errors.New(reason)
	}
	in := e.Outbox[0].Input
	in.Start = new(*in.Start)
	in.Start.Run = mainRunID
	return in, nil
}

// simulateKeyContention makes another run hold the concurrency lock before the main
// run starts, or request it later.
func (w *simulation) simulateKeyContention(in record.Input) {
	wf := w.catalog.Workflows[w.spec.Workflow]
	if w.spec.Key == nil || wf == nil {
		return
	}
	defs := run.Definitions{Workflow: wf, Kinds: w.catalog.Kinds, Now: w.catalog}
	in.Deployed = w.liveVersions(defs, nil)
	t := run.Step(defs, nil, 1, in, w.now) // do a dry run of the start to compute the concurrency key
	if t.State == nil || t.State.Key == nil {
		return
	}
	a := w.getOrCreateAggregate(record.Key, t.State.Key.Key)
	claim := record.Claim{Key: a.id, Run: lockHolderRunID, Policy: wf.Spec.Concurrency.Policy}
	ask := func() {
		w.sendInput(a, record.Input{ID: "request/another", Kind: record.InKeyRequest, By: "run:" + lockHolderRunID, Key: &claim})
	}
	if d := w.spec.Key.LockedFor; d > 0 {
		ask()
		w.scheduleAfterStart(d.D(), priorityEvent, func() {
			w.addNote("", "another run releases the key %s", a.id)
			release := claim
			if k, ok := a.state.(*env.Key); ok && k.Holder != nil {
				release.Grant = k.Holder.Grant
			}
			w.sendInput(a, record.Input{ID: "release/another", Kind: record.InKeyRelease, By: "run:" + lockHolderRunID, Key: &release})
		})
	}
	if d := w.spec.Key.WantedAt; d > 0 {
		w.scheduleAfterStart(d.D(), priorityEvent, func() {
			w.addNote("", "another run requests the key %s", a.id)
			claim.Run = contenderRunID
			ask()
		})
	}
}

// setUpEnvironment puts an environment in its initial state: earlier deployments,
// flag state, lock and holds.
func (w *simulation) setUpEnvironment(name string, s *workflows.Situation) {
	a := w.getOrCreateAggregate(record.Environment, w.catalog.Known(name))
	before := earlierVersions(s)
	for i, artifacts := range before {
		w.deployEarlier(a, i+1, artifacts, nil)
	}
	grant := int64(0)
	if s.Share > 0 {
		id := fmt.Sprint(earlierRunID, len(before)+1)
		grant = w.acquireLock(a, id)
		w.sendInput(a, record.Input{ID: "share/" + id, Kind: record.InFlagShare, By: "run:" + id, Share: &record.FlagShare{Run: id, Grant: grant, Share: s.Share}})
		w.sendInput(a, record.Input{ID: "release/" + id, Kind: record.InEnvRelease, By: "run:" + id, Release: &record.EnvRelease{Run: id, Grant: grant}})
	}
	if s.Off {
		w.sendInput(a, record.Input{ID: "off", Kind: record.InFlagOff, By: "scenario", Admin: true, Hold: &events.HoldEnvironment{ID: "off", Environment: name}})
	}
	if s.LockedFor > 0 {
		grant = w.acquireLock(a, lockHolderRunID)
		w.scheduleAfterStart(s.LockedFor.D(), priorityEvent, func() {
			w.addNote("", "another run unlocks %s", name)
			w.sendInput(a, record.Input{ID: "release/another", Kind: record.InEnvRelease, By: "run:" + lockHolderRunID, Release: &record.EnvRelease{Run: lockHolderRunID, Grant: grant}})
		})
	}
	for i, h := range s.Held {
		if h.From == 0 {
			w.applyHold(a, i, h)
			continue
		}
		w.scheduleAfterStart(h.From.D(), priorityUser, func() { w.applyHold(a, i, h) })
	}
}

// acquireLock grants an environment to a simulated run, ignoring its deployment
// windows, and returns the grant number.
func (w *simulation) acquireLock(a *aggregate, id string) int64 {
	w.sendInput(a, record.Input{ID: "request/" + id, Kind: record.InEnvRequest, By: "run:" + id, Request: &record.EnvRequest{Run: id, Glass: true}})
	if e, ok := a.state.(*env.Environment); ok && e.Holder != nil && e.Holder.Run == id {
		return e.Holder.Grant
	}
	return 0
}

// applyHold blocks deployments to an environment.
func (w *simulation) applyHold(a *aggregate, i int, h *workflows.Hold) {
	id := fmt.Sprint("hold", i+1)
	hold := &events.HoldEnvironment{ID: id, Environment: a.id, Reason: h.Reason}
	if h.To > 0 {
		hold.Until = time.UnixMilli(w.start + h.To.D().Milliseconds()).UTC()
	}
	answer := w.sendInput(a, record.Input{ID: id, Kind: record.InEnvHold, By: "scenario", Admin: true, Hold: hold})
	if answer.Status != events.StatusApplied {
		w.addFailure(workflows.Join("spec.environments", a.id), "cannot hold the environment: %s", answer.Reason)
	}
}

// performUserAction applies a user's action and checks that it is accepted or
// rejected as expected.
func (w *simulation) performUserAction(i int, p *workflows.PersonAct) {
	at := fmt.Sprintf("spec.people[%d]", i)
	a, in, what := w.userActionInput(i, p)
	timelineLen := len(w.timeline)
	answer := w.sendInput(a, in)
	if len(w.timeline) == timelineLen { // add a note only if the action produced no timeline event of its own
		w.addNote(a.pathPrefix, "%s %s: %s", p.User, what, joinWithColon(answer.Status, answer.Reason))
	}
	refused := answer.Status != events.StatusApplied && answer.Status != events.StatusAlready
	w.rejectedActions[i] = refused
	switch {
	case refused && p.Expect != "refused":
		w.addFailure(at, "%s %s at %s: expected to be accepted, but was refused: %s", p.User, what, workflows.ShortDuration(p.At.D()), answer.Reason)
	case !refused && p.Expect == "refused":
		w.addFailure(at, "%s %s at %s: expected to be refused, but was accepted", p.User, what, workflows.ShortDuration(p.At.D()))
	}
}

// userActionInput returns the target aggregate, the engine command and a description
// for a user's action.
func (w *simulation) userActionInput(i int, p *workflows.PersonAct) (*aggregate, record.Input, string) {
	id := fmt.Sprint("act", i+1)
	a := w.getOrCreateAggregate(record.Run, mainRunID)
	in := record.Input{ID: p.User + ":" + id, By: p.User, Via: "scenario"}
	switch {
	case p.Cancels:
		in.Kind, in.Cancel = record.InCancel, &events.CancelRun{ID: id, Run: a.id, Reason: p.Comment}
		return a, in, "cancels"
	case p.Pauses, p.Resumes:
		what := "pauses"
		in.Kind, in.Pause = record.InPause, &events.PauseRun{ID: id, Run: a.id, Reason: p.Comment}
		if p.Resumes {
			in.Kind, what = record.InResume, "resumes"
		}
		return a, in, what
	case p.Retries != "":
		in.Kind, in.Retry = record.InRetry, &events.RetryRun{ID: id, Run: a.id, From: p.Retries, Reason: p.Comment, Secrets: w.secretInputMasks(a)}
		return a, in, "retries from " + p.Retries
	case p.BreaksGlass != "":
		reason := p.Comment
		if reason == "" {
			reason = "scenario"
		}
		in.Kind, in.Glass = record.InBreakGlass, &events.BreakGlass{ID: id, Run: a.id, Environment: p.BreaksGlass, Reason: reason}
		return a, in, "uses an emergency override for " + p.BreaksGlass
	case p.SwitchesOff != "", p.SwitchesOn != "":
		what, place := "turns on ", p.SwitchesOn
		if in.Kind = record.InFlagOn; p.SwitchesOff != "" {
			in.Kind, what, place = record.InFlagOff, "turns off ", p.SwitchesOff
		}
		in.Hold = &events.HoldEnvironment{ID: id, Environment: place, Reason: p.Comment}
		return w.getOrCreateAggregate(record.Environment, w.catalog.Known(place)), in, what + place
	}
	d := &events.Decide{ID: id, Comment: p.Comment, To: p.To, Inputs: p.Inputs}
	var state, what string
	for _, c := range []struct{ verb, state, decision string }{{"approves", p.Approves, events.Approve}, {"rejects", p.Rejects, events.Reject},
		{"requests changes at", p.RequestsChanges, events.RequestChanges}, {"withdraws from", p.Withdraws, events.Withdraw},
		{"delegates", p.Delegates, events.Delegate}, {"escalates", p.Escalates, events.Escalate}} {
		if c.state != "" {
			state, d.Decision, what = c.state, c.decision, c.verb+" "+c.state
		}
	}
	if d.Decision == events.Approve && p.NotBefore > 0 {
		d.Decision, d.NotBefore = events.Defer, time.UnixMilli(w.start+p.NotBefore.D().Milliseconds()).UTC()
	}
	a, d.State = w.resolveRunPath(state)
	d.Run, d.Content = a.id, w.pendingContentDigest(a, d.State)
	in.Kind, in.Decide = record.InDecide, d
	return a, in, what
}

// secretInputMasks returns the masks of a run's secret inputs, which a retry must
// supply.
func (w *simulation) secretInputMasks(a *aggregate) map[string]string {
	given := map[string]string{}
	if a.runState() == nil {
		return nil
	}
	for name, v := range a.runState().Inputs {
		if mask, ok := v.(string); ok && w.secrets[mask] != "" {
			given[name] = mask
		}
	}
	return given
}

// resolveRunPath returns the innermost run that contains a state path, and the path
// relative to that run.
func (w *simulation) resolveRunPath(path string) (*aggregate, string) {
	best := w.getOrCreateAggregate(record.Run, mainRunID)
	for _, a := range w.aggregates {
		if a.typ == record.Run && a.runState() != nil && len(a.pathPrefix) >= len(best.pathPrefix) && strings.HasPrefix(path, a.pathPrefix) {
			best = a
		}
	}
	return best, strings.TrimPrefix(path, best.pathPrefix)
}

// pendingContentDigest returns the content digest of the approval that is pending in
// state, or "".
func (w *simulation) pendingContentDigest(a *aggregate, state string) string {
	if s := a.runState(); s != nil && s.Open != nil && s.Open.State == state {
		return s.Open.Content
	}
	return ""
}

// buildEvent converts a scenario's entry to a validated CloudEvent and its JSON
// encoding.
func (w *simulation) buildEvent(id string, e *workflows.EventAct) (events.Event, []byte, error) {
	ev := events.Event{ID: id, Source: e.Source, Type: e.Type, Subject: e.Subject, Time: time.UnixMilli(w.now).UTC()}
	if ev.Source == "" {
		ev.Source = "scenario"
	}
	if e.Data != nil {
		ev.Data, _ = json.Marshal(e.Data) // values from YAML can always be encoded as JSON
	}
	raw, err := json.Marshal(ev)
	if err == nil {
		err = ev.Validate()
	}
	return ev, raw, err
}

// deliverEvent sends an event to every run that is listening for it.
func (w *simulation) deliverEvent(i int, e *workflows.EventAct) {
	ev, raw, err := w.buildEvent(fmt.Sprint("event", i+1), e)
	if err != nil {
		w.addFailure(fmt.Sprintf("spec.events[%d]", i), "invalid event: %v", err)
		return
	}
	w.addNote("", "event %s arrives", e.Type)
	cause := events.Cause{ID: ev.ID, Source: ev.Source, Type: ev.Type}
	for _, a := range slices.Clone(w.aggregates) {
		if s := a.runState(); s != nil && slices.ContainsFunc(s.Listens(), func(typ string) bool { return workflows.Match(typ, ev.Type) }) {
			w.sendInput(a, record.Input{ID: ev.ID, Kind: record.InSignal, By: "event:" + ev.Source, Signal: &record.Signal{Cause: cause, Event: raw}})
		}
	}
}
