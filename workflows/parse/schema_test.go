package parse

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"
)

// repoRoot is the root of the repository.
const repoRoot = "../.."

func loadSchema(t *testing.T) *jsonschema.Schema {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, "cmd/penstock/internal/schema/penstock.schema.json"))
	if err != nil {
		t.Fatal(err)
	}
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft7)
	if err := c.AddResource("penstock.json", doc); err != nil {
		t.Fatal(err)
	}
	s, err := c.Compile("penstock.json")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// validateDocuments returns the schema validation result for each document in a
// file.
func validateDocuments(t *testing.T, s *jsonschema.Schema, content string) (faults []error) {
	t.Helper()
	for _, text := range regexp.MustCompile(`(?m)^---.*$`).Split(content, -1) {
		var v any
		if err := yaml.Unmarshal([]byte(text), &v); err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		if v != nil {
			faults = append(faults, s.Validate(normalizeForJSON(v)))
		}
	}
	return faults
}

// normalizeForJSON converts a decoded YAML value to JSON types.
func normalizeForJSON(v any) any {
	switch x := v.(type) {
	case map[string]any:
		for k := range x {
			x[k] = normalizeForJSON(x[k])
		}
	case map[any]any:
		m := map[string]any{}
		for k := range x {
			m[fmt.Sprint(k)] = normalizeForJSON(x[k])
		}
		return m
	case []any:
		for i := range x {
			x[i] = normalizeForJSON(x[i])
		}
	case nil, string, bool, int, int64, float64:
	default:
		return fmt.Sprint(x) // YAML dates become strings in JSON
	}
	return v
}

// validFiles returns all known valid definitions: test data, starters and
// documentation examples.
func validFiles(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	for _, pattern := range []string{"workflows/parse/testdata/good/*.yaml", "workflows/library/*/*.yaml"} {
		for _, name := range mustGlob(t, pattern) {
			content, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			out[name] = string(content)
		}
	}
	for _, name := range mustGlob(t, "engine/scenario/testdata/*.txtar") {
		ar, err := txtar.ParseFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range ar.Files {
			if filepath.Ext(f.Name) == ".yaml" {
				out[name+", "+f.Name] = string(f.Data)
			}
		}
	}
	for _, page := range manualPages(t) {
		for _, e := range yamlExamples(t, page) {
			if e.isDefinition() {
				out[e.name] = e.text
			}
		}
	}
	return out
}

// mustGlob returns the files that match a pattern relative to the repository root.
// It fails the test if there are none.
func mustGlob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(repoRoot, pattern))
	if err != nil || len(files) == 0 {
		t.Fatalf("no files match %s: %v", pattern, err)
	}
	return files
}

func TestSchema_AcceptsValidDefinitions(t *testing.T) {
	s, documents := loadSchema(t), 0
	for name, content := range validFiles(t) {
		for i, fault := range validateDocuments(t, s, content) {
			if documents++; fault != nil {
				t.Errorf("%s, document %d: %v", name, i+1, fault)
			}
		}
	}
	if documents < 20 {
		t.Errorf("only %d documents were tried", documents)
	}
}

func TestSchema_RejectsInvalidDefinitions(t *testing.T) {
	workflow := func(spec string) string {
		return "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: w}\nspec: {initial: a, states: {a: {final: succeeded}}" + spec + "}\n"
	}
	state := func(body string) string {
		return strings.Replace(workflow(""), "a: {final: succeeded}", "a: {"+body+"}", 1)
	}
	s := loadSchema(t)
	if faults := validateDocuments(t, s, workflow("")); faults[0] != nil {
		t.Fatal(faults[0])
	}
	for name, content := range map[string]string{
		"an unknown version":       strings.Replace(workflow(""), "penstock/v1", "penstock/v2", 1),
		"an unknown kind":          strings.Replace(workflow(""), "kind: Workflow", "kind: Workflows", 1),
		"no name":                  strings.Replace(workflow(""), "{name: w}", "{}", 1),
		"no states":                strings.Replace(workflow(""), "states: {a: {final: succeeded}}", "title: x", 1),
		"an unknown value of on":   workflow(", triggers: [{on: merged}]"),
		"an unknown key in a step": workflow(", steps: {b: {taks: build}}"),
		"an unknown key":           workflow(", inital: a"),
		"an unknown key below":     state("taks: build"),
		"a number for a text":      state("task: 3"),
		"a text for a list":        state("compensate: a"),
		"an unknown outcome":       state("final: done"),
		"an unknown strategy":      state("deploy: {environment: e, strategy: bluegreen}"),
		"an unknown join":          state("parallel: {a: {task: b}}, join: some"),
		"an unknown policy":        workflow(", concurrency: {key: k, policy: wait}"),
		"no key":                   workflow(", concurrency: {policy: queue}"),
		"a wave of nobody":         state("forEach: {in: x, as: y, do: {task: z}, waves: [1, 0]}"),
		"a wave of others":         state("forEach: {in: x, as: y, do: {task: z}, waves: [1, others]}"),
		"no member":                state("forEach: {in: x, do: {task: z}}"),
		"too many attempts":        state("task: a, retry: {attempts: 1000}"),
		"an unknown type":          workflow(", inputs: {a: {type: number}}"),
		"no duration":              state("task: a, timeout: soon"),
		"a list for CEL":           state("wait: {event: a, when: [b]}"),
		"a step above 100":         state("deploy: {environment: e, strategy: canary, steps: [{weight: 101}]}"),
		"an unknown day":           "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: e}\nspec: {windows: {allow: [{days: [monday]}]}}\n",
		"a policy without rules":   "apiVersion: penstock/v1\nkind: Policy\nmetadata: {name: p}\nspec: {require: []}\n",
		"a run that is neither":    "apiVersion: penstock/v1\nkind: TaskKind\nmetadata: {name: k}\nspec: {runs: twice}\n",
	} {
		faults := validateDocuments(t, s, content)
		if faults[len(faults)-1] == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}
