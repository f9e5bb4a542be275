package kubernetes

import "testing"

func TestAffectsTraffic(t *testing.T) {
	for name, c := range map[string]struct {
		kind, spec, status string
		first, want        bool
	}{
		"new pod is not ready":       {kind: "Deployment", status: "observedGeneration: 2, replicas: 3, updatedReplicas: 1, availableReplicas: 2"},
		"new pod is available":       {kind: "Deployment", status: "observedGeneration: 2, replicas: 3, updatedReplicas: 2, availableReplicas: 2", want: true},
		"status is outdated":         {kind: "Deployment", status: "observedGeneration: 1, replicas: 2, updatedReplicas: 2, availableReplicas: 2"},
		"recreate stops old pods":    {kind: "Deployment", spec: "strategy: {type: Recreate}", status: "observedGeneration: 2", want: true},
		"first recreate never ready": {kind: "Deployment", spec: "strategy: {type: Recreate}", status: "observedGeneration: 2, replicas: 2, updatedReplicas: 2", first: true},
		"stateful set replaces pods": {kind: "StatefulSet", status: "observedGeneration: 2, replicas: 2, updatedReplicas: 1, availableReplicas: 1", want: true},
	} {
		objects, err := decodeObjects([]byte("apiVersion: apps/v1\nkind: " + c.kind + "\nmetadata: {name: shop, generation: 2}\nspec: {" + c.spec + "}\nstatus: {" + c.status + "}\n"))
		if err != nil {
			t.Fatal(err)
		}
		if got := affectsTraffic(objects[0], !c.first); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
