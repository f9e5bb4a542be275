package parse

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
)

// Limits on the expressions of a document. They are needed because each expression
// is compiled separately, and each problem needs a search for its position.
const (
	maxExpressions      = 2000
	maxExpressionLength = 64 << 10 // in characters
	maxProblems         = 200
)

// compileCondition compiles a boolean expression.
func (c *compiler) compileCondition(e *workflows.Expr, sc *scope, path string) {
	c.compileExpr(e, sc, path, "bool")
}

// compileExpr compiles an expression whose result must have type want.
func (c *compiler) compileExpr(e *workflows.Expr, sc *scope, path string, want workflows.Type) {
	if e == nil {
		return
	}
	n := c.unit.dec.exprNodes[e]
	if n == nil { // decoding failed, which is already reported
		if c.unit.active {
			e.Program = failingProgram(sc.typedEnv)
		}
		return
	}
	c.current = e
	if p := c.compileSource(n, 0, e.Source, sc, path, want); p != nil {
		e.Program = p
		c.reads = append(c.reads, p.refs...)
	}
}

// compileSource compiles source, which starts at offset in a node's value. It
// returns nil if there are problems, unless the document is active. Then it always
// returns a program, which fails at run time if source does not compile.
func (c *compiler) compileSource(n *yaml.Node, offset int, source string, sc *scope, path string, want workflows.Type) *program {
	p, bad := c.compileAndCheck(n, offset, source, sc, path, want)
	switch {
	case !bad:
		return p
	case !c.unit.active:
		return nil
	case p == nil:
		return failingProgram(sc.typedEnv)
	}
	return p
}

// compileAndCheck compiles and checks source. bad reports whether it has problems.
// The program is nil if it did not compile.
func (c *compiler) compileAndCheck(n *yaml.Node, offset int, source string, sc *scope, path string, want workflows.Type) (p *program, bad bool) {
	at := exprLocator{compiler: c, node: n, offset: offset, source: source, path: path}
	if c.expressionCount++; c.expressionCount > maxExpressions {
		if c.expressionCount == maxExpressions+1 {
			at.errorAt(0, "too-many-expressions", fmt.Sprintf("a document can have at most %d expressions", maxExpressions), "split the document")
		}
		return nil, true
	}
	if len(c.unit.dec.problems) > maxProblems {
		return nil, true
	}
	if strings.TrimSpace(source) == "" {
		at.errorAt(0, "cel-syntax", "the expression is empty", "")
		return nil, true
	}
	checked, issues := c.compileCached(sc.env, source)
	if issues.Err() != nil {
		for i, e := range issues.Errors() {
			if i == 5 {
				break // stop early, because one mistake can cause many errors
			}
			place := byteOffset(source, e.Location.Line(), e.Location.Column())
			if m := celUndefinedFieldPattern.FindStringSubmatch(e.Message); m != nil {
				place = fieldOffset(source, place, m[1])
			}
			if m := celUndeclaredPattern.FindStringSubmatch(e.Message); m != nil && namespacedCallPattern.MatchString(source[min(place, len(source)):]) && slices.ContainsFunc(functionNames(), func(f string) bool { return strings.HasPrefix(f, m[1]+".") }) {
				continue // for a call such as math.max(), skip the error about the namespace; the next one names the function
			}
			code, message, hint := sc.translateCELError(e.Message, source[min(place, len(source)):])
			at.errorAt(place, code, message, hint)
		}
		return nil, true
	}
	before := len(c.unit.dec.problems)
	(&exprLinter{locator: at, sc: sc, checked: checked.NativeRep()}).run()
	if want != "" && !isAssignable(checked.OutputType(), want) {
		at.errorAt(0, "wrong-type", fmt.Sprintf("%s must evaluate to %s, got %s", lastKey(path), want, formatType(checked.OutputType())), "")
	}
	c.checkCost(sc, checked, at)
	if len(c.unit.dec.problems) > before {
		return newProgram(sc.typedEnv, checked), true
	}
	c.recordAnalysis(c.current, checked.NativeRep(), at)
	return newProgram(sc.typedEnv, checked), false
}

