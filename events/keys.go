package events

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
)

// jsonKey is an object key in a JSON document.
type jsonKey struct {
	text      []byte
	endOffset int // offset just after the key
}

// KeysOnce returns an error if an object in p has a duplicate key, which would
// silently lose a value. p must be valid JSON.
func KeysOnce(p []byte) error {
	p, err := Text(p)
	if err != nil {
		return err
	}
	keys := make([]jsonKey, 0, 16) // keys of all enclosing objects, outermost first
	open := make([]int, 0, 16)     // for each open object, the index of its first key; -1 for an array
	expectKey := false             // whether the next string is a key
	for i := 0; i < len(p); i++ {
		switch p[i] {
		case '{':
			open, expectKey = append(open, len(keys)), true
		case '[':
			open, expectKey = append(open, -1), false
		case ',':
			expectKey = len(open) > 0 && open[len(open)-1] >= 0
		case '"':
			end := stringEnd(p, i)
			if expectKey {
				keys, expectKey = append(keys, jsonKey{unquoteJSON(p[i:end]), end}), false
			}
			i = end - 1
		case ']', '}':
			if len(open) == 0 {
				return nil // invalid JSON, which the caller's decoder has already reported
			}
			first := open[len(open)-1]
			open = open[:len(open)-1]
			if first < 0 {
				continue
			}
			if key := findDuplicateKey(keys[first:]); key != nil {
				return fmt.Errorf("line %d: duplicate key %q; remove one", 1+bytes.Count(p[:key.endOffset], []byte("\n")), key.text)
			}
			keys = keys[:first]
		}
	}
	return nil
}

// stringEnd returns the offset just after the JSON string that starts at from.
func stringEnd(p []byte, from int) int {
	for i := from + 1; i < len(p); i++ {
		switch p[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(p)
}

// unquoteJSON returns the decoded content of a JSON string.
func unquoteJSON(p []byte) []byte {
	if bytes.IndexByte(p, '\\') < 0 && len(p) > 1 {
		return p[1 : len(p)-1]
	}
	var s string
	_ = json.Unmarshal(p, &s) // already validated
	return []byte(s)
}

// findDuplicateKey returns a key that repeats an earlier one, or nil.
func findDuplicateKey(keys []jsonKey) *jsonKey {
	slices.SortStableFunc(keys, func(a, b jsonKey) int { return bytes.Compare(a.text, b.text) })
	for i := 1; i < len(keys); i++ {
		if bytes.Equal(keys[i-1].text, keys[i].text) {
			return &keys[i]
		}
	}
	return nil
}
