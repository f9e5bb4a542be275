package parse

import (
	"slices"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"

	"github.com/penstock-cd/penstock/workflows"
)

// recordAnalysis records what an expression reads and, for a condition, its
// structure, for the workflow-level checks. of is the *Expr or *Data that contains
// it.
func (c *compiler) recordAnalysis(of any, checked *ast.AST, at exprLocator) {
	if of == nil || c.unit.reading.Reads == nil {
		return // a standalone expression has no document to record the analysis in
	}
	r := readCollector{conds: map[int64]*workflows.Cond{}, pos: func(e ast.Expr) func() workflows.Pos {
		return func() workflows.Pos { return at.filePos(checked, e) }
	}}
	r.visit(checked.Expr(), nil, nil)
	if len(r.reads) > 0 {
		c.unit.reading.Reads[of] = append(c.unit.reading.Reads[of], r.reads...)
	}
	if e, ok := of.(*workflows.Expr); ok {
		if cond := r.condOf(checked.Expr()); cond.Op != "" {
			c.unit.reading.Conds[e] = cond
		}
	}
}

// filePos returns the file position of a subexpression.
func (p exprLocator) filePos(checked *ast.AST, e ast.Expr) workflows.Pos {
	for e.Kind() == ast.SelectKind { // CEL positions a selection at its dot
		e = e.AsSelect().Operand()
	}
	location := checked.SourceInfo().GetStartLocation(e.ID())
	offset := byteOffset(p.source, location.Line(), location.Column())
	src := p.compiler.unit.src
	return src.filePos(src.locateInScalar(p.node, p.offset+min(offset, len(p.source))))
}

// readCollector finds what an expression reads and, if conds is not nil, under which
// conditions.
type readCollector struct {
	refs  [][]string // in the format of Program.Refs
	reads []workflows.Read
	conds map[int64]*workflows.Cond
	pos   func(ast.Expr) func() workflows.Pos
}

func (r *readCollector) visit(e ast.Expr, when *workflows.When, bound []string) {
	if s, ok := parseSelection(e, bound); ok {
		if s.path != nil {
			r.addRead(e, s, when)
		}
		r.visitIndexKeys(e, when, bound)
		return
	}
	switch e.Kind() {
	case ast.CallKind:
		r.visitCall(e, when, bound)
	case ast.ComprehensionKind:
		c := e.AsComprehension()
		r.visit(c.IterRange(), when, bound)
		r.visit(c.AccuInit(), when, bound)
		inner := append(slices.Clone(bound), c.AccuVar(), c.IterVar())
		if c.HasIterVar2() {
			inner = append(inner, c.IterVar2())
		}
		r.visit(c.LoopCondition(), when, inner)
		r.visit(c.LoopStep(), when, inner)
		r.visit(c.Result(), when, append(slices.Clone(bound), c.AccuVar()))
	default:
		for _, child := range childExprs(e) {
			r.visit(child, when, bound)
		}
	}
}

func (r *readCollector) addRead(e ast.Expr, s selection, when *workflows.When) {
	known := s.path
	if s.endsInWildcard {
		known = known[:len(known)-1]
	}
	r.refs = append(r.refs, known)
	if r.conds != nil {
		r.reads = append(r.reads, workflows.Read{Path: s.path, Sure: s.required, When: when, Pos: r.pos(e)})
	}
}

// visitCall visits the operands of a call. An operand of a logical operator is read
// only if the others do not decide the result.
func (r *readCollector) visitCall(e ast.Expr, when *workflows.When, bound []string) {
	args := e.AsCall().Args()
	also := func(when *workflows.When, other ast.Expr, not bool) *workflows.When {
		if r.conds == nil {
			return nil
		}
		return &workflows.When{Cond: r.condOf(other), Not: not, And: when}
	}
	switch name := e.AsCall().FunctionName(); name {
	case operators.LogicalAnd, operators.LogicalOr:
		for i, arg := range args {
			inner := when
			for j, other := range args {
				if j != i {
					inner = also(inner, other, name == operators.LogicalOr)
				}
			}
			r.visit(arg, inner, bound)
		}
	case operators.Conditional:
		r.visit(args[0], when, bound)
		r.visit(args[1], also(when, args[0], false), bound)
		r.visit(args[2], also(when, args[0], true), bound)
	default:
		for _, child := range childExprs(e) {
			r.visit(child, when, bound)
		}
	}
}

// visitIndexKeys visits the computed keys of a selection chain.
func (r *readCollector) visitIndexKeys(e ast.Expr, when *workflows.When, bound []string) {
	for {
		switch e.Kind() {
		case ast.SelectKind:
			e = e.AsSelect().Operand()
		case ast.CallKind:
			args := e.AsCall().Args()
			if _, literal := stringLiteral(args[1]); !literal {
				r.visit(args[1], when, bound)
			}
			e = args[0]
		default:
			return
		}
	}
}

