package kubernetes

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// servedTimeout bounds the calls that determine and save whether an attempt served
// traffic. It is short because those calls also run after a cancellation and delay
// the rollback.
const servedTimeout = 5 * time.Second

// recordServed records in the cluster that the attempt has served or interrupted
// traffic.
func (x *clusterDeployment) recordServed(ctx context.Context) {
	a := x.findAttempt(x.request.Attempt)
	if a.Served {
		return
	}
	a.Served = true
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), servedTimeout)
	defer cancel()
	_ = x.save(ctx) // best effort: the record is saved again when the attempt ends, and that save reports errors
}

// reachedUsers reports whether an incomplete update of the live workloads has served
// or interrupted traffic.
func (x *clusterDeployment) reachedUsers(ctx context.Context, step releaseState) bool {
	next, previous := x.Releases[step.Live], x.Releases[x.findAttempt(x.request.Attempt).Was.Live]
	if next == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), servedTimeout)
	defer cancel()
	for _, o := range next.Objects {
		if !next.isArtifactWorkload(o) || o.GetKind() == "Job" || o.GetKind() == "CronJob" {
			continue
		}
		existing, err := x.cluster.get(ctx, keyOf(o))
		if err != nil || existing == nil || existing.GetAnnotations()[annotationRun] != x.request.Run {
			continue
		}
		if affectsTraffic(existing, previous.hasWorkloads()) {
			return true
		}
	}
	return false
}

// affectsTraffic reports whether the update of a workload has made a new pod
// available, or has stopped old pods before their replacements were ready.
func affectsTraffic(o *object, hadPods bool) bool {
	_, available := replicaCounts(o)
	if !hadPods {
		return available > 0
	}
	if strategy, _, _ := unstructured.NestedString(o.Object, "spec", "strategy", "type"); strategy == strategyRecreate {
		return true
	}
	if o.GetKind() == "Pod" {
		return true // a bare Pod's containers restart in place, which interrupts traffic
	}
	if !isRollout(o) && intField(o, "status", "observedGeneration") < o.GetGeneration() {
		return false // the status describes the previous version
	}
	updated := intField(o, "status", "updatedReplicas")
	switch o.GetKind() {
	case "StatefulSet":
		return updated > 0
	case "DaemonSet":
		return intField(o, "status", "updatedNumberScheduled") > 0
	}
	return available > intField(o, "status", "replicas")-updated
}
