package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// step is one evaluation of Step. s is the new state, changed in place.
type step struct {
	ctx   context.Context
	d     Definitions
	s     *State
	v     int64        // version of the record being made
	in    record.Input // of a person's command, By is the person
	as    string       // and this the name of their credential
	now   int64
	moves int                           // states entered, to stop a loop that waits for nothing
	newer map[string]*record.Deployment // of a retry: what went live since, by environment
	want  []string                      // environments whose rules want people to be asked
	mute  bool                          // evaluate to explain, not to decide: no decisions are recorded
	terse bool                          // explain only what one line says
	asked bool                          // explain to who asks: nothing of it is stored

	room *room // for tasks, in a record that was too large

	rejectError error // why the rule for rejecting the open approval cannot be evaluated
	out         Transition
}

// Step decides what input does to a run. prev is its state, nil for a start;
// v is the version that the new record will have; now is logical time in
// milliseconds. prev is not changed.
func Step(d Definitions, prev *State, v int64, in record.Input, now int64) Transition {
	if prev == nil && in.Start != nil {
		d = d.forRedeploy(in.Start.Redeploy)
	}
	x := &step{ctx: context.Background(), d: d.For(prev), v: v, in: in, as: in.By, now: now}
	x.out.Record = true
	x.out.Answer.Status = events.StatusApplied
	if prev != nil {
		x.s = prev.clone()
		x.now = max(now, prev.Now) // logical time never runs backwards
		x.s.Now = x.now
		x.slim(prev.Now)
		x.s.Seen = slices.DeleteFunc(x.s.Seen, func(s Seen) bool { return s.Until < x.now }) // they can no longer be repeated
		x.rename()
	}
	switch {
	case !in.Complete():
		x.unrecorded(events.StatusError, events.CodeInvalid, fmt.Sprintf("incomplete %q request", in.Kind))
	case in.Kind == record.InStart:
		x.start(prev)
	case prev == nil:
		x.unrecorded(events.StatusError, events.CodeNotFound, "run not found")
	default:
		ended := x.shed()
		x.dispatch()
		x.out.Record = x.out.Record || ended
	}
	if x.out.Record && x.s != nil && prev != nil {
		x.settle()
	}
	x.out.State = x.s
	if !x.out.Record {
		x.out.State = prev
		x.out.Events, x.out.Tasks, x.out.Decisions = nil, nil, nil
	}
	return x.out
}

func (x *step) dispatch() {
	switch in := x.in; in.Kind {
	case record.InAttemptStart:
		x.attemptStart(in.Attempt)
	case record.InAttemptFinish:
		x.attemptFinish(in.Attempt)
	case record.InAttemptLost:
		x.attemptLost(in.Attempt)
	case record.InTimer:
		x.timer()
	case record.InDecide:
		x.command(func() { x.decide(in.Decide) })
	case record.InCancel:
		x.command(func() { x.cancel(in.Cancel) })
	case record.InGranted:
		x.granted(in.Granted)
	case record.InFreed:
		x.freed(in.Freed)
	case record.InSendAnswer:
		x.sendAnswered(in.Sent)
	case record.InPause:
		x.command(func() { x.pause(in.Pause) })
	case record.InResume:
		x.command(func() { x.resume(in.Pause) })
	case record.InRetry:
		x.command(func() { x.retry(in.Retry) })
	case record.InBreakGlass:
		x.command(func() { x.breakGlass(in.Glass) })
	case record.InReview:
		x.command(func() { x.review(in.Review) })
	case record.InTell:
		x.command(func() { x.toTell(in.Tell) })
	case record.InSignal:
		x.signal(in.Signal)
	case record.InChildEnded:
		x.childEnded(in.Child)
	case record.InEnvState:
		x.environmentState(in.EnvState)
	case record.InProven:
		x.proven(in.Proof)
	case record.InVerdicts:
		x.takeVerdicts(in.Watch)
	case record.InPreempt:
		x.takePreemption(in.Preemption)
	case record.InKeyGranted:
		x.keyGranted(in.Key)
	case record.InKeyDenied:
		x.keyDenied(in.Key)
	default:
		x.unrecorded(events.StatusError, events.CodeInvalid, fmt.Sprintf("a run does not accept %q requests", in.Kind))
	}
}

