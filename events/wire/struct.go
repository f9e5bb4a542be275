package wire

import (
	"encoding"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"
	"unsafe"
)

// Append appends the JSON encoding of a struct, byte for byte the same as json.Marshal.
//
// A type's tags are parsed once. After that, each field is read at its offset, which
// takes a third of the time of encoding/json. Uncommon types fall back to that
// package: most maps, and floating-point numbers. A json.RawMessage tagged
// `wire:"compact"` is assumed to be compact JSON and is copied without validation.
func Append[T any](b []byte, v *T) ([]byte, error) {
	typ := reflect.TypeFor[T]()
	write, known := writers.Load(typ)
	if !known {
		write, _ = writers.LoadOrStore(typ, *writerOf(typ, map[reflect.Type]*writer{}))
	}
	return write.(writer)(b, unsafe.Pointer(v))
}

var writers sync.Map // reflect.Type → writer

// writer appends the JSON encoding of the value at p.
type writer func(b []byte, p unsafe.Pointer) ([]byte, error)

// writerOf builds the writer for a type. made holds the writers under construction, to
// support recursive types.
func writerOf(typ reflect.Type, made map[reflect.Type]*writer) *writer {
	if w := made[typ]; w != nil {
		return w
	}
	w := new(writer)
	made[typ] = w
	*w = func(b []byte, p unsafe.Pointer) ([]byte, error) {
		q, err := json.Marshal(reflect.NewAt(typ, p).Interface())
		return append(b, q...), err
	}
	address := reflect.PointerTo(typ)
	switch {
	case typ == reflect.TypeFor[time.Time]():
		*w = func(b []byte, p unsafe.Pointer) ([]byte, error) {
			b, err := (*time.Time)(p).AppendText(append(b, '"'))
			return append(b, '"'), err
		}
	case typ == reflect.TypeFor[map[string]any]():
		*w = func(b []byte, p unsafe.Pointer) ([]byte, error) { return appendAny(b, *(*map[string]any)(p), maxDepth) }
	case typ == reflect.TypeFor[map[string]int]():
		*w = infallibleWriter(appendCounts)
	case typ.Kind() == reflect.Pointer:
		of := writerOf(typ.Elem(), made)
		*w = func(b []byte, p unsafe.Pointer) ([]byte, error) {
			if p = *(*unsafe.Pointer)(p); p == nil {
				return append(b, "null"...), nil
			}
			return (*of)(b, p)
		}
	case address.Implements(reflect.TypeFor[json.Marshaler]()) && address.Implements(reflect.TypeFor[Appender]()):
		*w = func(b []byte, p unsafe.Pointer) ([]byte, error) {
			return reflect.NewAt(typ, p).Interface().(Appender).AppendJSON(b)
		}
	case address.Implements(reflect.TypeFor[json.Marshaler]()), address.Implements(reflect.TypeFor[encoding.TextMarshaler]()), typ == reflect.TypeFor[json.Number]():
	case typ.Kind() == reflect.String:
		*w = infallibleWriter(AppendText)
	case typ.Kind() == reflect.Bool:
		*w = infallibleWriter(strconv.AppendBool)
	case typ.Kind() == reflect.Int:
		*w = infallibleWriter(appendInt[int])
	case typ.Kind() == reflect.Int64:
		*w = infallibleWriter(appendInt[int64])
	case typ.Kind() == reflect.Slice && typ.Elem().Kind() != reflect.Uint8:
		*w = listWriter(typ.Elem(), made)
	case typ.Kind() == reflect.Struct:
		if fields := fieldsOf(typ, made); fields != nil {
			*w = fields.write
		}
	}
	return w
}

// infallibleWriter adapts an append function that cannot fail.
func infallibleWriter[T any](put func([]byte, T) []byte) writer {
	return func(b []byte, p unsafe.Pointer) ([]byte, error) { return put(b, *(*T)(p)), nil }
}

// maxDepth is the map nesting depth at which to fall back to encoding/json, which detects cycles.
const maxDepth = 100

