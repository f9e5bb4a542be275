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

// compiler compiles the expressions of one document against a catalog. The table in
// docs/expressions.md lists the names available at each position.
type compiler struct {
	catalog  *workflows.Catalog
	unit     *documentUnit
	astCache map[expressionKey]compileResult

	expressionCount int
	reads           [][]string
	dataRefs        [][]string // paths read by the current Data
	current         any        // the *Expr or *Data being compiled
	secretsAllowed  bool       // the current value is an input that may contain a secret
	inputName       string     // name of the current input
	secretHint      string     // set if the current input must not contain a secret
	roleNames       []string
}

// knownRoles returns the names of all roles that Roles documents define.
func (c *compiler) knownRoles() []string {
	if c.roleNames == nil {
		c.roleNames = []string{}
		for _, doc := range c.catalog.Roles {
			c.roleNames = append(c.roleNames, sortedKeys(doc.Spec.Roles)...)
		}
		slices.Sort(c.roleNames)
		c.roleNames = slices.Compact(c.roleNames)
	}
	return c.roleNames
}

func (c *compiler) compileDocument() {
	switch doc := c.unit.value.(type) {
	case *workflows.Workflow:
		c.compileWorkflow(doc)
		doc.Reads = minimalPaths(c.reads)
	case *workflows.Environment:
		c.compileRules(doc.Spec.Require, requireScope())
	case *workflows.Policy:
		c.compileRules(doc.Spec.Require, policyScope())
	case *workflows.Flag:
		for i, rule := range doc.Spec.Targeting {
			c.compileCondition(rule.When, targetingScope(), indexPath("spec.targeting", i)+".when")
		}
	case *workflows.Channel:
		for _, name := range sortedKeys(doc.Spec.Templates) {
			c.compileData(doc.Spec.Templates[name], templateScope(), workflows.Join("spec.templates", name), "string")
		}
	}
}

func sortedKeys[T any](m map[string]T) []string { return slices.Sorted(maps.Keys(m)) }

func indexPath(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }

func (c *compiler) compileRules(rules []*workflows.Rule, sc *scope) {
	for i, rule := range rules {
		path := indexPath("spec.require", i)
		c.compileCondition(rule.Expression, sc, path+".expression")
		c.compileData(rule.Message, sc, path+".message", "string")
	}
}

func (c *compiler) compileWorkflow(w *workflows.Workflow) {
	wf := newWorkflowEnv(c.catalog, w)
	atStart := []string{"inputs", "run"}
	c.compileData(w.Spec.Title, wf.scopeAt("the title", nil, atStart...), "spec.title", "string")
	if k := w.Spec.Concurrency; k != nil {
		c.compileData(k.Key, wf.scopeAt("concurrency.key", nil, atStart...), "spec.concurrency.key", "string")
	}
	for i, t := range w.Spec.Triggers {
		path, scope := indexPath("spec.triggers", i), triggerScope()
		if t.Schedule != nil {
			scope = scheduleScope()
		}
		c.compileCondition(t.When, scope, path+".when")
		c.compileRunInputs(t.Inputs, w.Spec.Inputs, scope, path+".inputs")
	}
	for _, s := range w.Ordered() {
		c.compileState(wf, s)
	}
	for i, f := range w.Spec.Finally {
		path := indexPath("spec.finally", i)
		c.compileActivity(wf, nil, &f.Activity, path)
		c.compileCondition(f.When, wf.scopeAt("finally.when", wf.states, atStart...), path+".when")
	}
	for i, rule := range w.Spec.Notify {
		c.compileCondition(rule.When, wf.scopeAt("notify.when", nil, "state", "outcome", "run", "inputs"), indexPath("spec.notify", i)+".when")
	}
	for i, v := range w.Spec.Invariants {
		c.compileCondition(v.Never, wf.invariantScope(), indexPath("spec.invariants", i)+".never")
	}
	for _, name := range sortedKeys(w.Spec.Outputs) {
		out, path := w.Spec.Outputs[name], workflows.Join("spec.outputs", name)
		c.compileData(out.Value, wf.scopeAt("an output", wf.states, atStart...), path+".value", workflows.Type(out.Type))
	}
}

// compileRunInputs compiles the inputs that a trigger or a parent passes to a
// workflow.
func (c *compiler) compileRunInputs(inputs map[string]*workflows.Data, declared map[string]*workflows.Input, sc *scope, path string) {
	for _, name := range sortedKeys(inputs) {
		var want workflows.Type
		if input := declared[name]; input != nil {
			want = workflows.Type(input.Type)
		}
		if input := declared[name]; input != nil && input.Secret {
			c.compileSecretInput(inputs[name], sc, workflows.Join(path, name))
			continue
		}
		c.compileInput(inputs[name], sc, workflows.Join(path, name), want, "make that input secret too")
	}
}

