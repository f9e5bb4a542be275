package integration_test

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const modulePath = "github.com/penstock-cd/penstock"

// importRule lists the packages of this module that a package may import. In a
// pattern, a trailing /... matches a directory and everything below it. The first
// rule that matches a package applies.
type importRule struct {
	importer string
	allowed  []string
}

// importRules keeps dependencies one-way: events ← workflows ← the core ← the shell
// ← cmd, and events ← workers ← cmd.
var importRules = []importRule{
	{"events", []string{"events/wire"}},
	{"events/bus/funnel", nil}, // may import only the standard library
	{"events/wire", nil},       // may import only the standard library
	{"events/gitclient", []string{"events"}},
	{"events/wire/wiretest", []string{"events/wire"}},
	{"events/bus", []string{"events", "events/atomicfile", "events/bus/funnel", "events/wire"}},
	{"events/sheet", []string{"events"}},
	{"events/cdevents", []string{"events"}},
	{"events/forgeapi", []string{"events/render"}},
	{"events/targets", nil},
	{"events/atomicfile", nil},
	{"events/render", []string{"events"}},
	{"workflows/internal/...", nil}, // these must not depend on definition types
	{"workflows", []string{"events", "events/render", "events/targets", "workflows/internal/..."}},
	{"workflows/...", []string{"events", "events/render", "workflows", "workflows/internal/..."}},
	{"engine/record", []string{"events", "events/wire", "workflows"}},
	{"engine/internal/sequential", nil},
	{"engine/run", []string{"events", "events/render", "events/targets", "events/wire", "workflows", "engine/record", "engine/internal/sequential"}},
	{"engine/env", []string{"events", "events/render", "events/targets", "workflows", "engine/record", "engine/run"}},
	{"engine/evidence", []string{"events", "events/render", "workflows", "workflows/parse", "engine/record", "engine/run"}},
	{"engine/scenario", []string{"events", "events/render", "workflows", "engine/record", "engine/run", "engine/env"}},
	{"engine/internal/journal", []string{"events", "events/bus"}},
	{"engine/internal/...", []string{"events", "events/atomicfile", "events/render", "events/bus", "workflows", "workflows/parse", "workflows/compare", "workflows/graph", "engine/record", "engine/run", "engine/env", "engine/evidence", "engine/internal/...", "events/bus/funnel", "events/wire", "events/gitclient", "events/cdevents", "events/forgeapi", "events/targets"}},
	{"engine/api", []string{"events", "events/render", "events/bus", "events/sheet", "events/cdevents", "workflows", "engine/record", "engine/internal/index/flags", "engine/internal/service", "engine/internal/connect/webhook"}},
	{"engine/console", []string{"events", "events/render", "events/bus", "events/sheet", "workflows", "workflows/compare", "workflows/graph", "workflows/parse", "engine/record", "engine/run", "engine/api", "engine/env", "engine/internal/service"}},
	{"engine", []string{"events", "events/render", "events/bus", "workflows", "workflows/parse", "engine/..."}},
	{"workers", []string{"events", "events/render", "events/bus", "workers/internal/..."}},
	{"workers/...", []string{"events", "events/atomicfile", "events/render", "workers/...", "events/gitclient", "events/forgeapi", "events/targets"}},
	{"cmd/...", []string{"events", "events/atomicfile", "events/render", "events/bus", "events/sheet", "events/cdevents", "events/targets", "workflows", "workflows/...", "engine", "engine/record", "engine/run", "engine/env", "engine/evidence", "engine/scenario", "workers/...", "cmd/..."}},
	{"integration/running", []string{"engine", "events", "events/bus", "workers"}}, // only tests import this package
	{"integration/...", nil},
}

// libraryRules lists the packages that may import each third-party library. All
// other code goes through those packages. Tests may run NATS servers and clients
// anywhere.
var libraryRules = []struct {
	library        string // module path or path prefix
	allowedIn      []string
	allowedInTests bool // tests may import it anywhere
}{
	{"github.com/nats-io/nats-server", []string{"engine/internal/broker", "engine/internal/bench", "engine/internal/testing/natstest", "integration"}, true}, // bench runs a bare server as its baseline
	{"github.com/nats-io/", []string{"events/bus", "engine", "engine/internal/..."}, true},                                                                   // the engine package embeds the NATS server
	{"cel.dev/", []string{"workflows/parse"}, false},
	{"github.com/google/cel-go", nil, false},                                     // the old module path, whose versions do not always enforce cost limits
	{"go.yaml.in/", []string{"workflows/parse", "workers/deploy/docker"}, false}, // docker-compose 1.x prints its model only as YAML
	{"gopkg.in/yaml", nil, false},
	{"github.com/goccy/go-yaml", nil, false},
	{"github.com/slack-go/", []string{"engine/internal/connect/slack"}, false},
	{"github.com/spf13/", []string{"cmd/..."}, false},
	{"github.com/danielgtaylor/huma", []string{"engine/api"}, false},
	{"github.com/prometheus/", []string{"engine/api"}, false},
	{"github.com/testcontainers/", []string{"integration"}, false},
	{"github.com/open-feature/", []string{"integration"}, false},
	{"k8s.io/", []string{"workers/deploy/kubernetes"}, false},
	{"sigs.k8s.io/", []string{"workers/deploy/kubernetes"}, false},
	{"github.com/moby/", []string{"integration", "workers/deploy/docker"}, false},
	{"go.opentelemetry.io/", []string{"engine/internal/connect/tracing"}, true},
	{"github.com/stretchr/testify", nil, false},
}

