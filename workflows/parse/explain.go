package parse

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/interpreter"
	"cel.dev/cel-go/parser"

	"github.com/penstock-cd/penstock/workflows"
)

// Size limits of an explanation.
const (
	maxParts      = 200
	maxPartSource = 400 // bytes of a subexpression's source
	maxPartText   = 200 // bytes of a string value
	maxPartItems  = 20  // elements of a list or map value
	maxPartDepth  = 5
	maxInlined    = 64 // maximum bytes of a string, or elements of a list, that a residual shows in place of a name
)

// explainer holds the two programs that explain an expression: tracking records the
// value of each subexpression, and partial evaluates with unknowns.
type explainer struct {
	env               *cel.Env
	checked           *cel.Ast
	tracking, partial plannedProgram
}

// Explain evaluates the expression and records the value of each subexpression. It
// has the same cost limit as Eval, and its output size is limited. Errors are
// returned in the explanation.
func (p *program) Explain(ctx context.Context, scope map[string]any, open ...string) (out *workflows.Explanation) {
	out = &workflows.Explanation{}
	defer func() {
		if r := recover(); r != nil {
			out.Error = fmt.Sprintf("evaluation panicked: %v", r)
		}
	}()
	e, err := p.loadExplainer()
	if err != nil {
		out.Error = err.Error()
		return out
	}
	scope = restoreTypes(scope, e.tracking.conversions)
	v, details, err := e.tracking.ContextEval(ctx, scope)
	if err == nil {
		out.Value, err = toGoValue(v)
		out.Value = abbreviateValue(toJSONValue(out.Value), 0)
	}
	if err != nil {
		out.Value, out.Error = nil, abbreviate(err.Error(), maxPartSource)
	}
	if details != nil && details.State() != nil {
		out.Parts = e.subexpressions(details.State(), v)
	}
	if len(open) > 0 {
		out.Residual = e.residual(ctx, scope, open)
	}
	return out
}

// subexpressions returns the evaluated subexpressions, outermost first.
func (e *explainer) subexpressions(state interpreter.EvalState, whole ref.Val) []workflows.SubExpr {
	native := e.checked.NativeRep()
	w := subexprCollector{state: state, info: native.SourceInfo(), loopVars: map[int64][]string{}, seen: map[string]bool{}}
	ast.PreOrderVisit(native.Expr(), ast.NewExprVisitor(func(x ast.Expr) {
		if x.Kind() == ast.ComprehensionKind {
			c := x.AsComprehension()
			w.loopVars[x.ID()] = append(w.loopVars[x.ID()], c.IterVar())
			if c.HasIterVar2() {
				w.loopVars[x.ID()] = append(w.loopVars[x.ID()], c.IterVar2())
			}
		}
	}))
	if whole != nil {
		if _, known := state.Value(native.Expr().ID()); !known {
			state.SetValue(native.Expr().ID(), whole)
		}
	}
	w.visit(native.Expr(), nil, 0)
	return w.out
}

// subexprCollector walks an expression as it was written, with macros unexpanded.
type subexprCollector struct {
	state    interpreter.EvalState
	info     *ast.SourceInfo
	loopVars map[int64][]string // by macro ID
	seen     map[string]bool
	out      []workflows.SubExpr
}

func (w *subexprCollector) visit(e ast.Expr, bound []string, depth int) {
	if len(w.out) >= maxParts || e.Kind() == ast.LiteralKind {
		return
	}
	macro, isMacro := w.info.GetMacroCall(e.ID())
	written := e
	if isMacro {
		written = macro
	}
	if w.addPart(e, bound, depth) {
		depth++
	}
	if constantPath(written) != nil {
		return // do not list the prefixes of a field path as separate parts
	}
	bound = append(slices.Clone(bound), w.loopVars[e.ID()]...)
	for _, child := range operands(written) {
		w.visit(child, bound, depth)
	}
}

