package events

import "strings"

// ArtifactDigest returns the identity of an artifact. For an image of the form
// name@sha256:…, it is the digest, regardless of the registry. Any other artifact is
// returned unchanged.
func ArtifactDigest(artifact string) string {
	_, digest := splitImageRef(artifact)
	return digest
}

// ShortArtifact abbreviates an artifact for display: "sha256:2c26b46b68ff", or
// "shop@sha256:2c26b46b68ff" for an image.
func ShortArtifact(artifact string) string {
	name, digest := splitImageRef(artifact)
	if hex, ok := strings.CutPrefix(digest, "sha256:"); ok {
		digest = "sha256:" + hex[:min(12, len(hex))]
	}
	if name == "" {
		return digest
	}
	return name[strings.LastIndexByte(name, '/')+1:] + "@" + digest
}

// splitImageRef splits an image reference into its name and digest. For any other
// artifact, the whole string is the digest.
func splitImageRef(artifact string) (name, digest string) {
	if i := strings.LastIndex(artifact, "@sha256:"); i > 0 && !strings.ContainsAny(artifact, " \t\n") {
		return artifact[:i], artifact[i+1:]
	}
	return "", artifact
}
