package run

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/events/wire"
	"github.com/penstock-cd/penstock/workflows"
)

// scopeLookup returns a function that resolves the names that every workflow
// expression can read. extra holds the names that are specific to the expression's
// position.
func (x *step) scopeLookup(extra map[string]any) func(string) (any, bool) {
	return func(name string) (any, bool) {
		if v, ok := extra[name]; ok {
			return v, true
		}
		switch name {
		case "inputs":
			return map[string]any(x.s.Inputs), true
		case "run":
			return x.runScope(), true
		case "now":
			return fromMillis(x.now), true
		case workflows.DeployedScope:
			return x.deployedScope(), true
		case "visits__":
			visits := map[string]any{}
			for name := range x.d.Workflow.Spec.States {
				visits[name] = int64(x.s.Visits[name])
			}
			return visits, true
		}
		if v, ok := x.s.Values[name]; ok && x.s.Redeploy != nil { // a rollback or restart inherits outputs from the original run
			return v, true
		}
		if x.d.Workflow.Spec.States[name] == nil && (x.d.original == nil || x.d.original.Spec.States[name] == nil) {
			return nil, false
		}
		if v, ok := x.stateOutputs(name); ok {
			return v, true
		}
		return map[string]any{}, true // a state that has not run has no outputs
	}
}

// stateOutputs returns the outputs of a state. For a completed approval, they are
// its active votes and the values that it collected.
func (x *step) stateOutputs(state string) (any, bool) {
	if v, ok := x.s.Values[state]; ok {
		return v, true
	}
	for _, a := range slices.Backward(x.s.Given) {
		if a.State == state && a.Visit == x.s.Visits[state] && !a.Implicit && a.Step == 0 && x.s.Core >= coreVersionResults {
			return x.s.withCollected(state, map[string]any{"approvals": x.votesScope(a.Said)["approvals"]}), true
		}
	}
	if values := x.s.Collected[state]; values != nil && x.s.Redeploy != nil {
		return map[string]any(values), true
	}
	return nil, false
}

// runScope returns the run variable for expressions. authors is absent while the
// authors are unknown, so that a rule that reads it returns an error and blocks the
// run.
func (x *step) runScope() map[string]any {
	m := map[string]any{"id": x.s.ID, "workflow": x.s.Workflow, "title": x.s.Title, "requestedBy": x.s.starter(),
		"labels": toAnyMap(x.s.Labels), "startedAt": fromMillis(x.s.StartedAt), "done": x.s.Phase == phaseDone, "outcome": x.s.Outcome,
		"visit": int64(x.s.Visit)}
	if x.authorsKnown() {
		m["authors"] = workflows.Normal(x.currentAuthorNames())
	}
	if f := x.s.runErrorScope(); f != nil {
		m["error"] = f
	}
	return m
}

// runErrorScope returns run.error for expressions: the error of the latest state
// that did not succeed. It is nil once the run has succeeded.
func (s *State) runErrorScope() map[string]any {
	if s.Outcome == events.Succeeded || s.Core < coreVersionResults {
		return nil
	}
	state, err := s.At, s.Error // the run's own error takes precedence
	if i := s.lastFailedVisit(); err == nil && i >= 0 {
		state, err = s.Path[i].State, s.Path[i].Error
		if err == nil {
			err = &events.TaskError{Code: s.Path[i].Outcome, Message: s.Cancel.text()}
		}
	}
	if err == nil {
		return nil
	}
	return map[string]any{"code": err.Code, "message": err.Message, "state": state}
}

// lastFailedVisit returns the index in Path of the latest visit that ended without
// success, or -1.
func (s *State) lastFailedVisit() int {
	for i, p := range slices.Backward(s.Path) {
		if p.Out > 0 && p.Outcome != "" && p.Outcome != events.Succeeded {
			return i
		}
	}
	return -1
}

// envScope returns the env variable for expressions.
func (x *step) envScope(name string) map[string]any {
	m := map[string]any{"name": x.d.Now.Called(name), "config": map[string]any{}, "labels": map[string]any{}}
	if e := x.d.Now.Environment(name); e != nil {
		m["config"] = workflows.Normal(orEmptyMap(e.Spec.Config))
		m["labels"] = toAnyMap(e.Metadata.Labels)
	}
	if flag, in, ok := workflows.CutFlagPlace(name); ok { // the environment's rules apply to its flags too
		m["name"], m["flag"] = x.d.Now.Called(in), flag
	}
	return m
}

// toAnyMap converts a string map to the form that expressions read.
func toAnyMap(m map[string]string) map[string]any {
	out := make(map[string]any, len(m))
	for k, v := range m {
		out[k] = v
	}
	return out
}

func orEmptyMap(m map[string]any) map[string]any {
	if m == nil {
		return map[string]any{}
	}
	return m
}

// evalBool evaluates a rule and records the decision: the rule, its inputs and its
// result.
func (x *step) evalBool(of, rule string, e *workflows.Expr, extra map[string]any) (bool, error) {
	in := x.readRefs(extra, e.Program.Refs())
	ok, err := e.Bool(x.ctx, in)
	if x.dryRun {
		return ok, err
	}
	d := record.Decision{Rule: rule, Source: e.Source, Of: of, Inputs: x.truncateIfOversized(in)}
	if err != nil {
		d.Error = err.Error()
	} else {
		d.Value = ok
	}
	x.out.Decisions = append(x.out.Decisions, d)
	return ok, err
}

