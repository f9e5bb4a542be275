package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// annotationRelease names the release that a Job or hook runs for.
const annotationRelease = "penstock.release"

// skipOneTimeWork keeps the Jobs and hooks of a release from running, and returns
// those with pods. Jobs stay in the release so that finished ones are not pruned.
func (r *release) skipOneTimeWork() (skipped []objectKey) {
	r.Ran = true
	r.Objects = slices.DeleteFunc(r.Objects, func(o *object) bool {
		hook := o.GetKind() == "Pod" && isHelmHook(o)
		if hook || isJob(o) {
			skipped = append(skipped, keyOf(o))
		}
		return hook
	})
	for _, o := range r.hooks() {
		if podSpecs(o) != nil && hasHelmEvent(o, "pre-upgrade", "post-upgrade", "pre-rollback", "post-rollback") {
			skipped = append(skipped, keyOf(o))
		}
	}
	return skipped
}

// runsBeforePods reports whether Penstock, not Helm, runs a Job. In a chart those are
// the Jobs with the deployed image on an upgrade, which are typically migrations.
func (r *release) runsBeforePods(job *object) bool {
	return !r.isChart() || !r.Chart.Install && r.Artifact != "" && r.isArtifactWorkload(job) && slices.Contains(containerImages(job), r.Artifact)
}

// pendingJobs returns the Jobs that Penstock has yet to run for a release, which may be
// nil.
func (r *release) pendingJobs() []*object {
	return filterObjects(r.allObjects(), func(o *object) bool {
		return isJob(o) && !r.Ran && r.runsBeforePods(o) && !slices.Contains(r.Finished, keyOf(o))
	})
}

// runJob runs a Job of the named release to completion.
func (x *clusterDeployment) runJob(ctx context.Context, o *object, release string) error {
	existing, err := x.cluster.get(ctx, keyOf(o))
	if err == nil && existing != nil && annotation(existing, annotationRelease) != release { // a Job cannot run twice
		err = x.deleteJob(ctx, existing)
	}
	if err != nil {
		return err
	}
	o = o.DeepCopy()
	setAnnotation(o, annotationRelease, release)
	if err := x.applyFenced(ctx, o, true); err != nil {
		return err
	}
	if err := x.waitForJob(ctx, o); err != nil {
		return err
	}
	x.Releases[release].Finished = append(x.Releases[release].Finished, keyOf(o))
	if err := x.save(ctx); err != nil || !slices.Contains(annotationList(o, annotationArgoDeletePolicy), "HookSucceeded") {
		return err
	}
	return x.cluster.remove(ctx, keyOf(o))
}

func (x *clusterDeployment) deleteJob(ctx context.Context, existing *object) error {
	if err := x.checkOwnership(existing, x.request.Fence); err != nil {
		return err
	}
	if err := x.cluster.remove(ctx, keyOf(existing)); err != nil {
		return err
	}
	return x.cluster.waitForDeletion(ctx, keyOf(existing))
}

// findJob returns the cluster's version of a Job, or nil. It is reusable if it has the
// same pods and has not failed.
func (x *clusterDeployment) findJob(ctx context.Context, o *object) (existing *object, reusable bool, err error) {
	if existing, err = x.cluster.get(ctx, keyOf(o)); err != nil || existing == nil {
		return nil, false, err
	}
	_, failure := jobOutcome(existing)
	_, err = x.cluster.dryRun(ctx, o, nil)
	return existing, failure == "" && !isRejection(err), nil
}

// jobOutcome reports whether a Job or Pod has ended, and why it failed, if it did.
func jobOutcome(o *object) (done bool, failure string) {
	status := mapField(o, "status")
	if c := findCondition(status, "Failed"); c["status"] == "True" {
		return true, fmt.Sprint(c["message"])
	}
	if status["phase"] == "Failed" {
		return true, "a container exited with an error"
	}
	return status["phase"] == "Succeeded" || findCondition(status, "Complete")["status"] == "True", ""
}

