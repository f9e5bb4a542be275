package parse

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"

	"github.com/penstock-cd/penstock/workflows"
)

// program is a compiled expression. It is type-checked when it is created but
// planned only on first use, because most checked expressions never run.
type program struct {
	plan          func() (plannedProgram, error)
	loadExplainer func() (*explainer, error)
	refs          [][]string
	env           *typedEnv
}

// plannedProgram is a CEL program that is ready to evaluate.
type plannedProgram struct {
	cel.Program
	conversions []typeConversion
}

func newProgram(in *typedEnv, checked *cel.Ast) *program {
	out := &program{env: in, refs: refsOf(checked.NativeRep().Expr())}
	out.plan = sync.OnceValues(func() (plannedProgram, error) { return in.planProgram(checked, out.refs) })
	out.loadExplainer = sync.OnceValues(func() (*explainer, error) {
		tracking, err := in.planProgram(checked, out.refs, cel.OptTrackState)
		if err != nil {
			return nil, err
		}
		partial, err := in.planProgram(checked, out.refs, cel.OptTrackState, cel.OptPartialEval)
		return &explainer{env: in.env, checked: checked, tracking: tracking, partial: partial}, err
	})
	return out
}

// failingProgram returns a program that always fails, for an expression that does
// not compile.
func failingProgram(in *typedEnv) *program {
	err := errors.New("this version of Penstock cannot compile the expression")
	return &program{env: in, plan: func() (plannedProgram, error) { return plannedProgram{}, err }, loadExplainer: func() (*explainer, error) { return nil, err }}
}

// planProgram plans an expression. All CEL programs are created here, so that they
// all have the cost limit.
func (n *typedEnv) planProgram(checked *cel.Ast, refs [][]string, how ...cel.EvalOption) (plannedProgram, error) {
	p, err := n.env.Program(checked, cel.EvalOptions(how...), cel.CostLimit(CostLimit), cel.InterruptCheckFrequency(100))
	return plannedProgram{p, n.conversionsFor(refs)}, err
}

func (p *program) Refs() [][]string { return p.refs }

// Eval returns the result as a plain Go value. A timestamp is a time.Time, a
// duration is a time.Duration, and an empty optional is nil.
func (p *program) Eval(ctx context.Context, scope map[string]any) (v any, err error) {
	defer func() {
		if r := recover(); r != nil {
			v, err = nil, fmt.Errorf("evaluation panicked: %v", r)
		}
	}()
	ready, err := p.plan()
	if err != nil {
		return nil, err
	}
	out, _, err := ready.ContextEval(ctx, restoreTypes(scope, ready.conversions))
	if err != nil {
		return nil, err
	}
	return toGoValue(out)
}

// toGoValue converts a CEL value to a plain Go value.
func toGoValue(v ref.Val) (any, error) {
	switch x := v.(type) {
	case types.Bool:
		return bool(x), nil
	case types.Int:
		return int64(x), nil
	case types.Uint:
		if uint64(x) > math.MaxInt64 {
			return nil, fmt.Errorf("%d is too large for an int", uint64(x))
		}
		return int64(x), nil
	case types.Double:
		if f := float64(x); !math.IsNaN(f) && !math.IsInf(f, 0) {
			return f, nil
		}
		return nil, fmt.Errorf("the result must be a finite number, got %v", float64(x))
	case types.String:
		return string(x), nil
	case types.Bytes:
		return base64.StdEncoding.EncodeToString(x), nil
	case types.Null:
		return nil, nil
	case types.Timestamp:
		return x.Time, nil
	case types.Duration:
		return x.Duration, nil
	case *types.Optional:
		if !x.HasValue() {
			return nil, nil
		}
		return toGoValue(x.GetValue())
	case *types.Type:
		return x.String(), nil
	case traits.Mapper:
		return toGoMap(x)
	case traits.Lister:
		return toGoList(x)
	case *types.Err:
		return nil, x
	case *types.Unknown:
		return nil, errors.New("the value is unknown")
	}
	return nil, fmt.Errorf("a value of type %s cannot be used here", v.Type().TypeName())
}

func toGoList(list traits.Lister) (any, error) {
	out := []any{}
	for it := list.Iterator(); it.HasNext() == types.True; {
		v, err := toGoValue(it.Next())
		if err != nil {
			return nil, err
		}
		out = append(out, v)
	}
	return out, nil
}

