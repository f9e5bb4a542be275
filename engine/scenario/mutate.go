package scenario

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// Mutant is a small change to the rules of a workflow, or of an environment or
// policy that applies to it. A scenario detects the mutant if it fails with the
// change.
type Mutant struct {
	Pos     workflows.Pos
	What    string // "approve.approval.quorum[0].count: 2 → 1"
	catalog func() *workflows.Catalog
}

// Catalog returns the definitions with the change applied.
func (m *Mutant) Catalog() *workflows.Catalog { return m.catalog() }

// Noticed reports whether any of the scenarios fails with the change applied.
func (m *Mutant) Noticed(list []*workflows.Scenario) bool {
	c := m.Catalog()
	return slices.ContainsFunc(list, func(s *workflows.Scenario) bool { return !Play(c, s).Passed() })
}

// Mutants returns the mutations of a workflow's rules. Each one changes a number or
// a comparison, or removes a clause, a rule, a quorum entry, an exclusion, a
// deployment window, one end of a window, or a freeze. Warnings are not mutated.
// Neither are the values that an approval binds, because only content that changes
// during the approval could detect that.
func Mutants(c *workflows.Catalog, name string) []*Mutant {
	wf := c.Workflows[name]
	if wf == nil {
		return nil
	}
	out := mutateDocument(wf, &wf.Origin, "", func(changed *workflows.Workflow) *workflows.Catalog {
		with := *c
		with.Workflows = withEntry(c.Workflows, name, changed)
		return &with
	})
	for _, env := range referencedEnvironments(c, wf) {
		e := c.Environments[env]
		out = append(out, mutateDocument(e, &e.Origin, env+" ", func(changed *workflows.Environment) *workflows.Catalog {
			with := *c
			with.Environments = withEntry(c.Environments, env, changed)
			for _, name := range e.Metadata.Formerly {
				with.Environments[name] = changed
			}
			return &with
		})...)
	}
	for _, policy := range sortedKeys(c.Policies) {
		p := c.Policies[policy]
		if !slices.ContainsFunc(referencedEnvironments(c, wf), func(env string) bool { return p.Matches(c.Environments[env], name) }) {
			continue
		}
		out = append(out, mutateDocument(p, &p.Origin, policy+" ", func(changed *workflows.Policy) *workflows.Catalog {
			with := *c
			with.Policies = withEntry(c.Policies, policy, changed)
			return &with
		})...)
	}
	return out
}

func withEntry[V any](m map[string]V, key string, v V) map[string]V {
	out := maps.Clone(m)
	out[key] = v
	return out
}

// mutateDocument returns the mutants of one definition.
func mutateDocument[T any](doc *T, origin *workflows.Origin, prefix string, catalog func(*T) *workflows.Catalog) []*Mutant {
	var out []*Mutant
	add := func(pos workflows.Pos, path, what string, change func(reflect.Value)) {
		out = append(out, &Mutant{Pos: pos, What: prefix + shortPath(path) + ": " + what, catalog: func() *workflows.Catalog {
			changed := cloneDefinition(reflect.ValueOf(doc))
			change(changed.Elem())
			return catalog(changed.Interface().(*T))
		}})
	}
	walkExprs(reflect.ValueOf(doc).Elem(), "", func(path string, e *workflows.Expr) {
		compiler, ok := e.Program.(workflows.Compiler)
		if !ok || strings.HasSuffix(path, ".warn") {
			return
		}
		for _, v := range exprMutations(e.Source) {
			program, err := compiler.Compile(v.source)
			if err != nil {
				continue
			}
			pos := e.Pos
			add(pos, path, v.description+" in "+oneLine(e.Source), func(root reflect.Value) {
				walkExprs(root, "", func(p string, e *workflows.Expr) {
					if p == path {
						e.Source, e.Program = v.source, program
					}
				})
			})
		}
	})
	walkStructs(reflect.ValueOf(doc).Elem(), "", func(path string, part reflect.Value) {
		for _, c := range fieldMutations(part) {
			place := path
			if c.key != "" {
				place += "." + c.key
			}
			add(origin.Place(place), place, c.description, func(root reflect.Value) {
				walkStructs(root, "", func(p string, v reflect.Value) {
					if p == path && v.Type() == part.Type() {
						c.apply(v)
					}
				})
			})
		}
	})
	return out
}

// fieldMutation is a change to a field of a definition that is not an expression.
type fieldMutation struct {
	key, description string
	apply            func(reflect.Value)
}

// newFieldMutation returns a fieldMutation for a struct of type T.
func newFieldMutation[T any](key, what string, change func(*T)) fieldMutation {
	return fieldMutation{key, what, func(v reflect.Value) { change(v.Addr().Interface().(*T)) }}
}

