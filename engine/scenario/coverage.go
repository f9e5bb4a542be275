package scenario

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// executionTrace records the states, transitions and rule decisions that a
// simulation exercised.
type executionTrace struct {
	states      map[string]bool // "workflow/state"
	transitions map[string]bool // "workflow/state/key"
	decisions   []record.Decision
}

// recordStep adds what one step of a run exercised. prev is the run's state before
// the step.
func (s *executionTrace) recordStep(d run.Definitions, prev *run.State, t *run.Transition) {
	name := d.Workflow.Metadata.Name
	leaving := prev != nil && prev.Leaving != nil // the transition was chosen in an earlier step
	for _, e := range t.Events {
		at := name + "/" + e.Data.State + "/"
		st := d.Workflow.Spec.States[e.Data.State]
		switch e.Type {
		case events.StateEntered:
			s.states[name+"/"+e.Data.State] = true
		case events.RunHeard:
			if key := takenEventTransitionKey(st, e.Data, t.Decisions); key != "" {
				s.transitions[at+key], leaving = true, true
			}
		case events.StateLeft:
			if key := takenTransitionKey(st, e.Data, t.Decisions); key != "" && !leaving {
				s.transitions[at+key] = true
			}
			leaving = false
		}
	}
	s.decisions = append(s.decisions, t.Decisions...)
}

// takenTransitionKey returns the key of the transition by which a state was left, or
// "". That is the first one that matches the outcome and whose condition was true in
// the same step.
func takenTransitionKey(st *workflows.State, left events.Happening, decisions []record.Decision) string {
	if st == nil || left.To == "" {
		return ""
	}
	for i, arm := range st.Arms() {
		if arm.To == left.To && arm.Takes(left.Outcome) && (arm.When == nil || conditionWasTrue(decisions, st.Name, transitionKey(arm, i))) {
			return transitionKey(arm, i)
		}
	}
	return ""
}

// takenEventTransitionKey returns the key of the transition that an event triggered,
// or "".
func takenEventTransitionKey(st *workflows.State, received events.Happening, decisions []record.Decision) string {
	if st == nil || received.To == "" || received.Cause == nil {
		return ""
	}
	for i, arm := range st.Events {
		if arm.To == received.To && workflows.Match(arm.Event, received.Cause.Type) && (arm.When == nil || conditionWasTrue(decisions, st.Name, eventTransitionKey(i))) {
			return eventTransitionKey(i)
		}
	}
	return ""
}

// transitionKey returns a transition's key in the definition file, such as "next" or
// "transitions[1]".
func transitionKey(arm *workflows.Transition, i int) string {
	return cmp.Or(arm.Key, "transitions["+strconv.Itoa(i)+"]")
}

func eventTransitionKey(i int) string { return "events[" + strconv.Itoa(i) + "]" }

// conditionWasTrue reports whether a transition's condition evaluated to true.
func conditionWasTrue(decisions []record.Decision, state, key string) bool {
	want := workflows.Join("spec.states", state) + "." + key + ".when"
	return slices.ContainsFunc(decisions, func(d record.Decision) bool { return d.Rule == want && d.Value == true })
}

// Kinds of coverage item, used in Item.Sort.
const (
	SortState      = "state"
	SortTransition = "transition"
	SortRule       = "rule"
)

// Coverage records which parts of a workflow its scenarios exercised.
type Coverage struct {
	Workflow  string
	Scenarios int
	Items     []*Item

	rules map[string]*ruleCoverage
}

// Item is a unit of coverage: a state, a transition, or one way in which a rule can
// be decided.
type Item struct {
	Sort    string
	Name    string // "approve", "approve → stopped (onFail)", "spec.….when: false because of a clause"
	Pos     workflows.Pos
	Covered bool

	key string
}

// ruleCoverage holds the coverage items of one boolean expression.
type ruleCoverage struct {
	document, path string
	expr           *workflows.Expr
	itemsByResult  map[bool]*Item
	probes         []*branchProbe
}

type branchProbe struct {
	item    *Item
	program workflows.Program
}