// operands returns the children of an expression, flattening chains of && or ||. In
// a && b && c, the subexpression a && b is not useful on its own.
func operands(e ast.Expr) (parts []ast.Expr) {
	row := func(e ast.Expr, op string) bool { return e.Kind() == ast.CallKind && e.AsCall().FunctionName() == op }
	for _, child := range childExprs(e) {
		if row(e, operators.LogicalAnd) && row(child, operators.LogicalAnd) || row(e, operators.LogicalOr) && row(child, operators.LogicalOr) {
			parts = append(parts, operands(child)...)
		} else {
			parts = append(parts, child)
		}
	}
	return parts
}

// addPart records a subexpression and reports whether it did. It skips those that
// depend on a loop variable, because they have many values.
func (w *subexprCollector) addPart(e ast.Expr, bound []string, depth int) bool {
	v, known := w.state.Value(e.ID())
	if !known || types.IsUnknown(v) || w.readsAnyOf(e, bound) || depth > 0 && !w.readsMatching(e, func(string) bool { return true }) {
		return false
	}
	source, err := parser.Unparse(e, w.info, parser.WrapOnColumn(1<<20))
	if err != nil || w.seen[source] {
		return false
	}
	w.seen[source] = true
	part := workflows.SubExpr{Source: abbreviate(source, maxPartSource), Depth: depth}
	value, err := toGoValue(v)
	if err != nil {
		part.Error = abbreviate(err.Error(), maxPartSource)
	} else {
		part.Value = abbreviateValue(toJSONValue(value), 0)
	}
	w.out = append(w.out, part)
	return true
}

// readsAnyOf reports whether an expression reads one of the names.
func (w *subexprCollector) readsAnyOf(e ast.Expr, names []string) bool {
	return len(names) > 0 && w.readsMatching(e, func(name string) bool { return slices.Contains(names, name) })
}

// readsMatching reports whether an expression reads a name for which wanted is true.
func (w *subexprCollector) readsMatching(e ast.Expr, wanted func(string) bool) bool {
	if macro, ok := w.info.GetMacroCall(e.ID()); ok {
		if slices.Contains([]string{"visits", "entered", "approved", "outcome", "deployed"}, macro.AsCall().FunctionName()) {
			return wanted(macro.AsCall().FunctionName() + "()")
		}
		e = macro
	}
	if e.Kind() == ast.IdentKind {
		return wanted(e.AsIdent())
	}
	return slices.ContainsFunc(childExprs(e), func(c ast.Expr) bool { return w.readsMatching(c, wanted) })
}

// childExprs returns the direct subexpressions of e.
func childExprs(e ast.Expr) []ast.Expr {
	switch e.Kind() {
	case ast.SelectKind:
		return []ast.Expr{e.AsSelect().Operand()}
	case ast.CallKind:
		call := e.AsCall()
		if call.IsMemberFunction() {
			return append([]ast.Expr{call.Target()}, call.Args()...)
		}
		return call.Args()
	case ast.ListKind:
		return e.AsList().Elements()
	case ast.MapKind:
		var out []ast.Expr
		for _, entry := range e.AsMap().Entries() {
			out = append(out, entry.AsMapEntry().Key(), entry.AsMapEntry().Value())
		}
		return out
	case ast.StructKind:
		var out []ast.Expr
		for _, field := range e.AsStruct().Fields() {
			out = append(out, field.AsStructField().Value())
		}
		return out
	case ast.ComprehensionKind:
		return []ast.Expr{e.AsComprehension().IterRange()} // the range is the only part of a comprehension with a single value
	}
	return nil
}

// residual returns what remains of the expression if the open paths are unknown, or
// "" if they do not affect the result.
func (e *explainer) residual(ctx context.Context, scope map[string]any, open []string) string {
	var patterns []*cel.AttributePatternType
	for _, name := range open {
		path := strings.Split(name, ".")
		pattern := cel.AttributePattern(path[0])
		for _, key := range path[1:] {
			pattern = pattern.QualString(key)
		}
		patterns = append(patterns, pattern)
	}
	vars, err := cel.PartialVars(scope, patterns...)
	if err != nil {
		return ""
	}
	v, details, err := e.partial.ContextEval(ctx, vars)
	if err != nil || v == nil || !types.IsUnknown(v) {
		return ""
	}
	left, err := e.env.ResidualAst(e.checked, details)
	if err != nil {
		left = e.checked // fall back to the whole expression
	}
	native := left.NativeRep()
	if err == nil {
		inlineKnownValues(native, scope, open)
	}
	source, err := parser.Unparse(native.Expr(), native.SourceInfo(), parser.WrapOnColumn(1<<20))
	if err != nil {
		return ""
	}
	return abbreviate(source, 4*maxPartSource)
}

