package record

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"

	"github.com/penstock-cd/penstock/events"
)

// Outcome is the result of replaying a record.
type Outcome struct {
	Answer    Answer
	Decisions []Decision
	Events    []Emitted
	Tasks     []*events.Task
	State     any
	Previous  any // the state before the record; nil for the first record
}

// comparedParts are the JSON keys of a record that a replay must reproduce, with
// their names in messages.
var comparedParts = []struct{ key, name string }{{"ans", "response"}, {"dec", "decisions"}, {"ev", "events"}, {"tasks", "tasks"}, {"state", "state"}}

// Differences describes how a stored record with version v differs from its replay.
// It ignores the positions of expressions, because files can be renamed.
func Differences(stored []byte, v int64, replayed Outcome) (problems []string) {
	problems, _ = Compare(stored, v, replayed)
	return problems
}

// Compare is like Differences, but also reports whether the records differ only in
// the wording of messages that Penstock generates. Another release may reword those
// messages without changing the core version.
func Compare(stored []byte, v int64, again Outcome) (problems []string, onlyWording bool) {
	var parts map[string]json.RawMessage
	if err := json.Unmarshal(stored, &parts); err != nil {
		return []string{fmt.Sprintf("record %d: %v", v, err)}, false
	}
	replayed, err := again.encode(parts)
	if err != nil {
		return []string{fmt.Sprintf("record %d: cannot encode the result of the replay: %v", v, err)}, false
	}
	if problems = differences(parts, replayed, v); len(problems) == 0 {
		return nil, false
	}
	previous, err := json.Marshal(again.Previous)
	if err != nil {
		return problems, false
	}
	a, b := decodeParts(parts), decodeParts(replayed)
	(&rewording{given: [][]byte{parts["in"], previous}}).restore(a, b)
	return problems, len(differences(encodeParts(a), encodeParts(b), v)) == 0
}

// encode returns the parts of the outcome as JSON. Like a record, it omits empty lists.
func (o Outcome) encode(stored map[string]json.RawMessage) (map[string]json.RawMessage, error) {
	values := map[string]any{"ans": o.Answer, "dec": o.Decisions, "ev": o.Events, "tasks": o.Tasks, "state": o.State}
	empty := map[string]bool{"dec": len(o.Decisions) == 0, "ev": len(o.Events) == 0, "tasks": len(o.Tasks) == 0}
	parts := map[string]json.RawMessage{}
	for key, value := range values {
		if empty[key] && stored[key] == nil {
			continue
		}
		p, err := json.Marshal(value)
		if err != nil {
			return nil, err
		}
		parts[key] = p
	}
	return parts, nil
}

// decodeParts decodes the compared parts of a record, keeping all digits of numbers.
func decodeParts(parts map[string]json.RawMessage) map[string]any {
	values := map[string]any{}
	for _, part := range comparedParts {
		d := json.NewDecoder(bytes.NewReader(parts[part.key]))
		d.UseNumber()
		var value any
		if d.Decode(&value) == nil { // decoding fails only if the part is missing
			values[part.key] = value
		}
	}
	return values
}

func encodeParts(values map[string]any) map[string]json.RawMessage {
	parts := map[string]json.RawMessage{}
	for key, value := range values {
		parts[key], _ = json.Marshal(value) // decoded JSON always encodes
	}
	return parts
}

func differences(stored, replayed map[string]json.RawMessage, v int64) (problems []string) {
	for _, part := range comparedParts {
		a, b := stored[part.key], replayed[part.key]
		if !bytes.Equal(a, b) && !bytes.Equal(sourcePosition.ReplaceAll(a, nil), sourcePosition.ReplaceAll(b, nil)) {
			problems = append(problems, fmt.Sprintf("record %d: the replay differs in its %s: stored %s, replayed %s", v, part.name, diffExcerpt(a, b), diffExcerpt(b, a)))
		}
	}
	return problems
}

// sourcePosition matches "file:line:column: " before an error, as workflows.Pos
// formats it, " (file:line)" after a name, and the position of a failed rule.
var sourcePosition = regexp.MustCompile(`[^":\\]*:[0-9]+:[0-9]+: | \([^"()\\]*:[0-9]+\)|"at":"[^"]*:[0-9]+:[0-9]+"`)

// diffExcerpt returns the part of a around its first difference from b.
func diffExcerpt(a, b []byte) string {
	i := 0
	for i < len(a) && i < len(b) && a[i] == b[i] {
		i++
	}
	from, to := max(0, i-40), min(len(a), i+60)
	return fmt.Sprintf("…%s…", a[from:to])
}
