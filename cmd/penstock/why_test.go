package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// fourEyesRule returns a four-eyes rule that currently fails.
func fourEyesRule() events.RuleReason {
	return events.RuleReason{Name: "four eyes", Of: "Environment/production", At: "environments.yaml:14:19",
		Source: "approvals.exists(a, a.user != run.requestedBy && !(a.user in run.authors))", Value: false, Missing: "someone other than ana must approve",
		Parts: []events.EvaluationPart{
			{Source: "approvals.exists(a, a.user != run.requestedBy && !(a.user in run.authors))", Value: false},
			{Source: "approvals", Depth: 1, Value: []any{}},
			{Source: "run.requestedBy", Depth: 1, Value: "ana"},
			{Source: "run.authors", Depth: 1, Value: []any{"ana"}}},
		Residual: `approvals.exists(a, a.user != "ana" && !(a.user in ["ana"]))`}
}

func TestWhy_ShowsRulesWithInputs(t *testing.T) {
	f := newFakeEngine(t)
	r := approvalWaitReason("production: someone other than ana must approve")
	r.Rules = []events.RuleReason{
		{Name: "quorum", Of: "Workflow/checkout-release", Source: "2 × release-manager", Value: false, Missing: r.Missing[0]},
		{Name: "auto", Of: "Workflow/checkout-release", At: "release.yaml:40:15", Source: `run.labels["risk"] == "low"`, Error: "no such key: risk"},
		fourEyesRule(),
		{Name: "signed", Of: "Policy/supply-chain", At: "policies.yaml:9:19", Source: "attestations.exists(a, a.verified)", Value: true}}
	r.Cannot = append(r.Cannot, "zoe has no role that can approve runs of checkout-release")
	lock := withSummary(events.WaitReason{State: "staging", What: events.WaitLock, Environment: "staging", Holder: "aaaa", Place: 2,
		HolderSince: ptr(ago(40 * time.Minute)), Next: []string{"penstock why aaaa"}})
	waiting := []events.WaitReason{r, lock, frozenWaitReason()}
	f.stubResults(events.VerbWhy, events.WhyView{Run: waitingRun(), Short: render.Waiting(waiting), Waiting: waiting})
	args := []string{"why", "k3f9"}
	checkGolden(t, "why-rules", args, runCLI(t, args...))
}

func TestWhy_ExplainsRecord(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbWhy, events.WhyView{Run: waitingRun(), Waiting: waitingRun().Waiting,
		At: &events.RecordWhy{Record: 9, Time: ago(3 * time.Minute), Cause: "ana approved: looks good",
			Answer: "rejected: ana is an author of this change", Decisions: []events.RuleReason{fourEyesRule()},
			Happened: []string{"Did not count ana's approval: ana is an author of this change"}}})
	args := []string{"why", "k3f9", "--at", "9"}
	checkGolden(t, "why-at", args, runCLI(t, args...))
	if q := lastRequest[events.GetRun](f, events.VerbWhy); q.At != 9 {
		t.Errorf("asked %+v", q)
	}
	if got := runCLI(t, "why", "k3f9", "--at", "0"); got.code != exitUsage {
		t.Errorf("record 0: exit %d, %s", got.code, got.stderr)
	}
}

func TestWhy_EndedRun(t *testing.T) {
	f := newFakeEngine(t)
	run := doneRun(events.Failed)
	run.Message, run.End = "", &events.EndReason{Cause: events.EndedByState, State: "verify", Outcome: events.Failed, Message: "tests: 2 tests failed"}
	f.stubResults(events.VerbWhy, events.WhyView{Run: run, Short: render.End(run.Outcome, *run.End),
		Ended: []string{"build succeeded", "verify failed: tests: 2 tests failed", "stopped"}})
	args := []string{"why", "k3f9"}
	checkGolden(t, "why-ended", args, runCLI(t, args...))
}

func frozenWaitReason() events.WaitReason {
	return withSummary(events.WaitReason{State: "production", What: events.WaitWindow, Environment: "production", Until: ptr(now.Add(13 * time.Hour)),
		Closure: &events.Closure{Kind: events.ClosedByFreeze, Reason: "year end"}})
}

