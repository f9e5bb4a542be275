package console

import (
	"encoding/json"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// withDefinitions makes documents the active definitions of f and returns f.
func withDefinitions(f fakeService, documents ...events.DefinitionText) fakeService {
	var list []events.Definition
	for _, d := range documents {
		list = append(list, d.Definition)
	}
	f[events.VerbDefinitions] = events.Definitions{Catalog: "sha256:1", Definitions: list}
	f[events.VerbTexts] = events.DefinitionPage{Documents: documents}
	return f
}

func newDefinitionText(kind, name, rest string) events.DefinitionText {
	return events.DefinitionText{Definition: events.Definition{Kind: kind, Name: name, File: "all.yaml"}, Line: 10,
		Text: "apiVersion: penstock/v1\nkind: " + kind + "\n" + rest}
}

// assertPageShows checks that a page is accessible and that its main element
// contains texts in order.
func assertPageShows(t *testing.T, w *httptest.ResponseRecorder, texts ...string) {
	t.Helper()
	for _, b := range accessibilityProblems(w.Body.String()) {
		t.Errorf("%d: %s", w.Code, b)
	}
	_, rest, _ := strings.Cut(w.Body.String(), "<main")
	main := rest
	for _, text := range texts {
		_, after, found := strings.Cut(rest, text)
		if !found {
			t.Fatalf("%d: %q is missing, or stands before what it should follow:\n%s", w.Code, text, main)
		}
		rest = after
	}
}

func TestEnvironments_GridByLabels(t *testing.T) {
	t.Parallel()
	f := withDefinitions(fakeService{events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{
		{Name: "a-prod", Open: true, Artifact: "sha256:aa", Run: "r1", Deployed: &events.DeploymentView{Title: "new prices", StartedBy: "ana"}}, {Name: "a-test", Closure: &events.Closure{Kind: events.ClosedByHold, By: "li", Reason: "upgrade"}, Holds: []events.HoldView{{By: "li"}}}, {Name: "plain", Open: true, Drift: "nothing runs"}}}},
		newDefinitionText("Environment", "a-prod", "metadata: {name: a-prod, labels: {service: a, stage: production}}\nspec: {promotesFrom: a-test}"),
		newDefinitionText("Environment", "a-test", "metadata: {name: a-test, labels: {service: a, stage: testing}}\nspec: {}"),
		newDefinitionText("Environment", "plain", "metadata: {name: plain}\nspec: {}"))
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/environments"), "<b>testing</b>", "<b>production</b>", `href="/environments/a-test"`, "Held", "upgrade", `href="/environments/a-prod"`, "new prices", "ana", "Other environments", `href="/environments/plain"`, "Drift detected", "nothing runs")
	assertPageShows(t, httpGet(newTestConsole(fakeService{}), "marta's", "/environments"), "No environments yet")
}

func fakeWithShopEnvironment(overrides fakeService) fakeService {
	at := time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC)
	f := fakeService{events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "shop", Artifact: "sha256:aa", Run: "r3", Open: true, Drift: "1 of 2 instances healthy", RestartDue: true,
		Behind: []events.EnvironmentComparison{{With: "staging", Artifacts: []events.ArtifactComparison{{Here: &events.ArtifactView{}, There: &events.ArtifactView{}, Relation: events.RelationBehind, Commits: 3}}}}}}},
		events.VerbEnvHistory: events.History{Deployments: []events.DeploymentView{
			{ID: "d4", Artifact: "sha256:aaaa", Run: "r4", At: at.Add(4 * time.Hour), Workflow: "ship", Title: "fourth", Kind: events.KindRollback, Status: events.DeploymentLive, Restores: "d1"},
			{ID: "d3", Artifact: "sha256:cccc", Run: "r3", At: at.Add(3 * time.Hour), Workflow: "ship", Title: "third", Status: events.DeploymentRolledBack, Marks: []events.MarkView{{Artifact: "sha256:cccc", By: "li", Reason: "loses orders"}}},
			{ID: "d2", Artifact: "sha256:bbbb", Run: "r2", At: at.Add(time.Hour), EndedAt: new(at.Add(3 * time.Hour)), Workflow: "ship", Title: "second", Status: events.DeploymentReplaced},
			{ID: "d1", Artifact: "sha256:aaaa", Run: "r1", At: at, Workflow: "ship", Title: "first", Status: events.DeploymentReplaced}}},
		events.VerbAccess: events.Access{Allowed: new(true), Why: "people.yaml:3 gives it"}}
	for verb, answer := range overrides {
		f[verb] = answer
	}
	return withDefinitions(f, newDefinitionText("Environment", "shop", "metadata: {name: shop}\nspec:\n  require: [{name: four eyes, expression: 'size(approvals) > 1'}]\n  windows: {freeze: [{from: 2026-12-18, to: 2027-01-04, reason: year end}]}"),
		newDefinitionText("Policy", "all", "metadata: {name: all}\nspec: {require: [{name: scanned, expression: 'true'}]}"))
}

