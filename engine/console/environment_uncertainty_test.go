package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestPages_UncertainVersionIsNotLive(t *testing.T) {
	t.Parallel()
	for uncertain, want := range map[string]string{events.UncertainFailed: "Unknown", events.UncertainDrift: "Drift detected", events.UncertainUnconfirmed: "Possible drift", "from a later version": "Unknown"} {
		a := &events.ArtifactView{Artifact: "sha256:aa"}
		c := events.EnvironmentComparison{With: "staging", Artifacts: []events.ArtifactComparison{{Here: a, There: a, Relation: events.RelationUnknown, HereUncertain: uncertain}}}
		h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbEnvCompare: c,
			events.VerbList:         events.RunList{},
			events.VerbServer:       events.ServerInfo{Runs: 1},
			events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "shop", Artifact: a.Artifact, Open: true, Uncertain: uncertain, Behind: []events.EnvironmentComparison{c}}}},
			events.VerbCommitStatus: events.CommitStatus{Commit: "4f3f3a4b", Environments: []events.CommitEnvironment{{Environment: "shop", Status: events.CommitUnknown, Uncertain: uncertain}}}}))
		for _, path := range []string{"/", "/environments?show=behind", "/environments/shop", "/environments/shop/compare?with=staging", "/commits/4f3f3a4b"} {
			w := httpGet(h, "marta's", path)
			assertPageShows(t, w, want)
			for _, wrong := range []string{"</svg>Live<", "Same as", "are open", "have diverged", "is not known."} {
				if strings.Contains(w.Body.String(), wrong) {
					t.Errorf("%s: %s shows %q", uncertain, path, wrong)
				}
			}
		}
		d := events.PriorDeployment{Environment: "staging", Deployment: events.DeploymentView{Status: events.DeploymentLive}, Instances: 1, Healthy: 1, Uncertain: uncertain}
		if row := newDeploymentRow(d); row.Badge.Word != want || strings.Contains(strings.Join(row.Notes, " "), "healthy") {
			t.Errorf("%s: the review shows %+v", uncertain, row)
		}
		f := fakeWithPendingApproval(false, nil)
		f[events.VerbResults] = events.RunResults{Deployments: []events.PriorDeployment{d}}
		if body := httpGet(newTestConsole(f), "marta's", "/").Body.String(); !strings.Contains(body, "had problems in staging") || strings.Contains(body, "live in staging") {
			t.Errorf("%s: the approval card shows:\n%s", uncertain, body)
		}
	}
}

func TestComparisonPage_HiddenSettingsAreNotUnset(t *testing.T) {
	t.Parallel()
	hidden := newDefinitionText("Environment", "live", "metadata: {name: live}\nspec: {}")
	hidden.Redacted = true
	w := httpGet(newTestConsole(withDefinitions(fakeService{events.VerbEnvCompare: events.EnvironmentComparison{With: "beta"}},
		hidden, newDefinitionText("Environment", "beta", "metadata: {name: beta}\nspec: {config: {note: a}}"))), "marta's", "/environments/live/compare?with=beta")
	if assertPageShows(t, w, "target, config and secrets", "Hidden", "Not compared"); strings.Contains(w.Body.String(), "not set") {
		t.Errorf("a hidden setting is shown as not set:\n%s", w.Body)
	}
}

func TestDenials_HaveNoPathsOrValidationErrors(t *testing.T) {
	t.Parallel()
	const denial = "allowed for dev (/srv/private/all.yaml:17)"
	if got := availableActions(&events.RunView{Denied: map[string]string{events.ActionCancel: denial}}); len(got) != 1 || !strings.Contains(got[0].Why, "(all.yaml:17)") {
		t.Errorf("got %+v", got)
	}
	refusal := events.Answer{Status: events.StatusError, Code: events.CodeDenied, Reason: denial}
	h := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbEnvRollbackPlan: refusal,
		events.VerbEnvHistory: events.History{Deployments: []events.DeploymentView{{ID: "d1", Run: "r1", Status: events.DeploymentLive}}}}))
	assertPageShows(t, httpGet(h, "marta's", "/environments/shop/rollback"), "(all.yaml:17)")
	assertPageShows(t, httpGet(h, "marta's", "/environments/shop"), "You cannot roll back", "You cannot read the run that deployed")
}
