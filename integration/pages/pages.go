// Package pages lets tests keep the generated sections of the manual in sync with
// the code.
//
// A generated section is delimited by two HTML comments:
//
//	<!-- generated: commands -->
//	…
//	<!-- end of commands -->
package pages

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Holds fails the test if the generated section part of the named file, such as
// docs/cli.md, differs from text. If update is true, it rewrites the section
// instead.
func Holds(t testing.TB, name, part, text string, update bool) {
	t.Helper()
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	root := here
	for {
		if _, err := os.Stat(filepath.Join(root, "go.mod")); err == nil {
			break
		}
		if filepath.Dir(root) == root {
			t.Fatalf("%s is in no module", here)
		}
		root = filepath.Dir(root)
	}
	file := filepath.Join(root, filepath.FromSlash(name))
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	begin, end := "<!-- generated: "+part+" -->\n", "<!-- end of "+part+" -->\n"
	before, rest, begins := strings.Cut(string(page), begin)
	have, after, ends := strings.Cut(rest, end)
	if !begins || !ends {
		t.Fatalf("%s has no generated part %q", name, part)
	}
	text = "\n" + strings.Trim(text, "\n") + "\n\n" // Markdown needs blank lines between a comment and a table
	if have == text {
		return
	}
	if !update {
		dir, _ := filepath.Rel(root, here) // Rel cannot fail, because both paths are absolute
		test, _, _ := strings.Cut(t.Name(), "/")
		t.Errorf("%s is not what the code has (-page +code); go test ./%s -run %s -update writes it:\n%s",
			name, filepath.ToSlash(dir), test, cmp.Diff(strings.Split(have, "\n"), strings.Split(text, "\n")))
		return
	}
	if err := os.WriteFile(file, []byte(before+begin+text+end+after), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Table renders a Markdown table, escaping pipes and newlines in cells.
func Table(head []string, rows ...[]string) string {
	var b strings.Builder
	line := func(cells []string) {
		for _, c := range cells {
			b.WriteString("| " + strings.ReplaceAll(strings.ReplaceAll(c, "\n", " "), "|", `\|`) + " ")
		}
		b.WriteString("|\n")
	}
	line(head)
	b.WriteString(strings.Repeat("| --- ", len(head)) + "|\n")
	for _, r := range rows {
		line(r)
	}
	return b.String()
}
