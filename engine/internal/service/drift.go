package service

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// driftGracePeriod is how long a difference from the deployed state must last before
// it is reported. It covers a restart of a host, a worker or an instance.
const driftGracePeriod = time.Minute

// updateUnchangedSince returns, for each environment, the time since which a
// worker's report has not changed.
func updateUnchangedSince(since map[string]time.Time, before, now []events.TargetInfo) map[string]time.Time {
	same := make(map[string]time.Time, len(now))
	for _, t := range now {
		same[t.Environment] = time.Now()
		if slices.ContainsFunc(before, func(b events.TargetInfo) bool { b.Restarts = t.Restarts; return b == t }) {
			same[t.Environment] = since[t.Environment]
		}
	}
	return same
}

// targetReport is what a worker reports about an environment.
type targetReport struct {
	events.TargetInfo
	worker         string
	unchangedSince time.Time
}

// reportsOn returns the reports of the live workers on an environment, sorted by worker.
func (l *workerRegistry) reportsOn(environment string) (reports []targetReport) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for worker, byEnvironment := range l.unchangedSince {
		since, reported := byEnvironment[environment]
		if !reported || time.Since(l.lastSeen[worker]) > workerTimeout {
			continue
		}
		targets := l.byName[worker].Targets
		for i := range targets {
			if targets[i].Environment == environment {
				reports = append(reports, targetReport{targets[i], worker, since})
			}
		}
	}
	slices.SortStableFunc(reports, func(a, b targetReport) int { return strings.Compare(a.worker, b.worker) })
	return reports
}

// findDeployedTarget returns a worker's report that matches an environment's
// recorded deployment, or nil.
func (l *workerRegistry) findDeployedTarget(environment string, v *events.EnvironmentView) *events.TargetInfo {
	for _, w := range l.liveWorkers() {
		for _, t := range w.Targets {
			if t.Environment == environment && matchesDeployment(&t, v) {
				return &t
			}
		}
	}
	return nil
}

// matchesDeployment reports whether a worker's report matches the recorded
// deployment. Older workers report only the run, which differs after an undo.
func matchesDeployment(t *events.TargetInfo, v *events.EnvironmentView) bool {
	if difference, compared := compareNamedArtifacts(t, v); compared {
		return difference == ""
	}
	if t.Artifact != "" {
		return artifactDigest(t.Artifact) == artifactDigest(v.Artifact)
	}
	return t.Run != "" && t.Run == v.Run
}

// artifactDigest returns the digest of an artifact reference, including the form
// name@sha256:….
func artifactDigest(artifact string) string { return artifact[strings.LastIndexByte(artifact, '@')+1:] }

// describeDrift describes how the application running in an environment differs from
// the recorded deployment. It returns "" if no worker reports on the environment, if
// a run is changing the environment, or if any worker sees the expected state.
func (l *workerRegistry) describeDrift(environment string, v *events.EnvironmentView) string {
	return l.describeDifference(environment, v, driftGracePeriod)
}

// describeDifference is like describeDrift, for a difference that has lasted at least
// the given time.
func (l *workerRegistry) describeDifference(environment string, v *events.EnvironmentView, lasted time.Duration) (description string) {
	if v.Holder != "" || v.At == nil || time.Since(*v.At) < driftGracePeriod {
		return ""
	}
	for _, r := range l.reportsOn(environment) {
		switch t := r.TargetInfo; {
		case time.Since(r.unchangedSince) < lasted, t.Artifact == "" && !matchesDeployment(&t, v):
			return ""
		case t.Instances == 0:
			description = "nothing is running"
		case !matchesDeployment(&t, v):
			difference, _ := compareNamedArtifacts(&t, v)
			description = cmp.Or(difference, events.ShortArtifact(t.Artifact)+" is running instead")
		case t.Healthy < t.Instances:
			description = fmt.Sprintf("%d of %d instances healthy", t.Healthy, t.Instances)
		case t.Changed != "":
			description = t.Changed
		default:
			return ""
		}
	}
	return description
}
