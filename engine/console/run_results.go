package console

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// Rows of each list on a run's page, and on its results page.
const (
	previewRows    = 15
	resultPageRows = 100
)

// resultsPanel is the evidence about a run: its commits, tests, findings, earlier
// deployments and reports.
type resultsPanel struct {
	events.RunResults
	Ranges []commitRange

	rows  int        // rows to show of each list
	query url.Values // the position in each list on the results page; nil on the run's page
}

// loadResults returns the results of a run, with its commits if withCommits is set.
// Whatever cannot be read becomes a warning.
func loadResults(v *userRequest, run string, withCommits bool) *resultsPanel {
	results, err := queryService[events.RunResults](v, events.VerbResults, events.GetResults{Run: run})
	p := &resultsPanel{RunResults: results, rows: previewRows}
	if p.Run = run; err != nil {
		p.Warnings = []string{"Test and scan results could not be loaded"}
	}
	if withCommits {
		var ok bool
		if p.Ranges, ok = loadCommitRanges(v, run, p.Environments); !ok {
			p.Warnings = append(p.Warnings, "The commits could not be loaded")
		}
	}
	return p
}

// resultsBody is the data for the page that lists all results of a run.
type resultsBody struct {
	Run     events.RunView
	Results *resultsPanel
}

func resultsPage(v *userRequest) page {
	b := resultsBody{Run: queryRequired[events.WhyView](v, events.VerbWhy, events.GetRun{Run: v.PathValue("run")}).Run}
	if v.pageErr != nil {
		return page{}
	}
	b.Results = loadResults(v, b.Run.ID, true)
	b.Results.rows, b.Results.query = resultPageRows, v.URL.Query()
	return page{Name: "results", Title: "Results of " + b.Run.Title, Tab: "/runs", Run: b.Run.ID, Body: b}
}

// focusOn drops the results that neither belong to a state nor need attention.
func (p *resultsPanel) focusOn(state string) {
	in := func(run, path string) bool { return run == p.Run && topState(path) == state }
	p.Tests = slices.DeleteFunc(p.Tests, func(t events.TestResult) bool { return t.Failed == 0 && !in(t.Run, t.State) })
	p.Scans = slices.DeleteFunc(p.Scans, func(s events.ScanResult) bool {
		return !in(s.Run, s.State) && !slices.ContainsFunc(s.Findings, needsReview)
	})
	p.Reports = slices.DeleteFunc(p.Reports, func(r events.ReportFile) bool {
		return !in(r.Run, r.State) && !slices.ContainsFunc(p.Tests, func(t events.TestResult) bool { return t.Run == r.Run && t.State == r.State }) &&
			!slices.ContainsFunc(p.Scans, func(s events.ScanResult) bool { return s.Run == r.Run && s.State == r.State })
	})
	p.Deployments = nil
}

// needsReview reports whether a finding is severe and was compared with a live version
// without being found there.
func needsReview(f events.Finding) bool {
	return isSevere(f) && f.Status != events.FindingLive && f.Status != ""
}

func isSevere(f events.Finding) bool { return f.Severity == "critical" || f.Severity == "high" }

// rowWindow is the visible part of a list.
type rowWindow[T any] struct {
	Rows            []T
	First, Last, Of int    // positions, starting at 1
	Previous, Next  string // URLs of the adjacent pages
	All             string // on the run's page, the URL of the whole list
}

// windowOf returns the part of a list to show. name is its query parameter and anchor.
func windowOf[T any](p *resultsPanel, name string, all []T) rowWindow[T] {
	from, _ := strconv.Atoi(p.query.Get(name))
	if from < 0 || from >= len(all) {
		from = 0
	}
	to := min(from+p.rows, len(all))
	w := rowWindow[T]{Rows: all[from:to], First: from + 1, Last: to, Of: len(all)}
	link := func(from int) string { return p.URL() + "?" + name + "=" + strconv.Itoa(from) + "#" + name }
	switch {
	case to < len(all) && p.query == nil:
		w.All = p.URL() + "#" + name
	case to < len(all):
		w.Next = link(to)
	}
	if from > 0 {
		w.Previous = link(max(0, from-p.rows))
	}
	return w
}

