package main

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

func whyPendingApproval() events.WhyView {
	return events.WhyView{Run: waitingRun(), Waiting: waitingRun().Waiting}
}

// newFakeWithWaitingRun returns a fake engine with a run that is waiting for
// approval.
func newFakeWithWaitingRun(t *testing.T) *fakeEngine {
	f := newFakeEngine(t)
	f.stubResults(events.VerbGet, waitingRun())
	return f
}

func TestApprove_BindsToShownContent(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	short := whyPendingApproval() // a run.why response omits the run's inputs
	short.Run.Inputs, short.Run.Path = nil, nil
	f.stubResults(events.VerbWhy, short, events.WhyView{Run: doneRun("succeeded")})
	f.stubResults(events.VerbDecide, nil)
	args := []string{"approve", "k3f9", "--comment", "looks good"}
	checkGolden(t, "approve", args, runCLI(t, args...))
	d := lastRequest[events.Decide](f, events.VerbDecide)
	if d.Run != runID || d.State != "approve" || d.Decision != events.Approve || d.Content != approvalWaitReason().Content || d.Via != "cli" || d.Comment != "looks good" {
		t.Errorf("sent %+v", d)
	}
	if life := d.NotAfter.Sub(now); life <= 0 || life > 15*time.Minute || len(d.ID) != 36 {
		t.Errorf("sent id %q, valid for %s", d.ID, life)
	}
}

func TestApprove_ShowsIncomingCommits(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	f.stubResults(events.VerbWhy, whyPendingApproval())
	f.stubResults(events.VerbDecide, nil)
	f.stubResults(events.VerbChanges, events.Changes{Changes: []events.ChangeView{{Environment: "production", Deployed: "8d1c0b2", Commit: "4f3f3a4", Total: 1, Complete: true,
		Commits: []events.Commit{{Commit: "4f3f3a4", Subject: "Round \x1b[31mtotals", Author: "ana"}}}}})
	got := runCLI(t, "approve", runID, "--yes")
	for _, want := range []string{"4f3f3a4 replaces 8d1c0b2, 1 commit\n", "totals (ana)\n"} {
		if !strings.Contains(got.stderr, want) || strings.Contains(got.stderr, "\x1b[31m") {
			t.Errorf("it does not say %q:\n%s", want, got.stderr)
		}
	}
}

func TestApprove_ShowsMissingApprovals(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	f.stubResults(events.VerbDecide, nil)
	before, olderServer := whyPendingApproval(), whyPendingApproval()
	before.Waiting[0].Seats[0].Taken = 0
	olderServer.Waiting[0].Summary, olderServer.Waiting[0].Missing = "waits for approval", []string{"1 release-manager"}
	for want, after := range map[string]events.WhyView{
		"Waiting for release-manager to approve production (1 of 2 approvals)\n": whyPendingApproval(),
		"Still missing: 1 release-manager\n":                                     olderServer,
	} {
		f.stubResults(events.VerbWhy, before, after)
		if got := runCLI(t, "approve", runID, "approve", "--yes"); got.code != 0 || !strings.HasSuffix(got.out, want) {
			t.Errorf("exit %d, want %q\n%s", got.code, want, got.out)
		}
	}
}

func TestCanDecide(t *testing.T) {
	r := events.WaitReason{People: []events.PersonView{{User: "marta", Can: true}, {User: "ana", Code: events.CannotAuthor}}}
	if !canDecide(r, "marta") || canDecide(r, "ana") || canDecide(r, "zoe") {
		t.Error("without an eligible group, only marta can decide")
	}
	r.People = append(r.People, events.PersonView{Group: "leads", Can: true})
	if canDecide(r, "ana") || !canDecide(r, "zoe") {
		t.Error("an eligible group admits unlisted users, but not excluded ones")
	}
	if !canDecide(events.WaitReason{Can: []string{"marta"}}, "marta") {
		t.Error("without People, a user listed in Can must be able to decide")
	}
}

func TestReject_SendsGivenContentDigest(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	f.stubResults(events.VerbWhy, whyPendingApproval())
	f.stubError(events.VerbDecide, events.CodeConflict, "what is approved has changed since it was shown")
	got := runCLI(t, "reject", runID, "--content", "sha256:old")
	if d := lastRequest[events.Decide](f, events.VerbDecide); got.code != exitFailed || d.Content != "sha256:old" || d.Decision != events.Reject {
		t.Errorf("exit %d, sent %+v\n%s", got.code, d, got.stderr)
	}
	if want := "penstock: your rejection was not accepted: what is approved has changed"; !strings.Contains(got.stderr, want) {
		t.Errorf("want %q:\n%s", want, got.stderr)
	}
}

