package service_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// awaitSuccess waits until a run has finished, and checks that it succeeded.
func (a *auditFixture) awaitSuccess(run string) {
	a.Helper()
	var r events.RunView
	q := events.ReadEvents{Run: run, Wait: 100}
	for deadline := time.Now().Add(time.Minute); r.EndedAt == nil && time.Now().Before(deadline); {
		var page events.EventPage
		a.asAdmin(events.VerbEvents, q, &page)
		q.After = page.Next
		a.asAdmin(events.VerbGet, events.GetRun{Run: run}, &r)
	}
	if r.Outcome != events.Succeeded {
		a.Fatalf("%+v", r)
	}
}

func TestRollbackAndRestart_InMetricsAndAuditReport(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	a.releaseVersion("v1")
	a.releaseVersion("v2")
	a.awaitHistory("v2")

	var restart, rollback events.Redeployment
	a.asAdmin(events.VerbEnvRestart, events.RestartEnvironment{ID: "restart", Environment: "place", Reason: "new config"}, &restart)
	a.completeTask(restart.Run.ID, deployOutputs("v2"))
	a.awaitSuccess(restart.Run.ID)
	a.asAdmin(events.VerbEnvRollback, events.RollbackEnvironment{ID: "rollback", Environment: "place", Reason: "v2 is slow"}, &rollback)
	a.approve(rollback.Run.ID, a.newUser("jo"))
	a.completeTask(rollback.Run.ID, deployOutputs("v1"))
	a.awaitHistory("v1")

	if m := a.awaitMeasures(events.ReadMeasures{}, 3).Total; m.Failed != 1 || m.Rework != 1 || m.Recovery.Of != 1 || m.LeadTime.Of != 2 {
		t.Errorf("two releases, a restart and a rollback: %+v", m)
	}
	var got []string
	for _, c := range a.readFullReport(events.ReadReport{Environment: "place"}) {
		line := fmt.Sprintf("%s rollback=%t restart=%t %q", c.Artifact, c.Rollback, c.Restart, c.Reason)
		for _, d := range c.Approvals {
			line += fmt.Sprintf(" %s%v kept=%t", d.By, d.Roles, d.Kept)
		}
		got = append(got, line)
	}
	want := []string{
		`v1 rollback=false restart=false "" marta[managers] kept=false`,
		`v2 rollback=false restart=false "" marta[managers] kept=false`,
		`v2 rollback=false restart=true "new config" marta[managers] kept=true`,
		`v1 rollback=true restart=false "v2 is slow" jo[managers] kept=false`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("the report has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