func toGoMap(m traits.Mapper) (any, error) {
	out := map[string]any{}
	for it := m.Iterator(); it.HasNext() == types.True; {
		k := it.Next()
		key, ok := k.(types.String)
		if !ok {
			return nil, fmt.Errorf("map keys must be strings, got %v", k.Value())
		}
		v, err := toGoValue(m.Get(k))
		if err != nil {
			return nil, err
		}
		out[string(key)] = v
	}
	return out, nil
}

// Compile compiles another expression with the same variables. Its result may have
// any type.
func (p *program) Compile(source string) (workflows.Program, error) {
	checked, issues := p.env.env.Compile(source)
	if issues.Err() != nil {
		return nil, errors.New(issues.String())
	}
	return newProgram(p.env, checked), nil
}

// typeConversion is a scope path whose values lose their declared type in JSON,
// where timestamps and durations are strings and 2.0 is 2.
type typeConversion struct {
	path  []string
	typ   *cel.Type
	types *typeProvider
}

// conversionsFor returns a typeConversion for each path whose value needs one,
// directly or in a nested value.
func (n *typedEnv) conversionsFor(paths [][]string) []typeConversion {
	var out []typeConversion
	for _, path := range paths {
		t := n.vars[path[0]]
		for _, key := range path[1:] {
			t = n.types.childType(t, key)
		}
		if n.types.needsConversion(t) {
			out = append(out, typeConversion{path: path, typ: t, types: n.types})
		}
	}
	return out
}

// childType returns the type of the value under key, or nil if it is not declared.
func (s *typeProvider) childType(t *cel.Type, key string) *cel.Type {
	switch {
	case t == nil:
		return nil
	case t.Kind() == types.StructKind:
		return s.objects[t.TypeName()][key]
	case t.Kind() == types.MapKind:
		return t.Parameters()[1]
	}
	return nil
}

// needsConversion reports whether values of type t can lose their type in JSON.
func (s *typeProvider) needsConversion(t *cel.Type) bool {
	if t == nil {
		return false
	}
	switch t.Kind() {
	case types.TimestampKind, types.DurationKind, types.DoubleKind:
		return true
	case types.ListKind:
		return s.needsConversion(t.Parameters()[0])
	case types.MapKind:
		return s.needsConversion(t.Parameters()[1])
	case types.StructKind:
		for _, field := range s.objects[t.TypeName()] {
			if s.needsConversion(field) {
				return true
			}
		}
	}
	return false
}

// restoreTypes returns scope with its values converted to their declared types. It
// copies what it changes, so scope is not modified.
func restoreTypes(scope map[string]any, paths []typeConversion) map[string]any {
	var v any = scope
	for _, p := range paths {
		v = p.applyAt(v, p.path)
	}
	return v.(map[string]any)
}

// applyAt converts the value at path within v.
func (p typeConversion) applyAt(v any, path []string) any {
	if len(path) == 0 {
		return p.types.convertValue(v, p.typ)
	}
	m, _ := v.(map[string]any)
	inner, ok := m[path[0]]
	if !ok {
		return v
	}
	m = maps.Clone(m)
	m[path[0]] = p.applyAt(inner, path[1:])
	return m
}

// convertValue converts a JSON value to its declared type.
func (s *typeProvider) convertValue(v any, t *cel.Type) any {
	if !s.needsConversion(t) {
		return v
	}
	switch x := v.(type) {
	case string:
		return parseTimeValue(x, t)
	case int64:
		if t.Kind() == types.DoubleKind {
			return float64(x)
		}
	case []any:
		if t.Kind() == types.ListKind {
			x = slices.Clone(x)
			for i := range x {
				x[i] = s.convertValue(x[i], t.Parameters()[0])
			}
			return x
		}
	case map[string]any:
		x = maps.Clone(x)
		for key := range x {
			x[key] = s.convertValue(x[key], s.childType(t, key))
		}
		return x
	}
	return v
}

func parseTimeValue(text string, t *cel.Type) any {
	switch t.Kind() {
	case types.TimestampKind:
		if at, err := time.Parse(time.RFC3339Nano, text); err == nil {
			return at
		}
	case types.DurationKind:
		if d, err := time.ParseDuration(text); err == nil {
			return d
		}
	}
	return text
}
