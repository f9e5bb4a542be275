package engine

import (
	"slices"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const emitAndReplyYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: asks}
spec:
  initial: ask
  states:
    ask: {emit: {type: com.acme.asked, data: {n: '${{ 6 * 7 }}'}}, next: listen}
    listen: {wait: {event: com.acme.answered, when: event.data.n == 43}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: answers}
spec:
  inputs: {n: {type: int}}
  triggers: [{event: com.acme.asked, when: event.source.startsWith("/penstock/workflow/asks/"), inputs: {n: '${{ event.data.n }}'}}]
  initial: answer
  states:
    answer: {emit: {type: com.acme.answered, data: {n: '${{ inputs.n + 1 }}'}}, next: done}
    done: {final: succeeded}
`

// One workflow emits an event that starts another, which replies. Both events reach
// subscribers and the records.
func TestEmit_TriggersOtherWorkflow(t *testing.T) {
	t.Parallel()
	m := startStandalone(t)
	var done events.Applied
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "a", Files: []events.SourceFile{{Name: "d.yaml", Content: emitAndReplyYAML}}}, &done)
	if len(done.Problems) > 0 {
		t.Fatal(done.Text)
	}
	var asks events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "s", Workflow: "asks"}, &asks)
	history := func(run string) (types []string, sent *events.Happening) {
		var page events.EventPage
		m.mustRequest(t, events.VerbEvents, events.ReadEvents{Run: run, Whole: true}, &page)
		for i := range page.Events {
			h, err := events.DecodeHappening(&page.Events[i])
			if err != nil {
				t.Fatal(err)
			}
			if types = append(types, events.ShortType(page.Events[i].Type)); page.Events[i].Type == events.RunEmitted {
				sent = h
			}
		}
		return types, sent
	}
	eventually(t, "the answer has come", func() bool {
		types, _ := history(asks.ID)
		return slices.Contains(types, "run.finished")
	})
	_, sent := history(asks.ID)
	if data, _ := sent.Data.(map[string]any); sent.Cause.Type != "com.acme.asked" || data["n"] != 42.0 {
		t.Errorf("subscribers see %+v", sent)
	}
	n := 0
	eventually(t, "subscribers hear that the event matched", func() bool {
		var page events.EventPage
		m.mustRequest(t, events.VerbEvents, events.ReadEvents{After: 1, Types: []string{"event.matched"}}, &page)
		for i := range page.Events {
			if h, err := events.DecodeHappening(&page.Events[i]); err == nil && h.Cause.ID == sent.Cause.ID {
				n++
				if types, answer := history(h.Runs[0]); len(h.Runs) != 1 || answer == nil || answer.Cause.Type != "com.acme.answered" {
					t.Errorf("it started %v: %v", h.Runs, types)
				}
			}
		}
		return n > 0
	})
	if n != 1 {
		t.Errorf("the event was recorded %d times", n)
	}
}
