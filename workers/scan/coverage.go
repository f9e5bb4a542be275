package scan

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
)

// nothingScannedRule is the rule of the finding for a tool that found no packages.
const nothingScannedRule = "nothing-scanned"

// coverage records which packages the tools of a task looked up in a vulnerability
// database.
type coverage struct {
	allPackages bool
	goPackages  bool
	gap         string // why the first tool that should have looked up packages did not
}

func (c *coverage) addGap(reason string) { c.gap = cmp.Or(c.gap, reason) }

// addTool records a completed run of an installed tool. These tools fail if they
// cannot get their database.
func (c *coverage) addTool(a adapter, s scanTarget, found []finding) {
	switch {
	case slices.ContainsFunc(found, func(f finding) bool { return f.Rule == nothingScannedRule }):
		c.addGap(a.name + " found no supported packages")
	case a.multiEcosystem:
		c.allPackages = true
	case a.onlyGo && hasVulnDBIndex(s.database) && !indexListsModules(s.database):
		c.addGap(noGoAdvisories)
	case a.onlyGo:
		c.goPackages = true
	}
}

const noGoAdvisories = "the vulnerability database has no advisories for Go modules"

// indexListsModules reports whether the index of a Go vulnerability database has any
// module.
func indexListsModules(database string) bool {
	var modules []struct{}
	text, err := os.ReadFile(filepath.Join(database, "index", "modules.json"))
	return err == nil && json.Unmarshal(text, &modules) == nil && len(modules) > 0
}

// result reports whether vulnerabilities were checked, and if not, why. The reason is
// empty if the task has no tool that looks for vulnerabilities.
func (c coverage) result(s scanTarget) (checked bool, reason string, err error) {
	if c.allPackages {
		return true, "", nil
	}
	if !c.goPackages && c.gap == "" {
		return false, "", nil
	}
	if s.checkout != "" {
		_, others, err := findManifests(s.checkout)
		if err != nil {
			return false, "", taskError("source_unreadable", "cannot read the checkout: "+err.Error())
		}
		if len(others) > 0 {
			return false, sanitizeLine("no tool checked the packages in " + others[0] + "; add trivy, grype or osv-scanner to tools"), nil
		}
	}
	if c.goPackages {
		return true, "", nil
	}
	return false, c.gap, nil
}
