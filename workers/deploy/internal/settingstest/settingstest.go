// Package settingstest checks that package targets describes the settings that a
// driver reads.
package settingstest

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// samples has values of every type, including empty ones.
var samples = []any{nil, "", "text", "/absolute", "5m", "1.5d", "1d12h", "0s", int64(0), int64(3), 3.0, 2.5, true, false,
	[]any{}, []any{"/a"}, []any{int64(1)}, map[string]any{}, map[string]any{"a": "b"}, map[string]any{"a": true}}

// Run compares the description of a kind of target with C, the struct that its driver
// decodes. It then sets each setting to many values in each of the valid targets.
// Validation must reject whatever does not decode, and nothing that parse accepts.
func Run[C any](t *testing.T, kind string, parse func(deploy.Request) error, valid ...map[string]any) {
	t.Helper()
	described, _ := targets.Settings(kind)
	compare(t, kind, described, reflect.TypeFor[C]())
	for _, base := range valid {
		if err, problems := parse(deploy.Request{Target: base, Strategy: "recreate"}), targets.Validate(kind, base); err != nil || problems != nil {
			t.Fatalf("%v is not valid: %v, %+v", base, err, problems)
		}
		for _, change := range variants(described) {
			target := maps.Clone(base)
			maps.Copy(target, change.(map[string]any))
			rejected := slices.ContainsFunc(targets.Validate(kind, target), func(p targets.Problem) bool { return !p.Tolerated })
			if err := deploy.Decode(target, new(C)); err != nil && !rejected {
				t.Errorf("%v passes validation, but does not decode: %v", target, err)
			}
			if rejected && parse(deploy.Request{Target: target, Strategy: "recreate"}) == nil {
				t.Errorf("%v fails validation, but the driver accepts it", target)
			}
		}
	}
}

// variants returns values for s that differ in one place at any depth.
func variants(s targets.Setting) (all []any) {
	inner := func(s targets.Setting) []any {
		values := slices.Concat(samples, variants(s))
		for _, value := range s.Values {
			values = append(values, value)
		}
		return values
	}
	switch s.Type {
	case targets.List:
		for _, v := range inner(*s.Element) {
			all = append(all, []any{v})
		}
	case targets.Map:
		for _, v := range inner(*s.Element) {
			all = append(all, map[string]any{"name": v})
		}
	case targets.Object:
		all = append(all, map[string]any{"unknown": "text"})
		for name, field := range s.Fields {
			all = append(all, map[string]any{strings.ToUpper(name): nil})
			for _, v := range inner(field) {
				all = append(all, map[string]any{name: v})
			}
		}
	}
	return all
}

var typesByKind = map[reflect.Kind]targets.Type{reflect.String: targets.String, reflect.Int: targets.Integer, reflect.Float64: targets.Number,
	reflect.Bool: targets.Boolean, reflect.Slice: targets.List, reflect.Map: targets.Map, reflect.Struct: targets.Object}

func compare(t *testing.T, path string, s targets.Setting, of reflect.Type) {
	t.Helper()
	if of.Kind() == reflect.Pointer {
		of = of.Elem()
	}
	want := typesByKind[of.Kind()]
	if of == reflect.TypeFor[deploy.Span]() {
		want = targets.Duration
	} else if reflect.PointerTo(of).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		want = targets.Paths
	}
	switch {
	case s.Type != want:
		t.Errorf("%s: package targets has type %q, but the driver reads %q", path, s.Type, want)
	case s.Element != nil:
		compare(t, path+".*", *s.Element, of.Elem())
	case s.Type == targets.Object:
		unread := maps.Clone(s.Fields)
		for _, f := range reflect.VisibleFields(of) {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); f.IsExported() && !f.Anonymous && name != "-" {
				compare(t, path+"."+name, s.Fields[name], f.Type)
				delete(unread, name)
			}
		}
		for name := range unread {
			t.Errorf("%s.%s is in package targets, but the driver does not read it", path, name)
		}
	}
}
