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

// annotationRelease says for which release a job runs.
const annotationRelease = "penstock.release"

// annotationHelmHook marks the objects that Helm would run as hooks.
const annotationHelmHook = "helm.sh/hook"

// skipOneTimeWork keeps the Jobs and the Helm hook Pods of a release from running,
// and returns them. Jobs stay in the release so that finished ones are not pruned.
func (r *release) skipOneTimeWork() (skipped []key) {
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

// runJobs runs the jobs of a release that has just come, one after the other, before
// any pod of it starts.
func (x *change) runJobs(ctx context.Context, a arrangement) error {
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

// runJob runs a job to its end. What it prints is in the task's log.
func (x *change) runJob(ctx context.Context, o *object, release string) error {
	k := keyOf(o)
	there, err := x.cluster.get(ctx, k)
	if err != nil {
		return err
	}
	if there != nil && there.GetAnnotations()[annotationRelease] != release { // a job cannot run twice
		if err := x.allows(there, x.request.Fence); err != nil {
			return err
		}
		if err := x.cluster.remove(ctx, k); err != nil {
			return err
		}
		if err := x.cluster.gone(ctx, k); err != nil {
			return err
		}
	}
	x.to.Progress("running " + k.String())
	o = o.DeepCopy()
	o.SetAnnotations(with(o.GetAnnotations(), annotationRelease, release))
	if _, err := x.put(ctx, o, true); err != nil {
		return err
	}
	logs := &jobLogs{change: x, seen: map[string]bool{}}
	defer logs.Wait()
	return poll(ctx, func() (bool, error) {
		there, err := x.cluster.get(ctx, k)
		if err != nil {
			return false, err
		}
		if there == nil {
			return false, &deploy.Failure{Code: "removed", Message: fmt.Sprintf("somebody removed %s while it ran", k), Retryable: true}
		}
		if err := logs.follow(ctx, there); err != nil {
			return false, err
		}
		status, _, _ := unstructured.NestedMap(there.Object, "status")
		if c := condition(status, "Failed"); c["status"] == "True" {
			return false, &deploy.Failure{Code: "job_failed", Message: fmt.Sprintf("%s failed: %v", k, c["message"]), Retryable: true}
		}
		return condition(status, "Complete")["status"] == "True", nil
	})
}

func with(notes map[string]string, name, value string) map[string]string {
	if notes == nil {
		notes = map[string]string{}
	}
	notes[name] = value
	return notes
}

// jobLogs copies what the pods of a job print.
type jobLogs struct {
	*change
	sync.WaitGroup
	seen map[string]bool
}

// follow begins with pods that have started since the last call.
func (l *jobLogs) follow(ctx context.Context, job *object) error {
	pods, err := l.cluster.list(ctx, key{"v1", "Pod", job.GetNamespace(), ""}, metav1.ListOptions{LabelSelector: "batch.kubernetes.io/controller-uid=" + string(job.GetUID())})
	for _, p := range pods {
		phase, _, _ := unstructured.NestedString(p.Object, "status", "phase")
		if phase == "Pending" || phase == "" || l.seen[p.GetName()] {
			continue
		}
		l.seen[p.GetName()] = true
		for _, spec := range podsOf(&p) {
			l.Go(func() { l.copy(ctx, &p, spec) })
		}
	}
	return err
}

func podsOf(p *object) (names []string) {
	for _, spec := range pods(p) {
		for _, c := range containers(spec) {
			names = append(names, fmt.Sprint(c["name"]))
		}
	}
	return names
}

func (l *jobLogs) copy(ctx context.Context, p *object, container string) {
	from, err := l.cluster.raw.Get().AbsPath("/api/v1/namespaces", p.GetNamespace(), "pods", p.GetName(), "log").
		Param("container", container).Param("follow", "true").Stream(ctx)
	if err == nil {
		defer from.Close()
		_, err = io.Copy(printer{l.to}, from)
	}
	if err != nil && ctx.Err() == nil {
		l.to.Note(fmt.Sprintf("what pod %s printed cannot be read: %s", p.GetName(), strings.TrimSpace(err.Error())))
	}
}

// printer writes to the output of the task.
type printer struct{ deploy.Reporter }

func (p printer) Write(text []byte) (int, error) { p.Output(string(text)); return len(text), nil }
