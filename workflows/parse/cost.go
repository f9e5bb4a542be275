package parse

import (
	"fmt"
	"math"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/cost"
	"cel.dev/cel-go/common/decls"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"

	"github.com/penstock-cd/penstock/workflows"
)

// CostLimit is what one evaluation may cost at most, in CEL's cost units. An
// expression whose estimate is above it is refused when its file is checked.
const CostLimit = 1_000_000

// ceiling is the highest estimate that is not refused. Tests raise it to reach
// the limit of an evaluation.
var ceiling uint64 = CostLimit

// The sizes that an estimate reckons with where nothing smaller is declared.
const (
	boundApprovals = 100
	boundAuthors   = 100
	boundItems     = 1_000
	boundInner     = 20 // items of a list in a list, roles among them, and what has no type there: all inputs of a run together are 256 KiB
	boundText      = 4 << 10
	boundWord      = 256 // names, ids, digests, codes, and the texts of a list
)

// words are the fields of objects that hold a name and no text.
var words = map[string][]string{
	runType.TypeName():      {"id", "workflow", "requestedBy", "outcome"},
	decisionType.TypeName(): {"user", "via"},
	envType.TypeName():      {"name"},
	artifactType.TypeName(): {"digest"},
	versionType.TypeName():  {"commit", "run"},
	errorType.TypeName():    {"code"},
	failureType.TypeName():  {"code", "state"},
}

// maxNested is how deep macros can stand inside each other. The time that an
// estimate takes doubles with each cel.bind inside another one.
const maxNested = 12

// nested counts how deep macros stand inside each other.
func nested(e ast.Expr) int {
	deepest := 0
	if e.Kind() == ast.ComprehensionKind {
		c := e.AsComprehension()
		deepest = 1 + max(nested(c.AccuInit()), nested(c.LoopCondition()), nested(c.LoopStep()), nested(c.Result()))
	}
	for _, child := range children(e) {
		deepest = max(deepest, nested(child))
	}
	return deepest
}

// maxPlain is how many nodes an expression can have that is cheap for certain
// as long as it has operators only: each of them costs the longest text at most
// that could be made of all.
const maxPlain = 40

// plainlyCheap reports whether an expression is small and has operators only,
// so that there is nothing to estimate. Most expressions are like this, and an
// estimate takes as long as the rest of a check.
func plainlyCheap(e ast.Expr) bool {
	left := maxPlain
	var cheap func(e ast.Expr) bool
	cheap = func(e ast.Expr) bool {
		left--
		switch e.Kind() {
		case ast.ComprehensionKind, ast.StructKind, ast.MapKind:
			return false
		case ast.CallKind:
			if name := e.AsCall().FunctionName(); name[0] >= 'a' && name[0] <= 'z' && !slices.Contains([]string{"orValue", "hasValue", "size"}, name) {
				return false
			}
		}
		return left >= 0 && !slices.ContainsFunc(children(e), func(c ast.Expr) bool { return !cheap(c) })
	}
	return cheap(e)
}

// affordable refuses an expression that may cost too much.
func (c *compiler) affordable(sc *scope, checked *cel.Ast, at placer) {
	if plainlyCheap(checked.NativeRep().Expr()) {
		return
	}
	if deep := nested(checked.NativeRep().Expr()); deep > maxNested {
		at.fault(0, "too-deep", fmt.Sprintf("macros stand %d deep inside each other, the most is %d", deep, maxNested), "split it up")
		return
	}
	estimate, err := baseEnv().EstimateCost(checked, bounds{sc}) // it needs no names, and each environment would have models of its own
	if err != nil {
		at.fault(0, "internal", "the cost of the expression cannot be estimated: "+err.Error(), "please report this")
		return
	}
	if estimate.Max <= ceiling {
		return
	}
	most := "more than can be counted"
	if estimate.Max < math.MaxUint64/2 {
		most = "up to " + grouped(estimate.Max)
	}
	hint := "limit the length of inputs with a pattern or an enum"
	if nested(checked.NativeRep().Expr()) > 1 {
		hint = "a loop in a loop multiplies: compare with x in list, sets.contains() or distinct(), or take a part with list.slice(0, 20)"
	}
	at.fault(0, "too-expensive", fmt.Sprintf("the expression may cost %s, the most is %s", most, grouped(ceiling)), hint)
}

