package scan

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers"
)

// builtin is the name of the built-in scanner, which needs no external tools.
const builtin = "builtin"

// artifactLocation is the location of findings in the artifact. The digest is not used
// because it is already in the task and would make every build's findings look new.
const artifactLocation = "artifact"

// checkBuiltin checks the modules of the artifact, or of the checkout if there is no
// artifact, and searches the checkout for secrets.
func (h *handler) checkBuiltin(job *workers.Job, in inputs, s scanTarget, tools []string, covered *coverage) ([]finding, error) {
	invs, fs, err := s.inventories(tools)
	if err != nil {
		return nil, err
	}
	for _, inv := range invs {
		fmt.Fprintf(job.Stdout, "%s: module %s, %s, %d modules\n", inv.location, inv.main, firstNonBlank(inv.goTag, "Go version unknown"), len(inv.modules))
		fs = append(fs, inv.findings...)
		if len(in.Licences) > 0 {
			dir := s.checkout
			if dir != "" {
				dir = filepath.Join(dir, filepath.Dir(inv.location))
			}
			fs = append(fs, inv.checkLicenses(in.Licences, dir, h.opts.ModuleCache)...)
		}
	}
	vulnerable, err := checkVulnerable(job, invs, s, covered)
	if err != nil {
		return nil, err
	}
	fs = append(fs, vulnerable...)
	if s.checkout != "" {
		secrets, err := findSecrets(s.checkout)
		if err != nil {
			return nil, taskError("source_unreadable", fmt.Sprintf("cannot read the checkout: %v", err))
		}
		fs = append(fs, secrets...)
	}
	return fs, nil
}

// checkVulnerable matches invs against the database. A missing database is itself a
// finding, because a count of zero would imply that there are no vulnerabilities.
func checkVulnerable(job *workers.Job, invs []inventory, s scanTarget, covered *coverage) ([]finding, error) {
	if len(invs) == 0 {
		covered.addGap("the builtin scanner found no Go module; add trivy, grype or osv-scanner to tools")
		return nil, nil
	}
	if s.database == "" {
		covered.addGap("the scan had no vulnerability database; set PENSTOCK_OSV_DATABASE on the worker, or the task's database input")
		fmt.Fprintf(job.Note, "no vulnerability database, so vulnerabilities are not checked; set the database input to a directory of OSV files\n")
		return []finding{{Tool: builtin, Rule: "no-database", Severity: low, Location: findingLocation{Path: invs[0].location},
			Title: "modules were not checked for known vulnerabilities: no database is configured"}}, nil
	}
	db, err := openDatabase(s.database)
	if err != nil {
		return nil, taskError("database_unreadable", err.Error())
	}
	fmt.Fprintf(job.Stdout, "%s: advisories for %d modules\n", s.database, len(db))
	if len(db) == 0 {
		covered.addGap(noGoAdvisories)
	} else {
		covered.goPackages = true
	}
	var fs []finding
	for _, inv := range invs {
		fs = append(fs, inv.match(db)...)
	}
	return fs, nil
}

// inventories returns the inventory of the artifact, or of each Go module in the
// checkout, along with findings for anything that could not be checked.
func (s scanTarget) inventories(tools []string) (invs []inventory, fs []finding, err error) {
	var modules []string
	if s.checkout != "" {
		var others []string
		if modules, others, err = findManifests(s.checkout); err != nil {
			return nil, nil, taskError("source_unreadable", fmt.Sprintf("cannot read the checkout: %v", err))
		}
		if len(others) > 0 && !slices.ContainsFunc(tools, func(name string) bool { return adapters[name].multiEcosystem }) {
			fs = append(fs, finding{Tool: builtin, Rule: "unchecked-packages", Severity: low, Location: findingLocation{Path: sanitizeLine(others[0])},
				Title: sanitizeLine("the builtin scanner supports only Go packages; add trivy, grype or osv-scanner to tools to scan " + strings.Join(others, ", "))})
		}
	}
	if s.artifact != "" {
		inv, err := inspectBinary(s.artifact, s.commit)
		if err != nil {
			return nil, nil, taskError("artifact_unreadable", err.Error())
		}
		return []inventory{inv}, fs, nil
	}
	for _, name := range modules {
		inv, err := inspectSource(filepath.Join(s.checkout, name), name)
		if err != nil && name == "go.mod" {
			return nil, nil, taskError("source_unreadable", fmt.Sprintf("cannot read the checkout's go.mod: %v", err))
		}
		if err != nil { // an invalid go.mod may be a template or a deliberately broken example, so keep scanning
			fs = append(fs, finding{Tool: builtin, Rule: "unreadable-module", Severity: low, Location: findingLocation{Path: sanitizeLine(name)},
				Title: sanitizeLine(fmt.Sprintf("modules were not checked: %v", err))})
			continue
		}
		invs = append(invs, inv)
	}
	return invs, fs, nil
}

// lockFiles are the dependency files of languages other than Go.
var lockFiles = []string{"package-lock.json", "yarn.lock", "pnpm-lock.yaml", "requirements.txt", "poetry.lock", "Pipfile.lock", "uv.lock", "pom.xml",
	"gradle.lockfile", "Cargo.lock", "composer.lock", "Gemfile.lock", "packages.lock.json"}

// findManifests returns the slash-separated paths of the go.mod files and other
// languages' lock files under root. It skips directories that the go command ignores
// and those that hold vendored packages.
func findManifests(root string) (modules, others []string, err error) {
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := d.Name()
		if d.IsDir() {
			if path != root && (strings.HasPrefix(name, ".") || strings.HasPrefix(name, "_") || slices.Contains([]string{"testdata", "vendor", "node_modules"}, name)) {
				return fs.SkipDir
			}
			return nil
		}
		rel, err := filepath.Rel(root, path)
		switch {
		case !d.Type().IsRegular():
		case name == "go.mod":
			modules = append(modules, filepath.ToSlash(rel))
		case slices.Contains(lockFiles, name):
			others = append(others, filepath.ToSlash(rel))
		}
		return err
	})
	return modules, others, err
}

// resolveWithin returns the absolute path of name under root. It fails if the path
// leaves root, including through a symbolic link.
func resolveWithin(root, name string) (string, error) {
	if !filepath.IsLocal(name) {
		return "", fmt.Errorf("%q is outside the checkout", name)
	}
	real, err := filepath.EvalSymlinks(filepath.Join(root, name))
	if err != nil {
		return "", fmt.Errorf("%q was not found in the checkout", name)
	}
	base, err := filepath.EvalSymlinks(root)
	if err != nil {
		return "", err
	}
	if real != base && !strings.HasPrefix(real, base+string(filepath.Separator)) {
		return "", fmt.Errorf("%q is outside the checkout", name)
	}
	return real, nil
}