func TestWhy_ShowsLocalTimes(t *testing.T) {
	var out strings.Builder
	a := newApp(strings.NewReader(""), &out, io.Discard)
	a.now = func() time.Time { return now.In(time.FixedZone("PST", -8*60*60)) }
	a.printWhy(events.WhyView{Run: waitingRun(), Waiting: []events.WaitReason{frozenWaitReason()}})
	if want := "production: Waiting for production to open at 20:00 PST: deployments are frozen (year end)\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("want %q:\n%s", want, &out)
	}
}

func TestWhy_UsesSentencesOfOlderServer(t *testing.T) {
	f := newFakeEngine(t)
	closed := frozenWaitReason()
	closed.Closure, closed.Summary = nil, "environment production is closed: frozen: year end"
	ended := doneRun(events.Failed)
	ended.End = nil
	for want, why := range map[string]events.WhyView{
		closed.Summary:            {Run: waitingRun(), Short: closed.Summary, Waiting: []events.WaitReason{closed}},
		"failed in state stopped": {Run: ended, Short: "failed in state stopped"},
	} {
		f.stubResults(events.VerbWhy, why)
		if got := runCLI(t, "why", "k3f9"); strings.Count(got.out, want) != 1 {
			t.Errorf("want %q once:\n%s", want, got.out)
		}
	}
}

func TestDecisionTimes_AreLocal(t *testing.T) {
	var out strings.Builder
	a := newApp(strings.NewReader(""), &out, &out)
	a.now = func() time.Time { return now.In(time.FixedZone("PST", -8*60*60)) }
	run := waitingRun()
	run.Decisions = []events.DecisionView{{State: "approve", By: "li", Decision: events.Defer, At: ago(5 * time.Minute), From: ptr(now.Add(10 * time.Hour))}}
	run.Waiting[0].Have = []string{"li (lead) approved at 14:55 UTC, effective Mar 3, 2026 01:00 UTC"}
	a.printWhy(events.WhyView{Run: run, Waiting: run.Waiting})
	a.printRun(run)
	a.printApprovalSummary(run, run.Waiting[0], nil)
	a.printWhy(events.WhyView{Run: run, Ended: []string{"li (lead) approved at Mar 2, 2026 14:55 UTC: fine"}})
	for want, count := range map[string]int{"approved at 06:55 PST, effective 17:00 PST\n": 3, "approved, effective 17:00 PST": 1, "approved at 06:55 PST: fine\n": 1, " UTC": 0} {
		if strings.Count(out.String(), want) != count {
			t.Errorf("want %q %d times:\n%s", want, count, &out)
		}
	}
}

func TestWhy_ShowsErrorOnceWithOutputBelow(t *testing.T) {
	f := newFakeEngine(t)
	run := doneRun(events.Failed)
	run.End = &events.EndReason{Cause: events.EndedByError, State: "build", Message: "sh failed with exit code 3"}
	f.stubResults(events.VerbWhy, events.WhyView{Run: run, Ended: []string{"build failed: sh failed with exit code 3\noops"}})
	if got := runCLI(t, "why", "k3f9"); strings.Count(got.out, "exit code 3") != 1 || !strings.HasSuffix(got.out, "exit code 3\n    | oops\n") {
		t.Errorf("got:\n%s", got.out)
	}
}

func TestDescribeRule(t *testing.T) {
	for want, r := range map[string]events.RuleReason{
		`Rule "never" fails`:                       {Name: "never", Of: "Environment/production", Value: false},
		`Rule "reject" passes`:                     {Name: "reject", Of: "Policy/all", Value: true},
		"The condition for rejection is not met":   {Name: "reject", Of: "Workflow/release", Value: false},
		`The "when" condition cannot be evaluated`: {Name: "when", Of: "Workflow/release", Error: "no such key"},
	} {
		if subject, result := describeRule(r); subject+" "+result != want {
			t.Errorf("got %q %q, want %q", subject, result, want)
		}
	}
}
