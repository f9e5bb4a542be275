package engine

import (
	"slices"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const flagReleaseYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: reveal}
spec:
  initial: show
  states:
    show: {release: {flag: new-checkout, environment: production, steps: [{weight: 30}, {approval: {quorum: [{role: owner, count: 1}], expires: 1h}}, {weight: 100}]}, next: shown, onFail: hidden}
    shown: {final: succeeded}
    hidden: {final: failed}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: new-checkout}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec: {roles: {owner: {users: [ana]}}}
`

// A flag is released without any worker, by one run at a time. Canceling a run
// reverts a partial rollout.
func TestFlagRelease_RollsOutAndRevertsOnCancel(t *testing.T) {
	t.Parallel()
	m := startStandalone(t)
	var done events.Applied
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "a", Files: []events.SourceFile{{Name: "d.yaml", Content: flagReleaseYAML}}}, &done)
	if len(done.Problems) > 0 {
		t.Fatal(done.Text)
	}
	var first, second events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "1", Workflow: "reveal"}, &first)
	waits := func(run, what string) func() bool {
		return func() bool {
			var v events.RunView
			m.mustRequest(t, events.VerbGet, events.GetRun{Run: run}, &v)
			return v.Outcome == what || slices.ContainsFunc(v.Waiting, func(w events.WaitReason) bool { return w.What == what })
		}
	}
	users := func(percent int) {
		t.Helper()
		state := m.index.Environment("new-checkout@production")
		if got := state.Users(m.defs.Current(), state.Name); got != percent {
			t.Errorf("%d %% of users have the flag, not %d %%", got, percent)
		}
	}
	eventually(t, "people are asked at the second step", waits(first.ID, "approval"))
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "2", Workflow: "reveal"}, &second)
	eventually(t, "the other run waits for the flag", waits(second.ID, "lock"))
	users(30)
	m.mustRequest(t, events.VerbCancel, events.CancelRun{ID: "c", Run: first.ID}, nil)
	eventually(t, "the first run has ended", waits(first.ID, events.Cancelled))
	eventually(t, "the second run has the flag", waits(second.ID, "approval"))
	users(30)
	m.mustRequest(t, events.VerbCancel, events.CancelRun{ID: "d", Run: second.ID}, nil)
	eventually(t, "the second run has ended", waits(second.ID, events.Cancelled))
	users(0)
	var report events.Report
	m.mustRequest(t, events.VerbAuditReport, events.ReadReport{}, &report)
	if c := report.Changes; len(c) != 2 || c[0].Run != first.ID || c[0].Kind != events.ChangeRelease || c[0].Flag != "new-checkout" || c[0].Environment != "production" || c[0].Result != "undone" {
		t.Errorf("auditors read %+v", c)
	}
	for _, run := range []string{first.ID, second.ID} {
		var v events.Verification
		if m.mustRequest(t, events.VerbVerify, events.GetRun{Run: run}, &v); !v.OK {
			t.Errorf("its records, decided again, say something else: %v", v.Problems)
		}
	}
}
