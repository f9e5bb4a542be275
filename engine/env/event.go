package env

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Event is the stored state of an incoming event: the runs that it starts or
// signals, and why.
type Event struct {
	Cause   events.Cause  `json:"cause"`
	Now     int64         `json:"t"`
	Runs    []string      `json:"runs,omitempty"`
	Tell    []string      `json:"tell,omitempty"`    // listening runs that have not been signaled yet; they are signaled one at a time
	Reasons []string      `json:"reasons,omitempty"` // which triggers matched, or why they did not
	Outbox  []record.Send `json:"outbox,omitempty"`

	By  string          `json:"by,omitempty"`  // the publisher; kept while Tell is not empty
	Raw json.RawMessage `json:"raw,omitempty"` // the event; kept while Tell is not empty
}

// maxSignaledRuns is the maximum number of listening runs that receive one event.
const maxSignaledRuns = 5000

// maxEventChainDepth is the maximum length of a chain of runs that start each other
// through emitted events. A longer chain is treated as a cycle.
const maxEventChainDepth = 20

// Messages returns the messages that await a response: first the starts of triggered
// runs, then the signals to listening runs, one at a time.
func (e *Event) Messages() []record.Send {
	if len(e.Outbox) > 0 || len(e.Tell) == 0 {
		return e.Outbox
	}
	run := e.Tell[0]
	return []record.Send{{To: record.Run, ID: run, Input: record.Input{ID: e.signalID(run), Kind: record.InSignal, By: e.By,
		Signal: &record.Signal{Cause: e.Cause, Event: e.Raw}}}}
}

func (e *Event) signalID(run string) string {
	return record.Derive("signal", e.By, e.Cause.Source, e.Cause.ID, run)
}

// Summary returns the parts of the state that are stored in the record header.
func (e *Event) Summary() record.Summary { return record.Summary{Busy: len(e.Messages()) > 0} }

// LoadEvent decodes the state stored in a record.
func LoadEvent(p []byte) (*Event, error) {
	var e Event
	return &e, json.Unmarshal(p, &e)
}

// StepEvent applies an input to an incoming event, which determines the runs that it
// starts.
func StepEvent(cat *workflows.Catalog, prev *Event, v int64, in record.Input, now int64) Transition {
	if !in.Complete() {
		return Transition{Answer: record.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: fmt.Sprintf("incomplete %q request", in.Kind)}, State: prev}
	}
	if in.Kind == record.InSendAnswer && prev != nil {
		return handleEventResponse(prev, v, in.Sent, now)
	}
	if in.Kind != record.InEvent {
		return Transition{Answer: record.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: fmt.Sprintf("an event does not accept %q requests", in.Kind)}, State: prev}
	}
	if prev != nil {
		return Transition{Answer: record.Answer{Status: events.StatusAlready}, State: prev}
	}
	m := newTriggerMatcher(cat, in, v, now)
	m.transition = Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: m.event}
	m.matchTriggers(in, now)
	return m.transition
}

// triggerMatcher finds the triggers that match one event.
type triggerMatcher struct {
	cat        *workflows.Catalog
	event      *Event
	version    int64
	publisher  string // a user, or "event:<publisher>"
	transition Transition
	hasErrors  bool

	sender *record.Sender  // the verified account that wrote a comment
	groups []string        // the login groups of that account's user
	opener *record.Account // the opener of the run that emitted the event
}

func newTriggerMatcher(cat *workflows.Catalog, in record.Input, version, now int64) *triggerMatcher {
	return &triggerMatcher{cat: cat, event: &Event{Now: now}, version: version, publisher: in.By, sender: in.Sender, groups: in.Groups, opener: in.Opener}
}

func (m *triggerMatcher) matchTriggers(in record.Input, now int64) {
	var ev events.Event
	if in.Bad != "" {
		m.event.Reasons = []string{in.Bad}
		m.emit(events.EventRefused)
		return
	}
	if err := json.Unmarshal(in.Event, &ev); err != nil {
		m.event.Reasons = []string{"not a CloudEvent: " + err.Error()}
		m.emit(events.EventRefused)
		return
	}
	m.event.Cause = events.Cause{ID: ev.ID, Source: ev.Source, Type: ev.Type, Depth: in.Depth}
	if in.Depth > maxEventChainDepth {
		m.event.Reasons = []string{fmt.Sprintf("%d runs have triggered each other in a chain of events, which is the limit", maxEventChainDepth)}
		m.emit(events.EventRefused)
		return
	}
	scope := Scope(&ev, now)
	if in.StoreMerge {
		m.sendMerge(&ev, scope)
	}
	for _, name := range slices.Sorted(maps.Keys(m.cat.Workflows)) {
		wf := m.cat.Workflows[name]
		for i, trig := range wf.Spec.Triggers {
			if trig.Schedule == nil && workflows.Match(trig.Event, ev.Type) {
				m.fireTrigger(wf, i, &ev, scope)
			}
		}
	}
	m.queueSignals(in.Listening, in.Event)
	if len(m.event.Reasons) == 0 {
		m.event.Reasons = []string{fmt.Sprintf("no workflow has a trigger for events of type %s", ev.Type)}
	}
	m.emitResult()
}

