package scan

import (
	"cmp"
	"debug/buildinfo"
	"fmt"
	"os"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"

	"github.com/penstock-cd/penstock/workers/internal/gomod"
)

// module is a Go module that is, or would be, linked into a binary.
type module struct {
	Path, Version string
	local         string // directory that replaces the module
}

// inventory lists the modules and Go version of a binary or a go.mod file.
type inventory struct {
	location    string // shown in logs and used as the location of findings
	modules     []module
	main        string // path of the main module
	goTag       string // "go1.26.8"
	isMinimumGo bool   // goTag is the minimum that go.mod allows, not a named toolchain
	findings    []finding
}

// inspectBinary reads the build information of the Go binary at path. commit is the
// commit that it should have been built from, or "" if unknown.
func inspectBinary(path, commit string) (inventory, error) {
	bi, err := buildinfo.ReadFile(path)
	if err != nil {
		return inventory{}, fmt.Errorf("the artifact is not a Go binary with build information (%w), "+
			"so the builtin scanner cannot inspect it; add another tool to tools", err)
	}
	inv := inventory{location: artifactLocation, main: bi.Main.Path, goTag: bi.GoVersion}
	for _, d := range bi.Deps {
		inv.modules = append(inv.modules, moduleOf(d))
	}
	settings := map[string]string{}
	for _, s := range bi.Settings {
		settings[s.Key] = s.Value
	}
	inv.checkOrigin(settings, commit)
	inv.checkModules()
	return inv, nil
}

func moduleOf(d *debug.Module) module {
	m := module{Path: d.Path, Version: d.Version}
	if r := d.Replace; r != nil {
		if r.Version == "" {
			return module{Path: d.Path, local: r.Path}
		}
		m = module{Path: r.Path, Version: r.Version}
	}
	return m
}

// inspectSource reads the requirements in the go.mod at path. Findings use name as their location.
func inspectSource(path, name string) (inventory, error) {
	p, err := os.ReadFile(path)
	if err != nil {
		return inventory{}, err
	}
	f, err := modfile.ParseLax(name, p, nil)
	if err != nil {
		return inventory{}, err
	}
	inv := inventory{location: name}
	if f.Module != nil {
		inv.main = f.Module.Mod.Path
	}
	full, err := modfile.Parse(name, p, nil) // ParseLax leaves replacements and the toolchain out
	if err != nil {
		full = f
	}
	inv.setGoVersion(full)
	for _, d := range gomod.Requirements(f.Require, full.Replace) {
		inv.modules = append(inv.modules, moduleOf(d))
	}
	inv.checkModules()
	return inv, nil
}

// setGoVersion records the Go version of f: its toolchain, or else the minimum that
// its go line allows. Before Go 1.21, the go line was not a minimum.
func (inv *inventory) setGoVersion(f *modfile.File) {
	if f.Go != nil && semver.Compare("v"+f.Go.Version, "v1.21") >= 0 {
		inv.goTag, inv.isMinimumGo = "go"+f.Go.Version, true
	}
	if f.Toolchain != nil && semver.Compare(goVersion(f.Toolchain.Name), goVersion(inv.goTag)) > 0 {
		inv.goTag, inv.isMinimumGo = f.Toolchain.Name, false
	}
}

// checkOrigin checks the binary's VCS information against the expected commit.
func (inv *inventory) checkOrigin(settings map[string]string, commit string) {
	revision := settings["vcs.revision"]
	if commit != "" && revision != "" && !strings.HasPrefix(revision, commit) {
		inv.addFinding("other-commit", high, fmt.Sprintf("built from commit %s, not from %s", revision, commit))
	}
	if settings["vcs.modified"] == "true" {
		inv.addFinding("uncommitted-changes", medium, "built from a checkout with uncommitted changes")
	}
}

// checkModules reports modules that cannot be matched against advisories.
func (inv *inventory) checkModules() {
	slices.SortFunc(inv.modules, func(a, b module) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), semver.Compare(a.Version, b.Version))
	})
	for _, m := range inv.modules {
		if m.local != "" {
			inv.addFinding("local-module", low, fmt.Sprintf("%s is replaced by directory %s, so its version and vulnerabilities are unknown", m.Path, m.local))
		} else if !semver.IsValid(m.Version) {
			inv.addFinding("unversioned-module", low, fmt.Sprintf("%s has no version (%s), so its vulnerabilities are unknown", m.Path, m.Version))
		}
	}
}

