package run_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

const semanticsDocPath = "../../docs/semantics.md"

var (
	ruleLinePattern      = regexp.MustCompile(`^(\d+)\. `)
	ruleCitationsPattern = regexp.MustCompile("\\(((?:`[^`]+`(?:, )?)+)\\)$")
	backtickedPattern    = regexp.MustCompile("`([^`]+)`")
)

// TestSemantics_RulesAndTranscriptsMatch checks that every rule in docs/semantics.md
// cites a transcript or a test in engine, engine/env or engine/run, and that every
// transcript is cited.
func TestSemantics_RulesAndTranscriptsMatch(t *testing.T) {
	page, err := os.ReadFile(semanticsDocPath)
	if err != nil {
		t.Fatal(err)
	}
	tests := readTestSources(t, "..") + readTestSources(t, "../env") + readTestSources(t, ".")
	shown, section, n := map[string]bool{}, "", 0
	for _, line := range strings.Split(string(page), "\n") {
		if name, is := strings.CutPrefix(line, "## "); is {
			section, n = name, 0
		}
		m := ruleLinePattern.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		if n++; m[1] != strconv.Itoa(n) {
			t.Errorf("%s: rule %s is number %d", section, m[1], n)
		}
		names := ruleCitationsPattern.FindStringSubmatch(line)
		if names == nil {
			t.Errorf("%s %d names neither a transcript nor a test", section, n)
			continue
		}
		for _, q := range backtickedPattern.FindAllStringSubmatch(names[1], -1) {
			shown[q[1]] = true
			if strings.HasPrefix(q[1], "Test") {
				if !strings.Contains(tests, "func "+q[1]+"(") {
					t.Errorf("%s %d: there is no test %s in engine, engine/env or engine/run", section, n, q[1])
				}
			} else if _, err := os.Stat(filepath.Join("testdata", q[1]+".txtar")); err != nil {
				t.Errorf("%s %d: there is no transcript %s", section, n, q[1])
			}
		}
	}
	transcripts, err := filepath.Glob("testdata/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range transcripts {
		if name = strings.TrimSuffix(filepath.Base(name), ".txtar"); !shown[name] {
			t.Errorf("no rule of docs/semantics.md names the transcript %s", name)
		}
	}
}

func readTestSources(t *testing.T, dir string) string {
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, f := range files {
		p, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(p)
	}
	return all.String()
}
