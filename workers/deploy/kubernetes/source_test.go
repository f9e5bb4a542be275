package kubernetes_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/integration/kubetest"
)

const chartTemplate = `apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Release.Name }}-settings}
data: {region: {{ .Values.region }}, size: {{ .Values.size | quote }}}
`

func TestManifests_Sources(t *testing.T) {
	for name, test := range map[string]struct {
		files  map[string]string
		target map[string]any
		want   string
	}{
		"kustomize": {files: map[string]string{"kustomization.yaml": "resources: [shop.yaml]\nconfigMapGenerator: [{name: settings, literals: [region=eu], options: {disableNameSuffixHash: true}}]\n"},
			want: "map[region:eu]"},
		"helm": {files: map[string]string{"Chart.yaml": "apiVersion: v2\nname: settings\nversion: 1.0.0\n", "values.yaml": "{region: us, size: small}\n", "large.yaml": "size: large\n", "templates/settings.yaml": chartTemplate, "templates/shop.yaml": shopManifests},
			target: map[string]any{"values": []any{"large.yaml"}, "release": "settings"}, want: "map[region:eu size:large]"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestEnv(t, shopManifests)
			t.Setenv("PATH", kubetest.Programs(t)+string(os.PathListSeparator)+os.Getenv("PATH"))
			for file, text := range test.files {
				if err := os.MkdirAll(filepath.Dir(filepath.Join(s.target["path"].(string), file)), 0o700); err != nil {
					t.Fatal(err)
				}
				s.writeManifest(file, text)
			}
			for key, value := range test.target {
				s.target[key] = value
			}
			s.config = map[string]any{"region": "eu"}
			s.mustDeploy(rollingInputs(v1))
			got := s.Kubectl("get", "configmaps", "-o", "go-template={{range .items}}{{if ne .metadata.name \"kube-root-ca.crt\"}}{{.data}}{{end}}{{end}}")
			if got != test.want {
				t.Errorf("got %s, want %s", got, test.want)
			}
		})
	}
}

func TestManifests_FromRepository(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	dir := s.target["path"].(string)
	if err := os.Symlink(s.Kubeconfig, filepath.Join(dir, "out.yaml")); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"init", "--quiet"}, {"add", "."}, {"-c", "user.name=Ana", "-c", "user.email=ana@acme.example", "commit", "--quiet", "-m", "shop"}, {"tag", "v1"}} {
		if out, err := exec.Command("git", append([]string{"-C", dir}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("git %v: %v %s", args, err, out)
		}
	}
	s.target["repository"], s.target["path"], s.target["commit"] = "file://"+dir, "shop.yaml", "$VERSION"
	if e := s.mustFail(rollingInputs(v1)); e.Code != "invalid_target" || !strings.Contains(e.Message, "VERSION") {
		t.Errorf("%+v", e)
	}
	with := rollingInputs(v1)
	with["env"] = map[string]any{"VERSION": "v1"}
	s.mustDeploy(with)
	s.target["path"] = "out.yaml"
	if e := s.mustFail(with); e.Code != "invalid_manifests" || !strings.Contains(e.Message, "escapes") {
		t.Errorf("a link that leads out of the repository: %+v", e)
	}
}

func TestSecrets_StoredInSecretObject(t *testing.T) {
	s := newTestEnv(t, shopManifests)
	t.Setenv("SHOP_DB", "postgres://shop")
	s.secrets = map[string]string{"db": "env:SHOP_DB"}
	with := rollingInputs(v1)
	with["env"] = map[string]any{"DATABASE_URL": "secret:db"}
	s.mustDeploy(with)
	const where = `jsonpath={.items[0].spec.containers[0].env[?(@.name=="DATABASE_URL")].valueFrom.secretKeyRef.name}`
	first := s.Kubectl("get", "pods", "-o", where)
	t.Setenv("SHOP_DB", "postgres://orders")
	s.mustDeploy(with) // the new value restarts the pods
	second := s.Kubectl("get", "pods", "-o", where)
	if got := s.Kubectl("get", "secret", second, "-o", "jsonpath={.data.db}"); first == second || got != "cG9zdGdyZXM6Ly9vcmRlcnM=" {
		t.Errorf("%s, then %s with %s", first, second, got)
	}
	if got := s.Kubectl("get", "secrets", "-o", "name"); strings.Contains(got, first) {
		t.Errorf("the former secret is left:\n%s", got)
	}
}