// compileCached compiles source once per CEL environment, because documents often
// repeat expressions.
func (c *compiler) compileCached(env *cel.Env, source string) (*cel.Ast, *cel.Issues) {
	key := expressionKey{env, source}
	known, ok := c.astCache[key]
	if !ok {
		if c.astCache == nil {
			c.astCache = map[expressionKey]compileResult{}
		}
		known.ast, known.issues = env.Compile(source)
		c.astCache[key] = known
	}
	return known.ast, known.issues
}

type expressionKey struct {
	env    *cel.Env
	source string
}

type compileResult struct {
	ast    *cel.Ast
	issues *cel.Issues
}

// exprLocator maps offsets in an expression to positions in its file.
type exprLocator struct {
	compiler *compiler
	node     *yaml.Node
	offset   int
	source   string
	path     string
}

func (p exprLocator) errorAt(at int, code, message, hint string) {
	if at == 0 { // the whole expression: skip the whitespace after ${{
		at = len(p.source) - len(strings.TrimLeft(p.source, " \t\n"))
	}
	line, column := p.compiler.unit.src.locateInScalar(p.node, p.offset+min(at, len(p.source)))
	p.compiler.unit.dec.problems = append(p.compiler.unit.dec.problems, p.compiler.unit.src.newProblem(line, column, code, p.path, message, hint))
}

// byteOffset converts a CEL line (from 1) and column (in characters, from 0) to a
// byte offset.
func byteOffset(source string, line, column int) int {
	at := 0
	for range line - 1 {
		next := strings.IndexByte(source[at:], '\n')
		if next < 0 {
			break
		}
		at += next + 1
	}
	for range column {
		if at >= len(source) {
			break
		}
		_, size := utf8.DecodeRuneInString(source[at:])
		at += size
	}
	return at
}

// fieldOffset returns the offset of a field's name. CEL reports an unknown field at
// the preceding dot, or at the start of the enclosing macro.
func fieldOffset(source string, place int, field string) int {
	for at := min(place, len(source)); ; {
		next := strings.Index(source[at:], field)
		if next < 0 {
			return place
		}
		at += next
		before := strings.TrimRight(strings.TrimSuffix(strings.TrimRight(source[:at], " \t\n"), "?"), " \t\n")
		if strings.HasSuffix(before, ".") {
			return at
		}
		at += len(field)
	}
}

var (
	celUndeclaredPattern     = regexp.MustCompile(`^undeclared reference to '([^']*)'`)
	namespacedCallPattern    = regexp.MustCompile(`^\w+\.\w+\(`)
	celUndefinedFieldPattern = regexp.MustCompile(`^undefined field '([^']*)'`)
	celMixedTypesPattern     = regexp.MustCompile(`^expected type '(.*)' but found '(.*)'$`)
	celNoOverloadPattern     = regexp.MustCompile(`^found no matching overload for '([^']*)' applied to '(.*)'$`)
)

const decimalPointHint = "add a decimal point to the integer: 100.0"

