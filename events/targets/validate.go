package targets

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Problem is a mistake in the settings of a target.
type Problem struct {
	Path    []any // keys (string) and list indexes (int), from the target's settings
	AtValue bool  // the mistake is in the value at Path, not in its key
	Message string
	Hint    string
	// Given is an unknown key or value, and Allowed has the valid ones. Hint is then empty.
	Given   string
	Allowed []string
	// Tolerated means that the worker accepts the settings anyway.
	Tolerated bool
}

// Validate returns the unknown keys, wrong types and missing keys in the settings of a
// built-in kind of target, which are decoded YAML or JSON. It returns nothing for
// other kinds.
func Validate(kind string, settings any) []Problem {
	s, ok := settingsByKind[kind]
	if !ok {
		return nil
	}
	if settings == nil {
		settings = map[string]any{}
	}
	v := validator{kind: kind}
	v.checkValue(nil, s, settings)
	if given, ok := settings.(map[string]any); ok && !slices.ContainsFunc(v.problems, func(p Problem) bool { return !p.Tolerated }) {
		given = withCanonicalKeys(s, given)
		v.checkRequired(s, given)
		if kind == "docker" {
			v.checkCompose(s, given)
		}
	}
	return v.problems
}

type validator struct {
	kind     string
	problems []Problem
}

func (v *validator) add(p Problem) { v.problems = append(v.problems, p) }

func (v *validator) checkValue(path []any, s Setting, value any) {
	if value == nil {
		return
	}
	if !hasType(s.Type, value) {
		v.add(Problem{Path: path, AtValue: true, Hint: typeHint(s, value), Message: fmt.Sprintf("%s must be %s, got %s", v.name(path), typeNames[s.Type], describeValue(value))})
		return
	}
	element := anyString // of Paths
	if s.Element != nil {
		element = *s.Element
	}
	switch value := value.(type) {
	case string:
		if s.Values != nil && value != "" && !slices.Contains(s.Values, value) {
			v.add(Problem{Path: path, AtValue: true, Given: value, Allowed: s.Values, Message: fmt.Sprintf("invalid value for %s: %q", v.name(path), value)})
		}
	case []any:
		for i := range value {
			v.checkValue(append(slices.Clip(path), i), element, value[i])
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(value)) {
			if at := append(slices.Clip(path), key); s.Type == Map {
				v.checkValue(at, element, value[key])
			} else {
				v.checkField(at, s, key, value[key])
			}
		}
	}
}

func (v *validator) checkField(path []any, object Setting, key string, value any) {
	name := canonicalKey(object, key)
	s, known := object.Fields[name]
	switch {
	case !known:
		allowed := slices.DeleteFunc(slices.Sorted(maps.Keys(object.Fields)), func(name string) bool { return object.Fields[name].Unsupported != "" })
		v.add(Problem{Path: path, Given: key, Allowed: allowed, Message: fmt.Sprintf("%s has no setting %q", v.name(path[:len(path)-1]), key)})
		return
	case s.Unsupported != "" && !isZero(s, value):
		v.add(Problem{Path: path, Hint: s.Unsupported, Message: fmt.Sprintf("the %s target does not support %s", v.kind, name)})
		return
	case name != key:
		v.add(Problem{Path: path, Tolerated: true, Hint: "write " + name, Message: fmt.Sprintf("setting %q has the wrong capitalization", key)})
	}
	v.checkValue(path, s, value)
}

func (v *validator) checkRequired(s Setting, given map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(s.Fields)) {
		if f := s.Fields[name]; f.Required && isZero(f, given[name]) {
			v.add(Problem{Message: fmt.Sprintf("the %s target requires %s", v.kind, name), Hint: "add " + name + " (" + strings.ToLower(strings.TrimSuffix(f.Description, ".")) + ")"})
		}
	}
}

// composeKeys make a docker target a Compose stack.
var composeKeys = []string{"compose", "project", "service", "services", "repository", "commit", "directory"}

