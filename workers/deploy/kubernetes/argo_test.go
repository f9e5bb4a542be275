package kubernetes_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// rolloutCRD is a minimal definition of the Argo Rollout kind.
const rolloutCRD = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: rollouts.argoproj.io}
spec:
  group: argoproj.io
  scope: Namespaced
  names: {kind: Rollout, plural: rollouts, singular: rollout}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
`

func TestCanary_ArgoRollouts(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, strings.NewReplacer("apps/v1", "argoproj.io/v1alpha1", "kind: Deployment", "kind: Rollout",
		"  replicas: 2", "  replicas: 10\n  strategy: {canary: {steps: [{setWeight: 20}, {pause: {}}]}}").Replace(shopManifests))
	s.Apply(rolloutCRD)
	s.Kubectl("wait", "--for=condition=Established", "crd/rollouts.argoproj.io")
	shares := s.startFakeArgo()
	canary := func(step, weight int) map[string]any {
		return map[string]any{"artifact": v2, "strategy": "canary", "step": step, "weight": weight}
	}
	s.mustDeploy(map[string]any{"artifact": v1, "strategy": "canary"})
	s.mustDeploy(canary(1, 10))
	s.mustDeploy(canary(2, 60))
	s.mustDeploy(rollbackInputs(v2, v1))
	s.mustDeploy(canary(1, 30))
	s.mustDeploy(canary(2, 100))
	want := []string{v1 + " 100", v2 + " 10", v2 + " 60", v1 + " 100", v2 + " 30", v2 + " 100", v2 + " 100"}
	if got := shares(); strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// startFakeArgo simulates the Argo Rollouts controller: it immediately advances each
// Rollout to its pause step or to completion, and sets the status as the real
// controller does. The returned function stops it and returns the images and weights
// that it saw.
func (s *testEnv) startFakeArgo() (shares func() []string) {
	s.Helper()
	client := s.adminClient().Resource(schema.GroupVersionResource{Group: "argoproj.io", Version: "v1alpha1", Resource: "rollouts"}).Namespace(s.Namespace)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	var all []string
	look := func() {
		list, err := client.List(ctx, metav1.ListOptions{})
		if err != nil {
			return
		}
		for _, r := range list.Items {
			seen, _, _ := unstructured.NestedString(r.Object, "status", "observedGeneration")
			if seen == fmt.Sprint(r.GetGeneration()) {
				continue
			}
			steps, _, _ := unstructured.NestedSlice(r.Object, "spec", "strategy", "canary", "steps")
			status := map[string]any{"observedGeneration": fmt.Sprint(r.GetGeneration()), "phase": "Healthy"}
			weight := any(100)
			if len(steps) > 0 {
				weight = steps[0].(map[string]any)["setWeight"]
				status["phase"], status["message"], status["currentStepIndex"] = "Paused", "CanaryPauseStep", int64(1)
			}
			r.Object["status"] = status
			if _, err := client.UpdateStatus(ctx, &r, metav1.UpdateOptions{}); err == nil {
				containers, _, _ := unstructured.NestedSlice(r.Object, "spec", "template", "spec", "containers")
				all = append(all, fmt.Sprint(containers[0].(map[string]any)["image"], " ", weight))
			}
		}
	}
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			look()
			time.Sleep(10 * time.Millisecond) // a real controller also sees changes with a delay
		}
	}()
	stop := func() { cancel(); <-ended }
	s.Cleanup(stop)
	return func() []string { stop(); return all }
}