// translateCELError rewrites a CEL compiler error for workflow authors. source
// starts at the position of the error.
func (sc *scope) translateCELError(message, source string) (code, text, hint string) {
	if m := celUndeclaredPattern.FindStringSubmatch(message); m != nil {
		if displayName(m[1]) == m[1] && (strings.HasPrefix(source, "(") || strings.HasPrefix(source, m[1]+"(")) {
			return "unknown-function", fmt.Sprintf("unknown function %q", m[1]), suggestFunction(m[1])
		}
		return "unknown-name", fmt.Sprintf(`"%s" is not available in %s`, displayName(m[1]), sc.position), sc.unknownNameHint(m[1])
	}
	if m := celUndefinedFieldPattern.FindStringSubmatch(message); m != nil {
		return "unknown-field", fmt.Sprintf("unknown field %q", m[1]), suggestOr(m[1], sc.types.fieldNames(), "")
	}
	if m := celNoOverloadPattern.FindStringSubmatch(message); m != nil {
		name := strings.Trim(m[1], "_@")
		what := m[2]
		if target, args, member := strings.Cut(what, ".("); member {
			what = strings.TrimSuffix(target+" with ("+args, " with ()")
		}
		hint := ""
		if args := strings.Trim(what, "()"); (name == "==" || name == "!=") && (args == "int, double" || args == "double, int") {
			hint = decimalPointHint
		}
		if name == "join" && strings.HasPrefix(what, "list(") {
			hint = `convert the items to strings: list.map(x, string(x)).join(", "); if they have no declared type, do so before distinct() and sort()`
		}
		return "cel-type", fmt.Sprintf("cannot apply %s to %s", name, what), hint
	}
	if m := celMixedTypesPattern.FindStringSubmatch(message); m != nil {
		hint := ""
		if numbers := []string{"int", "double"}; slices.Contains(numbers, m[1]) && slices.Contains(numbers, m[2]) {
			hint = decimalPointHint
		}
		return "cel-type", fmt.Sprintf("this element has type %s, but the previous ones have type %s", m[2], m[1]), hint
	}
	if rest, ok := strings.CutPrefix(message, "Syntax error: "); ok {
		rest, _, _ = strings.Cut(rest, " expecting ")
		hint := ""
		switch { // characters pasted from a web page or a word processor
		case strings.ContainsAny(rest, "\u00a0\u202f"):
			hint = "replace the no-break space with a regular space"
		case strings.ContainsAny(rest, "“”„‘’"):
			hint = `use straight quotes: "text"`
		}
		return "cel-syntax", "syntax error: " + rest, hint
	}
	switch {
	case strings.Contains(message, "recursion"):
		return "too-deep", "the expression is nested too deeply", "an expression can have at most 100 levels"
	case strings.HasPrefix(message, "expression code point size exceeds limit"):
		return "too-large", fmt.Sprintf("the expression is longer than %d characters", maxExpressionLength), "split the expression"
	}
	if strings.HasPrefix(message, "invalid matches argument") {
		return "bad-pattern", "invalid regular expression", "use RE2 syntax"
	}
	return "cel-type", message, ""
}

// suggestFunction returns the hint for an unknown function.
func suggestFunction(name string) string {
	if name == "deployed" { // deployed() was called with the wrong number of arguments
		return `it takes the name of one environment: deployed("staging")`
	}
	near := workflows.Nearest(name, functionNames())
	switch near {
	case "":
		return ""
	case name: // the name exists, so it is a macro that was called with the wrong arguments
		return near + " is called on a list, with a variable for its elements: list." + near + "(x, x > 0)"
	}
	return "did you mean " + near + "()?"
}

// functionNames returns the names of all functions and macros.
var functionNames = sync.OnceValue(func() []string {
	names := []string{"math.greatest", "math.least"} // these macros are registered without their namespace
	for name := range baseEnv().Functions() {
		if name[0] >= 'a' && name[0] <= 'z' && !strings.Contains(name, "@") {
			names = append(names, name)
		}
	}
	for _, macro := range baseEnv().Macros() {
		names = append(names, macro.Function())
	}
	slices.Sort(names)
	return slices.Compact(names)
})

func (sc *scope) unknownNameHint(name string) string {
	if name == workflows.DeployedScope {
		return deployedPositionHint
	}
	known := slices.Sorted(maps.Keys(sc.allowedNames))
	for i := range known {
		known[i] = displayName(known[i])
	}
	return suggestOr(name, known, "available here: "+strings.Join(known, ", "))
}

// exprLinter finds mistakes in expressions that pass type checking.
type exprLinter struct {
	locator exprLocator
	sc      *scope
	checked *ast.AST

	loopVarIsRole map[int64]bool // has an entry for each use of a loop variable
}