// start makes the run. A repeat of the start finds the run there.
func (x *step) start(prev *State) {
	if prev != nil {
		x.out.At = 1
		x.unrecorded(events.StatusAlready, "", "")
		return
	}
	x.in.By = x.d.Now.Person(x.as)
	wf := x.d.Workflow
	inputs, action, what := x.in.Start.Inputs, workflows.ActRunRetry, "roll back or restart deployments of "
	var err error
	if x.in.Start.Redeploy == nil {
		action, what = workflows.ActRunStart, "start "
		inputs, err = ReadInputs(wf, inputs, x.in.Start.Text)
	}
	if err != nil {
		x.unrecorded(events.StatusError, events.CodeInvalid, err.Error())
		return
	}
	if !x.may(action) {
		x.unrecorded(events.StatusError, events.CodeDenied, x.denied(what+wf.Metadata.Name))
		return
	}
	if err = x.tooMuchInput(inputs); err != nil {
		x.unrecorded(events.StatusError, events.CodeInvalid, err.Error())
		return
	}
	x.s = &State{Workflow: wf.Metadata.Name, Def: wf.Origin.Digest, Catalog: cmp.Or(x.in.Start.Catalog, x.d.Now.Digest), Labels: wf.Metadata.Labels,
		Inputs: inputs, RequestedBy: x.in.By, Cause: x.in.Start.Cause, StartedAt: x.now, Now: x.now, Phase: phaseRunning}
	x.s.ID, x.s.Ran, x.s.Beside = x.in.Start.Run, x.in.Start.Running, x.in.Start.Beside
	x.s.Origin = originOf(wf.Origin)
	x.s.EventAt = x.in.Start.EventAt
	x.inherit(x.in.Start.Parent)
	initial, started := wf.Spec.Initial, events.Happening{Inputs: inputs, RequestedBy: x.s.RequestedBy, Cause: x.in.Start.Cause}
	if r := x.in.Start.Redeploy; r != nil {
		if initial, err = x.startRedeploy(x.in.Start); err != nil {
			x.unrecorded(events.StatusError, events.CodeConflict, err.Error())
			return
		}
		started.Redeploy, started.Environment, started.Reason = r.Kind, r.Environment, r.Reason
	}
	if x.s.Parent == nil && x.d.Now.OnlyReleases(wf) { // there is nothing that somebody has written
		x.s.AuthorsSet = true
	}
	x.knowStarter()
	for _, st := range wf.Ordered() {
		for _, a := range st.Approvals() {
			x.know(a.Exclude...)
		}
	}
	x.s.Beat = cmp.Or(x.in.Start.Beat, Heartbeat.Milliseconds())
	x.s.BeatLimit = cmp.Or(x.in.Start.BeatLimit, HeartbeatTimeout.Milliseconds())
	x.s.Core, x.s.URL, x.s.Slim = x.in.Start.Core, x.in.Start.URL, x.in.Start.Slim
	x.s.Quotes = x.in.Start.Quotes
	x.s.Title = x.title()
	key, err := x.key()
	if err == nil {
		err = x.forbidden(initial, "")
	}
	if err != nil {
		x.unrecorded(events.StatusError, events.CodeInvalid, err.Error())
		return
	}
	x.emit(events.RunStarted, started)
	x.recordExpedited()
	if key != "" {
		x.s.Key = &Key{Key: key}
	}
	x.enterWithKey(initial)
	x.settle()
}

var errPattern = errors.New("does not match the pattern")

// ReadInputs converts the inputs of a run to their declared types. Its error is an
// *events.InputErrors that lists every problem. If text is set, strings are parsed
// as the declared type, as on a command line.
func ReadInputs(wf *workflows.Workflow, given record.Values, text bool) (record.Values, error) {
	out := record.Values{}
	var problems []events.InputError
	for _, name := range sortedKeys(given) {
		if wf.Spec.Inputs[name] == nil {
			problems = append(problems, events.InputError{Input: name, Code: events.InputUnknown, Message: "unknown (" + inputList(wf) + ")"})
		}
	}
	for _, name := range sortedKeys(wf.Spec.Inputs) {
		decl := wf.Spec.Inputs[name]
		v, ok := given[name]
		if !ok || v == nil {
			if decl.Default == nil {
				problems = append(problems, events.InputError{Input: name, Code: events.InputMissing, Message: fmt.Sprintf("required (%s)", decl.Type)})
				continue
			}
			v = decl.Default
		}
		v, err := readInput(decl, v, text)
		if err != nil {
			code := events.InputInvalid
			if errors.Is(err, errPattern) {
				code = events.InputPattern
			}
			problems = append(problems, events.InputError{Input: name, Code: code, Message: err.Error()})
			continue
		}
		out[name] = v
	}
	if len(problems) > 0 {
		return nil, &events.InputErrors{Workflow: wf.Metadata.Name, Errors: problems}
	}
	return out, nil
}

