package forgeapi

import "strings"

// Payload is a JSON object from a Git provider, for callers that need only a few
// fields. Values are addressed by a path such as "pull_request.head.sha". A value that
// is missing or has the wrong type is returned as the zero value.
type Payload map[string]any

// At returns the value at path, of any type.
func (p Payload) At(path string) any {
	var v any = map[string]any(p)
	for name := range strings.SplitSeq(path, ".") {
		in, _ := v.(map[string]any)
		v = in[name]
	}
	return v
}

// Text returns the string at path.
func (p Payload) Text(path string) string {
	v, _ := p.At(path).(string)
	return v
}

// Int returns the integer at path.
func (p Payload) Int(path string) int64 {
	v, _ := p.At(path).(float64)
	return int64(v)
}

// Is returns the boolean at path.
func (p Payload) Is(path string) bool {
	v, _ := p.At(path).(bool)
	return v
}

// In returns the object at path.
func (p Payload) In(path string) Payload {
	v, _ := p.At(path).(map[string]any)
	return v
}

// List returns the objects in the array at path.
func (p Payload) List(path string) (all []Payload) {
	list, _ := p.At(path).([]any)
	for _, v := range list {
		one, _ := v.(map[string]any)
		all = append(all, one)
	}
	return all
}
