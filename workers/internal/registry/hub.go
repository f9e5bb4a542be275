package registry

import (
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
)

// DefaultHosts returns the two host names of the registry that an image name without a
// host refers to, the short one first.
func DefaultHosts() (short, long string) {
	return strings.TrimPrefix(name.DefaultRegistry, "index."), name.DefaultRegistry
}

// ShortName returns an image name without the parts that are optional for the default
// registry: its host, and the namespace of official images.
func ShortName(image string) string {
	short, long := DefaultHosts()
	for _, prefix := range []string{long, short, "library"} {
		image = strings.TrimPrefix(image, prefix+"/")
	}
	return image
}
