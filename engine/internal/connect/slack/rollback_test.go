package slack_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func productionPlan() events.RollbackPlan {
	return events.RollbackPlan{ID: "plan-1", Environment: "production", MayHold: true, CommitsRemoved: new(1),
		Current: &events.DeploymentView{Artifact: "sha256:bbbb", Run: "new"}, Target: events.DeploymentView{Artifact: "sha256:aaaa", Commit: "1f2e3d4c5b", Run: "old"},
		Commits: []events.Commit{{Commit: "2222", Subject: "ping <!channel>"}}, Tasks: []events.EnvironmentTask{{Run: "new", State: "migrate"}},
		Approvals: []events.PlannedApproval{{Missing: []string{"1 more lead"}, Can: []string{"marta"}}}}
}

func TestRollback_ShowsTheSummaryThenStartsIt(t *testing.T) {
	for button, hold := range map[string]bool{"rollback": false, "rollback-hold": true} {
		o := newFixture(t, 0)
		m := o.Command("ULI", "rollback production")
		for _, want := range []string{"sha256:bbbb", "commit 1f2e3d4c5b", "Commits removed", "ping &lt;!channel&gt;", "migrate", "1 more lead", "marta can approve"} {
			if !strings.Contains(m.Shown(), want) {
				t.Errorf("the summary lacks %q:\n%s", want, m.Shown())
			}
		}
		n := len(o.Private("ULI"))
		o.Click("ULI", m, button)
		answer := o.Answer("ULI", n)
		if len(o.rollbacks) != 1 || o.rollbacks[0].Expect != "plan-1" || o.rollbacks[0].Hold != hold || !strings.Contains(answer.Text, "/penstock approve r9") {
			t.Errorf("%s requested %+v and responded %q", button, o.rollbacks, answer.Text)
		}
	}
}

func TestRollback_OffersOnlyButtonsThatWork(t *testing.T) {
	o := newFixture(t, 0)
	o.changePlan(func(p *events.RollbackPlan) { p.MayHold = false })
	if m := o.Command("ULI", "rollback production"); !m.Has("rollback") || m.Has("rollback-hold") {
		t.Errorf("without environment.hold: %+v", m)
	}
	o.changePlan(func(p *events.RollbackPlan) { p.Secrets = []string{"token"} })
	if m := o.Command("ULI", "rollback production"); m.Has("rollback") || !strings.Contains(m.Shown(), "penstock rollback production") {
		t.Errorf("with secret inputs: %+v", m)
	}
}

func (d *fakeEngine) changePlan(change func(*events.RollbackPlan)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.plan)
}
