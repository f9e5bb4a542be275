package record

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// sentenceKeys are the JSON keys whose strings Penstock composes for display. A
// value may be a string, or a list or map of strings.
var sentenceKeys = keySet("reason reasons why warnings missing text message error verdict lapsed authorsOf back unsaid kept off skipped")

// dataKeys are the JSON keys whose contents come from users and workers. Penstock
// writes no messages under them, but an expression may have copied a generated
// message there.
var dataKeys = keySet("inputs outputs values with facts labels bound attested reads target config event raw inherited value")

func keySet(keys string) map[string]bool {
	set := map[string]bool{}
	for key := range strings.FieldsSeq(keys) {
		set[key] = true
	}
	return set
}

// rewording restores the stored wording in the result of a replay, so that only
// real differences remain.
type rewording struct {
	given  [][]byte          // the record's input and the previous state, as JSON
	stored map[string]string // stored sentences by their replayed wording
}

// restore changes the replayed parts of a record, in place, to use the wording of
// the stored parts. Both are decoded JSON, keyed as in Record.
func (w *rewording) restore(stored, replayed map[string]any) {
	w.stored = map[string]string{}
	for part := range replayed {
		replayed[part] = w.restoreSentences(part, stored[part], replayed[part], false)
	}
	var pairs []string // replace the longest sentences first, because one may contain another
	for _, text := range slices.SortedFunc(maps.Keys(w.stored), func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(a, b)) }) {
		pairs = append(pairs, text, w.stored[text])
	}
	restoreCopies(stored, replayed, strings.NewReplacer(pairs...))
}

// restoreSentences returns the replayed value at path with its sentences replaced by
// the stored ones.
func (w *rewording) restoreSentences(path string, stored, replayed any, isSentence bool) any {
	switch r := replayed.(type) {
	case string:
		if s, ok := stored.(string); ok && isSentence && s != r && s != "" && r != "" && !w.isCopied(r) {
			w.stored[r] = s
			return s
		}
	case []any:
		s, _ := stored.([]any)
		for i := range min(len(s), len(r)) {
			r[i] = w.restoreSentences(path, s[i], r[i], isSentence)
		}
	case map[string]any:
		s, _ := stored.(map[string]any)
		for key, value := range r {
			old, wasStored := s[key]
			switch at := path + "." + key; {
			case !wasStored:
			case at == "ev.data.why": // a copy of the wait reasons, for display
				r[key] = old
			case key == "with" && r["kind"] == "notify":
				w.restoreNotification(old, value)
			case !dataKeys[key] && at != "dec.in" && at != "ev.data.data":
				r[key] = w.restoreSentences(at, old, value, sentenceKeys[key] || isSentence && !strings.HasSuffix(path, ".error"))
			}
		}
	}
	return replayed
}

// restoreNotification restores the text in the inputs of a notify task.
func (w *rewording) restoreNotification(stored, replayed any) {
	s, _ := stored.(map[string]any)
	if r, ok := replayed.(map[string]any); ok && r["text"] != nil {
		r["text"] = w.restoreSentences("", s["text"], r["text"], true)
	}
}

// isCopied reports whether the core copied text, such as a user's reason for
// canceling, instead of composing it. Copied text must match exactly.
func (w *rewording) isCopied(text string) bool {
	quoted, err := json.Marshal(text)
	return err != nil || slices.ContainsFunc(w.given, func(p []byte) bool { return bytes.Contains(p, quoted) })
}

// restoreCopies returns the replayed value with the stored wording in the strings
// that quote a reworded sentence, such as a task input made from error.message.
func restoreCopies(stored, replayed any, reword *strings.Replacer) any {
	switch r := replayed.(type) {
	case string:
		if s, ok := stored.(string); ok && s != r && reword.Replace(r) == s {
			return s
		}
	case []any:
		s, _ := stored.([]any)
		for i := range min(len(s), len(r)) {
			r[i] = restoreCopies(s[i], r[i], reword)
		}
	case map[string]any:
		s, _ := stored.(map[string]any)
		for key, value := range r {
			r[key] = restoreCopies(s[key], value, reword)
		}
	}
	return replayed
}
