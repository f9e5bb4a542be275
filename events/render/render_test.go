package render

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// linesOf returns the lines of the row with a label, separated by " | ".
func linesOf(rows []Row, label string) string {
	var lines []string
	for _, row := range rows {
		for _, l := range row.Lines {
			if row.Label == label {
				lines = append(lines, l.Join(strings.Clone, strings.Clone, func(t time.Time) string { return t.Format(time.DateOnly) }))
			}
		}
	}
	return strings.Join(lines, " | ")
}

func TestRollback(t *testing.T) {
	day := time.Date(2026, 3, 2, 0, 0, 0, 0, time.UTC)
	commits := []events.Commit{{Commit: "2222222222222222", Subject: "raise prices", Author: "ana"}}
	for name, c := range map[string]struct {
		plan        events.RollbackPlan
		label, want string
	}{
		"target":  {events.RollbackPlan{Target: events.DeploymentView{Artifact: "sha256:11", Commit: "1f", Title: "shop 1", Run: "a1", At: day}}, "Roll back to", "commit 1f (sha256:11) | shop 1, run a1, 2026-03-02"},
		"stopped": {events.RollbackPlan{}, "Current version", "none (the environment is stopped)"},
		"current in progress": {events.RollbackPlan{Current: &events.DeploymentView{Artifact: "sha256:22", Run: "b2", Status: events.DeploymentInProgress}},
			"Current version", "sha256:22, still being deployed | run b2"},
		"named artifacts": {events.RollbackPlan{Target: events.DeploymentView{Run: "a1", Artifacts: []events.ArtifactView{{Name: "api", Artifact: "a", Commit: "1f"}, {Name: "web", Artifact: "b", Commit: "1f"}, {Name: "worker", Artifact: "c"}}}},
			"Roll back to", "commit 1f (api=a, web=b), worker=c | run a1"},
		"unknown commits are not zero": {events.RollbackPlan{}, "Commits removed", "unknown"},
		"no commits":                   {events.RollbackPlan{CommitsRemoved: new(0)}, "Commits removed", "none"},
		"settings only":                {events.RollbackPlan{SettingsOnly: true}, "Commits removed", "none, only the deploy settings change"},
		"only the count":               {events.RollbackPlan{CommitsRemoved: new(3)}, "Commits removed", "3"},
		"some commits listed":          {events.RollbackPlan{CommitsRemoved: new(3), Commits: commits}, "Commits removed", "3 | 222222222222 raise prices (ana) | and 2 more"},
		"commits without a count":      {events.RollbackPlan{Commits: commits}, "Commits removed", "at least 1 | 222222222222 raise prices (ana)"},
		"tasks":                        {events.RollbackPlan{Tasks: []events.EnvironmentTask{{Run: "b2", State: "migrate", Kind: "sql", At: day}}}, "Tasks not undone", "migrate (sql), run b2, 2026-03-02"},
		"no approvals":                 {events.RollbackPlan{}, "Approvals", "none needed"},
		"approvals": {events.RollbackPlan{Approvals: []events.PlannedApproval{{Missing: []string{"1 more lead"}, Can: []string{"li", "marta"}}, {Missing: []string{"1 more dba"}}}},
			"Approvals", "1 more lead | li and marta can approve | 1 more dba | nobody can approve it now"},
		"expedited": {events.RollbackPlan{Expedited: true}, "Approvals", "none: your role skips approvals and deployment windows | Another person must review this rollback afterward."},
		"canary":    {events.RollbackPlan{Cancels: "c3"}, "Cancels", "the canary in progress, run c3"},
		"secrets":   {events.RollbackPlan{Secrets: []string{"key", "token"}}, "Secret inputs", "key, token"},
		"blockers":  {events.RollbackPlan{Blockers: []string{"One.", "Two."}}, "Blocked", "One. | Two."},
		"warnings":  {events.RollbackPlan{Warnings: []string{"Careful."}}, "Warning", "Careful."},
	} {
		if got := linesOf(Rollback(&c.plan), c.label); got != c.want {
			t.Errorf("%s: %s is %q, want %q", name, c.label, got, c.want)
		}
	}
}

func TestRollback_LongListsAreBounded(t *testing.T) {
	plan := events.RollbackPlan{CommitsRemoved: new(500)}
	for i := range 100 {
		plan.Commits = append(plan.Commits, events.Commit{Commit: fmt.Sprint(i)})
		plan.Tasks = append(plan.Tasks, events.EnvironmentTask{State: fmt.Sprint("task", i)})
	}
	rows := Rollback(&plan)
	if got := linesOf(rows, "Commits removed"); !strings.HasSuffix(got, "| 9 | and 490 more") {
		t.Errorf("commits: %s", got)
	}
	if got := linesOf(rows, "Tasks not undone"); !strings.HasPrefix(got, "90 earlier tasks | task90 |") || !strings.HasSuffix(got, "task99") {
		t.Errorf("tasks: %s", got)
	}
}

func TestRollback_JobsDoNotBuryMigrations(t *testing.T) {
	plan := events.RollbackPlan{Tasks: []events.EnvironmentTask{
		{State: "command", Kind: "run", Live: true, Outcome: events.TimedOut},
		{State: "migrate", Kind: "run", Outcome: events.Failed},
		{State: "cleanup", Kind: "run", Live: true, Outcome: events.Failed},
	}}
	for i := range 30 {
		plan.Tasks = append(plan.Tasks, events.EnvironmentTask{Run: fmt.Sprint("r", i), State: "cleanup", Kind: "run", Live: true})
	}
	want := "migrate (run) failed | command (live version) timed out | cleanup (live version) ran 31 times (1 unsuccessful), most recently, run r29"
	if got := linesOf(Rollback(&plan), "Tasks not undone"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDifferences(t *testing.T) {
	live := &events.ArtifactView{}
	got := Differences([]events.EnvironmentComparison{{With: "staging", Artifacts: []events.ArtifactComparison{
		{Here: live, There: live, Relation: events.RelationBehind, Commits: 1},
		{Name: "api", Here: live, There: live, Relation: events.RelationBehind},
		{Name: "cron", Here: live, There: live, Relation: events.RelationSame},
		{Name: "mail", There: live, Relation: events.RelationUnknown},
		{Name: "web", Here: live, There: live, Relation: events.RelationAhead, Commits: 2},
		{Name: "worker", Here: live, There: live, Relation: events.RelationUnknown},
	}}})
	want := []string{"1 commit behind staging", "api: behind staging", "web: 2 commits ahead of staging", "worker: differs from staging, order unknown"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
