package console

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestSummarizeComparison_OnlyIdenticalArtifactsPass(t *testing.T) {
	t.Parallel()
	a, b := &events.ArtifactView{Artifact: "sha256:aa"}, &events.ArtifactView{Artifact: "sha256:bb"}
	same := events.ArtifactComparison{Name: "web", Here: a, There: a, Relation: events.RelationSame}
	for want, artifacts := range map[string][]events.ArtifactComparison{
		"good: Same as staging":                              {same, same},
		"people: Same commit as staging, different artifact": {{Here: a, There: b, Relation: events.RelationSame}},
		"people: Behind staging, commit count unknown":       {{Here: a, There: b, Relation: events.RelationBehind}},
		"people: 2 commits ahead of staging":                 {{Here: a, There: b, Relation: events.RelationAhead, Commits: 2}},
		"people: Differs from staging, order unknown":        {{Here: a, There: b, Relation: "new"}},
		"people: job: deployed only in staging":              {same, {Name: "job", There: b, Relation: events.RelationUnknown}},
		"people: job: 1 commit behind staging":               {same, {Name: "job", Here: a, There: b, Relation: events.RelationBehind, Commits: 1}},
	} {
		got := summarizeComparison(events.EnvironmentComparison{With: "staging", Artifacts: artifacts})
		if len(got) != 1 || got[0].Class+": "+got[0].Word != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

// fakeWithServices has a staging and a production environment for each of n services.
// Only the first production is behind.
func fakeWithServices(n int) fakeService {
	var views []events.EnvironmentView
	var documents []events.DefinitionText
	for i := range n {
		for _, stage := range []string{"live", "beta"} {
			name := fmt.Sprintf("s%03d-%s", i, stage)
			views = append(views, events.EnvironmentView{Name: name, Open: true, Labels: map[string]string{"stage": stage}, Live: []events.ArtifactView{{Artifact: "sha256:aa"}}})
			documents = append(documents, newDefinitionText("Environment", name, fmt.Sprintf("metadata: {name: %s, labels: {service: s%03d, stage: %s}}\nspec: {}", name, i, stage)))
		}
	}
	views[0].Live = []events.ArtifactView{{Artifact: "sha256:00"}}
	return withDefinitions(fakeService{events.VerbEnvironments: events.Environments{Environments: views}}, documents...)
}

func TestEnvironments_PagesAndFilters(t *testing.T) {
	t.Parallel()
	f := fakeWithServices(100)
	f[events.VerbEnvCompare] = events.Answer{Status: events.StatusBusy}
	h := newTestConsole(f)
	list := func(path string) (names []string) {
		for _, m := range regexp.MustCompile(`class="cell" href="/environments/([^"]*)"`).FindAllStringSubmatch(httpGet(h, "marta's", path).Body.String(), -1) {
			names = append(names, m[1])
		}
		return names
	}
	var all []string
	for _, page := range []string{"x", "2", "99"} {
		names := list("/environments?page=" + page)
		if all = append(all, names...); len(names) > environmentsPerPage || len(names)%2 != 0 {
			t.Errorf("page %s has %d environments", page, len(names))
		}
	}
	if distinct := len(slices.Compact(slices.Clone(all))); len(all) != 200 || distinct != 200 {
		t.Errorf("the pages list %d environments, of which %d are distinct", len(all), distinct)
	}
	for path, want := range map[string]string{"?q=S042": "s042-beta s042-live", "?show=behind": "s000-live", "?show=behind&q=s042": ""} {
		if got := strings.Join(list("/environments"+path), " "); got != want {
			t.Errorf("%s lists %q, want %q", path, got, want)
		}
	}
	assertPageShows(t, httpGet(h, "marta's", "/environments"), "Could not be compared with s000-beta", "Showing 1–74 of 200", "page=2")
}

func TestComparisonPage_SaysWhatIsMissing(t *testing.T) {
	t.Parallel()
	behind := func(name, commit string, n int) events.ArtifactComparison {
		return events.ArtifactComparison{Name: name, Relation: events.RelationBehind, Commits: n, Here: &events.ArtifactView{Commit: "0000"}, There: &events.ArtifactView{Commit: commit}}
	}
	f := fakeWithServices(1)
	f[events.VerbEnvCompare] = events.EnvironmentComparison{With: "s000-beta", Artifacts: []events.ArtifactComparison{behind("web", "1111", 5000), behind("job", "2222", 0)},
		Changes: []events.ChangeView{{Deployed: "0000", Commit: "1111", Commits: make([]events.Commit, 1000)}}}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/environments/s000-live/compare"), "commit count unknown", "Showing the newest 200 of 5000", "is not available", "label stage")
}

func TestHolds_PartialResultIsAnError(t *testing.T) {
	t.Parallel()
	f, requests := fakeWithServices(2), 0
	f[events.VerbEnvHoldGroup] = func([]byte) any {
		requests++
		return events.HoldResults{Hold: "group-1", Environments: []events.HoldResult{{Environment: "s000-live", Changed: true}, {Environment: "s001-live", Code: events.CodeDenied, Error: "denied"}}}
	}
	h := newTestConsole(f)
	assertPageShows(t, httpGet(h, "marta's", "/holds"), "2 environments selected", "s000-live and s001-live")
	assertPageShows(t, httpGet(h, "marta's", "/holds?pattern=none"), "No environments match")
	assertPageShows(t, httpGet(h, "marta's", "/holds?labels=live"), "Invalid label")
	form := url.Values{"do": {"hold"}, "reason": {"outage"}, "pattern": {"*-live"}}
	if assertPageShows(t, postForm(h, "/holds", form), "you changed the selection"); requests != 0 {
		t.Error("a selection that was not shown was held")
	}
	form.Set("shown-pattern", "*-live")
	w := postForm(h, "/holds", form)
	if assertPageShows(t, w, "Held 1 of 2 environments", "Not held (you do not have permission): s001-live"); w.Code != 409 {
		t.Errorf("status %d", w.Code)
	}
}

func TestRollback_OverrideIsOfferedAndReportedHonestly(t *testing.T) {
	t.Parallel()
	plan := shopPlan
	f := fakeService{events.VerbEnvRollbackPlan: plan, events.VerbEnvRollback: events.Redeployment{Run: events.RunView{ID: "r9"}},
		events.VerbBreakGlass: events.Answer{Status: events.StatusRefused, Code: events.CodeDenied, Reason: "the role was removed"}}
	if strings.Contains(httpGet(newTestConsole(f), "marta's", "/environments/shop/rollback").Body.String(), `name="override"`) {
		t.Error("the override is offered without the role")
	}
	plan.MayOverride, plan.ApprovalsDespiteOverride = true, plan.Approvals
	f[events.VerbEnvRollbackPlan] = plan
	h := newTestConsole(f)
	assertPageShows(t, httpGet(h, "marta's", "/environments/shop/rollback"), "Request the rollback", "Even with the override", "1 more lead", `name="override"`)
	assertPageShows(t, postForm(h, "/environments/shop/rollback", url.Values{"expect": {"plan-1"}, "reason": {"down"}, "override": {"true"}}),
		"the role was removed", "may still be waiting", `href="/runs/r9"`)
}

func TestOverride_OnlyForAnAwaitedEnvironment(t *testing.T) {
	t.Parallel()
	var req events.BreakGlass
	h := newTestConsole(fakeService{events.VerbGet: events.RunView{ID: "r9", Overridable: []string{"shop"}}, events.VerbBreakGlass: captureRequest(&req)})
	for _, c := range [][2]string{{"payroll", ""}, {"shop", "shop"}} {
		if postForm(h, "/runs/r9/do", url.Values{"do": {"glass"}, "reason": {"down"}, "environment": {c[0]}}); req.Environment != c[1] {
			t.Errorf("a request for %s overrode %q", c[0], req.Environment)
		}
	}
}

func TestAbortCanary_OnlyTheOneThatWasShown(t *testing.T) {
	t.Parallel()
	var req events.CancelRun
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbCancel: captureRequest(&req), events.VerbGet: events.Answer{Status: events.StatusError, Code: events.CodeDenied},
		events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "shop", Open: true, Canary: &events.CanaryView{Run: "r9", Status: events.CanaryUnknown}}}}}))
	assertPageShows(t, postForm(h, "/environments/shop/abort", url.Values{"run": {"r8"}, "reason": {"slow"}}), "Nothing was aborted", "share of traffic unknown", "Verdict", "Unknown")
	if req.Run != "" {
		t.Errorf("canceled %s", req.Run)
	}
}

func TestThinSamples_KeepsFailures(t *testing.T) {
	t.Parallel()
	all := make([]metricSample, 1000)
	all[301].Verdict = verdictFailed
	if kept := thinSamples(all); len(kept) > maxChartPoints || !slices.ContainsFunc(kept, metricSample.Failed) {
		t.Errorf("kept %d samples, or lost the failure", len(kept))
	}
}
