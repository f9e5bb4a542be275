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
	out := mutate(wf, &wf.Origin, "", func(changed *workflows.Workflow) *workflows.Catalog {
		with := *c
		with.Workflows = withEntry(c.Workflows, name, changed)
		return &with
	})
	for _, env := range environmentsOf(c, wf) {
		e := c.Environments[env]
		out = append(out, mutate(e, &e.Origin, env+" ", func(changed *workflows.Environment) *workflows.Catalog {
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
		if !slices.ContainsFunc(environmentsOf(c, wf), func(env string) bool { return p.Matches(c.Environments[env], name) }) {
			continue
		}
		out = append(out, mutate(p, &p.Origin, policy+" ", func(changed *workflows.Policy) *workflows.Catalog {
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
func mutate[T any](doc *T, origin *workflows.Origin, prefix string, catalog func(*T) *workflows.Catalog) []*Mutant {
	var out []*Mutant
	add := func(pos workflows.Pos, path, what string, change func(reflect.Value)) {
		out = append(out, &Mutant{Pos: pos, What: prefix + shortPath(path) + ": " + what, catalog: func() *workflows.Catalog {
			changed := clone(reflect.ValueOf(doc))
			change(changed.Elem())
			return catalog(changed.Interface().(*T))
		}})
	}
	eachExpr(reflect.ValueOf(doc).Elem(), "", func(path string, e *workflows.Expr) {
		compiler, ok := e.Program.(workflows.Compiler)
		if !ok || strings.HasSuffix(path, ".warn") {
			return
		}
		for _, v := range variants(e.Source) {
			program, err := compiler.Compile(v.source)
			if err != nil {
				continue
			}
			pos := e.Pos
			add(pos, path, v.what+" in "+oneLine(e.Source), func(root reflect.Value) {
				eachExpr(root, "", func(p string, e *workflows.Expr) {
					if p == path {
						e.Source, e.Program = v.source, program
					}
				})
			})
		}
	})
	eachPart(reflect.ValueOf(doc).Elem(), "", func(path string, part reflect.Value) {
		for _, c := range partChanges(part) {
			place := path
			if c.key != "" {
				place += "." + c.key
			}
			add(origin.Place(place), place, c.what, func(root reflect.Value) {
				eachPart(root, "", func(p string, v reflect.Value) {
					if p == path && v.Type() == part.Type() {
						c.change(v)
					}
				})
			})
		}
	})
	return out
}

// fieldMutation is a change to a field of a definition that is not an expression.
type partChange struct {
	key, what string
	change    func(reflect.Value)
}

// newFieldMutation returns a fieldMutation for a struct of type T.
func changed[T any](key, what string, change func(*T)) partChange {
	return partChange{key, what, func(v reflect.Value) { change(v.Addr().Interface().(*T)) }}
}

// fieldMutations returns the mutations of one struct in a definition.
func partChanges(v reflect.Value) []partChange {
	switch part := v.Addr().Interface().(type) {
	case *workflows.Seat:
		return counted("count", part.Count, 1, func(s *workflows.Seat) *int { return &s.Count })
	case *workflows.Retry:
		if part.Attempts > 1 {
			return counted("attempts", part.Attempts, 1, func(r *workflows.Retry) *int { return &r.Attempts })[1:]
		}
	case *workflows.Metric:
		return counted("failures", part.Failures, 0, func(m *workflows.Metric) *int { return &m.Failures })
	case *workflows.Approval:
		out := without("quorum", part.Quorum, func(a *workflows.Approval) *[]*workflows.Seat { return &a.Quorum })
		out = append(out, without("exclude", part.Exclude, func(a *workflows.Approval) *[]string { return &a.Exclude })...)
		out = append(out, emptied("rule", part.Rule, "", func(a *workflows.Approval) **workflows.Expr { return &a.Rule })...)
		out = append(out, emptied("reject", part.Reject, "", func(a *workflows.Approval) **workflows.Expr { return &a.Reject })...)
		return append(out, emptied("auto", part.Auto, "", func(a *workflows.Approval) **workflows.Expr { return &a.Auto })...)
	case *workflows.State:
		return without("gate", part.Gate, func(s *workflows.State) *[]*workflows.Requirement { return &s.Gate })
	case *workflows.EnvironmentSpec:
		out := without("require", part.Require, func(e *workflows.EnvironmentSpec) *[]*workflows.Rule { return &e.Require })
		if p := part.Promotes(); p != nil {
			out = append(out, changed("promotesFrom", strings.Join(p.Environments, ", ")+" removed", func(e *workflows.EnvironmentSpec) { e.PromotesFrom, e.Promotion = "", nil }))
		}
		return out
	case *workflows.Windows:
		out := without("allow", part.Allow, func(w *workflows.Windows) *[]*workflows.AllowWindow { return &w.Allow })
		return append(out, without("freeze", part.Freeze, func(w *workflows.Windows) *[]*workflows.FreezeWindow { return &w.Freeze })...)
	case *workflows.AllowWindow: // widen the window to all days, or to the start or end of the day
		var out []partChange
		if len(part.Days) > 0 {
			out = append(out, changed("days", "removed", func(w *workflows.AllowWindow) { w.Days = nil }))
		}
		out = append(out, emptied("from", part.From, part.From+" ", func(w *workflows.AllowWindow) *string { return &w.From })...)
		return append(out, emptied("to", part.To, part.To+" ", func(w *workflows.AllowWindow) *string { return &w.To })...)
	case *workflows.PolicySpec:
		return without("require", part.Require, func(p *workflows.PolicySpec) *[]*workflows.Rule { return &p.Require })
	}
	return nil
}

// countMutations returns mutations that increment a number and, if it is above
// minimum, decrement it.
func counted[T any](key string, n, least int, in func(*T) *int) []partChange {
	out := []partChange{changed(key, fmt.Sprintf("%d → %d", n, n+1), func(of *T) { *in(of)++ })}
	if n > least {
		out = append(out, changed(key, fmt.Sprintf("%d → %d", n, n-1), func(of *T) { *in(of)-- }))
	}
	return out
}

// clearMutations returns a mutation that clears a field, or nil if the field is
// already empty.
func emptied[T any, V comparable](key string, value V, name string, in func(*T) *V) []partChange {
	var none V
	if value == none {
		return nil
	}
	return []partChange{changed(key, name+"removed", func(of *T) { *in(of) = none })}
}

// removalMutations returns one mutation per element of a list, each of which removes
// that element.
func without[T, E any](key string, list []E, in func(*T) *[]E) []partChange {
	var out []partChange
	for i := range list {
		out = append(out, changed(index(key, i), nameOf(list[i])+"removed", func(of *T) {
			l := in(of)
			*l = slices.Delete(slices.Clone(*l), i, i+1)
		}))
	}
	return out
}

// elementLabel returns the name of a list element followed by a space, or "" if it
// has no name.
func nameOf(v any) string {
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
type variant struct{ source, what string }

// operatorMutations maps each comparison operator to its replacement.
var others = map[string]string{"<": "<=", "<=": "<", ">": ">=", ">=": ">", "==": "!=", "!=": "=="}

// exprMutations returns the mutations of an expression.
func variants(source string) []variant {
	e := readExpression(source)
	var out []variant
	put := func(from, to int, text, what string) {
		out = append(out, variant{source[:from] + text + source[to:], what})
	}
	for i, t := range e.words {
		end := t.at + len(t.text)
		switch {
		case t.kind == 'n':
			for _, other := range numbersBeside(t.text) {
				put(t.at, end, other, t.text+" → "+other)
			}
		case t.kind == 'o' && others[t.text] != "":
			put(t.at, end, others[t.text], t.text+" → "+others[t.text])
		case t.is("!") && (i+1 == len(e.words) || !e.words[i+1].is("=")):
			put(t.at, end, "", "! removed")
		case t.is("&&"), t.is("||"):
			left, right := e.clauses(i)
			put(e.words[left].at, e.words[i+1].at, "", e.part(left, i).text()+" "+t.text+" removed")
			last := e.words[right-1]
			put(e.words[i-1].at+len(e.words[i-1].text), last.at+len(last.text), "", t.text+" "+e.part(i+1, right).text()+" removed")
		}
	}
	return out
}

// nearbyNumbers returns replacements for a numeric literal: one less and one more
// for an integer, and half and double for a float.
func numbersBeside(text string) []string {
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
func (e expression) clauses(i int) (left, right int) {
	ends := func(t token) bool {
		return t.is("?") || t.is(":") || t.is(",") || t.is("||") || t.is("&&")
	}
	level := 0
	for left = i; left > 0; left-- {
		t := e.words[left-1]
		if level -= t.depth(); level < 0 || level == 0 && ends(t) {
			break
		}
	}
	level = 0
	for right = i + 1; right < len(e.words); right++ {
		t := e.words[right]
		if level += t.depth(); level < 0 || level == 0 && ends(t) {
			break
		}
	}
	return left, right
}

// cloneDefinition copies a definition deeply enough that its structs and expressions
// can be mutated. Values that are never mutated are shared.
func clone(v reflect.Value) reflect.Value {
	switch v.Kind() {
	case reflect.Pointer:
		if _, shared := v.Interface().(*workflows.Data); v.IsNil() || shared {
			return v
		}
		out := reflect.New(v.Type().Elem())
		out.Elem().Set(clone(v.Elem()))
		return out
	case reflect.Struct:
		out := reflect.New(v.Type()).Elem()
		out.Set(v)
		for i := range v.NumField() {
			if k := v.Field(i).Kind(); k == reflect.Pointer || k == reflect.Struct || k == reflect.Slice || k == reflect.Map {
				out.Field(i).Set(clone(v.Field(i)))
			}
		}
		return out
	case reflect.Slice:
		if v.IsNil() {
			return v
		}
		out := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		for i := range v.Len() {
			out.Index(i).Set(clone(v.Index(i)))
		}
		return out
	case reflect.Map:
		if k := v.Type().Elem().Kind(); v.IsNil() || k != reflect.Pointer {
			return v
		}
		out := reflect.MakeMapWithSize(v.Type(), v.Len())
		for it := v.MapRange(); it.Next(); {
			out.SetMapIndex(it.Key(), clone(it.Value()))
		}
		return out
	}
	return v
}

func index(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }
