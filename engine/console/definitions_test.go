package console

import (
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestDefinitionsSayWhereTheyComeFromAndWhatIsWrong(t *testing.T) {
	t.Parallel()
	f := defined(fake{events.VerbServer: events.ServerInfo{Owner: "folder:/defs", Sources: []events.DefinitionSource{
		{Source: "folder:/defs", Problems: 2, Problem: "shop.yaml:3: unknown key <stat>"}, {Source: "git+https://acme.example/defs", Error: "no route"}}}},
		document("Roles", "people", ""), document("Workflow", "release", ""))
	shows(t, open(pagesOf(f), "marta's", "/definitions"), "installation owner", "2 problems", "unknown key &lt;stat&gt;", "Unreadable", "no route",
		`href="/workflows/release"`, `href="/definitions/Roles/people"`)
	shows(t, open(pagesOf(fake{}), "marta's", "/definitions"), "No active definitions yet")
}

func TestADefinitionOfThePastSaysSo(t *testing.T) {
	t.Parallel()
	until := time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC)
	d := events.ShownDefinition{DefinitionText: document("Roles", "people", "spec: {}"), Until: &until,
		Versions: []events.DefinitionVersion{{Digest: "sha256:aaaa", By: "li"}, {Digest: "sha256:bbbb", By: "ana"}}}
	shows(t, open(pagesOf(fake{events.VerbShowDefinition: d}), "marta's", "/definitions/Roles/people?digest=aaaa"), "This version has been inactive since", `id="L12"`, "?digest=sha256%3abbbb", "ana", "li")
}

func TestTheServerSaysWhatDoesNotWork(t *testing.T) {
	t.Parallel()
	worker := events.WorkerInfo{Pool: "default", Hello: events.Hello{Worker: "w/1", Kinds: []string{"build"}, Busy: 1, Slots: 4, TaskKeys: []string{"old"}}}
	info := events.ServerInfo{TaskKeys: []string{"new"}, Workers: []events.WorkerInfo{worker}, Engines: []events.EngineInfo{{Instance: "e1", Partitions: 256, Clock: "it jumped"}}}
	flow := document("Workflow", "release", "metadata: {name: release}\nspec: {initial: look, states: {look: {task: scan, next: done}, done: {final: succeeded}}}")
	shows(t, open(pagesOf(defined(fake{events.VerbServer: info}, flow)), "marta's", "/server"), "Some tasks have no worker", "scan", "w/1", "Not accepting tasks", "1 of 4", "e1", "it jumped")
	info.Degraded = []string{"the disk is nearly full"}
	shows(t, open(pagesOf(fake{events.VerbServer: info}), "marta's", "/server"), "The server is degraded", "the disk is nearly full")
	shows(t, open(pagesOf(fake{}), "marta's", "/server"), "No worker is connected")
}
