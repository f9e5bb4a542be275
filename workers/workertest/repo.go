package workertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Repo is a Git repository for a test, with a work tree on branch main.
type Repo struct {
	t      testing.TB
	Dir    string
	Author string // author of subsequent commits, as "Name <address>"
}

// NewRepo creates an empty repository that is removed when the test ends. It
// skips the test if git is not installed. initArgs are passed to git init.
func NewRepo(t testing.TB, initArgs ...string) *Repo {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	r := &Repo{t: t, Dir: t.TempDir(), Author: "Ana <ana@acme.example>"}
	r.Git(append([]string{"init", "--quiet", "--initial-branch=main"}, initArgs...)...)
	return r
}

// Git runs git in the repository and returns its output with surrounding
// whitespace trimmed. The user's Git configuration is ignored.
func (r *Repo) Git(args ...string) string {
	r.t.Helper()
	cmd := exec.Command("git", args...)
	cmd.Dir = r.Dir
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=maintenance.auto", "GIT_CONFIG_VALUE_0=false", // avoids starting a process after each commit
		"GIT_AUTHOR_DATE=2026-11-23T12:00:00Z", "GIT_COMMITTER_DATE=2026-11-23T12:00:00Z",
		"GIT_COMMITTER_NAME=Merge Bot", "GIT_COMMITTER_EMAIL=bot@acme.example")
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("git %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

// Commit writes files (path to content; a content of "-" removes the file),
// commits them all, and returns the full commit hash.
func (r *Repo) Commit(message string, files map[string]string) string {
	r.t.Helper()
	for name, content := range files {
		path := filepath.Join(r.Dir, name)
		if content == "-" {
			if err := os.Remove(path); err != nil {
				r.t.Fatal(err)
			}
			continue
		}
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			r.t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			r.t.Fatal(err)
		}
	}
	r.Git("add", "--all", "--force")
	said := r.Git("-c", "core.abbrev=no", "commit", "--allow-empty", "--author", r.Author, "-m", message) // git prints "[main (root-commit) COMMIT] subject"
	head, _, _ := strings.Cut(said, "]")
	return head[strings.LastIndex(head, " ")+1:]
}

// Commits quickly creates one empty commit on main for each message.
func (r *Repo) Commits(messages ...string) {
	r.t.Helper()
	var in strings.Builder
	for i, m := range messages {
		fmt.Fprintf(&in, "commit refs/heads/main\nauthor %s 1795435200 +0000\ncommitter %s 1795435200 +0000\ndata %d\n%s\n", r.Author, r.Author, len(m), m)
		if i == 0 {
			in.WriteString("from refs/heads/main^0\n")
		}
	}
	cmd := exec.Command("git", "fast-import", "--quiet")
	cmd.Dir, cmd.Stdin = r.Dir, strings.NewReader(in.String())
	if out, err := cmd.CombinedOutput(); err != nil {
		r.t.Fatalf("git fast-import: %v\n%s", err, out)
	}
}
