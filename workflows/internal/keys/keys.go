// Package keys inspects definition structs by their YAML keys.
package keys

import (
	"reflect"
	"slices"
	"strings"
	"sync"
)

// Key is a YAML key and its struct field. Index is relative to the outer struct,
// even for a field of an inlined struct.
type Key struct {
	Name  string
	Index []int
}

var keysByType sync.Map // reflect.Type → []Key

// Of returns the keys of a struct type in field order.
func Of(t reflect.Type) []Key {
	if all, ok := keysByType.Load(t); ok {
		return all.([]Key)
	}
	var all []Key
	for f := range t.Fields() {
		name, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		switch {
		case option == "inline":
			for _, k := range Of(f.Type) {
				all = append(all, Key{k.Name, slices.Concat(f.Index, k.Index)})
			}
		case name != "" && name != "-" && option != "whole":
			all = append(all, Key{name, f.Index})
		}
	}
	keysByType.Store(t, all)
	return all
}

// Given returns the keys that have a nonzero value in a struct or a pointer to one.
// If names are given, only those keys are considered.
func Given(v any, names ...string) (found []string) {
	s := reflect.Indirect(reflect.ValueOf(v))
	for _, k := range Of(s.Type()) {
		if (len(names) == 0 || slices.Contains(names, k.Name)) && !s.FieldByIndex(k.Index).IsZero() {
			found = append(found, k.Name)
		}
	}
	return found
}

// Sorted returns the sorted keys of a map with string keys.
func Sorted(m reflect.Value) []reflect.Value {
	all := m.MapKeys()
	slices.SortFunc(all, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
	return all
}
