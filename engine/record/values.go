package record

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/wire"
	"github.com/penstock-cd/penstock/workflows"
)

// Values is a tree of expression values by name. Its JSON encoding preserves their
// types, so that a replayed rule sees the same values. A double always has a decimal
// point or an exponent. Values that JSON cannot represent are written as {"$time":
// "…"}, {"$duration": "…"} or {"$double": "…"} (NaN or infinity). A name that starts
// with $ is escaped with another $, so that user data is never mistaken for one of
// these.
type Values map[string]any

// MarshalJSON encodes the values with sorted keys.
func (v Values) MarshalJSON() ([]byte, error) { return v.AppendJSON(nil) }

// AppendJSON appends the result of MarshalJSON to b.
func (v Values) AppendJSON(b []byte) ([]byte, error) {
	if v == nil {
		return append(b, "null"...), nil
	}
	return appendMap(b, v)
}

func appendValue(b []byte, v any) ([]byte, error) {
	switch x := v.(type) {
	case float64:
		return appendDouble(b, x), nil
	case int64:
		return strconv.AppendInt(b, x, 10), nil
	case string:
		return wire.AppendText(b, x), nil
	case time.Time:
		return fmt.Appendf(b, `{"$time":%q}`, x.UTC().Format(time.RFC3339Nano)), nil
	case time.Duration:
		return fmt.Appendf(b, `{"$duration":%q}`, x.String()), nil
	case Values:
		return appendMap(b, x)
	case map[string]any:
		return appendMap(b, x)
	case []any:
		var err error
		b = append(b, '[')
		for i, e := range x {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = appendValue(b, e); err != nil {
				return b, err
			}
		}
		return append(b, ']'), nil
	}
	p, err := json.Marshal(v)
	return append(b, p...), err
}

// appendDouble appends a double in a form that decodes as a double.
func appendDouble(b []byte, x float64) []byte {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return fmt.Appendf(b, `{"$double":"%v"}`, x)
	}
	from := len(b)
	b = strconv.AppendFloat(b, x, 'g', -1, 64)
	if !bytes.ContainsAny(b[from:], ".e") {
		b = append(b, ".0"...)
	}
	return b
}

func appendMap(b []byte, m map[string]any) ([]byte, error) {
	var err error
	b = append(b, '{')
	for i, k := range wire.Keys(m) {
		if i > 0 {
			b = append(b, ',')
		}
		name := k
		if strings.HasPrefix(k, "$") {
			name = "$" + k
		}
		b = append(wire.AppendText(b, name), ':')
		if b, err = appendValue(b, m[k]); err != nil {
			return b, err
		}
	}
	return append(b, '}'), nil
}

// UnmarshalJSON decodes the output of MarshalJSON.
func (v *Values) UnmarshalJSON(p []byte) error {
	dec := json.NewDecoder(bytes.NewReader(p))
	dec.UseNumber()
	var raw map[string]any
	if err := dec.Decode(&raw); err != nil {
		return err
	}
	if raw == nil {
		*v = nil
		return nil
	}
	*v = decodeMap(raw)
	return nil
}

func decodeValue(v any) any {
	switch x := v.(type) {
	case json.Number:
		if i, err := strconv.ParseInt(x.String(), 10, 64); err == nil {
			return i
		}
		f, _ := x.Float64()
		return f
	case []any:
		for i, e := range x {
			x[i] = decodeValue(e)
		}
	case map[string]any:
		if len(x) == 1 {
			if special, ok := decodeTaggedValue(x); ok {
				return special
			}
		}
		return decodeMap(x)
	}
	return v
}

// decodeTaggedValue decodes a $time, $duration or $double object.
func decodeTaggedValue(x map[string]any) (any, bool) {
	for name, v := range x {
		s, _ := v.(string)
		switch name {
		case "$time":
			t, err := time.Parse(time.RFC3339Nano, s)
			return t, err == nil
		case "$duration":
			d, err := time.ParseDuration(s)
			return d, err == nil
		case "$double":
			f, err := strconv.ParseFloat(s, 64)
			return f, err == nil
		}
	}
	return nil, false
}

func decodeMap(x map[string]any) map[string]any {
	out := make(map[string]any, len(x))
	for k, e := range x {
		if strings.HasPrefix(k, "$$") {
			k = k[1:]
		}
		out[k] = decodeValue(e)
	}
	return out
}

// Plain reports whether v can be represented in standard JSON, which requires that
// it contains no NaN or infinity. Values that are sent to other systems must be
// plain.
func Plain(v any) bool {
	switch x := v.(type) {
	case float64:
		return !math.IsNaN(x) && !math.IsInf(x, 0)
	case []any:
		return !slices.ContainsFunc(x, func(e any) bool { return !Plain(e) })
	case map[string]any:
		for _, e := range x {
			if !Plain(e) {
				return false
			}
		}
	}
	return true
}

// Clone returns a deep copy.
func (v Values) Clone() Values {
	if v == nil {
		return nil
	}
	return cloneValue(map[string]any(v)).(map[string]any)
}

func cloneValue(v any) any {
	switch x := v.(type) {
	case map[string]any:
		out := make(map[string]any, len(x))
		for k, e := range x {
			out[k] = cloneValue(e)
		}
		return out
	case []any:
		out := make([]any, len(x))
		for i, e := range x {
			out[i] = cloneValue(e)
		}
		return out
	}
	return v
}

// Cut returns exactly the part of a scope that an expression with the given
// references reads. A reference to a missing field keeps its existing prefix, so
// that presence tests give the same result. The result shares values with the scope
// and modifies none of them.
func Cut(lookup func(name string) (any, bool), refs [][]string) Values {
	out := Values{}
	for i, ref := range refs {
		if isRefCovered(refs, i) {
			continue
		}
		if v, ok := lookup(ref[0]); ok {
			copyRefValue(out, ref, v)
		}
	}
	return out
}

// isRefCovered reports whether reference i is redundant, because another reference
// is a prefix of it or an earlier duplicate. No remaining reference is a prefix of
// another, so copyRefValue never writes into a value that it has copied.
func isRefCovered(refs [][]string, i int) bool {
	for j, other := range refs {
		if j != i && len(other) <= len(refs[i]) && (len(other) < len(refs[i]) || j < i) && slices.Equal(other, refs[i][:len(other)]) {
			return true
		}
	}
	return false
}

// copyRefValue copies the value at the path ref from v into dst.
func copyRefValue(dst map[string]any, ref []string, v any) {
	src, isMap := v.(map[string]any)
	if len(ref) == 1 || !isMap {
		dst[ref[0]] = v
		return
	}
	sub, ok := dst[ref[0]].(map[string]any)
	if !ok {
		sub = map[string]any{}
		dst[ref[0]] = sub
	}
	if next, there := src[ref[1]]; there {
		copyRefValue(sub, ref[1:], next)
	}
}

// Text formats a value for display.
func Text(v any) string {
	switch x := v.(type) {
	case nil:
		return "null"
	case string:
		return x
	case time.Time:
		return x.Format(time.RFC3339)
	case float64, int64, bool:
		return fmt.Sprint(x)
	}
	p, err := json.Marshal(workflows.Normal(v))
	if err != nil {
		return fmt.Sprint(v)
	}
	return string(p)
}