// NewCoverage returns empty coverage for a workflow's states, transitions and rules,
// and the rules of the environments that it references. Triggers and invariants are
// excluded, because scenarios do not exercise them.
func NewCoverage(c *workflows.Catalog, name string) *Coverage {
	wf := c.Workflows[name]
	cov := &Coverage{Workflow: name, rules: map[string]*ruleCoverage{}}
	if wf == nil {
		return cov
	}
	for _, st := range wf.Ordered() {
		at := workflows.Join("spec.states", st.Name)
		cov.addItem(SortState, name+"/"+st.Name, st.Name, wf.Origin.Place(at))
		for i, arm := range st.Arms() {
			key := transitionKey(arm, i)
			cov.addItem(SortTransition, name+"/"+st.Name+"/"+key, fmt.Sprintf("%s → %s (%s)", st.Name, arm.To, key), wf.Origin.Place(at+"."+key))
		}
		for i, arm := range st.Events {
			key := eventTransitionKey(i)
			cov.addItem(SortTransition, name+"/"+st.Name+"/"+key, fmt.Sprintf("%s → %s (%s)", st.Name, arm.To, key), wf.Origin.Place(at+"."+key))
		}
	}
	cov.addRulesIn(workflows.KindWorkflow+"/"+name, reflect.ValueOf(wf).Elem(), "")
	for _, env := range referencedEnvironments(c, wf) {
		e := c.Environments[env]
		cov.addRulesIn(workflows.KindEnvironment+"/"+env, reflect.ValueOf(e).Elem(), "")
		for _, policy := range sortedKeys(c.Policies) {
			if p := c.Policies[policy]; p.Matches(e, name) {
				cov.addRulesIn(workflows.KindPolicy+"/"+policy, reflect.ValueOf(p).Elem(), "")
			}
		}
	}
	return cov
}

func (c *Coverage) addItem(sort, key, name string, pos workflows.Pos) *Item {
	it := &Item{Sort: sort, Name: name, Pos: pos, key: key}
	c.Items = append(c.Items, it)
	return it
}

// nonRuleKeys are the YAML keys whose expressions are not conditions that a run
// evaluates.
var nonRuleKeys = []string{"in", "until", "never", "triggers"}

// addRulesIn adds every rule in a definition of any kind.
func (c *Coverage) addRulesIn(document string, v reflect.Value, path string) {
	walkExprs(v, path, func(path string, e *workflows.Expr) {
		if e.Program != nil {
			c.addRule(document, path, e)
		}
	})
}

// addRule adds the coverage items of an expression, unless the expression has
// already been added.
func (c *Coverage) addRule(document, path string, e *workflows.Expr) {
	key := document + " " + path
	if c.rules[key] != nil {
		return
	}
	name := shortPath(path)
	if !strings.HasSuffix(document, "/"+c.Workflow) {
		name = strings.TrimPrefix(document, workflows.KindEnvironment+"/") + " " + name
	}
	r := &ruleCoverage{document: document, path: path, expr: e, itemsByResult: map[bool]*Item{}}
	c.rules[key] = r
	for _, v := range []bool{true, false} {
		r.itemsByResult[v] = c.addItem(SortRule, key, fmt.Sprintf("%s is %v: %s", name, v, oneLine(e.Source)), e.Pos)
	}
	compiler, ok := e.Program.(workflows.Compiler)
	if !ok {
		return
	}
	for _, b := range findBranches(e.Source) {
		program, err := compiler.Compile(b.probe)
		if err != nil {
			continue // a branch whose probe does not compile is not counted
		}
		r.probes = append(r.probes, &branchProbe{c.addItem(SortRule, key, fmt.Sprintf("%s: %s determines the result when %v", name, oneLine(b.clause), b.value), e.Pos), program})
	}
}

// Add marks the items that a result exercised as covered.
func (c *Coverage) Add(r *Result) {
	c.Scenarios++
	for _, it := range c.Items {
		switch it.Sort {
		case SortState:
			it.Covered = it.Covered || r.trace.states[it.key]
		case SortTransition:
			it.Covered = it.Covered || r.trace.transitions[it.key]
		}
	}
	for _, d := range r.trace.decisions {
		v, ok := d.Value.(bool)
		rule := c.findRule(d)
		if !ok || rule == nil {
			continue
		}
		rule.itemsByResult[v].Covered = true
		for _, p := range rule.probes {
			if p.item.Covered {
				continue
			}
			is, err := p.program.Eval(context.Background(), d.Inputs)
			p.item.Covered = err == nil && is == true
		}
	}
}