func (inv *inventory) addFinding(rule string, s severity, title string) {
	inv.findings = append(inv.findings, finding{Tool: builtin, Rule: rule, Severity: s, Title: sanitizeLine(title), Location: findingLocation{Path: inv.location}})
}

var goTag = regexp.MustCompile(`^go(\d+)\.(\d+)(?:\.(\d+))?(?:(rc|beta)(\d+))?(?:[-+ ].*)?$`)

// goVersion returns the standard library's semantic version for a Go version such as
// "go1.22rc1" or "go1.26.8 X:nodwarf5". It returns "" for development builds.
func goVersion(tag string) string {
	m := goTag.FindStringSubmatch(tag)
	if m == nil {
		return ""
	}
	v := fmt.Sprintf("v%s.%s.%s", m[1], m[2], cmp.Or(m[3], "0"))
	if m[4] != "" {
		v += "-" + m[4] + "." + m[5]
	}
	return v
}

// match returns the findings in db for the modules and standard library of inv.
func (inv *inventory) match(db database) []finding {
	var fs []finding
	for _, m := range inv.modules {
		fs = append(fs, db.match(m.Path, m.Version, inv.location)...)
	}
	v := goVersion(inv.goTag)
	if v == "" {
		what := "the Go version is not specified"
		if inv.goTag != "" {
			what = inv.goTag + " is not a released Go version"
		}
		return append(fs, finding{Tool: builtin, Rule: "unversioned-module", Severity: low, Location: findingLocation{Path: inv.location},
			Title: sanitizeLine(what + ", so standard library vulnerabilities are unknown")})
	}
	library := db.match("stdlib", v, inv.location)
	for i := range library {
		if inv.isMinimumGo {
			library[i].Title = sanitizeLine(fmt.Sprintf("%.200s (go.mod allows building with %s; add a toolchain line to require a newer version)", library[i].Title, inv.goTag))
		}
	}
	return append(fs, library...)
}

// match returns the findings for one module version. It merges advisories for the same
// vulnerability, because aggregated databases have one entry per source.
func (db database) match(path, version, location string) []finding {
	type group struct {
		ids []string
		all []*advisory
		fix string
	}
	var groups []*group
	for _, a := range db[path] {
		affected, fix := a.affects(path, version)
		if !affected {
			continue
		}
		g := &group{}
		names := append([]string{a.ID}, a.Aliases...)
		groups = slices.DeleteFunc(groups, func(o *group) bool { // merge all groups that share an ID or an alias with this advisory
			same := slices.ContainsFunc(names, func(n string) bool { return slices.Contains(o.ids, n) })
			if same {
				g.ids, g.all, g.fix = append(g.ids, o.ids...), append(g.all, o.all...), minVersion(g.fix, o.fix)
			}
			return same
		})
		g.ids, g.all, g.fix = append(g.ids, names...), append(g.all, a), minVersion(g.fix, fix)
		groups = append(groups, g)
	}
	var fs []finding
	for _, g := range groups {
		slices.SortFunc(g.all, func(a, b *advisory) int {
			return cmp.Or(advisoryRank(a.ID)-advisoryRank(b.ID), cmp.Compare(a.ID, b.ID))
		})
		first := g.all[0]
		worst := severity(0)
		for _, a := range g.all {
			worst = max(worst, a.severity(path))
		}
		title := firstNonBlank(first.Summary, first.Details, first.ID)
		if worst == 0 { // an advisory without a severity must not be treated as harmless
			worst, title = high, title+" (severity unknown; counted as high)"
		}
		fs = append(fs, finding{Tool: builtin, Rule: sanitizeLine(first.ID), Severity: worst, Title: sanitizeLine(title), Location: findingLocation{Path: location},
			Package: path, Version: version, Fixed: g.fix, URL: first.Database.URL})
	}
	return fs
}

// advisoryRank sorts the Go team's own advisories first.
func advisoryRank(id string) int {
	if strings.HasPrefix(id, "GO-") {
		return 0
	}
	return 1
}

// minVersion returns the lower of two versions, ignoring an empty one.
func minVersion(a, b string) string {
	if a == "" || b != "" && semver.Compare(b, a) < 0 {
		return b
	}
	return a
}
