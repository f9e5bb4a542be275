package console

import (
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/events/sheet"
)

// auditTab is the path of the navigation's Audit tab. Every user with a role can read it.
const auditTab = "/audit/deployments"

// deploymentAuditBody is the data for the page that lists deployments with their
// approvers.
type deploymentAuditBody struct {
	Rows                          []deploymentAuditRow
	Environment, Person, From, To string // the filters
	Older, Newest                 string // links
	Hidden                        bool   // deployments of runs that the user may not read are omitted
	ReadsEverything               bool
	Reviews                       int // number of emergency overrides that need review
}

type deploymentAuditRow struct {
	events.EnvironmentDeployment
	Started   time.Time // in UTC, like the filter's dates
	Badge     badge
	Approvers string
}

var deploymentAuditBadges = map[string]badge{
	events.DeploymentLive:       {"check", "Live", "good"},
	events.DeploymentInProgress: {"work", "Deploying", "work"},
	events.DeploymentReplaced:   {"arrow", "Replaced", "still"},
	events.DeploymentRolledBack: {"undo", "Rolled back", "bad"},
	events.DeploymentFailed:     {"x", "Failed", "bad"},
}

func deploymentAuditPage(v *userRequest) page {
	q, filter := v.URL.Query(), parseReportFilter(v)
	found := queryRequired[events.FoundDeployments](v, events.VerbAuditDeployments,
		events.SearchDeployments{Environment: filter.Environment, Person: filter.Person, From: filter.From, To: filter.To, Cursor: q.Get("cursor")})
	b := deploymentAuditBody{Environment: q.Get("environment"), Person: filter.Person, From: q.Get("from"), To: q.Get("to"),
		Hidden: found.Hidden, ReadsEverything: v.readsEverything()}
	if found.Next != "" {
		b.Older = queryWith(q, "cursor", found.Next)
	}
	if q.Get("cursor") != "" {
		b.Newest = queryWith(q, "cursor", "")
	}
	for _, d := range found.Deployments {
		row := deploymentAuditRow{d, d.At.UTC(), badge{"warn", "Unknown", "still"}, render.And(d.ApprovedBy)}
		if d.StartedAt != nil {
			row.Started = d.StartedAt.UTC()
		}
		if known, ok := deploymentAuditBadges[d.Status]; ok {
			row.Badge = known
		}
		b.Rows = append(b.Rows, row)
	}
	b.Reviews = len(queryRequired[events.Reviews](v, events.VerbReviews, events.ListReviews{}).Reviews)
	return page{Name: "audit_deployments", Title: "Deployments and approvals", Tab: auditTab, Command: "penstock audit report", Body: b}
}

// parseReportFilter returns the filters that the page and its export share.
func parseReportFilter(v *userRequest) (req events.ReadReport) {
	q := v.URL.Query()
	req.Environment, req.Person = containsPattern(strings.TrimSpace(q.Get("environment"))), strings.TrimSpace(q.Get("person"))
	req.From, req.To = v.parsePeriod()
	return req
}

// parsePeriod returns the period from the start of the date "from" to the end of the date
// "to", in UTC. An invalid period aborts the page.
func (v *userRequest) parsePeriod() (from, to time.Time) {
	from, to, err := events.Period(v.URL.Query().Get("from"), v.URL.Query().Get("to"))
	if err != nil {
		v.abortPage(http.StatusUnprocessableEntity, "%v", err)
	}
	return from, to
}

// readsEverything reports whether the user may read all runs, as the audit log requires.
func (v *userRequest) readsEverything() bool {
	me, _ := queryService[events.Me](v, events.VerbMe, struct{}{})
	return me.ReadsEverything
}

// writeReportCSV writes every page of the report of changes, in the format of penstock
// audit report.
func writeReportCSV(v *userRequest, out io.Writer) error {
	_, err := io.WriteString(out, "\ufeff") // without it, Excel misreads names that are not ASCII
	if err == nil {
		err = sheet.Write(out, sheet.ChangeHeader())
	}
	req := parseReportFilter(v)
	for more := true; more && err == nil; more = req.After != 0 {
		part := queryRequired[events.Report](v, events.VerbAuditReport, req)
		rows := make([][]string, len(part.Changes))
		for i, c := range part.Changes {
			rows[i] = sheet.ChangeRow(c)
		}
		err, req.After, v.partialExport = sheet.Write(out, rows...), part.Next, v.partialExport || part.Hidden > 0
	}
	return err
}
