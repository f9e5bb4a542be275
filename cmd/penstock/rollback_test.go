package main

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// shopHistory returns the history of an environment in which v2 was rolled back to
// v1.
func shopHistory() events.History {
	v1, v2 := "sha256:"+strings.Repeat("11", 32), "sha256:"+strings.Repeat("22", 32)
	return events.History{Environment: "production", Deployments: []events.DeploymentView{
		{At: ago(time.Minute), Artifact: v1, Commit: strings.Repeat("1", 40), Run: "d4d4", Title: "roll back production", StartedBy: "li", Kind: events.KindRollback, Status: events.DeploymentLive, Order: "older"},
		{At: ago(time.Hour), Artifact: v2, Commit: strings.Repeat("2", 40), Run: "b2b2", Title: "shop 2", StartedBy: "marta", ApprovedBy: []string{"li", "ana"},
			Kind: events.KindDeploy, Status: events.DeploymentRolledBack, Marks: []events.MarkView{{Artifact: v2, By: "li", Reason: "corrupts orders"}}},
		{At: ago(3 * time.Hour), Run: "c3c3", Title: "stop production", StartedBy: "li", Kind: events.KindStop, Status: events.DeploymentReplaced},
		{At: ago(26 * time.Hour), Artifact: v1, Commit: strings.Repeat("1", 40), Run: "a1a1", Title: "shop 1", StartedBy: "marta", Kind: events.KindDeploy, Status: events.DeploymentReplaced, Order: "older"},
		{At: ago(50 * time.Hour), Artifact: "sha256:00", Artifacts: []events.ArtifactView{{Name: "web", Artifact: "sha256:00"}, {Name: "worker", Artifact: "sha256:01"}}, Run: "0000", Status: events.DeploymentReplaced}}}
}

func TestHistory_Golden(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbEnvHistory, shopHistory())
	args := []string{"history", "production", "--all"}
	checkGolden(t, "history", args, runCLI(t, args...))
	if q := lastRequest[events.ReadHistory](f, events.VerbEnvHistory); !q.All {
		t.Errorf("--all requested %+v", q)
	}
}

func shopPlan() events.RollbackPlan {
	history := shopHistory().Deployments
	return events.RollbackPlan{ID: "plan-1", Environment: "production", Current: &history[1], Target: history[3], MayHold: true,
		CommitsRemoved: new(1), Commits: []events.Commit{{Commit: history[1].Commit, Subject: "raise \x1b[2Jprices", Author: "ana"}},
		Tasks:     []events.EnvironmentTask{{Run: "b2b2", State: "migrate", Kind: "sql", At: ago(time.Hour)}},
		Approvals: []events.PlannedApproval{{State: "approve", Missing: []string{"needs 1 approval from release-manager"}, Can: []string{"ana", "li"}}}}
}

// newFakeWithRollback returns a fake engine that plans and starts rollbacks and
// restarts.
func newFakeWithRollback(t *testing.T) *fakeEngine {
	f, started := newFakeEngine(t), events.Redeployment{Run: events.RunView{ID: "d4d4"}, Plan: shopPlan()}
	f.stubResults(events.VerbEnvRollbackPlan, shopPlan())
	f.stubResults(events.VerbEnvRollback, started)
	f.stubResults(events.VerbEnvRestart, started)
	return f
}

func TestRollback_StartsThePlanThatItShows(t *testing.T) {
	f := newFakeWithRollback(t)
	args := []string{"rollback", "production", "--to", "a1", "--hold"}
	checkGolden(t, "rollback", args, runCLI(t, args...))
	if r := lastRequest[events.RollbackEnvironment](f, events.VerbEnvRollback); r.Expect != "plan-1" || r.To != "a1" || !r.Hold || r.ID == "" || r.Reason == "" {
		t.Errorf("requested %+v", r)
	}
	if q := lastRequest[events.PlanRollback](f, events.VerbEnvRollbackPlan); q.To != "a1" {
		t.Errorf("planned %+v", q)
	}
}

func TestRollback_Confirmation(t *testing.T) {
	for name, c := range map[string]struct {
		typed   string
		flags   []string
		code    int
		started bool
	}{
		"yes":     {"y\n", nil, exitOK, true},
		"no":      {"\n", nil, exitFailed, false},
		"--yes":   {"n\n", []string{"--yes"}, exitOK, true},
		"dry run": {"y\n", []string{"--dry-run"}, exitOK, false},
		"JSON":    {"n\n", []string{"-o", "json"}, exitFailed, false},
	} {
		f := newFakeWithRollback(t)
		got := runInteractive(t, c.typed, false, append([]string{"rollback", "production"}, c.flags...)...)
		if started := len(f.requests[events.VerbEnvRollback]) > 0; got.code != c.code || started != c.started || !strings.Contains(got.out+got.stderr, "Commits removed:") {
			t.Errorf("%s: exit %d, started %v\n%s%s", name, got.code, started, got.out, got.stderr)
		}
	}
}

