package console

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

var shopPlan = events.RollbackPlan{ID: "plan-1", Environment: "shop", MayHold: true, Secrets: []string{"token"}, CommitsRemoved: new(1),
	Current: &events.DeploymentView{Artifact: "sha256:bbbb", Run: "r2"}, Target: events.DeploymentView{Artifact: "sha256:aaaa", Run: "r1"},
	Commits: []events.Commit{{Commit: "2222", Subject: "raise <b>prices</b>"}}, Tasks: []events.EnvironmentTask{{Run: "r2", State: "migrate"}},
	Approvals: []events.PlannedApproval{{Missing: []string{"1 more lead"}, Can: []string{"li"}}}}

// captureRedeploy returns a handler that records a request and responds with a new
// run.
func captureRedeploy[T any](request *T) func([]byte) any {
	return func(body []byte) any {
		captureRequest(request)(body)
		return events.Redeployment{Run: events.RunView{ID: "r9"}}
	}
}

func TestRollbackPage_ShowsTheSummary(t *testing.T) {
	t.Parallel()
	assertPageShows(t, httpGet(newTestConsole(fakeService{events.VerbEnvRollbackPlan: shopPlan}), "marta's", "/environments/shop/rollback?to=d1"),
		"Current version", "sha256:bbbb", "Roll back to", "sha256:aaaa", "Commits removed", "raise &lt;b&gt;prices", "Tasks not undone", "migrate", "1 more lead", "li can approve",
		`name="to" value="d1"`, `name="expect" value="plan-1"`, `name="secret.token"`, `name="hold"`)
	plan := shopPlan
	plan.MayHold = false
	if w := httpGet(newTestConsole(fakeService{events.VerbEnvRollbackPlan: plan}), "marta's", "/environments/shop/rollback"); strings.Contains(w.Body.String(), `name="hold"`) {
		t.Error("the hold is offered without the permission")
	}
}

func TestRollbackPage_WithoutAPlan(t *testing.T) {
	t.Parallel()
	none := events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "shop has no earlier version"}
	w := httpGet(newTestConsole(fakeService{events.VerbEnvRollbackPlan: none}), "marta's", "/environments/shop/rollback")
	assertPageShows(t, w, "shop has no earlier version", "Nothing was rolled back")
	if w.Code != 404 || strings.Contains(w.Body.String(), `name="expect"`) {
		t.Errorf("status %d, or the form is offered", w.Code)
	}
}

func TestRollback_LeadsToTheNewRun(t *testing.T) {
	t.Parallel()
	var req events.RollbackEnvironment
	h := newTestConsole(fakeService{events.VerbEnvRollbackPlan: shopPlan, events.VerbEnvRollback: captureRedeploy(&req)})
	assertPageShows(t, postForm(h, "/environments/shop/rollback", url.Values{"run": {"r1"}, "reason": {"no summary was shown"}}), "Review this summary first", "Current version")
	assertPageShows(t, postForm(h, "/environments/shop/rollback", url.Values{"expect": {"plan-1"}}), "A rollback needs a reason")
	if req.ID != "" {
		t.Fatalf("an incomplete form requested %+v", req)
	}
	w := postForm(h, "/environments/shop/rollback", url.Values{"id": {"one"}, "to": {"d1"}, "expect": {"plan-1"}, "hold": {"true"}, "reason": {"wrong prices"}, "secret.token": {"hunter2"}})
	if w.Header().Get("Location") != "/runs/r9" || req.ID != "one" || req.To != "d1" || req.Expect != "plan-1" || !req.Hold || req.Reason != "wrong prices" || req.Secrets["token"] != "hunter2" {
		t.Errorf("%d to %s with %+v", w.Code, w.Header().Get("Location"), req)
	}
}

func TestRestart_LeadsToTheNewRun(t *testing.T) {
	t.Parallel()
	var req events.RestartEnvironment
	w := postForm(newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbEnvRestart: captureRedeploy(&req)})), "/environments/shop/restart", url.Values{"reason": {"new certificates"}})
	if w.Header().Get("Location") != "/runs/r9" || req.Environment != "shop" || req.Reason != "new certificates" {
		t.Errorf("%d to %s with %+v", w.Code, w.Header().Get("Location"), req)
	}
}

func TestRedeploy_AsksForSecretsAndShowsNone(t *testing.T) {
	t.Parallel()
	needs := events.Answer{Status: events.StatusRefused, Code: events.CodeInvalid, Reason: "the secret input key is missing", Result: json.RawMessage(`{"secrets":["key"]}`)}
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbEnvRollbackPlan: shopPlan, events.VerbEnvRollback: needs, events.VerbEnvRestart: needs}))
	for _, action := range []string{"rollback", "restart"} {
		w := postForm(h, "/environments/shop/"+action, url.Values{"expect": {"plan-1"}, "reason": {"again"}, "secret.token": {"hunter2"}})
		assertPageShows(t, w, "The secret input key is missing.", `name="secret.key"`)
		if body := w.Body.String(); strings.Contains(body, "hunter2") || !strings.Contains(body, `value="again"`) {
			t.Errorf("%s: the page contains a secret, or lost the reason", action)
		}
	}
}

func TestMarkAndClear(t *testing.T) {
	t.Parallel()
	var mark events.MarkArtifact
	var unmark events.UnmarkArtifact
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbArtifactMark: captureRequest(&mark), events.VerbArtifactUnmark: captureRequest(&unmark)}))
	assertPageShows(t, postForm(h, "/environments/shop/mark", url.Values{"artifact": {"sha256:bbbb"}}), "A mark needs a reason")
	postForm(h, "/environments/shop/mark", url.Values{"artifact": {"sha256:bbbb"}, "reason": {"loses orders"}})
	postForm(h, "/environments/shop/unmark", url.Values{"artifact": {"sha256:cccc"}})
	if mark.Artifact != "sha256:bbbb" || mark.Reason != "loses orders" || unmark.Artifact != "sha256:cccc" {
		t.Errorf("marked %+v, cleared %+v", mark, unmark)
	}
}

func TestRunPage_OffersBreakGlassWhileAnApprovalWaits(t *testing.T) {
	t.Parallel()
	const warning = "This is a downgrade: it removes 3 commits"
	run := events.RunView{ID: "r9", Title: "roll back shop", Workflow: "release", Status: "waiting", State: "approve", Redeploy: events.KindRollback, Reason: "wrong prices", Waiting: []events.WaitReason{
		{State: "approve", What: "approval", Environments: []string{"shop"}, Seats: []events.SeatView{{Role: "lead", Count: 1}}, Warnings: []string{warning}}}}
	allowed, denied := run, run
	allowed.Actions, allowed.Overridable = []string{events.ActionBreakGlass}, []string{"shop"}
	denied.Denied = map[string]string{events.ActionBreakGlass: "an emergency override for shop requires oncall"}
	for want, run := range map[string]events.RunView{`<option>shop</option>`: allowed, "requires oncall.": denied} {
		f := fakeService{events.VerbGet: run, events.VerbWhy: events.WhyView{Run: run, Waiting: run.Waiting}}
		assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r9"), "Emergency override", want, "wrong prices", warning)
	}
}