// condOf returns the analyzed form of a condition, cached by node.
func (r *readCollector) condOf(e ast.Expr) *workflows.Cond {
	if known := r.conds[e.ID()]; known != nil {
		return known
	}
	c := r.analyzeCond(e)
	c.Weight = 1
	for _, part := range c.Of {
		c.Weight += part.Weight
	}
	r.conds[e.ID()] = c
	return c
}

func (r *readCollector) analyzeCond(e ast.Expr) *workflows.Cond {
	other := &workflows.Cond{}
	switch e.Kind() {
	case ast.LiteralKind:
		switch e.AsLiteral() {
		case types.True:
			return &workflows.Cond{Op: "true"}
		case types.False:
			return &workflows.Cond{Op: "false"}
		}
	case ast.SelectKind:
		if s, _ := parseSelection(e, nil); s.path != nil && e.AsSelect().IsTestOnly() {
			return &workflows.Cond{Op: "has", Path: s.path}
		}
	case ast.CallKind:
		call := e.AsCall()
		parts := func(op string) *workflows.Cond {
			c := &workflows.Cond{Op: op}
			for _, arg := range call.Args() {
				c.Of = append(c.Of, r.condOf(arg))
			}
			return c
		}
		switch call.FunctionName() {
		case operators.LogicalAnd:
			return parts("and")
		case operators.LogicalOr:
			return parts("or")
		case operators.LogicalNot:
			return parts("not")
		case operators.Conditional:
			return parts("if")
		case "hasValue":
			if s, _ := parseSelection(call.Target(), nil); s.path != nil {
				return &workflows.Cond{Op: "has", Path: s.path}
			}
		case operators.Equals, operators.NotEquals, operators.In, operators.Less, operators.LessEquals, operators.Greater, operators.GreaterEquals:
			return analyzeComparison(call)
		}
	}
	return other
}

// analyzeComparison recognizes comparisons of outcome with literals, and of visits()
// with a value that does not grow.
func analyzeComparison(call ast.CallExpr) *workflows.Cond {
	left, right := call.Args()[0], call.Args()[1]
	op := call.FunctionName()
	if words, ok := stringLiterals(right, op == operators.In); ok && isName(left, "outcome") {
		return outcomeCond(words, op)
	}
	if words, ok := stringLiterals(left, false); ok && isName(right, "outcome") && op != operators.In {
		return outcomeCond(words, op)
	}
	if op == operators.In {
		if s, _ := parseSelection(right, nil); s.path != nil { // a membership test, such as "eu" in rollout
			return &workflows.Cond{Op: "has", Path: append(s.path, wildcardKey)}
		}
	}
	if state, ok := visitedState(left); ok && !growsOverTime(right) {
		return visitsCond(state, op)
	}
	if state, ok := visitedState(right); ok && !growsOverTime(left) {
		return visitsCond(state, map[string]string{operators.Less: operators.Greater, operators.LessEquals: operators.GreaterEquals,
			operators.Greater: operators.Less, operators.GreaterEquals: operators.LessEquals, operators.Equals: operators.Equals, operators.NotEquals: operators.NotEquals}[op])
	}
	return &workflows.Cond{}
}

func outcomeCond(words []string, op string) *workflows.Cond {
	is := &workflows.Cond{Op: "outcome", Words: words, Weight: 1}
	switch op {
	case operators.Equals, operators.In:
		return is
	case operators.NotEquals:
		return &workflows.Cond{Op: "not", Of: []*workflows.Cond{is}}
	}
	return &workflows.Cond{}
}

// visitsCond returns the condition for comparing a state's visit count with a bound,
// once the count exceeds the bound.
func visitsCond(state, op string) *workflows.Cond {
	switch op {
	case operators.Less, operators.LessEquals, operators.Equals, operators.In:
		return &workflows.Cond{Op: "visits", State: state}
	case operators.Greater, operators.GreaterEquals, operators.NotEquals:
		return &workflows.Cond{Op: "visits", State: state, Grown: true}
	}
	return &workflows.Cond{}
}

func isName(e ast.Expr, name string) bool { return e.Kind() == ast.IdentKind && e.AsIdent() == name }

// stringLiterals returns the value of a string literal or, if list is true, the
// values in a list of string literals.
func stringLiterals(e ast.Expr, list bool) ([]string, bool) {
	if !list {
		word, ok := stringLiteral(e)
		return []string{word}, ok
	}
	if e.Kind() != ast.ListKind {
		return nil, false
	}
	var words []string
	for _, x := range e.AsList().Elements() {
		word, ok := stringLiteral(x)
		if !ok {
			return nil, false
		}
		words = append(words, word)
	}
	return words, true
}

