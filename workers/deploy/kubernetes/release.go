package kubernetes

import (
	"slices"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// release is a version of the application, as a set of objects.
type release struct {
	Artifact  string             `json:"artifact,omitempty"` // "" for the objects that existed before the first deployment
	Artifacts []deployedArtifact `json:"artifacts,omitempty"`
	Run       string             `json:"run,omitempty"`
	Before    string             `json:"before,omitempty"` // the name of the release that this one replaced
	Objects   []*object          `json:"objects"`
	Chart     *chartRelease      `json:"chart,omitempty"`    // nil for plain manifests
	Ran       bool               `json:"ran,omitempty"`      // all Jobs and hooks have succeeded or were skipped
	Finished  []objectKey        `json:"finished,omitempty"` // the Jobs that have succeeded so far
}

// allArtifacts returns the artifacts of a release, which may be nil.
func (r *release) allArtifacts() []deployedArtifact {
	if r == nil {
		return nil
	}
	return r.Artifacts
}

// allObjects returns the objects of a release, which may be nil.
func (r *release) allObjects() []*object {
	if r == nil {
		return nil
	}
	return r.Objects
}

// hooks returns the Helm hooks of a release, which may be nil.
func (r *release) hooks() []*object {
	if !r.isChart() {
		return nil
	}
	return r.Chart.Hooks
}

func (r *release) isChart() bool { return r != nil && r.Chart != nil }

// isArtifactWorkload reports whether a workload's pods run one of the release's
// artifacts.
func (r *release) isArtifactWorkload(o *object) bool {
	return slices.ContainsFunc(containerImages(o), func(image string) bool {
		return r.Artifact == "" || slices.ContainsFunc(r.Artifacts, func(a deployedArtifact) bool {
			return image == a.Ref || !isImage(a.Ref) && a.matchScore(image) > 0
		})
	})
}

// hasArtifact reports whether a release deploys an artifact. Images are compared by
// digest, ignoring the registry. "" matches a release without artifacts, or nil.
func (r *release) hasArtifact(artifact string) bool {
	if artifact == "" {
		return len(r.allArtifacts()) == 0
	}
	return slices.ContainsFunc(r.allArtifacts(), func(a deployedArtifact) bool { return driver.Same(a.Ref, artifact) })
}

// hasVersion reports whether a release deploys all artifacts of a version.
func (r *release) hasVersion(v driver.Version) bool {
	for _, artifact := range v {
		if !r.hasArtifact(artifact) {
			return false
		}
	}
	return true
}

// counterpart returns the release's artifact that deploying a would replace, or "".
func (r *release) counterpart(a deployedArtifact) string {
	if i := slices.IndexFunc(r.allArtifacts(), a.replaces); i >= 0 {
		return r.Artifacts[i].Ref
	}
	return ""
}

// hasWorkloads reports whether a release has pods other than those of Jobs.
func (r *release) hasWorkloads() bool {
	return slices.ContainsFunc(r.allObjects(), func(o *object) bool { return !isJob(o) && podSpecs(o) != nil })
}