func TestApprove_DeniedExitsWith4(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	f.stubResults(events.VerbWhy, whyPendingApproval())
	f.stubError(events.VerbDecide, events.CodeDenied, "ana cannot decide on this approval: ana is an author of this change")
	args := []string{"approve", "k3f9"}
	checkGolden(t, "approve-denied", args, runCLI(t, args...))
}

func TestApprove_NoMatchingApproval(t *testing.T) {
	f := newFakeEngine(t)
	second := approvalWaitReason()
	second.State = "judge"
	both := events.WhyView{Run: waitingRun(), Waiting: []events.WaitReason{approvalWaitReason(), second}}
	running := events.WhyView{Run: events.RunView{ID: runID, Status: "running", State: "build"}}
	for _, c := range []struct {
		why  events.WhyView
		args []string
		code int
		want string
	}{
		{events.WhyView{Run: doneRun("failed")}, nil, exitFailed, "failed, so it has no open approval"},
		{running, nil, exitFailed, "is not waiting for approval; it is in state build"},
		{both, nil, exitUsage, "specify one of: approve, judge"},
		{both, []string{"nope"}, exitNotFound, `no open approval in state "nope"; open approvals: approve, judge`},
	} {
		f.stubResults(events.VerbWhy, c.why)
		got := runCLI(t, append([]string{"approve", runID}, c.args...)...)
		if got.code != c.code || !strings.Contains(got.stderr, c.want) {
			t.Errorf("want exit %d with %q, got %d\n%s", c.code, c.want, got.code, got.stderr)
		}
	}
	if len(f.requests[events.VerbDecide]) > 0 {
		t.Error("a decision was sent")
	}
}

func TestDecisionCommands_SendExpectedRequest(t *testing.T) {
	content := approvalWaitReason().Content
	for _, c := range []struct {
		args []string
		want events.Decide
		out  string
	}{
		{[]string{"approve", "k3f9", "--not-before", "2h", "--yes"}, events.Decide{Decision: events.Defer, NotBefore: now.Add(2 * time.Hour), Content: content}, "Approved run " + runID + " in state approve, effective 17:00 UTC"},
		{[]string{"approve", "k3f9", "--not-before", "2026-05-01T10:00:00+02:00", "-y"},
			events.Decide{Decision: events.Defer, NotBefore: time.Date(2026, 5, 1, 8, 0, 0, 0, time.UTC), Content: content}, "Approved run " + runID + " in state approve, effective May 1, 2026 08:00 UTC"},
		{[]string{"request-changes", "k3f9", "-m", "not yet", "-y"}, events.Decide{Decision: events.RequestChanges, Comment: "not yet", Content: content}, "Requested changes to run " + runID + " in state approve"},
		{[]string{"withdraw", "k3f9"}, events.Decide{Decision: events.Withdraw}, "Withdrew your decision on run " + runID + " in state approve"},
		{[]string{"delegate", "k3f9", "--to", "li", "-m", "away"}, events.Decide{Decision: events.Delegate, To: "li", Comment: "away"}, "Delegated your decision on run " + runID + " in state approve to li"},
		{[]string{"escalate", "k3f9"}, events.Decide{Decision: events.Escalate}, "Recorded your escalation of run " + runID + " in state approve"},
	} {
		f := newFakeEngine(t)
		f.stubResults(events.VerbWhy, events.WhyView{Run: waitingRun(), Waiting: waitingRun().Waiting})
		f.stubResults(events.VerbGet, waitingRun())
		f.stubResults(events.VerbDecide, nil)
		got := runCLI(t, c.args...)
		d := lastRequest[events.Decide](f, events.VerbDecide)
		if got.code != 0 || !strings.HasPrefix(got.out, c.out) {
			t.Errorf("%q: exit %d, %q, %s", c.args, got.code, got.out, got.stderr)
		}
		c.want.Run, c.want.State, c.want.Via, c.want.ID, c.want.NotAfter = runID, "approve", "cli", d.ID, d.NotAfter
		if diff := cmp.Diff(c.want, d); diff != "" {
			t.Errorf("%q (-want +got):\n%s", c.args, diff)
		}
	}
	for _, bad := range [][]string{{"delegate", "k3f9"}, {"approve", "k3f9", "--not-before", "soon"}, {"withdraw"}} {
		if got := runCLI(t, bad...); got.code != exitUsage {
			t.Errorf("%q: exit %d, %s", bad, got.code, got.stderr)
		}
	}
}

