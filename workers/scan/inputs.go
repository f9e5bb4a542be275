package scan

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// inputs holds the task's inputs.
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
		return kind.Fail(kind.BadInputs, "there is nothing to scan: give an artifact, or a repository and a commit")
	}
	if in.Repository != "" && in.Commit == "" {
		return kind.Fail(kind.BadInputs, "input \"commit\" is missing: it names the commit of the repository to scan")
	}
	if in.Artifact != "" && !digestPattern.MatchString(in.Artifact) {
		return kind.Fail(kind.BadInputs, "input \"artifact\" is %q, want a digest, sha256: and 64 hex digits, or an image with its digest", sanitizeLine(in.Artifact))
	}
	if in.Sarif != "" && in.Repository == "" {
		return kind.Fail(kind.BadInputs, "input \"sarif\" is the path of a report in a checkout: give a repository and a commit as well")
	}
	known := strings.Join(slices.Sorted(maps.Keys(adapters)), ", ")
	for _, name := range in.Tools {
		if _, ok := adapters[name]; !ok && name != builtin && name != "auto" {
			return kind.Fail(kind.BadInputs, "input \"tools\" names %q, which is not one of auto, builtin, %s", sanitizeLine(name), known)
		}
	}
	for _, name := range in.Config {
		if _, ok := adapters[name]; !ok {
			return kind.Fail(kind.BadInputs, "input \"config\" names %q, want tools that may read settings from the checkout: %s", sanitizeLine(name), known)
		}
	}
	return nil
}