// fieldMutations returns the mutations of one struct in a definition.
func fieldMutations(v reflect.Value) []fieldMutation {
	switch part := v.Addr().Interface().(type) {
	case *workflows.Seat:
		return countMutations("count", part.Count, 1, func(s *workflows.Seat) *int { return &s.Count })
	case *workflows.Retry:
		if part.Attempts > 1 {
			return countMutations("attempts", part.Attempts, 1, func(r *workflows.Retry) *int { return &r.Attempts })[1:]
		}
	case *workflows.Metric:
		if part.Compare != "" {
			return nil
		}
		return countMutations("failures", part.Failures, 0, func(m *workflows.Metric) *int { return &m.Failures })
	case *workflows.Approval:
		out := removalMutations("quorum", part.Quorum, func(a *workflows.Approval) *[]*workflows.Seat { return &a.Quorum })
		out = append(out, removalMutations("exclude", part.Exclude, func(a *workflows.Approval) *[]string { return &a.Exclude })...)
		out = append(out, clearMutations("rule", part.Rule, "", func(a *workflows.Approval) **workflows.Expr { return &a.Rule })...)
		out = append(out, clearMutations("reject", part.Reject, "", func(a *workflows.Approval) **workflows.Expr { return &a.Reject })...)
		return append(out, clearMutations("auto", part.Auto, "", func(a *workflows.Approval) **workflows.Expr { return &a.Auto })...)
	case *workflows.State:
		return removalMutations("gate", part.Gate, func(s *workflows.State) *[]*workflows.Requirement { return &s.Gate })
	case *workflows.EnvironmentSpec:
		out := removalMutations("require", part.Require, func(e *workflows.EnvironmentSpec) *[]*workflows.Rule { return &e.Require })
		if p := part.Promotes(); p != nil {
			out = append(out, newFieldMutation("promotesFrom", strings.Join(p.Environments, ", ")+" removed", func(e *workflows.EnvironmentSpec) { e.PromotesFrom, e.Promotion = "", nil }))
		}
		return out
	case *workflows.Windows:
		out := removalMutations("allow", part.Allow, func(w *workflows.Windows) *[]*workflows.AllowWindow { return &w.Allow })
		return append(out, removalMutations("freeze", part.Freeze, func(w *workflows.Windows) *[]*workflows.FreezeWindow { return &w.Freeze })...)
	case *workflows.AllowWindow: // widen the window to all days, or to the start or end of the day
		var out []fieldMutation
		if len(part.Days) > 0 {
			out = append(out, newFieldMutation("days", "removed", func(w *workflows.AllowWindow) { w.Days = nil }))
		}
		out = append(out, clearMutations("from", part.From, part.From+" ", func(w *workflows.AllowWindow) *string { return &w.From })...)
		return append(out, clearMutations("to", part.To, part.To+" ", func(w *workflows.AllowWindow) *string { return &w.To })...)
	case *workflows.PolicySpec:
		return removalMutations("require", part.Require, func(p *workflows.PolicySpec) *[]*workflows.Rule { return &p.Require })
	}
	return nil
}

// countMutations returns mutations that increment a number and, if it is above
// minimum, decrement it.
func countMutations[T any](key string, n, minimum int, field func(*T) *int) []fieldMutation {
	out := []fieldMutation{newFieldMutation(key, fmt.Sprintf("%d → %d", n, n+1), func(of *T) { *field(of)++ })}
	if n > minimum {
		out = append(out, newFieldMutation(key, fmt.Sprintf("%d → %d", n, n-1), func(of *T) { *field(of)-- }))
	}
	return out
}

// clearMutations returns a mutation that clears a field, or nil if the field is
// already empty.
func clearMutations[T any, V comparable](key string, value V, name string, field func(*T) *V) []fieldMutation {
	var none V
	if value == none {
		return nil
	}
	return []fieldMutation{newFieldMutation(key, name+"removed", func(of *T) { *field(of) = none })}
}

// removalMutations returns one mutation per element of a list, each of which removes
// that element.
func removalMutations[T, E any](key string, list []E, field func(*T) *[]E) []fieldMutation {
	var out []fieldMutation
	for i := range list {
		out = append(out, newFieldMutation(indexedPath(key, i), elementLabel(list[i])+"removed", func(of *T) {
			l := field(of)
			*l = slices.Delete(slices.Clone(*l), i, i+1)
		}))
	}
	return out
}

// elementLabel returns the name of a list element followed by a space, or "" if it
// has no name.
func elementLabel(v any) string {
	switch x := v.(type) {
	case string:
		return x + " "
	case *workflows.Seat:
		return x.Role + " "
	case *workflows.Rule:
		return strconv.Quote(x.Name) + " "
	case *workflows.Requirement:
		return strconv.Quote(x.Name) + " "
	}
	return ""
}