func TestDecision_ReportsWhatHappenedToRun(t *testing.T) {
	running := func(state string, waiting ...events.WaitReason) events.WhyView {
		return events.WhyView{Run: events.RunView{ID: runID, Status: "running", State: state}, Waiting: waiting}
	}
	paused := withSummary(events.WaitReason{State: "approve", What: events.WaitPaused, By: "li", Reason: "incident"})
	analysis := withSummary(events.WaitReason{State: "approve", What: events.WaitAnalysis, Rollout: &events.RolloutView{Step: 3, Steps: 4}})
	nextApproval := approvalWaitReason()
	nextApproval.Since = &now
	subject := " run " + runID + " in state approve (record 14)\n"
	const waiting = "Waiting for release-manager to approve production (1 of 2 approvals)\n"
	for _, c := range []struct {
		name, command string
		after         events.WhyView
		out, stderr   string
	}{
		{"more rejections needed", "reject", whyPendingApproval(), "Recorded your rejection of" + subject + "The run has not been rejected, and the approval is still open\n" + waiting, ""},
		{"run rejected", "reject", events.WhyView{Run: doneRun(events.Rejected)}, "Rejected" + subject + "The approval is closed, and the run was rejected\n", ""},
		{"workflow continues after rejection", "reject", running("rework"), "Recorded your rejection of" + subject + "The approval is closed, and the run is now in state rework\n", ""},
		{"paused", "approve", running("approve", paused),
			"Approved" + subject + "The approval is closed, but the run stays in state approve until it is resumed\nPaused by li: incident\n", "penstock resume " + runID},
		{"canary step", "approve", running("approve", analysis), "Approved" + subject + "The approval is closed, and the run is still in state approve\nAnalyzing metrics at step 3 of 4\n", ""},
		{"next approval in same state", "approve", running("approve", nextApproval), "Approved" + subject + "The approval is closed, and the run is still in state approve\n" + waiting, ""},
		{"escalation", "escalate", whyPendingApproval(), "Recorded your escalation of" + subject + waiting, "notifies only the channels that the workflow configures"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFakeWithWaitingRun(t)
			f.stubResults(events.VerbDecide, nil)
			f.stubResults(events.VerbWhy, whyPendingApproval(), c.after)
			if got := runCLI(t, c.command, runID); got.code != 0 || got.out != c.out || !strings.Contains(got.stderr, c.stderr) {
				t.Errorf("exit %d, want:\n%s%s\ngot:\n%s%s", got.code, c.out, c.stderr, got.out, got.stderr)
			}
		})
	}
}

func TestDecision_UnknownResultIsNotReportedAsRefused(t *testing.T) {
	f := newFakeWithWaitingRun(t)
	f.stubResults(events.VerbWhy, whyPendingApproval())
	f.stubError(events.VerbDecide, events.CodeInternal, "no response from the store")
	if got := runCLI(t, "approve", runID); got.code != exitFailed || strings.Contains(got.stderr, "not accepted") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestApprove_SendsInputs(t *testing.T) {
	f, run := newFakeEngine(t), waitingRun()
	f.stubResults(events.VerbWhy, events.WhyView{Run: run, Waiting: run.Waiting})
	f.stubResults(events.VerbGet, run)
	f.stubResults(events.VerbDecide, nil)
	if got := runCLI(t, "approve", "k3f9", "--input", "replicas=3"); got.code != exitUsage || len(f.requests[events.VerbDecide]) > 0 {
		t.Errorf("an approval without inputs: exit %d, %s", got.code, got.stderr)
	}

	f, open := newFakeEngine(t), approvalWaitReason()
	open.Inputs = []events.InputView{{Name: "replicas", Type: "int"}}
	f.stubResults(events.VerbWhy, events.WhyView{Run: run, Waiting: []events.WaitReason{open}})
	f.stubResults(events.VerbGet, run)
	f.stubResults(events.VerbDecide, nil)
	got := runCLI(t, "approve", "k3f9", "--input", "replicas=3")
	if d := lastRequest[events.Decide](f, events.VerbDecide); got.code != 0 || d.Inputs["replicas"] != "3" || !strings.Contains(got.stderr, "replicas (int)") {
		t.Errorf("exit %d, sent %v, %s", got.code, d.Inputs, got.stderr)
	}
}