func TestRollback_HoldWithoutPermissionStartsNothing(t *testing.T) {
	f, plan := newFakeWithRollback(t), shopPlan()
	plan.MayHold = false
	f.stubResults(events.VerbEnvRollbackPlan, plan)
	if got := runCLI(t, "rollback", "production", "--hold"); got.code != exitDenied || len(f.requests[events.VerbEnvRollback]) > 0 {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

var redeployCommands = map[string][]string{
	events.VerbEnvRollback: {"rollback", "production"},
	events.VerbEnvRestart:  {"environments", "restart", "production"},
}

func TestRedeploy_JSONKeepsItsFields(t *testing.T) {
	newFakeWithRollback(t)
	target := shopPlan().Target
	want := map[string]any{"environment": "production", "run": "d4d4", "artifact": target.Artifact, "commit": target.Commit, "record": 14.0, "status": events.StatusApplied}
	for _, args := range redeployCommands {
		got := runCLI(t, append(args, "-o", "json")...)
		var out map[string]any
		if err := json.Unmarshal([]byte(got.out), &out); err != nil || got.stderr != "" || out["plan"] == nil {
			t.Fatalf("%q: %v\n%s%s", args, err, got.out, got.stderr)
		}
		if delete(out, "plan"); !maps.Equal(out, want) {
			t.Errorf("%q printed %v, want %v", args, out, want)
		}
	}
}

func TestRedeploy_AsksForSecretInputs(t *testing.T) {
	f := newFakeWithRollback(t)
	for verb, args := range redeployCommands {
		f.stubRequiresToken(verb, tokenFromSecrets, events.Redeployment{Run: events.RunView{ID: "d4d4"}, Plan: shopPlan()})
		if got := runCLI(t, args...); got.code != exitUsage || !strings.Contains(got.stderr, "--secret token=FILE") {
			t.Errorf("%q without a terminal: exit %d\n%s", args, got.code, got.stderr)
		}
		if got := runInteractive(t, "y\n", false, args...); got.code != exitOK || lastRequest[events.RestartEnvironment](f, verb).Secrets["token"] != "y" {
			t.Errorf("%q on a terminal: exit %d\n%s", args, got.code, got.stderr)
		}
	}
}

func TestGet_SupersededRunShowsReason(t *testing.T) {
	const reason = "superseded in state approve: production already runs a newer version"
	newFakeEngine(t).stubResults(events.VerbGet, events.RunView{ID: "k3f9", Status: "done", Outcome: events.Superseded, Short: reason})
	if got := runCLI(t, "get", "k3f9", "--exit-status"); got.code != exitRunFailed || !strings.Contains(got.out, reason) || !strings.Contains(got.stderr, reason) {
		t.Errorf("exit %d\n%s%s", got.code, got.out, got.stderr)
	}
}

func TestApproveShowsWarnings(t *testing.T) {
	const warning = "This is a downgrade: it removes 3 commits"
	f, why := newFakeWithWaitingRun(t), whyPendingApproval()
	why.Waiting[0].Warnings = []string{warning}
	f.stubResults(events.VerbWhy, why)
	if got := runInteractive(t, "n\n", false, "approve", "k3f9"); !strings.Contains(got.stderr, warning) {
		t.Errorf("the warning is missing:\n%s", got.stderr)
	}
}

func TestLogs_ApplicationOutputByLine(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbEnvOutput, events.DeployedOutput{Chunks: []events.DeployedChunk{{Instance: "1", Text: "one\ntw"}, {Instance: "2", Text: "other\n"}}, Next: "a"},
		events.DeployedOutput{Chunks: []events.DeployedChunk{{Instance: "1", Text: "o\n"}}, Next: "b"}, events.DeployedOutput{Next: "b"})
	got := runCLI(t, "logs", "--environment", "production")
	if q := lastRequest[events.ReadDeployed](f, events.VerbEnvOutput); got.code != 0 || got.out != "one\nother\ntwo\n" || q.After != "b" || q.Wait != 0 {
		t.Errorf("exit %d, asked %+v\n%s%s", got.code, q, got.out, got.stderr)
	}
	if got := runCLI(t, "logs", "k3f9", "--environment", "production"); got.code != exitUsage {
		t.Errorf("a run and an environment: exit %d\n%s", got.code, got.stderr)
	}
}

func TestEnvironmentsRemove_PrintsRun(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbEnvStop, events.RunView{ID: "k3f9", Title: "remove review"})
	got := runCLI(t, "environments", "remove", "review", "-m", "merged")
	if r := lastRequest[events.StopEnvironment](f, events.VerbEnvStop); got.code != 0 || !r.Remove || r.Reason != "merged" || r.ID == "" || !strings.Contains(got.out, "started run k3f9: remove review") {
		t.Errorf("exit %d, asked %+v\n%s%s", got.code, r, got.out, got.stderr)
	}
}
