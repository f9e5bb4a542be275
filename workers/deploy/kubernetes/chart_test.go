package kubernetes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/kubetest"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/workertest"
)

var addHelmToPath sync.Once

// newChartEnv returns an environment that deploys a copy of the chart testdata/shop.
func newChartEnv(t *testing.T) *testEnv {
	s := newTestEnv(t, "")
	addHelmToPath.Do(func() { os.Setenv("PATH", kubetest.Programs(t)+string(os.PathListSeparator)+os.Getenv("PATH")) })
	s.target["path"] = filepath.Join(t.TempDir(), "shop")
	if err := os.CopyFS(s.path(), os.DirFS("testdata/shop")); err != nil {
		t.Fatal(err)
	}
	s.config = map[string]any{"storage": false}
	return s
}

func (s *testEnv) path() string { return s.target["path"].(string) }

func (s *testEnv) helm(args ...string) string {
	s.Helper()
	cmd := exec.CommandContext(s.Context(), "helm", append(args, "--kubeconfig", s.Kubeconfig)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.Fatalf("helm %v: %v\n%s", args, err, &stderr)
	}
	return string(out)
}

// helmHistory returns the statuses of the release's revisions.
func (s *testEnv) helmHistory() string {
	s.Helper()
	return s.Kubectl("get", "secrets", "-l", "owner=helm", "-o", "jsonpath={.items[*].metadata.labels.status}")
}

// takeJobs returns the names of the Jobs in the order of their creation, and deletes them.
func (s *testEnv) takeJobs() string {
	s.Helper()
	defer s.Kubectl("delete", "jobs", "--all")
	return s.Kubectl("get", "jobs", "--sort-by=.metadata.resourceVersion", "-o", "jsonpath={.items[*].metadata.name}")
}

func (s *testEnv) imageOf(deployment string) string {
	s.Helper()
	return s.Kubectl("get", "deployment", deployment, "-o", "jsonpath={.spec.template.spec.containers[0].image}")
}

// podNames returns the names of an application's pods, which change when they restart.
func (s *testEnv) podNames(app string) string {
	s.Helper()
	return s.Kubectl("get", "pods", "-l", "app="+app, "-o", "name")
}

