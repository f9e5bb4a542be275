package service_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const runSourceYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: ship}
spec:
  triggers: [{event: dev.cdevents.change.merged.*}]
  inputs: {commit: {type: string, default: ''}, repository: {type: string, default: ''}, url: {type: string, default: 'https://shop.example'}}
  initial: smoke
  states:
    smoke: {workflow: {name: smoke}, next: done, onFail: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: smoke}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: managers, count: 1}], expires: 1h}, next: done, onFail: done}
    done: {final: succeeded}
`

func TestGetRun_ResolvesSourceCommit(t *testing.T) {
	s := newTestEngine(t)
	s.asAdmin(events.VerbApply, events.Apply{ID: "sourced", Files: []events.SourceFile{{Name: "s.yaml", Content: runSourceYAML}}}, nil)
	commit := strings.Repeat("1f2e", 10)
	source := func(id string) string {
		var r events.RunView
		s.asAdmin(events.VerbGet, events.GetRun{Run: id}, &r)
		return strings.TrimPrefix(fmt.Sprintf("%+v", r.Source), "&")
	}
	for want, inputs := range map[string]map[string]any{
		"{Repository:https://git.example/a/b Commit:" + commit + " Branch: Tag:}": {"commit": commit, "repository": "https://me:word@git.example/a/b"},
		"{Repository: Commit:" + commit + " Branch: Tag:}":                        {"commit": commit},
		"<nil>": {"commit": "main", "repository": "https://git.example/a/b"},
	} {
		var r events.RunView
		s.asAdmin(events.VerbStart, events.StartRun{ID: want, Workflow: "ship", Inputs: inputs}, &r)
		if got := source(r.ID); got != want {
			t.Errorf("started with %v it is about %s", inputs, got)
		}
	}
	data, err := json.Marshal(map[string]any{"customData": map[string]string{"repository": "a/b", "url": "https://git.example/a/b", "commit": commit, "branch": "main"}})
	if err != nil {
		t.Fatal(err)
	}
	s.asAdmin(events.VerbPublish, events.Event{ID: "7", Source: "git/a/b", Type: "dev.cdevents.change.merged.0.3.0", Time: time.Now(), Data: data}, nil)
	want := "{Repository:https://git.example/a/b Commit:" + commit + " Branch:main Tag:}"
	var seen []string
	for deadline := time.Now().Add(30 * time.Second); len(seen) < 2 && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		var list events.RunList
		s.asAdmin(events.VerbList, events.ListRuns{}, &list)
		seen = nil
		for _, r := range list.Runs { // the run that the event started, and its child
			if source(r.ID) == want {
				seen = append(seen, r.Workflow)
			}
		}
	}
	if len(seen) != 2 {
		t.Errorf("about the commit of the event are %q", seen)
	}
}
