package run_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// simKey is a concurrency key in a simulation.
type simKey struct {
	name  string
	state *env.Key
}

func (s *sim) concurrencyKey(name string) *simKey {
	if s.keys[name] == nil {
		s.keys[name] = &simKey{name: name}
	}
	return s.keys[name]
}

// stepKey applies an input to a key, on both its in-memory and its stored state.
func (s *sim) stepKey(k *simKey, in record.Input) record.Answer {
	in = jsonRoundTrip(s.t, in)
	var stored *env.Key
	if k.state != nil {
		stored = jsonRoundTrip(s.t, k.state)
	}
	tr := env.StepKey(k.name, k.state, in, s.clock)
	again := env.StepKey(k.name, stored, in, s.clock)
	a, _ := json.Marshal(tr)
	b, _ := json.Marshal(again)
	if string(a) != string(b) {
		s.t.Fatalf("key %s, input %s: the state in memory and the stored one decide differently:\n%s\n%s", k.name, in.Kind, a, b)
	}
	if tr.Record {
		k.state = tr.State.(*env.Key)
	}
	return tr.Answer
}

// deliverToRun delivers a message to a run. A start creates the run with its
// parent's definitions.
func (s *sim) deliverToRun(id string, in record.Input) record.Answer {
	if i := slices.IndexFunc(s.runs, func(w *runFixture) bool { return w.id == id }); i >= 0 {
		return s.stepRun(s.runs[i], in)
	}
	if in.Kind != record.InStart {
		return record.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "there is no such run"}
	}
	pinned := s.cat
	for _, c := range s.cats {
		if c.Digest == in.Start.Catalog {
			pinned = c
		}
	}
	w := s.newCheckedFixture(in.Start.Workflow)
	w.id, w.defs = id, run.Definitions{Workflow: pinned.Workflows[in.Start.Workflow], Kinds: pinned.Kinds, Now: s.cat}
	w.activateCatalog(s.cat)
	s.runs = append(s.runs, w)
	a := s.stepRun(w, in)
	if w.state == nil {
		s.t.Fatalf("the child %s is refused: %+v", in.Start.Workflow, a)
	}
	return a
}

func (s *sim) newCheckedFixture(workflow string) *runFixture {
	w := newRunFixture(s.t, s.cats[0], workflow)
	for _, c := range s.cats {
		w.catalogs[c.Digest] = c
	}
	w.onTransition = func(in record.Input, tr run.Transition) { s.checkTransition(w, in, tr) }
	return w
}

// randomSignal returns a random event as a signal input.
func (s *sim) randomSignal(w *runFixture) record.Input {
	s.seq++
	typ := rapid.SampledFrom([]string{"sim.ready.now", "sim.ready.now", "sim.alert", "sim.other"}).Draw(s.t, "type")
	data := rapid.SampledFrom([]string{`{"severity": 1}`, `{"severity": 2}`, `{"severity": 3}`, `{"severity": 5}`, `{"severity": "high"}`, `{}`}).Draw(s.t, "data")
	return signalInput(fmt.Sprint("e", s.seq), typ, data)
}

func signalInput(id, typ, data string) record.Input {
	raw, _ := json.Marshal(events.Event{ID: id, Source: "sim", Type: typ, Data: []byte(data)}) // strings always encode
	return record.Input{ID: "signal:" + id, Kind: record.InSignal, By: "event:sim",
		Signal: &record.Signal{Cause: events.Cause{ID: id, Source: "sim", Type: typ}, Event: raw}}
}

// userCommand returns a pause, resume or retry command.
func (s *sim) userCommand(w *runFixture, what, who string) record.Input {
	s.seq++
	id := fmt.Sprint("c", s.seq)
	in := record.Input{ID: id, By: who}
	switch what {
	case "pause":
		in.Kind, in.Pause = record.InPause, &events.PauseRun{ID: id, Run: w.id}
	case "resume":
		in.Kind, in.Pause = record.InResume, &events.PauseRun{ID: id, Run: w.id}
	default:
		from := ""
		if rapid.Bool().Draw(s.t, "from a state") {
			from = rapid.SampledFrom(slices.Sorted(maps.Keys(w.defs.Workflow.Spec.States))).Draw(s.t, "state")
		}
		in.Kind, in.Retry = record.InRetry, &events.RetryRun{ID: id, Run: w.id, From: from}
	}
	return in
}

// checkKeysAndChildren checks the invariants of concurrency keys and child runs.
func (s *sim) checkKeysAndChildren() {
	holders := map[string]string{}
	for _, w := range s.runs {
		st := w.state
		if k := st.Key; k != nil && k.Grant > 0 {
			if other := holders[k.Key]; other != "" {
				s.t.Fatalf("the key %s belongs to %s and %s", k.Key, other, w.id)
			}
			holders[k.Key] = w.id
		}
		if st.Done() && st.Key != nil && st.Key.Grant > 0 {
			s.t.Fatalf("%s has ended and has the key %s", w.id, st.Key.Key)
		}
		if st.Parent == nil {
			continue
		}
		parent := s.runByID(st.Parent.Run)
		waited := slices.ContainsFunc(parent.state.Tasks, func(t *run.Task) bool { return t.Child == w.id && t.Status != "done" })
		if !st.Done() && !waited {
			s.t.Fatalf("%s goes on, and its parent %s does not wait for it", w.id, parent.id)
		}
		if st.RequestedBy != "marta" {
			s.t.Fatalf("%s was asked for by %q", w.id, st.RequestedBy)
		}
	}
}

// checkPause checks that a paused run starts nothing.
func (s *sim) checkPause(w *runFixture, before *run.State, in record.Input, tr run.Transition) {
	if before == nil || before.Paused == nil || !tr.Record || tr.State.Paused == nil {
		return
	}
	for _, e := range tr.Events {
		if e.Type == events.StateEntered || e.Type == events.StateLeft {
			s.t.Fatalf("%s is paused, and %s %s", w.id, e.Data.State, e.Type)
		}
	}
	for _, task := range tr.Tasks {
		if task.Mode == "" && task.Kind != "notify" && !isUndo(task) {
			s.t.Fatalf("%s is paused, and %s was published by %s", w.id, task.State, in.Kind)
		}
	}
}

func isUndo(task *events.Task) bool { return len(task.State) > 5 && task.State[:5] == "undo." }
