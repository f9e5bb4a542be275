package workflows

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/render"
)

// Program evaluates an expression. Package parse compiles CEL to it.
type Program interface {
	// Eval evaluates the expression against a scope of plain values: nil, bool, int64,
	// float64, string, []any, map[string]any, time.Time and time.Duration. It returns an
	// error if the expression fails, exceeds the cost limit or reads a missing value.
	Eval(ctx context.Context, scope map[string]any) (any, error)
	// Refs returns the paths that the expression reads, each starting at a scope
	// variable: ["build", "digest"]. A scope reduced to these paths gives the same
	// result.
	Refs() [][]string
}

// Explainer is a Program that can explain its result.
type Explainer interface {
	Program
	// Explain evaluates the expression and records the value of each subexpression. open
	// lists the scope paths that may still change; the residual is the expression that
	// remains if they are unknown.
	Explain(ctx context.Context, scope map[string]any, open ...string) *Explanation
}

// Explanation shows how an expression arrived at its value.
type Explanation struct {
	Source   string    `json:"source"`
	Value    any       `json:"value,omitempty"`    // nil when Error is set
	Error    string    `json:"error,omitempty"`    //
	Parts    []SubExpr `json:"parts,omitempty"`    // sub-expressions that were evaluated, outer ones first
	Residual string    `json:"residual,omitempty"` // what remains to be evaluated if the open paths are unknown; empty if they do not affect the result
}

// SubExpr is a part of an expression with its value.
type SubExpr struct {
	Source string `json:"source"`
	Depth  int    `json:"depth"` // 0 is the whole expression
	Value  any    `json:"value,omitempty"`
	Error  string `json:"error,omitempty"`
}

// Explain returns the explanation of the expression, or nil if its program is not an
// Explainer.
func (e *Expr) Explain(ctx context.Context, scope map[string]any, open ...string) *Explanation {
	p, ok := e.Program.(Explainer)
	if !ok {
		return nil
	}
	x := p.Explain(ctx, scope, open...)
	x.Source = e.Source
	return x
}

// Expr is a CEL expression in a definition.
type Expr struct {
	Source  string  `json:"source"`
	Pos     Pos     `json:"pos"`
	Program Program `json:"-"`
}

// UnmarshalText sets Source. Package parse sets Pos and Program.
func (e *Expr) UnmarshalText(p []byte) error { e.Source = string(p); return nil }

// Bool evaluates a condition. Anything but true and false is an error.
func (e *Expr) Bool(ctx context.Context, scope map[string]any) (bool, error) {
	v, err := e.Program.Eval(ctx, scope)
	if err != nil {
		return false, fmt.Errorf("%s: %q: %w", e.Pos, e.Source, err)
	}
	b, ok := v.(bool)
	if !ok {
		return false, fmt.Errorf("%s: %q must be true or false, got %v", e.Pos, e.Source, v)
	}
	return b, nil
}

// Data is a string or a structure with CEL expressions in ${{ … }}. A string that
// consists of a single ${{ … }} keeps the type of its value; otherwise values are
// interpolated into the string.
type Data struct {
	Value   any     `json:"value"` // as written in the file
	Pos     Pos     `json:"pos"`
	Program Program `json:"-"` // nil if the value contains no ${{ … }}
}

// Eval evaluates the data against a scope.
func (d *Data) Eval(ctx context.Context, scope map[string]any) (any, error) {
	if d.Program == nil {
		return d.Value, nil
	}
	v, err := d.Program.Eval(ctx, scope)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.Pos, err)
	}
	return v, nil
}

// Literals returns the literal parts of a string, in order, without the interpolated
// values.
func (d *Data) Literals() []string {
	if d == nil {
		return nil
	}
	if p, ok := d.Program.(interface{ Literals() []string }); ok {
		return p.Literals()
	}
	if text, ok := d.Value.(string); ok && d.Program == nil {
		return []string{text}
	}
	return nil
}

// Refs returns the paths that the data reads, or nil for a constant.
func (d *Data) Refs() [][]string {
	if d == nil || d.Program == nil {
		return nil
	}
	return d.Program.Refs()
}

// String formats the position as file:line:column.
func (p Pos) String() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d:%d", p.File, p.Line, p.Column)
}

