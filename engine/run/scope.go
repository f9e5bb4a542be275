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

// lookup finds a name that every expression of the workflow may read; extra
// holds the names of the position.
func (x *step) lookup(extra map[string]any) func(string) (any, bool) {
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
			return at(x.now), true
		case workflows.DeployedScope:
			return x.deployedScope(), true
		case "visits__":
			visits := map[string]any{}
			for name := range x.d.Workflow.Spec.States {
				visits[name] = int64(x.s.Visits[name])
			}
			return visits, true
		}
		if v, ok := x.s.Values[name]; ok && x.s.Redeploy != nil { // inherited
			return v, true
		}
		if x.d.Workflow.Spec.States[name] == nil && (x.d.original == nil || x.d.original.Spec.States[name] == nil) {
			return nil, false
		}
		if v, ok := x.results(name); ok {
			return v, true
		}
		return map[string]any{}, true // a state that has not run has no outputs
	}
}

// results finds the outputs of a state. Those of an approval that was given are
// the decisions that count.
func (x *step) results(state string) (any, bool) {
	if v, ok := x.s.Values[state]; ok {
		return v, true
	}
	for _, a := range slices.Backward(x.s.Given) {
		if a.State == state && a.Visit == x.s.Visits[state] && !a.Implicit && a.Step == 0 && x.s.Core >= coreOfResults {
			return map[string]any{"approvals": x.people(a.Said)["approvals"]}, true
		}
	}
	return nil, false
}

// runScope is what expressions know as run. Authors are absent while nobody
// has said who they are, so that a rule that reads them errs, and holds.
func (x *step) runScope() map[string]any {
	m := map[string]any{"id": x.s.ID, "workflow": x.s.Workflow, "title": x.s.Title, "requestedBy": x.s.starter(),
		"labels": texts(x.s.Labels), "startedAt": at(x.s.StartedAt), "done": x.s.Phase == phaseDone, "outcome": x.s.Outcome,
		"visit": int64(x.s.Visit)}
	if x.authorsKnown() {
		m["authors"] = workflows.Normal(x.authors())
	}
	if f := x.s.failure(); f != nil {
		m["error"] = f
	}
	return m
}

