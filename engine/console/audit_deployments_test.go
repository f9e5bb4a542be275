package console

import (
	"encoding/csv"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestDeploymentAudit_ShowsApprovers(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 10, 5, 23, 30, 0, 0, time.UTC)
	var asked events.SearchDeployments
	found := events.FoundDeployments{Next: "1 2", Hidden: true, Deployments: []events.EnvironmentDeployment{
		{Environment: "shop", DeploymentView: events.DeploymentView{Run: "r3", Workflow: "shop", Title: "prices", StartedAt: &at, Status: events.DeploymentLive, ApprovedBy: []string{"ana", "li"}}},
		{Environment: "shop", DeploymentView: events.DeploymentView{Run: "r2", Workflow: "shop", At: at, Glass: &events.GlassView{By: "jonas"}}},
		{Environment: "shop", DeploymentView: events.DeploymentView{Run: "r1", At: at}}}}
	h := newTestConsole(fakeService{events.VerbAuditDeployments: func(body []byte) any { captureRequest(&asked)(body); return found }})
	w := httpGet(h, "marta's", "/audit/deployments?from=2026-10-05&to=2026-10-05&environment=shop&person=ana&cursor=x")
	assertPageShows(t, w, `value="2026-10-05"`, `value="shop"`, `value="ana"`, `formaction="/audit/report.csv"`, "cannot read are omitted", "Oct 5, 2026, 23:30 UTC", "prices", "ana and li",
		"No approver on record", "Emergency override", "jonas", "Approvers unknown", "Older deployments")
	if day := at.Truncate(24 * time.Hour); asked.Environment != "*shop*" || asked.Person != "ana" || !asked.From.Equal(day) || !asked.To.Equal(day.AddDate(0, 0, 1)) {
		t.Errorf("requested %+v", asked)
	}
	if strings.Contains(w.Body.String(), "Audit log") {
		t.Error("the page links to the audit log, which the user may not read")
	}
}

func TestReportCSV_HasEveryPage(t *testing.T) {
	t.Parallel()
	pages := []any{events.Report{Next: 1, Changes: []events.Change{{Title: "=HYPERLINK(1)\u202e", Approvals: []events.DecisionView{{By: "ana", Roles: []string{"lead"}}}}}},
		events.Report{Next: 2}, events.Report{Hidden: 1, Changes: []events.Change{{Title: "last"}}}}
	h := newTestConsole(fakeService{events.VerbAuditReport: func(body []byte) any {
		var q events.ReadReport
		captureRequest(&q)(body)
		return pages[q.After]
	}})
	w := httpGet(h, "marta's", "/audit/report.csv")
	rows, err := csv.NewReader(w.Body).ReadAll()
	if err != nil || len(rows) != 3 || rows[1][8] != "'=HYPERLINK(1)" || rows[1][18] != "ana (lead)" || rows[2][8] != "last" {
		t.Errorf("%q: %v", rows, err)
	}
	if name := w.Header().Get("Content-Disposition"); !strings.Contains(name, "partial-changes.csv") {
		t.Errorf("an export with omitted changes is %s", name)
	}
	pages[2] = events.Answer{Status: events.StatusBusy}
	if w := httpGet(h, "marta's", "/audit/report.csv"); w.Code == 200 || w.Header().Get("Content-Disposition") != "" {
		t.Errorf("an interrupted export is delivered: %d", w.Code)
	}
}