// queueSignals schedules a signal for each listening run. Each run evaluates its own
// conditions.
func (m *triggerMatcher) queueSignals(runs []string, raw json.RawMessage) {
	if len(runs) == 0 {
		return
	}
	if over := len(runs) - maxSignaledRuns; over > 0 {
		runs = runs[:maxSignaledRuns]
		m.event.Reasons = append(m.event.Reasons, fmt.Sprintf("%d more runs are listening for it but exceed the delivery limit", over))
	}
	m.event.Tell, m.event.By, m.event.Raw = runs, m.publisher, raw
	names := strings.Join(runs[:min(len(runs), 5)], ", ")
	if len(runs) > 5 {
		names += " and others"
	}
	m.event.Reasons = append(m.event.Reasons, fmt.Sprintf("delivered to %s listening for it: %s", render.Count(len(runs), "run"), names))
}

// emitResult emits whether the event was matched, rejected or ignored.
func (m *triggerMatcher) emitResult() {
	switch {
	case len(m.event.Runs) > 0 || len(m.event.Tell) > 0:
		m.emit(events.EventMatched)
	case m.hasErrors:
		m.emit(events.EventRefused)
	default:
		m.emit(events.EventIgnored)
	}
}

// fireTrigger starts a run for a trigger whose event type matches. If its condition
// or an input cannot be evaluated, it starts nothing and records the reason. It
// returns the Result and Error of an events.TriggerResult.
func (m *triggerMatcher) fireTrigger(wf *workflows.Workflow, i int, ev *events.Event, scope map[string]any) (result, problem string) {
	name, trig := wf.Metadata.Name, wf.Spec.Triggers[i]
	what := trig.Event
	if trig.Schedule != nil {
		what = trig.Schedule.Cron
	}
	where := fmt.Sprintf("%s, trigger %d (%s)", name, i+1, what)
	if skipsOwnCommit(trig, scope) {
		m.event.Reasons = append(m.event.Reasons, where+": skipped because Penstock made this commit for a deployment")
		return events.TriggerOwnCommit, ""
	}
	var commandErr error
	if trig.Command != "" {
		var matches bool
		if scope, matches, commandErr = matchCommand(trig.Command, ev, scope); !matches {
			m.event.Reasons = append(m.event.Reasons, where+": the comment is not the command "+trig.Command)
			return events.TriggerOtherCommand, ""
		}
	}
	if trig.When != nil {
		in := record.Cut(scopeLookup(scope), trig.When.Program.Refs())
		ok, err := trig.When.Bool(context.Background(), in)
		d := record.Decision{Rule: fmt.Sprintf("spec.triggers[%d].when", i), Source: trig.When.Source, Of: "Workflow/" + name, Inputs: in.Clone(), Value: ok}
		if err != nil {
			d.Value, d.Error = nil, err.Error()
			m.recordError(where + ": cannot evaluate its condition: " + err.Error())
		} else if !ok {
			m.event.Reasons = append(m.event.Reasons, where+": its condition is false: "+trig.When.Source)
		}
		m.transition.Decisions = append(m.transition.Decisions, d)
		if err != nil {
			return events.TriggerError, err.Error()
		}
		if !ok {
			return events.TriggerConditionFalse, ""
		}
	}
	by, cause := m.publisher, &m.event.Cause
	if trig.Command != "" && commandErr == nil {
		by, commandErr = m.authorizeCommand(wf, scope)
		cause = new(*cause)
		cause.Connection = strings.TrimPrefix(m.publisher, "event:")
	}
	if err := cmp.Or(commandErr, checkCommitKnown(trig, scope)); err != nil {
		m.recordError(where + ": " + err.Error())
		return events.TriggerError, err.Error()
	}
	inputs, err := triggerInputs(trig, scope)
	if err == nil {
		_, err = run.ReadInputs(wf, inputs, false)
	}
	if err != nil {
		m.recordError(where + ": " + err.Error())
		return events.TriggerError, err.Error()
	}
	// The run ID includes the publisher. Otherwise a user, who can claim any event
	// source, could take the ID of the run that the real source's event would start.
	id := record.Derive("run", m.publisher, ev.Source, ev.ID, name, i)
	m.event.Runs = append(m.event.Runs, id)
	m.event.Reasons = append(m.event.Reasons, where+" starts run "+id)
	start := &record.Start{Run: id, Workflow: name, Inputs: inputs, Cause: cause, Opener: cmp.Or(m.opener, openerOf(scope))}
	if !ev.Time.IsZero() {
		start.EventAt = ev.Time.UnixMilli()
	}
	m.event.Outbox = append(m.event.Outbox, record.Send{To: record.Run, ID: id, Input: record.Input{
		ID: record.Derive("send", "event", m.publisher, ev.Source, ev.ID, name, i), Kind: record.InStart, By: by, Start: start}})
	return events.TriggerMatched, ""
}

