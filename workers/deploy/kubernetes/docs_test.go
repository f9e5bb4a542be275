package kubernetes_test

import (
	"os"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy/kubernetes"
)

const docsPath = "../../../docs/kubernetes-reference.md"

func readDocs(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(docsPath)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestThePageDocumentsEverySetting(t *testing.T) {
	text := readDocs(t)
	for f := range kubernetes.ConfigType.Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && !strings.Contains(text, "`"+name+"`") {
			t.Errorf("%s does not say what %s is", docsPath, name)
		}
	}
}

// The Role that ships with Penstock is sufficient for every strategy.
func TestDeployerRole_IsSufficient(t *testing.T) {
	t.Parallel()
	role, err := os.ReadFile("../../../deployments/kubernetes/deployer/role.yaml")
	if err != nil {
		t.Fatal(err)
	}
	s := newTestEnv(t, shopManifests)
	s.driver = s.newDriver(s.Limited, "acme")
	if e := s.mustFail(rollingInputs(v1)); e.Code != "forbidden" || !strings.Contains(e.Message, "Role") {
		t.Errorf("without rights: %+v", e)
	}
	binding := strings.Replace(string(role), "{kind: ServiceAccount, name: penstock-worker, namespace: penstock}", "{kind: User, name: penstock, apiGroup: rbac.authorization.k8s.io}", 1)
	s.Apply(binding)
	s.writeManifest("job.yaml", strings.Replace(migrationJob, "      nodeSelector: {kubernetes.io/hostname: HOST}\n", "", 1))
	s.mustDeploy(rollingInputs(v1))
	s.mustDeploy(map[string]any{"artifact": v2, "strategy": "canary", "step": 1, "weight": 50})
	s.mustDeploy(rollbackInputs(v2, v1))
	s.mustDeploy(map[string]any{"artifact": v2, "strategy": "blue-green"})
	s.target["healthTimeout"] = "1s"
	s.writeManifest("shop.yaml", strings.Replace(shopManifests, "      containers:", "      nodeSelector: {disk: fast}\n      containers:", 1))
	if e := s.mustFail(rollingInputs(v1)); e.Code != "no_node" {
		t.Errorf("%+v", e)
	}
	s.mustDeploy(map[string]any{"artifact": v2, "strategy": "rolling", "action": "remove"})

	chart := newChartEnv(t)
	chart.driver = chart.newDriver(chart.Limited, "acme")
	chart.Apply(binding)
	chart.mustDeploy(rollingInputs(v1))
	chart.mustDeploy(map[string]any{"artifact": v2, "strategy": "blue-green"})
	chart.mustDeploy(removeInputs(v2))
}
