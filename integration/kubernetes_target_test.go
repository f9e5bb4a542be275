package integration_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/integration/kubetest"
)

// The test runs the first commands in docs/kubernetes.md verbatim.
func TestKubernetes_FirstDeployment(t *testing.T) {
	t.Parallel()
	c := kubetest.New(t)
	const page = "kubernetes.md"
	d := newShellEnv(t, docsSnippet(t, page, "yaml", 0))
	requireNoError(t, os.MkdirAll(filepath.Join(d.dir, "manifests"), 0o755))
	requireNoError(t, os.WriteFile(filepath.Join(d.dir, "manifests", "shop.yaml"), []byte(docsSnippet(t, page, "yaml manifests/shop.yaml", 0)), 0o644))
	requireNoError(t, os.Symlink(filepath.Join(kubetest.Programs(t), "kubectl"), filepath.Join(d.dir, "bin", "kubectl")))
	d.env = append(d.env, "KUBECONFIG="+c.Kubeconfig)
	d.startScript("penstock worker --kinds deploy")
	got := strings.Split(strings.TrimSpace(d.runScript(docsSnippet(t, page, "sh deploy", 0))), "\n")
	want := strings.Split(strings.TrimSpace(docsSnippet(t, page, "text", 0)), "\n")
	for _, line := range want {
		if !strings.Contains(strings.Join(got, "\n"), strings.TrimSpace(line)) {
			t.Errorf("the page promises %q, but there is\n%s", line, strings.Join(got, "\n"))
		}
	}
}
