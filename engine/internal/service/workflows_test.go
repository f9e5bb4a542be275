package service_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const greetingYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: greeting, description: says hello}
spec:
  inputs:
    whom: {type: string, pattern: '^[a-z]+$', description: a first name}
    times: {type: int, default: 2, enum: [1, 2, 3]}
    key: {type: string, secret: true}
  initial: done
  states: {done: {final: succeeded}}
`

func TestListWorkflows_ShowsInputsAndStartPermission(t *testing.T) {
	t.Parallel()
	s := newTeamsFixture(t)
	s.asAdmin(events.VerbApply, events.Apply{ID: "2", Files: []events.SourceFile{{Name: "greeting.yaml", Content: greetingYAML}}}, nil)

	var list events.Workflows
	s.asAdmin(events.VerbWorkflows, events.ListWorkflows{Workflow: "greeting"}, &list)
	want := []events.InputView{{Name: "whom", Type: "string", Pattern: "^[a-z]+$", Description: "a first name"},
		{Name: "times", Type: "int", Default: 2.0, Enum: []any{1.0, 2.0, 3.0}}, {Name: "key", Type: "string", Secret: true}}
	if w := list.Workflows[0]; w.Description != "says hello" || !w.Start || !reflect.DeepEqual(w.Inputs, want) {
		t.Errorf("got %+v", w)
	}

	seen := func(who string) string {
		var list events.Workflows
		if a := s.asUser[who](events.VerbWorkflows, nil); json.Unmarshal(a.Result, &list) != nil {
			t.Fatalf("%s: %+v", who, a)
		}
		var names []string
		for _, w := range list.Workflows {
			if w.Start {
				w.Name += "!"
			}
			names = append(names, w.Name)
		}
		return strings.Join(names, " ")
	}
	for who, want := range map[string]string{"ana": "shop!", "ben": "pay!", "aino": "greeting pay shop"} {
		if got := seen(who); got != want {
			t.Errorf("%s sees %q, want %q", who, got, want)
		}
	}
	if a := s.asUser["aino"](events.VerbWorkflows, events.ListWorkflows{Workflow: "shop"}); !strings.Contains(string(a.Result), "ana") {
		t.Errorf("aino is not told who may start shop: %+v %s", a, a.Result)
	}
	for name, code := range map[string]string{"pay": events.CodeDenied, "nothing": events.CodeNotFound} {
		if a := s.asUser["ana"](events.VerbWorkflows, events.ListWorkflows{Workflow: name}); a.Code != code {
			t.Errorf("ana asks for %s: %+v", name, a)
		}
	}
}