func (c *compiler) compileState(wf *workflowEnv, s *workflows.State) {
	path := workflows.Join("spec.states", s.Name)
	c.compileBody(wf, nil, &s.Body, path)
	for _, b := range s.Branches() {
		c.compileBody(wf, nil, &b.Body, workflows.Join(path+".parallel", b.Name))
	}
	if f := s.ForEach; f != nil {
		members := workflows.Type("list(string)")
		if f.HasObjects() {
			members = "list(map(any))"
		}
		c.compileExpr(f.In, wf.scopeAt("forEach.in", wf.states, "inputs", "run"), path+".forEach.in", members)
		if f.Do != nil {
			c.compileBody(wf, []string{f.As}, f.Do, path+".forEach.do")
		}
	}
	c.compileData(s.Message, wf.scopeAt("the message of a final state", wf.states, "inputs", "run"), path+".message", "string")
	if len(s.Gate) > 0 {
		scope := wf.gateScope(s)
		for i, r := range s.Gate {
			line := indexPath(path+".gate", i)
			c.compileCondition(r.Require, scope, line+".require")
			c.compileCondition(r.Warn, scope, line+".warn")
			c.compileData(r.Message, scope, line+".message", "string")
		}
	}
	for at, a := range s.Approvals() {
		c.compileApproval(wf, a, path+"."+at)
	}
	if wait := s.Wait; wait != nil {
		c.compileExpr(wait.Until, wf.scopeAt("wait.until", wf.states, "inputs", "run"), path+".wait.until", "timestamp")
		c.compileCondition(wait.When, wf.scopeAt("wait.when", wf.states, "event", "inputs", "run"), path+".wait.when")
	}
	if s.Emit != nil {
		c.compileData(s.Emit.Data, wf.scopeAt("emit.data", wf.states, "inputs", "run"), path+".emit.data", "")
	}
	for i, arm := range s.Events {
		c.compileCondition(arm.When, wf.scopeAt("events.when", wf.states, "event", "inputs", "run"), indexPath(path+".events", i)+".when")
	}
	for i, t := range s.Transitions {
		scope := wf.scopeAt("transitions.when", wf.states, "outcome", "error", "inputs", "run", visitsName)
		c.compileCondition(t.When, scope, indexPath(path+".transitions", i)+".when")
	}
}

func (c *compiler) compileApproval(wf *workflowEnv, a *workflows.Approval, path string) {
	people := []string{"approvals", "rejections", "inputs", "run"}
	c.compileCondition(a.Rule, wf.scopeAt("an approval's rule", wf.states, people...), path+".rule")
	c.compileCondition(a.Reject, wf.scopeAt("an approval's reject", wf.states, people...), path+".reject")
	c.compileCondition(a.Auto, wf.scopeAt("an approval's auto", wf.states, people...), path+".auto")
	c.compileData(a.Message, wf.scopeAt("a message", wf.states, "inputs", "run"), path+".message", "string")
	for _, bound := range a.Binds {
		c.reads = append(c.reads, strings.Split(bound, "."))
	}
}

// compileBody compiles a body. members are the forEach variables in scope.
func (c *compiler) compileBody(wf *workflowEnv, members []string, b *workflows.Body, path string) {
	c.compileActivity(wf, members, &b.Activity, path)
	if child := b.Workflow; child != nil {
		var declared map[string]*workflows.Input
		if w := c.catalog.Workflows[child.Name]; w != nil {
			declared = w.Spec.Inputs
		}
		scope := wf.scopeAt("the inputs of a child run", wf.states, append(members, "inputs", "run")...)
		c.compileRunInputs(child.Inputs, declared, scope, path+".workflow.inputs")
	}
	if d := b.Deploy; d != nil {
		scope := wf.scopeAt("deploy", wf.states, append(members, "inputs", "run", "env")...)
		c.compileData(d.Artifact, scope, path+".deploy.artifact", "string")
		for _, name := range sortedKeys(d.Artifacts) {
			c.compileData(d.Artifacts[name], scope, workflows.Join(path+".deploy.artifacts", name), "string")
		}
		c.compileTaskInputs(d.With, "deploy", scope, path+".deploy.with")
	}
	if d := b.Rollout(); d != nil {
		for i, m := range d.Analysis {
			metric := indexPath(path+"."+b.Kind()+".analysis", i)
			c.compileCondition(m.Pass, analysisScope(), metric+".pass")
			c.compileCondition(m.Fail, analysisScope(), metric+".fail")
		}
	}
}

func (c *compiler) compileActivity(wf *workflowEnv, members []string, a *workflows.Activity, path string) {
	names := append(members, "inputs", "run")
	if a.Environment != "" {
		names = append(names, "env")
	}
	c.compileTaskInputs(a.With, a.Task, wf.scopeAt("a task's with", wf.states, names...), path+".with")
	if a.Retry != nil {
		c.compileCondition(a.Retry.When, retryScope(), path+".retry.when")
	}
	for i, line := range a.RetryOn {
		c.compileCondition(line.When, retryScope(), indexPath(path+".retryOn", i)+".when")
	}
	if a.Undo != nil {
		c.compileTaskInputs(a.Undo.With, a.Undo.Task, wf.scopeAt("undo.with", wf.states, names...), path+".undo.with")
	}
}