// visitedState returns the state in a call of visits(), or in a sum that contains
// one.
func visitedState(e ast.Expr) (string, bool) {
	if e.Kind() != ast.CallKind {
		return "", false
	}
	call := e.AsCall()
	switch call.FunctionName() {
	case "orValue":
		if target := call.Target(); target != nil && target.Kind() == ast.CallKind {
			if held := target.AsCall(); held.FunctionName() == operators.OptIndex && isName(held.Args()[0], visitsName) {
				return stringLiteral(held.Args()[1])
			}
		}
	case operators.Add: // assumes that no term is negative
		if state, ok := visitedState(call.Args()[0]); ok && (isLiteral(call.Args()[1]) || growsOverTime(call.Args()[1])) {
			return state, true
		}
		if state, ok := visitedState(call.Args()[1]); ok && isLiteral(call.Args()[0]) {
			return state, true
		}
	}
	return "", false
}

func isLiteral(e ast.Expr) bool { return e.Kind() == ast.LiteralKind }

// growsOverTime reports whether an expression reads visits() or now.
func growsOverTime(e ast.Expr) bool {
	for _, path := range refsOf(e) {
		if path[0] == visitsName || path[0] == "now" {
			return true
		}
	}
	return false
}

// refsOf returns the paths that an expression reads, each starting at a scope
// variable. A path extends as far as its keys are constant. It ends where a value is
// used as a whole, indexed by a computed key or passed to a function.
func refsOf(e ast.Expr) [][]string { return minimalPaths(allRefs(e)) }

// allRefs is refsOf in source order, including duplicates.
func allRefs(e ast.Expr) [][]string {
	var r readCollector
	r.visit(e, nil, nil)
	return r.refs
}

// typeNames are the identifiers that CEL predeclares for types.
var typeNames = []string{"bool", "bytes", "double", "dyn", "int", "list", "map", "null_type", "optional_type", "string", "type", "uint",
	"google.protobuf.Timestamp", "google.protobuf.Duration"}

// selection is a path that an expression selects. path is nil if it starts at a
// variable that the expression binds.
type selection struct {
	path           []string
	required       int  // number of path elements that must exist
	endsInWildcard bool // the last key is computed and stands for the rest of the path
}

// wildcardKey stands for a computed key in a path.
const wildcardKey = "*"

// parseSelection returns the path that an expression selects. ok is false if it is
// not a selection.
func parseSelection(e ast.Expr, bound []string) (s selection, ok bool) {
	var of ast.Expr
	key, literal, must := "", true, true
	switch e.Kind() {
	case ast.IdentKind:
		if slices.Contains(bound, e.AsIdent()) || slices.Contains(typeNames, e.AsIdent()) {
			return s, true
		}
		return selection{path: []string{e.AsIdent()}, required: 1}, true
	case ast.SelectKind:
		of, key, must = e.AsSelect().Operand(), e.AsSelect().FieldName(), !e.AsSelect().IsTestOnly()
	case ast.CallKind:
		call := e.AsCall()
		switch call.FunctionName() {
		case operators.Index, operators.OptIndex, operators.OptSelect:
		default:
			return s, false
		}
		of, must = call.Args()[0], call.FunctionName() == operators.Index
		key, literal = stringLiteral(call.Args()[1])
	default:
		return s, false
	}
	if s, ok = parseSelection(of, bound); s.path == nil {
		return s, ok
	}
	if must && s.required == len(s.path) {
		s.required++
	}
	if s.endsInWildcard {
		s.required = min(s.required, len(s.path))
		return s, ok
	}
	if !literal {
		key, s.endsInWildcard = wildcardKey, true
	}
	s.path = append(s.path, key)
	return s, ok
}

// constantPath returns the path that an expression selects, or nil if any key is
// computed.
func constantPath(e ast.Expr) []string {
	if s, _ := parseSelection(e, nil); !s.endsInWildcard {
		return s.path
	}
	return nil
}

func stringLiteral(e ast.Expr) (string, bool) {
	if e.Kind() != ast.LiteralKind {
		return "", false
	}
	s, ok := e.AsLiteral().(types.String)
	return string(s), ok
}

// minimalPaths sorts paths and drops those that have another one as a prefix.
func minimalPaths(paths [][]string) [][]string {
	slices.SortFunc(paths, slices.Compare)
	var out [][]string
	for _, p := range paths {
		if n := len(out); n > 0 && len(out[n-1]) <= len(p) && slices.Equal(out[n-1], p[:len(out[n-1])]) {
			continue
		}
		out = append(out, p)
	}
	return out
}