// URL returns the address of the results page.
func (p *resultsPanel) URL() string { return "/runs/" + url.PathEscape(p.Run) + "/results" }

// taskLink refers to the output of a task, which may belong to a related run.
type taskLink struct{ State, URL, OtherRun string }

// Task returns the link to a task.
func (p *resultsPanel) Task(run, state string) taskLink {
	l := taskLink{State: state, URL: runStateURL(run, state) + "#log"}
	if run != p.Run {
		l.OtherRun = run
	}
	return l
}

// HasCommits reports whether the commit that the run deploys is known.
func (p *resultsPanel) HasCommits() bool {
	return slices.ContainsFunc(p.Ranges, func(r commitRange) bool { return r.Commit != "" })
}

// rangeRow is a commit, or without one the heading of its range.
type rangeRow struct {
	Range  *commitRange
	Commit *events.Commit
}

// CommitRows returns the ranges and their commits.
func (p *resultsPanel) CommitRows() rowWindow[rangeRow] {
	var rows []rangeRow
	for i := range p.Ranges {
		r := &p.Ranges[i]
		rows = append(rows, rangeRow{Range: r})
		for j := range r.Commits {
			rows = append(rows, rangeRow{r, &r.Commits[j]})
		}
	}
	return windowOf(p, "commits", rows)
}

// testRow is the name of a failed test or, without one, the summary of a test task.
type testRow struct {
	Task    taskLink
	Name    string
	Summary approvalFact
}

// TestRows returns the test tasks, those with failures first, each followed by its
// failed tests.
func (p *resultsPanel) TestRows() rowWindow[testRow] {
	tests := slices.Clone(p.Tests)
	slices.SortStableFunc(tests, func(a, b events.TestResult) int { return min(b.Failed, 1) - min(a.Failed, 1) })
	var rows []testRow
	for _, t := range tests {
		summary := testFact(t.Passed, t.Failed)
		if t.Skipped > 0 {
			summary.Text += ", " + strconv.Itoa(t.Skipped) + " skipped"
		}
		if unnamed := t.Failed - len(t.Failures); unnamed > 0 {
			summary.Text += " (" + strconv.Itoa(unnamed) + " not listed here; see the output)"
		}
		rows = append(rows, testRow{Task: p.Task(t.Run, t.State), Summary: summary})
		for _, name := range t.Failures {
			rows = append(rows, testRow{Name: cmp.Or(name, "(unnamed)")})
		}
	}
	return windowOf(p, "tests", rows)
}

// findingRow is a finding with its labels.
type findingRow struct {
	*events.Finding
	Scan string // path of the scan, if there are several
}

var (
	severityOrder = []string{"critical", "high", "medium", "low"}
	statusOrder   = []string{events.FindingNew, events.FindingUnknown, "", events.FindingLive}
	findingBadges = map[string]badge{
		events.FindingNew:     {"warn", "New", "bad"},
		events.FindingUnknown: {"warn", "Unknown", "people"},
		events.FindingLive:    {"flow", "Already live", "still"},
	}
)

// Badge says whether the finding is new. It is empty if nothing was compared.
func (f findingRow) Badge() badge { return findingBadges[f.Status] }

// Severe reports whether the finding is high or critical.
func (f findingRow) Severe() bool { return isSevere(*f.Finding) }

// FindingRows returns the findings of all scans, with those that need review first.
func (p *resultsPanel) FindingRows() rowWindow[findingRow] {
	var rows []findingRow
	for _, s := range p.Scans {
		for i := range s.Findings {
			row := findingRow{Finding: &s.Findings[i]}
			if len(p.Scans) > 1 {
				row.Scan = s.State
			}
			rows = append(rows, row)
		}
	}
	slices.SortStableFunc(rows, func(a, b findingRow) int {
		return cmp.Or(slices.Index(statusOrder, a.Status)-slices.Index(statusOrder, b.Status),
			slices.Index(severityOrder, a.Severity)-slices.Index(severityOrder, b.Severity))
	})
	slices.SortStableFunc(rows, func(a, b findingRow) int { return boolRank(b.Severe()) - boolRank(a.Severe()) })
	return windowOf(p, "findings", rows)
}