// purePackages make the engine's decisions. They must not use the clock, I/O,
// goroutines, or random numbers. They receive the time with each input.
var purePackages = []string{"events/render", "engine/record", "engine/run", "engine/env", "engine/scenario"}

var impureImports = []string{"os", "os/...", "net", "net/...", "io/fs", "math/rand", "math/rand/...", "crypto/rand", "log", "log/...", "sync", "sync/...",
	"runtime", "runtime/...", "syscall", "unsafe"}

var impureTimeFuncs = []string{"Now", "Since", "Until", "After", "AfterFunc", "Sleep", "Tick", "NewTimer", "NewTicker"}

// packageInfo is a package as reported by go list.
type packageInfo struct {
	ImportPath, Dir, Name              string
	Imports, TestImports, XTestImports []string
	GoFiles                            []string
}

func listPackages(t *testing.T) map[string]packageInfo {
	t.Helper()
	all := map[string]packageInfo{}
	for _, platform := range []string{"linux", "darwin", "windows"} {
		d := json.NewDecoder(strings.NewReader(runCommand(t, repoRoot(t), []string{"GOOS=" + platform, "CGO_ENABLED=0"},
			"go", "list", "-e", "-json=ImportPath,Dir,Name,Imports,TestImports,XTestImports,GoFiles", "./...")))
		for d.More() {
			var p packageInfo
			if err := d.Decode(&p); err != nil {
				t.Fatal(err)
			}
			name := strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, modulePath), "/")
			if before, ok := all[name]; ok {
				p.Imports = slices.Concat(before.Imports, p.Imports)
				p.TestImports = slices.Concat(before.TestImports, p.TestImports)
				p.XTestImports = slices.Concat(before.XTestImports, p.XTestImports)
				p.GoFiles = slices.Concat(before.GoFiles, p.GoFiles)
			}
			all[name] = p
		}
	}
	if len(all) < 20 {
		t.Fatalf("go list knows only %d packages", len(all))
	}
	return all
}

func matchesPattern(pattern, name string) bool {
	if folder, ok := strings.CutSuffix(pattern, "/..."); ok {
		return name == folder || strings.HasPrefix(name, folder+"/")
	}
	return pattern == name
}

func matchesAnyPattern(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return matchesPattern(p, name) })
}

