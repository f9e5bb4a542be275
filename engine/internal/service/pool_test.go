package service_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestPool_GetsTaskOncePermitted(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	apply := func(id, name, text string) (out events.Applied) {
		s.asAdmin(events.VerbApply, events.Apply{ID: id, Files: []events.SourceFile{{Name: name, Content: text}}}, &out)
		return out
	}
	lines := "apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: pools}\nspec:\n  permissions:\n    - {pools: [trusted], workflows: [release]}\n"
	apply("lines", "pools.yaml", lines)
	var run events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "s1", Workflow: "pooled"}, &run) // the workflow that was already applied stays active
	why := "pool trusted accepts only tasks from release (pools.yaml:6), but this task belongs to pooled"
	if r := s.awaitWaitReason(run.ID, "pool"); r.Reason != why {
		t.Errorf("it waits for %+v", r)
	}
	another := strings.Replace(baseDefinitionsYAML[strings.Index(baseDefinitionsYAML, "---\n")+4:strings.Index(baseDefinitionsYAML, "---\napiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: triggered}")], "pooled", "another", 1)
	if out := apply("another", "another.yaml", another); !strings.Contains(out.Text, strings.Replace(why, "pooled", "another", 1)) || out.Definitions[len(out.Definitions)-1].Change != "refused" {
		t.Errorf("another workflow for that pool is answered %+v", out)
	}
	apply("wider", "pools.yaml", strings.Replace(lines, "[release]", "[release, pooled]", 1))
	s.awaitWaitReason(run.ID, "worker")
}
