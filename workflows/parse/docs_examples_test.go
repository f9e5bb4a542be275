package parse

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// These tests check every YAML block of the manual. How a block is checked depends
// on its content and on the words after "yaml" in its fence:
//
//   - "fragment": it must be well-formed YAML.
//   - "state": it lists states, which are checked inside stateWrapper.
//   - A block with "apiVersion: penstock/v1" must have no errors and no warnings. It
//     can refer to the other documents of its page, and to commonDefinitions.
//   - Any other block, such as a CI job, must be well-formed YAML.

// yamlExample is a fenced YAML block of a page.
type yamlExample struct {
	name  string   // the page and the line
	words []string // the words after "yaml" in the fence
	text  string   // without the indentation of the fence
}

func (e yamlExample) isDefinition() bool {
	return !slices.Contains(e.words, "fragment") && strings.Contains(e.text, "apiVersion: penstock/v1")
}

// manualPages returns the paths of the README and of all pages in docs.
func manualPages(t *testing.T) []string {
	t.Helper()
	nested, err := filepath.Glob(filepath.Join(repoRoot, "docs/*/*.md"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.Concat(mustGlob(t, "README.md"), mustGlob(t, "docs/*.md"), nested)
}

var yamlBlock = regexp.MustCompile("(?ms)^( *)```yaml ?([^\n]*)\n(.*?)^ *```$")

// yamlExamples returns the YAML blocks of a page.
func yamlExamples(t *testing.T, path string) (found []yamlExample) {
	t.Helper()
	page := readPage(t, path)
	for _, m := range yamlBlock.FindAllStringSubmatchIndex(page, -1) {
		indent, text := page[m[2]:m[3]], ""
		for line := range strings.Lines(page[m[6]:m[7]]) {
			text += strings.TrimPrefix(line, indent)
		}
		name := fmt.Sprintf("%s, block at line %d", strings.TrimPrefix(path, repoRoot+"/"), 1+strings.Count(page[:m[0]], "\n"))
		found = append(found, yamlExample{name: name, words: strings.Fields(page[m[4]:m[5]]), text: text})
	}
	return found
}

// commonDefinitions are documents that an example can refer to without showing them.
const commonDefinitions = `
{apiVersion: penstock/v1, kind: Environment, metadata: {name: staging}}
---
{apiVersion: penstock/v1, kind: Environment, metadata: {name: production}}
---
{apiVersion: penstock/v1, kind: Roles, metadata: {name: common}, spec: {roles: {release-manager: {users: [marta, li, jonas]}, oncall: {users: [kim, noor]}}}}
`

var documentSeparator = regexp.MustCompile(`(?m)^---.*$`)

// withDependencies returns the example's file, followed by each document of
// candidates whose kind and name have not appeared before.
func withDependencies(e yamlExample, candidates []string) []File {
	files, seen := []File{{Name: e.name, Content: []byte(e.text)}}, map[string]bool{}
	for i, text := range slices.Concat([]string{e.text}, candidates) {
		for _, document := range documentSeparator.Split(text, -1) {
			var header struct {
				Kind     string
				Metadata struct{ Name string }
			}
			if yaml.Unmarshal([]byte(document), &header) != nil {
				continue // the check of its own example reports this
			}
			id := header.Kind + "/" + header.Metadata.Name
			if i > 0 && !seen[id] {
				files = append(files, File{Name: id, Content: []byte(document)})
			}
			seen[id] = true
		}
	}
	return files
}

func TestDocumentation_DefinitionsAreValid(t *testing.T) {
	checked := 0
	for _, path := range manualPages(t) {
		definitions := slices.DeleteFunc(yamlExamples(t, path), func(e yamlExample) bool { return !e.isDefinition() })
		for i, e := range definitions {
			checked++
			// If a page defines a document twice, the nearest earlier one is used.
			var page []string
			for _, other := range slices.Backward(definitions[:i]) {
				page = append(page, other.text)
			}
			for _, other := range definitions[i+1:] {
				page = append(page, other.text)
			}
			var report string
			for _, candidates := range [][]string{nil, page, {commonDefinitions}, append(page, commonDefinitions)} {
				_, problems := Files(withDependencies(e, candidates))
				if report = Text(problems); len(problems) == 0 {
					report = ""
					break
				}
			}
			if report != "" {
				t.Errorf("%s:\n%s", e.name, report)
			}
		}
	}
	if checked < 40 {
		t.Errorf("only %d examples were found", checked)
	}
}

func TestDocumentation_YAMLIsWellFormed(t *testing.T) {
	for _, path := range manualPages(t) {
		for _, e := range yamlExamples(t, path) {
			decoder := yaml.NewDecoder(strings.NewReader(e.text))
			var err error
			for err == nil {
				err = decoder.Decode(new(yaml.Node))
			}
			if !errors.Is(err, io.EOF) {
				t.Errorf("%s: %v", e.name, err)
			}
		}
	}
}

// stateWrapper is a workflow that wraps examples that show only states. It is
// checked together with the complete example in docs/language.md.
const stateWrapper = `apiVersion: penstock/v1
kind: Flag
metadata: {name: new-checkout}
spec: {}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: frame}
spec:
  inputs: {plan: {type: string}}
  initial: build
  states:
    build: {task: build, with: {repository: r, commit: c}, next: FIRST, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

func TestDocumentation_StatesAreValid(t *testing.T) {
	examples := yamlExamples(t, filepath.Join(repoRoot, "docs/language.md"))
	complete := slices.IndexFunc(examples, func(e yamlExample) bool { return strings.Contains(e.text, "name: checkout-release") })
	if complete < 0 {
		t.Fatal("docs/language.md has no workflow checkout-release")
	}
	checked := 0
	for _, path := range manualPages(t) {
		for _, e := range yamlExamples(t, path) {
			if !slices.Contains(e.words, "state") {
				continue
			}
			checked++
			first, _, _ := strings.Cut(e.text, ":")
			content := strings.Replace(stateWrapper, "FIRST", first, 1) + "    " + strings.ReplaceAll(strings.TrimSpace(e.text), "\n", "\n    ") + "\n"
			_, problems := Files([]File{{Name: "complete example", Content: []byte(examples[complete].text)}, {Name: e.name, Content: []byte(content)}})
			if len(problems) > 0 {
				t.Errorf("%s", Text(problems))
			}
		}
	}
	if checked == 0 {
		t.Error("no examples were found")
	}
}