func (in *exprLinter) run() {
	in.checkNamesInScope(in.checked.Expr())
	in.checkSecretReads()
	in.checkDeployedCalls()
	in.loopVarIsRole = map[int64]bool{}
	ast.PreOrderVisit(in.checked.Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		switch e.Kind() {
		case ast.ComprehensionKind:
			in.recordLoopVars(e)
		case ast.CallKind:
			in.checkCall(e)
		}
	}))
}

func (in *exprLinter) checkCall(e ast.Expr) {
	call := e.AsCall()
	args := call.Args()
	switch call.FunctionName() {
	case operators.Equals, operators.NotEquals, operators.In:
		in.checkEnumComparison(args[0], args[1])
		in.checkEnumComparison(args[1], args[0])
		in.checkRoleComparison(args[0], args[1])
		in.checkRoleComparison(args[1], args[0])
		in.checkIntegerDivision(e)
	case operators.Less, operators.LessEquals, operators.Greater, operators.GreaterEquals:
		in.checkIntegerDivision(e)
	case "humanize":
		if len(args) == 1 {
			in.checkTimezone(args[0])
		}
	case operators.OptIndex:
		in.checkEnumComparison(args[0], args[1]) // macros such as visits("state") expand to an optional index
	case "sets.contains", "sets.intersects", "sets.equivalent":
		in.checkRoleComparison(args[0], args[1])
		in.checkRoleComparison(args[1], args[0])
	}
}

func (in *exprLinter) errorAt(e ast.Expr, code, message, hint string) {
	location := in.checked.SourceInfo().GetStartLocation(e.ID())
	in.locator.errorAt(byteOffset(in.locator.source, location.Line(), location.Column()), code, message, hint)
}

// checkTimezone rejects a literal that is not a known time zone.
func (in *exprLinter) checkTimezone(e ast.Expr) {
	if name, ok := stringLiteral(e); ok {
		if _, err := loadNamedZone(name); err != nil {
			in.errorAt(e, "unknown-timezone", fmt.Sprintf("unknown time zone %q", abbreviate(name, 64)), "use an IANA name, such as Europe/Helsinki or UTC")
		}
	}
}

// checkNamesInScope rejects names that are declared for the workflow but not
// available at this position.
func (in *exprLinter) checkNamesInScope(e ast.Expr) {
	seen := map[string]bool{}
	for _, path := range allRefs(e) {
		name := path[0]
		if in.sc.allowedNames[name] || seen[name] {
			continue
		}
		seen[name] = true
		in.reportUnknownName(e, name)
	}
}

// reportUnknownName reports a name at its first use.
func (in *exprLinter) reportUnknownName(root ast.Expr, name string) {
	place := root
	ast.PreOrderVisit(root, ast.NewExprVisitor(func(e ast.Expr) {
		if place == root && e.Kind() == ast.IdentKind && e.AsIdent() == name {
			place = e
		}
	}))
	in.errorAt(place, "unknown-name", fmt.Sprintf(`"%s" is not available in %s`, displayName(name), in.sc.position), in.sc.unknownNameHint(name))
}

// hiddenVariableNouns names what the values of each hidden variable are, for
// messages.
var hiddenVariableNouns = map[string]string{visitsName: "state", enteredName: "state", approvedName: "approval", outcomeName: "run outcome"}

// checkEnumComparison rejects comparing an enum-like variable with a value that it
// can never have.
func (in *exprLinter) checkEnumComparison(subject, with ast.Expr) {
	if _, bound := in.loopVarIsRole[subject.ID()]; bound || subject.Kind() != ast.IdentKind {
		return
	}
	if words := in.sc.enumValues[subject.AsIdent()]; words != nil && in.sc.allowedNames[subject.AsIdent()] {
		in.requireOneOf(cmp.Or(hiddenVariableNouns[subject.AsIdent()], subject.AsIdent()), words, with)
	}
}