// checkCompose checks a docker target that deploys a Compose stack.
func (v *validator) checkCompose(s Setting, given map[string]any) {
	has := func(name string) bool { return !isZero(s.Fields[name], given[name]) }
	if !slices.ContainsFunc(composeKeys, has) {
		return
	}
	fromCommit := has("repository") || has("commit") || has("directory")
	needed := []string{"compose"}
	if fromCommit {
		needed = append(needed, "repository", "commit", "directory")
	}
	if !has("services") {
		needed = append(needed, "service")
	}
	for _, name := range slices.DeleteFunc(needed, has) {
		v.add(Problem{Message: "a Compose stack requires " + name, Hint: "add " + name + ", or remove the other Compose settings"})
	}
	files, isList := given["compose"].([]any)
	if !isList {
		files = []any{given["compose"]}
	}
	for _, file := range files {
		switch file, _ := file.(string); {
		case file == "":
		case fromCommit && strings.HasPrefix(file, "/"):
			v.add(Problem{Path: []any{"compose"}, AtValue: true, Message: fmt.Sprintf("Compose file %q is not a relative path", file), Hint: "use its path in the repository"})
		case !fromCommit && !strings.HasPrefix(file, "/"):
			v.add(Problem{Path: []any{"compose"}, AtValue: true, Message: fmt.Sprintf("Compose file %q is not an absolute path", file), Hint: "use its path on the worker's host, or set repository, commit and directory"})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if has(name) && !slices.Contains(composeKeys, name) && !slices.Contains([]string{"host", "healthTimeout", "bake"}, name) && !(name == "env" && fromCommit) {
			v.add(Problem{Path: []any{name}, Message: name + " is not supported with compose", Hint: "configure containers in the Compose file"})
		}
	}
}

// name returns how messages refer to the value at path.
func (v *validator) name(path []any) string {
	name := "target." + v.kind
	for _, step := range path {
		if i, ok := step.(int); ok {
			name += "[" + strconv.Itoa(i) + "]"
		} else {
			name += fmt.Sprint(".", step)
		}
	}
	return name
}

// canonicalKey returns the field that a key sets. Workers ignore its case.
func canonicalKey(object Setting, key string) string {
	for name := range object.Fields {
		if strings.EqualFold(name, key) {
			return name
		}
	}
	return key
}

func withCanonicalKeys(object Setting, given map[string]any) map[string]any {
	out := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(given)) {
		out[canonicalKey(object, key)] = given[key]
	}
	return out
}

func hasType(t Type, value any) bool {
	if n, ok := toNumber(value); ok {
		return t == Number || t == Duration || t == Integer && n == math.Trunc(n)
	}
	switch value := value.(type) {
	case string:
		_, isDuration := parseDuration(value)
		return t == String || t == Paths || t == Duration && isDuration
	case bool:
		return t == Boolean
	case []any:
		return t == List || t == Paths && len(value) > 0
	case map[string]any:
		return t == Map || t == Object
	}
	return false
}

func toNumber(value any) (float64, bool) {
	switch n := value.(type) {
	case int:
		return float64(n), true
	case int64:
		return float64(n), true
	case uint64:
		return float64(n), true
	case float64:
		return n, true
	}
	return 0, false
}

// parseDuration accepts a number of days, such as "1.5d", or Go's format.
func parseDuration(text string) (seconds float64, ok bool) {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseFloat(days, 64)
		return n * 24 * 60 * 60, err == nil
	}
	d, err := time.ParseDuration(text)
	return d.Seconds(), err == nil
}

// isZero reports whether value is the same as leaving the setting out.
func isZero(s Setting, value any) bool {
	if n, ok := toNumber(value); ok {
		return n == 0
	}
	switch value := value.(type) {
	case string:
		seconds, ok := parseDuration(value)
		return value == "" || s.Type == Duration && ok && seconds == 0
	case bool:
		return !value
	case []any:
		return len(value) == 0
	case map[string]any:
		return len(value) == 0
	}
	return true
}

var typeNames = map[Type]string{String: "a string", Integer: "an integer", Number: "a number", Boolean: "true or false", Duration: "a duration",
	Paths: "a path or a list of paths", List: "a list", Map: "a mapping", Object: "a mapping"}

// describeValue does not quote long strings, which may be secrets.
func describeValue(value any) string {
	switch value := value.(type) {
	case string:
		if len(value) > 12 {
			return "a string"
		}
		return strconv.Quote(value)
	case []any:
		if len(value) == 0 {
			return "an empty list"
		}
		return "a list"
	case map[string]any:
		return "a mapping"
	}
	return fmt.Sprint(value)
}

func typeHint(s Setting, value any) string {
	_, isNumber := toNumber(value)
	_, isBool := value.(bool)
	text, isString := value.(string)
	_, err := strconv.ParseFloat(text, 64)
	switch {
	case s.Type == String && (isNumber || isBool):
		return "put the value in quotes"
	case s.Type == Duration:
		return "write it like 30s, 5m or 2d"
	case isString && (err == nil && (s.Type == Integer || s.Type == Number) || s.Type == Boolean && (text == "true" || text == "false")):
		return "remove the quotes"
	case isString && strings.Contains(text, "${{"):
		return "a target cannot contain expressions; set the value in the deployment's with"
	case s.Type == Integer || s.Type == Number:
		return "write it in digits"
	case s.Type == List:
		return "write it like [a, b]"
	case s.Type == Map || s.Type == Object:
		return "write it like {key: value}"
	}
	return ""
}
