package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// podFailureTimeout is how long a pod may crash or fail to pull its image before the
// deployment fails. Some images are published late, and some programs wait for their
// dependencies.
const podFailureTimeout = 30 * time.Second

// diagnosisGracePeriod is the extra time to wait for the cluster to report why a
// rollout is stuck.
const diagnosisGracePeriod = 10 * time.Second

// waitForRollout waits until the objects are ready and their pods are updated. If one
// is stuck, the error explains why.
func (x *clusterDeployment) waitForRollout(ctx context.Context, a releaseState, objects []*object) error {
	objects = filterObjects(objects, x.isWatched)
	began := time.Now()
	last, since := "", began
	var first time.Time // when a persistent problem was first seen
	limit := time.Duration(x.HealthTimeout)
	return poll(ctx, func() (bool, error) {
		var left []string
		var pending []*object
		unknown, silent := map[*object]string{}, false
		for _, o := range objects {
			existing, r, err := x.checkReadiness(ctx, a, o)
			if err != nil {
				return false, err
			}
			if silent = silent || r.silent; r.unknown != "" {
				unknown[o] = r.unknown
			}
			if r.pending != "" {
				left, pending = append(left, fmt.Sprintf("%s: %s", keyOf(o), r.pending)), append(pending, existing)
			}
		}
		if len(left) == 0 {
			if silent && time.Since(began) < min(statusGracePeriod, limit) {
				return false, nil
			}
			for _, o := range objects {
				if unknown[o] != "" {
					x.noteUnknownReadiness(o, unknown[o])
				}
			}
			return true, nil
		}
		if now := strings.Join(left, ", "); now != last {
			last, since = now, time.Now()
			x.reporter.Progress(now)
		}
		idle := time.Since(since)
		if idle < min(limit, time.Second) {
			return false, nil
		}
		t, i := x.diagnoseWorkloads(ctx, pending)
		left[0] = left[i]
		if !t.persistent {
			first = time.Time{}
		} else if first.IsZero() {
			first = since
		}
		enough := limit
		if t.causeUnknown {
			enough += diagnosisGracePeriod
		}
		if idle < enough && !t.terminal && (!t.persistent || time.Since(first) < podFailureTimeout) {
			x.reporter.Progress(t.Message + " (" + left[0] + ")")
			return false, nil
		}
		t.Message += " (" + left[0] + ")"
		if t.Output != "" {
			x.reporter.Note("last container logs:")
			x.reporter.Output(t.Output)
		}
		return false, &t.Failure
	})
}

// checkReadiness returns the cluster's version of an object and its readiness.
func (x *clusterDeployment) checkReadiness(ctx context.Context, a releaseState, o *object) (*object, readiness, error) {
	existing, err := x.cluster.get(ctx, keyOf(o))
	if err != nil {
		return nil, readiness{}, err
	}
	if existing == nil {
		return nil, readiness{}, &deploy.Failure{Code: "removed", Message: fmt.Sprintf("%s was deleted during the deployment", keyOf(o)), Retryable: true}
	}
	if seen, err := x.hasSeenWorkload(ctx, existing); !seen {
		return existing, readiness{pending: "not started"}, err
	}
	r := x.assessReadiness(existing, a.Beside != "")
	if r.pending != "" && existing.GetKind() == "StatefulSet" && !isCustomResource(existing) {
		err = x.replaceFailedPods(ctx, existing)
	}
	return existing, r, err
}

// replaceFailedPods deletes the unready pods of a StatefulSet's abandoned revision.
// Kubernetes waits for them to become ready before it replaces them.
func (x *clusterDeployment) replaceFailedPods(ctx context.Context, set *object) error {
	if intField(set, "status", "observedGeneration") < set.GetGeneration() || stringField(set, "spec", "updateStrategy", "type") == "OnDelete" {
		return nil
	}
	pods, err := x.listPods(ctx, set)
	for _, p := range pods {
		revision := p.GetLabels()["controller-revision-hash"]
		ordinal, _ := strconv.ParseInt(p.GetLabels()["apps.kubernetes.io/pod-index"], 10, 64)
		if !metav1.IsControlledBy(&p, set) || p.GetDeletionTimestamp() != nil || findCondition(mapField(&p, "status"), "Ready")["status"] == "True" ||
			revision == stringField(set, "status", "updateRevision") || ordinal < intField(set, "spec", "updateStrategy", "rollingUpdate", "partition") {
			continue
		}
		if revision == stringField(set, "status", "currentRevision") && !x.isRestoring() { // it may only be slow to start
			if problem, _ := x.diagnosePod(ctx, &p, mapField(&p, "status")); !problem.persistent {
				continue
			}
		}
		x.reporter.Note(fmt.Sprintf("deleting pod %s, which is not ready and blocks the update of %s", p.GetName(), keyOf(set)))
		if err := x.cluster.removeExactly(ctx, &p); err != nil {
			return err
		}
	}
	return err
}