// moduleImports returns the imports that belong to this module, without the module
// prefix.
func moduleImports(imports []string) []string {
	var out []string
	for _, i := range imports {
		if name, ok := strings.CutPrefix(i, modulePath+"/"); ok && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// findImportViolations reports the imports that importRules does not allow.
func findImportViolations(all map[string]packageInfo) []string {
	var wrong []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		i := slices.IndexFunc(importRules, func(a importRule) bool { return matchesPattern(a.importer, name) })
		if i < 0 {
			wrong = append(wrong, fmt.Sprintf("%s has no import rule: add one to importRules", name))
			continue
		}
		for _, to := range moduleImports(all[name].Imports) {
			if matchesPattern("engine/internal/testing/...", to) && !matchesPattern("engine/internal/testing/...", name) {
				wrong = append(wrong, fmt.Sprintf("%s imports %s, which only tests may", name, to))
			} else if !matchesAnyPattern(importRules[i].allowed, to) {
				wrong = append(wrong, fmt.Sprintf("%s imports %s; it may import %s", name, to, strings.Join(importRules[i].allowed, ", ")))
			}
		}
	}
	return wrong
}

// findEngineWorkerImports reports imports between engine and worker packages,
// including their tests.
func findEngineWorkerImports(all map[string]packageInfo) []string {
	var wrong []string
	for name, p := range all {
		for _, to := range moduleImports(slices.Concat(p.Imports, p.TestImports, p.XTestImports)) {
			if matchesPattern("engine/...", name) && matchesPattern("workers/...", to) || matchesPattern("workers/...", name) && matchesPattern("engine/...", to) {
				wrong = append(wrong, fmt.Sprintf("%s imports %s: engine and workers know each other by events only", name, to))
			}
		}
	}
	slices.Sort(wrong)
	return wrong
}

// findLibraryViolations reports the imports that libraryRules does not allow.
func findLibraryViolations(all map[string]packageInfo) []string {
	var wrong []string
	for name, p := range all {
		check := func(imports []string, test bool) {
			for _, lib := range imports {
				for _, k := range libraryRules {
					if !strings.HasPrefix(lib, k.library) {
						continue
					}
					if !matchesAnyPattern(k.allowedIn, name) && !(test && k.allowedInTests) {
						wrong = append(wrong, fmt.Sprintf("%s imports %s, which belongs in %s", name, lib, strings.Join(k.allowedIn, ", ")))
					}
					break // the first matching rule applies
				}
			}
		}
		check(p.Imports, false)
		check(slices.Concat(p.TestImports, p.XTestImports), true)
	}
	slices.Sort(wrong)
	return slices.Compact(wrong)
}

func TestImports_FollowLayeringRules(t *testing.T) {
	all := listPackages(t)
	for _, w := range slices.Concat(findImportViolations(all), findEngineWorkerImports(all), findLibraryViolations(all)) {
		t.Error(w)
	}
	for name, p := range all {
		if slices.Contains([]string{"util", "utils", "common", "helpers", "helper", "types", "models", "misc"}, path.Base(name)) || slices.Contains([]string{"util", "common", "helpers", "types", "models"}, p.Name) {
			t.Errorf("%s (package %s): the name says nothing of its job", name, p.Name)
		}
	}
}

func TestImports_ViolationsAreReported(t *testing.T) {
	of := func(imports ...string) packageInfo { return packageInfo{Imports: imports} }
	all := map[string]packageInfo{
		"events":        of(modulePath + "/workflows"),
		"engine/run":    of(modulePath+"/engine/internal/journal", "fmt"),
		"workers/build": of(modulePath+"/engine", "github.com/nats-io/nats.go"),
		"workflows":     of("cel.dev/cel-go/cel"),
		"new":           of("fmt"),
		"engine/api":    {XTestImports: []string{modulePath + "/workers", "github.com/nats-io/nats-server/v2/server"}},
	}
	if got := findImportViolations(all); len(got) != 4 {
		t.Errorf("wrong arrows: %q", got)
	}
	if got := findEngineWorkerImports(all); len(got) != 2 {
		t.Errorf("engine and workers: %q", got)
	}
	if got := findLibraryViolations(all); len(got) != 2 {
		t.Errorf("libraries: %q", got)
	}
}

func TestCorePackages_ArePure(t *testing.T) {
	all := listPackages(t)
	for _, name := range purePackages {
		p, ok := all[name]
		if !ok {
			t.Errorf("there is no package %s", name)
			continue
		}
		for _, i := range p.Imports {
			if matchesAnyPattern(impureImports, i) {
				t.Errorf("%s imports %s", name, i)
			}
		}
		for _, file := range slices.Compact(slices.Sorted(slices.Values(p.GoFiles))) {
			src, err := os.ReadFile(filepath.Join(p.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			for _, w := range findImpureCode(t, name+"/"+file, src) {
				t.Error(w)
			}
		}
	}
}

// findImpureCode reports uses of goroutines, channels, and the clock.
func findImpureCode(t *testing.T, name string, src []byte) []string {
	t.Helper()
	set := token.NewFileSet()
	f, err := parser.ParseFile(set, name, src, 0)
	if err != nil {
		t.Fatal(err)
	}
	var wrong []string
	report := func(n ast.Node, what string) {
		wrong = append(wrong, fmt.Sprintf("%s: %s", set.Position(n.Pos()), what))
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			report(n, "starts a goroutine")
		case *ast.ChanType, *ast.SelectStmt:
			report(n, "uses a channel")
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && slices.Contains(impureTimeFuncs, n.Sel.Name) {
				report(n, "reads the clock by time."+n.Sel.Name)
			}
		}
		return true
	})
	return wrong
}

func TestFindImpureCode(t *testing.T) {
	src := "package x\nimport \"time\"\nfunc f() { go f(); _ = time.Now(); _ = time.Second; var c chan int; select {}; _ = c }\n"
	if got := findImpureCode(t, "x.go", []byte(src)); len(got) != 4 {
		t.Errorf("got %q", got)
	}
}