// Problem is an error or a warning about a definition.
type Problem struct {
	Pos     Pos    `json:"pos"`
	Path    string `json:"path,omitempty"` // path of the key: "spec.states.build.next"
	Warning bool   `json:"warning,omitempty"`
	Code    string `json:"code"`              // stable, kebab-case: "unknown-key"
	Message string `json:"message"`           // what is wrong
	Hint    string `json:"hint,omitempty"`    // how to fix it
	Excerpt string `json:"excerpt,omitempty"` // the source line, and a caret line under the position
	AtValue bool   `json:"-"`                 // the position is the value at Path, not its key
	At      bool   `json:"-"`                 // Pos is exact and takes precedence over Path

	// MissingKey is the required key that is absent, if the problem is about one.
	// Path is either that key or its parent.
	MissingKey string `json:"-"`
}

func (p Problem) Error() string {
	s := p.Message
	if position := p.Pos.String(); position != "" {
		s = position + ": " + s
	}
	if p.Hint != "" {
		s += " (" + p.Hint + ")"
	}
	return s
}

// D returns d as a time.Duration.
func (d Duration) D() time.Duration { return time.Duration(d) }

// ParseDuration parses a Go duration that may start with a number of days, such as
// "1d12h".
func ParseDuration(s string) (Duration, error) {
	text := s
	var days time.Duration
	if n, rest, ok := strings.Cut(text, "d"); ok {
		v, err := strconv.ParseUint(n, 10, 16)
		if err != nil {
			return 0, fmt.Errorf("%q is not a valid duration (examples: 90s, 20m, 24h, 1d)", s)
		}
		days, text = time.Duration(v)*24*time.Hour, rest
	}
	if text == "" && days > 0 {
		return Duration(days), nil
	}
	v, err := time.ParseDuration(text)
	if err != nil || v < 0 {
		return 0, fmt.Errorf("%q is not a valid duration (examples: 90s, 20m, 24h, 1d)", s)
	}
	return Duration(days + v), nil
}

// UnmarshalText parses the format of ParseDuration.
func (d *Duration) UnmarshalText(p []byte) (err error) {
	*d, err = ParseDuration(string(p))
	return err
}

// String returns the short form: "10m", "1h30m", "1d".
func (d Duration) String() string {
	if d > 0 && d.D()%(24*time.Hour) == 0 {
		return strconv.Itoa(int(d.D()/(24*time.Hour))) + "d"
	}
	return ShortDuration(d.D())
}

// ShortDuration formats a duration without trailing zero units: 2h, not 2h0m0s.
func ShortDuration(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// Humanize formats a duration in its two largest units: 2 h 5 min.
func Humanize(d time.Duration) string {
	if d < 0 && d != math.MinInt64 {
		return "-" + Humanize(-d)
	}
	units := []struct {
		name string
		size time.Duration
	}{{"d", 24 * time.Hour}, {"h", time.Hour}, {"min", time.Minute}, {"s", time.Second}}
	for i, u := range units {
		if d < u.size {
			continue
		}
		text := fmt.Sprintf("%d %s", d/u.size, u.name)
		if i+1 < len(units) {
			if rest := d % u.size / units[i+1].size; rest > 0 {
				text += fmt.Sprintf(" %d %s", rest, units[i+1].name)
			}
		}
		return text
	}
	return "under 1 s"
}

// MarshalText uses the format of time.Duration.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// ErrType is wrapped by every error that Conform returns.
var ErrType = errors.New("wrong type")

// TypeError is the error for a value that does not have its declared type.
type TypeError struct {
	Location []string // path to a nested value, outermost first: "element 0", `key "a"`
	Got      string   // description of the value: `string "3"`
	Want     Type
}

// Error returns the same text as Detail.
func (e *TypeError) Error() string { return e.Detail() }

// Unwrap returns ErrType.
func (e *TypeError) Unwrap() error { return ErrType }

// Detail describes the mismatch: `expected int, got string "3"`.
func (e *TypeError) Detail() string {
	mismatch := fmt.Sprintf("expected %s, got %s", e.Want, e.Got)
	return strings.Join(append(slices.Clip(e.Location), mismatch), ": ")
}

// nestUnder prepends an enclosing element or key to Location and returns e.
func (e *TypeError) nestUnder(location string) *TypeError {
	e.Location = slices.Insert(e.Location, 0, location)
	return e
}

// Type is the name of a type in the language: string, int, double, bool,
// duration, timestamp, any, list(T) or map(T).
type Type string

// Split returns the name of a type and its element type: "list" and int for
// list(int). The element type is "" for anything but a list or a map.
func (t Type) Split() (name string, elem Type) {
	name = string(t)
	if i := strings.IndexByte(name, '('); i > 0 && strings.HasSuffix(name, ")") {
		return name[:i], Type(name[i+1 : len(name)-1])
	}
	return name, ""
}

// Valid reports whether t is a type of the language.
func (t Type) Valid() bool {
	name, elem := t.Split()
	switch name {
	case "string", "int", "double", "bool", "duration", "timestamp", "any":
		return elem == "" && name == string(t)
	case "list", "map":
		return elem.Valid()
	}
	return false
}

// Optional removes a trailing "?" from a declared type and reports whether it had
// one.
func Optional(declared string) (Type, bool) {
	plain, ok := strings.CutSuffix(declared, "?")
	return Type(plain), ok
}

// Conform converts v to type t, or returns an error that describes the mismatch.
// Integral JSON numbers become int64, and a double accepts an integer. Strings are
// never converted: "3" is not an int.
func (t Type) Conform(v any) (any, error) {
	v, err := t.convert(v)
	if err != nil {
		return nil, err
	}
	return v, nil
}

// convert implements Conform with a concrete error type.
func (t Type) convert(v any) (any, *TypeError) {
	name, elem := t.Split()
	v = Normal(v)
	switch name {
	case "any":
		return v, nil
	case "string", "bool", "int":
		if typeName(v) == name {
			return v, nil
		}
	case "double":
		switch x := v.(type) {
		case float64:
			return x, nil
		case int64:
			return float64(x), nil
		}
	case "duration":
		if s, ok := v.(string); ok {
			if _, err := ParseDuration(s); err == nil {
				return s, nil
			}
		}
	case "timestamp":
		if s, ok := v.(string); ok {
			if _, err := time.Parse(time.RFC3339Nano, s); err == nil {
				return s, nil
			}
		}
	case "list":
		if list, ok := v.([]any); ok {
			out := make([]any, len(list))
			for i, x := range list {
				var err *TypeError
				if out[i], err = elem.convert(x); err != nil {
					return nil, err.nestUnder(fmt.Sprintf("element %d", i))
				}
			}
			return out, nil
		}
	case "map":
		if m, ok := v.(map[string]any); ok {
			out := make(map[string]any, len(m))
			for k, x := range m {
				var err *TypeError
				if out[k], err = elem.convert(x); err != nil {
					return nil, err.nestUnder(fmt.Sprintf("key %q", k))
				}
			}
			return out, nil
		}
	}
	return nil, &TypeError{Got: describeValue(v), Want: t}
}

// ParseInput parses a command-line input as type t. Strings, durations and
// timestamps are taken literally; everything else is JSON.
func (t Type) ParseInput(text string) (any, error) {
	if t == "string" || t == "duration" || t == "timestamp" {
		return t.Conform(text)
	}
	dec := json.NewDecoder(strings.NewReader(text))
	dec.UseNumber()
	var v any
	if err := dec.Decode(&v); err != nil || dec.More() {
		return nil, &TypeError{Got: strconv.Quote(text), Want: t}
	}
	return t.Conform(v)
}

// Normal recursively converts a decoded JSON or YAML value to the types that
// expressions use: int64 for integral numbers and float64 for other numbers.
func Normal(v any) any {
	switch x := v.(type) {
	case json.Number:
		if i, err := x.Int64(); err == nil {
			return i
		}
		f, _ := x.Float64()
		return intIfExact(f)
	case int:
		return int64(x)
	case int32:
		return int64(x)
	case uint64:
		if x <= 1<<63-1 {
			return int64(x)
		}
		return float64(x)
	case float32:
		return intIfExact(float64(x))
	case float64:
		return intIfExact(x)
	case []string:
		out := make([]any, len(x))
		for i, s := range x {
			out[i] = s
		}
		return out
	case []any:
		out := make([]any, len(x))
		for i, e := range x {
			out[i] = Normal(e)
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(x))
		for k, e := range x {
			out[k] = Normal(e)
		}
		return out
	}
	return v
}

// intIfExact returns f as an int64 if it is an integer that float64 represents
// exactly, and unchanged otherwise.
func intIfExact(f float64) any {
	if f == float64(int64(f)) && f > -1<<53 && f < 1<<53 {
		return int64(f)
	}
	return f
}

func typeName(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case string:
		return "string"
	case bool:
		return "bool"
	case int64:
		return "int"
	case float64:
		return "double"
	case []any:
		return "list"
	case map[string]any:
		return "map"
	}
	return fmt.Sprintf("%T", v)
}

// describeValue returns the type of v and, for a scalar, its value: `string "3"`.
func describeValue(v any) string {
	switch x := v.(type) {
	case string:
		return fmt.Sprintf("string %q", render.Truncate(x, 40))
	case int64, float64, bool:
		return fmt.Sprintf("%s %v", typeName(v), v)
	}
	return typeName(v)
}

// Compiler is a Program that can compile other expressions with the same variables
// in scope.
type Compiler interface {
	Program
	Compile(source string) (Program, error)
}
