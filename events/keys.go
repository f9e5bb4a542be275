package events

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
)

// jsonKey is a key of an object in a JSON text.
type jsonKey struct {
	text []byte
	at   int // where it ends
}

// KeysOnce refuses JSON in which an object has a key twice: one of the two
// values would be lost without a word. The JSON has been read before.
func KeysOnce(p []byte) error {
	p, err := Text(p)
	if err != nil {
		return err
	}
	keys := make([]jsonKey, 0, 16) // of the objects around this place, one object behind the other
	open := make([]int, 0, 16)     // for each object where its keys begin, and -1 for a list
	next := false                  // a string here is a key
	for i := 0; i < len(p); i++ {
		switch p[i] {
		case '{':
			open, next = append(open, len(keys)), true
		case '[':
			open, next = append(open, -1), false
		case ',':
			next = len(open) > 0 && open[len(open)-1] >= 0
		case '"':
			end := stringEnd(p, i)
			if next {
				keys, next = append(keys, jsonKey{unescaped(p[i:end]), end}), false
			}
			i = end - 1
		case ']', '}':
			if len(open) == 0 {
				return nil // no JSON, which whoever has read it told
			}
			first := open[len(open)-1]
			open = open[:len(open)-1]
			if first < 0 {
				continue
			}
			if key := repeated(keys[first:]); key != nil {
				return fmt.Errorf("line %d: duplicate key %q; remove one", 1+bytes.Count(p[:key.at], []byte("\n")), key.text)
			}
			keys = keys[:first]
		}
	}
	return nil
}

// stringEnd gives the place behind the JSON string that begins at from.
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

// unescaped gives the text of a JSON string.
func unescaped(p []byte) []byte {
	if bytes.IndexByte(p, '\\') < 0 && len(p) > 1 {
		return p[1 : len(p)-1]
	}
	var s string
	_ = json.Unmarshal(p, &s) // the JSON has been read before
	return []byte(s)
}

// repeated gives a key that has the text of one before it.
func repeated(keys []jsonKey) *jsonKey {
	slices.SortStableFunc(keys, func(a, b jsonKey) int { return bytes.Compare(a.text, b.text) })
	for i := 1; i < len(keys); i++ {
		if bytes.Equal(keys[i-1].text, keys[i].text) {
			return &keys[i]
		}
	}
	return nil
}