func (s *testEnv) expect(what, got, want string) {
	s.Helper()
	if got != want {
		s.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func removeInputs(artifact string) map[string]any {
	return map[string]any{"artifact": artifact, "strategy": "rolling", "action": "remove"}
}

func canaryInputs(artifact string, step, weight int) map[string]any {
	return map[string]any{"artifact": artifact, "strategy": "canary", "step": step, "weight": weight}
}

// runCanaryStep runs a step as part of the run "canary".
func (s *testEnv) runCanaryStep(artifact string, step, weight int) string {
	s.Helper()
	job := s.newJob(canaryInputs(artifact, step, weight))
	job.Run = "canary"
	if r := s.runJob(s.Context(), job); r.Outcome != events.Succeeded {
		s.Fatalf("step %d: %+v\n%s", step, r.Error, job.Note)
	}
	return workertest.Text(job.Note)
}

func TestChart_Lifecycle(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.config = nil
	password := func() string { return s.Kubectl("get", "secret", "db", "-o", "jsonpath={.data.password}") }
	s.mustDeploy(rollingInputs(v1))
	first, cache := password(), s.podNames("cache")
	s.expect("hook image", s.Kubectl("get", "job", "pre-install", "-o", "jsonpath={.spec.template.spec.containers[0].image}"), v1)
	s.expect("install hooks", s.takeJobs(), "pre-install post-install")
	s.expect("budget", s.Kubectl("get", "pdb", "-o", "name"), "poddisruptionbudget.policy/shop\n")
	s.expect("text", s.Kubectl("get", "configmap", "settings", "-o", "jsonpath={.data.literal}"), "{{ not a template }}\n---\nend\n\n")
	var listed []struct{ Name, Chart, Status string }
	if err := json.Unmarshal([]byte(s.helm("list", "-o", "json")), &listed); err != nil || fmt.Sprint(listed) != "[{shop shop-1.2.3 deployed}]" {
		t.Errorf("helm list: %v, %v", listed, err)
	}

	s.mustDeploy(rollingInputs(v2))
	s.expect("upgrade hooks", s.takeJobs(), "pre-upgrade post-upgrade")
	s.expect("history", s.helmHistory(), "superseded deployed")

	s.config, s.target["healthTimeout"] = map[string]any{"fault": kubetest.Crashes}, "2s"
	if e := s.mustFail(rollingInputs(v1)); e.Code != "crashed" {
		t.Errorf("%+v", e)
	}
	s.expect("hooks of a failed upgrade", s.takeJobs(), "pre-upgrade")
	s.expect("history", s.helmHistory(), "superseded superseded failed deployed")
	s.expect("image after a failed upgrade", s.imageOf("shop"), v2)

	s.config, s.target["healthTimeout"] = nil, "20s"
	job := s.newJob(rollingInputs(v1))
	job.Redeploy = events.KindRollback
	if r := s.runJob(t.Context(), job); r.Outcome != events.Succeeded {
		t.Fatalf("%+v", r.Error)
	}
	s.expect("rollback hooks", s.takeJobs(), "")
	s.expect("image after the rollback", s.imageOf("shop"), v1)
	s.expect("password", password(), first)
	s.expect("cache pods", s.podNames("cache"), cache)

	s.mustDeploy(removeInputs(v1))
	s.expect("removal hooks", s.takeJobs(), "")
	s.expect("left after the removal", s.Kubectl("get", "deployments,services,secrets,pvc", "-o", "name"), "persistentvolumeclaim/orders\n")
	s.expect("deleted claims", s.Kubectl("get", "pvc,pv", "-l", "penstock.environment", "--field-selector=metadata.name=orders", "-o", "jsonpath={..deletionTimestamp}"), "")
}

func TestChart_FailedHookChangesNoPods(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.mustDeploy(rollingInputs(v1))
	pods := s.podNames("shop")
	s.config["hookFault"] = kubetest.Crashes
	if e := s.mustFail(rollingInputs(v2)); e.Code != "helm_failed" || !strings.Contains(e.Message, "pre-upgrade") {
		t.Errorf("%+v", e)
	}
	s.expect("pods", s.podNames("shop"), pods)
}

func TestChart_KeepsDataUnlessRemovalOptsIn(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		onRemove    []any
		jobs, claim string
	}{
		"hooks":          {[]any{"runHooks"}, "pre-delete", "orders"},
		"hooks and data": {[]any{"runHooks", "deleteData"}, "pre-delete", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newChartEnv(t)
			s.config, s.target["onRemove"] = nil, test.onRemove
			s.mustDeploy(rollingInputs(v1))
			s.takeJobs()
			s.mustDeploy(removeInputs(v1))
			s.expect("hooks", s.takeJobs(), test.jobs)
			s.expect("claims", s.Kubectl("get", "pvc", "-o", "jsonpath={.items[*].metadata.name}{..deletionTimestamp}"), test.claim)
			s.expect("left", s.Kubectl("get", "deployments,secrets", "-o", "name"), "")
		})
	}
}

func TestChart_KeepsClaimThatLeavesIt(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.config["storage"] = true
	s.mustDeploy(rollingInputs(v1))
	s.config["storage"] = false
	s.mustDeploy(rollingInputs(v2))
	s.expect("claims", s.Kubectl("get", "pvc", "-o", "jsonpath={.items[*].metadata.name}{..deletionTimestamp}"), "orders")
}