// failure is what expressions know as run.error: why the latest state that did
// not succeed has not. There is none after the run has succeeded.
func (s *State) failure() map[string]any {
	if s.Outcome == events.Succeeded || s.Core < coreOfResults {
		return nil
	}
	state, err := s.At, s.Error // of the run itself, if it has one
	if i := s.lastFailed(); err == nil && i >= 0 {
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

// lastFailed finds the latest visit that was left without success, -1 where
// there is none.
func (s *State) lastFailed() int {
	for i, p := range slices.Backward(s.Path) {
		if p.Out > 0 && p.Outcome != "" && p.Outcome != events.Succeeded {
			return i
		}
	}
	return -1
}

// envScope is what expressions know as env.
func (x *step) envScope(name string) map[string]any {
	m := map[string]any{"name": x.d.Now.Called(name), "config": map[string]any{}, "labels": map[string]any{}}
	if e := x.d.Now.Environment(name); e != nil {
		m["config"] = workflows.Normal(mapOr(e.Spec.Config))
		m["labels"] = texts(e.Metadata.Labels)
	}
	if flag, in, ok := workflows.CutFlagPlace(name); ok { // the rules of the environment hold there
		m["name"], m["flag"] = x.d.Now.Called(in), flag
	}
	return m
}

// texts is a map of texts as expressions see it.
func texts(m map[string]string) map[string]any {
	out := make(map[string]any, len(m))
	for k, v := range m {
		out[k] = v
	}
	return out
}

func mapOr(m map[string]any) map[string]any {
	if m == nil {
		return map[string]any{}
	}
	return m
}

// evalBool evaluates a rule and records the decision: the rule, what it read
// and what it gave.
func (x *step) evalBool(of, rule string, e *workflows.Expr, extra map[string]any) (bool, error) {
	in := x.read(extra, e.Program.Refs())
	ok, err := e.Bool(x.ctx, in)
	if x.mute {
		return ok, err
	}
	d := record.Decision{Rule: rule, Source: e.Source, Of: of, Inputs: x.brief(in)}
	if err != nil {
		d.Error = err.Error()
	} else {
		d.Value = ok
	}
	x.out.Decisions = append(x.out.Decisions, d)
	return ok, err
}

// value evaluates an expression that decides something, and records the decision.
func (x *step) value(e *workflows.Expr, rule string, extra map[string]any) (any, error) {
	in := x.read(extra, e.Program.Refs())
	v, err := e.Program.Eval(x.ctx, in)
	if err != nil {
		err = &evalError{e.Pos.String(), e.Source, err}
	}
	if x.mute {
		return v, err
	}
	d := record.Decision{Rule: rule, Source: e.Source, Of: "Workflow/" + x.s.Workflow, Inputs: x.brief(in), Value: workflows.Normal(v)}
	if err != nil {
		d.Value, d.Error = nil, err.Error()
	}
	x.out.Decisions = append(x.out.Decisions, d)
	return v, err
}

// rule names a rule of this workflow.
func (x *step) rule(e *workflows.Expr, path string, extra map[string]any) (bool, error) {
	return x.evalBool("Workflow/"+x.s.Workflow, path, e, extra)
}

// data evaluates text or a structure with expressions in it. It decides
// nothing, so it leaves no decision in the record.
func (x *step) data(_ string, d *workflows.Data, extra map[string]any) (any, error) {
	if d.Program == nil {
		return workflows.Normal(d.Value), nil
	}
	return d.Eval(x.ctx, x.read(extra, d.Refs()))
}

// message gives a text for people, or fallback when there is none or it cannot be made.
func (x *step) message(d *workflows.Data, extra map[string]any, fallback string) string {
	text, _ := x.text(d, extra, fallback)
	return text
}

// text is message, with the reason why it cannot be made.
func (x *step) text(d *workflows.Data, extra map[string]any, fallback string) (string, error) {
	if d == nil {
		return fallback, nil
	}
	v, err := x.data("message", d, extra)
	if err != nil {
		return fallback, err
	}
	return record.Text(v), nil
}

func sortedKeys[V any](m map[string]V) []string { return wire.Keys(m) }

// joinWords joins names as "a, b and c". It returns "nobody" if there are none.
func joinWords(words []string) string { return cmp.Or(render.And(words), "nobody") }

func joinLines(lines []string) string { return strings.Join(lines, "; ") }

// Inspect gives the value of an expression on all that a run knows at a
// moment, with the value of each part. An environment's rules see what they
// would if the run entered it; environment may be empty. It decides nothing.
func Inspect(d Definitions, s *State, p workflows.Program, environment string, now int64) *workflows.Explanation {
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), mute: true}
	x.rename()
	in := record.Cut(x.lookup(x.everything(environment)), p.Refs())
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

// GoesTo gives the digests of what a run would deploy to an environment, as far
// as they are known. It decides nothing.
func GoesTo(d Definitions, s *State, environment string, now int64) []string {
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), mute: true}
	x.rename()
	return slices.DeleteFunc(x.artifactsFor(environment), func(digest string) bool { return digest == "" })
}

// everything holds the names that only some positions have.
func (x *step) everything(environment string) map[string]any {
	extra := map[string]any{"state": x.s.At, "outcome": x.s.Outcome, "error": errorScope(x.s.Error), "labels": texts(x.s.Labels), "attestations": x.attestations()}
	var said []Decision
	given := x.s.Given
	if x.s.Open != nil {
		given = []*Approval{x.s.Open}
	}
	for _, a := range given {
		said = slices.Concat(said, x.today(a).Said)
	}
	maps.Copy(extra, x.people(said))
	if n := len(x.s.Path); n > 0 && x.s.Outcome == "" {
		extra["outcome"], extra["error"] = x.s.Path[n-1].Outcome, errorScope(x.s.Path[n-1].Error)
	}
	if environment != "" {
		extra["env"] = x.envScope(environment)
		artifacts := x.artifactsFor(environment)
		if extra["artifact"] = map[string]any{"digest": strings.Join(digestsOf(artifacts), " ")}; len(artifacts) == 1 {
			extra["artifact"] = x.artifactScope(artifacts[0])
		}
	}
	return extra
}

// Evaluation is an explanation as it is sent to people.
func Evaluation(e *workflows.Explanation) events.Evaluation {
	out := events.Evaluation{Value: e.Value, Error: e.Error}
	for _, p := range e.Parts {
		out.Parts = append(out.Parts, events.EvaluationPart{Source: p.Source, Depth: p.Depth, Value: p.Value, Error: p.Error})
	}
	return out
}