// exprMutation is the source of a mutated expression and a description of the
// change.
type exprMutation struct{ source, description string }

// operatorMutations maps each comparison operator to its replacement.
var operatorMutations = map[string]string{"<": "<=", "<=": "<", ">": ">=", ">=": ">", "==": "!=", "!=": "=="}

// exprMutations returns the mutations of an expression.
func exprMutations(source string) []exprMutation {
	e := newExpression(source)
	var out []exprMutation
	put := func(from, to int, text, what string) {
		out = append(out, exprMutation{source[:from] + text + source[to:], what})
	}
	for i, t := range e.tokens {
		end := t.offset + len(t.text)
		switch {
		case t.kind == 'n':
			for _, other := range nearbyNumbers(t.text) {
				put(t.offset, end, other, t.text+" → "+other)
			}
		case t.kind == 'o' && operatorMutations[t.text] != "":
			put(t.offset, end, operatorMutations[t.text], t.text+" → "+operatorMutations[t.text])
		case t.isOperator("!") && (i+1 == len(e.tokens) || !e.tokens[i+1].isOperator("=")):
			put(t.offset, end, "", "! removed")
		case t.isOperator("&&"), t.isOperator("||"):
			left, right := e.operandBounds(i)
			put(e.tokens[left].offset, e.tokens[i+1].offset, "", e.slice(left, i).sourceText()+" "+t.text+" removed")
			last := e.tokens[right-1]
			put(e.tokens[i-1].offset+len(e.tokens[i-1].text), last.offset+len(last.text), "", t.text+" "+e.slice(i+1, right).sourceText()+" removed")
		}
	}
	return out
}

// nearbyNumbers returns replacements for a numeric literal: one less and one more
// for an integer, and half and double for a float.
func nearbyNumbers(text string) []string {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		if n > 0 {
			return []string{strconv.FormatInt(n-1, 10), strconv.FormatInt(n+1, 10)}
		}
		return []string{strconv.FormatInt(n+1, 10)}
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return nil
	}
	write := func(f float64) string {
		s := strconv.FormatFloat(f, 'f', -1, 64)
		if !strings.Contains(s, ".") {
			s += ".0"
		}
		return s
	}
	if f == 0 {
		return []string{"0.5"}
	}
	return []string{write(f / 2), write(f * 2)}
}

// operandBounds returns the token range that spans both operands of the && or || at
// index i.
func (e expression) operandBounds(i int) (left, right int) {
	ends := func(t token) bool {
		return t.isOperator("?") || t.isOperator(":") || t.isOperator(",") || t.isOperator("||") || t.isOperator("&&")
	}
	level := 0
	for left = i; left > 0; left-- {
		t := e.tokens[left-1]
		if level -= t.nestingDelta(); level < 0 || level == 0 && ends(t) {
			break
		}
	}
	level = 0
	for right = i + 1; right < len(e.tokens); right++ {
		t := e.tokens[right]
		if level += t.nestingDelta(); level < 0 || level == 0 && ends(t) {
			break
		}
	}
	return left, right
}

// cloneDefinition copies a definition deeply enough that its structs and expressions
// can be mutated. Values that are never mutated are shared.
func cloneDefinition(v reflect.Value) reflect.Value {
	switch v.Kind() {
	case reflect.Pointer:
		if _, shared := v.Interface().(*workflows.Data); v.IsNil() || shared {
			return v
		}
		out := reflect.New(v.Type().Elem())
		out.Elem().Set(cloneDefinition(v.Elem()))
		return out
	case reflect.Struct:
		out := reflect.New(v.Type()).Elem()
		out.Set(v)
		for i := range v.NumField() {
			if k := v.Field(i).Kind(); k == reflect.Pointer || k == reflect.Struct || k == reflect.Slice || k == reflect.Map {
				out.Field(i).Set(cloneDefinition(v.Field(i)))
			}
		}
		return out
	case reflect.Slice:
		if v.IsNil() {
			return v
		}
		out := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		for i := range v.Len() {
			out.Index(i).Set(cloneDefinition(v.Index(i)))
		}
		return out
	case reflect.Map:
		if k := v.Type().Elem().Kind(); v.IsNil() || k != reflect.Pointer {
			return v
		}
		out := reflect.MakeMapWithSize(v.Type(), v.Len())
		for it := v.MapRange(); it.Next(); {
			out.SetMapIndex(it.Key(), cloneDefinition(it.Value()))
		}
		return out
	}
	return v
}

func indexedPath(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }
