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
	{"service-canary", "service-canary", "canary release of a service: metrics decide after each step, two people approve"},
	{"feature-flag", "feature-flag", "feature flag for more and more users, who are compared with the others"},
	{"hotfix", "hotfix", "urgent fix: break glass, a second pair of eyes, a review the next day"},
	{"database-migration", "database-migration", "schema change: rehearsed on a copy, reversible, released with the service that needs it"},
	{"nightly-train", "nightly-train", "nightly release of main: long tests, in production by morning"},
	{"multi-region", "multi-region", "release to many regions in waves that stop at the first failure"},
	{"infrastructure", "infrastructure", "infrastructure by plan and apply: people approve the digest of the plan"},
	{"library-release", "library-release", "library release: reproducible build, publish, yank if broken"},
	{"mobile-rollout", "mobile-rollout", "app or firmware release: store review, staged percentages, halted by crash rates"},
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
