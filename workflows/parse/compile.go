package parse

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"cel.dev/cel-go/cel"
	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
)

// compiler compiles the expressions of one document against a catalog. Which
// names a position may read is the table in docs/expressions.md.
type compiler struct {
	c        *workflows.Catalog
	unit     *unit
	compiled map[expressionKey]compiled

	expressions int // so far
	reads       [][]string
	inData      [][]string // what the expressions of one Data read
	noting      any        // the *Expr or *Data that is compiled
	hands       bool       // it is handed over, and a secret may be in it
	handed      string     // the name under which it is handed over
	shows       string     // it is handed over, and no secret may be in it: the hint that says what to do
	roleNames   []string
}

// roles gives the names of all roles; none when there is no Roles document.
func (c *compiler) roles() []string {
	if c.roleNames == nil {
		c.roleNames = []string{}
		for _, doc := range c.c.Roles {
			c.roleNames = append(c.roleNames, sorted(doc.Spec.Roles)...)
		}
		slices.Sort(c.roleNames)
		c.roleNames = slices.Compact(c.roleNames)
	}
	return c.roleNames
}

func (c *compiler) run() {
	switch doc := c.unit.value.(type) {
	case *workflows.Workflow:
		c.workflow(doc)
		doc.Reads = cut(c.reads)
	case *workflows.Environment:
		c.rules(doc.Spec.Require, requireScope())
	case *workflows.Policy:
		c.rules(doc.Spec.Require, policyScope())
	case *workflows.Flag:
		for i, rule := range doc.Spec.Targeting {
			c.condition(rule.When, targetingScope(), indexed("spec.targeting", i)+".when")
		}
	case *workflows.Channel:
		for _, name := range sorted(doc.Spec.Templates) {
			c.data(doc.Spec.Templates[name], templateScope(), workflows.Join("spec.templates", name), "string")
		}
	}
}

func sorted[T any](m map[string]T) []string { return slices.Sorted(maps.Keys(m)) }

func indexed(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }

func (c *compiler) rules(rules []*workflows.Rule, sc *scope) {
	for i, rule := range rules {
		path := indexed("spec.require", i)
		c.condition(rule.Expression, sc, path+".expression")
		c.data(rule.Message, sc, path+".message", "string")
	}
}

func (c *compiler) workflow(w *workflows.Workflow) {
	world := newWorld(c.c, w)
	atStart := []string{"inputs", "run"}
	c.data(w.Spec.Title, world.at("the title", nil, atStart...), "spec.title", "string")
	if k := w.Spec.Concurrency; k != nil {
		c.data(k.Key, world.at("concurrency.key", nil, atStart...), "spec.concurrency.key", "string")
	}
	for i, t := range w.Spec.Triggers {
		path, scope := indexed("spec.triggers", i), triggerScope()
		if t.Schedule != nil {
			scope = scheduleScope()
		}
		c.condition(t.When, scope, path+".when")
		c.given(t.Inputs, w.Spec.Inputs, scope, path+".inputs")
	}
	for _, s := range w.Ordered() {
		c.state(world, s)
	}
	for i, f := range w.Spec.Finally {
		path := indexed("spec.finally", i)
		c.activity(world, nil, &f.Activity, path)
		c.condition(f.When, world.at("finally.when", world.states, atStart...), path+".when")
	}
	for i, rule := range w.Spec.Notify {
		c.condition(rule.When, world.at("notify.when", nil, "state", "outcome", "run", "inputs"), indexed("spec.notify", i)+".when")
	}
	for i, v := range w.Spec.Invariants {
		c.condition(v.Never, world.invariant(), indexed("spec.invariants", i)+".never")
	}
	for _, name := range sorted(w.Spec.Outputs) {
		out, path := w.Spec.Outputs[name], workflows.Join("spec.outputs", name)
		c.data(out.Value, world.at("an output", world.states, atStart...), path+".value", workflows.Type(out.Type))
	}
}

// given compiles what the inputs of a workflow are given.
func (c *compiler) given(inputs map[string]*workflows.Data, declared map[string]*workflows.Input, sc *scope, path string) {
	for _, name := range sorted(inputs) {
		var want workflows.Type
		if input := declared[name]; input != nil {
			want = workflows.Type(input.Type)
		}
		if input := declared[name]; input != nil && input.Secret {
			c.handOn(inputs[name], sc, workflows.Join(path, name))
			continue
		}
		c.hand(inputs[name], sc, workflows.Join(path, name), want, "make that input secret, too")
	}
}

