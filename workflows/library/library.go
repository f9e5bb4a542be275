// Package library holds the starter workflows for penstock init --from. Each is a
// realistic folder of definitions to copy and adapt: a workflow, the environments,
// roles, channels and task kinds that it needs, and scenarios that cover every
// state, transition and clause. A test runs the scenarios.
package library

import (
	"embed"
	"fmt"
	"io/fs"
	"path"
)

//go:embed */*.yaml
var folders embed.FS

// Starter is one starter workflow.
type Starter struct {
	Name     string // name of its folder
	Workflow string // name of its main workflow
	About    string // one-line description
}

// starters are in display order, most common first.
var starters = []Starter{
	{"service-canary", "service-canary", "canary release of a service, with two approvals and a metrics check after each step"},
	{"feature-flag", "feature-flag", "gradual feature flag rollout that compares users with and without the flag"},
	{"hotfix", "hotfix", "urgent fix with an emergency override, a second approver and a next-day review"},
	{"database-migration", "database-migration", "reversible schema change, rehearsed on a copy and released with the service that needs it"},
	{"nightly-train", "nightly-train", "nightly release of main with long-running tests, in production by morning"},
	{"multi-region", "multi-region", "release to many regions in waves that stop at the first failure"},
	{"infrastructure", "infrastructure", "infrastructure change with plan and apply, where approval is bound to the plan's digest"},
	{"library-release", "library-release", "library release with a reproducible build, yanked if it is broken"},
	{"mobile-rollout", "mobile-rollout", "app or firmware release with store review and a staged rollout that halts on crashes"},
}

// List returns all starters.
func List() []Starter { return append([]Starter(nil), starters...) }

// Named returns the starter with the given name and whether it exists.
func Named(name string) (Starter, bool) {
	for _, s := range starters {
		if s.Name == name {
			return s, true
		}
	}
	return Starter{}, false
}

// File is a file of a starter.
type File struct {
	Name    string // base name
	Content []byte
}

// Files returns the files of a starter, sorted by name.
func (s Starter) Files() ([]File, error) {
	entries, err := fs.ReadDir(folders, s.Name)
	if err != nil {
		return nil, fmt.Errorf("starter workflow %q: %w", s.Name, err)
	}
	files := make([]File, len(entries))
	for i, e := range entries {
		content, err := fs.ReadFile(folders, path.Join(s.Name, e.Name()))
		if err != nil {
			return nil, err
		}
		files[i] = File{Name: e.Name(), Content: content}
	}
	return files, nil
}