func TestEnvironment_ShowsHistoryAndRequirements(t *testing.T) {
	t.Parallel()
	w := httpGet(newTestConsole(fakeWithShopEnvironment(nil)), "marta's", "/environments/shop")
	assertPageShows(t, w, "Drift detected: 1 of 2 instances healthy", "An earlier version is live", "A restart is due", "3 commits behind staging",
		"Live", "Dec 1, 2026", "fourth", "rollback", "Rolled back", "third", "li marked sha256:cccc as bad: loses orders", "Clear mark", "Replaced", "second", "2h", "/rollback?to=d2", "Mark as bad…",
		"Frozen from 2026-12-18 to 2027-01-04: year end", "four eyes", "size(approvals) &gt; 1", "scanned", "policy all", "You can place and release holds")
	if strings.Contains(w.Body.String(), "people.yaml") {
		t.Error("the page shows a path on the server")
	}
	if n := strings.Count(w.Body.String(), "/rollback?to="); n != 1 {
		t.Errorf("%d rollbacks are offered, but the other versions are live or marked", n)
	}
	denied := httpGet(newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbAccess: events.Access{Allowed: new(false), Why: "li may"}})), "marta's", "/environments/shop")
	assertPageShows(t, denied, "You cannot place and release holds")
	if strings.Contains(denied.Body.String(), "<form method=\"post\" action=\"/environments") || strings.Contains(denied.Body.String(), "/rollback") {
		t.Error("it offers what is not allowed")
	}
	if w := httpGet(newTestConsole(fakeWithShopEnvironment(nil)), "marta's", "/environments/other"); w.Code != 404 {
		t.Errorf("an environment that is not there: %d", w.Code)
	}
}

// captureRequest returns a handler that decodes the request into request and reports
// success.
func captureRequest[T any](request *T) func([]byte) any {
	return func(body []byte) any {
		if err := json.Unmarshal(body, request); err != nil {
			return err
		}
		return events.Answer{Status: events.StatusApplied}
	}
}

func TestEnvironment_DefinitionDeleted(t *testing.T) {
	t.Parallel()
	f := fakeWithShopEnvironment(fakeService{events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "old", Artifact: "sha256:aa", Run: "r3", Open: true, Undefined: true}}}})
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/environments/old"), "Definition deleted")
}

func TestHold_RequiresReasonAndSetsExpiry(t *testing.T) {
	t.Parallel()
	var hold events.HoldEnvironment
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbEnvHold: captureRequest(&hold)}))
	assertPageShows(t, postForm(h, "/environments/shop/hold", url.Values{"for": {"1h0m0s"}}), "<details class=\"menu\" open>", "A hold needs a reason")
	before := time.Now()
	postForm(h, "/environments/shop/hold", url.Values{"for": {"1h0m0s"}, "reason": {"upgrade"}, "id": {"one"}})
	if hold.ID != "one" || hold.Reason != "upgrade" || hold.Until.Before(before.Add(time.Hour)) || hold.Until.After(time.Now().Add(time.Hour)) {
		t.Errorf("held by %+v", hold)
	}
}

func TestEnvironment_UnlockedWithQueue(t *testing.T) {
	t.Parallel()
	f := fakeWithShopEnvironment(fakeService{events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "shop", Queue: []string{"r5", "r6"}}}}})
	w := httpGet(newTestConsole(f), "marta's", "/environments/shop")
	assertPageShows(t, w, "Unlocked; 2 runs are waiting to enter", "r5</a> is next")
	if strings.Contains(w.Body.String(), "no runs queued") {
		t.Error("the page says that no runs are queued")
	}
}
