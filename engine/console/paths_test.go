package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestPages_HideServerPaths(t *testing.T) {
	t.Parallel()
	const file, source = "/srv/private/workflows/people.yaml", "folder:/srv/private/workflows"
	d := newDefinitionText("Workflow", "release", "metadata: {name: release}\nspec: {initial: done, states: {done: {final: succeeded}}}")
	d.File, d.Source = file, source
	h := newTestConsole(withDefinitions(fakeService{
		events.VerbMe:               events.Me{Grants: []events.Grant{{May: []string{"*"}, File: file, Line: 28}}},
		events.VerbServer:           events.ServerInfo{Data: "/srv/private/data", Sources: []events.DefinitionSource{{Source: source, Problems: 1, Problem: file + ":3: unknown key"}}},
		events.VerbWorkflows:        events.Workflows{Workflows: []events.WorkflowView{{Name: "release", WhyNot: "li may (" + file + ":28)"}}},
		events.VerbShowDefinition:   events.ShownDefinition{DefinitionText: d, Versions: []events.DefinitionVersion{{Digest: "sha256:aaaa", By: source}}},
		events.VerbAuditDefinitions: events.DefinitionLog{Changes: []events.DefinitionChange{{By: source, Source: source}}},
		events.VerbFlags:            events.Answer{Status: events.StatusError, Code: events.CodeDenied, Reason: "li may (" + file + ":28)"},
		events.VerbAuditLog: events.AuditPage{Entries: []events.AuditEntry{{Seq: 1, By: source, Verb: events.VerbOwner, What: `{"owner":"` + source + `"}`},
			{Seq: 2, By: "li", Verb: "session.begin", What: `{"beganAt":"2026-10-01T09:00:00Z","endsAt":"2026-10-01T21:00:00Z","for":"browser"}`}}},
	}, d))
	for path, want := range map[string]string{"/me": "people.yaml:28", "/server": "workflows folder", "/definitions": "people.yaml:3: unknown key", "/workflows/release": "li may (people.yaml:28)",
		"/runs/new?workflow=release": "li may (people.yaml:28)", "/definitions/Workflow/release": "workflows folder", "/audit/definitions": "workflows folder",
		"/audit": "Expires: Oct 1, 2026, 21:00 UTC", "/flags": "li may (people.yaml:28)"} {
		w := httpGet(h, "marta's", path)
		if assertPageShows(t, w, want); strings.Contains(w.Body.String(), "private") || strings.Contains(w.Body.String(), "beganAt") {
			t.Errorf("%s shows a path or a field name:\n%s", path, w.Body)
		}
	}
}

func TestHideServerPaths_KeepsOtherText(t *testing.T) {
	for _, text := range []string{"cannot read https://git.example/defs/a.yaml", "teams/shop.yaml:3: unknown key", "GET /v1/runs failed"} {
		if got := hideServerPaths(text); got != text {
			t.Errorf("got %q, want %q", got, text)
		}
	}
}
