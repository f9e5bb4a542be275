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

	"github.com/penstock-cd/penstock/workers/deploy"
)

// podFailureTimeout is how long a pod may crash or fail to pull its image before the
// deployment fails. Some images are published late, and some programs wait for their
// dependencies.
const podFailureTimeout = 30 * time.Second

// diagnosisGracePeriod is the extra time to wait for the cluster to report why a
// rollout is stuck.
const diagnosisGracePeriod = 10 * time.Second

// waitForRollout waits until the pods of all workloads are updated and healthy. If a
// workload is stuck, the error explains why.
func (x *clusterDeployment) waitForRollout(ctx context.Context, objects []*object) error {
	last, since := "", time.Now()
	var first time.Time // when a persistent problem was first seen
	limit := time.Duration(x.HealthTimeout)
	return poll(ctx, func() (bool, error) {
		var left []string
		var pending *object
		for _, o := range objects {
			if podSpecs(o) == nil || o.GetKind() == "Job" || o.GetKind() == "CronJob" {
				continue
			}
			existing, err := x.cluster.get(ctx, keyOf(o))
			if err != nil {
				return false, err
			}
			if existing == nil {
				return false, &deploy.Failure{Code: "removed", Message: fmt.Sprintf("%s was deleted during the deployment", keyOf(o)), Retryable: true}
			}
			if what := pendingReason(existing); what != "" {
				left = append(left, fmt.Sprintf("%s: %s", keyOf(o), what))
				pending = cmp.Or(pending, existing)
			}
		}
		if len(left) == 0 {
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
		t, err := x.diagnoseWorkload(ctx, pending)
		if err != nil {
			return false, err
		}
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

func intField(o *object, path ...string) int64 {
	n, _, _ := unstructured.NestedInt64(o.Object, path...)
	return n
}

// pendingReason describes what a workload's rollout is waiting for. It returns "" if
// the rollout is complete or the kind is unknown.
func pendingReason(o *object) string {
	if isRollout(o) {
		return argoPendingReason(o)
	}
	want, ready := replicaCounts(o)
	updated, old := intField(o, "status", "updatedReplicas"), int64(0)
	switch o.GetKind() {
	case "Deployment":
		old = intField(o, "status", "replicas") - updated
	case "StatefulSet":
		if kind, _, _ := unstructured.NestedString(o.Object, "spec", "updateStrategy", "type"); kind == "OnDelete" || updated >= want-intField(o, "spec", "updateStrategy", "rollingUpdate", "partition") {
			updated = want
		}
	case "DaemonSet":
		updated = intField(o, "status", "updatedNumberScheduled")
	case "Pod":
		updated = want
	default:
		return ""
	}
	switch {
	case o.GetKind() != "Pod" && intField(o, "status", "observedGeneration") < o.GetGeneration():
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

// replicaCounts returns a workload's desired and available pod counts.
func replicaCounts(o *object) (want, ready int64) {
	want, ready = 1, intField(o, "status", "availableReplicas")
	if n, ok, _ := unstructured.NestedInt64(o.Object, "spec", "replicas"); ok {
		want = n
	}
	switch o.GetKind() {
	case "DaemonSet":
		want, ready = intField(o, "status", "desiredNumberScheduled"), intField(o, "status", "numberAvailable")
	case "Pod":
		status, _, _ := unstructured.NestedMap(o.Object, "status")
		if findCondition(status, "Ready")["status"] == "True" {
			ready = 1
		}
	}
	return want, ready
}

// argoPendingReason is pendingReason for an Argo Rollout. A Rollout whose steps come
// from a workflow pauses when it reaches the step's weight.
func argoPendingReason(o *object) string {
	seen, _, _ := unstructured.NestedString(o.Object, "status", "observedGeneration")
	if n, err := strconv.ParseInt(seen, 10, 64); err != nil || n < o.GetGeneration() {
		return "not started"
	}
	phase, _, _ := unstructured.NestedString(o.Object, "status", "phase")
	message, _, _ := unstructured.NestedString(o.Object, "status", "message")
	steps, _, _ := unstructured.NestedSlice(o.Object, "spec", "strategy", "canary", "steps")
	if phase == "Healthy" || phase == "Paused" && len(steps) == 2 && intField(o, "status", "currentStepIndex") == 1 {
		return ""
	}
	return strings.ToLower(cmp.Or(phase, "not started")) + strings.TrimRight(": "+message, ": ")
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
	selector, _, _ := unstructured.NestedStringMap(o.Object, "spec", "selector", "matchLabels")
	if o.GetKind() == "Pod" {
		return []object{*o}, nil
	}
	if track, ok, _ := unstructured.NestedString(o.Object, "spec", "template", "metadata", "labels", labelTrack); ok && track == trackNext {
		selector[labelTrack] = track
	}
	return x.cluster.list(ctx, objectKey{"v1", "Pod", o.GetNamespace(), ""}, metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(&metav1.LabelSelector{MatchLabels: selector})})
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
