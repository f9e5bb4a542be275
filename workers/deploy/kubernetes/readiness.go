package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/cli-utils/pkg/kstatus/status"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// annotationReadiness with the value "ignore" keeps a deployment from waiting for an
// object.
const annotationReadiness = "penstock.readiness"

// statusGracePeriod is how long a controller may take to report on an object that has
// no pods. Many such kinds never get a status.
const statusGracePeriod = 5 * time.Second

// readiness is the assessment of one object. The zero value means ready.
type readiness struct {
	pending string // what the object is waiting for
	unknown string // why its readiness cannot be judged
	silent  bool   // no controller has reported on it yet
}

// isWatched reports whether a deployment waits for an object.
func (x *clusterDeployment) isWatched(o *object) bool {
	switch {
	case isJob(o), o.GetKind() == "CronJob", isRoute(o), annotation(o, annotationReadiness) == "ignore":
		return false
	case podSpecs(o) != nil, isRollout(o):
		return true
	}
	return !x.isRestoring() && (isCustomResource(o) || o.GetKind() == "PersistentVolumeClaim" || o.GetKind() == "APIService") // they must not block a rollback
}

// assessReadiness judges an object as the cluster has it. isCanary means that a Rollout
// has the steps of a workflow.
func (x *clusterDeployment) assessReadiness(o *object, isCanary bool) readiness {
	switch kind := o.GetKind(); {
	case isRollout(o):
		return readiness{pending: argoPendingReason(o, isCanary)}
	case idOf(o).group == "apps" && kind != "ReplicaSet":
		r := readiness{pending: pendingReason(o)}
		if n := countOutdatedPods(o); n > 0 && r.pending == "" {
			r.unknown = fmt.Sprintf("%d of its pods still run the previous version, because its update strategy does not replace them", n)
		}
		return r
	case kind == "Pod" && stringField(o, "status", "phase") == "Failed": // kstatus counts it as current
		return readiness{pending: "failed"}
	}
	result, err := status.Compute(o)
	switch {
	case err != nil:
		return readiness{unknown: "its status has an unusual format: " + err.Error()}
	case result.Status == status.CurrentStatus && isCustomResource(o):
		return x.assessCustomResource(o)
	case o.GetKind() == "APIService" && findCondition(mapField(o, "status"), "Available")["status"] != "True": // Helm and Flux do not wait for it either
		return readiness{unknown: "it is not available yet"}
	case result.Status == status.CurrentStatus && (o.GetKind() == "ReplicaSet" || o.GetKind() == "ReplicationController") && o.GetGeneration() > 1:
		return readiness{unknown: "this kind does not replace its pods, so they may run the previous version; use a Deployment"}
	case result.Status == status.CurrentStatus:
		return readiness{}
	case o.GetKind() == "PersistentVolumeClaim": // it may bind only when a pod uses it, and that pod is waited for
		return readiness{unknown: "it is not bound yet"}
	}
	return readiness{pending: cmp.Or(result.Message, "not ready")}
}

// assessCustomResource judges a custom resource that kstatus counts as current, which
// it also does when there is no evidence at all.
func (x *clusterDeployment) assessCustomResource(o *object) readiness {
	reported := mapField(o, "status")
	for _, name := range []string{"Ready", "Available", "Programmed"} {
		c := findCondition(reported, name)
		generation, hasGeneration := c["observedGeneration"].(int64)
		switch message, _ := c["message"].(string); {
		case len(c) == 0:
			continue
		case hasGeneration && generation < o.GetGeneration():
			return readiness{pending: "not started"}
		case c["status"] != "True":
			return readiness{pending: cmp.Or(message, "the condition "+name+" is not True")}
		}
		return readiness{}
	}
	switch hasPods := podSpecs(o) != nil; {
	case !x.cluster.reportsStatus(keyOf(o)) && len(reported) == 0 && !hasPods:
		return readiness{} // the kind is only configuration
	case len(reported) == 0 && hasPods && x.cluster.reportsStatus(keyOf(o)):
		return readiness{pending: "no controller has reported its status"}
	case len(reported) == 0:
		return readiness{unknown: "no controller has reported its status", silent: true}
	case hasField(o, "spec", "replicas") && hasField(o, "status", "replicas") && hasPods:
		if want, ready := intField(o, "spec", "replicas"), max(intField(o, "status", "readyReplicas"), intField(o, "status", "availableReplicas")); ready < want {
			return readiness{pending: fmt.Sprintf("%d of %d pods are available", ready, want)}
		}
	}
	return readiness{unknown: "its status has no Ready condition"}
}

// pendingReason describes what the rollout of a Deployment, StatefulSet or DaemonSet
// is waiting for, or returns "".
func pendingReason(o *object) string {
	want, ready := replicaCounts(o)
	updated, old := intField(o, "status", "updatedReplicas"), int64(0)
	switch o.GetKind() {
	case "Deployment":
		old = intField(o, "status", "replicas") - updated
	case "DaemonSet":
		updated = intField(o, "status", "updatedNumberScheduled")
	}
	if stringField(o, "spec", "updateStrategy", "type") == "OnDelete" || updated >= want-intField(o, "spec", "updateStrategy", "rollingUpdate", "partition") {
		updated = want
	}
	switch {
	case intField(o, "status", "observedGeneration") < o.GetGeneration():
		return "not started"
	case updated < want:
		return fmt.Sprintf("%d of %d pods are updated", updated, want)
	case old > 0:
		return fmt.Sprintf("%d old pods remain", old)
	case ready < want:
		return fmt.Sprintf("%d of %d pods are available", ready, want)
	}
	return ""
}

