package console

import (
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestDefinitions_ShowSourcesAndProblems(t *testing.T) {
	t.Parallel()
	f := withDefinitions(fakeService{events.VerbServer: events.ServerInfo{Owner: "folder:/defs", Sources: []events.DefinitionSource{
		{Source: "folder:/defs", Problems: 2, Problem: "shop.yaml:3: unknown key <stat>"}, {Source: "git+https://acme.example/defs", Error: "no route"}}}},
		newDefinitionText("Roles", "people", ""), newDefinitionText("Workflow", "release", ""))
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/definitions"), "installation owner", "2 problems", "unknown key &lt;stat&gt;", "Unreadable", "no route",
		`href="/workflows/release"`, `href="/definitions/Roles/people"`)
	assertPageShows(t, httpGet(newTestConsole(fakeService{}), "marta's", "/definitions"), "No active definitions yet")
}

func TestDefinition_MarksInactiveVersion(t *testing.T) {
	t.Parallel()
	until := time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC)
	d := events.ShownDefinition{DefinitionText: newDefinitionText("Roles", "people", "spec: {}"), Until: &until,
		Versions: []events.DefinitionVersion{{Digest: "sha256:aaaa", By: "li"}, {Digest: "sha256:bbbb", By: "ana"}}}
	assertPageShows(t, httpGet(newTestConsole(fakeService{events.VerbShowDefinition: d}), "marta's", "/definitions/Roles/people?digest=aaaa"), "This version has been inactive since", `id="L12"`, "?digest=sha256%3abbbb", "ana", "li")
}

func TestServerStatus_ShowsProblems(t *testing.T) {
	t.Parallel()
	worker := events.WorkerInfo{Pool: "default", Hello: events.Hello{Worker: "w/1", Kinds: []string{"build"}, Busy: 1, Slots: 4, TaskKeys: []string{"old"}}}
	info := events.ServerInfo{TaskKeys: []string{"new"}, Workers: []events.WorkerInfo{worker}, Engines: []events.EngineInfo{{Instance: "e1", Partitions: 256, Clock: "the wall clock jumped"}}}
	flow := newDefinitionText("Workflow", "release", "metadata: {name: release}\nspec: {initial: look, states: {look: {task: scan, next: done}, done: {final: succeeded}}}")
	assertPageShows(t, httpGet(newTestConsole(withDefinitions(fakeService{events.VerbServer: info}, flow)), "marta's", "/server"), "Some tasks have no worker", "scan", "w/1", "Not accepting tasks", "1 of 4", "e1", "The wall clock jumped")
	info.Degraded = []string{"the disk is nearly full"}
	assertPageShows(t, httpGet(newTestConsole(fakeService{events.VerbServer: info}), "marta's", "/server"), "The server is degraded", "the disk is nearly full")
	assertPageShows(t, httpGet(newTestConsole(fakeService{}), "marta's", "/server"), "No worker is connected")
}
