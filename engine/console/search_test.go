package console

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// searchFixture is a service with a run, an environment and a workflow.
var searchFixture = fakeService{
	events.VerbList:        events.RunList{Runs: []events.RunView{{ID: "v0x6vkp5", Title: "shop: <b>totals</b>", RequestedBy: "ana", Status: "running"}}},
	events.VerbDefinitions: events.Definitions{Definitions: []events.Definition{{Kind: "Environment", Name: "shop-production"}}},
	events.VerbMe:          events.Me{ReadsEverything: true},
	events.VerbFlags:       events.Flags{Flags: []events.FlagView{{Name: "new-checkout"}}},
	events.VerbWorkflows:   events.Workflows{Workflows: []events.WorkflowView{{Name: "release shop", Start: true}}},
	events.VerbGet: func(body []byte) any {
		var req events.GetRun
		if json.Unmarshal(body, &req) == nil && strings.HasPrefix("old71234", req.Run) {
			return events.RunView{ID: "old71234", Title: "one of last year"}
		}
		return events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "run " + req.Run + " not found"}
	},
}

func TestSearch_MatchesAllWords(t *testing.T) {
	t.Parallel()
	h := newTestConsole(searchFixture)
	for typed, want := range map[string]string{
		"SHOP+totals":    `href="/runs/v0x6vkp5"><span dir="auto">shop: &lt;b&gt;totals`,
		"ana":            `href="/runs/v0x6vkp5"`,
		"4f3f3a4":        `href="/commits/4f3f3a4"`,
		"4F3F3A4":        `href="/runs/v0x6vkp5"`,
		"flag":           `href="/flags"`,
		"flag+checkout":  `href="/flags/new-checkout"`,
		"audit":          `href="/audit/deployments"`,
		"audit+log":      `href="/audit"`,
		"hold":           "Hold or release environments",
		"rollback":       "Roll back: choose an environment",
		"roll+back+shop": `href="/environments/shop-production/rollback"`,
		"start+shop":     `href="/runs/new?workflow=release&#43;shop"`,
		"old7":           `href="/runs/old71234"`,
		"failed":         `href="/runs?status=failed"`,
		"":               `href="/measures"`,
	} {
		body := httpGet(h, "marta's", "/jump/hits?q="+typed).Body.String()
		if !strings.Contains(body, want) || !strings.Contains(body, `id="hit0" role="option"`) {
			t.Errorf("%q finds\n%s", typed, body)
		}
	}
	if body := httpGet(h, "marta's", "/jump?q=no+such+thing").Body.String(); !strings.Contains(body, "No results match all of these words") {
		t.Errorf("the page without a script: %s", body)
	}
}

func TestNotFound_SuggestsSimilarURL(t *testing.T) {
	t.Parallel()
	h := newTestConsole(searchFixture)
	for path, want := range map[string]string{
		"/runs/v0x6vkq5/x":               `href="/runs/v0x6vkp5"`,
		"/runs/v0x6aaaaaaaaaaaaaa/x":     `href="/runs/v0x6vkp5"`,
		"/environments/shop-prodction/x": `href="/environments/shop-production"`,
		"/workflows/release%20shp/x":     `href="/workflows/release%20shop"`,
	} {
		if w := httpGet(h, "marta's", path); w.Code != 404 || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %d without %s", path, w.Code, want)
		}
	}
	if body := httpGet(h, "marta's", "/runs/zzzz/x").Body.String(); strings.Contains(body, "Did you mean") {
		t.Error("an id like no other is like one")
	}
}