// appendAny appends a dynamically typed value, such as a task input or output.
func appendAny(b []byte, v any, depth int) ([]byte, error) {
	var err error
	switch v := v.(type) {
	case string:
		return AppendText(b, v), nil
	case bool:
		return strconv.AppendBool(b, v), nil
	case int64:
		return appendInt(b, v), nil
	case map[string]any:
		if v == nil || depth == 0 {
			break
		}
		o := Open(b)
		for _, k := range Keys(v) {
			o.appendEscapedName(k)
			if o.buf, err = appendAny(o.buf, v[k], depth-1); err != nil {
				return o.buf, err
			}
		}
		return o.Close()
	}
	q, err := json.Marshal(v)
	return append(b, q...), err
}

func appendInt[T int | int64](b []byte, n T) []byte { return strconv.AppendInt(b, int64(n), 10) }

func listWriter(elem reflect.Type, made map[reflect.Type]*writer) writer {
	of := writerOf(elem, made)
	return func(b []byte, p unsafe.Pointer) ([]byte, error) {
		list := *(*[]struct{})(p) // a slice header has the same layout for every element type
		if list == nil {
			return append(b, "null"...), nil
		}
		var err error
		b = append(b, '[')
		for i := range list {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = (*of)(b, unsafe.Add(unsafe.Pointer(unsafe.SliceData(list)), uintptr(i)*elem.Size())); err != nil {
				return b, err
			}
		}
		return append(b, ']'), nil
	}
}

// field is a field of a struct.
type field struct {
	name   string // encoded form: `"id":`
	offset uintptr
	typ    reflect.Type
	omit   reflect.Kind // the field's kind if it is omitted when empty, otherwise reflect.Invalid
	write  *writer
}

type fields []field

// fieldsOf returns the fields of a struct, or nil if its tags use features that this
// package does not support.
func fieldsOf(typ reflect.Type, made map[reflect.Type]*writer) fields {
	all := fields{}
	for f := range typ.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		x := field{name: `"` + name + `":`, offset: f.Offset, typ: f.Type}
		_, dated := reflect.PointerTo(f.Type).MethodByName("IsZero")
		switch kind := f.Type.Kind(); {
		case name == "-" || !f.IsExported() && !f.Anonymous:
			continue
		case name == "" || f.Anonymous:
			return nil
		case options == "omitempty" && kind != reflect.Struct && kind != reflect.Array, options == "omitzero" && kind == reflect.Struct && !dated:
			x.omit = kind
		case options != "":
			return nil
		}
		if x.write = writerOf(f.Type, made); f.Tag.Get("wire") == "compact" {
			x.write = &compactRawWriter
		}
		all = append(all, x)
	}
	return all
}

var compactRawWriter writer = func(b []byte, p unsafe.Pointer) ([]byte, error) {
	if raw := *(*json.RawMessage)(p); raw != nil {
		return append(b, raw...), nil
	}
	return append(b, "null"...), nil
}

func (all fields) write(b []byte, p unsafe.Pointer) ([]byte, error) {
	var err error
	b = append(b, '{')
	for i := range all {
		f, at, empty := &all[i], unsafe.Add(p, all[i].offset), false
		switch f.omit { // inlined for speed, because most fields are empty
		case reflect.Invalid:
		case reflect.String:
			empty = *(*string)(at) == ""
		case reflect.Int64:
			empty = *(*int64)(at) == 0
		case reflect.Int:
			empty = *(*int)(at) == 0
		case reflect.Bool:
			empty = !*(*bool)(at)
		case reflect.Pointer:
			empty = *(*unsafe.Pointer)(at) == nil
		case reflect.Slice:
			empty = len(*(*[]struct{})(at)) == 0
		case reflect.Map:
			empty = *(*unsafe.Pointer)(at) == nil || reflect.NewAt(f.typ, at).Elem().Len() == 0
		default:
			empty = reflect.NewAt(f.typ, at).Elem().IsZero()
		}
		if empty {
			continue
		}
		if b[len(b)-1] != '{' {
			b = append(b, ',')
		}
		if b, err = (*f.write)(append(b, f.name...), at); err != nil {
			return b, err
		}
	}
	return append(b, '}'), nil
}