// strictTime gives a time in the form that expressions and workers read. People
// also write it as Penstock prints it, with a space. Other text stays as it is.
func strictTime(text string) string {
	if _, err := workflows.Type("timestamp").Conform(text); err != nil {
		if at, err := events.ParseTime(text); err == nil {
			return at.Format(time.RFC3339Nano)
		}
	}
	return text
}

func readInput(decl *workflows.Input, v any, text bool) (any, error) {
	if decl.Secret {
		return readMask(v)
	}
	t := workflows.Type(decl.Type)
	if s, isText := v.(string); isText && t == "timestamp" {
		v = strictTime(s)
	}
	var err error
	if s, isText := v.(string); isText && text {
		v, err = t.ParseInput(s)
	} else {
		v, err = t.Conform(v)
	}
	if err != nil {
		return nil, err
	}
	if s, ok := v.(string); ok && !matches(decl.Pattern, s) {
		return nil, fmt.Errorf("%q %w %s", s, errPattern, decl.Pattern)
	}
	if !record.Plain(v) {
		return nil, fmt.Errorf("%s is not a valid number", record.Text(v))
	}
	if len(decl.Enum) > 0 && !slices.ContainsFunc(decl.Enum, func(e any) bool {
		c, err := t.Conform(e)
		return err == nil && reflect.DeepEqual(c, v)
	}) {
		return nil, fmt.Errorf("%s is not one of %s", record.Text(v), record.Text(decl.Enum))
	}
	return v, nil
}

// matches reports whether a text matches a pattern, where there is one.
func matches(pattern, text string) bool {
	if pattern == "" {
		return true
	}
	ok, err := regexp.MatchString(pattern, text)
	return ok && err == nil
}

func inputList(wf *workflows.Workflow) string {
	if len(wf.Spec.Inputs) == 0 {
		return "the workflow has no inputs"
	}
	return "the workflow accepts " + joinWords(sortedKeys(wf.Spec.Inputs))
}

// title is what people call the run.
func (x *step) title() string {
	if x.s.Redeploy != nil {
		return x.redeployTitle()
	}
	if t := x.d.Workflow.Spec.Title; t != nil {
		if v, err := x.data("title", t, nil); err == nil && x.s.Quotes {
			return strings.Join(strings.Fields(record.Text(v)), " ")
		} else if err == nil {
			return record.Text(v)
		}
	}
	return x.d.Workflow.Metadata.Name
}

// command runs a person's command once: a repeat, by the same person with the
// same id, is answered as before. While there are too many that could be
// repeated, nothing is taken but a cancel that applies.
func (x *step) command(do func()) {
	for _, seen := range x.s.Seen {
		if seen.is(x.in.ID, x.in.Kind, x.as) {
			x.out.At = seen.V
			x.out.Answer = seen.Answer
			if seen.Answer.Status == events.StatusApplied {
				x.out.Answer.Status = events.StatusAlready
			}
			x.out.Record = false
			return
		}
	}
	x.in.By = x.d.Now.Person(x.as)
	crowded := x.crowded()
	if crowded != "" && x.in.Kind != record.InCancel {
		x.unrecorded(events.StatusBusy, "", crowded)
		return
	}
	do()
	if crowded != "" && x.out.Answer.Status != events.StatusApplied {
		x.out.Record = false
	}
	if x.out.Record {
		x.remember(x.in.ID, x.as)
	}
}

// crowded says why no more commands are taken, of this person or of anybody,
// or "". What is remembered of them stands in every record, and must leave
// room in it for what workers report. The bound for each person keeps one who
// repeats themselves without end from shutting out the others.
func (x *step) crowded() string {
	all, theirs, first := 0, 0, int64(0)
	for _, seen := range x.s.Seen {
		if seen.Kind == record.InAttemptFinish || seen.Kind == record.InTell { // those are no people's
			continue
		}
		if all++; seen.By == x.as || x.d.Now.Person(seen.By) == x.in.By {
			if theirs++; theirs == 1 {
				first = seen.Until
			}
		}
	}
	within := fmt.Sprintf("commands for this run within %.0f minutes", commandValidity.Minutes())
	switch {
	case theirs >= maxSeenOf:
		return fmt.Sprintf("too many requests: %s has sent %d %s; try again after %s", x.in.By, theirs, within, x.clock().Time(at(first+1)))
	case all >= maxSeen:
		return fmt.Sprintf("too many requests: users have sent %d %s; try again later", all, within)
	}
	return ""
}

func (s Seen) is(id, kind, by string) bool { return s.ID == id && s.Kind == kind && s.By == by }

