package scan

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// inputs holds the decoded inputs of a scan task, which the package comment
// describes.
type inputs struct {
	Artifact   string   `json:"artifact"`
	Repository string   `json:"repository"`
	Commit     string   `json:"commit"`
	Database   string   `json:"database"`
	Sarif      string   `json:"sarif"`
	Tools      []string `json:"tools"`
	Licences   []string `json:"licences"`
	Config     []string `json:"config"`
}

var digestPattern = regexp.MustCompile(`^([^\s@]+@)?sha256:[0-9a-f]{64}$`)

func (in inputs) validate() error {
	if in.Artifact == "" && in.Repository == "" {
		return kind.Fail(kind.BadInputs, "nothing to scan; set artifact, or repository and commit")
	}
	if in.Repository != "" && in.Commit == "" {
		return kind.Fail(kind.BadInputs, "input \"commit\" is missing; set it to the repository commit to scan")
	}
	if in.Artifact != "" && !digestPattern.MatchString(in.Artifact) {
		return kind.Fail(kind.BadInputs, "input \"artifact\" must be a digest (sha256: and 64 hex digits) or an image with its digest, got %q", sanitizeLine(in.Artifact))
	}
	if in.Sarif != "" && in.Repository == "" {
		return kind.Fail(kind.BadInputs, "input \"sarif\" is a path in the checkout, so repository and commit are required")
	}
	known := strings.Join(slices.Sorted(maps.Keys(adapters)), ", ")
	for _, name := range in.Tools {
		if _, ok := adapters[name]; !ok && name != builtin && name != "auto" {
			return kind.Fail(kind.BadInputs, "input \"tools\" contains unknown tool %q; use auto, builtin, %s", sanitizeLine(name), known)
		}
	}
	for _, name := range in.Config {
		if _, ok := adapters[name]; !ok {
			return kind.Fail(kind.BadInputs, "input \"config\" contains unknown tool %q; use %s", sanitizeLine(name), known)
		}
	}
	return nil
}
