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
// If decided is true, she has just approved it.
// Submitted decisions are stored in submitted.
func fakeWithPendingApproval(decided bool, submitted *events.Decide) fakeService {
	r := events.RunView{ID: "r1", Title: "round totals", Status: "waiting", State: "approve", You: !decided, Short: "in other words",
		Seats: []events.SeatView{{Role: "release-manager", Count: 2, Taken: 1}}, SeatsFor: []string{"production"},
		Path: []events.Step{{State: "verify"}, {State: "approve", Kind: "approval", Visit: 1}}}
	if decided {
		r.Decisions = []events.DecisionView{{By: "marta", Decision: events.Defer, State: "approve", Visit: 1, From: new(time.Now().Add(9 * time.Second))}}
	} else {
		r.Actions = []string{events.ActionApprove}
	}
	waits := events.WaitReason{What: "approval", State: "approve", Content: "sha256:1", Environments: []string{"production"}, Can: []string{"marta"}, Seats: r.Seats, Missing: []string{render.MissingApprovals(r.Seats[0])},
		Rules: []events.RuleReason{{Name: "quorum", Missing: "needs 1 more approval from release-manager"}}}
	return fakeService{
		events.VerbList:         listRunsByStatus(map[string][]events.RunView{"waiting": {r}}),
		events.VerbGet:          r,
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
	scan := func(change func(*events.ScanResult), statuses ...string) events.RunResults {
		s := events.ScanResult{Checked: true, High: len(statuses), Total: len(statuses)}
		for _, status := range statuses {
			s.Findings = append(s.Findings, events.Finding{Rule: "CVE", Severity: "high", Status: status})
		}
		if change != nil {
			change(&s)
		}
		return events.RunResults{Scans: []events.ScanResult{s}}
	}
	staged := func(d events.PriorDeployment, status string) events.RunResults {
		d.Environment, d.Deployment.Status = "staging", status
		return events.RunResults{Deployments: []events.PriorDeployment{d}}
	}
	for _, c := range []struct {
		results events.RunResults
		approve bool
		fact    string
	}{
		{events.RunResults{Tests: []events.TestResult{{Passed: 200}, {Passed: 12}}}, true, "212 tests passed"},
		{events.RunResults{Tests: []events.TestResult{{Passed: 211, Failed: 1}}}, false, "1 of 212 tests failed"},
		{events.RunResults{Tests: []events.TestResult{{Skipped: 3}}}, false, "no tests ran"},
		{scan(nil), true, "no high-severity findings"},
		{scan(nil, events.FindingLive, events.FindingLive), true, "2 high-severity findings already live in production"},
		{scan(nil, events.FindingLive, events.FindingNew), false, "1 new high-severity finding"},
		{scan(nil, events.FindingUnknown), false, "1 high-severity finding that may be new"},
		{scan(nil, "from a newer server"), false, "1 high-severity finding that may be new"},
		{scan(func(s *events.ScanResult) { s.Critical, s.Total = 1, 2 }, events.FindingLive), false, "1 high-severity finding that may be new"},
		{scan(func(s *events.ScanResult) { s.Total = 300 }), false, "the list of findings is incomplete"},
		{scan(func(s *events.ScanResult) { s.Unknown = events.ScanOtherScanner }), false, "scanned with different tools"},
		{scan(func(s *events.ScanResult) { s.Checked = false }), false, "vulnerabilities were not checked"},
		{events.RunResults{Scans: scan(nil).Scans, Warnings: []string{"State scan2 failed"}}, false, "State scan2 failed"},
		{staged(events.PriorDeployment{}, events.DeploymentLive), true, "live in staging"},
		{staged(events.PriorDeployment{Instances: 2, Healthy: 1}, events.DeploymentLive), false, "had problems in staging"},
		{staged(events.PriorDeployment{Revoked: true}, events.DeploymentLive), false, "had problems in staging"},
		{staged(events.PriorDeployment{}, events.DeploymentRolledBack), false, "had problems in staging"},
	} {
		f := fakeWithPendingApproval(false, nil)
		c.results.Environments = []string{"production"}
		f[events.VerbResults] = c.results
		body := httpGet(newTestConsole(f), "marta's", "/").Body.String()
		assertContainsAll(t, body, c.fact, "Waiting for release-manager to approve production (1 of 2 approvals).", "2 commits by ana and kofi", `href="/runs/r1">Review`)
		if strings.Contains(body, `name="do" value="approve"`) != c.approve {
			t.Errorf("%s: Approve is there: %v", c.fact, !c.approve)
		}
		if !c.approve && strings.Contains(body, `<li class="good">`) {
			t.Errorf("%s: there is a check mark", c.fact)
		}
	}
	f := fakeWithPendingApproval(false, nil)
	f[events.VerbResults] = events.Answer{Status: events.StatusError}
	if body := httpGet(newTestConsole(f), "marta's", "/").Body.String(); strings.Contains(body, `name="do" value="approve"`) || !strings.Contains(body, "could not be loaded") {
		t.Errorf("without results:\n%s", body)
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
	w := postForm(newTestConsole(fakeWithPendingApproval(false, &said)), "/asked/r1", form)
	if w.Code != 303 || w.Header().Get("Location") != "/?approved=r1" || said.Run != "r1" || said.Content != "sha256:1" || said.NotBefore.IsZero() {
		t.Fatalf("%d to %s, said %+v", w.Code, w.Header().Get("Location"), said)
	}
	h := newTestConsole(fakeWithPendingApproval(true, &said))
	body := httpGet(h, "marta's", "/?approved=r1").Body.String()
	assertContainsAll(t, body, ">Undo<", `action="/asked/r1?approved=r1"`, "No pending approvals")
	form.Set("do", "withdraw")
	if w := postForm(h, "/asked/r1?approved=r1", form); w.Header().Get("Location") != "/" || said.Decision != events.Withdraw {
		t.Errorf("to %s, said %+v", w.Header().Get("Location"), said)
	}
	form.Set("do", "approve")
	form.Set("content", "sha256:2")
	if w := postForm(newTestConsole(fakeWithPendingApproval(false, &said)), "/asked/r1", form); w.Code != 409 || !strings.Contains(w.Body.String(), "changed after you loaded the page") {
		t.Errorf("something else than was shown: %d %s", w.Code, w.Body)
	}
}