func TestChart_AdoptsHelmRelease(t *testing.T) {
	t.Parallel()
	for _, serverSide := range []string{"true", "false"} { // Helm 3 applies on the client
		t.Run("server-side="+serverSide, func(t *testing.T) {
			t.Parallel()
			s := newChartEnv(t)
			s.helm("install", "store", s.path(), "--wait", "--server-side="+serverSide, "--set", "storage=false,greeting=hi,image="+v1)
			s.takeJobs()
			pods, before := s.podNames("shop")+s.podNames("cache"), s.snapshotObjects("deployments,services,configmaps")
			if e := s.mustFail(rollingInputs(v1)); e.Code != "owned_by_others" || !strings.Contains(e.Message, "Helm release store") {
				t.Errorf("with another release name: %+v", e)
			}
			s.target["release"] = "store"
			if e := s.mustFail(rollingInputs(v1)); e.Code != "values_lost" || !strings.Contains(e.Message, "greeting, image;") {
				t.Errorf("with some of the values: %+v", e)
			}
			s.config = nil
			s.mustDeploy(rollingInputs(v1))
			s.expect("pods", s.podNames("shop")+s.podNames("cache"), pods)
			s.expect("hooks", s.takeJobs(), "pre-upgrade post-upgrade")
			s.expect("value", s.Kubectl("get", "configmap", "settings", "-o", "jsonpath={.data.greeting}"), "hi")
			s.mustDeploy(rollbackInputs(v1, ""))
			if diff := cmp.Diff(before, s.snapshotObjects("deployments,services,configmaps")); diff != "" {
				t.Errorf("an undo leaves (-before +now):\n%s", diff)
			}
			s.expect("history", s.helmHistory(), "superseded superseded deployed")
		})
	}
}

// Applying the output of helm template leaves what an earlier Penstock did for a chart.
func TestChart_AdoptsDeploymentWithoutHelm(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	chart := s.path()
	rendered := s.helm("template", "shop", chart, "--no-hooks", "--set", "storage=false")
	s.target["path"] = t.TempDir()
	s.writeManifest("all.yaml", rendered+"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: obsolete}}\n")
	s.mustDeploy(rollingInputs(v1))
	pods, password := s.podNames("shop")+s.podNames("cache"), s.Kubectl("get", "secret", "db", "-o", "jsonpath={.data}")
	s.target["path"] = chart
	s.mustDeploy(rollingInputs(v1))
	s.expect("pods", s.podNames("shop")+s.podNames("cache"), pods)
	s.expect("password", s.Kubectl("get", "secret", "db", "-o", "jsonpath={.data}"), password)
	s.expect("hooks", s.takeJobs(), "pre-upgrade post-upgrade")
	s.expect("obsolete", s.Kubectl("get", "configmap", "obsolete", "--ignore-not-found"), "")
}

func TestChart_Canary(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.mustDeploy(rollingInputs(v1))
	s.takeJobs()
	before := s.snapshotObjects("deployments,services")
	s.runCanaryStep(v2, 1, 50)
	s.expect("hooks before the canary", s.takeJobs(), "pre-upgrade")
	s.expect("images", s.imageOf("shop")+" "+s.imageOf("shop-next"), v1+" "+v2)
	if manifest := s.helm("get", "manifest", "shop"); strings.Contains(manifest, "shop-next") || strings.Contains(manifest, v2) {
		t.Errorf("the canary is in the Helm release:\n%s", manifest)
	}
	s.mustDeploy(rollbackInputs(v2, v1))
	if diff := cmp.Diff(before, s.snapshotObjects("deployments,services")); diff != "" {
		t.Errorf("an aborted canary leaves (-before +now):\n%s", diff)
	}
	s.runCanaryStep(v2, 1, 30)
	s.runCanaryStep(v2, 2, 60)
	s.expect("hooks of two steps", s.takeJobs(), "pre-upgrade")
	s.runCanaryStep(v2, 3, 100)
	s.expect("hooks of the promotion", s.takeJobs(), "post-upgrade")
	s.expect("deployments", s.Kubectl("get", "deployments", "-o", "jsonpath={.items[*].metadata.name} {.items[*].spec.replicas}"), "cache shop 1 2")
	s.expect("selector", s.Kubectl("get", "service", "shop", "-o", "jsonpath={.spec.selector}"), `{"app":"shop"}`)
	if manifest := s.helm("get", "manifest", "shop"); !strings.Contains(manifest, v2) {
		t.Errorf("the Helm release lacks the new version:\n%s", manifest)
	}
}

