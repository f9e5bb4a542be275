// Package wiretest checks custom AppendJSON methods against encoding/json.
package wiretest

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events/wire"
)

// Same fails the test if T's AppendJSON differs from json.Marshal. It tries the zero
// value, each field set alone, all fields set, and random subsets of the fields and
// nested values.
func Same[T any, P interface {
	*T
	wire.Appender
}](t testing.TB) {
	t.Helper()
	typ := reflect.TypeFor[T]()
	compare(t, P(new(T)), typ.Name()+" without anything")
	all := new(T)
	for i := range typ.NumField() {
		one := new(T)
		fill(reflect.ValueOf(one).Elem().Field(i), 0, nil)
		compare(t, P(one), typ.Name()+" with "+typ.Field(i).Name)
		fill(reflect.ValueOf(all).Elem().Field(i), 0, nil)
	}
	compare(t, P(all), typ.Name()+" with everything")
	r := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		some := new(T)
		fill(reflect.ValueOf(some).Elem(), 0, func() bool { return r.IntN(3) == 0 })
		compare(t, P(some), typ.Name()+" with something")
	}
}

func compare(t testing.TB, v wire.Appender, what string) {
	t.Helper()
	want, err := json.Marshal(v)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	got, err := v.AppendJSON([]byte("before it "))
	if err != nil || string(got) != "before it "+string(want) {
		t.Errorf("%s: appended %s, %v, want %s", what, got, err, want)
	}
}

// stringWithEscapes contains every kind of character that JSON escapes.
const stringWithEscapes = "a<b> & \"c\"\\\n\u2028é\xff"

// maxDepth limits how deeply nested structs are filled.
const maxDepth = 4

// fill recursively sets v to a nonempty value. If empty is not nil, it selects the
// nested values to leave unset.
func fill(v reflect.Value, depth int, empty func() bool) {
	if depth > 0 && empty != nil && empty() {
		return
	}
	switch v.Interface().(type) {
	case time.Time:
		v.Set(reflect.ValueOf(time.Date(2026, 11, 26, 8, 0, 0, 120_000_000, time.UTC)))
		return
	case json.RawMessage:
		v.Set(reflect.ValueOf(json.RawMessage(`{"raw":[1,"x"]}`)))
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(stringWithEscapes)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(-12_345_678)
	case reflect.Float64:
		v.SetFloat(0.25)
	case reflect.Interface:
		v.Set(reflect.ValueOf([]any{stringWithEscapes, 7.5, true, nil, map[string]any{"$k": "v", "a": int64(1)}}))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), depth+1, empty)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fill(v.Index(0), depth+1, empty)
		fill(v.Index(1), depth+1, empty)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for _, key := range []string{"b", stringWithEscapes, "a"} {
			e := reflect.New(v.Type().Elem()).Elem()
			fill(e, depth+1, empty)
			v.SetMapIndex(reflect.ValueOf(key).Convert(v.Type().Key()), e)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() && depth < maxDepth {
				fill(v.Field(i), depth+1, empty)
			}
		}
	}
}