// rolloutProblem is the reason that a workload is stuck.
type rolloutProblem struct {
	deploy.Failure
	persistent   bool // unlikely to resolve without intervention
	terminal     bool // the cluster has given up on the rollout
	causeUnknown bool // the cluster has not reported a cause
}

func newRolloutProblem(code, format string, args ...any) rolloutProblem {
	return rolloutProblem{Failure: deploy.Failure{Code: code, Message: fmt.Sprintf(format, args...), Retryable: true}}
}

// maxDiagnosed limits the requests for finding out why a rollout is stuck.
const maxDiagnosed = 10

// diagnoseWorkloads returns the most serious problem of the pending objects, and the
// index of its object. A failure to find the cause does not end the rollout.
func (x *clusterDeployment) diagnoseWorkloads(ctx context.Context, pending []*object) (worst rolloutProblem, index int) {
	for i, o := range pending[:min(len(pending), maxDiagnosed)] {
		t, err := x.diagnoseWorkload(ctx, o)
		if err != nil {
			t = newRolloutProblem("never_healthy", "no progress for %s, and the cause is unknown: %v", x.HealthTimeout, err)
		}
		if i == 0 || t.persistent || t.terminal || worst.causeUnknown && !t.causeUnknown {
			worst, index = t, i
		}
		if t.persistent || t.terminal {
			break
		}
	}
	return worst, index
}

// diagnoseWorkload determines why a workload is stuck.
func (x *clusterDeployment) diagnoseWorkload(ctx context.Context, o *object) (rolloutProblem, error) {
	status, _, _ := unstructured.NestedMap(o.Object, "status")
	over := findCondition(status, "Progressing")["reason"] == "ProgressDeadlineExceeded" || isRollout(o) && status["phase"] == "Degraded"
	if c := findCondition(status, "ReplicaFailure"); c["status"] == "True" {
		t := newRolloutProblem("pods_refused", "the cluster cannot create pods: %v", c["message"])
		if strings.Contains(t.Message, "exceeded quota") {
			t.Code = "quota"
		}
		t.terminal = over
		return t, nil
	}
	if podSpecs(o) == nil && !isRollout(o) {
		t := newRolloutProblem("never_healthy", "%s is not ready after %s; to deploy without waiting for it, annotate it with %s: ignore", keyOf(o), x.HealthTimeout, annotationReadiness)
		t.terminal = findCondition(status, "Stalled")["status"] == "True" && intField(o, "status", "observedGeneration") == o.GetGeneration()
		return t, nil
	}
	list, err := x.listPods(ctx, o)
	if err != nil {
		return rolloutProblem{}, err
	}
	slices.SortFunc(list, func(a, b object) int { // sort the newest first
		return b.GetCreationTimestamp().Compare(a.GetCreationTimestamp().Time)
	})
	t := newRolloutProblem("never_healthy", "no progress for %s", x.HealthTimeout)
	t.causeUnknown = true
	for _, p := range list {
		status, _, _ := unstructured.NestedMap(p.Object, "status")
		if p.GetDeletionTimestamp() == nil && findCondition(status, "Ready")["status"] != "True" {
			t, err = x.diagnosePod(ctx, &p, status)
			break
		}
	}
	if len(list) == 0 {
		if event, err := x.latestWarning(ctx, o); err == nil && event != "" {
			t = newRolloutProblem("pods_refused", "the cluster cannot create pods: %s", event)
		}
	}
	t.terminal = over
	return t, err
}

