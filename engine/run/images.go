package run

import (
	"cmp"
	"path"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workflows"
)

// WithImage returns an artifact with its Image set for an environment, which may be nil.
func WithImage(spec *workflows.Environment, a record.Artifact) record.Artifact {
	if spec == nil {
		return a
	}
	for kind, value := range spec.Spec.Target { // there is exactly one
		settings, _ := value.(map[string]any)
		a.Image = targets.ReplacedImage(kind, settings, a.Name, a.Ref)
	}
	return a
}

// artifactIn returns an artifact as it is deployed to an environment.
func (x *step) artifactIn(env, name, ref string) record.Artifact {
	return WithImage(x.d.Now.Environment(env), x.artifactOf(name, ref))
}

// imageOf returns the image repository that an artifact replaces, or "" for a file.
func imageOf(a record.Artifact) string { return cmp.Or(a.Image, targets.ImageRepository(a.Ref)) }

// sameImage reports whether two artifacts are versions of one image, which may have
// moved to another registry. An equal last path element is not enough, because
// search/api and billing/api are different images.
func sameImage(a, b record.Artifact) bool {
	registryA, pathA := splitRegistry(imageOf(a))
	registryB, pathB := splitRegistry(imageOf(b))
	switch {
	case path.Base(pathA) != path.Base(pathB):
		return false
	case pathA == pathB, SameArtifact(a.Ref, b.Ref):
		return true
	case !strings.Contains(imageOf(a), "/"), !strings.Contains(imageOf(b), "/"): // manifests may name an image by its last path element
		return true
	}
	return registryA != registryB && a.Source.Repository != "" && SameRepository(a.Source.Repository, b.Source.Repository)
}

// splitRegistry splits an image repository into its registry, if it has one, and its path.
func splitRegistry(repository string) (registry, imagePath string) {
	if first, rest, ok := strings.Cut(repository, "/"); ok && (strings.ContainsAny(first, ".:") || first == "localhost") {
		return first, rest
	}
	return "", repository
}
