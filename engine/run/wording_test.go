package run_test

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
)

// userDataKeys are the JSON keys whose contents come from definitions, users or
// workers, or are compared exactly.
var userDataKeys = []string{"in", "src", "with", "inputs", "outputs", "bound"}

// findSentences returns the strings in a decoded record that look like sentences.
func findSentences(v any) (sentences []string) {
	switch v := v.(type) {
	case string:
		if strings.Count(v, " ") >= 2 {
			return []string{v}
		}
	case []any:
		for _, element := range v {
			sentences = append(sentences, findSentences(element)...)
		}
	case map[string]any:
		for key, value := range v {
			if !slices.Contains(userDataKeys, key) {
				sentences = append(sentences, findSentences(value)...)
			}
		}
	}
	return sentences
}

// rewordSentences changes every sentence in a record that does not occur in given,
// along with its copies.
func rewordSentences(t testingT, stored []byte, given ...[]byte) []byte {
	var decoded any
	if err := json.Unmarshal(stored, &decoded); err != nil {
		t.Fatal(err)
	}
	sentences := findSentences(decoded)
	slices.SortFunc(sentences, func(a, b string) int { return len(b) - len(a) }) // replace longer sentences first, because they may contain shorter ones
	var pairs []string
	for _, text := range sentences {
		quoted := mustMarshal(t, text)
		escaped := quoted[1 : len(quoted)-1]
		if !slices.ContainsFunc(given, func(p []byte) bool { return bytes.Contains(p, escaped) || bytes.Contains(p, []byte(text)) }) {
			pairs = append(pairs, string(escaped), string(escaped)+" (reworded)")
		}
	}
	return []byte(strings.NewReplacer(pairs...).Replace(string(stored)))
}

// checkRewordedReplay checks that each record would still verify if an earlier
// release had worded its sentences differently. definitions is the text that users
// wrote, which no release rewords.
func checkRewordedReplay(w *runFixture, definitions []byte) {
	w.t.Helper()
	var prev *run.State
	var prevJSON []byte
	for _, stored := range w.records {
		r, err := record.Decode(stored)
		if err != nil {
			w.t.Fatal(err)
		}
		s, err := run.Load(r.State)
		if err != nil {
			w.t.Fatal(err)
		}
		if reworded := rewordSentences(w.t, stored, definitions, prevJSON, mustMarshal(w.t, r.In)); !bytes.Equal(reworded, stored) {
			if differ, onlyWording, err := run.Replay(prev, s, r, reworded, w.lookupDefinitions); err != nil || !onlyWording {
				w.t.Errorf("record %d does not verify after rewording: %v %q", r.V, err, differ)
			}
		}
		prev, prevJSON = s, r.State
	}
}

func mustMarshal(t testingT, v any) []byte {
	t.Helper()
	p, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestReplay_ToleratesRewordedSentences(t *testing.T) {
	forEachTranscript(t, func(t *testing.T, ar *txtar.Archive) {
		p := newScriptPlayer(t, ar)
		p.play()
		var definitions []byte
		for _, f := range ar.Files {
			if filepath.Ext(f.Name) == ".yaml" {
				definitions = append(definitions, f.Data...)
			}
		}
		checkRewordedReplay(p.runFixture, definitions)
	})
}

// Older records have no KeptFor, and name the task only in the reason.
func TestUndo_ReleasesLockKeptByOlderRecord(t *testing.T) {
	const workflow = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: schema
  states:
    schema:
      task: migrate
      with: {plan: up}
      environment: staging
      timeout: 5m
      undo: {task: migrate, with: {plan: down}}
      next: released
      onFail: back
    back: {compensate: [schema], next: stopped, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
`
	for task, wantKept := range map[string]bool{"schema": false, "schema2": true} {
		p := playLines(t, workflow, "start by=marta", "grant staging 1", "take schema w1", "fail schema outcome=timedOut code=timeout")
		if p.state.KeptFor["staging"] != "schema" {
			t.Fatalf("the lock is not kept for the task:\n%s", &p.out)
		}
		for _, s := range []*run.State{p.state, p.reloadedState} {
			s.KeptFor, s.Kept["staging"] = nil, task+" ended timedOut and it is unknown what is deployed"
		}
		p.runCommand(splitWords("take undo.schema w1"))
		p.runCommand(splitWords("finish undo.schema version=1"))
		if _, kept := p.state.Kept["staging"]; !p.state.Done() || kept != wantKept {
			t.Errorf("lock kept for %s: still kept = %t, want %t:\n%s", task, kept, wantKept, &p.out)
		}
	}
}
