// Package wire is a fast JSON encoder for frequently written values: records, states,
// tasks and events. It appends to a byte slice, and its output is byte for byte the
// same as json.Marshal.
//
// Append encodes structs according to their tags. Types with a custom encoding use Object.
package wire

import (
	"encoding/json"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"
)

// Object appends one JSON object.
type Object struct {
	buf []byte
	err error
}

// Open starts an object at the end of b.
func Open(b []byte) Object { return Object{buf: append(b, '{')} }

// Close ends the object and returns the buffer and the first error, if any.
func (o *Object) Close() ([]byte, error) { return append(o.buf, '}'), o.err }

// appendName appends a field name without escaping it, after a comma if needed.
func (o *Object) appendName(name string) {
	if o.buf[len(o.buf)-1] != '{' {
		o.buf = append(o.buf, ',')
	}
	o.buf = append(o.buf, '"')
	o.buf = append(o.buf, name...)
	o.buf = append(o.buf, '"', ':')
}

// Text appends a string field.
func (o *Object) Text(name, v string) {
	o.appendName(name)
	o.buf = AppendText(o.buf, v)
}

// TextIf appends a string field unless it is empty.
func (o *Object) TextIf(name, v string) {
	if v != "" {
		o.Text(name, v)
	}
}

// MemberIf is like TextIf, but escapes name, which need not be a constant.
func (o *Object) MemberIf(name, v string) {
	if v != "" {
		o.appendEscapedName(name)
		o.buf = AppendText(o.buf, v)
	}
}

// Int appends an integer field.
func (o *Object) Int(name string, v int64) {
	o.appendName(name)
	o.buf = strconv.AppendInt(o.buf, v, 10)
}

// IntIf appends an integer field unless it is zero.
func (o *Object) IntIf(name string, v int64) {
	if v != 0 {
		o.Int(name, v)
	}
}

// TrueIf appends a boolean field unless it is false.
func (o *Object) TrueIf(name string, v bool) {
	if v {
		o.appendName(name)
		o.buf = append(o.buf, "true"...)
	}
}

// Time appends a time field in the format of encoding/json.
func (o *Object) Time(name string, v time.Time) { o.Any(name, v) }

// TextsIf appends an array of strings unless it is empty.
func (o *Object) TextsIf(name string, list []string) { SliceIf(o, name, list) }

// Any appends a field using encoding/json, for rarely written values. It never omits
// the field; that is up to the caller.
func (o *Object) Any(name string, v any) {
	p, err := json.Marshal(v)
	if err != nil {
		o.fail(err)
		return
	}
	o.Raw(name, p)
}

// Raw appends a field whose value is already encoded.
func (o *Object) Raw(name string, p []byte) {
	o.appendName(name)
	o.buf = append(o.buf, p...)
}

// Appender is a value that appends its own JSON.
type Appender interface {
	AppendJSON(b []byte) ([]byte, error)
}

// Put appends a field whose value encodes itself.
func (o *Object) Put(name string, v Appender) {
	o.appendName(name)
	o.append(v)
}

func (o *Object) append(v Appender) {
	b, err := v.AppendJSON(o.buf)
	if err != nil {
		o.fail(err)
		return
	}
	o.buf = b
}

// ListIf appends an array of Appenders unless it is empty.
func ListIf[T Appender](o *Object, name string, list []T) {
	if len(list) == 0 {
		return
	}
	o.appendName(name)
	for i, v := range list {
		o.buf = append(o.buf, "[,"[min(i, 1)])
		o.append(v)
	}
	o.buf = append(o.buf, ']')
}

// ItemsIf is like ListIf for types whose AppendJSON has a pointer receiver.
func ItemsIf[T any, P interface {
	*T
	Appender
}](o *Object, name string, list []T) {
	items := make([]P, len(list))
	for i := range list {
		items[i] = &list[i]
	}
	ListIf(o, name, items)
}

func (o *Object) fail(err error) {
	if o.err == nil {
		o.err = err
	}
}

// AppendText appends a string as encoding/json writes it.
func AppendText(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c >= utf8.RuneSelf || needsEscape[c] {
			q, _ := json.Marshal(s) // encoding a string cannot fail
			return append(b, q...)
		}
	}
	b = append(b, '"')
	b = append(b, s...)
	return append(b, '"')
}

// needsEscape marks the ASCII characters that encoding/json escapes.
var needsEscape = func() (t [utf8.RuneSelf]bool) {
	for c := range t {
		t[c] = c < ' ' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&'
	}
	return t
}()

// AnyIf appends a field using encoding/json unless v is nil.
func AnyIf[T any](o *Object, name string, v *T) {
	if v != nil {
		o.Any(name, v)
	}
}

// MapIf appends a map using encoding/json unless it is empty.
func MapIf[V any](o *Object, name string, m map[string]V) {
	if len(m) > 0 {
		o.Any(name, m)
	}
}

// SliceIf appends a slice using encoding/json unless it is empty.
func SliceIf[S ~[]T, T any](o *Object, name string, list S) {
	if len(list) > 0 {
		o.Any(name, list)
	}
}

// PutIf is like Put, but omits a nil value.
func PutIf[T any, P interface {
	*T
	Appender
}](o *Object, name string, v P) {
	if v != nil {
		o.Put(name, v)
	}
}

// CountsIf appends a map of integers unless it is empty.
func (o *Object) CountsIf(name string, m map[string]int) {
	if len(m) > 0 {
		o.appendName(name)
		o.buf = appendCounts(o.buf, m)
	}
}

func appendCounts(b []byte, m map[string]int) []byte {
	if m == nil {
		return append(b, "null"...)
	}
	o := Open(b)
	for _, k := range Keys(m) {
		o.appendEscapedName(k)
		o.buf = strconv.AppendInt(o.buf, int64(m[k]), 10)
	}
	return append(o.buf, '}')
}

// Keys returns the keys of m, sorted as encoding/json writes them.
func Keys[V any](m map[string]V) []string {
	if len(m) == 0 {
		return nil
	}
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// appendEscapedName is like appendName, but escapes name, which need not be a constant.
func (o *Object) appendEscapedName(name string) {
	if o.buf[len(o.buf)-1] != '{' {
		o.buf = append(o.buf, ',')
	}
	o.buf = append(AppendText(o.buf, name), ':')
}
