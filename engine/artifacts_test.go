package engine

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// Artifacts are kept while an unfinished run, an environment or a definition refers
// to them. Those of a finished run may be deleted.
func TestNeededArtifacts_KeepsReferencedDigests(t *testing.T) {
	t.Parallel()
	digest := func(c string) string { return "sha256:" + strings.Repeat(c, 64) }
	m := startStandalone(t)
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: `apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: ship}
spec:
  inputs: {artifact: {type: string, default: '` + digest("d") + `'}}
  initial: out
  states:
    out: {deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done, onFail: bad}
    done: {final: succeeded}
    bad: {final: failed}
`}}}, nil)
	needs := func(when string, want map[string]bool) {
		t.Helper()
		eventually(t, when, func() bool { // a finished run may still be sending messages
			got, err := m.neededArtifacts(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for c, there := range want {
				if got[digest(c)] != there {
					return false
				}
			}
			return true
		})
	}
	var first, second events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "a", Workflow: "ship", Inputs: map[string]any{"artifact": digest("a")}}, &first)
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "b", Workflow: "ship", Inputs: map[string]any{"artifact": digest("b")}}, &second)
	needs("both runs are active", map[string]bool{"a": true, "b": true, "c": false, "d": true})
	m.mustRequest(t, events.VerbCancel, events.CancelRun{ID: "c", Run: second.ID}, nil)
	m.awaitOutcome(t, second.ID, events.Cancelled)
	needs("one run has ended", map[string]bool{"a": true, "b": false, "d": true})

	state := `{"name":"production","t":1,"deployed":{"run":"x","artifact":"` + digest("e") + `"},"succeeded":[`
	for i, c := range "0123456789f" { // successful artifacts, newest first; the last one exceeds the retention limits
		state += strings.Repeat(",", min(i, 1)) + `{"artifact":"` + digest(string(c)) + `","run":"r` + string(c) + `","t":1}`
	}
	needed, runs := map[string]bool{}, map[string]bool{}
	record := []byte(`{"f":1,"agg":"env","id":"production","v":1,"state":` + state + `]}}`)
	if err := addEnvironmentArtifacts(record, func(d []byte) { needed[string(d)] = true }, runs); err != nil {
		t.Fatal(err)
	}
	if !needed[digest("e")] || !needed[digest("9")] || needed[digest("f")] || !runs["x"] || !runs["r0"] || runs["rf"] {
		t.Errorf("an environment needs %d artifacts, of the runs %v", len(needed), runs)
	}
}
