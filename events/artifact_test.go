package events_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestArtifactDigestAndShortArtifact(t *testing.T) {
	digest := "sha256:" + strings.Repeat("2c26b46b", 8)
	for _, c := range []struct{ artifact, digest, short string }{
		{digest, digest, "sha256:2c26b46b2c26"},
		{"registry.acme.example:5000/team/shop@" + digest, digest, "shop@sha256:2c26b46b2c26"},
		{"registry.acme.example/shop:1.4@" + digest, digest, "shop:1.4@sha256:2c26b46b2c26"},
		{"mirror.acme.example/shop@" + digest, digest, "shop@sha256:2c26b46b2c26"},
		{"sha256:aa", "sha256:aa", "sha256:aa"},
		{"the image is shop@" + digest, "the image is shop@" + digest, "the image is shop@" + digest},
		{"registry.acme.example/shop:1.4", "registry.acme.example/shop:1.4", "registry.acme.example/shop:1.4"},
		{"", "", ""},
	} {
		if got := events.ArtifactDigest(c.artifact); got != c.digest {
			t.Errorf("ArtifactDigest(%q) = %q, want %q", c.artifact, got, c.digest)
		}
		if got := events.ShortArtifact(c.artifact); got != c.short {
			t.Errorf("ShortArtifact(%q) = %q, want %q", c.artifact, got, c.short)
		}
	}
}
