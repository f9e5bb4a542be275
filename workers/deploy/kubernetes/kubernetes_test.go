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

func TestADeploymentBringsTheImageAndTheConfiguration(t *testing.T) {
	t.Parallel()
	s := newSite(t, shop)
	s.config = map[string]any{"region": "eu"}
	with := rolling(v1)
	with["instances"], with["env"] = 3, map[string]any{"LEVEL": "debug"}
	r := s.must(with)
	if r.Outputs["artifact"] != v1 || r.Outputs["previous"] != "" || r.Outputs["instances"] != 3 {
		t.Errorf("%v", r.Outputs)
	}
	got := s.Kubectl("get", "pods", "-o", `jsonpath={range .items[*]}{.spec.containers[0].image} {.spec.containers[0].env}{"\n"}{end}`)
	if strings.Count(got, v1) != 6 { // the image, and a variable
		t.Errorf("pods:\n%s", got)
	}
	for _, want := range []string{`{"name":"LEVEL","value":"debug"}`, `{"name":"PENSTOCK_CONFIG_REGION","value":"eu"}`, `{"name":"PENSTOCK_ENVIRONMENT","value":"production"}`} {
		if !strings.Contains(got, want) {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
}

func TestWhatIsNoLongerInTheManifestsGoes(t *testing.T) {
	t.Parallel()
	s := newSite(t, shop)
	s.write("more.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: colours}\ndata: {sky: blue}\n---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: orders}\nspec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}\n")
	s.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: others}\n")
	s.must(rolling(v1))
	first := s.have("configmaps,deployments,services")
	s.write("more.yaml", "")
	s.must(rolling(v2))
	if got := s.Kubectl("get", "configmaps,pvc", "-o", "name"); strings.Contains(got, "colours") || !strings.Contains(got, "others") || !strings.Contains(got, "orders") {
		t.Errorf("left are\n%s", got)
	}
	r := s.must(undo(v2, v1))
	if r.Outputs["artifact"] != v1 || r.Outputs["previous"] != v2 {
		t.Errorf("%v", r.Outputs)
	}
	if diff := cmp.Diff(first, s.have("configmaps,deployments,services")); diff != "" {
		t.Errorf("an undo does not bring back what was there (-before +now):\n%s", diff)
	}
	s.must(undo(v2, v1)) // nothing is left to do
	s.must(undo(v1, ""))
	if got := s.Kubectl("get", "configmaps,deployments,services,pods", "-o", "name"); strings.Contains(got, "colours") || strings.Contains(got, "shop") {
		t.Errorf("left are\n%s", got)
	}
}

// What an application was before Penstock knew it comes back, too.
func TestAnApplicationOfOthersIsTakenOver(t *testing.T) {
	t.Parallel()
	s := newSite(t, shop)
	s.Apply(strings.Replace(shop, "image: shop", "image: shop:1.0", 1))
	s.Kubectl("rollout", "status", "deployment/shop")
	before := s.have("deployments,services")
	ill := strings.Replace(shop, "{labels: {app: shop}}", "{labels: {app: shop}, annotations: {"+kubetest.Ill+": "+kubetest.Unready+"}}", 1)
	s.write("shop.yaml", ill)
	s.target["healthTimeout"] = "1s"
	s.fails(rolling(v1))
	if diff := cmp.Diff(before, s.have("deployments,services")); diff != "" {
		t.Errorf("a failed deployment leaves (-before +now):\n%s", diff)
	}
	s.target["healthTimeout"] = "20s"
	s.write("shop.yaml", shop)
	if e := s.fails(map[string]any{"artifact": v1, "strategy": "blue-green"}); e.Code != "invalid_strategy" {
		t.Errorf("%+v", e)
	}
	s.must(rolling(v1))
	s.must(undo(v1, ""))
	if diff := cmp.Diff(before, s.have("deployments,services")); diff != "" {
		t.Errorf("an undo leaves (-before +now):\n%s", diff)
	}
}

func TestTheReasonIsToldWhenARolloutSticks(t *testing.T) {
	t.Parallel()
	ill := func(how string) string {
		return strings.Replace(shop, "{labels: {app: shop}}", "{labels: {app: shop}, annotations: {"+kubetest.Ill+": "+how+"}}", 1)
	}
	for name, test := range map[string]struct{ manifests, more, code, says string }{
		"image": {ill(kubetest.PullFails), "", "image_unavailable", "Back-off pulling image"},
		"crash": {ill(kubetest.Crashes), "", "crashed", "ended with exit code 1"},
		"probe": {ill(kubetest.Unready), "", "never_healthy", "is not ready: Readiness probe failed: database is down (Deployment shop: 1 of 2 pods are"},
		"node":  {strings.Replace(shop, "      containers:", "      nodeSelector: {disk: fast}\n      containers:", 1), "", "no_node", "didn't match Pod's node affinity/selector"},
		"quota": {shop, "apiVersion: v1\nkind: ResourceQuota\nmetadata: {name: few}\nspec: {hard: {pods: '2'}}\n", "quota", "exceeded quota: few"},
		"yaml":  {strings.Replace(shop, "image: shop", "image: [", 1), "", "invalid_manifests", "yaml"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, shop)
			s.must(rolling(v1))
			before := s.have("deployments,services")
			if test.more != "" {
				s.Apply(test.more)
			}
			s.write("shop.yaml", test.manifests)
			s.target["healthTimeout"] = "1s"
			e := s.fails(rolling(v2))
			if e.Code != test.code || !strings.Contains(e.Message, test.says) {
				t.Errorf("%+v", e)
			}
			if diff := cmp.Diff(before, s.have("deployments,services")); diff != "" {
				t.Errorf("it leaves (-before +now):\n%s", diff)
			}
		})
	}
}

