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

// CostLimit is the maximum cost of one evaluation, in CEL cost units. An expression
// with a higher estimate is rejected when its file is checked.
const CostLimit = 1_000_000

// maxEstimatedCost is the highest accepted estimate. Tests raise it to reach the
// run-time limit.
var maxEstimatedCost uint64 = CostLimit

// The sizes that cost estimates assume unless a smaller one is declared.
const (
	assumedApprovals   = 100
	assumedAuthors     = 100
	assumedListItems   = 1_000
	assumedNestedItems = 20 // for nested lists, including roles, and nested untyped values; all inputs of a run total at most 256 KiB
	assumedStringBytes = 4 << 10
	assumedNameBytes   = 256 // names, IDs, digests, codes and strings in a list
)

// shortStringFields lists, by object type, the fields that hold a name rather than
// free text.
var shortStringFields = map[string][]string{
	runType.TypeName():      {"id", "workflow", "requestedBy", "outcome"},
	decisionType.TypeName(): {"user", "via"},
	envType.TypeName():      {"name"},
	artifactType.TypeName(): {"digest"},
	versionType.TypeName():  {"commit", "run"},
	errorType.TypeName():    {"code"},
	failureType.TypeName():  {"code", "state"},
}

// maxMacroDepth is the maximum nesting of macros. Estimation time doubles with each
// nested cel.bind.
const maxMacroDepth = 12

// macroDepth returns the nesting depth of macros in e.
func macroDepth(e ast.Expr) int {
	deepest := 0
	if e.Kind() == ast.ComprehensionKind {
		c := e.AsComprehension()
		deepest = 1 + max(macroDepth(c.AccuInit()), macroDepth(c.LoopCondition()), macroDepth(c.LoopStep()), macroDepth(c.Result()))
	}
	for _, child := range childExprs(e) {
		deepest = max(deepest, macroDepth(child))
	}
	return deepest
}

// maxTrivialNodes is the size up to which an expression with only operators is
// always cheap. Each operator costs at most the length of all operands concatenated.
const maxTrivialNodes = 40

// isTriviallyCheap reports whether an expression is small and has only operators, so
// that it needs no estimate. Most expressions qualify, and an estimate takes as long
// as the rest of the check.
func isTriviallyCheap(e ast.Expr) bool {
	left := maxTrivialNodes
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
		return left >= 0 && !slices.ContainsFunc(childExprs(e), func(c ast.Expr) bool { return !cheap(c) })
	}
	return cheap(e)
}

// checkCost rejects an expression whose estimated cost exceeds the limit.
func (c *compiler) checkCost(sc *scope, checked *cel.Ast, at exprLocator) {
	if isTriviallyCheap(checked.NativeRep().Expr()) {
		return
	}
	if deep := macroDepth(checked.NativeRep().Expr()); deep > maxMacroDepth {
		at.errorAt(0, "too-deep", fmt.Sprintf("macros are nested %d levels deep; the limit is %d", deep, maxMacroDepth), "split the expression")
		return
	}
	estimate, err := baseEnv().EstimateCost(checked, sizeEstimator{sc}) // use the base environment: estimates need no variables, and each extended one would rebuild the cost models
	if err != nil {
		at.errorAt(0, "internal", "cannot estimate the cost of the expression: "+err.Error(), "this is a bug in Penstock; please report it")
		return
	}
	if estimate.Max <= maxEstimatedCost {
		return
	}
	most := "unbounded"
	if estimate.Max < math.MaxUint64/2 {
		most = "up to " + formatThousands(estimate.Max)
	}
	hint := "limit the length of inputs with a pattern or an enum"
	if macroDepth(checked.NativeRep().Expr()) > 1 {
		hint = "nested loops multiply the cost; use x in list, sets.contains() or distinct(), or shorten the list with list.slice(0, 20)"
	}
	at.errorAt(0, "too-expensive", fmt.Sprintf("the expression is too expensive: its estimated cost is %s, and the limit is %s", most, formatThousands(maxEstimatedCost)), hint)
}

