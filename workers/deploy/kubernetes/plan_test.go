package kubernetes_test

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy"
)

type discardReporter struct{}

func (discardReporter) Progress(string) {}
func (discardReporter) Note(string)     {}
func (discardReporter) Output(string)   {}

func (s *testEnv) mustPlan(with map[string]any) deploy.Plan {
	s.Helper()
	r := deploy.Request{Environment: s.environment, Artifact: with["artifact"].(string), Strategy: with["strategy"].(string), Target: s.target, Config: s.config, Secrets: s.secrets, Job: s.newJob(with)}
	plan, err := s.driver.Plan(s.Context(), r, s.artifacts, discardReporter{})
	if err != nil {
		s.Fatal(err)
	}
	return plan
}

func withPlan(with map[string]any, plan deploy.Plan) map[string]any {
	with["plan"] = plan.Digest
	return with
}

// describePlan lists the actions and objects of a plan, without namespaces.
func describePlan(plan deploy.Plan) string {
	var lines []string
	for _, c := range plan.Changes {
		kind, name, _ := strings.Cut(c.Object, " ")
		lines = append(lines, c.Action+" "+kind+" "+name[strings.Index(name, "/")+1:])
	}
	return strings.Join(lines, ", ")
}

func TestPlan_BindsDeployment(t *testing.T) {
	t.Parallel()
	const token = "---\n{apiVersion: v1, kind: Secret, metadata: {name: token}, stringData: {fixed: unchanged-secret, token: %s}}\n"
	s := newTestEnv(t, shopManifests)
	s.writeManifest("more.yaml", fmt.Sprintf(token, "old-secret")+"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: old}}\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: kept, annotations: {penstock.prune: disabled}}}")
	s.mustDeploy(rollingInputs(v1))
	s.expect("plan for the live version", describePlan(s.mustPlan(rollingInputs(v1))), "")
	next := func(secret string) string {
		return fmt.Sprintf(token, secret) + "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: new}}\n" + hookJob("name: migrate", "")
	}
	s.writeManifest("more.yaml", next("new-secret"))
	before := s.snapshotObjects("deployments,configmaps,secrets")
	plan := s.mustPlan(rollingInputs(v2))
	s.expect("plan", describePlan(plan), "keep ConfigMap kept, create ConfigMap new, delete ConfigMap old, update Deployment shop, run Job migrate, update Secret token")
	text := fmt.Sprint(plan)
	for _, secret := range []string{"old-secret", "new-secret", "unchanged-secret"} {
		if strings.Contains(text, secret) || strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(secret))) {
			t.Errorf("the plan shows %s:\n%s", secret, text)
		}
	}
	if !strings.Contains(text, "+  token: (hidden, changed)") || !strings.Contains(text, "image: "+v2) {
		t.Errorf("the plan lacks a change:\n%s", text)
	}
	s.writeManifest("more.yaml", next("other-secret"))
	if e := s.mustFail(withPlan(rollingInputs(v2), plan)); e.Code != deploy.CodePlanChanged {
		t.Errorf("with another hidden value: %+v", e)
	}
	s.expect("the cluster", s.snapshotObjects("deployments,configmaps,secrets"), before)
	s.writeManifest("more.yaml", next("new-secret"))
	s.mustDeploy(withPlan(rollingInputs(v2), plan))
}

func TestPlan_ChartWithRandomValuesAndSecrets(t *testing.T) {
	s := newChartEnv(t)
	t.Setenv("SHOP_DB", "postgres://shop")
	s.secrets = map[string]string{"db": "env:SHOP_DB"}
	s.writeManifest("templates/random.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: random}\ndata: {id: {{ randAlpha 12 | quote }}, time: {{ now | unixEpoch | quote }}}\n")
	plan := s.mustPlan(rollingInputs(v1))
	s.expect("history after planning", s.helmHistory(), "")
	s.mustDeploy(withPlan(rollingInputs(v1), plan))
	plan = s.mustPlan(rollingInputs(v2))
	s.expect("plan", describePlan(plan), "update ConfigMap random, update Deployment shop, run Job post-upgrade, run Job pre-upgrade")
	s.mustDeploy(withPlan(rollingInputs(v2), plan))
}