// No pod is replaced because of a mistake that is further down in the manifests.
func TestWhatTheClusterRefusesChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, shop)
	s.must(rolling(v1))
	for mistake, says := range map[string]string{"targetPort: 808000": "must be between 1 and 65535", "targetPort: [8080]": "cannot unmarshal array", "targetPort: 8080, port: eighty": "expected numeric"} {
		s.write("shop.yaml", strings.Replace(shop, "targetPort: 8080", mistake, 1))
		if e := s.fails(rolling(v2)); e.Code != "refused" || !strings.Contains(e.Message, says) {
			t.Errorf("%s: %+v", mistake, e)
		}
	}
	if got := s.Kubectl("get", "deployment", "shop", "-o", `jsonpath={.metadata.annotations.deployment\.kubernetes\.io/revision}`); got != "1" {
		t.Errorf("the Deployment has revision %s", got)
	}
}

// Where nothing runs, the first step brings the whole application, and the others have
// nothing to do.
func TestTheFirstDeploymentIsNoCanary(t *testing.T) {
	t.Parallel()
	s := newSite(t, shop)
	for i, weight := range []int{20, 50, 100} {
		job := s.job(map[string]any{"artifact": v1, "strategy": "canary", "step": i + 1, "weight": weight})
		job.Run, job.Fence = "run-1", events.Fence{Grant: 1, Version: int64(i + 1)}
		job.Progress = func(line string) {
			if strings.Contains(line, "-next") {
				t.Errorf("at %d %%: %s", weight, line)
			}
		}
		if r := s.do(t.Context(), job); r.Outcome != events.Succeeded || r.Outputs["previous"] != "" || r.Outputs["instances"] != 2 {
			t.Errorf("at %d %%: %+v %+v", weight, r, r.Error)
		}
	}
}

func TestAnotherWorkerFinishesWhatALostOneBegan(t *testing.T) {
	t.Parallel()
	s := newSite(t, shop)
	s.must(rolling(v1))
	job := s.job(rolling(v2))
	ctx, lose := context.WithCancelCause(t.Context())
	job.Progress = func(line string) {
		if strings.Contains(line, "are new") {
			lose(workers.ErrStale)
		}
	}
	if r := s.do(ctx, job); r.Outcome == events.Succeeded || r.Facts[deploy.FactUndone] == true {
		t.Fatalf("a lost worker says %+v", r)
	}
	s.restart("acme")
	asks := s.job(rolling(v2))
	asks.Mode, asks.With["attempt"] = events.ModeStatus, job.ID
	for range 2 {
		if r := s.do(t.Context(), asks); r.Outcome != events.Succeeded || r.Outputs["artifact"] != v2 || r.Outputs["previous"] != v1 {
			t.Errorf("%+v %+v", r, r.Error)
		}
	}
	if r := s.do(t.Context(), job); r.Outcome != events.Succeeded { // repeated, it is the same
		t.Errorf("%+v %+v", r, r.Error)
	}
	late := s.job(rolling(v1))
	late.Fence = events.Fence{Grant: 1, Version: 9}
	if r := s.do(t.Context(), late); r.Outcome != events.Failed || r.Error.Code != "stale_fence" {
		t.Errorf("an older task: %+v", r)
	}
	asks = s.job(rolling(v1))
	asks.Mode, asks.With["attempt"] = events.ModeStatus, "never-begun"
	if r := s.do(t.Context(), asks); r.Outcome != events.Failed || r.Error.Code != "not_started" || r.Facts[deploy.FactUndone] != true {
		t.Errorf("an attempt that never began: %+v", r)
	}
}

func TestEnvironmentsOfOneNamespaceLeaveEachOtherAlone(t *testing.T) {
	t.Parallel()
	s := newSite(t, shop)
	s.must(rolling(v1))
	s.environment = "staging"
	if e := s.fails(rolling(v2)); e.Code != "owned_by_others" || !strings.Contains(e.Message, `environment "production"`) {
		t.Errorf("%+v", e)
	}
	s.write("shop.yaml", strings.ReplaceAll(strings.ReplaceAll(shop, "name: shop", "name: staging"), "app: shop", "app: staging"))
	s.must(rolling(v2))
	s.must(map[string]any{"artifact": v2, "strategy": "rolling", "action": "remove"})
	if got := s.Kubectl("get", "deployments,services,secrets", "-o", "name"); !strings.Contains(got, "deployment.apps/shop") || strings.Contains(got, "staging") {
		t.Errorf("left are\n%s", got)
	}
	s.environment = "production"
	s.write("shop.yaml", shop)
	s.restart("another")
	if e := s.fails(rolling(v2)); e.Code != "owned_by_others" || !strings.Contains(e.Message, "another installation") {
		t.Errorf("%+v", e)
	}
}
