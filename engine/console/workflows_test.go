package console

import (
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestWorkflow_ShowsStateSource(t *testing.T) {
	t.Parallel()
	since := time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC)
	f := withDefinitions(fakeService{events.VerbWorkflows: events.Workflows{Workflows: []events.WorkflowView{{Name: "release", Description: "to <production>", Start: true}}},
		events.VerbShowDefinition: events.ShownDefinition{Versions: []events.DefinitionVersion{{Since: &since}}},
		events.VerbAuditDefinitions: events.DefinitionLog{Changes: []events.DefinitionChange{{Meaning: []events.Meaning{
			{Kind: "Workflow", Name: "release", Text: "Workflow release, ask: quorum lowered", Weaker: true}, {Kind: "Workflow", Name: "releases", Text: "Workflow releases: added"}}}}}},
		newDefinitionText("Workflow", "release", "metadata: {name: release}\nspec:\n  initial: ask\n  states:\n    ask:\n      approval: {quorum: [{role: lead, count: 1}]}\n\n      next: done\n    done: {final: succeeded}\n"))
	w := httpGet(newTestConsole(f), "marta's", "/workflows/release")
	assertPageShows(t, w, "to &lt;production&gt;", "/runs/new?workflow=release", "#s-ask", `id="s-ask"`, "#L16", "ask:\n  approval: {quorum", "\n  next: done</pre>", "Weakens controls:", "quorum lowered", `id="L10"`, `id="L16"`)
	if strings.Contains(w.Body.String(), "Workflow releases") {
		t.Error("it tells what became of another workflow")
	}
	if w := httpGet(newTestConsole(f), "marta's", "/workflows/other"); w.Code != 404 {
		t.Errorf("a workflow that is not there: %d", w.Code)
	}
}

func TestWorkflow_ShowsTemplateStates(t *testing.T) {
	t.Parallel()
	service := newDefinitionText("WorkflowTemplate", "service", "metadata: {name: service}\nspec:\n  initial: ask\n  states:\n    ask:\n      approval: {quorum: [{role: lead, count: 1}]}\n      next: done\n    done: {final: succeeded}\n")
	service.File = "service.yaml"
	f := withDefinitions(fakeService{events.VerbWorkflows: events.Workflows{Workflows: []events.WorkflowView{{Name: "release"}}}}, service,
		newDefinitionText("Workflow", "release", "metadata: {name: release}\nspec:\n  extends: service\n  states:\n    done: {message: out}\n"))
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/workflows/release"), `id="s-ask"`, "/definitions/WorkflowTemplate/service#L", "ask:\n  approval: {quorum", `id="s-done"`, `href="#L`, "done: {message: out}")
}
