package record_test

import (
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

func TestCompare_TellsWordingFromDecisions(t *testing.T) {
	outcome := func(message string) record.Outcome {
		failure := &events.TaskError{Code: "timeout", Message: message}
		return record.Outcome{
			Answer:    record.Answer{Status: events.StatusApplied},
			Decisions: []record.Decision{{Rule: "when", Inputs: record.Values{"error": map[string]any{"message": message}}, Value: true}},
			Events: []record.Emitted{
				{Type: events.StateLeft, Data: events.Happening{Error: failure, Outputs: map[string]any{"message": "built", "size": int64(1<<53 + 1)}}},
				{Type: events.RunPaused, Data: events.Happening{By: "ana", Reason: "lunch"}},
			},
			Tasks: []*events.Task{{Kind: "command", With: map[string]any{"run": "page", "note": "failed: " + message}}},
			State: map[string]any{"error": failure, "held": map[string]any{"why": "from the last record"}},
		}
	}
	for name, c := range map[string]struct {
		change      func(stored *record.Outcome)
		onlyWording bool
	}{
		"a sentence and its copies":     {func(*record.Outcome) {}, true},
		"an error code":                 {func(o *record.Outcome) { o.Events[0].Data.Error.Code = "crashed" }, false},
		"an output named message":       {func(o *record.Outcome) { o.Events[0].Data.Outputs["message"] = "other" }, false},
		"the last digit of a number":    {func(o *record.Outcome) { o.Events[0].Data.Outputs["size"] = int64(1 << 53) }, false},
		"a reason that a user gave":     {func(o *record.Outcome) { o.Events[1].Data.Reason = "incident" }, false},
		"a sentence from the last step": {func(o *record.Outcome) { o.State.(map[string]any)["held"] = map[string]any{"why": "other"} }, false},
		"a task input":                  {func(o *record.Outcome) { o.Tasks[0].With["run"] = "rm" }, false},
		"the text around a copy":        {func(o *record.Outcome) { o.Tasks[0].With["note"] = "passed: it took too long" }, false},
		"an added reason":               {func(o *record.Outcome) { o.Answer.Reason = "approved" }, false},
		"a removed event":               {func(o *record.Outcome) { o.Events = o.Events[:1] }, false},
	} {
		earlier := outcome("it took too long")
		c.change(&earlier)
		state, err := json.Marshal(earlier.State)
		if err != nil {
			t.Fatal(err)
		}
		r := record.Record{In: record.Input{Kind: record.InPause, Pause: &events.PauseRun{Reason: "lunch"}},
			Answer: earlier.Answer, Decisions: earlier.Decisions, Events: earlier.Events, Tasks: earlier.Tasks, State: state}
		stored, err := r.Encode()
		if err != nil {
			t.Fatal(err)
		}
		if problems, _ := record.Compare(stored, 1, earlier); len(problems) > 0 {
			t.Errorf("%s: the record differs from itself: %q", name, problems)
		}
		replayed := outcome("the task timed out")
		replayed.Previous = map[string]any{"why": "from the last record"}
		if problems, onlyWording := record.Compare(stored, 1, replayed); len(problems) == 0 || onlyWording != c.onlyWording {
			t.Errorf("%s: only wording = %t, want %t; differences: %q", name, onlyWording, c.onlyWording, problems)
		}
	}
}

func TestDecodeClosure(t *testing.T) {
	for sentence, want := range map[string]events.Closure{
		"frozen: year end: taxes":                   {Kind: events.ClosedByFreeze, Reason: "year end: taxes"},
		"frozen: no reason is given":                {Kind: events.ClosedByFreeze},
		"held by user:ana: frozen: db":              {Kind: events.ClosedByHold, By: "user:ana", Reason: "frozen: db"},
		"outside its windows (mon 09:00–17:00 UTC)": {Kind: events.ClosedByWindow, Reason: "mon 09:00–17:00 UTC"},
		"its windows cannot be read: bad zone":      {Kind: events.ClosedByInvalid, Reason: "bad zone"},
		"something else":                            {Reason: "something else"},
	} {
		if got := record.DecodeClosure(sentence); got != want {
			t.Errorf("DecodeClosure(%q) = %+v, want %+v", sentence, got, want)
		}
		if got := record.EncodeClosure(want); got != sentence {
			t.Errorf("EncodeClosure(%+v) = %q, want %q", want, got, sentence)
		}
	}
}
