package gomod_test

import (
	"testing"

	"golang.org/x/mod/modfile"

	"github.com/penstock-cd/penstock/workers/internal/gomod"
)

func TestRequirements_VersionedReplacementWins(t *testing.T) {
	const one, all, other = "replace a.example/x v1.0.0 => b.example/one v1.1.0\n", "replace a.example/x => b.example/all v1.2.0\n", "replace a.example/x v1.9.0 => b.example/other v1.3.0\n"
	for rules, want := range map[string]string{one + all: "b.example/one", all + one: "b.example/one", other + all: "b.example/all", other: ""} {
		f, err := modfile.Parse("go.mod", []byte("module c.example/c\nrequire a.example/x v1.0.0\n"+rules), nil)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		if by := gomod.Requirements(f.Require, f.Replace)[0].Replace; by != nil {
			got = by.Path
		}
		if got != want {
			t.Errorf("with\n%sit is replaced by %q, want %q", rules, got, want)
		}
	}
}
