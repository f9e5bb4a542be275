package kubernetes

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// annotationRelease names the release that a Job runs for.
const annotationRelease = "penstock.release"

// annotationHelmHook marks the objects that Helm would run as hooks.
const annotationHelmHook = "helm.sh/hook"

// skipOneTimeWork keeps the Jobs and the Helm hook Pods of a release from running,
// and returns them. Jobs stay in the release so that finished ones are not pruned.
func (r *release) skipOneTimeWork() (skipped []objectKey) {
	r.Ran = true
	r.Objects = slices.DeleteFunc(r.Objects, func(o *object) bool {
		hook := o.GetKind() == "Pod" && o.GetAnnotations()[annotationHelmHook] != ""
		if hook || o.GetKind() == "Job" {
			skipped = append(skipped, keyOf(o))
		}
		return hook
	})
	return skipped
}

// runJobs runs a new release's Jobs one at a time, before any of its pods start.
func (x *clusterDeployment) runJobs(ctx context.Context, a releaseState) error {
	for _, name := range []string{a.Live, a.Beside} {
		r := x.Releases[name]
		if r == nil || r.Ran {
			continue
		}
		ran := false
		for _, o := range r.Objects {
			if o.GetKind() == "Job" {
				ran = true
				if err := x.runJob(ctx, o, name); err != nil {
					return err
				}
			}
		}
		r.Ran = true
		if ran {
			if err := x.save(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// runJob runs a Job to completion and copies its logs to the task log.
func (x *clusterDeployment) runJob(ctx context.Context, o *object, release string) error {
	k := keyOf(o)
	existing, err := x.cluster.get(ctx, k)
	if err != nil {
		return err
	}
	if existing != nil && existing.GetAnnotations()[annotationRelease] != release { // a Job cannot run twice, so delete the old one
		if err := x.checkOwnership(existing, x.request.Fence); err != nil {
			return err
		}
		if err := x.cluster.remove(ctx, k); err != nil {
			return err
		}
		if err := x.cluster.waitForDeletion(ctx, k); err != nil {
			return err
		}
	}
	x.reporter.Progress("running " + k.String())
	o = o.DeepCopy()
	o.SetAnnotations(withAnnotation(o.GetAnnotations(), annotationRelease, release))
	if _, err := x.applyFenced(ctx, o, true); err != nil {
		return err
	}
	logs := &jobLogStreamer{clusterDeployment: x, seen: map[string]bool{}}
	defer logs.Wait()
	return poll(ctx, func() (bool, error) {
		existing, err := x.cluster.get(ctx, k)
		if err != nil {
			return false, err
		}
		if existing == nil {
			return false, &deploy.Failure{Code: "removed", Message: fmt.Sprintf("%s was deleted while it was running", k), Retryable: true}
		}
		if err := logs.streamNewPods(ctx, existing); err != nil {
			return false, err
		}
		status, _, _ := unstructured.NestedMap(existing.Object, "status")
		if c := findCondition(status, "Failed"); c["status"] == "True" {
			return false, &deploy.Failure{Code: "job_failed", Message: fmt.Sprintf("%s failed: %v", k, c["message"]), Retryable: true}
		}
		return findCondition(status, "Complete")["status"] == "True", nil
	})
}

func withAnnotation(annotations map[string]string, name, value string) map[string]string {
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[name] = value
	return annotations
}

// jobLogStreamer copies the logs of a Job's pods to the task output.
type jobLogStreamer struct {
	*clusterDeployment
	sync.WaitGroup
	seen map[string]bool
}

// streamNewPods starts streaming the logs of pods that have started since the last
// call.
func (l *jobLogStreamer) streamNewPods(ctx context.Context, job *object) error {
	pods, err := l.cluster.list(ctx, objectKey{"v1", "Pod", job.GetNamespace(), ""}, metav1.ListOptions{LabelSelector: "batch.kubernetes.io/controller-uid=" + string(job.GetUID())})
	for _, p := range pods {
		phase, _, _ := unstructured.NestedString(p.Object, "status", "phase")
		if phase == "Pending" || phase == "" || l.seen[p.GetName()] {
			continue
		}
		l.seen[p.GetName()] = true
		for _, spec := range containerNames(&p) {
			l.Go(func() { l.streamContainer(ctx, &p, spec) })
		}
	}
	return err
}

func containerNames(p *object) (names []string) {
	for _, spec := range podSpecs(p) {
		for _, c := range podContainers(spec) {
			names = append(names, fmt.Sprint(c["name"]))
		}
	}
	return names
}

func (l *jobLogStreamer) streamContainer(ctx context.Context, p *object, container string) {
	from, err := l.cluster.restClient.Get().AbsPath("/api/v1/namespaces", p.GetNamespace(), "pods", p.GetName(), "log").
		Param("container", container).Param("follow", "true").Stream(ctx)
	if err == nil {
		defer from.Close()
		_, err = io.Copy(outputWriter{l.reporter}, from)
	}
	if err != nil && ctx.Err() == nil {
		l.reporter.Note(fmt.Sprintf("cannot read the logs of pod %s: %s", p.GetName(), strings.TrimSpace(err.Error())))
	}
}

// outputWriter is an io.Writer for the task's output.
type outputWriter struct{ deploy.Reporter }

func (p outputWriter) Write(text []byte) (int, error) { p.Output(string(text)); return len(text), nil }
