package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// step is the context of one call of Step. s is the new state, which is modified in
// place.
type step struct {
	ctx                 context.Context
	d                   Definitions
	s                   *State
	version             int64        // version of the record being written
	in                  record.Input // for a user command, By is the user
	credential          string       // name of the credential that sent the input
	now                 int64
	statesEntered       int                           // used to detect a loop that never waits
	newerDeployments    map[string]*record.Deployment // for a retry, by environment: what went live since the run started
	envsNeedingApproval []string                      // environments whose rules require an approval to be requested
	dryRun              bool                          // evaluate only to explain; record no decisions
	summaryOnly         bool                          // explain only what a one-line summary needs
	forQuery            bool                          // the explanation answers a query and is not stored

	budget *recordBudget // space left for tasks, if the record was too large
	probe  *Probe        // set while a backtest replays the step

	rejectError error // why the reject rule of the open approval cannot be evaluated
	out         Transition
}

// Step applies an input to a run. prev is the run's state, or nil for a start, and
// is not modified. v is the version of the new record, and now is the logical time
// in Unix milliseconds.
func Step(d Definitions, prev *State, v int64, in record.Input, now int64) Transition {
	return stepWithProbe(d, prev, v, in, now, nil)
}

func stepWithProbe(d Definitions, prev *State, v int64, in record.Input, now int64, probe *Probe) Transition {
	if prev == nil && in.Start != nil {
		d = d.forRedeploy(in.Start.Redeploy)
	}
	x := &step{ctx: context.Background(), d: d.For(prev), version: v, in: in, credential: in.By, now: now, probe: probe}
	x.out.Record = true
	x.out.Answer.Status = events.StatusApplied
	if prev != nil {
		x.s = prev.clone()
		x.now = max(now, prev.Now) // logical time never decreases
		x.s.Now = x.now
		x.pruneUnreadOutputs(prev.Now)
		x.s.Seen = slices.DeleteFunc(x.s.Seen, func(s Seen) bool { return s.Until < x.now }) // forget commands that are too old to be retried
		x.updateUserNames()
	}
	switch {
	case !in.Complete():
		x.replyWithoutRecord(events.StatusError, events.CodeInvalid, fmt.Sprintf("incomplete %q request", in.Kind))
	case in.Kind == record.InStart:
		x.startRun(prev)
	case prev == nil:
		x.replyWithoutRecord(events.StatusError, events.CodeNotFound, "run not found")
	default:
		if in.Kind != record.InIdentify {
			x.storeIdentifications()
		}
		x.addOpeners()
		x.s.Regressions = in.Regressions
		ended := x.shedLargeResults()
		x.dispatch()
		x.out.Record = x.out.Record || ended
	}
	if x.out.Record && x.s != nil && prev != nil {
		x.reconcile()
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
		x.handleAttemptStart(in.Attempt)
	case record.InAttemptFinish:
		x.handleAttemptFinish(in.Attempt)
	case record.InAttemptLost:
		x.handleAttemptLost(in.Attempt)
	case record.InTimer:
		x.handleTimer()
	case record.InDecide:
		x.runCommand(func() { x.handleDecision(in.Decide) })
	case record.InCancel:
		x.runCommand(func() { x.cancelRun(in.Cancel) })
	case record.InGranted:
		x.handleLockGranted(in.Granted)
	case record.InFreed:
		x.handleLockRevoked(in.Freed)
	case record.InSendAnswer:
		x.handleSendResponse(in.Sent)
	case record.InPause:
		x.runCommand(func() { x.pauseRun(in.Pause) })
	case record.InResume:
		x.runCommand(func() { x.resumeRun(in.Pause) })
	case record.InRetry:
		x.runCommand(func() { x.retryRun(in.Retry) })
	case record.InBreakGlass:
		x.runCommand(func() { x.breakGlass(in.Glass) })
	case record.InReview:
		x.runCommand(func() { x.handleReview(in.Review) })
	case record.InTell:
		x.runCommand(func() { x.handleNotifyRequest(in.Tell) })
	case record.InIdentify:
		x.handleIdentification()
	case record.InSignal:
		x.handleSignal(in.Signal)
	case record.InChildEnded:
		x.handleChildEnded(in.Child)
	case record.InEnvState:
		x.handleEnvironmentStatus(in.EnvState)
	case record.InProven:
		x.handleProof(in.Proof)
	case record.InVerdicts:
		x.handleVerdicts(in.Watch)
	case record.InPreempt:
		x.handlePreemption(in.Preemption)
	case record.InKeyGranted:
		x.handleKeyGranted(in.Key)
	case record.InKeyDenied:
		x.handleKeyDenied(in.Key)
	default:
		x.replyWithoutRecord(events.StatusError, events.CodeInvalid, fmt.Sprintf("a run does not accept %q requests", in.Kind))
	}
}

