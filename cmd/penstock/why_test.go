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