// inlineKnownValues replaces names with their values if those are known and short.
func inlineKnownValues(native *ast.AST, scope map[string]any, open []string) {
	factory := ast.NewExprFactory()
	var visit func(e ast.Expr)
	bound := map[string]bool{}
	ast.PreOrderVisit(native.Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		if e.Kind() == ast.ComprehensionKind {
			c := e.AsComprehension()
			bound[c.IterVar()], bound[c.AccuVar()] = true, true
			bound[c.IterVar2()] = c.HasIterVar2()
		}
	}))
	visit = func(e ast.Expr) {
		if path := constantPath(e); path != nil && e.Kind() != ast.CallKind {
			if v, known := valueAt(scope, path, open); known && !bound[path[0]] {
				if literal, ok := shortLiteral(factory, e.ID(), v); ok {
					e.SetKindCase(literal)
				}
			}
			return
		}
		for _, child := range childExprs(e) {
			visit(child)
		}
	}
	visit(native.Expr())
	for _, macro := range native.SourceInfo().MacroCalls() {
		if name := macro.AsCall().FunctionName(); name != "has" { // has() needs a field selection, not a value
			visit(macro)
		}
	}
}

// valueAt returns the value at a path, unless it is missing or may still change.
func valueAt(scope map[string]any, path, open []string) (any, bool) {
	var v any = scope
	for i, key := range path {
		if slices.Contains(open, strings.Join(path[:i+1], ".")) {
			return nil, false
		}
		m, ok := v.(map[string]any)
		if !ok {
			return nil, false
		}
		if v, ok = m[key]; !ok {
			return nil, false
		}
	}
	return v, true
}

// shortLiteral returns a literal for v and whether v is short enough to inline.
func shortLiteral(factory ast.ExprFactory, id int64, v any) (ast.Expr, bool) {
	switch x := v.(type) {
	case bool:
		return factory.NewLiteral(id, types.Bool(x)), true
	case int64:
		return factory.NewLiteral(id, types.Int(x)), true
	case float64:
		return factory.NewLiteral(id, types.Double(x)), true
	case string:
		return factory.NewLiteral(id, types.String(x)), len(x) <= maxInlined
	case []any:
		if len(x) > maxInlined {
			return nil, false
		}
		elements := make([]ast.Expr, len(x))
		for i := range x {
			if _, nested := x[i].([]any); nested {
				return nil, false
			}
			var ok bool
			if elements[i], ok = shortLiteral(factory, id, x[i]); !ok {
				return nil, false
			}
		}
		return factory.NewList(id, elements, nil), true
	}
	return nil, false
}

// abbreviateValue truncates long strings, lists and maps for display.
func abbreviateValue(v any, depth int) any {
	switch x := v.(type) {
	case string:
		return abbreviate(x, maxPartText)
	case time.Time, time.Duration:
		return toJSONValue(v)
	case []any:
		if depth >= maxPartDepth {
			return fmt.Sprintf("a list of %d", len(x))
		}
		out := make([]any, 0, min(len(x), maxPartItems+1))
		for i, elem := range x {
			if i == maxPartItems {
				return append(out, fmt.Sprintf("… and %d more", len(x)-i))
			}
			out = append(out, abbreviateValue(elem, depth+1))
		}
		return out
	case map[string]any:
		if depth >= maxPartDepth {
			return fmt.Sprintf("a map of %d", len(x))
		}
		out := make(map[string]any, min(len(x), maxPartItems+1))
		for i, key := range sortedKeys(x) {
			if i == maxPartItems {
				out["…"] = fmt.Sprintf("and %d more", len(x)-i)
				break
			}
			out[abbreviate(key, maxPartText)] = abbreviateValue(x[key], depth+1)
		}
		return out
	}
	return v
}
