package docker

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/image"
)

// unmountedVolumes returns the paths that an image declares with VOLUME, and for which
// the target has no volume. Each container gets an empty anonymous volume there.
func unmountedVolumes(img *image.InspectResponse, volumes []string) []string {
	if img == nil || img.Config == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(img.Config.Volumes)), func(declared string) bool {
		return slices.ContainsFunc(volumes, func(volume string) bool {
			parts := strings.Split(volume, ":") // source:destination[:options]
			return len(parts) > 1 && path.Clean(parts[1]) == path.Clean(declared)
		})
	})
}
