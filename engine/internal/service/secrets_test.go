package service_test

import (
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestStart_ReportsInvalidSecretWithOtherInputs(t *testing.T) {
	const workflow = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: login}
spec:
  inputs: {token: {type: string, secret: true}, count: {type: int}}
  initial: done
  states:
    done: {final: succeeded}
`
	s := newTestEngine(t)
	s.asAdmin(events.VerbApply, events.Apply{ID: "login", Files: []events.SourceFile{{Name: "login.yaml", Content: workflow}}}, nil)
	a := s.request(s.admin, events.AdminSubject("admin", events.VerbStart), events.StartRun{ID: "s1", Workflow: "login", Inputs: map[string]any{"token": "abc", "count": "many"}})
	var got events.InputErrors
	if err := json.Unmarshal(a.Result, &got); err != nil {
		t.Fatal(err)
	}
	if e := got.Errors; len(e) != 2 || e[0].Input != "token" || e[1].Input != "count" {
		t.Errorf("errors = %+v, want one for token and one for count", e)
	}
}
