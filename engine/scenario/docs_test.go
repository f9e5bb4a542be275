package scenario_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/engine/scenario"
)

// buildAndDeployYAML is a workflow that builds an artifact and deploys it to the
// environment "live".
const buildAndDeployYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {repository: {type: string, default: 'https://git.acme.example/shop.git'}}
  initial: build
  states:
    build: {task: build, with: {repository: '${{ inputs.repository }}', commit: c1}, next: live, onFail: stopped}
    live: {deploy: {environment: live, strategy: recreate, artifact: '${{ build.digest }}'}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
---
`

// findDocsExample returns the YAML block in docs/environments.md that contains text.
func findDocsExample(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/environments.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?ms)^```yaml\n(.*?)^```$").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(m[1], text) {
			return m[1]
		}
	}
	t.Fatalf("docs/environments.md has no example with %q", text)
	return ""
}

func TestEnvironmentsPageExample_AllowsOnlyMainAndReleaseTags(t *testing.T) {
	for facts, expect := range map[string]string{
		"facts: {branch: main}":               "outcome: succeeded",
		"facts: {branch: support, tag: v1.2}": "outcome: succeeded",
		"facts: {tag: v1.2}":                  "outcome: succeeded",
		"facts: {branch: topic}":              "waits: live",
		"facts: {branch: topic, tag: latest}": "waits: live",
		"facts: {}":                           "waits: live", // the branch and tag are unknown
		"facts: {branch: main}\n  inputs: {repository: 'https://elsewhere.example/shop.git'}": "waits: live",
	} {
		text := buildAndDeployYAML + findDocsExample(t, "artifact.branch") + "---\napiVersion: penstock/v1\nkind: Scenario\nmetadata: {name: s}\nspec:\n  workflow: release\n  " +
			facts + "\n  expect: {" + expect + "}\n"
		c := parseCatalog(t, &txtar.Archive{Files: []txtar.File{{Name: "page.yaml", Data: []byte(text)}}})
		if r := scenario.Play(c, c.Scenarios[0]); len(r.Failures) > 0 {
			t.Errorf("%s: %+v", facts, r.Failures)
		}
	}
}