// listPods returns the pods of a workload.
func (x *clusterDeployment) listPods(ctx context.Context, o *object) ([]object, error) {
	if o.GetKind() == "Pod" {
		return []object{*o}, nil
	}
	var spec metav1.LabelSelector
	if runtime.DefaultUnstructuredConverter.FromUnstructured(mapField(o, "spec", "selector"), &spec) != nil {
		return nil, nil // a custom resource may have any kind of selector
	}
	if track := trackOf(o); track != "" { // the live Deployment also selects the canary's pods
		spec.MatchExpressions = append(spec.MatchExpressions, metav1.LabelSelectorRequirement{Key: labelTrack, Operator: metav1.LabelSelectorOpIn, Values: []string{track}})
	}
	selector, err := metav1.LabelSelectorAsSelector(&spec)
	if err != nil || selector.Empty() {
		return nil, err
	}
	return x.cluster.list(ctx, objectKey{"v1", "Pod", o.GetNamespace(), ""}, metav1.ListOptions{LabelSelector: selector.String()})
}

// diagnosePod determines why a pod is not ready.
func (x *clusterDeployment) diagnosePod(ctx context.Context, p *object, status map[string]any) (rolloutProblem, error) {
	if c := findCondition(status, "PodScheduled"); c["status"] == "False" {
		return newRolloutProblem("no_node", "cannot schedule pod %s: %v", p.GetName(), c["message"]), nil
	}
	for _, field := range []string{"initContainerStatuses", "containerStatuses"} {
		list, _, _ := unstructured.NestedSlice(status, field)
		for _, c := range list {
			c, _ := c.(map[string]any)
			if t, ok := x.diagnoseContainer(ctx, p, c); ok {
				return t, nil
			}
		}
	}
	event, err := x.latestWarning(ctx, p)
	t := newRolloutProblem("never_healthy", "pod %s is not ready: %s", p.GetName(), cmp.Or(event, "the cluster reports no reason"))
	t.causeUnknown = event == ""
	return t, err
}

// diagnoseContainer determines why a container is not running. It returns false if
// it finds no problem.
func (x *clusterDeployment) diagnoseContainer(ctx context.Context, p *object, c map[string]any) (rolloutProblem, bool) {
	reason, _, _ := unstructured.NestedString(c, "state", "waiting", "reason")
	message, _, _ := unstructured.NestedString(c, "state", "waiting", "message")
	ended, _, _ := unstructured.NestedMap(c, "lastState", "terminated")
	if now, ok, _ := unstructured.NestedMap(c, "state", "terminated"); ok {
		ended = now
	}
	var t rolloutProblem
	switch {
	case slices.Contains([]string{"ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "RegistryUnavailable"}, reason):
		t = newRolloutProblem("image_unavailable", "pod %s cannot pull its image: %s", p.GetName(), cmp.Or(message, fmt.Sprintf("%s %v", reason, c["image"])))
	case reason == "CreateContainerConfigError" || reason == "CreateContainerError" || reason == "RunContainerError":
		t = newRolloutProblem("start_failed", "container %v of pod %s cannot start: %s", c["name"], p.GetName(), cmp.Or(message, reason))
	case len(ended) > 0 && ended["exitCode"] != int64(0):
		t = newRolloutProblem("crashed", "container %v of pod %s exited with code %v (%v) after %v restarts", c["name"], p.GetName(), ended["exitCode"], ended["reason"], c["restartCount"])
		t.Output = x.tailLogs(ctx, p, fmt.Sprint(c["name"]), reason == "CrashLoopBackOff")
	default:
		return t, false
	}
	t.persistent = true
	return t, true
}

// tailLogs returns a container's last log lines.
func (x *clusterDeployment) tailLogs(ctx context.Context, p *object, container string, previous bool) string {
	text, err := x.cluster.restClient.Get().AbsPath("/api/v1/namespaces", p.GetNamespace(), "pods", p.GetName(), "log").
		Param("container", container).Param("tailLines", "20").Param("previous", strconv.FormatBool(previous)).Do(ctx).Raw()
	if err != nil {
		return ""
	}
	return string(text)
}

// latestWarning returns the message of an object's most recent Warning event.
func (x *clusterDeployment) latestWarning(ctx context.Context, o *object) (string, error) {
	events, err := x.cluster.list(ctx, objectKey{"v1", "Event", o.GetNamespace(), ""}, metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.uid=" + string(o.GetUID())})
	if err != nil || len(events) == 0 {
		return "", err
	}
	at := func(e object) string { text, _, _ := unstructured.NestedString(e.Object, "lastTimestamp"); return text }
	e := slices.MaxFunc(events, func(a, b object) int { return strings.Compare(at(a), at(b)) })
	message, _, _ := unstructured.NestedString(e.Object, "message")
	return message, nil
}
