package kind

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"
)

// jsonValueNames maps the value descriptions of encoding/json to user-facing ones.
var jsonValueNames = map[string]string{"string": "a string", "number": "a number", "bool": "a boolean", "array": "a list", "object": "a mapping"}

// DescribeTypeError rewrites a type mismatch from decoding JSON into dst as an error
// that names the setting, the expected type and the actual value, without Go type
// names. Other errors are returned unchanged.
func DescribeTypeError(err error, dst any) error {
	mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err)
	if !ok {
		return err
	}
	name, fieldType := findSetting(reflect.TypeOf(dst), mismatch.Field)
	expected := describeType(mismatch.Type)
	if fieldType != mismatch.Type && elementType(fieldType) == mismatch.Type && fieldType.Kind() != reflect.Pointer {
		expected += " for each entry"
	}
	got := cmp.Or(jsonValueNames[mismatch.Value], strings.TrimPrefix(mismatch.Value, "number "))
	return fmt.Errorf("%s: expected %s, got %s", name, expected, got)
}

// findSetting follows the field path of a json.UnmarshalTypeError through t. It returns
// the path without the names of embedded structs, and the type of the last field.
func findSetting(t reflect.Type, path string) (string, reflect.Type) {
	var names []string
	for name := range strings.SplitSeq(path, ".") {
		field, ok := findField(elementType(t), name)
		if ok {
			t = field.Type
		}
		if !field.Anonymous {
			names = append(names, name)
		}
	}
	return strings.Join(names, "."), t
}

// findField returns the field of a struct type that has a JSON name.
func findField(t reflect.Type, name string) (reflect.StructField, bool) {
	if t.Kind() == reflect.Struct {
		for field := range t.Fields() {
			if tag, _, _ := strings.Cut(field.Tag.Get("json"), ","); cmp.Or(tag, field.Name) == name {
				return field, true
			}
		}
	}
	return reflect.StructField{}, false
}

// elementType strips pointers, slices and maps from t.
func elementType(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice || t.Kind() == reflect.Map {
		t = t.Elem()
	}
	return t
}

// describeType returns the user-facing name of the values that decode into t.
func describeType(t reflect.Type) string {
	switch zero := reflect.Zero(t); {
	case t == reflect.TypeFor[time.Duration]():
		return `a duration like "10s"`
	case t.Kind() == reflect.Pointer:
		return describeType(t.Elem())
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.Slice:
		return "a list"
	case zero.CanInt() || zero.CanUint():
		return "a whole number"
	case zero.CanFloat():
		return "a number"
	}
	return "a mapping"
}