// findRule returns the rule that a decision evaluated, or nil. If the engine's path
// for it differs from the path in the file, it matches by document and source.
func (c *Coverage) findRule(d record.Decision) *ruleCoverage {
	if r := c.rules[d.Of+" "+d.Rule]; r != nil {
		return r
	}
	var best *ruleCoverage
	for _, key := range sortedKeys(c.rules) {
		r := c.rules[key]
		if r.document == d.Of && r.expr.Source == d.Source && (best == nil || commonPrefixLen(r.path, d.Rule) > commonPrefixLen(best.path, d.Rule)) {
			best = r
		}
	}
	if best != nil {
		c.rules[d.Of+" "+d.Rule] = best
	}
	return best
}

// commonPrefixLen returns the length of the longest prefix that a and b share.
func commonPrefixLen(a, b string) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// Count returns the covered and total number of items of one kind, or of all kinds
// if sort is empty.
func (c *Coverage) Count(sort string) (covered, all int) {
	for _, it := range c.Items {
		if sort == "" || it.Sort == sort {
			all++
			if it.Covered {
				covered++
			}
		}
	}
	return covered, all
}

// walkExprs calls visit for each rule expression in a definition, with its path.
func walkExprs(v reflect.Value, path string, visit func(path string, e *workflows.Expr)) {
	walkStructs(v, path, func(path string, v reflect.Value) {
		if e, ok := v.Addr().Interface().(*workflows.Expr); ok {
			visit(path, e)
		}
	})
}

// walkStructs calls visit for each struct reachable from a definition, with its
// path, in a deterministic order.
func walkStructs(v reflect.Value, path string, visit func(path string, v reflect.Value)) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			walkStructs(v.Elem(), path, visit)
		}
	case reflect.Struct:
		visit(path, v)
		switch v.Addr().Interface().(type) {
		case *workflows.Expr, *workflows.Data:
			return
		}
		for i := range v.NumField() {
			field := v.Type().Field(i)
			key, options, _ := strings.Cut(field.Tag.Get("yaml"), ",")
			switch {
			case options == "inline":
				walkStructs(v.Field(i), path, visit)
			case key != "" && key != "-" && !slices.Contains(nonRuleKeys, key):
				walkStructs(v.Field(i), strings.TrimPrefix(path+"."+key, "."), visit)
			}
		}
	case reflect.Slice:
		for i := range v.Len() {
			walkStructs(v.Index(i), indexedPath(path, i), visit)
		}
	case reflect.Map:
		if v.Type().Key().Kind() != reflect.String || v.Type().Elem().Kind() != reflect.Pointer {
			return
		}
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return cmp.Compare(a.String(), b.String()) })
		for _, k := range keys {
			walkStructs(v.MapIndex(k), workflows.Join(path, k.String()), visit)
		}
	}
}

// referencedEnvironments returns the sorted names of the environments that a
// workflow references by name or by label.
func referencedEnvironments(c *workflows.Catalog, wf *workflows.Workflow) []string {
	named := map[string]bool{}
	for _, st := range wf.Spec.States {
		bodies := slices.Collect(maps.Values(maps.Collect(st.Bodies())))
		if st.ForEach != nil {
			bodies = append(bodies, st.ForEach.ItemBodies()...)
		}
		for _, b := range bodies {
			for _, name := range b.EnvironmentChoices {
				named[c.Called(name)] = true
			}
			named[c.Called(b.Environment)] = true
			if b.Deploy != nil {
				named[c.Called(b.Deploy.Environment)] = true
			}
			if b.Release != nil {
				named[c.Called(b.Release.Environment)] = true
			}
		}
		if f := st.ForEach; f != nil && f.Environments != nil {
			for _, name := range c.Selected(f.Environments) {
				named[name] = true
			}
		}
		if st.Approval != nil {
			for _, name := range st.Approval.Environments {
				named[c.Called(name)] = true
			}
		}
	}
	return slices.DeleteFunc(sortedKeys(named), func(name string) bool { return c.Environments[name] == nil })
}

// shortPath removes the common "spec.states." prefix from a path, for display.
func shortPath(path string) string {
	return strings.TrimPrefix(strings.TrimPrefix(path, "spec."), "states.")
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }
