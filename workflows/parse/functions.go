package parse

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/render"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
	"golang.org/x/mod/semver"

	"github.com/penstock-cd/penstock/workflows"
)

// numberLibrary adds math.sum() and math.average() for lists. Like math.greatest()
// and math.least(), they accept a mix of ints and doubles, even in a list literal.
func numberLibrary() cel.EnvOption { return cel.Lib(numberLib{}) }

type numberLib struct{}

func (numberLib) LibraryName() string                 { return "penstock.numbers" }
func (numberLib) ProgramOptions() []cel.ProgramOption { return nil }

func (numberLib) CompileOptions() []cel.EnvOption {
	opts := []cel.EnvOption{cel.ASTValidators(mixedNumbers{})}
	for _, t := range []struct {
		of   *cel.Type
		none ref.Val
	}{{cel.IntType, types.IntZero}, {cel.DoubleType, types.Double(0)}} {
		add := func(name string, result *cel.Type, of func(list ref.Val) ref.Val) {
			id := "math_" + name + "_list_" + t.of.TypeName()
			opts = append(opts, cel.Function("math."+name, cel.Overload(id, []*cel.Type{cel.ListType(t.of)}, result, cel.UnaryBinding(of))))
		}
		add("sum", t.of, func(list ref.Val) ref.Val { return sum(list, t.none) })
		add("average", cel.DoubleType, average)
	}
	return opts
}

// sum adds the numbers in list to total. The result is an int if all operands are.
func sum(list, total ref.Val) ref.Val {
	numbers, ok := list.(traits.Lister)
	if !ok {
		return types.MaybeNoSuchOverloadErr(list)
	}
	for it := numbers.Iterator(); it.HasNext() == types.True; {
		n := it.Next()
		switch {
		case n.Type() == types.DoubleType:
			total = total.ConvertToType(types.DoubleType)
		case n.Type() == types.IntType && total.Type() == types.DoubleType:
			n = n.ConvertToType(types.DoubleType)
		}
		if total = total.(traits.Adder).Add(n); types.IsUnknownOrError(total) {
			return total
		}
	}
	return total
}

// average returns the mean of a list of numbers. It fails for an empty list, because
// any default could make a rule pass by accident.
func average(list ref.Val) ref.Val {
	total, ok := sum(list, types.Double(0)).(types.Double)
	if !ok {
		return types.MaybeNoSuchOverloadErr(list)
	}
	n := list.(traits.Sizer).Size().(types.Int)
	if n == 0 {
		return types.NewErr("math.average() requires a non-empty list")
	}
	return total / types.Double(n)
}

// mixedNumbers allows list literals that mix ints and doubles as arguments of the
// math functions.
type mixedNumbers struct{}

func (mixedNumbers) Name() string                                                  { return "penstock.numbers" }
func (mixedNumbers) Validate(*cel.Env, cel.ValidatorConfig, *ast.AST, *cel.Issues) {}

func (mixedNumbers) Configure(c cel.MutableValidatorConfig) error {
	exempt, _ := c.GetOrDefault(cel.HomogeneousAggregateLiteralExemptFunctions, []string{}).([]string)
	return c.Set(cel.HomogeneousAggregateLiteralExemptFunctions, append(exempt, "math.@max", "math.@min", "math.sum", "math.average"))
}

// semverType is the type of versions: semver("1.2.3") < semver("1.10.0").
var semverType = cel.ObjectType("semver", traits.ComparerType)

// version is a semantic version as a CEL value: "v1.2.3-rc.1".
type version string

// newVersion parses a full MAJOR.MINOR.PATCH version with an optional leading v.
func newVersion(text string) (version, error) {
	v := "v" + strings.TrimPrefix(text, "v")
	core, _, _ := strings.Cut(v, "+")
	if !semver.IsValid(v) || semver.Canonical(v) != core {
		return "", fmt.Errorf("%q is not a valid semantic version (examples: 1.2.3, 2.0.0-rc.1)", abbreviate(text, 64))
	}
	return version(v), nil
}

func (v version) Type() ref.Type { return semverType }
func (v version) Value() any     { return strings.TrimPrefix(string(v), "v") }

func (v version) Equal(other ref.Val) ref.Val {
	o, ok := other.(version)
	return types.Bool(ok && semver.Compare(string(v), string(o)) == 0)
}

func (v version) Compare(other ref.Val) ref.Val {
	o, ok := other.(version)
	if !ok {
		return types.MaybeNoSuchOverloadErr(other)
	}
	return types.Int(semver.Compare(string(v), string(o)))
}

func (v version) ConvertToNative(t reflect.Type) (any, error) {
	if t.Kind() == reflect.String {
		return v.Value(), nil
	}
	return nil, fmt.Errorf("cannot convert a version to %v", t)
}

func (v version) ConvertToType(t ref.Type) ref.Val {
	switch t.TypeName() {
	case types.StringType.TypeName():
		return types.String(v.Value().(string))
	case semverType.TypeName():
		return v
	case types.TypeType.TypeName():
		return semverType
	}
	return types.NewErr("cannot convert a version to %s", t.TypeName())
}

// component returns the major (0), minor (1) or patch (2) number.
func (v version) component(i int) ref.Val {
	core := strings.TrimPrefix(string(v), "v")
	core, _, _ = strings.Cut(core, "+")
	core, _, _ = strings.Cut(core, "-")
	n, err := strconv.ParseInt(strings.Split(core, ".")[i], 10, 64)
	if err != nil {
		return types.NewErr("version %s has a component that is too large", abbreviate(core, 64))
	}
	return types.Int(n)
}

// semverLibrary adds semver(), isSemver(), the accessors of a version, and version
// comparison.
func semverLibrary() cel.EnvOption { return cel.Lib(semverLib{}) }

type semverLib struct{}

func (semverLib) LibraryName() string                 { return "penstock.semver" }
func (semverLib) ProgramOptions() []cel.ProgramOption { return nil }

func (semverLib) CompileOptions() []cel.EnvOption {
	opts := []cel.EnvOption{
		cel.Function("semver", cel.Overload("semver_string", []*cel.Type{cel.StringType}, semverType, typedUnaryBinding(func(text types.String) ref.Val {
			v, err := newVersion(string(text))
			if err != nil {
				return types.WrapErr(err)
			}
			return v
		}))),
		cel.Function("isSemver", cel.Overload("is_semver_string", []*cel.Type{cel.StringType}, cel.BoolType, typedUnaryBinding(func(text types.String) ref.Val {
			_, err := newVersion(string(text))
			return types.Bool(err == nil)
		}))),
		cel.Function("string", cel.Overload("semver_to_string", []*cel.Type{semverType}, cel.StringType, typedUnaryBinding(func(v version) ref.Val {
			return v.ConvertToType(types.StringType)
		}))),
		cel.Function("prerelease", cel.MemberOverload("semver_prerelease", []*cel.Type{semverType}, cel.StringType, typedUnaryBinding(func(v version) ref.Val {
			return types.String(strings.TrimPrefix(semver.Prerelease(string(v)), "-"))
		}))),
	}
	for i, name := range []string{"major", "minor", "patch"} {
		opts = append(opts, cel.Function(name, cel.MemberOverload("semver_"+name, []*cel.Type{semverType}, cel.IntType, typedUnaryBinding(func(v version) ref.Val { return v.component(i) }))))
	}
	for name, operator := range map[string]string{"less": operators.Less, "less_equals": operators.LessEquals, "greater": operators.Greater, "greater_equals": operators.GreaterEquals} {
		opts = append(opts, cel.Function(operator, cel.Overload(name+"_semver", []*cel.Type{semverType, semverType}, cel.BoolType)))
	}
	return opts
}

// typedUnaryBinding binds a function of one argument and rejects arguments of other
// types.
func typedUnaryBinding[T ref.Val](f func(T) ref.Val) cel.OverloadOpt {
	return cel.UnaryBinding(func(arg ref.Val) ref.Val {
		if v, ok := arg.(T); ok {
			return f(v)
		}
		return types.MaybeNoSuchOverloadErr(arg)
	})
}