// countOutdatedPods returns how many pods of a StatefulSet or DaemonSet are not updated.
func countOutdatedPods(o *object) int64 {
	want, _ := replicaCounts(o)
	switch {
	case isCustomResource(o):
	case o.GetKind() == "StatefulSet":
		return max(0, want-intField(o, "status", "updatedReplicas"))
	case o.GetKind() == "DaemonSet":
		return max(0, want-intField(o, "status", "updatedNumberScheduled"))
	}
	return 0
}

// replicaCounts returns a workload's desired and available pod counts.
func replicaCounts(o *object) (want, ready int64) {
	want, ready = 1, intField(o, "status", "availableReplicas")
	if hasField(o, "spec", "replicas") {
		want = intField(o, "spec", "replicas")
	}
	switch {
	case o.GetKind() == "DaemonSet":
		want, ready = intField(o, "status", "desiredNumberScheduled"), intField(o, "status", "numberAvailable")
	case !hasField(o, "status", "availableReplicas") && findCondition(mapField(o, "status"), "Ready")["status"] == "True":
		ready = want
	}
	return want, ready
}

// argoPendingReason is pendingReason for an Argo Rollout. A Rollout whose steps come
// from a workflow pauses when it reaches the step's weight.
func argoPendingReason(o *object, isCanary bool) string {
	if n, err := strconv.ParseInt(stringField(o, "status", "observedGeneration"), 10, 64); err != nil || n < o.GetGeneration() {
		return "not started"
	}
	phase := stringField(o, "status", "phase")
	if phase == "Healthy" || phase == "Paused" && isCanary && intField(o, "status", "currentStepIndex") == 1 {
		return ""
	}
	return strings.ToLower(cmp.Or(phase, "not started")) + strings.TrimRight(": "+stringField(o, "status", "message"), ": ")
}

// hasSeenWorkload reports whether a Rollout's status covers the latest version of the
// workload that it takes its pods from, if there is one.
func (x *clusterDeployment) hasSeenWorkload(ctx context.Context, o *object) (bool, error) {
	k := objectKey{stringField(o, "spec", "workloadRef", "apiVersion"), stringField(o, "spec", "workloadRef", "kind"), o.GetNamespace(), stringField(o, "spec", "workloadRef", "name")}
	if !isRollout(o) || k.Name == "" {
		return true, nil
	}
	workload, err := x.cluster.get(ctx, k)
	return workload != nil && stringField(o, "status", "workloadObservedGeneration") == fmt.Sprint(workload.GetGeneration()), err
}

// waitForRoutes waits until the gateways have accepted the routes among objects. Unless
// they carry a canary's weights, a route that no gateway reports on is only logged.
func (x *clusterDeployment) waitForRoutes(ctx context.Context, objects []*object, hasWeights bool) error {
	began := time.Now()
	for _, o := range objects {
		if !isRoute(o) || !hasWeights && (x.isRestoring() || annotation(o, annotationReadiness) == "ignore") {
			continue
		}
		err := poll(ctx, func() (bool, error) {
			existing, err := x.cluster.get(ctx, keyOf(o))
			if err != nil {
				return false, err
			}
			r, waited := assessRoute(existing), time.Since(began)
			switch {
			case r == readiness{}:
				return true, nil
			case r.silent && !hasWeights && waited > min(statusGracePeriod, time.Duration(x.HealthTimeout)):
				x.noteUnknownReadiness(o, r.unknown)
				return true, nil
			case waited > time.Duration(x.HealthTimeout):
				return false, &deploy.Failure{Code: "route_refused", Message: fmt.Sprintf("%s was not accepted within %s: %s", keyOf(o), x.HealthTimeout, cmp.Or(r.pending, r.unknown)), Retryable: true}
			}
			return false, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// assessRoute judges a Gateway API route, which is nil if it was deleted.
func assessRoute(o *object) (r readiness) {
	if o == nil {
		return readiness{pending: "it was deleted"}
	}
	silent := readiness{unknown: "no gateway has responded", silent: true}
	parents, _, _ := unstructured.NestedSlice(o.Object, "status", "parents")
	if len(parents) == 0 {
		return silent
	}
	for _, p := range parents {
		p, _ := p.(map[string]any)
		for _, name := range []string{"Accepted", "ResolvedRefs"} {
			c := findCondition(p, name)
			if message, _ := c["message"].(string); c["observedGeneration"] != o.GetGeneration() {
				r = silent
			} else if c["status"] != "True" {
				return readiness{pending: strings.TrimRight(fmt.Sprintf("%v: %s", c["reason"], message), ": ")}
			}
		}
	}
	return r
}

func (x *clusterDeployment) noteUnknownReadiness(o *object, reason string) {
	x.warn("the readiness of %s is unknown: %s", keyOf(o), reason)
}

// waitForEstablished waits until the cluster serves the kind of a CRD.
func (x *clusterDeployment) waitForEstablished(ctx context.Context, crd *object) error {
	limit := time.Now().Add(max(time.Duration(x.HealthTimeout), time.Minute))
	return poll(ctx, func() (bool, error) {
		existing, err := x.cluster.get(ctx, keyOf(crd))
		if err != nil {
			return false, err
		}
		if existing != nil && findCondition(mapField(existing, "status"), "Established")["status"] == "True" {
			return true, nil
		}
		if time.Now().After(limit) {
			return false, &deploy.Failure{Code: "never_healthy", Message: fmt.Sprintf("the cluster did not accept %s; check it with kubectl describe", keyOf(crd))}
		}
		return false, nil
	})
}

func containsFold(list []string, value string) bool {
	return slices.ContainsFunc(list, func(entry string) bool { return strings.EqualFold(entry, value) })
}
