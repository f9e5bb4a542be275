package kubernetes_test

import (
	"context"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/kubetest"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestDeploy_SetsImageAndConfig(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.config = map[string]any{"region": "eu"}
	with := rollingInputs(v1)
	with["instances"], with["env"] = 3, map[string]any{"LEVEL": "debug"}
	r := s.mustDeploy(with)
	if r.Outputs["artifact"] != v1 || r.Outputs["previous"] != "" || r.Outputs["instances"] != 3 {
		t.Errorf("%v", r.Outputs)
	}
	got := s.Kubectl("get", "pods", "-o", `jsonpath={range .items[*]}{.spec.containers[0].image} {.spec.containers[0].env}{"\n"}{end}`)
	if strings.Count(got, v1) != 6 { // each of the three pods has v1 as its image and in an environment variable
		t.Errorf("pods:\n%s", got)
	}
	for _, want := range []string{`{"name":"LEVEL","value":"debug"}`, `{"name":"PENSTOCK_CONFIG_REGION","value":"eu"}`, `{"name":"PENSTOCK_ENVIRONMENT","value":"production"}`} {
		if !strings.Contains(got, want) {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
}

func TestDeploy_PrunesRemovedObjects(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.writeManifest("more.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: colours}\ndata: {sky: blue}\n---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: orders}\nspec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}\n")
	s.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: others}\n")
	s.mustDeploy(rollingInputs(v1))
	first := s.snapshotObjects("configmaps,deployments,services")
	s.writeManifest("more.yaml", "")
	s.mustDeploy(rollingInputs(v2))
	if got := s.Kubectl("get", "configmaps,pvc", "-o", "name"); strings.Contains(got, "colours") || !strings.Contains(got, "others") || !strings.Contains(got, "orders") {
		t.Errorf("left are\n%s", got)
	}
	r := s.mustDeploy(rollbackInputs(v2, v1))
	if r.Outputs["artifact"] != v1 || r.Outputs["previous"] != v2 {
		t.Errorf("%v", r.Outputs)
	}
	if diff := cmp.Diff(first, s.snapshotObjects("configmaps,deployments,services")); diff != "" {
		t.Errorf("an undo does not bring back what was there (-before +now):\n%s", diff)
	}
	s.mustDeploy(rollbackInputs(v2, v1)) // a repeated rollback is a no-op
	s.mustDeploy(rollbackInputs(v1, ""))
	if got := s.Kubectl("get", "configmaps,deployments,services,pods", "-o", "name"); strings.Contains(got, "colours") || strings.Contains(got, "shop") {
		t.Errorf("left are\n%s", got)
	}
}

// A rollback also restores an application's state from before Penstock managed it.
func TestDeploy_AdoptsUnmanagedApplication(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.Apply(strings.Replace(shopManifests, "image: shop", "image: shop:1.0", 1))
	s.Kubectl("rollout", "status", "deployment/shop")
	before := s.snapshotObjects("deployments,services")
	ill := strings.Replace(shopManifests, "{labels: {app: shop}}", "{labels: {app: shop}, annotations: {"+kubetest.Ill+": "+kubetest.Unready+"}}", 1)
	s.writeManifest("shop.yaml", ill)
	s.target["healthTimeout"] = "1s"
	s.mustFail(rollingInputs(v1))
	if diff := cmp.Diff(before, s.snapshotObjects("deployments,services")); diff != "" {
		t.Errorf("a failed deployment leaves (-before +now):\n%s", diff)
	}
	s.target["healthTimeout"] = "20s"
	s.writeManifest("shop.yaml", shopManifests)
	if e := s.mustFail(map[string]any{"artifact": v1, "strategy": "blue-green"}); e.Code != "invalid_strategy" {
		t.Errorf("%+v", e)
	}
	s.mustDeploy(rollingInputs(v1))
	s.mustDeploy(rollbackInputs(v1, ""))
	if diff := cmp.Diff(before, s.snapshotObjects("deployments,services")); diff != "" {
		t.Errorf("an undo leaves (-before +now):\n%s", diff)
	}
}

func TestDeploy_ExplainsStuckRollout(t *testing.T) {
	t.Parallel()
	ill := func(how string) string {
		return strings.Replace(shopManifests, "{labels: {app: shop}}", "{labels: {app: shop}, annotations: {"+kubetest.Ill+": "+how+"}}", 1)
	}
	for name, test := range map[string]struct{ manifests, more, code, says string }{
		"image": {ill(kubetest.PullFails), "", "image_unavailable", "Back-off pulling image"},
		"crash": {ill(kubetest.Crashes), "", "crashed", "exited with code 1"},
		"probe": {ill(kubetest.Unready), "", "never_healthy", "is not ready: Readiness probe failed: database is down (Deployment shop: 1 of 2 pods are"},
		"node":  {strings.Replace(shopManifests, "      containers:", "      nodeSelector: {disk: fast}\n      containers:", 1), "", "no_node", "didn't match Pod's node affinity/selector"},
		"quota": {shopManifests, "apiVersion: v1\nkind: ResourceQuota\nmetadata: {name: few}\nspec: {hard: {pods: '2'}}\n", "quota", "exceeded quota: few"},
		"yaml":  {strings.Replace(shopManifests, "image: shop", "image: [", 1), "", "invalid_manifests", "yaml"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTestEnv(t, shopManifests)
			s.mustDeploy(rollingInputs(v1))
			before := s.snapshotObjects("deployments,services")
			if test.more != "" {
				s.Apply(test.more)
			}
			s.writeManifest("shop.yaml", test.manifests)
			s.target["healthTimeout"] = "1s"
			e := s.mustFail(rollingInputs(v2))
			if e.Code != test.code || !strings.Contains(e.Message, test.says) {
				t.Errorf("%+v", e)
			}
			if diff := cmp.Diff(before, s.snapshotObjects("deployments,services")); diff != "" {
				t.Errorf("it leaves (-before +now):\n%s", diff)
			}
		})
	}
}