// skipsOwnCommit reports whether a trigger ignores an event because it concerns only
// Penstock's deployment commits, which would otherwise start releases without end. A
// trigger opts in by reading the field in its condition.
func skipsOwnCommit(trig *workflows.Trigger, scope map[string]any) bool {
	path := []string{"event", "data", "customData", "penstockCommit"}
	var v any = scope
	for _, name := range path {
		fields, _ := v.(map[string]any)
		v = fields[name]
	}
	if own, _ := v.(bool); !own {
		return false
	}
	return trig.When == nil || !slices.ContainsFunc(trig.When.Program.Refs(), func(ref []string) bool { return slices.Equal(ref, path) })
}

// triggerInputs evaluates the inputs of a trigger. An input that reads a field which
// the event lacks is omitted, so that its default applies. Any other failure is an
// error.
func triggerInputs(trig *workflows.Trigger, scope map[string]any) (record.Values, error) {
	inputs := record.Values{}
	for _, name := range slices.Sorted(maps.Keys(trig.Inputs)) {
		d := trig.Inputs[name]
		v, err := d.Eval(context.Background(), record.Cut(scopeLookup(scope), d.Refs()))
		switch {
		case err == nil:
			inputs[name] = workflows.Normal(v)
		case !hasMissingRef(scope, d.Refs()):
			return nil, fmt.Errorf("cannot evaluate input %q: %w", name, err)
		}
	}
	return inputs, nil
}

// hasMissingRef reports whether any of the references is missing from the scope.
func hasMissingRef(scope map[string]any, refs [][]string) bool {
	return slices.ContainsFunc(refs, func(ref []string) bool {
		var v any = scope
		for _, name := range ref {
			m, ok := v.(map[string]any)
			if !ok {
				return false // the value exists but is not a map, so no field is missing
			}
			if v, ok = m[name]; !ok {
				return true
			}
		}
		return false
	})
}

func (m *triggerMatcher) recordError(reason string) {
	m.hasErrors = true
	m.event.Reasons = append(m.event.Reasons, reason)
}

func (m *triggerMatcher) emit(typ string) {
	m.transition.Events = append(m.transition.Events, record.Emitted{Type: typ, Data: events.Happening{
		Cause: &m.event.Cause, Runs: m.event.Runs, Reasons: m.event.Reasons, Record: m.version}})
}

func scopeLookup(scope map[string]any) func(string) (any, bool) {
	return func(name string) (any, bool) { v, ok := scope[name]; return v, ok }
}

// Scope returns the variables that a trigger's expressions can read.
func Scope(ev *events.Event, now int64) map[string]any {
	return map[string]any{"event": run.EventScope(ev), "now": time.UnixMilli(now).UTC()}
}

// handleEventResponse processes the response of a run that the event started or
// signaled. A run that no longer listens is not an error.
func handleEventResponse(prev *Event, v int64, sent *record.Sent, now int64) Transition {
	e := new(*prev)
	e.Now = max(now, e.Now)
	t := Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: e}
	if len(e.Tell) > 0 && sent.ID == e.signalID(e.Tell[0]) {
		if e.Tell = e.Tell[1:]; len(e.Tell) == 0 {
			e.Tell, e.By, e.Raw = nil, "", nil
		}
		return t
	}
	i := slices.IndexFunc(prev.Outbox, func(s record.Send) bool { return s.Input.ID == sent.ID })
	if i < 0 {
		return Transition{Answer: record.Answer{Status: events.StatusAlready}, State: prev}
	}
	to := prev.Outbox[i].ID
	e.Outbox = slices.Delete(slices.Clone(prev.Outbox), i, i+1)
	if prev.Outbox[i].To == record.Run && sent.Status != events.StatusApplied && sent.Status != events.StatusAlready {
		e.Reasons = append(slices.Clone(e.Reasons), fmt.Sprintf("run %s was not started: %s", to, sent.Reason))
		e.Runs = slices.DeleteFunc(slices.Clone(e.Runs), func(r string) bool { return r == to })
		t.Events = append(t.Events, record.Emitted{Type: events.EventRefused, Data: events.Happening{
			Cause: &e.Cause, Runs: e.Runs, Reasons: e.Reasons, Record: v}})
	}
	return t
}
