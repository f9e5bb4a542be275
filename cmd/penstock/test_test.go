package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/pages"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// scenarioFiles returns the definitions from test.txtar plus n scenarios, ten per
// file.
func scenarioFiles(t testing.TB, n int) []parse.File {
	t.Helper()
	ar, err := txtar.ParseFile(filepath.Join("testdata", "script", "test.txtar"))
	if err != nil {
		t.Fatal(err)
	}
	var files []parse.File
	var one string
	for _, f := range ar.Files {
		switch {
		case strings.HasPrefix(f.Name, "flow/"):
			files = append(files, parse.File{Name: f.Name, Content: f.Data})
		case f.Name == "good_test.yaml":
			one, _, _ = strings.Cut(string(f.Data), "---\n")
		}
	}
	for i := 0; i < n; i += 10 {
		var docs []string
		for k := range 10 {
			docs = append(docs, strings.Replace(one, "two approve", fmt.Sprint("two approve ", i+k), 1))
		}
		files = append(files, parse.File{Name: fmt.Sprintf("scenario%d.yaml", i), Content: []byte(strings.Join(docs, "---\n"))})
	}
	return files
}

func TestRunScenarios_ThousandInOrder(t *testing.T) {
	set, problems := parse.Files(scenarioFiles(t, 1000))
	if parse.Failed(problems) {
		t.Fatal(parse.Text(problems))
	}
	got := runScenarios(set.Catalog(), regexp.MustCompile(""))
	if len(got.results) != 1000 || got.failed > 0 {
		t.Fatalf("%d of %d failed", got.failed, len(got.results))
	}
	for i, r := range got.results {
		if want := fmt.Sprint("two approve ", i); r.Scenario.Metadata.Name != want {
			t.Fatalf("result %d is that of %q", i, r.Scenario.Metadata.Name)
		}
	}
}

// BenchmarkTest measures penstock test with 1,000 scenarios, from in-memory files to
// coverage.
func BenchmarkTest(b *testing.B) {
	files := scenarioFiles(b, 1000)
	for b.Loop() {
		set, _ := parse.Files(files)
		if got := runScenarios(set.Catalog(), regexp.MustCompile("")); got.failed > 0 {
			b.Fatal(got.failed)
		}
	}
}

func TestDiffLines(t *testing.T) {
	got := strings.Join(diffLines([]string{"a", "b", "c"}, []string{"a", "x", "c", "d"}), "|")
	if want := "  a|- b|+ x|  c|+ d"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestWriteJUnit_ReportsWriteError(t *testing.T) {
	if err := writeJUnit(filepath.Join(t.TempDir(), "no", "report.xml"), &testResults{}); err == nil || !strings.Contains(err.Error(), "cannot write the report") {
		t.Error(err)
	}
	name := filepath.Join(t.TempDir(), "report.xml")
	if err := writeJUnit(name, &testResults{}); err != nil {
		t.Error(err)
	}
	if p, err := os.ReadFile(name); err != nil || !strings.Contains(string(p), "<testsuites>") {
		t.Errorf("%s %v", p, err)
	}
}

var yamlBlock = regexp.MustCompile("(?ms)^```(yaml|yaml fails)\n(.*?)^```$")

// TestDocumentation_ScenariosBehaveAsDescribed runs the scenarios in the testing guide
// and its reference.
func TestDocumentation_ScenariosBehaveAsDescribed(t *testing.T) {
	runPageScenarios(t, "testing-reference.md")
	failure, _, _ := strings.Cut(runPageScenarios(t, "testing.md"), "  timeline") // the page omits the timeline
	pages.Holds(t, "docs/testing.md", "failure", "```text\n"+failure+"```", *update)
}

// runPageScenarios checks that only the scenarios that a page marks with "fails" fail,
// and returns their reports.
func runPageScenarios(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	var files []parse.File
	for i, m := range yamlBlock.FindAllStringSubmatch(string(text), -1) {
		file := parse.File{Name: fmt.Sprintf("example%d.yaml", i+1), Content: []byte(m[2])}
		if m[1] == "yaml fails" {
			file.Name = "release_test.yaml"
		}
		files = append(files, file)
	}
	set, problems := parse.Files(files)
	if len(problems) > 0 {
		t.Fatal(parse.Text(problems))
	}
	var out bytes.Buffer
	a := newApp(nil, &out, &out)
	results := runScenarios(set.Catalog(), regexp.MustCompile("")).results
	if len(results) == 0 {
		t.Errorf("%s has no scenarios", page)
	}
	for _, r := range results {
		fails := r.Scenario.Origin.Pos.File == "release_test.yaml"
		if r.Passed() == fails {
			t.Errorf("%s: %+v", r.Scenario.Metadata.Name, r.Failures)
		}
		if fails {
			a.printFailedScenario(r)
		}
	}
	return out.String()
}

// TestDocumentation_ScenarioCommandsRun runs the commands in the testing guide and
// its reference on the guide's examples, except those that need a server.
func TestDocumentation_ScenarioCommandsRun(t *testing.T) {
	text, err := os.ReadFile("../../docs/testing.md")
	if err != nil {
		t.Fatal(err)
	}
	reference, err := os.ReadFile("../../docs/testing-reference.md")
	if err != nil {
		t.Fatal(err)
	}
	var files []string
	for _, m := range yamlBlock.FindAllStringSubmatch(string(text), -1) {
		if m[1] == "yaml" {
			files = append(files, m[2])
		}
	}
	t.Chdir(t.TempDir())
	if err := os.Mkdir("penstock", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("penstock/release_test.yaml", []byte(strings.Join(files, "---\n")), 0o644); err != nil {
		t.Fatal(err)
	}
	tried := 0
	for _, block := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```$").FindAllStringSubmatch(string(text)+string(reference), -1) {
		for command := range strings.Lines(block[1]) {
			command, _, _ = strings.Cut(command, " #")
			var words []string
			for _, w := range regexp.MustCompile(`'[^']*'|\S+`).FindAllString(command, -1) {
				words = append(words, strings.Trim(w, "'"))
			}
			if words[0] != "penstock" || strings.HasSuffix(command, " RUN\n") {
				continue
			}
			tried++
			if got := runCLI(t, words[1:]...); got.code != exitOK && !strings.Contains(command, "--cover-min") {
				t.Errorf("%s exits with %d: %s%s", command, got.code, got.out, got.stderr)
			}
		}
	}
	if tried < 5 {
		t.Errorf("only %d commands were found", tried)
	}
}

func TestEval_OnRun(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbEval, events.Evaluation{Value: true, Parts: []events.EvaluationPart{{Source: "a && b", Value: true}, {Source: "a", Depth: 1, Value: true}}},
		events.Evaluation{Error: "no such key: authors"}, events.Evaluation{Problems: []string{"there is no field x\n  run.x\n      ^"}})
	for _, want := range []struct {
		exit      int
		out, tell string
	}{{0, "true\n\nPART  VALUE\n  a   true\n", ""}, {1, "", "cannot evaluate the expression: no such key: authors"}, {2, "", "there is no field x"}} {
		got := runCLI(t, "eval", "a && b", "--run", "k3f9")
		if got.code != want.exit || got.out != want.out || !strings.Contains(got.stderr, want.tell) {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
}