// checkRoleComparison rejects comparing the roles of a decision with an undefined
// role.
func (in *exprLinter) checkRoleComparison(subject, with ast.Expr) {
	if words := in.locator.compiler.knownRoles(); len(words) > 0 && in.isRoles(subject) {
		in.requireOneOf("role", words, with)
	}
}

// isRoles reports whether an expression is the roles of a decision, or one of them.
func (in *exprLinter) isRoles(e ast.Expr) bool {
	switch e.Kind() {
	case ast.SelectKind:
		of := in.checked.GetType(e.AsSelect().Operand().ID())
		return e.AsSelect().FieldName() == "roles" && of != nil && of.TypeName() == decisionType.TypeName()
	case ast.IdentKind:
		return in.loopVarIsRole[e.ID()]
	case ast.CallKind:
		return e.AsCall().FunctionName() == operators.Index && in.isRoles(e.AsCall().Args()[0])
	}
	return false
}

// recordLoopVars records which loop variables of a macro hold roles. Macros are
// visited outside in, so inner variables shadow outer ones.
func (in *exprLinter) recordLoopVars(e ast.Expr) {
	c := e.AsComprehension()
	role := in.isRoles(c.IterRange())
	visitor := ast.NewExprVisitor(func(e ast.Expr) {
		if e.Kind() == ast.IdentKind && (e.AsIdent() == c.IterVar() || c.HasIterVar2() && e.AsIdent() == c.IterVar2()) {
			in.loopVarIsRole[e.ID()] = role
		}
	})
	ast.PreOrderVisit(c.LoopCondition(), visitor)
	ast.PreOrderVisit(c.LoopStep(), visitor)
}

// suggestValue returns the hint for a value that is not among the allowed ones.
func suggestValue(word string, words []string) string {
	words = slices.DeleteFunc(slices.Clone(words), func(w string) bool { return w == "" })
	if len(words) == 0 {
		return "none are defined"
	}
	first := words
	if len(words) > 12 {
		first = append(words[:12:12], "…")
	}
	return suggestOr(word, words, "use one of "+strings.Join(first, ", "))
}

// requireOneOf rejects string literals that are not in words.
func (in *exprLinter) requireOneOf(what string, words []string, with ast.Expr) {
	literals := []ast.Expr{with}
	if with.Kind() == ast.ListKind {
		literals = with.AsList().Elements()
	}
	for _, literal := range literals {
		word, ok := stringLiteral(literal)
		if !ok || slices.Contains(words, word) {
			continue
		}
		in.errorAt(literal, "unknown-word", fmt.Sprintf("unknown %s %q", what, word), suggestValue(word, words))
	}
}

// checkIntegerDivision rejects comparing an integer quotient with a double: failed /
// total <= 0.1 is true for 90 of 100.
func (in *exprLinter) checkIntegerDivision(e ast.Expr) {
	args := e.AsCall().Args()
	for i, arg := range args {
		other := args[1-i]
		if in.typeKind(arg) != types.IntKind || in.typeKind(other) != types.DoubleKind {
			continue
		}
		if q := findDivision(arg); q != nil {
			in.errorAt(q, "integer-division", "integer division drops the fraction, but the result is compared with a double",
				"use double(a) / double(b), or multiply instead: 10 * a <= b")
		}
	}
}

func (in *exprLinter) typeKind(e ast.Expr) types.Kind {
	if t := in.checked.GetType(e.ID()); t != nil {
		return t.Kind()
	}
	return types.DynKind
}

// findDivision returns the first division in an arithmetic expression, or nil.
func findDivision(e ast.Expr) ast.Expr {
	if e.Kind() != ast.CallKind {
		return nil
	}
	call := e.AsCall()
	switch call.FunctionName() {
	case operators.Divide:
		return e
	case operators.Add, operators.Subtract, operators.Multiply, operators.Negate:
		for _, arg := range call.Args() {
			if q := findDivision(arg); q != nil {
				return q
			}
		}
	}
	return nil
}