// remember keeps the answer to the input for a repeat.
func (x *step) remember(id, by string) {
	validity := commandValidity
	if x.in.Kind == record.InTell {
		validity = tellValidity
	}
	x.s.Seen = append(x.s.Seen, Seen{ID: id, Kind: x.in.Kind, By: by, V: x.v, Until: x.now + validity.Milliseconds(), Answer: x.out.Answer})
}

// settle carries on whatever an input may have made possible: an arm that was
// held, an approval that is now complete, tasks that have all ended.
func (x *step) settle() {
	defer x.lookLater()
	defer x.sweep()
	for _, t := range x.s.Tasks {
		if t.Status == taskBarred && !x.paused() && x.keptFrom(t) == "" { // its pool takes it by now
			x.again(t)
		}
	}
	x.yieldToRollbacks()
	x.rollOn()
	switch x.s.Phase {
	case phaseRunning:
		x.proceed()
		x.watchVersions()
	case phaseFinally:
		x.implicitApproval()
		x.closeIfFinished()
	}
}

// sweep drops notifications, undos and samples that have ended.
func (x *step) sweep() {
	x.s.Tasks = slices.DeleteFunc(x.s.Tasks, func(t *Task) bool { return (t.Detached || t.Of != "") && t.Status == taskDone })
}

// may reports whether the sender of the input is allowed an action on this
// workflow. What an event starts was allowed when its trigger was, and what a
// run starts when that run was.
func (x *step) may(action string) bool {
	if x.in.Kind == record.InStart && (x.in.Start.Cause != nil || x.in.Start.Parent != nil) {
		return true
	}
	return x.d.Now.Permits(x.roles(), action, workflows.RunOf(x.d.Workflow))
}

func (x *step) denied(what string) string {
	return deniedText(x.in.By, x.roles(), what)
}

func deniedText(who string, roles []string, what string) string {
	if len(roles) == 0 {
		return fmt.Sprintf("%s is not allowed to %s: this user has no role", who, what)
	}
	return fmt.Sprintf("%s is not allowed to %s: no permission grants it to %s", who, what, heldRolesText(roles))
}

// refuse records that a command was refused and why.
func (x *step) refuse(typ, code, reason string) {
	x.out.Answer = record.Answer{Status: events.StatusRefused, Code: code, Reason: reason}
	h := events.Happening{By: x.in.By, Reason: reason, State: x.s.At}
	if x.in.Decide != nil {
		h.Decision, h.Comment = x.in.Decide.Decision, x.in.Decide.Comment
	}
	x.emit(typ, h)
}

// unrecorded answers without a record.
func (x *step) unrecorded(status, code, reason string) {
	x.out.Record = false
	x.out.Answer = record.Answer{Status: status, Code: code, Reason: reason}
}

// emit adds an event, with what every event says.
func (x *step) emit(typ string, h events.Happening) {
	h.Run, h.Workflow, h.Title, h.Record = x.s.ID, x.s.Workflow, x.s.Title, x.v
	if x.in.Large > 0 { // the state has them
		h.Inputs, h.Outputs = nil, nil
	}
	if x.out.Events == nil {
		x.out.Events = make([]record.Emitted, 0, 4) // as many as most steps have
	}
	x.out.Events = append(x.out.Events, record.Emitted{Type: typ, Data: h})
}

// send tells another aggregate something, until it answers.
func (x *step) send(to, id string, in record.Input) {
	x.s.Sent++
	in.ID = record.Derive("send", x.s.ID, x.s.Sent)
	in.By = "run:" + x.s.ID
	x.s.Outbox = append(x.s.Outbox, record.Send{To: to, ID: id, Input: in})
}

// sendAnswered takes the answer to something that was sent.
func (x *step) sendAnswered(sent *record.Sent) {
	i := slices.IndexFunc(x.s.Outbox, func(m record.Send) bool { return m.Input.ID == sent.ID })
	if i < 0 {
		x.unrecorded(events.StatusAlready, "", "")
		return
	}
	m := x.s.Outbox[i]
	x.s.Outbox = slices.Delete(x.s.Outbox, i, i+1)
	if taken := sent.Status == events.StatusApplied || sent.Status == events.StatusAlready; !taken && m.Input.Kind == record.InStart {
		if t := x.childOf(m.ID); t != nil {
			x.end(t, events.Failed, nil, &events.TaskError{Code: "child_refused", Message: sent.Reason})
		}
	}
	if m.Input.Kind == record.InFlagShare {
		x.shared(sent)
	}
}
