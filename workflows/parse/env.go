package parse

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/ext"
	"cel.dev/cel-go/parser"

	"github.com/penstock-cd/penstock/workflows"
)

// Names of the hidden scope variables that implement the functions whose results
// depend on the run.
const (
	visitsName   = "visits__"   // visits("build"): visit count by state (int64); a missing state was never entered
	enteredName  = "entered__"  // entered("build"): whether each state was ever entered (bool)
	approvedName = "approved__" // approved("approve"): whether each approval state has succeeded (bool)
	outcomeName  = "outcome__"  // outcome(): the outcome of the run (string); empty while it is running
)

// displayName returns a name as users write it: visits() for visits__.
func displayName(name string) string {
	if plain, ok := strings.CutSuffix(name, "__"); ok {
		return plain + "()"
	}
	return name
}

// baseEnv returns the shared CEL environment without variables.
var baseEnv = sync.OnceValue(func() *cel.Env {
	env, err := cel.NewCustomEnv(
		cel.StdLib(),
		cel.OptionalTypes(),
		cel.DefaultUTCTimeZone(true),
		cel.CrossTypeNumericComparisons(true),
		cel.ExtendedValidations(),
		cel.EnableMacroCallTracking(), // so that explanations show macros as written
		cel.ParserExpressionSizeLimit(maxExpressionLength),
		cel.ParserRecursionLimit(100),
		ext.Strings(ext.StringsVersion(5)), ext.Lists(), ext.Sets(), ext.Math(), ext.Bindings(),
		ext.Encoders(), ext.Regex(), ext.TwoVarComprehensions(),
		cel.Macros(
			stateLookupMacro("visits", visitsName, types.IntZero),
			stateLookupMacro("entered", enteredName, types.False),
			stateLookupMacro("approved", approvedName, types.False),
			deployedMacro,
			cel.GlobalMacro("outcome", 0, func(f cel.MacroExprFactory, _ ast.Expr, _ []ast.Expr) (ast.Expr, *cel.Error) {
				return f.NewIdent(outcomeName), nil
			}),
		),
		cel.Macros(parser.ExistsOneMacroNew), // the extensions have only the two-variable existsOne
		costModels(),
		stringSizeLimits(),
		semverLibrary(),
		zoneLibrary(),
		numberLibrary(),
	)
	if err != nil {
		panic(err) // unreachable unless the options above contradict each other
	}
	return env
})

// stateLookupMacro returns a macro that rewrites a call such as visits("build") to a
// lookup in the hidden variable name, with missing as the default.
func stateLookupMacro(function, name string, missing ref.Val) cel.Macro {
	return cel.GlobalMacro(function, 1, func(f cel.MacroExprFactory, _ ast.Expr, args []ast.Expr) (ast.Expr, *cel.Error) {
		if args[0].Kind() != ast.LiteralKind || args[0].AsLiteral().Type() != types.StringType {
			return nil, f.NewError(args[0].ID(), fmt.Sprintf(`%s() takes the name of a state as a string literal: %s("build")`, function, function))
		}
		held := f.NewCall(operators.OptIndex, f.NewIdent(name), args[0])
		return f.NewMemberCall("orValue", held, f.NewLiteral(missing)), nil
	})
}

// typedEnv is a CEL environment with its variable and object types.
type typedEnv struct {
	env   *cel.Env
	vars  map[string]*cel.Type
	types *typeProvider
}

// scope is what an expression at one position may read.
type scope struct {
	*typedEnv
	position        string // for messages: "retry.when"
	allowedNames    map[string]bool
	enumValues      map[string][]string
	secretInputs    map[string]bool
	maxInputLengths map[string]uint64 // for string inputs with a pattern or an enum
}

// workflowEnv holds the types of everything that a workflow's expressions can read.
// All positions share one CEL environment, because creating one costs far more than
// compiling an expression. Names that a position may not read are rejected
// afterward.
type workflowEnv struct {
	*typedEnv
	states          []string
	scopes          map[string]*scope   // by position and names
	enumValues      map[string][]string // the allowed values of variables such as outcome
	maxInputLengths map[string]uint64
	secretInputs    map[string]bool
}