// An error later in the manifests is detected before any pod is replaced.
func TestDeploy_RejectedManifestChangesNothing(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.mustDeploy(rollingInputs(v1))
	for mistake, says := range map[string]string{"targetPort: 808000": "must be between 1 and 65535", "targetPort: [8080]": "cannot unmarshal array", "targetPort: 8080, port: eighty": "expected numeric"} {
		s.writeManifest("shop.yaml", strings.Replace(shopManifests, "targetPort: 8080", mistake, 1))
		if e := s.mustFail(rollingInputs(v2)); e.Code != "refused" || !strings.Contains(e.Message, says) {
			t.Errorf("%s: %+v", mistake, e)
		}
	}
	if got := s.Kubectl("get", "deployment", "shop", "-o", `jsonpath={.metadata.annotations.deployment\.kubernetes\.io/revision}`); got != "1" {
		t.Errorf("the Deployment has revision %s", got)
	}
}

// In an empty environment, the first step deploys the whole application and later
// steps are no-ops.
func TestCanary_FirstDeploymentSkipsSteps(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	for i, weight := range []int{20, 50, 100} {
		job := s.newJob(map[string]any{"artifact": v1, "strategy": "canary", "step": i + 1, "weight": weight})
		job.Run, job.Fence = "run-1", events.Fence{Grant: 1, Version: int64(i + 1)}
		job.Progress = func(line string) {
			if strings.Contains(line, "-next") {
				t.Errorf("at %d %%: %s", weight, line)
			}
		}
		if r := s.runJob(t.Context(), job); r.Outcome != events.Succeeded || r.Outputs["previous"] != "" || r.Outputs["instances"] != 2 {
			t.Errorf("at %d %%: %+v %+v", weight, r, r.Error)
		}
	}
}

func TestSettle_ResumesAfterLostWorker(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.mustDeploy(rollingInputs(v1))
	job := s.newJob(rollingInputs(v2))
	ctx, lose := context.WithCancelCause(t.Context())
	job.Progress = func(line string) {
		if strings.Contains(line, "are updated") {
			lose(workers.ErrStale)
		}
	}
	if r := s.runJob(ctx, job); r.Outcome == events.Succeeded || r.Facts[deploy.FactUndone] == true {
		t.Fatalf("a lost worker says %+v", r)
	}
	s.restartWorker("acme")
	asks := s.newJob(rollingInputs(v2))
	asks.Mode, asks.With["attempt"] = events.ModeStatus, job.ID
	for range 2 {
		if r := s.runJob(t.Context(), asks); r.Outcome != events.Succeeded || r.Outputs["artifact"] != v2 || r.Outputs["previous"] != v1 {
			t.Errorf("%+v %+v", r, r.Error)
		}
	}
	if r := s.runJob(t.Context(), job); r.Outcome != events.Succeeded { // a redelivered task gets the same result
		t.Errorf("%+v %+v", r, r.Error)
	}
	late := s.newJob(rollingInputs(v1))
	late.Fence = events.Fence{Grant: 1, Version: 9}
	if r := s.runJob(t.Context(), late); r.Outcome != events.Failed || r.Error.Code != "stale_fence" {
		t.Errorf("an older task: %+v", r)
	}
	asks = s.newJob(rollingInputs(v1))
	asks.Mode, asks.With["attempt"] = events.ModeStatus, "never-begun"
	if r := s.runJob(t.Context(), asks); r.Outcome != events.Failed || r.Error.Code != "not_started" || r.Facts[deploy.FactUndone] != true {
		t.Errorf("an attempt that never began: %+v", r)
	}
}

func TestDeploy_IsolatesEnvironmentsInNamespace(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.mustDeploy(rollingInputs(v1))
	s.environment = "staging"
	if e := s.mustFail(rollingInputs(v2)); e.Code != "owned_by_others" || !strings.Contains(e.Message, `environment "production"`) {
		t.Errorf("%+v", e)
	}
	s.writeManifest("shop.yaml", strings.ReplaceAll(strings.ReplaceAll(shopManifests, "name: shop", "name: staging"), "app: shop", "app: staging"))
	s.mustDeploy(rollingInputs(v2))
	s.mustDeploy(map[string]any{"artifact": v2, "strategy": "rolling", "action": "remove"})
	if got := s.Kubectl("get", "deployments,services,secrets", "-o", "name"); !strings.Contains(got, "deployment.apps/shop") || strings.Contains(got, "staging") {
		t.Errorf("left are\n%s", got)
	}
	s.environment = "production"
	s.writeManifest("shop.yaml", shopManifests)
	s.restartWorker("another")
	if e := s.mustFail(rollingInputs(v2)); e.Code != "owned_by_others" || !strings.Contains(e.Message, "another Penstock installation") {
		t.Errorf("%+v", e)
	}
}