// startRun creates the run. A duplicate start returns StatusAlready.
func (x *step) startRun(prev *State) {
	if prev != nil {
		x.out.At = 1
		x.replyWithoutRecord(events.StatusAlready, "", "")
		return
	}
	x.in.By = x.d.Now.Person(x.credential)
	wf := x.d.Workflow
	inputs, action, what := x.in.Start.Inputs, workflows.ActRunRetry, "roll back or restart deployments of "
	var err error
	if x.in.Start.Redeploy == nil {
		action, what = workflows.ActRunStart, "start "
		inputs, err = ReadInputs(wf, inputs, x.in.Start.Text)
	}
	if err != nil {
		x.replyWithoutRecord(events.StatusError, events.CodeInvalid, err.Error())
		return
	}
	if !x.isAllowed(action) {
		x.replyWithoutRecord(events.StatusError, events.CodeDenied, x.senderDeniedText(what+wf.Metadata.Name))
		return
	}
	if err = x.checkInputSize(inputs); err != nil {
		x.replyWithoutRecord(events.StatusError, events.CodeInvalid, err.Error())
		return
	}
	x.s = &State{Workflow: wf.Metadata.Name, Def: wf.Origin.Digest, Catalog: cmp.Or(x.in.Start.Catalog, x.d.Now.Digest), Labels: wf.Metadata.Labels,
		Inputs: inputs, RequestedBy: x.in.By, Cause: x.in.Start.Cause, StartedAt: x.now, Now: x.now, Phase: phaseRunning}
	x.s.ID, x.s.Ran, x.s.Beside = x.in.Start.Run, x.in.Start.Running, x.in.Start.Beside
	x.d.Workflow = wf.BindEnvironments(inputs)
	x.s.Origin = originOf(wf.Origin)
	x.s.EventAt = x.in.Start.EventAt
	x.inheritFromParent(x.in.Start.Parent)
	initial, started := wf.Spec.Initial, events.Happening{Inputs: inputs, RequestedBy: x.s.RequestedBy, Cause: x.in.Start.Cause}
	if r := x.in.Start.Redeploy; r != nil {
		if initial, err = x.startRedeploy(x.in.Start); err != nil {
			x.replyWithoutRecord(events.StatusError, events.CodeConflict, err.Error())
			return
		}
		started.Redeploy, started.Environment, started.Reason = r.Kind, r.Environment, r.Reason
	}
	if x.s.Parent == nil && x.d.Now.OnlyReleases(wf) { // there is no code change, and so no authors
		x.s.AuthorsSet = true
	}
	x.recordStarterNames()
	for _, st := range wf.Ordered() {
		for _, a := range st.Approvals() {
			x.recordIdentities(a.Exclude...)
		}
	}
	x.s.Beat = cmp.Or(x.in.Start.Beat, Heartbeat.Milliseconds())
	x.s.BeatLimit = cmp.Or(x.in.Start.BeatLimit, HeartbeatTimeout.Milliseconds())
	x.s.Core, x.s.URL, x.s.Slim = x.in.Start.Core, x.in.Start.URL, x.in.Start.Slim
	x.s.Quotes = x.in.Start.Quotes
	if !x.s.AuthorsSet {
		x.addOpener(x.in.Start.Opener)
	}
	x.storeIdentifications()
	x.addOpeners()
	x.s.Title = x.renderTitle()
	key, err := x.evalConcurrencyKey()
	if err == nil {
		err = x.checkInvariants(initial, "")
	}
	if err != nil {
		x.replyWithoutRecord(events.StatusError, events.CodeInvalid, err.Error())
		return
	}
	x.emit(events.RunStarted, started)
	x.recordExpedited()
	if key != "" {
		x.s.Key = &Key{Key: key}
	}
	x.enterWithKey(initial)
	x.reconcile()
}

var errPattern = errors.New("does not match the pattern")

// ReadInputs converts the inputs of a run to their declared types. Its error is an
// *events.InputErrors that lists every problem. If text is set, strings are parsed
// as the declared type, as on a command line.
func ReadInputs(wf *workflows.Workflow, given record.Values, text bool) (record.Values, error) {
	out, problems := readDeclaredInputs("the workflow", wf.Spec.Inputs, given, text)
	if len(problems) > 0 {
		return nil, &events.InputErrors{Workflow: wf.Metadata.Name, Errors: problems}
	}
	return out, nil
}