func (c *compiler) state(world *world, s *workflows.State) {
	path := workflows.Join("spec.states", s.Name)
	c.body(world, nil, &s.Body, path)
	for _, b := range s.Branches() {
		c.body(world, nil, &b.Body, workflows.Join(path+".parallel", b.Name))
	}
	if f := s.ForEach; f != nil {
		c.typed(f.In, world.at("forEach.in", world.states, "inputs", "run"), path+".forEach.in", "list(string)")
		if f.Do != nil {
			c.body(world, []string{f.As}, f.Do, path+".forEach.do")
		}
	}
	c.data(s.Message, world.at("the message of an end", world.states, "inputs", "run"), path+".message", "string")
	if len(s.Gate) > 0 {
		scope := world.gate(s)
		for i, r := range s.Gate {
			line := indexed(path+".gate", i)
			c.condition(r.Require, scope, line+".require")
			c.condition(r.Warn, scope, line+".warn")
			c.data(r.Message, scope, line+".message", "string")
		}
	}
	for at, a := range s.Approvals() {
		c.approval(world, a, path+"."+at)
	}
	if wait := s.Wait; wait != nil {
		c.typed(wait.Until, world.at("wait.until", world.states, "inputs", "run"), path+".wait.until", "timestamp")
		c.condition(wait.When, world.at("wait.when", world.states, "event", "inputs", "run"), path+".wait.when")
	}
	if s.Emit != nil {
		c.data(s.Emit.Data, world.at("the data of an event", world.states, "inputs", "run"), path+".emit.data", "")
	}
	for i, arm := range s.Events {
		c.condition(arm.When, world.at("events.when", world.states, "event", "inputs", "run"), indexed(path+".events", i)+".when")
	}
	for i, t := range s.Transitions {
		scope := world.at("transitions.when", world.states, "outcome", "error", "inputs", "run", visitsName)
		c.condition(t.When, scope, indexed(path+".transitions", i)+".when")
	}
}

func (c *compiler) approval(world *world, a *workflows.Approval, path string) {
	people := []string{"approvals", "rejections", "inputs", "run"}
	c.condition(a.Rule, world.at("an approval's rule", world.states, people...), path+".rule")
	c.condition(a.Reject, world.at("an approval's reject", world.states, people...), path+".reject")
	c.condition(a.Auto, world.at("an approval's auto", world.states, people...), path+".auto")
	c.data(a.Message, world.at("a message", world.states, "inputs", "run"), path+".message", "string")
	for _, bound := range a.Binds {
		c.reads = append(c.reads, strings.Split(bound, "."))
	}
}

// body compiles what is done at one place. members are the names that it has
// besides those of its position.
func (c *compiler) body(world *world, members []string, b *workflows.Body, path string) {
	c.activity(world, members, &b.Activity, path)
	if child := b.Workflow; child != nil {
		var declared map[string]*workflows.Input
		if w := c.c.Workflows[child.Name]; w != nil {
			declared = w.Spec.Inputs
		}
		scope := world.at("the inputs of a child run", world.states, append(members, "inputs", "run")...)
		c.given(child.Inputs, declared, scope, path+".workflow.inputs")
	}
	if d := b.Deploy; d != nil {
		scope := world.at("deploy", world.states, append(members, "inputs", "run", "env")...)
		c.data(d.Artifact, scope, path+".deploy.artifact", "string")
		for _, name := range sorted(d.Artifacts) {
			c.data(d.Artifacts[name], scope, workflows.Join(path+".deploy.artifacts", name), "string")
		}
		c.with(d.With, "deploy", scope, path+".deploy.with")
	}
	if d := b.Rollout(); d != nil {
		for i, m := range d.Analysis {
			metric := indexed(path+"."+b.Kind()+".analysis", i)
			c.condition(m.Pass, analysisScope(), metric+".pass")
			c.condition(m.Fail, analysisScope(), metric+".fail")
		}
	}
}

func (c *compiler) activity(world *world, members []string, a *workflows.Activity, path string) {
	names := append(members, "inputs", "run")
	if a.Environment != "" {
		names = append(names, "env")
	}
	c.with(a.With, a.Task, world.at("with", world.states, names...), path+".with")
	if a.Retry != nil {
		c.condition(a.Retry.When, retryScope(), path+".retry.when")
	}
	for i, line := range a.RetryOn {
		c.condition(line.When, retryScope(), indexed(path+".retryOn", i)+".when")
	}
	if a.Undo != nil {
		c.with(a.Undo.With, a.Undo.Task, world.at("undo.with", world.states, names...), path+".undo.with")
	}
}