// grouped writes a number with its thousands apart.
func grouped(n uint64) string {
	text := fmt.Sprint(n)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// bounds says how large the values of a scope may be.
type bounds struct{ sc *scope }

func (bounds) EstimateCallCost(string, string, *cost.AstNode, []cost.AstNode) *cost.CallEstimate {
	return nil
}

func (b bounds) EstimateSize(n cost.AstNode) *cost.SizeEstimate {
	if n.ComputedSize() != nil || n.Type() == nil {
		return nil
	}
	inside := slices.ContainsFunc(n.Path(), func(key string) bool { return key[0] == '@' })
	if name := rootOf(n.Expr()); len(n.Path()) == 0 && name != "" { // made of others: c.added + c.removed
		inside = b.sc.vars[name] == nil
	}
	size := sizeOf(n.Type(), inside)
	if most := b.declared(n.Path()); most > 0 {
		size.Max = most
	}
	return &size
}

// rootOf gives the name that an expression begins with. A scope does not have
// those of loops, which stand for what is in a list or map.
func rootOf(e ast.Expr) string {
	for e != nil {
		switch e.Kind() {
		case ast.IdentKind:
			return e.AsIdent()
		case ast.SelectKind:
			e = e.AsSelect().Operand()
		case ast.CallKind:
			call := e.AsCall()
			if call.IsMemberFunction() {
				e = call.Target()
			} else if len(call.Args()) > 0 {
				e = call.Args()[0]
			} else {
				return ""
			}
		default:
			return ""
		}
	}
	return ""
}

// declared gives the bound of what a path leads to; 0 when there is none of its own.
func (b bounds) declared(path []string) uint64 {
	if len(path) == 0 {
		return 0
	}
	t, end := b.sc.vars[path[0]], path[0]
	var parent *cel.Type
	for _, key := range path[1:] {
		if parent, end = t, key; t != nil {
			t = b.sc.shapes.step(t, key)
		}
	}
	switch {
	case end == "approvals" || end == "rejections" || end == "attestations":
		return boundApprovals
	case end == "state" || end == "outcome" || end == outcomeName:
		return boundWord
	case parent == nil:
		return 0
	case end == "authors" && parent.TypeName() == runType.TypeName():
		return boundAuthors
	case slices.Contains(words[parent.TypeName()], end), end == "@items" && t != nil && t.Kind() == types.StringKind:
		return boundWord
	case parent.TypeName() == inputsName:
		return b.sc.inputs[end]
	}
	return 0
}

// sizeOf gives how large a value of a type may be, and what it holds. inside
// says that it stands in a list or map.
func sizeOf(t *cel.Type, inside bool) cost.SizeEstimate {
	items, text := uint64(boundItems), uint64(boundText)
	if inside {
		items, text = boundInner, boundWord
	}
	of := func(i int) *cost.SizeEstimate {
		size := sizeOf(t.Parameters()[i], true)
		return &size
	}
	switch t.Kind() {
	case types.StringKind, types.BytesKind:
		return cost.SizeEstimate{Max: text}
	case types.DynKind, types.AnyKind, types.TypeParamKind: // a text or a list of them
		return cost.SizeEstimate{Max: items, Elem: &cost.SizeEstimate{Max: min(items, boundWord)}}
	case types.ListKind:
		return cost.SizeEstimate{Max: items, Elem: of(0)}
	case types.MapKind:
		return cost.SizeEstimate{Max: items, Key: of(0), Elem: of(1)}
	case types.OpaqueKind:
		if isOptional(t) {
			value := sizeOf(t.Parameters()[0], inside)
			return cost.SizeEstimate{Max: value.Max + 1, Elem: &value}
		}
	}
	return cost.SizeEstimate{Max: 1}
}

// step gives the type of what a step of a path of the estimate leads to.
func (s *shapes) step(t *cel.Type, key string) *cel.Type {
	switch {
	case t.Kind() == types.ListKind && key == "@items":
		return t.Parameters()[0]
	case t.Kind() == types.MapKind && key == "@keys":
		return t.Parameters()[0]
	case t.Kind() == types.MapKind && key == "@values":
		return t.Parameters()[1]
	}
	return s.below(t, key)
}

// inputBounds gives how long the texts among the inputs can be, where their
// pattern or enum says so.
func inputBounds(w *workflows.Workflow) map[string]uint64 {
	out := map[string]uint64{}
	for name, in := range w.Spec.Inputs {
		if in.Type != "string" {
			continue
		}
		if len(in.Enum) > 0 {
			out[name] = 1
			for _, v := range in.Enum {
				if text, ok := v.(string); ok {
					out[name] = max(out[name], uint64(len(text)))
				}
			}
			continue
		}
		if pattern, err := syntax.Parse(in.Pattern, syntax.Perl); in.Pattern != "" && err == nil && anchored(pattern) {
			out[name] = max(longest(pattern), 1)
		}
	}
	return out
}

// anchored reports whether a pattern must match the whole text.
func anchored(re *syntax.Regexp) bool {
	return re.Op == syntax.OpConcat && re.Sub[0].Op == syntax.OpBeginText && re.Sub[len(re.Sub)-1].Op == syntax.OpEndText
}

// longest gives how many bytes a match can have, boundText at most.
func longest(re *syntax.Regexp) uint64 {
	var n uint64
	switch re.Op {
	case syntax.OpLiteral:
		n = uint64(utf8.UTFMax * len(re.Rune)) // a letter may have a longer sibling
		if re.Flags&syntax.FoldCase == 0 {
			n = uint64(len(string(re.Rune)))
		}
	case syntax.OpCharClass:
		n = uint64(utf8.RuneLen(re.Rune[len(re.Rune)-1]))
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		n = utf8.UTFMax
	case syntax.OpCapture, syntax.OpQuest:
		n = longest(re.Sub[0])
	case syntax.OpConcat:
		for _, sub := range re.Sub {
			n += longest(sub)
		}
	case syntax.OpAlternate:
		for _, sub := range re.Sub {
			n = max(n, longest(sub))
		}
	case syntax.OpRepeat:
		n = longest(re.Sub[0]) * uint64(max(re.Max, 0))
		if re.Max < 0 {
			n = boundText
		}
	case syntax.OpStar, syntax.OpPlus:
		n = boundText
	}
	return min(n, boundText)
}

// costModels say what functions on texts and lists cost, both in the estimate
// and when they run. A unit is about as much work as a step of a loop. CEL's own
// models charge a sort for comparing each item with all others, a text for each
// character that is written, and take JSON for unbounded, as they do YAML that is read.
func costModels() cel.EnvOption {
	var models []cost.OverloadModel
	// add takes the size of the result, which is nil where it is always 1, and the work.
	add := func(result cost.QuantityExpr, work cost.QuantityExpr, ids ...string) {
		for _, id := range ids {
			m := cost.OverloadModel{ID: id, IsMember: strings.HasPrefix(id, "list_") && !strings.HasPrefix(id, "list_sets_") || strings.HasPrefix(id, "string_")}
			cost.EvalCost(cost.Sum(work, cost.Const(cost.CallCost)))(&m)
			if result != nil {
				cost.ResultSize(result)(&m)
			}
			models = append(models, m)
		}
	}
	target, first, second, third, result := cost.Target(), cost.Arg(0), cost.Arg(1), cost.Arg(2), cost.Result()
	one, read := cost.Const(1), cost.StringScan

	compared := func(a, b cost.QuantityExpr) cost.QuantityExpr { return cost.Scale(cost.Mul(a, b), 0.4) }
	add(nil, compared(one, second), overloads.InList)
	add(nil, compared(first, second), "list_sets_contains_list", "list_sets_intersects_list")
	add(nil, cost.Scale(compared(first, second), 2), "list_sets_equivalent_list")
	add(nil, compared(target, first), "list_hasOnly_list", "list_hasAny_list", "list_hasAll_list")
	add(nil, cost.Scale(compared(target, first), 2), "list_hasExactly_list")
	add(cost.AtMost(target), cost.Scale(cost.Mul(target, target), 0.1), "list_distinct")
	flat := cost.Min(cost.Mul(target, cost.AtLeastOneQuantity(cost.TargetElem())), cost.Const(2*boundItems))
	add(cost.List(cost.AtMost(flat), cost.AtMost(cost.Const(boundWord))), result, "list_flatten", "list_flatten_int")
	for _, t := range []*cel.Type{cel.IntType, cel.UintType, cel.DoubleType, cel.BoolType, cel.DurationType, cel.TimestampType, cel.StringType, cel.BytesType} {
		add(target, cost.Scale(target, 40), "list_"+t.TypeName()+"_sort", "list_"+t.TypeName()+"_sortByAssociatedKeys")
	}

	add(nil, first, "math_sum_list_int", "math_sum_list_double", "math_average_list_int", "math_average_list_double")

	written := cost.AtMost(cost.Const(boundItems * boundWord))
	add(written, read(result), "json_encode_dyn", "yaml_encode_dyn")
	add(cost.AtMost(first), read(first), "json_parse_string", "json_parse_string_type")
	add(cost.AtMost(cost.Sum(target, cost.ElemTotal(first))), read(cost.Sum(target, result)), overloads.ExtFormatString)
	add(cost.AtMost(cost.Const(boundWord)), cost.Const(0), overloads.IntToString, overloads.UintToString, overloads.DoubleToString,
		overloads.BoolToString, overloads.DurationToString, overloads.TimestampToString,
		"timestamp_humanize", "timestamp_humanize_string", "duration_humanize")

	items := cost.ElemTotal(target)
	add(cost.AtMost(items), cost.Sum(target, read(result)), "list_join")
	add(cost.AtMost(cost.Sum(items, cost.Mul(target, first))), cost.Sum(target, read(result)), "list_join_string")
	parts := func(text cost.QuantityExpr) cost.QuantityExpr { // together they are as long as the text
		return cost.List(cost.AtMost(cost.Min(text, cost.Const(boundItems))), cost.AtMost(cost.Min(text, cost.Const(boundWord))))
	}
	add(parts(target), cost.Sum(read(target), cost.Scale(result, 0.5)), "string_split_string", "string_split_string_int")

	found := cost.Mul(read(target), read(first)) // as for contains
	add(nil, found, "string_index_of_string", "string_index_of_string_int", "string_last_index_of_string", "string_last_index_of_string_int")
	replaced := func(text, by cost.QuantityExpr) cost.QuantityExpr {
		return cost.AtMost(cost.Mul(cost.Sum(text, one), cost.Sum(by, one)))
	}
	add(replaced(target, second), cost.Sum(found, read(cost.Sum(target, result))), "string_replace_string_string", "string_replace_string_string_int")
	search := cost.Mul(read(cost.Sum(first, one)), cost.Scale(cost.Sum(second, one), cost.RegexStringLengthCostFactor))
	add(replaced(first, third), cost.Sum(search, read(result)), "regex_replace_string_string_string", "regex_replace_string_string_string_int")
	add(parts(first), cost.Sum(search, cost.Scale(result, 0.5)), "regex_extractAll_string_string")
	return cel.CostModel(models...)
}

// mostText is how long a text can be that a function makes. It is charged when
// it is there, and no evaluation could pay for a longer one.
const mostText = 64 << 20

// textLimits has the functions refuse that could make a text many times longer
// than what they are given.
func textLimits() cel.EnvOption {
	text := func(v ref.Val) string {
		s, _ := v.(types.String)
		return string(s)
	}
	long := map[string]func(args []ref.Val) int{ // how long the text may be, about
		"join": func(args []ref.Val) int {
			list, _ := args[0].(traits.Sizer)
			if list == nil {
				return 0
			}
			items, _ := list.Size().(types.Int)
			return int(items) * len(text(args[1]))
		},
		"replace":       func(args []ref.Val) int { return strings.Count(text(args[0]), text(args[1])) * len(text(args[2])) },
		"regex.replace": func(args []ref.Val) int { return (len(text(args[0])) + 1) * len(text(args[2])) },
	}
	return func(env *cel.Env) (*cel.Env, error) {
		for name, length := range long {
			f := env.Functions()[name]
			bindings, err := f.Bindings()
			if err != nil {
				return nil, err
			}
			for _, b := range bindings {
				at := slices.IndexFunc(f.OverloadDecls(), func(o *decls.OverloadDecl) bool { return o.ID() == b.Operator })
				if at < 0 || b.Unary != nil {
					continue
				}
				limited := func(args ...ref.Val) ref.Val {
					if length(args) > mostText {
						return types.NewErr("%s() would make a text that is too long", name)
					}
					if b.Binary != nil {
						return b.Binary(args[0], args[1])
					}
					return b.Function(args...)
				}
				binding := cel.FunctionBinding(limited)
				if b.Binary != nil {
					binding = cel.BinaryBinding(func(a, b ref.Val) ref.Val { return limited(a, b) })
				}
				o := f.OverloadDecls()[at]
				overload := cel.Overload
				if o.IsMemberFunction() {
					overload = cel.MemberOverload
				}
				if env, err = cel.Function(name, overload(o.ID(), o.ArgTypes(), o.ResultType(), binding))(env); err != nil {
					return nil, err
				}
			}
		}
		return env, nil
	}
}
