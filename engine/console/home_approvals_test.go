package console

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// fakeWithPendingApproval returns a service with one run that is waiting for marta.
// outputs are its test and scan results. If decided is true, she has just approved
// it. Submitted decisions are stored in submitted.
func fakeWithPendingApproval(outputs map[string]any, decided bool, submitted *events.Decide) fakeService {
	r := events.RunView{ID: "r1", Title: "round totals", Status: "waiting", State: "approve", You: !decided, Short: "in other words",
		Seats: []events.SeatView{{Role: "release-manager", Count: 2, Taken: 1}}, SeatsFor: []string{"production"},
		Path: []events.Step{{State: "verify", Outputs: outputs}, {State: "approve", Kind: "approval", Visit: 1}}}
	if decided {
		r.Decisions = []events.DecisionView{{By: "marta", Decision: events.Defer, State: "approve", Visit: 1, From: new(time.Now().Add(9 * time.Second))}}
	} else {
		r.Actions = []string{events.ActionApprove}
	}
	waits := events.WaitReason{What: "approval", State: "approve", Content: "sha256:1", Environments: []string{"production"}, Can: []string{"marta"}, Seats: r.Seats, Missing: []string{render.MissingApprovals(r.Seats[0])},
		Rules: []events.RuleReason{{Name: "quorum", Missing: "needs 1 more approval from release-manager"}}}
	return fakeService{
		events.VerbList: listRunsByStatus(map[string][]events.RunView{"waiting": {r}}),
		events.VerbGet: func(body []byte) any {
			if strings.Contains(string(body), "before") { // the run that is live in production
				return events.RunView{Path: []events.Step{{State: "scan", Outputs: map[string]any{"critical": 0, "high": 2}}}}
			}
			return r
		},
		events.VerbWhy:          events.WhyView{Run: r, You: "marta", Waiting: []events.WaitReason{waits}},
		events.VerbChanges:      events.Changes{Changes: []events.ChangeView{{Environment: "production", Total: 2, Commits: []events.Commit{{Author: "ana"}, {Author: "kofi"}}}}},
		events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "production", Run: "before", Open: true}}},
		events.VerbDecide: func(body []byte) any {
			if err := json.Unmarshal(body, submitted); err != nil {
				return err
			}
			return nil
		},
	}
}

func TestHome_OffersApproveOnlyWithoutWarnings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		outputs map[string]any
		approve bool
		fact    string
	}{
		{map[string]any{"passed": 212, "failed": 0}, true, "212 tests"},
		{map[string]any{"passed": 211, "failed": 1}, false, "1 of 212 tests failed"},
		{map[string]any{"scan": map[string]any{"critical": 0, "high": 2}}, true, "2 high-severity findings, no more than in production"},
		{map[string]any{"scan": map[string]any{"critical": 0, "high": 3}}, false, "3 high-severity findings: review before approving"},
		{map[string]any{"scan": map[string]any{"critical": 0, "high": 0}}, true, "no high-severity findings"},
		{map[string]any{"scan": map[string]any{"critical": 0, "high": 0, "checked": true}}, true, "no high-severity findings"},
		{map[string]any{"scan": map[string]any{"critical": 0, "high": 0, "checked": false, "unchecked": "no database"}}, false, "Vulnerabilities were not checked"},
		{map[string]any{"scan": map[string]any{"critical": 0, "high": 2, "checked": false}}, false, "2 high-severity findings: review before approving"},
		{map[string]any{"scan": map[string]any{"critical": 0, "high": 0, "tools": []any{"builtin"}, "report": "sha256:1"}}, false, "the worker did not report whether"},
	} {
		body := httpGet(newTestConsole(fakeWithPendingApproval(c.outputs, false, nil)), "marta's", "/").Body.String()
		assertContainsAll(t, body, c.fact, "Waiting for release-manager to approve production (1 of 2 approvals).", "2 commits by ana and kofi", `href="/runs/r1">Review`)
		if strings.Contains(body, `value="approve"`) != c.approve {
			t.Errorf("%s: Approve is there: %v", c.fact, !c.approve)
		}
		if !c.approve && strings.Contains(body, "no high-severity findings") {
			t.Errorf("%s: the scan is shown as clean", c.fact)
		}
	}
}

func TestSummarizeChecks_UncheckedScan(t *testing.T) {
	for want, scan := range map[string]map[string]any{
		"0 critical":                              {"critical": 0.0, "checked": true},
		"vulnerabilities not checked":             {"critical": 0.0, "checked": false},
		"2 critical, vulnerabilities not checked": {"critical": 2.0, "tools": []any{"builtin"}, "report": "sha256:1"},
	} {
		if got := summarizeChecks(map[string]any{"scan": scan}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestHome_UndoApproval(t *testing.T) {
	t.Parallel()
	var said events.Decide
	form := url.Values{"state": {"approve"}, "id": {"approve-1-0"}, "content": {"sha256:1"}, "do": {"approve"}}
	w := postForm(newTestConsole(fakeWithPendingApproval(nil, false, &said)), "/asked/r1", form)
	if w.Code != 303 || w.Header().Get("Location") != "/?approved=r1" || said.Run != "r1" || said.Content != "sha256:1" || said.NotBefore.IsZero() {
		t.Fatalf("%d to %s, said %+v", w.Code, w.Header().Get("Location"), said)
	}
	h := newTestConsole(fakeWithPendingApproval(nil, true, &said))
	body := httpGet(h, "marta's", "/?approved=r1").Body.String()
	assertContainsAll(t, body, ">Undo<", `action="/asked/r1?approved=r1"`, "No pending approvals")
	form.Set("do", "withdraw")
	if w := postForm(h, "/asked/r1?approved=r1", form); w.Header().Get("Location") != "/" || said.Decision != events.Withdraw {
		t.Errorf("to %s, said %+v", w.Header().Get("Location"), said)
	}
	form.Set("do", "approve")
	form.Set("content", "sha256:2")
	if w := postForm(newTestConsole(fakeWithPendingApproval(nil, false, &said)), "/asked/r1", form); w.Code != 409 || !strings.Contains(w.Body.String(), "changed after you loaded the page") {
		t.Errorf("something else than was shown: %d %s", w.Code, w.Body)
	}
}