func TestChart_MigrationJobRunsBeforePods(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.writeManifest("templates/hooks.yaml", "")
	job := strings.Replace(migrationJob, "      nodeSelector: {kubernetes.io/hostname: HOST}\n", "", 1)
	s.writeManifest("templates/job.yaml", strings.Replace(job, "note: none", kubetest.Ill+": '{{ .Values.hookFault }}'", 1))
	s.mustDeploy(rollingInputs(v1))
	s.mustDeploy(rollingInputs(v2))
	pods := s.podNames("shop")
	s.config["hookFault"], s.config["greeting"] = kubetest.Crashes, "changed"
	if e := s.mustFail(rollingInputs(v1)); e.Code != "job_failed" {
		t.Errorf("%+v", e)
	}
	s.expect("setting", s.Kubectl("get", "configmap", "settings", "-o", "jsonpath={.data.greeting}"), "hello")
	s.expect("pods", s.podNames("shop"), pods)
}

func TestChart_KeepsPasswordAcrossStop(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.writeManifest("templates/hooks.yaml", "")
	stop := map[string]any{"artifact": v1, "strategy": "rolling", "action": "stop"}
	s.mustDeploy(rollingInputs(v1))
	password := s.Kubectl("get", "secret", "db", "-o", "jsonpath={.data}")
	s.mustDeploy(stop)
	s.mustDeploy(rollingInputs(v1))
	s.expect("password", s.Kubectl("get", "secret", "db", "-o", "jsonpath={.data}"), password)
	s.mustDeploy(stop)
	s.mustDeploy(removeInputs(v1))
	s.expect("left", s.Kubectl("get", "secrets,deployments", "-o", "name"), "")
}

func TestChart_RestoresConfigOfHooks(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.writeManifest("templates/hooks.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: early, annotations: {helm.sh/hook: 'pre-install,pre-upgrade'}}\ndata: {greeting: {{ .Values.greeting }}}\n")
	greeting := func() string { return s.Kubectl("get", "configmap", "early", "-o", "jsonpath={.data.greeting}") }
	s.mustDeploy(rollingInputs(v1))
	s.expect("plan without changes", describePlan(s.mustPlan(rollingInputs(v1))), "")
	s.config["greeting"] = "hi"
	s.expect("plan", describePlan(s.mustPlan(rollingInputs(v1))), "update ConfigMap early, update ConfigMap settings, update Deployment shop")
	s.mustDeploy(rollingInputs(v2))
	s.mustDeploy(rollbackInputs(v2, v1))
	s.expect("after an undo", greeting(), "hello")
	restart := s.newJob(rollingInputs(v1))
	restart.Redeploy = events.KindRestart
	if r := s.runJob(t.Context(), restart); r.Outcome != events.Succeeded {
		t.Fatalf("%+v", r.Error)
	}
	s.expect("after a restart", greeting(), "hi")
}

func TestChart_LostWorkerDoesNotRepeatHooks(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.mustDeploy(rollingInputs(v1))
	s.config["fault"] = kubetest.Unready
	lost := s.newJob(rollingInputs(v2))
	s.loseWorkerAt(lost, "are updated")
	s.takeJobs()
	status := s.newJob(rollingInputs(v2))
	status.Mode, status.With["attempt"] = events.ModeStatus, lost.ID
	if r := s.runJob(t.Context(), status); r.Outcome != events.Failed || r.Error.Code != "worker_lost" {
		t.Errorf("%+v %+v", r, r.Error)
	}
	s.expect("hooks", s.takeJobs(), "")
	s.expect("image", s.imageOf("shop"), v1)
}