func boolRank(b bool) int {
	if b {
		return 1
	}
	return 0
}

// ScanRows returns the scans.
func (p *resultsPanel) ScanRows() rowWindow[events.ScanResult] { return windowOf(p, "scans", p.Scans) }

// ScanSummary describes what a scan ran and found.
func (*resultsPanel) ScanSummary(s events.ScanResult) string {
	text := render.Count(s.Total, "finding")
	if len(s.Tools) > 0 {
		text += " from " + render.And(render.Limit(s.Tools, 6))
	}
	sentences := []string{text}
	if len(s.Findings) < s.Total {
		sentences = append(sentences, "Only "+strconv.Itoa(len(s.Findings))+" are listed")
	}
	if s.Unknown != "" && (s.Total > 0 || s.Unknown == events.ScanOtherScanner) {
		sentences = append(sentences, "It cannot be fully compared, because "+render.UnknownComparison(s.Unknown))
	}
	return render.Sentence(render.Paragraph(sentences))
}

// Compared names the environments that the findings were compared with.
func (p *resultsPanel) Compared() string { return render.And(render.Limit(p.Environments, 3)) }

// deploymentRow is an earlier deployment of the run's artifacts.
type deploymentRow struct {
	events.PriorDeployment
	Badge badge
	Notes []string
}

func newDeploymentRow(d events.PriorDeployment) deploymentRow {
	row := deploymentRow{PriorDeployment: d, Badge: badge{"warn", "Unknown", "people"}}
	switch status := d.Deployment.Status; {
	case status == events.DeploymentFailed:
		row.Badge = badge{"x", "Failed", "bad"}
	case status == events.DeploymentRolledBack:
		row.Badge = badge{"undo", "Rolled back", "bad"}
	case d.Revoked:
		row.Badge = badge{"x", "Failed later", "bad"}
	case status == events.DeploymentInProgress:
		row.Badge = badge{"work", "Deploying", "work"}
	case status == events.DeploymentLive && d.Uncertain != "" && d.Healthy == d.Instances:
		note := describeUncertainty(d.Uncertain)
		row.Badge, row.Notes = note.badge, []string{note.Why}
	case status == events.DeploymentLive && (d.Healthy < d.Instances || d.Drift != ""):
		row.Badge = badge{"warn", "Unhealthy", "bad"}
	case status == events.DeploymentLive:
		row.Badge = badge{"check", "Live", "good"}
	case status == events.DeploymentReplaced, status == "": // an older deployment is known only as a success
		row.Badge = badge{"arrow", "Replaced", "still"}
	}
	if start := d.Deployment.StartedAt; start != nil && d.Deployment.At.After(*start) {
		row.Notes = append(row.Notes, "Deployed in "+render.Duration(d.Deployment.At.Sub(*start))+".")
	}
	if d.Instances > 0 && (d.Uncertain == "" || d.Healthy < d.Instances) {
		row.Notes = append(row.Notes, strconv.Itoa(d.Healthy)+" of "+render.Count(d.Instances, "instance")+" healthy.")
	}
	if d.Drift != "" {
		row.Notes = append(row.Notes, render.Sentence("Drift: "+d.Drift))
	}
	return row
}

// DeploymentRows returns the earlier deployments, those with problems first.
func (p *resultsPanel) DeploymentRows() rowWindow[deploymentRow] {
	var rows []deploymentRow
	for _, d := range p.Deployments {
		rows = append(rows, newDeploymentRow(d))
	}
	slices.SortStableFunc(rows, func(a, b deploymentRow) int {
		return boolRank(b.Badge.Class == "bad") - boolRank(a.Badge.Class == "bad")
	})
	return windowOf(p, "deployments", rows)
}
