package console

import (
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

var commitHashPattern = regexp.MustCompile(`^[0-9a-fA-F]{7,64}$`)

// isCommitHash reports whether text can be a full or abbreviated commit hash.
func isCommitHash(text string) bool { return commitHashPattern.MatchString(text) }

// commitBody is the data for the page that shows where a commit is deployed.
type commitBody struct {
	events.CommitStatus
	Rows []commitRow
}

// commitRow is a commit's status in one environment.
type commitRow struct {
	events.CommitEnvironment
	Badge        badge
	Why          string
	SupersededBy string
}

// commitStatuses has the badge of each status, and its explanation if no run has a
// better one.
var commitStatuses = map[string]struct {
	badge
	why string
}{
	events.CommitLive:        {badge{"check", "Live", "good"}, ""},
	events.CommitPartlyLive:  {badge{"warn", "Partly live", "people"}, ""},
	events.CommitDeploying:   {badge{"work", "Deploying", "work"}, "Its deployment is in progress."},
	events.CommitWaiting:     {badge{"clock", "Waiting", "people"}, "Its run has not reached this environment yet."},
	events.CommitRolledBack:  {badge{"undo", "Rolled back", "bad"}, "It was deployed here and then rolled back."},
	events.CommitReplaced:    {badge{"arrow", "No longer live", "still"}, "An older version replaced it, or the application was stopped."},
	events.CommitFailed:      {badge{"x", "Failed", "bad"}, "Its deployment failed."},
	events.CommitRunEnded:    {badge{"slash", "Not live", "still"}, "Its run ended without deploying it here."},
	events.CommitNotDeployed: {badge{"slash", "Not live", "still"}, "No run that you can read is deploying it here."},
	events.CommitUnknown:     {badge{"warn", "Unknown", "still"}, "No build has reported whether the live version includes it."},
}

func commitPage(v *userRequest) page {
	b := commitBody{CommitStatus: queryRequired[events.CommitStatus](v, events.VerbCommitStatus, events.FindCommit{Commit: strings.TrimSpace(v.PathValue("commit"))})}
	for _, e := range b.Environments {
		var run events.CommitRun
		if i := slices.IndexFunc(b.Runs, func(r events.CommitRun) bool { return r.ID == e.Run }); i >= 0 {
			run = b.Runs[i]
		}
		b.Rows = append(b.Rows, newCommitRow(e, run))
	}
	return page{Name: "commit", Title: "Commit " + shortID(b.Commit), Tab: "/runs", Body: b}
}

// newCommitRow explains a status. run is empty if the user may not read it.
func newCommitRow(e events.CommitEnvironment, run events.CommitRun) commitRow {
	status, known := commitStatuses[e.Status]
	if !known {
		status = commitStatuses[events.CommitUnknown]
	}
	row := commitRow{CommitEnvironment: e, Badge: status.badge, Why: status.why}
	switch {
	case e.Status == events.CommitPartlyLive:
		row.Why = "It is live in " + render.And(e.Artifacts) + ". Other artifacts are from commits that are not known to include it."
	case e.Status == events.CommitUnknown && e.Uncertain != "":
		note := describeUncertainty(e.Uncertain)
		row.Badge, row.Why = note.badge, note.Why
	case run.ID == "":
	case e.Status == events.CommitWaiting || e.Status == events.CommitDeploying:
		if run.Short != "" {
			row.Why = render.Sentence(run.Short)
		}
	case e.Status == events.CommitRunEnded && run.Outcome != events.Succeeded:
		row.Badge, row.Why, row.SupersededBy = runBadge(run.RunView), render.Sentence(statusReason(run.RunView)), run.SupersededBy
	case e.Status == events.CommitFailed && run.End != nil:
		row.Why = render.Sentence(statusReason(run.RunView))
	}
	return row
}