// with compiles the inputs of a task of a kind.
func (c *compiler) with(with map[string]*workflows.Data, kind string, sc *scope, path string) {
	declared := map[string]string{}
	if k := c.c.Kinds[kind]; k != nil {
		declared = k.Spec.Inputs
	}
	for _, name := range sorted(with) {
		want, _ := workflows.Optional(declared[name])
		c.hand(with[name], sc, workflows.Join(path, name), want, workflows.ShowsInput(kind, name))
	}
}

// Expression compiles an expression that stands in no file, with all names that
// the expressions of a run of a workflow may read in any position, those of
// environments' rules among them. The problems have places in the source, and
// no file; with a problem the program is nil. deployed() accepts only the
// environments that the workflow reads or can enter, because those were checked
// against the permissions of its source.
func Expression(c *workflows.Catalog, w *workflows.Workflow, source string) (workflows.Program, []workflows.Problem) {
	world := newWorld(c, w)
	world.words[workflows.DeployedScope] = visibleEnvironments(c, w)
	vars := maps.Clone(world.vars)
	vars["artifact"] = artifactType
	vars["attestations"] = cel.ListType(cel.MapType(cel.StringType, cel.DynType))
	sc := &scope{names: &names{env: extend(world.shapes, vars), vars: vars, shapes: world.shapes}, position: "a run of " + w.Metadata.Name,
		known: namesOf(vars), words: world.words, inputs: world.inputs}
	src := newSource("", 1, []byte(source))
	u := &unit{src: src, dec: newDecoder(src)}
	node := &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.LiteralStyle, Value: source, Line: 0, Column: 1} // a block whose lines begin at once
	p := (&compiler{c: c, unit: u}).expression(node, 0, source, sc, "the expression", "")
	for i := range u.dec.problems {
		u.dec.problems[i].Pos.File, u.dec.problems[i].Path = "", ""
	}
	if p == nil {
		return nil, u.dec.problems
	}
	return p, nil
}

// Where a secret input may stand: in what is handed to a task or to a secret input
// of another run, and there as it is. Everywhere else the run has a mask of it,
// which people would read, and which no condition can compare with the value.

// onlyTasks is the hint for every place that nothing is handed over at.
const onlyTasks = "only tasks get its value: pass it in with"

// hand compiles data that is handed over; hint says why a secret may not be in it,
// and is empty where it may.
func (c *compiler) hand(d *workflows.Data, sc *scope, path string, want workflows.Type, hint string) {
	c.hands, c.shows, c.handed = hint == "", hint, last(path)
	c.data(d, sc, path, want)
	c.hands, c.shows = false, ""
}

// handOn compiles what a secret input is given: a secret input, since everything
// else is recorded before it gets there.
func (c *compiler) handOn(d *workflows.Data, sc *scope, path string) {
	before := len(c.unit.dec.problems)
	c.hand(d, sc, path, "string", "")
	if sc.secrets == nil { // a trigger, which cannot give it: a check says so
		return
	}
	refs := d.Refs()
	if len(refs) == 1 && len(refs[0]) == 2 && refs[0][0] == "inputs" && sc.secrets[refs[0][1]] && len(d.Literals()) == 0 || len(c.unit.dec.problems) > before {
		return
	}
	if n := c.unit.dec.datas[d]; n != nil {
		c.unit.dec.fault(n, path, "not-secret", last(path)+" is secret, but its value is not", "use a secret input of this workflow and nothing else: '${{ inputs.NAME }}'")
	}
}

// secrets refuses to read secret inputs where their values do not go.
func (in *inspection) secrets() {
	for _, path := range allRefs(in.checked.Expr()) {
		if len(path) < 2 || path[0] != "inputs" || !in.sc.secrets[path[1]] {
			continue
		}
		c := in.at.c
		switch {
		case !c.hands && c.shows != "":
			in.at.fault(0, "shows-secret", fmt.Sprintf("%s would show the secret input %s", c.handed, path[1]), c.shows)
		case !c.hands:
			in.at.fault(0, "shows-secret", fmt.Sprintf("the secret input %s is not for %s", path[1], in.sc.position), onlyTasks)
		case len(chain(in.checked.Expr())) != 2:
			in.at.fault(0, "shows-secret", fmt.Sprintf("the secret input %s can only be passed on unchanged", path[1]), "write ${{ inputs."+path[1]+" }}, alone or within a text")
		}
	}
}

func secretInputs(w *workflows.Workflow) map[string]bool {
	found := map[string]bool{}
	for name, input := range w.Spec.Inputs {
		if input.Secret {
			found[name] = true
		}
	}
	return found
}
