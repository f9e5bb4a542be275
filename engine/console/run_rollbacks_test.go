package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestRun_SaysThatVersionWasRolledBack(t *testing.T) {
	t.Parallel()
	for status, want := range map[string][]string{
		events.DeploymentReplaced:   {`class="say good"`},
		events.DeploymentRolledBack: {`class="say people"`, "This version was rolled back.", `href="/environments/production"`, "olli", `href="/runs/r2"`, "&lt;b&gt;broken"},
	} {
		f := fakeWithWaitingRun()
		f[events.VerbWhy] = events.WhyView{}
		f[events.VerbGet] = func(body []byte) any {
			if strings.Contains(string(body), "r2") {
				return events.RunView{ID: "r2", Redeploy: events.KindRollback, RequestedBy: "olli", Reason: "<b>broken"}
			}
			return events.RunView{ID: "r1", Workflow: "shop", Title: "prices", Status: "done", Outcome: events.Succeeded}
		}
		f[events.VerbResults] = events.RunResults{Deployments: []events.PriorDeployment{{Environment: "production", Deployment: events.DeploymentView{Status: status, EndedBy: "r2"}}}}
		assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1"), want...)
	}
}

func TestHome_UnknownRangeNeedsReview(t *testing.T) {
	t.Parallel()
	f := fakeWithPendingApproval(false, nil)
	changeRun(f, func(r *events.RunView) { r.Inputs = map[string]any{"commit": "2222222"} })
	f[events.VerbResults] = events.RunResults{Environments: []string{"production"}}
	f[events.VerbChanges] = events.Changes{Changes: []events.ChangeView{{Environment: "production", Deployed: "1111111", Commit: "2222222"}}}
	body := httpGet(newTestConsole(f), "marta's", "/").Body.String()
	assertContainsAll(t, body, "unknown commits since the live version, 1111111 in production")
	if strings.Contains(body, `name="do" value="approve"`) || strings.Contains(body, "commit 2222222") {
		t.Errorf("the card offers Approve or presents one commit as the change:\n%s", body)
	}
}
