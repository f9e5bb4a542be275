package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestDefaultSourceName_DistinguishesRepositories(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	name := func(origin string) string {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, "penstock"), 0o700); err != nil {
			t.Fatal(err)
		}
		gitOutput(dir, "init", "--quiet")
		if origin != "" {
			gitOutput(dir, "remote", "add", "origin", origin)
		}
		t.Chdir(dir)
		return defaultSourceName([]string{"penstock/"})
	}
	for _, origin := range []string{"https://ana:secret@git.acme.example/team/shop.git", "git@git.acme.example:team/shop", "ssh://git@git.acme.example:22/team/shop.git"} {
		if got := name(origin); got != "git.acme.example/team/shop:penstock" {
			t.Errorf("%s: %q", origin, got)
		}
	}
	if one, two := name(""), name(""); one == two || one == "penstock" {
		t.Errorf("two repositories without an origin are %q and %q", one, two)
	}
	t.Chdir(t.TempDir())
	if got := defaultSourceName([]string{"penstock"}); !filepath.IsAbs(got) {
		t.Errorf("a folder outside of any repository is %q", got)
	}
}