// formatThousands formats a number with thousands separators.
func formatThousands(n uint64) string {
	text := fmt.Sprint(n)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// sizeEstimator estimates the maximum size of the values in a scope.
type sizeEstimator struct{ sc *scope }

func (sizeEstimator) EstimateCallCost(string, string, *cost.AstNode, []cost.AstNode) *cost.CallEstimate {
	return nil
}

func (b sizeEstimator) EstimateSize(n cost.AstNode) *cost.SizeEstimate {
	if n.ComputedSize() != nil || n.Type() == nil {
		return nil
	}
	inside := slices.ContainsFunc(n.Path(), func(key string) bool { return key[0] == '@' })
	if name := rootIdentifier(n.Expr()); len(n.Path()) == 0 && name != "" { // a computed value, such as c.added + c.removed
		inside = b.sc.vars[name] == nil
	}
	size := estimateTypeSize(n.Type(), inside)
	if most := b.declaredSize(n.Path()); most > 0 {
		size.Max = most
	}
	return &size
}

// rootIdentifier returns the identifier that an expression starts with. If it is not
// in the scope, it is a loop variable and so an element of a list or map.
func rootIdentifier(e ast.Expr) string {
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

// declaredSize returns the specific size limit of the value at a path, or 0 if it
// has none.
func (b sizeEstimator) declaredSize(path []string) uint64 {
	if len(path) == 0 {
		return 0
	}
	t, end := b.sc.vars[path[0]], path[0]
	var parent *cel.Type
	for _, key := range path[1:] {
		if parent, end = t, key; t != nil {
			t = b.sc.types.costPathType(t, key)
		}
	}
	switch {
	case end == "approvals" || end == "rejections" || end == "attestations":
		return assumedApprovals
	case end == "state" || end == "outcome" || end == outcomeName:
		return assumedNameBytes
	case parent == nil:
		return 0
	case end == "authors" && parent.TypeName() == runType.TypeName():
		return assumedAuthors
	case slices.Contains(shortStringFields[parent.TypeName()], end), end == "@items" && t != nil && t.Kind() == types.StringKind:
		return assumedNameBytes
	case parent.TypeName() == inputsTypeName:
		return b.sc.maxInputLengths[end]
	}
	return 0
}

// estimateTypeSize returns the maximum size of a value of type t and of its
// elements. inside is true for an element of a list or map.
func estimateTypeSize(t *cel.Type, inside bool) cost.SizeEstimate {
	items, text := uint64(assumedListItems), uint64(assumedStringBytes)
	if inside {
		items, text = assumedNestedItems, assumedNameBytes
	}
	of := func(i int) *cost.SizeEstimate {
		size := estimateTypeSize(t.Parameters()[i], true)
		return &size
	}
	switch t.Kind() {
	case types.StringKind, types.BytesKind:
		return cost.SizeEstimate{Max: text}
	case types.DynKind, types.AnyKind, types.TypeParamKind: // assume that a dynamic value is a string or a list of strings
		return cost.SizeEstimate{Max: items, Elem: &cost.SizeEstimate{Max: min(items, assumedNameBytes)}}
	case types.ListKind:
		return cost.SizeEstimate{Max: items, Elem: of(0)}
	case types.MapKind:
		return cost.SizeEstimate{Max: items, Key: of(0), Elem: of(1)}
	case types.OpaqueKind:
		if isOptional(t) {
			value := estimateTypeSize(t.Parameters()[0], inside)
			return cost.SizeEstimate{Max: value.Max + 1, Elem: &value}
		}
	}
	return cost.SizeEstimate{Max: 1}
}

// costPathType is childType for cost estimator paths, which also have @items, @keys
// and @values.
func (s *typeProvider) costPathType(t *cel.Type, key string) *cel.Type {
	switch {
	case t.Kind() == types.ListKind && key == "@items":
		return t.Parameters()[0]
	case t.Kind() == types.MapKind && key == "@keys":
		return t.Parameters()[0]
	case t.Kind() == types.MapKind && key == "@values":
		return t.Parameters()[1]
	}
	return s.childType(t, key)
}

// maxInputLengths returns the maximum length of each string input that is limited by
// a pattern or an enum.
func maxInputLengths(w *workflows.Workflow) map[string]uint64 {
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
		if pattern, err := syntax.Parse(in.Pattern, syntax.Perl); in.Pattern != "" && err == nil && isAnchored(pattern) {
			out[name] = max(maxMatchLength(pattern), 1)
		}
	}
	return out
}

// isAnchored reports whether a pattern must match the whole string.
func isAnchored(re *syntax.Regexp) bool {
	return re.Op == syntax.OpConcat && re.Sub[0].Op == syntax.OpBeginText && re.Sub[len(re.Sub)-1].Op == syntax.OpEndText
}

// maxMatchLength returns the maximum length of a match in bytes, up to
// assumedStringBytes.
func maxMatchLength(re *syntax.Regexp) uint64 {
	var n uint64
	switch re.Op {
	case syntax.OpLiteral:
		n = uint64(utf8.UTFMax * len(re.Rune)) // with case folding, a matching letter can have a longer UTF-8 encoding
		if re.Flags&syntax.FoldCase == 0 {
			n = uint64(len(string(re.Rune)))
		}
	case syntax.OpCharClass:
		n = uint64(utf8.RuneLen(re.Rune[len(re.Rune)-1]))
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		n = utf8.UTFMax
	case syntax.OpCapture, syntax.OpQuest:
		n = maxMatchLength(re.Sub[0])
	case syntax.OpConcat:
		for _, sub := range re.Sub {
			n += maxMatchLength(sub)
		}
	case syntax.OpAlternate:
		for _, sub := range re.Sub {
			n = max(n, maxMatchLength(sub))
		}
	case syntax.OpRepeat:
		n = maxMatchLength(re.Sub[0]) * uint64(max(re.Max, 0))
		if re.Max < 0 {
			n = assumedStringBytes
		}
	case syntax.OpStar, syntax.OpPlus:
		n = assumedStringBytes
	}
	return min(n, assumedStringBytes)
}

// costModels defines the estimated and run-time cost of string and list functions.
// One unit is about one loop iteration. CEL's default models treat sorting as
// quadratic, charge for each character written, and treat JSON and parsed YAML as
// unbounded.
func costModels() cel.EnvOption {
	var models []cost.OverloadModel
	// add takes the result size (nil if it is always 1) and the cost.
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
	flat := cost.Min(cost.Mul(target, cost.AtLeastOneQuantity(cost.TargetElem())), cost.Const(2*assumedListItems))
	add(cost.List(cost.AtMost(flat), cost.AtMost(cost.Const(assumedNameBytes))), result, "list_flatten", "list_flatten_int")
	for _, t := range []*cel.Type{cel.IntType, cel.UintType, cel.DoubleType, cel.BoolType, cel.DurationType, cel.TimestampType, cel.StringType, cel.BytesType} {
		add(target, cost.Scale(target, 40), "list_"+t.TypeName()+"_sort", "list_"+t.TypeName()+"_sortByAssociatedKeys")
	}

	add(nil, first, "math_sum_list_int", "math_sum_list_double", "math_average_list_int", "math_average_list_double")

	written := cost.AtMost(cost.Const(assumedListItems * assumedNameBytes))
	add(written, read(result), "json_encode_dyn", "yaml_encode_dyn")
	add(cost.AtMost(first), read(first), "json_parse_string", "json_parse_string_type")
	add(cost.AtMost(cost.Sum(target, cost.ElemTotal(first))), read(cost.Sum(target, result)), overloads.ExtFormatString)
	add(cost.AtMost(cost.Const(assumedNameBytes)), cost.Const(0), overloads.IntToString, overloads.UintToString, overloads.DoubleToString,
		overloads.BoolToString, overloads.DurationToString, overloads.TimestampToString,
		"timestamp_humanize", "timestamp_humanize_string", "duration_humanize")

	items := cost.ElemTotal(target)
	add(cost.AtMost(items), cost.Sum(target, read(result)), "list_join")
	add(cost.AtMost(cost.Sum(items, cost.Mul(target, first))), cost.Sum(target, read(result)), "list_join_string")
	parts := func(text cost.QuantityExpr) cost.QuantityExpr { // estimates the list that split returns, whose parts are no longer than the string
		return cost.List(cost.AtMost(cost.Min(text, cost.Const(assumedListItems))), cost.AtMost(cost.Min(text, cost.Const(assumedNameBytes))))
	}
	add(parts(target), cost.Sum(read(target), cost.Scale(result, 0.5)), "string_split_string", "string_split_string_int")

	found := cost.Mul(read(target), read(first)) // indexOf and lastIndexOf cost the same as contains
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

// maxResultStringBytes limits the strings that functions produce. Cost is charged
// only after a string is built, and no evaluation could afford a longer one.
const maxResultStringBytes = 64 << 20

// stringSizeLimits adds a size check to the functions whose result can be many times
// longer than their arguments.
func stringSizeLimits() cel.EnvOption {
	text := func(v ref.Val) string {
		s, _ := v.(types.String)
		return string(s)
	}
	long := map[string]func(args []ref.Val) int{ // each function approximates the length of its result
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
					if length(args) > maxResultStringBytes {
						return types.NewErr("the result of %s() would be too long", name)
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
