package run

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// ExplainRecord explains one record of a run: its input, each evaluated condition
// with the values that it read, and the resulting events. d must be the definitions
// that the record was produced with.
func ExplainRecord(d Definitions, r *record.Record) *events.RecordWhy {
	if s, err := Load(r.State); err == nil {
		d = d.For(s)
	}
	why := &events.RecordWhy{Record: r.V, Time: fromMillis(r.T), Cause: describeInput(&r.In, d.Now.Called)}
	if r.Answer.Status == events.StatusRefused || r.Answer.Status == events.StatusError || r.Answer.Status == events.StatusStale {
		why.Answer = withReason(r.Answer.Status, r.Answer.Reason)
	}
	for _, dec := range r.Decisions {
		why.Decisions = append(why.Decisions, explainDecision(d, dec))
	}
	for _, e := range r.Events {
		e.Data.Environment = d.Now.Called(e.Data.Environment)
		why.Happened = append(why.Happened, render.Event(e.Type, &e.Data, render.Clock{Now: fromMillis(r.T)})+describeTransition(d.Workflow, e))
	}
	return why
}

// explainDecision evaluates a decision again on its recorded inputs to show its
// subexpressions. The result is the recorded one.
func explainDecision(d Definitions, dec record.Decision) events.RuleReason {
	r := events.RuleReason{Name: dec.Rule, Of: dec.Of, Source: dec.Source}
	doc := findDocument(d, dec.Of)
	if e := findExpression(doc, dec.Source); e != nil {
		r = newRuleReason(dec.Rule, dec.Of, e, e.Explain(context.Background(), dec.Inputs))
	}
	r.Name = cmp.Or(ruleName(doc, dec.Source), dec.Rule)
	r.Value, r.Error = dec.Value, dec.Error
	return r
}

// findDocument returns the definition that owns a rule, or nil.
func findDocument(d Definitions, of string) any {
	kind, name, _ := strings.Cut(of, "/")
	switch kind {
	case workflows.KindWorkflow:
		return d.Workflow
	case workflows.KindEnvironment:
		if e := d.Now.Environment(name); e != nil {
			return e
		}
	case workflows.KindPolicy:
		if p := d.Now.Policies[name]; p != nil {
			return p
		}
	}
	return nil
}

// ruleName returns the name of the environment or policy rule with the given source,
// or "".
func ruleName(doc any, source string) string {
	var rules []*workflows.Rule
	switch doc := doc.(type) {
	case *workflows.Environment:
		rules = doc.Spec.Require
	case *workflows.Policy:
		rules = doc.Spec.Require
	}
	for _, r := range rules {
		if r.Expression.Source == source {
			return r.Name
		}
	}
	return ""
}

// findExpression returns the expression in a definition that has the given source,
// or nil.
func findExpression(doc any, source string) *workflows.Expr {
	if doc == nil {
		return nil
	}
	var find func(v reflect.Value) *workflows.Expr
	find = func(v reflect.Value) *workflows.Expr {
		switch v.Kind() {
		case reflect.Pointer:
			if e, ok := v.Interface().(*workflows.Expr); ok {
				if e != nil && e.Source == source && e.Program != nil {
					return e
				}
				return nil
			}
			return find(v.Elem())
		case reflect.Struct:
			for i := range v.NumField() {
				if e := find(v.Field(i)); e != nil {
					return e
				}
			}
		case reflect.Slice:
			for i := range v.Len() {
				if e := find(v.Index(i)); e != nil {
					return e
				}
			}
		case reflect.Map:
			keys := v.MapKeys()
			slices.SortFunc(keys, func(a, b reflect.Value) int { return cmp.Compare(a.String(), b.String()) })
			for _, k := range keys {
				if e := find(v.MapIndex(k)); e != nil {
					return e
				}
			}
		}
		return nil
	}
	return find(reflect.ValueOf(doc))
}