// readDeclaredInputs converts inputs to their declared types and adds the defaults.
// owner names what declares them, for messages.
func readDeclaredInputs(owner string, declared map[string]*workflows.Input, given record.Values, text bool) (out record.Values, problems []events.InputError) {
	out = record.Values{}
	for _, name := range sortedKeys(given) {
		if declared[name] == nil {
			problems = append(problems, events.InputError{Input: name, Code: events.InputUnknown, Message: "unknown (" + describeInputs(owner, declared) + ")"})
		}
	}
	for _, name := range sortedKeys(declared) {
		decl := declared[name]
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
	return out, problems
}

// normalizeTimestamp converts a time to the RFC 3339 format that expressions and
// workers expect. It also accepts the format that Penstock prints, with a space.
// Other strings are returned unchanged.
func normalizeTimestamp(text string) string {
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
		v = normalizeTimestamp(s)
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
	if s, ok := v.(string); ok && !matchesPattern(decl.Pattern, s) {
		return nil, fmt.Errorf("%q %w %s", s, errPattern, decl.Pattern)
	}
	if !record.Plain(v) {
		return nil, fmt.Errorf("%s is not a valid number", record.Text(v))
	}
	if len(decl.Enum) > 0 && !slices.ContainsFunc(decl.Enum, func(e any) bool {
		c, err := t.Conform(e)
		return err == nil && reflect.DeepEqual(c, v)
	}) {
		allowed := make([]string, len(decl.Enum))
		for i, e := range decl.Enum {
			allowed[i] = quoteIfString(e)
		}
		return nil, fmt.Errorf("expected %s, got %s", render.Or(allowed), quoteIfString(v))
	}
	return v, nil
}

func quoteIfString(v any) string {
	if s, ok := v.(string); ok {
		return strconv.Quote(s)
	}
	return record.Text(v)
}

// matchesPattern reports whether a string matches a regular expression. An empty
// pattern matches everything.
func matchesPattern(pattern, text string) bool {
	if pattern == "" {
		return true
	}
	ok, err := regexp.MatchString(pattern, text)
	return ok && err == nil
}

func describeInputs(owner string, declared map[string]*workflows.Input) string {
	if len(declared) == 0 {
		return owner + " has no inputs"
	}
	return owner + " accepts " + joinWords(sortedKeys(declared))
}

// renderTitle returns the display title of the run.
func (x *step) renderTitle() string {
	if x.s.Redeploy != nil {
		return x.redeployTitle()
	}
	if t := x.d.Workflow.Spec.Title; t != nil {
		if v, err := x.evalData("title", t, nil); err == nil && x.s.Quotes {
			return strings.Join(strings.Fields(record.Text(v)), " ")
		} else if err == nil {
			return record.Text(v)
		}
	}
	return x.d.Workflow.Metadata.Name
}

// runCommand executes a user command at most once. A retry, with the same ID from
// the same user, gets the original response. While the command limit is reached,
// only a cancellation that takes effect is accepted.
func (x *step) runCommand(do func()) {
	for _, seen := range x.s.Seen {
		if seen.matches(x.in.ID, x.in.Kind, x.credential) {
			x.out.At = seen.V
			x.out.Answer = seen.Answer
			if seen.Answer.Status == events.StatusApplied {
				x.out.Answer.Status = events.StatusAlready
			}
			x.out.Record = false
			return
		}
	}
	x.in.By = x.d.Now.Person(x.credential)
	limitReason := x.commandLimitReason()
	if limitReason != "" && x.in.Kind != record.InCancel {
		x.replyWithoutRecord(events.StatusBusy, "", limitReason)
		return
	}
	do()
	if limitReason != "" && x.out.Answer.Status != events.StatusApplied {
		x.out.Record = false
	}
	if x.out.Record {
		x.rememberResponse(x.in.ID, x.credential)
	}
}

// commandLimitReason returns why no more commands are accepted from this user or
// from anyone, or "". Recent commands are stored in every record and must leave room
// for worker reports. The per-user limit keeps one user from locking out the others.
func (x *step) commandLimitReason() string {
	all, theirs, first := 0, 0, int64(0)
	for _, seen := range x.s.Seen {
		if seen.Kind == record.InAttemptFinish || seen.Kind == record.InTell { // these are not user commands
			continue
		}
		if all++; seen.By == x.credential || x.d.Now.Person(seen.By) == x.in.By {
			if theirs++; theirs == 1 {
				first = seen.Until
			}
		}
	}
	within := fmt.Sprintf("commands for this run within %.0f minutes", commandDedupWindow.Minutes())
	switch {
	case theirs >= maxRecentCommandsPerUser:
		return fmt.Sprintf("too many requests: %s has sent %d %s; try again after %s", x.in.By, theirs, within, x.clock().Time(fromMillis(first+1)))
	case all >= maxRecentCommands:
		return fmt.Sprintf("too many requests: users have sent %d %s; try again later", all, within)
	}
	return ""
}

func (s Seen) matches(id, kind, by string) bool { return s.ID == id && s.Kind == kind && s.By == by }

// rememberResponse stores the response to the input so that a retry gets the same
// one.
func (x *step) rememberResponse(id, by string) {
	validity := commandDedupWindow
	if x.in.Kind == record.InTell {
		validity = notifyDedupWindow
	}
	x.s.Seen = append(x.s.Seen, Seen{ID: id, Kind: x.in.Kind, By: by, V: x.version, Until: x.now + validity.Milliseconds(), Answer: x.out.Answer})
}

// reconcile makes any progress that the input has unblocked, such as a held
// transition, a completed approval, or a state whose tasks have all ended.
func (x *step) reconcile() {
	defer x.scheduleRuleCheck()
	defer x.pruneAuxiliaryTasks()
	for _, t := range x.s.Tasks {
		if t.Status == taskPoolDenied && !x.isPaused() && x.poolDeniedReason(t) == "" { // the task's pool is now permitted to run it
			x.requeueTask(t)
		}
	}
	x.yieldToRollbacks()
	x.advanceRollouts()
	switch x.s.Phase {
	case phaseRunning:
		x.advanceStates()
		x.watchVersions()
	case phaseFinally:
		x.advanceEnvironmentApproval()
		x.closeIfFinished()
	}
}

// pruneAuxiliaryTasks removes finished notification, undo and sample tasks.
func (x *step) pruneAuxiliaryTasks() {
	x.s.Tasks = slices.DeleteFunc(x.s.Tasks, func(t *Task) bool { return (t.Detached || t.Of != "") && t.Status == taskDone })
}

// isAllowed reports whether the sender of the input may perform an action on this
// workflow. A run started by an event or by a parent run is always allowed, because
// the trigger or the parent was already authorized.
func (x *step) isAllowed(action string) bool {
	if x.in.Kind == record.InStart && (x.in.Start.Cause != nil || x.in.Start.Parent != nil) {
		return true
	}
	return x.d.Now.Permits(x.senderRoles(), action, workflows.RunOf(x.d.Workflow))
}

func (x *step) senderDeniedText(what string) string {
	return deniedText(x.in.By, x.senderRoles(), what)
}

func deniedText(who string, roles []string, what string) string {
	if len(roles) == 0 {
		return fmt.Sprintf("%s is not allowed to %s: this user has no role", who, what)
	}
	return fmt.Sprintf("%s is not allowed to %s: no permission grants it to %s", who, what, heldRolesText(roles))
}

// rejectCommand records that a command was rejected, and why.
func (x *step) rejectCommand(typ, code, reason string) {
	x.out.Answer = record.Answer{Status: events.StatusRefused, Code: code, Reason: reason}
	h := events.Happening{By: x.in.By, Reason: reason, State: x.s.At}
	if x.in.Decide != nil {
		h.Decision, h.Comment = x.in.Decide.Decision, x.in.Decide.Comment
	}
	x.emit(typ, h)
}

// replyWithoutRecord sets the response and marks the step as not to be stored.
func (x *step) replyWithoutRecord(status, code, reason string) {
	x.out.Record = false
	x.out.Answer = record.Answer{Status: status, Code: code, Reason: reason}
}

// emit adds an event to the transition and fills in the fields common to all events.
func (x *step) emit(typ string, h events.Happening) {
	h.Run, h.Workflow, h.Title, h.Record = x.s.ID, x.s.Workflow, x.s.Title, x.version
	if x.in.Large > 0 { // omit inputs and outputs from an oversized record, because the state already contains them
		h.Inputs, h.Outputs = nil, nil
	}
	if x.out.Events == nil {
		x.out.Events = make([]record.Emitted, 0, 4) // preallocate enough capacity for most steps
	}
	x.out.Events = append(x.out.Events, record.Emitted{Type: typ, Data: h})
}

// send adds a message for another aggregate to the outbox, where it stays until it
// is answered.
func (x *step) send(to, id string, in record.Input) {
	x.s.Sent++
	in.ID = record.Derive("send", x.s.ID, x.s.Sent)
	in.By = "run:" + x.s.ID
	x.s.Outbox = append(x.s.Outbox, record.Send{To: to, ID: id, Input: in})
}

// handleSendResponse processes the response to an outbox message.
func (x *step) handleSendResponse(sent *record.Sent) {
	i := slices.IndexFunc(x.s.Outbox, func(m record.Send) bool { return m.Input.ID == sent.ID })
	if i < 0 {
		x.replyWithoutRecord(events.StatusAlready, "", "")
		return
	}
	m := x.s.Outbox[i]
	x.s.Outbox = slices.Delete(x.s.Outbox, i, i+1)
	if taken := sent.Status == events.StatusApplied || sent.Status == events.StatusAlready; !taken && m.Input.Kind == record.InStart {
		if t := x.childTask(m.ID); t != nil {
			x.endTask(t, events.Failed, nil, &events.TaskError{Code: "child_refused", Message: sent.Reason})
		}
	}
	if m.Input.Kind == record.InFlagShare {
		x.handleFlagResponse(sent)
	}
}