// loseWorkerAt runs a task until its progress contains text.
func (s *testEnv) loseWorkerAt(job *workers.Job, text string) {
	ctx, lose := context.WithCancelCause(s.Context())
	job.Progress = func(line string) {
		if strings.Contains(line, text) {
			lose(workers.ErrStale)
		}
	}
	s.runJob(ctx, job)
	s.restartWorker("acme")
}

func TestChart_InstallsCRDsFirst(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	group := s.Namespace + ".acme.example"
	s.writeManifest("templates/hooks.yaml", "")
	s.writeManifest("crds/widget.yaml", customResourceDefinition(group, "Widget", false))
	s.writeManifest("templates/widget.yaml", fmt.Sprintf("{{ if .Capabilities.APIVersions.Has \"%s/v1\" }}\napiVersion: %[1]s/v1\nkind: Widget\nmetadata: {name: first}\n{{ end }}", group))
	plan := s.mustPlan(rollingInputs(v1))
	if got := describePlan(plan); !strings.Contains(got, "create CustomResourceDefinition widgets.") || !strings.Contains(got, "create Widget first") {
		t.Errorf("the plan is:\n%s", got)
	}
	s.expect("CRDs after planning", s.Kubectl("get", "crd", "widgets."+group, "--ignore-not-found"), "")
	s.mustDeploy(withPlan(rollingInputs(v1), plan))
	s.expect("widgets", s.Kubectl("get", "widgets."+group, "-o", "jsonpath={.items[*].metadata.name}"), "first")
}

func TestChart_Sources(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.writeManifest("templates/hooks.yaml", "")
	chart, packages := s.path(), t.TempDir()
	repository, oci := httptest.NewServer(http.FileServer(http.Dir(packages))), httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(repository.Close)
	t.Cleanup(oci.Close)
	ociURL := strings.Replace(oci.URL, "http", "oci", 1) + "/charts"
	s.helm("package", chart, "--destination", packages)
	s.helm("repo", "index", packages, "--url", repository.URL)
	s.helm("push", filepath.Join(packages, "shop-1.2.3.tgz"), ociURL, "--plain-http")
	umbrella := func(location string) map[string]any {
		dir, err := os.MkdirTemp(filepath.Dir(chart), "umbrella")
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte("{apiVersion: v2, name: all, version: 1.0.0, dependencies: [{name: shop, version: 1.2.3, repository: '"+location+"'}]}"), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		return map[string]any{"path": dir}
	}
	for name, target := range map[string]map[string]any{
		"repository":            {"chart": "shop", "chartRepository": repository.URL, "chartVersion": "1.2.3"},
		"registry":              {"chart": ociURL + "/shop", "chartVersion": "1.2.3"},
		"repository dependency": umbrella(repository.URL),
		"registry dependency":   umbrella(ociURL),
		"local dependency":      umbrella("file://../shop"),
	} {
		t.Run(name, func(t *testing.T) {
			s := newChartEnv(t)
			target["bake"], s.target, s.config = "1ms", target, map[string]any{"storage": false, "shop": map[string]any{"storage": false}}
			s.mustDeploy(rollingInputs(v1))
			s.expect("image", s.imageOf("shop"), v1)
			if dir, ok := target["path"].(string); ok {
				if entries, _ := os.ReadDir(dir); len(entries) != 1 {
					t.Errorf("the chart's directory was changed: %v", entries)
				}
			}
		})
	}
}

func TestChart_ReleaseBelongsToOneEnvironment(t *testing.T) {
	t.Parallel()
	s := newChartEnv(t)
	s.writeManifest("templates/hooks.yaml", "")
	s.mustDeploy(rollingInputs(v1))
	s.environment = "staging"
	if e := s.mustFail(rollingInputs(v2)); e.Code != "owned_by_others" || !strings.Contains(e.Message, "Helm release shop") {
		t.Errorf("%+v", e)
	}
}