// describeInput describes the input of a record. displayName returns the current
// name of an environment.
func describeInput(in *record.Input, displayName func(string) string) string {
	by := in.By
	text := func(format string, args ...any) string { return fmt.Sprintf(format, args...) }
	switch in.Kind {
	case record.InStart:
		if c := in.Start.Cause; c != nil {
			return text("event %s from %s started the run", c.Type, c.Source)
		}
		return by + " started the run"
	case record.InAttemptStart:
		return text("worker %s asked to start a task", in.Attempt.Worker)
	case record.InAttemptFinish:
		return text("worker %s reported that a task %s", in.Attempt.Worker, render.Outcome(in.Attempt.Result.Outcome))
	case record.InAttemptLost:
		return text("worker %s stopped reporting", in.Attempt.Worker)
	case record.InTimer:
		return "a deadline passed"
	case record.InDecide:
		return withReason(by+" "+render.Decision(in.Decide.Decision), in.Decide.Comment)
	case record.InCancel:
		return withReason(by+" canceled the run", in.Cancel.Reason)
	case record.InPause:
		return withReason(by+" paused the run", in.Pause.Reason)
	case record.InResume:
		return withReason(by+" resumed the run", in.Pause.Reason)
	case record.InRetry:
		return withReason(by+" retried the run"+prefixIfSet(" from ", in.Retry.From), in.Retry.Reason)
	case record.InBreakGlass:
		return withReason(text("%s used an emergency override for %s", by, displayName(in.Glass.Environment)), in.Glass.Reason)
	case record.InReview:
		return withReason(by+" reviewed the emergency override"+prefixIfSet(" for ", displayName(in.Review.Environment)), in.Review.Comment)
	case record.InGranted:
		return text("%s granted its lock (grant %d)", workflows.PlaceInWords(displayName(in.Granted.Environment)), in.Granted.Grant)
	case record.InFreed:
		return text("a user revoked grant %d of environment %s", in.Freed.Grant, displayName(in.Freed.Environment))
	case record.InEnvState:
		place := workflows.PlaceInWords(displayName(in.EnvState.Environment))
		switch {
		case in.EnvState.Off != "":
			return withReason(place+" reported that it is off", in.EnvState.Off)
		case in.EnvState.Open:
			return place + " reported that it is open"
		}
		return withReason(place+" reported that it is closed", render.Closure((&Door{Reason: in.EnvState.Reason, Closure: in.EnvState.Closure}).closure()))
	case record.InProven:
		if !in.Proof.Proven {
			return text("environment %s reported that %s cannot be promoted from there yet", displayName(in.Proof.Environment), abbreviate(in.Proof.Artifact))
		}
		return text("environment %s reported that %s succeeded there in run %s", displayName(in.Proof.Environment), abbreviate(in.Proof.Artifact), in.Proof.By)
	case record.InVerdicts:
		return text("environment %s compared the run's artifacts with its live version", displayName(in.Watch.Environment))
	case record.InPreempt:
		return text("rollback %s needs environment %s", in.Preemption.Run, displayName(in.Preemption.Environment))
	case record.InTell:
		return text("channel %s requested a notification", in.Tell.Channel)
	case record.InIdentify:
		return text("the author %s was identified", in.Identified[0].Author)
	case record.InSignal:
		return text("an event of type %s arrived from %s", in.Signal.Cause.Type, in.Signal.Cause.Source)
	case record.InChildEnded:
		return text("child run %s %s", in.Child.Run, render.Outcome(in.Child.Outcome))
	case record.InKeyGranted:
		return text("the run acquired concurrency key %s", in.Key.Key)
	case record.InKeyDenied:
		return withReason(text("the run was denied concurrency key %s", in.Key.Key), in.Key.Reason)
	case record.InSendAnswer:
		return withReason("a request from the run got the response "+in.Sent.Status, in.Sent.Reason)
	}
	return in.Kind
}

func withReason(text, reason string) string {
	if reason == "" {
		return text
	}
	return text + ": " + reason
}

// describeTransition describes the transition by which a state was left.
func describeTransition(wf *workflows.Workflow, e record.Emitted) string {
	st := wf.Spec.States[e.Data.State]
	if e.Type != events.StateLeft || st == nil || e.Data.To == "" {
		return ""
	}
	for i, arm := range st.Arms() {
		switch {
		case arm.To != e.Data.To || !arm.Takes(e.Data.Outcome):
		case arm.Key != "":
			return " (" + arm.Key + ")"
		case arm.When == nil:
			return fmt.Sprintf(" (transition %d, which has no condition)", i+1)
		default:
			return fmt.Sprintf(" (transition %d: %s)", i+1, arm.When.Source)
		}
	}
	return ""
}

// Happened describes an event of a run in a sentence.
//
// Deprecated: Use render.Event.
func Happened(kind string, h events.Happening) string { return render.Event(kind, &h, render.Clock{}) }
