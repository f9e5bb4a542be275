package targets

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// NamedArtifacts explains why a target with the given settings cannot deploy
// artifacts with these names together, and suggests a fix. Both results are empty if
// it can, or if the kind is unknown.
func NamedArtifacts(kind string, settings map[string]any, names []string) (why, hint string) {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	all := strings.Join(names, ", ")
	switch {
	case kind == "command":
		return variableConflict(names)
	case kind == "git" && hasSetting(settings, "artifacts"):
		if name := firstUnlisted(settings["artifacts"], names); name != "" {
			return fmt.Sprintf("the git target has no location for artifact %s", name), fmt.Sprintf("add %s under artifacts in the target", name)
		}
	case kind == "docker" && hasSetting(settings, "compose") && hasSetting(settings, "services"):
		if name := firstUnlisted(settings["services"], names); name != "" {
			return fmt.Sprintf("the docker target has no Compose service for artifact %s", name), fmt.Sprintf("add %s under services in the target", name)
		}
	case len(names) < 2:
	case kind == "git":
		return fmt.Sprintf("the git target sets one value, but there are %d artifacts (%s)", len(names), all), "list each name and its location under artifacts in the target"
	case kind == "docker" && hasSetting(settings, "compose"):
		return fmt.Sprintf("the docker target deploys one Compose service, but there are %d artifacts (%s)", len(names), all), "map each name to its service under services in the target"
	case kind == "local", kind == "docker":
		return fmt.Sprintf("the %s target runs one artifact, but there are %d (%s)", kind, len(names), all), "use one environment for each artifact, or the docker target with compose"
	case kind == "kubernetes" && hasSetting(settings, "image"):
		return fmt.Sprintf("the kubernetes target replaces one image, but there are %d artifacts (%s)", len(names), all), "remove image from the target, or replace it with images, which maps each name to its image in the manifests"
	}
	return "", ""
}

// firstUnlisted returns the first of names that is not a key of mapping. If mapping
// is not a map, its validation is left to the worker.
func firstUnlisted(mapping any, names []string) string {
	listed, ok := mapping.(map[string]any)
	for _, name := range names {
		if _, found := listed[name]; ok && !found {
			return name
		}
	}
	return ""
}

// variableConflict rejects two names that map to the same environment variable.
func variableConflict(names []string) (why, hint string) {
	seen := map[string]string{}
	for _, name := range names {
		variable := strings.Map(func(c rune) rune {
			if c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' {
				return c
			}
			return '_'
		}, strings.ToUpper(name))
		if other, ok := seen[variable]; ok {
			return fmt.Sprintf("the artifacts %s and %s would share the variable PENSTOCK_ARTIFACT_%s", other, name, variable), "rename one of them"
		}
		seen[variable] = name
	}
	return "", ""
}

// SingleArtifact reports whether a target runs one artifact at a time, so that
// every deployment replaces the one before it, whatever its name.
func SingleArtifact(kind string, settings map[string]any) bool {
	switch kind {
	case "local":
		return true
	case "kubernetes":
		return hasSetting(settings, "image")
	case "docker":
		return !hasSetting(settings, "services")
	case "git": // without the "at" setting, each image has its own value in the file
		return (hasSetting(settings, "at") || hasSetting(settings, "render")) && !hasSetting(settings, "artifacts")
	}
	return false
}

// MatchesImages reports whether a target identifies each image by its repository, so
// that deploying one image leaves the others live. A file replaces all of them.
func MatchesImages(kind string, settings map[string]any) bool {
	return kind == "kubernetes" && !hasSetting(settings, "image")
}

// ReplacedImage returns the repository of the image that an artifact replaces on a
// target that matches images. It returns "" for a file and for other targets.
func ReplacedImage(kind string, settings map[string]any, name, artifact string) string {
	repository := ImageRepository(artifact)
	if repository == "" || !MatchesImages(kind, settings) {
		return ""
	}
	images, _ := settings["images"].(map[string]any)
	if mapped, _ := images[cmp.Or(name, repository)].(string); mapped != "" {
		return trimImageVersion(mapped)
	}
	return repository
}

// ImageRepository returns an image artifact without its tag and digest, or "" if the
// artifact is a file.
func ImageRepository(artifact string) string {
	if !strings.Contains(artifact, "@") {
		return ""
	}
	return trimImageVersion(artifact)
}

func trimImageVersion(image string) string {
	image, _, _ = strings.Cut(image, "@")
	if i := strings.LastIndexByte(image, ':'); i > strings.LastIndexByte(image, '/') {
		return image[:i]
	}
	return image
}

// Artifact explains why a target cannot deploy an artifact, or returns "". Only
// local is limited: docker also runs a program without an image, kubernetes takes a
// file as its manifests, and git and command only pass the reference on.
func Artifact(kind, artifact string) string {
	if kind == "local" && strings.Contains(artifact, "@") {
		return "the local target runs files, but this artifact is an image"
	}
	return ""
}
