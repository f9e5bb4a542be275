package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestSarifIsValid(t *testing.T) {
	inputs, err := filepath.Glob("../../workflows/parse/testdata/faults/*/input.yaml")
	if err != nil || len(inputs) < 60 {
		t.Fatalf("%d files, %v", len(inputs), err)
	}
	for _, input := range append(inputs, "../../workflows/parse/testdata/good/release.yaml") {
		content, err := os.ReadFile(input)
		if err != nil {
			t.Fatal(err)
		}
		files := []parse.File{{Name: filepath.ToSlash(input), Content: content}}
		_, problems := parse.Files(files)
		report := sarifReport(files, problems)
		if err := report.Validate(); err != nil {
			t.Errorf("%s: %v", input, err)
		}
		if got := len(report.Runs[0].Results); got != len(problems) {
			t.Errorf("%s: %d results of %d problems", input, got, len(problems))
		}
	}
}

func TestSarif_CountsUTF16Columns(t *testing.T) {
	files := []parse.File{{Name: "dir/w x.yaml", Content: []byte("apiVersion: penstock/v1\nkind: Channel\nmetadata: {name: c, description: 'é 🌊', nmae: d}\n")}}
	_, problems := parse.Files(files)
	if len(problems) != 1 {
		t.Fatal(parse.Text(problems))
	}
	where := sarifReport(files, problems).Runs[0].Results[0].Locations[0].PhysicalLocation
	if line, column := *where.Region.StartLine, *where.Region.StartColumn; line != 3 || column != 42 {
		t.Errorf("%d:%d, want 3:42", line, column)
	}
	if got := *where.ArtifactLocation.URI; got != "dir/w%20x.yaml" {
		t.Errorf("the file is %s", got)
	}
}

func TestSarif_FingerprintsAreStable(t *testing.T) {
	const doc = "apiVersion: penstock/v1\nkind: Channel\nmetadata: {name: %s, nmae: d}\n"
	report := func(above string, reword bool) (prints []string) {
		t.Helper()
		files := []parse.File{
			{Name: "a.yaml", Content: []byte(above + fmt.Sprintf(doc, "a") + "---\n" + fmt.Sprintf(doc, "b"))},
			{Name: "b.yaml", Content: []byte(above + "kind: [\n")},
		}
		_, problems := parse.Files(files)
		if len(problems) < 3 {
			t.Fatal(parse.Text(problems))
		}
		for i := range problems {
			if reword {
				problems[i].Message, problems[i].Hint = "other words", ""
			}
		}
		for _, r := range sarifReport(files, problems).Runs[0].Results {
			prints = append(prints, r.PartialFingerprints["penstock/v2"])
		}
		return prints
	}
	first := report("", false)
	if again := report("# a new first line\n", true); !slices.Equal(first, again) {
		t.Errorf("%q became %q", first, again)
	}
	if distinct := slices.Compact(slices.Sorted(slices.Values(first))); len(distinct) != len(first) || distinct[0] == "" {
		t.Errorf("findings share a fingerprint: %q", first)
	}
}