// newCELEnv returns a CEL environment with the given variables.
func newCELEnv(shapes *typeProvider, vars map[string]*cel.Type) *cel.Env {
	opts := []cel.EnvOption{cel.CustomTypeProvider(shapes)}
	for _, name := range slices.Sorted(maps.Keys(vars)) {
		opts = append(opts, cel.Variable(name, vars[name]))
	}
	env, err := baseEnv().Extend(opts...)
	if err != nil {
		panic(fmt.Sprintf("scope %v: %v", slices.Sorted(maps.Keys(vars)), err)) // unreachable: names were validated earlier
	}
	return env
}

func newWorkflowEnv(c *workflows.Catalog, w *workflows.Workflow) *workflowEnv {
	sh := newTypeProvider(baseEnv().CELTypeProvider())
	out := &workflowEnv{scopes: map[string]*scope{}, maxInputLengths: maxInputLengths(w), secretInputs: secretInputs(w), typedEnv: &typedEnv{types: sh, vars: map[string]*cel.Type{
		"now": cel.TimestampType, "run": runType, "env": envType, "error": errorType, "event": cel.DynType,
		"outcome": cel.StringType, "state": cel.StringType, "labels": labelsType,
		"approvals": cel.ListType(decisionType), "rejections": cel.ListType(decisionType),
		visitsName: cel.MapType(cel.StringType, cel.IntType), outcomeName: cel.StringType,
		enteredName: cel.MapType(cel.StringType, cel.BoolType), approvedName: cel.MapType(cel.StringType, cel.BoolType),
		"inputs": sh.declareObject(inputsTypeName, inputTypes(w)), workflows.DeployedScope: deployedType,
	}}}
	outcomes := map[string]bool{}
	for _, o := range workflows.RunOutcomes() {
		outcomes[o] = true
	}
	approvals := []string{}
	for _, s := range w.Ordered() {
		for _, o := range s.Outcomes() {
			outcomes[o] = true
		}
		if s.Approval != nil {
			approvals = append(approvals, s.Name)
		}
		if f := s.ForEach; f != nil && workflows.CheckName(f.As) == "" {
			member := cel.StringType
			if f.HasObjects() {
				member = cel.MapType(cel.StringType, cel.DynType)
			}
			if other := out.vars[f.As]; other != nil && !other.IsExactType(member) { // two states use the name for different kinds of members
				member = cel.DynType
			}
			out.vars[f.As] = member
		}
	}
	for _, s := range w.Ordered() {
		if workflows.CheckName(s.Name) == "" { // invalid names are reported by package workflows
			out.states = append(out.states, s.Name)
			out.vars[s.Name] = stateType(c, sh, s)
		}
	}
	out.declareGateBranches(w)
	states := slices.Sorted(maps.Keys(w.Spec.States))
	out.enumValues = map[string][]string{"outcome": slices.Sorted(maps.Keys(outcomes)), "state": states, visitsName: states,
		enteredName: states, approvedName: approvals, outcomeName: append(workflows.RunOutcomes(), "")}
	out.env = newCELEnv(sh, out.vars)
	return out
}

// declareGateBranches declares a variable for each branch of a gated state, unless
// the name is taken.
func (w *workflowEnv) declareGateBranches(doc *workflows.Workflow) {
	for _, s := range doc.Ordered() {
		if len(s.Gate) == 0 {
			continue
		}
		for _, b := range s.Branches() {
			if workflows.CheckName(b.Name) == "" && w.vars[b.Name] == nil {
				w.vars[b.Name] = cel.ObjectType(branchTypeName(s, b))
			}
		}
	}
}

func inputTypes(w *workflows.Workflow) map[string]*cel.Type {
	fields := map[string]*cel.Type{}
	for name, input := range w.Spec.Inputs {
		fields[name] = celType(workflows.Type(input.Type))
	}
	return fields
}

// stateFields returns the fields of a state's result.
func stateFields(c *workflows.Catalog, sh *typeProvider, s *workflows.State) map[string]*cel.Type {
	fields := map[string]*cel.Type{}
	switch s.Kind() {
	case "parallel":
		for _, b := range s.Branches() {
			fields[b.Name] = sh.declareObject(branchTypeName(s, b), outputTypes(c, &b.Body))
		}
	case "wait":
		if s.Wait.Event != "" {
			fields["event"] = cel.DynType
		}
	case "approval":
		for name, input := range s.Approval.Inputs {
			fields[name] = celType(workflows.Type(input.Type))
		}
		fields["approvals"] = cel.ListType(decisionType)
	case "task", "deploy", "workflow":
		return outputTypes(c, &s.Body)
	}
	return fields
}

