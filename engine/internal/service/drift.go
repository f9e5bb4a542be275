package service

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// driftAfter is how long something must be other than it was deployed before
// people are told: a restart of a host, a worker or an instance is over by then.
const driftAfter = time.Minute

// steady gives since when a worker says the same of what runs in each environment.
func steady(since map[string]time.Time, before, now []events.TargetInfo) map[string]time.Time {
	same := make(map[string]time.Time, len(now))
	for _, t := range now {
		same[t.Environment] = time.Now()
		if slices.ContainsFunc(before, func(b events.TargetInfo) bool { b.Restarts = t.Restarts; return b == t }) {
			same[t.Environment] = since[t.Environment]
		}
	}
	return same
}

// sameFor is how long a worker has said the same of what runs in an environment.
func (l *workerList) sameFor(worker, environment string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if since, known := l.same[worker][environment]; known {
		return time.Since(since)
	}
	return 0
}

// target is what a worker sees of what is deployed in an environment.
func (l *workerList) target(environment string, v *events.EnvironmentView) *events.TargetInfo {
	for _, w := range l.live() {
		for _, t := range w.Targets {
			if t.Environment == environment && isDeployed(&t, v) {
				return &t
			}
		}
	}
	return nil
}

// isDeployed reports whether what a worker sees is what is recorded. An older
// worker tells the run only, which is another one after an undo.
func isDeployed(t *events.TargetInfo, v *events.EnvironmentView) bool {
	if difference, compared := namedDrift(t, v); compared {
		return difference == ""
	}
	if t.Artifact != "" {
		return digestOf(t.Artifact) == digestOf(v.Artifact)
	}
	return t.Run != "" && t.Run == v.Run
}

// digestOf is the digest in the name of an artifact: name@sha256:… has one, too.
func digestOf(artifact string) string { return artifact[strings.LastIndexByte(artifact, '@')+1:] }

// drift says how what runs in an environment differs from what is recorded. It is
// "" as long as nobody sees it, or it is being changed, or one worker sees it as it
// should be.
func (l *workerList) drift(environment string, v *events.EnvironmentView) (words string) {
	if v.Holder != "" || v.At == nil || time.Since(*v.At) < driftAfter {
		return ""
	}
	for _, w := range l.live() {
		for _, t := range w.Targets {
			if t.Environment != environment {
				continue
			}
			switch {
			case l.sameFor(w.Worker, environment) < driftAfter, t.Artifact == "" && !isDeployed(&t, v):
				return ""
			case t.Instances == 0:
				words = "nothing runs"
			case !isDeployed(&t, v):
				difference, _ := namedDrift(&t, v)
				words = cmp.Or(difference, events.ShortArtifact(t.Artifact)+" runs instead")
			case t.Healthy < t.Instances:
				words = fmt.Sprintf("%d of %d instances healthy", t.Healthy, t.Instances)
			case t.Changed != "":
				words = t.Changed
			default:
				return ""
			}
		}
	}
	return words
}
