package scenario_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/scenario"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// TestPortedPipelines runs the scenarios in testdata/retold/KIND/NAME.yaml, which
// are public pipelines from other systems ported to Penstock. Each file must be
// self-contained, have no errors or warnings, and credit its source.
func TestPortedPipelines(t *testing.T) {
	names, err := filepath.Glob("testdata/retold/*/*.yaml")
	if err != nil || len(names) == 0 {
		t.Fatalf("no pipelines: %v", err)
	}
	for _, name := range names {
		kind, file := filepath.Split(strings.TrimPrefix(filepath.ToSlash(name), "testdata/retold/"))
		t.Run(kind+strings.TrimSuffix(file, ".yaml"), func(t *testing.T) {
			t.Parallel()
			content, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			comment, _, _ := strings.Cut(string(content), "\napiVersion:")
			if !strings.HasPrefix(comment, "# ") || !strings.Contains(comment, "\n# Ported from ") {
				t.Error("the file does not start with a description and its source")
			}
			set, problems := parse.Files([]parse.File{{Name: file, Content: content}})
			if len(problems) > 0 {
				t.Fatalf("definitions:\n%s", parse.Text(problems))
			}
			c := set.Catalog()
			if len(c.Scenarios) < 2 {
				t.Errorf("%d scenarios, want the ordinary way and a failure", len(c.Scenarios))
			}
			for _, s := range c.Scenarios {
				for _, f := range scenario.Play(c, s).Failures {
					t.Errorf("%s: %s: %s: want %q, got %q", s.Metadata.Name, f.Pos, f.Text, f.Want, f.Got)
				}
			}
		})
	}
}