// stateType returns the type of a state's result: an object, or for forEach a map of
// objects by member.
func stateType(c *workflows.Catalog, sh *typeProvider, s *workflows.State) *cel.Type {
	if s.ForEach == nil {
		return sh.declareObject("state "+s.Name, stateFields(c, sh, s))
	}
	fields := map[string]*cel.Type{}
	if s.ForEach.Do != nil {
		fields = outputTypes(c, s.ForEach.Do)
	}
	return cel.MapType(cel.StringType, sh.declareObject("member of "+s.Name, fields))
}

// scopeAt returns the scope of a position, which has now, deployed() and the given
// states and names.
func (w *workflowEnv) scopeAt(position string, states []string, names ...string) *scope {
	key := position + " " + strings.Join(names, " ") // states is not part of the key, because a position sees either all states or none
	if w.scopes[key] == nil {
		w.scopes[key] = w.newScope(position, states, names...)
	}
	return w.scopes[key]
}

func (w *workflowEnv) newScope(position string, states []string, names ...string) *scope {
	known := map[string]bool{"now": true, workflows.DeployedScope: true}
	for _, name := range names {
		known[name] = true
	}
	for _, name := range states {
		known[name] = true
	}
	return &scope{typedEnv: w.typedEnv, position: position, allowedNames: known, enumValues: w.enumValues, maxInputLengths: w.maxInputLengths, secretInputs: w.secretInputs}
}

// invariantScope returns the scope of an invariant. It has no time and no run
// values, because invariants are proved statically.
func (w *workflowEnv) invariantScope() *scope {
	sc := w.newScope("an invariant", nil, "labels", enteredName, approvedName, outcomeName)
	delete(sc.allowedNames, "now")
	delete(sc.allowedNames, workflows.DeployedScope)
	return sc
}

// gateScope returns the scope of a gate, in which each branch is a variable.
func (w *workflowEnv) gateScope(s *workflows.State) *scope {
	known := []string{"run", "inputs"}
	own := true // whether the shared environment declares these branches with the right types
	for _, b := range s.Branches() {
		if workflows.CheckName(b.Name) == "" {
			known = append(known, b.Name)
			own = own && w.vars[b.Name] != nil && w.vars[b.Name].TypeName() == branchTypeName(s, b)
		}
	}
	sc := w.newScope("gate", nil, known...)
	if own {
		return sc
	}
	other := &typedEnv{types: &typeProvider{Provider: w.types.Provider, objects: w.types.objects},
		vars: map[string]*cel.Type{"now": cel.TimestampType, "run": runType, "inputs": cel.ObjectType(inputsTypeName), workflows.DeployedScope: deployedType}}
	for _, b := range s.Branches() {
		if sc.allowedNames[b.Name] {
			other.vars[b.Name] = cel.ObjectType(branchTypeName(s, b))
		}
	}
	other.env = newCELEnv(other.types, other.vars)
	sc.typedEnv = other
	return sc
}

func branchTypeName(s *workflows.State, b *workflows.Branch) string {
	return "branch " + s.Name + " " + b.Name
}

func nameSet(vars map[string]*cel.Type) map[string]bool {
	out := map[string]bool{}
	for name := range vars {
		out[name] = true
	}
	return out
}

// staticScope returns a lazily built scope that does not depend on any definition.
func staticScope(position string, vars map[string]*cel.Type) func() *scope {
	return sync.OnceValue(func() *scope {
		vars["now"] = cel.TimestampType
		sh := newTypeProvider(baseEnv().CELTypeProvider())
		return &scope{typedEnv: &typedEnv{env: newCELEnv(sh, vars), vars: vars, types: sh}, position: position, allowedNames: nameSet(vars)}
	})
}

