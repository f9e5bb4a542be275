package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestBacktest_JoinsPagesAndSetsExitCode(t *testing.T) {
	f := newFakeEngine(t)
	blocked := events.BacktestRun{Run: "k3f9", Title: "Round totals", StartedAt: now, Outcome: events.Succeeded, Result: events.BacktestBlocked,
		RolledBack: []events.BacktestRollback{{Environment: "production", At: now}},
		Clauses: []events.BacktestClause{{Result: events.BacktestBlocked, Kind: events.ClauseGate, Document: "Workflow/release", State: "verify", Name: "findings",
			Source: "scan.critical == 0 && scan.high == 0", Part: "scan.high == 0", Values: map[string]string{"scan.high": "2"}}}}
	pages := []any{events.BacktestPage{Tested: 3, Next: "7@x", Untested: []string{"Workflow release: invariant removed"}}, events.BacktestPage{Tested: 2, Differences: []events.BacktestRun{blocked}}}
	f.stubResults(events.VerbBacktest, pages...)
	got := runCLIWithStdin(t, "kind: Policy", "backtest", "-f", "-")
	for _, want := range []string{`gate "findings" of Workflow/release at verify: scan.high == 0`, "(scan.high = 2)", "rolled back in production", "invariant removed", "Tested 5 runs", "1 blocked (1 later rolled back)"} {
		if got.code != exitFailed || !strings.Contains(got.out, want) {
			t.Errorf("exit %d, want %q in:\n%s%s", got.code, want, got.out, got.stderr)
		}
	}
	if cursor := lastRequest[events.Backtest](f, events.VerbBacktest).Cursor; cursor != "7@x" {
		t.Errorf("the second page was requested with the cursor %q", cursor)
	}

	f.stubResults(events.VerbBacktest, events.BacktestPage{Tested: 4})
	var out backtestOutput
	got = runCLIWithStdin(t, "kind: Policy", "backtest", "-f", "-", "-o", "json")
	if err := json.Unmarshal([]byte(got.out), &out); err != nil || got.code != 0 || out.Tested != 4 {
		t.Errorf("exit %d: %s%s", got.code, got.out, got.stderr)
	}

	f.stubResults(events.VerbBacktest, events.BacktestPage{Hidden: 4})
	if got = runCLIWithStdin(t, "kind: Policy", "backtest", "-f", "-"); got.code != exitDenied {
		t.Errorf("no readable run: exit %d: %s%s", got.code, got.out, got.stderr)
	}
}
