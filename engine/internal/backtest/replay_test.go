package backtest

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
)

// Inputs may contain the key of the state, quotes and braces.
func FuzzSplitRecord(f *testing.F) {
	f.Add("state", `x`)
	f.Add(`a\"}`, `,"state":{"id":"}}`)
	f.Fuzz(func(t *testing.T, key, text string) {
		inputs := record.Values{"a": text, key: map[string]any{"id": text}}
		state, err := json.Marshal(&run.State{ID: "k3f9", Inputs: inputs})
		if err != nil {
			t.Fatal(err)
		}
		stored, err := (&record.Record{Aggregate: record.Run, In: record.Input{Start: &record.Start{Inputs: inputs}}, State: state}).Encode()
		if err != nil {
			t.Fatal(err)
		}
		front, got := splitRecord(stored)
		if !bytes.Equal(got, state) || !json.Valid(append(bytes.Clone(front), '}')) {
			t.Errorf("%s was split into %s and %s", stored, front, got)
		}
	})
}