// compileTaskInputs compiles the with block of a task of the given kind.
func (c *compiler) compileTaskInputs(with map[string]*workflows.Data, kind string, sc *scope, path string) {
	declared := map[string]string{}
	if k := c.catalog.Kinds[kind]; k != nil {
		declared = k.Spec.Inputs
		if k.Origin.Digest != "" { // a custom kind can have the name of a built-in one
			kind = ""
		}
	}
	for _, name := range sortedKeys(with) {
		want, _ := workflows.Optional(declared[name])
		c.compileInput(with[name], sc, workflows.Join(path, name), want, workflows.ShowsInput(kind, name))
	}
}

// Expression compiles a standalone expression with every name that any expression in
// a run of w can read, including those of environment rules. Problem positions are
// relative to source and have no file. The program is nil if there is a problem.
// deployed() accepts only the environments that the workflow reads or can enter,
// because those were checked against the permissions of its source.
func Expression(c *workflows.Catalog, w *workflows.Workflow, source string) (workflows.Program, []workflows.Problem) {
	wf := newWorkflowEnv(c, w)
	wf.enumValues[workflows.DeployedScope] = visibleEnvironments(c, w)
	vars := maps.Clone(wf.vars)
	vars["artifact"] = artifactType
	vars["attestations"] = cel.ListType(cel.MapType(cel.StringType, cel.DynType))
	sc := &scope{typedEnv: &typedEnv{env: newCELEnv(wf.types, vars), vars: vars, types: wf.types}, position: "a run of " + w.Metadata.Name,
		allowedNames: nameSet(vars), enumValues: wf.enumValues, maxInputLengths: wf.maxInputLengths}
	src := newSource("", 1, []byte(source))
	u := &documentUnit{src: src, dec: newDecoder(src)}
	node := &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.LiteralStyle, Value: source, Line: 0, Column: 1} // a block scalar with no header line
	p := (&compiler{catalog: c, unit: u}).compileSource(node, 0, source, sc, "the expression", "")
	for i := range u.dec.problems {
		u.dec.problems[i].Pos.File, u.dec.problems[i].Path = "", ""
	}
	if p == nil {
		return nil, u.dec.problems
	}
	return p, nil
}

// A secret input may only be passed unchanged to a task or to a secret input of
// another run. Everywhere else the run has only a mask, which would be shown to
// users and would never equal the real value.

// secretOnlyForTasksHint is the hint for a secret input that is read outside of an
// input.
const secretOnlyForTasksHint = "only tasks can read a secret; pass it under with"

// compileInput compiles a value that is passed as an input. hint explains why it
// must not contain a secret, and is empty if it may.
func (c *compiler) compileInput(d *workflows.Data, sc *scope, path string, want workflows.Type, hint string) {
	c.secretsAllowed, c.secretHint, c.inputName = hint == "", hint, lastKey(path)
	c.compileData(d, sc, path, want)
	c.secretsAllowed, c.secretHint = false, ""
}

// compileSecretInput compiles the value for a secret input. It must itself be a
// secret input, because any other value has already been recorded.
func (c *compiler) compileSecretInput(d *workflows.Data, sc *scope, path string) {
	before := len(c.unit.dec.problems)
	c.compileInput(d, sc, path, "string", "")
	if sc.secretInputs == nil { // the value is in a trigger, and package workflows already reports secret inputs there
		return
	}
	refs := d.Refs()
	if len(refs) == 1 && len(refs[0]) == 2 && refs[0][0] == "inputs" && sc.secretInputs[refs[0][1]] && len(d.Literals()) == 0 || len(c.unit.dec.problems) > before {
		return
	}
	if n := c.unit.dec.dataNodes[d]; n != nil {
		c.unit.dec.errorAt(n, path, "not-secret", lastKey(path)+" is a secret input, but this value is not secret", "pass a secret input of this workflow unchanged: '${{ inputs.NAME }}'")
	}
}

// checkSecretReads rejects reads of secret inputs where their values are not
// available.
func (in *exprLinter) checkSecretReads() {
	for _, path := range allRefs(in.checked.Expr()) {
		if len(path) < 2 || path[0] != "inputs" || !in.sc.secretInputs[path[1]] {
			continue
		}
		c := in.locator.compiler
		switch {
		case !c.secretsAllowed && c.secretHint != "":
			in.locator.errorAt(0, "shows-secret", fmt.Sprintf("%s would expose secret input %q", c.inputName, path[1]), c.secretHint)
		case !c.secretsAllowed:
			in.locator.errorAt(0, "shows-secret", fmt.Sprintf("secret input %q cannot be used in %s", path[1], in.sc.position), secretOnlyForTasksHint)
		case len(constantPath(in.checked.Expr())) != 2:
			in.locator.errorAt(0, "shows-secret", fmt.Sprintf("secret input %q can only be passed on unchanged", path[1]), "use ${{ inputs."+path[1]+" }}, alone or inside a string")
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
