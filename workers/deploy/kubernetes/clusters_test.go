package kubernetes_test

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/kubetest"
)

func TestMultiCluster_RollsBackTogether(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	east := kubetest.New(t)
	s.addCluster("east", east)
	s.target["contexts"] = []any{"test", "east"}
	if r := s.mustDeploy(rollingInputs(v1)); r.Outputs["instances"] != 4 {
		t.Errorf("%v", r.Outputs)
	}
	images := func() string {
		const image = "jsonpath={.spec.template.spec.containers[0].image}"
		return s.Kubectl("get", "deployment", "shop", "-o", image) + " " + east.Kubectl("get", "deployment", "shop", "-o", image)
	}
	east.Apply("apiVersion: v1\nkind: ResourceQuota\nmetadata: {name: few}\nspec: {hard: {pods: '2'}}\n")
	s.target["healthTimeout"] = "1s"
	if e := s.mustFail(rollingInputs(v2)); e.Code != "quota" || !strings.HasPrefix(e.Message, "east: ") {
		t.Errorf("%+v", e)
	}
	if got := images(); got != v1+" "+v1 {
		t.Errorf("after a failure in one of them: %s", got)
	}
	east.Kubectl("delete", "resourcequota", "few")
	s.mustDeploy(rollingInputs(v2))
	if got := images(); got != v2+" "+v2 {
		t.Error(got)
	}
}

// addCluster adds the context of another cluster to the kubeconfig.
func (s *testEnv) addCluster(name string, other *kubetest.Cluster) {
	s.Helper()
	read := func(path string) (config map[string]any) {
		text, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(text, &config)
		}
		if err != nil {
			s.Fatal(err)
		}
		return config
	}
	config, more := read(s.Kubeconfig), read(other.Kubeconfig)
	for _, part := range []string{"clusters", "users", "contexts"} {
		item := more[part].([]any)[0].(map[string]any)
		item["name"] = name
		if context, ok := item["context"].(map[string]any); ok {
			context["cluster"], context["user"] = name, name
		}
		config[part] = append(config[part].([]any), item)
	}
	text, err := json.Marshal(config)
	if err == nil {
		err = os.WriteFile(s.Kubeconfig, text, 0o600)
	}
	if err != nil {
		s.Fatal(err)
	}
}

func TestGuard_ReportsDrift(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.mustDeploy(rollingInputs(v1))
	sees := func() events.TargetInfo { // returns the target status that a newly started worker reports
		t.Helper()
		d := s.newDriver(s.Kubeconfig, "acme")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go d.Guard(ctx)
		for ctx.Err() == nil {
			if seen := d.Targets(); len(seen) > 0 {
				return seen[0]
			}
			time.Sleep(10 * time.Millisecond)
		}
		return events.TargetInfo{}
	}
	named := func(image string) string {
		return events.JoinArtifacts(map[string]string{"registry.acme.example/shop": image})
	}
	want := events.TargetInfo{Environment: "production", Run: "run-1", Artifact: v1, Artifacts: named(v1), Instances: 2, Healthy: 2}
	if got := sees(); got != want {
		t.Errorf("%+v", got)
	}
	s.Kubectl("set", "image", "deployment/shop", "shop="+v2)
	s.Kubectl("rollout", "status", "deployment/shop")
	want.Artifact, want.Artifacts, want.Changed = v2, named(v2), "Deployment shop was changed with kubectl-set"
	if got := sees(); got != want {
		t.Errorf("after somebody set another image: %+v", got)
	}
	s.Kubectl("delete", "deployment", "shop")
	want.Artifact, want.Artifacts, want.Changed, want.Instances, want.Healthy = v1, named(v1), "", 0, 0
	if got := sees(); got != want {
		t.Errorf("after somebody removed it: %+v", got)
	}
}
