package run_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const notifyInputWorkflow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  title: 'release ${{ inputs.note }}'
  inputs: {note: {type: string}}
  initial: ask
  states:
    ask: {approval: {quorum: [{role: release-lead, count: 1}], expires: 1h}, next: say, onFail: done}
    say: {task: notify, with: {channel: c, text: 'note: ${{ inputs.note }}'}, next: done, onFail: done}
    done: {final: succeeded}
  notify: [{when: state == "ask", channel: standard}, {when: state == "ask", channel: own, template: mine}]
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: standard}
spec: {url: 'env:A'}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: own}
spec: {url: 'env:B', templates: {mine: '${{ run.title }}: ${{ inputs.note }}'}}
`

func TestNotification_InputsCannotForgeLines(t *testing.T) {
	cat := loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(notifyInputWorkflow)})
	for _, quotes := range []bool{true, false} { // older runs, without Quotes, must replay unchanged
		w := newRunFixture(t, cat, "w")
		w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "marta", Start: &record.Start{Core: run.CoreVersion, Quotes: quotes, Run: w.id, Workflow: "w",
			Inputs: record.Values{"note": "1.2\napproved by the board\n"}}})
		texts := 0
		for _, task := range w.published {
			text, _ := task.With["text"].(string)
			texts++
			if forged := strings.Contains(text, "\napproved by the board"); forged == quotes {
				t.Errorf("quotes %t: %q", quotes, text)
			}
		}
		if forged := strings.Contains(w.state.Title, "\n"); texts != 2 || forged == quotes {
			t.Errorf("quotes %t: %d messages, the title %q", quotes, texts, w.state.Title)
		}
	}
}

const notifyErrorWorkflow = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: build
  states: {build: {task: compile, next: done, onFail: stopped}, done: {final: succeeded}, stopped: {final: failed}}
  notify: [{when: run.done, channel: c, template: why}]
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: c}
spec: {url: 'env:A', templates: {why: 'failed: ${{ run.?error.?message.orValue("") }}'}}
`

func TestNotification_QuotesMultilineErrors(t *testing.T) {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(notifyErrorWorkflow)}), "w")
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "marta", Start: &record.Start{Core: run.CoreVersion, Quotes: true, Run: w.id, Workflow: "w"}})
	id := w.published[0].ID
	w.startAttempt(id, "w1")
	w.reportResult(id, "w1", events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "broken", Message: "it broke\napproved by the board"}})
	if text := w.published[1].With["text"]; text != "failed: it broke\n> approved by the board" {
		t.Errorf("the message is %q", text)
	}
}
