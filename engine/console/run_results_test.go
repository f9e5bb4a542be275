package console

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestGitURLs(t *testing.T) {
	const from, to = "1111111", "2222222"
	for repository, want := range map[string]string{
		"https://git.acme.example/acme/shop.git":  "https://git.acme.example/acme/shop/commit/2222222 https://git.acme.example/acme/shop/compare/1111111...2222222",
		"http://gitlab.acme.example:81/a/b/shop/": "http://gitlab.acme.example:81/a/b/shop/-/commit/2222222 http://gitlab.acme.example:81/a/b/shop/-/compare/1111111...2222222",
		"https://bitbucket.org/acme/shop":         "https://bitbucket.org/acme/shop/commits/2222222 https://bitbucket.org/acme/shop/branches/compare/2222222%0D1111111",

		"https://token@git.acme.example/shop.git": " ", "https://git.acme.example/shop?token=1": " ", "https://git.acme.example/a/../b": " ", "https://git.acme.example": " ",
		"git@git.acme.example:shop.git": " ", "ssh://git.acme.example/shop": " ", "javascript://a/b": " ", "/srv/shop": " ", "": " ",
	} {
		if got := gitCommitURL(repository, to) + " " + gitDiffURL(repository, from, to); got != want {
			t.Errorf("%s: got %q, want %q", repository, got, want)
		}
	}
	if got := gitCommitURL("https://git.acme.example/shop", "../x") + gitDiffURL("https://git.acme.example/shop", "", to); got != "" {
		t.Errorf("a link without a commit hash: %s", got)
	}
}

func TestRun_LargeResultsArePaged(t *testing.T) {
	t.Parallel()
	results := events.RunResults{Run: "r1", Environments: []string{"production"}}
	change := events.ChangeView{Environment: "production", Repository: "https://git.acme.example/shop", Deployed: "1111111", Commit: "2222222"}
	long := strings.Repeat("x", 290)
	for i := range 50 {
		scan, test := events.ScanResult{Run: "r1", State: fmt.Sprint("scan.", i), Checked: true, High: 100, Total: 100}, events.TestResult{Run: "r1", State: "test", Failed: 100}
		for j := range 100 {
			scan.Findings = append(scan.Findings, events.Finding{Rule: fmt.Sprintf("CVE-%d-%d", i, j), Severity: "high", Title: long, Location: long, Status: events.FindingLive})
			test.Failures = append(test.Failures, fmt.Sprintf("Test-%d-%d%s", i, j, long))
			change.Commits = append(change.Commits, events.Commit{Commit: fmt.Sprintf("%020d%020d", i, j), Subject: long})
		}
		results.Scans, results.Tests = append(results.Scans, scan), append(results.Tests, test)
	}
	results.Scans[49].Findings[99].Status = events.FindingNew
	f := fakeWithWaitingRun()
	f[events.VerbResults], f[events.VerbChanges] = results, events.Changes{Changes: []events.ChangeView{change}}
	for path, want := range map[string][]string{
		"/runs/r1":                       {"CVE-49-99", "1 new high-severity finding", "5000 of 5000 tests failed", `href="/runs/r1/results#findings"`, "/shop/compare/1111111...2222222"},
		"/runs/r1/results":               {"CVE-49-99", "Showing rows 1–100 of 5000", "?findings=100#findings"},
		"/runs/r1/results?findings=4900": {"CVE-49-98", "?findings=4800#findings"},
		"/runs/r1/results?tests=-1":      {"Test-0-0"},
	} {
		body := httpGet(newTestConsole(f), "marta's", path).Body.String()
		if assertContainsAll(t, body, want...); len(body) > 300_000 {
			t.Errorf("%s has %d bytes", path, len(body))
		}
	}
}

func TestReportDownload(t *testing.T) {
	t.Parallel()
	const path, content = "/runs/r1/report?state=verify.scan&kind=scan", "<script>alert(1)</script>"
	f := fakeService{
		events.VerbResults: events.RunResults{Run: "r1", Reports: []events.ReportFile{{Run: "r1", State: "verify.scan", Kind: events.ReportScan, Digest: fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))}}},
		events.VerbArtifact: func(body []byte) any {
			if strings.Contains(string(body), `"after"`) {
				return events.ArtifactPart{Data: []byte(content[5:]), Done: true}
			}
			return events.ArtifactPart{Data: []byte(content[:5]), Next: 1}
		},
	}
	w := httpGet(newTestConsole(f), "marta's", path)
	if h := w.Header(); w.Body.String() != content || h.Get("Content-Type") != "application/octet-stream" || h.Get("X-Content-Type-Options") != "nosniff" ||
		h.Get("Content-Disposition") != `attachment; filename="r1-verify.scan.sarif"` {
		t.Errorf("%v %q", h, w.Body)
	}
	for status, response := range map[int]any{
		403: events.Answer{Status: events.StatusRefused, Code: events.CodeDenied, Reason: "no"},
		410: events.Answer{Status: events.StatusRefused, Code: events.CodeNotFound, Reason: "no"},
		500: events.ArtifactPart{Data: []byte("altered"), Done: true},
	} {
		f[events.VerbArtifact] = response
		if w := httpGet(newTestConsole(f), "marta's", path); w.Code != status || w.Header().Get("Content-Disposition") != "" {
			t.Errorf("got %d %v, want %d", w.Code, w.Header(), status)
		}
	}
	if w := httpGet(newTestConsole(f), "marta's", "/runs/r1/report?state=build&kind=scan"); w.Code != 404 {
		t.Errorf("an unknown report: %d", w.Code)
	}
}

func TestRun_UnneededApproverCanStillReject(t *testing.T) {
	t.Parallel()
	const rule = `approvals.exists(a, a.user == li)`
	f := fakeWithWaitingRun()
	changeRun(f, func(r *events.RunView) { r.Actions = r.Actions[1:] })
	f[events.VerbWhy] = events.WhyView{You: "marta", Waiting: []events.WaitReason{{State: "approve", What: events.WaitApproval, Environments: []string{"production"},
		Missing: []string{`rule "lead" requires ` + rule}, Rules: []events.RuleReason{{Name: "lead", Of: "Environment/production", Source: rule, Value: false}},
		Can: []string{"li"}, People: []events.PersonView{{User: "marta", Code: events.CannotUnneeded}}}}}
	body := httpGet(newTestConsole(f), "marta's", "/runs/r1").Body.String()
	assertContainsAll(t, body, "<strong>Waiting for approval of production. Eligible approvers: li.</strong>", "Rule &#34;lead&#34; of production is not met", "Your approval would not count", `value="reject"`)
	if strings.Contains(body, `name="do" value="approve"`) || strings.Count(body, rule) != 1 {
		t.Errorf("the page offers Approve, or shows the expression outside its disclosure:\n%s", body)
	}
}

func TestRun_ShowsOutputsOfSelectedState(t *testing.T) {
	t.Parallel()
	f := fakeWithWaitingRun()
	changeRun(f, func(r *events.RunView) {
		r.Path[0].Outputs = map[string]any{"eu": map[string]any{"exitCode": 0, "url": "http://<eu>", "durationMs": 1500}}
	})
	assertContainsAll(t, httpGet(newTestConsole(f), "marta's", "/runs/r1?state=build").Body.String(), "Results of build", "eu › Exit code", "eu › URL", "http://&lt;eu&gt;", "1.5s")
}
