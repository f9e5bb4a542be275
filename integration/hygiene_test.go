package integration_test

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// allowedTopLevel lists the entries allowed in the repository root.
var allowedTopLevel = []string{".ci", ".gitignore", "CHANGELOG.md", "LICENSE", "Makefile", "README.md", "SECURITY.md", "cmd", "deployments",
	"docker-compose.yml", "docs", "engine", "events", "go.mod", "go.sum", "integration", "workers", "workflows"}

const maxFileSize = 1 << 20

// forbiddenPatterns match text that no file may contain: registry hosts, which
// depend on the build environment, and paths on a developer's machine.
var forbiddenPatterns = []struct {
	what string
	at   *regexp.Regexp
}{
	// The brackets keep these patterns from matching this file.
	{"the host of a registry", regexp.MustCompile(`\b(registry-1[.]docker[.]io|docker[.]io|gcr[.]io|ghcr[.]io|quay[.]io|proxy[.]golang[.]org|registry[.]npmjs[.]org|pypi[.]org)\b`)},
	{"a path of somebody's machine", regexp.MustCompile(`(^|[\s"'=(` + "`" + `:])(/roo[t]/|/User[s]/|/hom[e]/[a-z]+/|/workspac[e]/|/work/mai[n]|/tmp/bas[h]_)`)},
}

// listRepoFiles returns the repository's files, including uncommitted ones.
func listRepoFiles(t *testing.T) []string {
	t.Helper()
	dir := repoRoot(t)
	if _, err := os.Stat(filepath.Join(dir, ".git")); err != nil {
		t.Skip("not a git checkout: there is no list of its files")
	}
	var files []string
	for name := range strings.SplitSeq(runCommand(t, dir, nil, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"), "\x00") {
		if name != "" {
			files = append(files, name)
		}
	}
	return files
}

func TestRepository_ContainsOnlyAllowedFiles(t *testing.T) {
	for _, name := range listRepoFiles(t) {
		path := filepath.Join(repoRoot(t), filepath.FromSlash(name))
		info, err := os.Lstat(path)
		if os.IsNotExist(err) {
			continue // the file was deleted, but the deletion is not committed yet
		}
		if err != nil {
			t.Fatal(err)
		}
		if top, _, _ := strings.Cut(name, "/"); !slices.Contains(allowedTopLevel, top) {
			t.Errorf("%s: %s is none of the names at the top: %s", name, top, strings.Join(allowedTopLevel, ", "))
		}
		if info.Size() > maxFileSize {
			t.Errorf("%s: %d bytes, at most %d belong into a repository", name, info.Size(), maxFileSize)
		}
		if !info.Mode().IsRegular() {
			t.Errorf("%s is no regular file: %s", name, info.Mode())
			continue
		}
		p, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for n, line := range bytes.Split(p, []byte("\n")) {
			for _, f := range forbiddenPatterns {
				if found := f.at.Find(line); found != nil {
					t.Errorf("%s:%d names %s: %s", name, n+1, f.what, bytes.TrimSpace(found))
				}
			}
		}
	}
}

func TestForbiddenPatterns_Match(t *testing.T) {
	for _, bad := range []string{"FROM quay" + ".io/x", "see https://ghcr" + ".io/a", "cd /root" + "/x", `"/home` + `/ana/src"`} {
		if !slices.ContainsFunc(forbiddenPatterns, func(f struct {
			what string
			at   *regexp.Regexp
		}) bool {
			return f.at.MatchString(bad)
		}) {
			t.Errorf("%q is not found", bad)
		}
	}
}