// waitForJob waits until a Job has succeeded, and copies its logs to the task log.
func (x *clusterDeployment) waitForJob(ctx context.Context, o *object) error {
	k := keyOf(o)
	if suspended, _ := mapField(o, "spec")["suspend"].(bool); suspended {
		x.noteUnknownReadiness(o, "it is suspended")
		return nil
	}
	x.reporter.Progress("running " + k.String())
	logs := x.newLogStreamer(ctx)
	defer logs.finish()
	return poll(ctx, func() (bool, error) {
		existing, err := x.cluster.get(ctx, k)
		switch {
		case err != nil:
			return false, err
		case existing == nil && hasField(o, "spec", "ttlSecondsAfterFinished") && x.Releases[annotation(o, annotationRelease)] == nil: // Helm does not wait for it either
			x.noteUnknownReadiness(o, "the cluster deleted it when it finished")
			return true, nil
		case existing == nil:
			return false, &deploy.Failure{Code: "removed", Message: fmt.Sprintf("%s was deleted while it was running", k), Retryable: true}
		}
		if err := logs.follow(ctx, existing); err != nil {
			return false, err
		}
		done, failure := jobOutcome(existing)
		if failure != "" {
			return false, &deploy.Failure{Code: "job_failed", Message: fmt.Sprintf("%s failed: %s", k, failure), Retryable: true}
		}
		return done, nil
	})
}

// logStreamer copies the logs of the pods of Jobs to the task output.
type logStreamer struct {
	*clusterDeployment
	streams sync.WaitGroup
	ctx     context.Context
	cancel  context.CancelFunc
	seen    map[string]bool
	stuck   map[string]time.Time // when each pod was first seen unable to start
}

func (x *clusterDeployment) newLogStreamer(ctx context.Context) *logStreamer {
	ctx, cancel := context.WithCancel(ctx)
	return &logStreamer{clusterDeployment: x, ctx: ctx, cancel: cancel, seen: map[string]bool{}, stuck: map[string]time.Time{}}
}

// logFlushTimeout is how long logs may take to arrive after their Job has ended.
const logFlushTimeout = 10 * time.Second

// finish waits for the remaining logs.
func (l *logStreamer) finish() {
	defer l.cancel()
	defer time.AfterFunc(logFlushTimeout, l.cancel).Stop()
	l.streams.Wait()
}

func isStuckPod(err error) bool {
	f, ok := errors.AsType[*deploy.Failure](err)
	return ok && (f.Code == "image_unavailable" || f.Code == "start_failed")
}

// follow starts streaming the logs of a Job's new pods. It fails if one has been unable
// to start for the health timeout, because the Job would wait forever.
func (l *logStreamer) follow(ctx context.Context, job *object) error {
	pods, err := l.listPods(ctx, job)
	for _, p := range pods {
		name, phase := p.GetName(), stringField(&p, "status", "phase")
		if phase == "Pending" {
			if problem, _ := l.diagnosePod(ctx, &p, mapField(&p, "status")); !isStuckPod(&problem.Failure) {
				delete(l.stuck, name)
			} else if l.stuck[name].IsZero() {
				l.stuck[name] = time.Now()
			} else if time.Since(l.stuck[name]) > time.Duration(l.HealthTimeout) {
				return &problem.Failure
			}
		}
		if phase == "Pending" || phase == "" || l.seen[name] {
			continue
		}
		l.seen[name] = true
		for _, c := range podContainers(mapField(&p, "spec")) {
			l.streams.Go(func() { l.streamContainer(&p, nameOf(c)) })
		}
	}
	return err
}

func (l *logStreamer) streamContainer(p *object, container string) {
	from, err := l.cluster.restClient.Get().AbsPath("/api/v1/namespaces", p.GetNamespace(), "pods", p.GetName(), "log").
		Param("container", container).Param("follow", "true").Stream(l.ctx)
	if err == nil {
		defer from.Close()
		_, err = io.Copy(outputWriter{l.reporter}, from)
	}
	if err != nil && l.ctx.Err() == nil {
		l.reporter.Note(fmt.Sprintf("cannot read the logs of pod %s: %s", p.GetName(), strings.TrimSpace(err.Error())))
	}
}

// outputWriter is an io.Writer for the task's output.
type outputWriter struct{ deploy.Reporter }

func (p outputWriter) Write(text []byte) (int, error) { p.Output(string(text)); return len(text), nil }