var (
	triggerScope  = staticScope("a trigger", map[string]*cel.Type{"event": cel.DynType})
	scheduleScope = staticScope("a trigger", map[string]*cel.Type{"event": scheduleEventType})
	retryScope    = staticScope("retry.when", map[string]*cel.Type{"error": errorType, "attempt": cel.IntType})
	requireScope  = staticScope("an environment's rule", ruleVars())
	policyScope   = staticScope("a policy's rule", ruleVars())

	targetingScope = staticScope("the targeting of a flag", map[string]*cel.Type{"context": cel.MapType(cel.StringType, cel.DynType)})

	analysisScope = staticScope("an analysis", map[string]*cel.Type{"value": cel.DoubleType, "samples": cel.ListType(cel.DoubleType),
		"baseline": cel.DoubleType, "elapsed": cel.DurationType})
	templateScope = staticScope("a template", map[string]*cel.Type{
		"run": runType, "state": cel.StringType, "outcome": cel.StringType, "inputs": cel.DynType, "why": whyType})
)

// ruleVars returns the variables of environment and policy rules.
func ruleVars() map[string]*cel.Type {
	return map[string]*cel.Type{"approvals": cel.ListType(decisionType), "rejections": cel.ListType(decisionType),
		"run": runType, "inputs": cel.DynType, "artifact": artifactType, "env": envType, "attestations": cel.ListType(cel.MapType(cel.StringType, cel.DynType))}
}

// typeProvider declares object types to the CEL checker, so that a misspelled field
// is a compile error. At run time the values are plain maps. Type names contain a
// space, so expressions cannot refer to them.
type typeProvider struct {
	types.Provider
	objects map[string]map[string]*cel.Type
}

func newTypeProvider(base types.Provider) *typeProvider {
	return &typeProvider{Provider: base, objects: maps.Clone(builtinObjectFields)}
}

// declareObject declares an object type with the given fields and returns it.
func (s *typeProvider) declareObject(name string, fields map[string]*cel.Type) *cel.Type {
	s.objects[name] = fields
	return cel.ObjectType(name)
}

func (s *typeProvider) FindStructType(name string) (*types.Type, bool) {
	if _, ok := s.objects[name]; ok {
		return types.NewTypeTypeWithParam(types.NewObjectType(name)), true
	}
	return s.Provider.FindStructType(name)
}

func (s *typeProvider) FindStructFieldNames(name string) ([]string, bool) {
	if fields, ok := s.objects[name]; ok {
		return slices.Sorted(maps.Keys(fields)), true
	}
	return s.Provider.FindStructFieldNames(name)
}

func (s *typeProvider) FindStructFieldType(name, field string) (*types.FieldType, bool) {
	if fields, ok := s.objects[name]; ok {
		t, ok := fields[field]
		if !ok {
			return nil, false
		}
		return &types.FieldType{Type: t}, true
	}
	return s.Provider.FindStructFieldType(name, field)
}

