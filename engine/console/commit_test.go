package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestCommit_ExplainsEachEnvironment(t *testing.T) {
	t.Parallel()
	status := events.CommitStatus{Commit: "4f3f3a4b", Subject: "Round <totals>", Abbreviated: true, Total: 120,
		Environments: []events.CommitEnvironment{
			{Environment: "eu", Status: events.CommitWaiting, Run: "r2"},
			{Environment: "us", Status: events.CommitRunEnded, Run: "r1"},
			{Environment: "asia", Status: events.CommitRolledBack, Run: "r0", EndedBy: "r9"},
			{Environment: "edge", Status: events.CommitPartlyLive, Artifacts: []string{"api"}},
			{Environment: "lab", Status: "from a later version"},
			{Environment: "staging", Status: events.CommitLive, Live: "9b2f1c00", Run: "r2"}},
		Runs: []events.CommitRun{{RunView: events.RunView{ID: "r2", Title: "batch", Short: "Waiting for a release manager"}},
			{RunView: events.RunView{ID: "r1", Title: "older", Status: "done", Outcome: events.Superseded}, SupersededBy: "r2"}}}
	w := httpGet(newTestConsole(fakeService{events.VerbCommitStatus: status}), "marta's", "/commits/4f3f3a4")
	assertPageShows(t, w, "Round &lt;totals&gt;", "Showing 6 of 120", "eu", "Waiting for a release manager.", "us", "Superseded", `by <a href="/runs/r2"`,
		"asia", "Rolled back", `href="/runs/r9"`, "edge", "It is live in api.", "lab", "Unknown", "staging", "Included in", "9b2f1c00", "batch", "first 8 digits")
	if n := strings.Count(w.Body.String(), "</svg>Live</span>"); n != 1 {
		t.Errorf("%d environments are shown as live, want 1", n)
	}
	for want, status := range map[string]events.CommitStatus{
		"This commit is unknown":   {Commit: "4f3f3a4"},
		"has not finished":         {Commit: "4f3f3a4", MoreRuns: true},
		`href="/commits/4f3f3a41"`: {Commit: "4f3f3a4", Candidates: []string{"4f3f3a40", "4f3f3a41"}},
	} {
		assertPageShows(t, httpGet(newTestConsole(fakeService{events.VerbCommitStatus: status}), "marta's", "/commits/4f3f3a4"), want)
	}
}