// evalValue evaluates an expression that affects control flow, and records the
// decision.
func (x *step) evalValue(e *workflows.Expr, rule string, extra map[string]any) (any, error) {
	in := x.readRefs(extra, e.Program.Refs())
	v, err := e.Program.Eval(x.ctx, in)
	if err != nil {
		err = &evalError{e.Pos.String(), e.Source, err}
	}
	if x.dryRun {
		return v, err
	}
	d := record.Decision{Rule: rule, Source: e.Source, Of: "Workflow/" + x.s.Workflow, Inputs: x.truncateIfOversized(in), Value: workflows.Normal(v)}
	if err != nil {
		d.Value, d.Error = nil, err.Error()
	}
	x.out.Decisions = append(x.out.Decisions, d)
	return v, err
}

// evalWorkflowRule evaluates a rule of the run's workflow and records the decision.
func (x *step) evalWorkflowRule(e *workflows.Expr, path string, extra map[string]any) (bool, error) {
	return x.evalBool("Workflow/"+x.s.Workflow, path, e, extra)
}

// evalData evaluates a string or structure that contains expressions. It does not
// affect control flow, so no decision is recorded.
func (x *step) evalData(_ string, d *workflows.Data, extra map[string]any) (any, error) {
	if d.Program == nil {
		return workflows.Normal(d.Value), nil
	}
	return d.Eval(x.ctx, x.readRefs(extra, d.Refs()))
}

// renderMessage renders a message. It returns fallback if there is none or it cannot
// be evaluated.
func (x *step) renderMessage(d *workflows.Data, extra map[string]any, fallback string) string {
	text, _ := x.renderTemplate(d, extra, fallback)
	return text
}

// renderTemplate is like renderMessage, but also returns the evaluation error.
func (x *step) renderTemplate(d *workflows.Data, extra map[string]any, fallback string) (string, error) {
	if d == nil {
		return fallback, nil
	}
	v, err := x.evalData("message", d, extra)
	if err != nil {
		return fallback, err
	}
	return record.Text(v), nil
}

func sortedKeys[V any](m map[string]V) []string { return wire.Keys(m) }

// joinWords joins names as "a, b and c". It returns "nobody" if there are none.
func joinWords(words []string) string { return cmp.Or(render.And(words), "nobody") }

func joinWithSemicolons(lines []string) string { return strings.Join(lines, "; ") }

// Inspect evaluates an expression against the state of a run at a given time, and
// returns the value of each subexpression. If environment is set, the expression
// sees what that environment's rules would see. It has no side effects.
func Inspect(d Definitions, s *State, p workflows.Program, environment string, now int64) *workflows.Explanation {
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), dryRun: true}
	x.updateUserNames()
	in := record.Cut(x.scopeLookup(x.inspectScope(environment)), p.Refs())
	if e, ok := p.(workflows.Explainer); ok {
		return e.Explain(x.ctx, in)
	}
	v, err := p.Eval(x.ctx, in)
	out := &workflows.Explanation{Value: v}
	if err != nil {
		out.Value, out.Error = nil, err.Error()
	}
	return out
}

// GoesTo returns the known artifacts that a run would deploy to an environment. It
// has no side effects.
func GoesTo(d Definitions, s *State, environment string, now int64) []string {
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), dryRun: true}
	x.updateUserNames()
	return slices.DeleteFunc(x.artifactsFor(environment), func(digest string) bool { return digest == "" })
}

// inspectScope returns all variables that are normally available only in certain
// positions.
func (x *step) inspectScope(environment string) map[string]any {
	extra := map[string]any{"state": x.s.At, "outcome": x.s.Outcome, "error": errorScope(x.s.Error), "labels": toAnyMap(x.s.Labels), "attestations": x.attestationsScope("", nil)}
	var said []Decision
	given := x.s.Given
	if x.s.Open != nil {
		given = []*Approval{x.s.Open}
	}
	for _, a := range given {
		said = slices.Concat(said, x.withCurrentVotes(a).Said)
	}
	maps.Copy(extra, x.votesScope(said))
	if n := len(x.s.Path); n > 0 && x.s.Outcome == "" {
		extra["outcome"], extra["error"] = x.s.Path[n-1].Outcome, errorScope(x.s.Path[n-1].Error)
	}
	if environment != "" {
		extra["env"] = x.envScope(environment)
		artifacts := x.artifactsFor(environment)
		if extra["artifact"] = map[string]any{"digest": strings.Join(artifactDigests(artifacts), " ")}; len(artifacts) == 1 {
			extra["artifact"] = x.artifactScope(artifacts[0])
			extra["attestations"] = x.attestationsScope(artifacts[0], x.trustedSigners(environment, ""))
		}
	}
	return extra
}

// Evaluation converts an explanation to its API representation.
func Evaluation(e *workflows.Explanation) events.Evaluation {
	out := events.Evaluation{Value: e.Value, Error: e.Error}
	for _, p := range e.Parts {
		out.Parts = append(out.Parts, events.EvaluationPart{Source: p.Source, Depth: p.Depth, Value: p.Value, Error: p.Error})
	}
	return out
}