// fieldNames returns the fields of all objects, for spelling suggestions.
func (s *typeProvider) fieldNames() []string {
	all := map[string]bool{}
	for _, fields := range s.objects {
		for name := range fields {
			all[name] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// inputsTypeName is the name of the object type of a workflow's inputs.
const inputsTypeName = "the inputs"

// The object types that are the same in every scope.
var (
	runType           = cel.ObjectType("the run")
	errorType         = cel.ObjectType("an error")
	failureType       = cel.ObjectType("a failure")
	decisionType      = cel.ObjectType("a decision")
	envType           = cel.ObjectType("an environment")
	whyType           = cel.ObjectType("a reason")
	artifactType      = cel.ObjectType("an artifact")
	scheduleEventType = cel.ObjectType("an event of a schedule")
	versionType       = cel.ObjectType("a live version")
	deployedType      = cel.MapType(cel.StringType, versionType)
	labelsType        = cel.MapType(cel.StringType, cel.StringType)

	builtinObjectFields = map[string]map[string]*cel.Type{
		"the run": {
			"id": cel.StringType, "workflow": cel.StringType, "title": cel.StringType, "requestedBy": cel.StringType,
			"authors": cel.ListType(cel.StringType), "labels": labelsType, "startedAt": cel.TimestampType,
			"done": cel.BoolType, "outcome": cel.StringType, "visit": cel.IntType, "error": failureType,
		},
		"an error":  {"code": cel.StringType, "message": cel.StringType, "retryable": cel.BoolType},
		"a failure": {"code": cel.StringType, "message": cel.StringType, "state": cel.StringType},
		"a decision": {"user": cel.StringType, "roles": cel.ListType(cel.StringType), "comment": cel.StringType,
			"at": cel.TimestampType, "via": cel.StringType},
		"an environment": {"name": cel.StringType, "labels": labelsType, "flag": cel.StringType, "config": cel.MapType(cel.StringType, cel.DynType)},
		"a reason": {"short": cel.StringType, "reason": cel.StringType, "deadline": cel.StringType, "command": cel.StringType, "link": cel.StringType, "details": cel.StringType,
			"missing": cel.ListType(cel.StringType), "environments": cel.ListType(cel.StringType), "can": cel.ListType(cel.StringType)},
		"an artifact": {"digest": cel.StringType, "repository": cel.StringType, "commit": cel.StringType,
			"branch": cel.StringType, "tag": cel.StringType},
		"a live version": {"artifact": cel.StringType, "artifacts": cel.MapType(cel.StringType, cel.StringType), "repository": cel.StringType,
			"commit": cel.StringType, "branch": cel.StringType, "tag": cel.StringType, "run": cel.StringType, "at": cel.TimestampType},
		"an event of a schedule": {"id": cel.StringType, "source": cel.StringType, "type": cel.StringType, "subject": cel.StringType,
			"time": cel.StringType, "data": cel.ObjectType("the time of a schedule")},
		"the time of a schedule": {"at": cel.StringType, "head": cel.StringType},
	}
)

// celType returns the CEL type for a declared type. Durations and timestamps are
// stored as strings.
func celType(t workflows.Type) *cel.Type {
	name, elem := t.Split()
	switch name {
	case "string", "duration", "timestamp":
		return cel.StringType
	case "int":
		return cel.IntType
	case "double":
		return cel.DoubleType
	case "bool":
		return cel.BoolType
	case "list":
		return cel.ListType(celType(elem))
	case "map":
		return cel.MapType(cel.StringType, celType(elem))
	}
	return cel.DynType
}

// isAssignable reports whether an expression of type have can be used where want is
// declared. Dynamic values are checked at run time.
func isAssignable(have *cel.Type, want workflows.Type) bool {
	name, elem := want.Split()
	switch have.Kind() {
	case types.DynKind, types.AnyKind, types.TypeParamKind:
		return true
	case types.NullTypeKind:
		return name == "any"
	case types.OpaqueKind:
		return isOptional(have) && len(have.Parameters()) == 1 && isAssignable(have.Parameters()[0], want)
	}
	switch name {
	case "any":
		return true
	case "string":
		return have.Kind() == types.StringKind
	case "duration":
		return have.Kind() == types.StringKind || have.Kind() == types.DurationKind
	case "timestamp":
		return have.Kind() == types.StringKind || have.Kind() == types.TimestampKind
	case "int":
		return have.Kind() == types.IntKind
	case "double":
		return have.Kind() == types.DoubleKind || have.Kind() == types.IntKind
	case "bool":
		return have.Kind() == types.BoolKind
	case "list":
		return have.Kind() == types.ListKind && isAssignable(have.Parameters()[0], elem)
	case "map":
		return have.Kind() == types.StructKind || have.Kind() == types.MapKind && isAssignable(have.Parameters()[1], elem)
	}
	return false
}

// formatType returns the name of a CEL type in the notation of definition files.
func formatType(t *cel.Type) string {
	switch t.Kind() {
	case types.DynKind, types.AnyKind:
		return "any"
	case types.ListKind:
		return "list(" + formatType(t.Parameters()[0]) + ")"
	case types.MapKind:
		return "map(" + formatType(t.Parameters()[1]) + ")"
	case types.StructKind:
		return "an object"
	case types.OpaqueKind:
		if isOptional(t) {
			return "optional " + formatType(t.Parameters()[0])
		}
	}
	return strings.TrimPrefix(t.String(), "google.protobuf.")
}

// outputTypes returns the CEL types of a body's outputs.
func outputTypes(c *workflows.Catalog, b *workflows.Body) map[string]*cel.Type {
	declared, _ := c.ResultsOf(b)
	fields := make(map[string]*cel.Type, len(declared))
	for name, t := range declared {
		plain, _ := workflows.Optional(t)
		fields[name] = celType(plain)
	}
	return fields
}

func isOptional(t *cel.Type) bool { return t.TypeName() == "optional_type" }
