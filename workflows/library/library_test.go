package library_test

import (
	"flag"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/scenario"
	"github.com/penstock-cd/penstock/integration/pages"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/compare"
	"github.com/penstock-cd/penstock/workflows/library"
	"github.com/penstock-cd/penstock/workflows/parse"
)

var update = flag.Bool("update", false, "rewrite the table in docs/library.md")

func loadStarter(t *testing.T, s library.Starter) ([]library.File, *workflows.Catalog) {
	t.Helper()
	files, err := s.Files()
	if err != nil {
		t.Fatal(err)
	}
	var sources []parse.File
	for _, f := range files {
		sources = append(sources, parse.File{Name: f.Name, Content: f.Content})
	}
	set, problems := parse.Files(sources)
	if len(problems) > 0 {
		t.Fatalf("%s:\n%s", s.Name, parse.Text(problems))
	}
	return files, set.Catalog()
}

// TestStarters_ValidAndFullyCovered checks that each starter has no errors or
// warnings, and that its scenarios pass and cover every state, transition and rule
// clause.
func TestStarters_ValidAndFullyCovered(t *testing.T) {
	for _, s := range library.List() {
		t.Run(s.Name, func(t *testing.T) {
			_, catalog := loadStarter(t, s)
			if catalog.Workflows[s.Workflow] == nil {
				t.Fatalf("it has no workflow %s", s.Workflow)
			}
			covers := map[string]*scenario.Coverage{}
			for name := range catalog.Workflows {
				covers[name] = scenario.NewCoverage(catalog, name)
			}
			for _, sc := range catalog.Scenarios {
				r := scenario.Play(catalog, sc)
				for _, f := range r.Failures {
					t.Errorf("%s: %s: want %q, got %q", sc.Metadata.Name, f.Text, f.Want, f.Got)
				}
				covers[sc.Spec.Workflow].Add(r)
			}
			for name, c := range covers {
				for _, item := range c.Items {
					if !item.Covered {
						t.Errorf("no scenario comes through %s: %s %s", name, item.Sort, item.Name)
					}
				}
			}
		})
	}
}

// TestStarters_ExpandedFormIsEquivalent checks that the output of show --expanded is
// valid and equivalent to the original.
func TestStarters_ExpandedFormIsEquivalent(t *testing.T) {
	for _, s := range library.List() {
		t.Run(s.Name, func(t *testing.T) {
			files, catalog := loadStarter(t, s)
			var sources []parse.File
			for _, f := range files {
				sources = append(sources, parse.File{Name: f.Name, Content: f.Content})
			}
			set, _ := parse.Files(sources)
			for i, d := range set.Documents {
				if d.Kind != workflows.KindWorkflow {
					continue
				}
				text, err := parse.Annotate(d, workflows.Expand(catalog, catalog.Workflows[d.Name]))
				if err != nil {
					t.Fatal(err)
				}
				over, problems := parse.Over(set.Documents, []parse.File{{Name: "expanded.yaml", Content: text}})
				if len(problems) > 0 {
					t.Errorf("%s\n%s", parse.Text(problems), text)
				}
				for _, c := range compare.Catalogs(catalog, over.Catalog()) {
					t.Errorf("document %d: %s", i, c)
				}
				again, err := parse.Annotate(findWorkflowDocument(t, over, d.Name), workflows.Expand(over.Catalog(), over.Catalog().Workflows[d.Name]))
				if err != nil || strings.Count(string(again), "transitions:") != strings.Count(string(text), "transitions:") {
					t.Errorf("written out twice it is something else: %v\n%s", err, again)
				}
			}
		})
	}
}

func findWorkflowDocument(t *testing.T, set *parse.Set, name string) parse.Document {
	t.Helper()
	for _, d := range set.Documents {
		if d.Kind == workflows.KindWorkflow && d.Name == name {
			return d
		}
	}
	t.Fatalf("there is no workflow %s", name)
	return parse.Document{}
}

func TestStarters_ListedWithSchemaHeaders(t *testing.T) {
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	var folders, listed []string
	for _, e := range entries {
		if e.IsDir() && e.Name() != "testdata" {
			folders = append(folders, e.Name())
		}
	}
	for _, s := range library.List() {
		listed = append(listed, s.Name)
		if got, ok := library.Named(s.Name); !ok || got != s {
			t.Errorf("%s is not found by its name", s.Name)
		}
		files, err := s.Files()
		if err != nil || len(files) < 4 {
			t.Errorf("%s: %d files, %v", s.Name, len(files), err)
		}
		for _, f := range files {
			if !strings.HasPrefix(string(f.Content), "# yaml-language-server: $schema=./penstock.schema.json\n") {
				t.Errorf("%s/%s: an editor does not know its schema", s.Name, f.Name)
			}
			if strings.Contains(string(f.Content), "TODO") {
				t.Errorf("%s/%s is not finished", s.Name, f.Name)
			}
		}
	}
	slices.Sort(listed)
	if diff := cmp.Diff(folders, listed); diff != "" {
		t.Errorf("folders -, listed +:\n%s", diff)
	}
	if _, ok := library.Named("nothing"); ok {
		t.Error("there is a starter that nobody wrote")
	}
	if _, err := (library.Starter{Name: "nothing"}).Files(); err == nil || !strings.Contains(err.Error(), fs.ErrNotExist.Error()) {
		t.Errorf("files of one that there is not: %v", err)
	}
}

func TestLibraryPage_ListsStarters(t *testing.T) {
	var rows [][]string
	for _, s := range library.List() {
		_, catalog := loadStarter(t, s)
		rows = append(rows, []string{"`" + s.Name + "`", s.About, strings.Join(customTaskKinds(catalog), ", ")})
	}
	pages.Holds(t, "docs/library.md", "starters", pages.Table([]string{"Starter", "Description", "Custom task kinds"}, rows...), *update)
}

func customTaskKinds(c *workflows.Catalog) (own []string) {
	for _, name := range slices.Sorted(maps.Keys(c.Kinds)) {
		if c.Kinds[name].Origin.Digest != "" {
			own = append(own, "`"+name+"`")
		}
	}
	return own
}