// abbreviate truncates text to limit bytes and marks the cut with an ellipsis. Runs
// store the result in their explanations, so its output must not change between
// releases.
func abbreviate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return render.TruncateBytes(text, limit) + "…"
}

// timezoneOverloads maps the CEL timestamp accessors to their time zone overloads:
// now.getHours("Europe/Berlin").
var timezoneOverloads = map[string]string{
	overloads.TimeGetFullYear:     overloads.TimestampToYearWithTz,
	overloads.TimeGetMonth:        overloads.TimestampToMonthWithTz,
	overloads.TimeGetDayOfYear:    overloads.TimestampToDayOfYearWithTz,
	overloads.TimeGetDayOfMonth:   overloads.TimestampToDayOfMonthZeroBasedWithTz,
	overloads.TimeGetDate:         overloads.TimestampToDayOfMonthOneBasedWithTz,
	overloads.TimeGetDayOfWeek:    overloads.TimestampToDayOfWeekWithTz,
	overloads.TimeGetHours:        overloads.TimestampToHoursWithTz,
	overloads.TimeGetMinutes:      overloads.TimestampToMinutesWithTz,
	overloads.TimeGetSeconds:      overloads.TimestampToSecondsWithTz,
	overloads.TimeGetMilliseconds: overloads.TimestampToMillisecondsWithTz,
}

// zoneLibrary makes the timestamp accessors use the embedded time zone database
// instead of the system's.
func zoneLibrary() cel.EnvOption {
	return func(env *cel.Env) (*cel.Env, error) {
		for function, overload := range timezoneOverloads {
			read := func(ts, zone ref.Val) ref.Val {
				t, isTime := ts.(types.Timestamp)
				name, isText := zone.(types.String)
				if !isTime || !isText {
					return types.MaybeNoSuchOverloadErr(zone)
				}
				if strings.Contains(string(name), ":") { // an offset such as +02:00
					return t.Receive(function, overload, []ref.Val{zone})
				}
				loc, err := workflows.Zone(string(name))
				if err != nil {
					return types.WrapErr(err)
				}
				return types.Timestamp{Time: t.In(loc)}.Receive(function, overload, nil)
			}
			var err error
			env, err = cel.Function(function, cel.MemberOverload(overload, []*cel.Type{cel.TimestampType, cel.StringType}, cel.IntType, cel.BinaryBinding(read)))(env)
			if err != nil {
				return nil, err
			}
		}
		return humanize(env)
	}
}

// humanize formats timestamps and durations for display. Durations use the same
// format as run diagrams.
var humanize = cel.Function("humanize",
	cel.MemberOverload("timestamp_humanize", []*cel.Type{cel.TimestampType}, cel.StringType,
		cel.UnaryBinding(func(ts ref.Val) ref.Val { return formatTimestamp(ts, types.String("UTC")) })),
	cel.MemberOverload("timestamp_humanize_string", []*cel.Type{cel.TimestampType, cel.StringType}, cel.StringType, cel.BinaryBinding(formatTimestamp)),
	cel.MemberOverload("duration_humanize", []*cel.Type{cel.DurationType}, cel.StringType, typedUnaryBinding(func(d types.Duration) ref.Val {
		return types.String(workflows.Humanize(d.Duration))
	})))

// formatTimestamp formats a timestamp in a time zone: 24 Dec 2026, 14:30 CET.
func formatTimestamp(ts, zone ref.Val) ref.Val {
	t, isTime := ts.(types.Timestamp)
	name, isText := zone.(types.String)
	if !isTime || !isText {
		return types.MaybeNoSuchOverloadErr(zone)
	}
	loc, err := loadNamedZone(string(name))
	if err != nil {
		return types.WrapErr(err)
	}
	return types.String(t.In(loc).Format("2 Jan 2006, 15:04 MST"))
}

// loadNamedZone loads a time zone. It rejects "" and "Local", so the result is the
// same on every machine.
func loadNamedZone(name string) (*time.Location, error) {
	if loc, err := workflows.Zone(name); err == nil && name != "" && name != "Local" {
		return loc, nil
	}
	return nil, fmt.Errorf("unknown time zone %q", abbreviate(name, 64))
}
