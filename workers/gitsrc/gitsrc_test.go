package gitsrc_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// sampleRepo returns a repository with three commits: the annotated tag v1 on
// the first, main on the second, and the branch topic on the third.
func sampleRepo(t *testing.T) (r *workertest.Repo, commits []string) {
	t.Helper()
	r = workertest.NewRepo(t)
	one := r.Commit("one", map[string]string{"a.txt": "1"})
	r.Git("-c", "user.name=x", "-c", "user.email=x@x", "tag", "-a", "v1", "-m", "version 1")
	two := r.Commit("two\n\nwith a body", map[string]string{"a.txt": "2"})
	r.Git("checkout", "-q", "-b", "topic")
	topic := r.Commit("topic", map[string]string{"a.txt": "t"})
	r.Git("checkout", "-q", "main")
	return r, []string{one, two, topic}
}

func clone(t *testing.T, r gitsrc.Request) (*gitsrc.Checkout, error) {
	t.Helper()
	if r.Dir == "" {
		r.Dir = filepath.Join(t.TempDir(), "src")
	}
	return gitsrc.Clone(t.Context(), r)
}

func mustClone(t *testing.T, r gitsrc.Request) *gitsrc.Checkout {
	t.Helper()
	c, err := clone(t, r)
	if err != nil {
		t.Fatalf("clone of %s at %s: %v", r.Repository, r.Commit, err)
	}
	return c
}

func wantError(t *testing.T, err error, code string, retryable bool, parts ...string) {
	t.Helper()
	var e *events.TaskError
	if !errors.As(err, &e) || e.Code != code || e.Retryable != retryable {
		t.Errorf("error %#v (%v), want code %s, retryable %v", err, err, code, retryable)
		return
	}
	for _, p := range parts {
		if !strings.Contains(e.Message, p) {
			t.Errorf("message %q does not mention %q", e.Message, p)
		}
	}
}

func file(t *testing.T, c *gitsrc.Checkout, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(c.Dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestACommitIsFoundByNameTagOrBranch(t *testing.T) {
	t.Parallel()
	r, commits := sampleRepo(t)
	r.Git("branch", "v2")
	r.Git("tag", "v2", commits[0]) // a tag takes precedence over a branch with the same name
	for _, tc := range []struct{ name, commit, content string }{
		{commits[0], commits[0], "1"},
		{strings.ToUpper(commits[1]), commits[1], "2"},
		{r.Git("rev-parse", "v1"), commits[0], "1"},
		{"main", commits[1], "2"},
		{"v1", commits[0], "1"},
		{"v2", commits[0], "1"},
		{"topic", commits[2], "t"},
		{"refs/heads/topic", commits[2], "t"},
	} {
		for _, repository := range []string{r.Dir, "file://" + r.Dir} {
			c := mustClone(t, gitsrc.Request{Repository: repository, Commit: tc.name})
			if got := file(t, c, "a.txt"); c.Commit != tc.commit || got != tc.content {
				t.Errorf("%s: got %s with %q, want %s with %q", tc.name, c.Commit, got, tc.commit, tc.content)
			}
		}
	}
	c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: commits[1]})
	if c.Subject != "two" || c.Committed.UTC().Format(time.RFC3339) != "2026-11-23T12:00:00Z" {
		t.Errorf("subject %q of %v", c.Subject, c.Committed)
	}
}

func TestTheBranchAndTagOfACommitAreFound(t *testing.T) {
	t.Parallel()
	r, commits := sampleRepo(t)
	r.Git("tag", "v1.10.0-rc.1", commits[0])
	r.Git("tag", "v1.10.0", commits[0])
	r.Git("tag", "v1.9.0", commits[0])
	r.Git("tag", "weekly", commits[0])
	r.Git("tag", "main", commits[2]) // a tag with the branch's name must not be mistaken for the branch
	for _, tc := range []struct{ commit, wanted, branch, tag string }{
		{commits[0], "", "main", "v1.10.0"}, // the commit is on main but is no longer its tip
		{"v1", "", "main", "v1"},
		{commits[1], "", "main", ""},
		{commits[2], "", "topic", "main"},
		{"main", "", "topic", "main"},
		{"refs/heads/main", "", "main", ""},
		{"topic", "", "topic", "main"},
		{commits[1], "topic", "topic", ""}, // the commit from which topic branched off
		{commits[0], "refs/heads/topic", "topic", "v1.10.0"},
	} {
		c := mustClone(t, gitsrc.Request{Repository: "file://" + r.Dir, Commit: tc.commit, Branch: tc.wanted})
		if !c.Located || c.Branch != tc.branch || c.Tag != tc.tag {
			t.Errorf("%s with branch %q: got branch %q and tag %q, want %q and %q", tc.commit, tc.wanted, c.Branch, c.Tag, tc.branch, tc.tag)
		}
	}
	for _, branch := range []string{"main", "nowhere"} {
		_, err := clone(t, gitsrc.Request{Repository: r.Dir, Commit: commits[2], Branch: branch})
		wantError(t, err, gitsrc.CodeNoSuchCommit, false, "branch "+branch, "does not contain commit "+commits[2])
	}
	r.Git("checkout", "-q", "topic")
	r.Commit("more", map[string]string{"a.txt": "m"})
	if c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: commits[1]}); c.Branch != "topic" {
		t.Errorf("with topic as the default branch: got branch %q", c.Branch)
	}
	r.Git("checkout", "-q", "main")
	if c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: commits[2]}); !c.Located || c.Branch != "" {
		t.Errorf("a commit in the middle of a branch that nobody named: got branch %q", c.Branch)
	}
}

func TestClone_NotFound(t *testing.T) {
	t.Parallel()
	r, commits := sampleRepo(t)
	absent := strings.Repeat("5", 40)
	_, err := clone(t, gitsrc.Request{Repository: r.Dir, Commit: absent})
	wantError(t, err, gitsrc.CodeNoSuchCommit, false, absent, r.Dir)
	_, err = clone(t, gitsrc.Request{Repository: r.Dir, Commit: "nowhere"})
	wantError(t, err, gitsrc.CodeNoSuchCommit, false, "no tag or branch nowhere")
	_, err = clone(t, gitsrc.Request{Repository: r.Dir, Commit: commits[0][:8]})
	wantError(t, err, gitsrc.CodeNoSuchCommit, false, "40-character SHA")
	_, err = clone(t, gitsrc.Request{Repository: r.Dir, Commit: r.Git("rev-parse", "main:a.txt")})
	wantError(t, err, gitsrc.CodeNoSuchCommit, false)
	_, err = clone(t, gitsrc.Request{Repository: "/no/such/place", Commit: "main"})
	wantError(t, err, gitsrc.CodeCloneFailed, false, "/no/such/place")
	_, err = clone(t, gitsrc.Request{Repository: t.TempDir(), Commit: "main"})
	wantError(t, err, gitsrc.CodeCloneFailed, false, "git repository")
}

func TestOnlySafeSourcesAreAccepted(t *testing.T) {
	t.Parallel()
	r, _ := sampleRepo(t)
	mark := filepath.Join(t.TempDir(), "mark")
	for _, repository := range []string{"", "relative/path", "../up", "--upload-pack=touch " + mark, "ext::touch " + mark, "fd::17"} {
		_, err := clone(t, gitsrc.Request{Repository: repository, Commit: "main"})
		wantError(t, err, gitsrc.CodeBadSource, false)
	}
	for _, repository := range []string{"git://example.com/a", "ftp://example.com/a", "http://example.com/a", "https:///a", "ssh://-oProxyCommand=x/a",
		"ssh://-l@example.com/a", "-o@example.com:a", "git@-host:a", "git@host:-a", "/tmp/a\nb", "://"} {
		wantError(t, gitsrc.CheckRepository(repository), gitsrc.CodeBadSource, false)
	}
	for _, name := range []string{"", "-x", "--upload-pack=touch", "a b", "a..b", "a~1", "a^", "a:b", "a*", "a@{1}", "a\n", "a.lock", "a/"} {
		_, err := clone(t, gitsrc.Request{Repository: r.Dir, Commit: name})
		wantError(t, err, gitsrc.CodeBadSource, false)
		if name != "" {
			_, err = clone(t, gitsrc.Request{Repository: r.Dir, Commit: "main", Since: name})
			wantError(t, err, gitsrc.CodeBadSource, false)
		}
	}
	if _, err := os.Stat(mark); err == nil {
		t.Error("a repository name ran a command")
	}
}

func TestNoHookRuns(t *testing.T) {
	r, _ := sampleRepo(t)
	dir := t.TempDir()
	mark, hooks, config := filepath.Join(dir, "mark"), filepath.Join(dir, "template", "hooks"), filepath.Join(dir, "config")
	if err := os.MkdirAll(hooks, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, hook := range []string{"post-checkout", "reference-transaction"} {
		if err := os.WriteFile(filepath.Join(hooks, hook), []byte("#!/bin/sh\ntouch "+mark+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(config, []byte("[init]\ntemplateDir="+dir+"/template\n[core]\nhooksPath="+hooks+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GIT_CONFIG_GLOBAL", config)
	mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: "main"})
	if _, err := os.Stat(mark); err == nil {
		t.Error("a hook ran")
	}
}

func TestClone_SHA256(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t, "--object-format=sha256")
	commit := r.Commit("one", map[string]string{"a.txt": "1"})
	for _, name := range []string{commit, "main"} {
		if c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: name, Since: commit}); c.Commit != commit || len(commit) != 64 {
			t.Errorf("%s: got %s, want %s", name, c.Commit, commit)
		}
	}
	plain, _ := sampleRepo(t)
	if _, err := clone(t, gitsrc.Request{Repository: plain.Dir, Commit: commit}); err == nil {
		t.Error("a commit of another object format was found")
	}
}

func TestClone_GitMissing(t *testing.T) {
	r, _ := sampleRepo(t)
	t.Setenv("PATH", t.TempDir())
	_, err := clone(t, gitsrc.Request{Repository: r.Dir, Commit: "main"})
	wantError(t, err, gitsrc.CodeGitMissing, false, "install")
}

func TestClone_Canceled(t *testing.T) {
	r, _ := sampleRepo(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	reason := errors.New("changed my mind")
	cancel(reason)
	if _, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: r.Dir, Commit: "main", Dir: t.TempDir()}); !errors.Is(err, reason) {
		t.Errorf("error %v, want %v", err, reason)
	}
}

// serve serves the repository over HTTP on a loopback address. It requires
// basic authentication if user is set.
func serve(t *testing.T, r *workertest.Repo, user, password string) string {
	t.Helper()
	exe, err := exec.LookPath("git")
	if err != nil {
		t.Skip("needs git")
	}
	backend := &cgi.Handler{Path: exe, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + r.Dir, "GIT_HTTP_EXPORT_ALL=1"}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		u, p, _ := req.BasicAuth()
		if user != "" && (u != user || p != password) {
			w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
			http.Error(w, "who are you", http.StatusUnauthorized)
			return
		}
		if password != "" {
			assertNotInProcessArgs(t, password)
		}
		backend.ServeHTTP(w, req)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// assertNotInProcessArgs checks, while git is running, that no process has the
// secret in its arguments. It does nothing on systems without /proc.
func assertNotInProcessArgs(t *testing.T, secret string) {
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range paths {
		if p, _ := os.ReadFile(path); strings.Contains(string(p), secret) { // the process may have exited
			t.Errorf("the list of processes shows %q", strings.ReplaceAll(string(p), "\x00", " "))
		}
	}
}

func TestCredentialsStayOutOfTheCheckoutAndOfMessages(t *testing.T) {
	t.Parallel()
	r, commits := sampleRepo(t)
	base := serve(t, r, "robot", "s3cret")
	with := func(user string) string { return strings.Replace(base, "://", "://"+user+"@", 1) + "/.git" }

	var notes workertest.Output
	c := mustClone(t, gitsrc.Request{Repository: with("robot:s3cret"), Commit: "main", Since: commits[0], Note: &notes})
	if c.Commit != commits[1] || c.Commits != 1 {
		t.Errorf("got %+v", c)
	}
	config, err := exec.Command("grep", "-r", "s3cret", c.Dir).CombinedOutput()
	if err == nil {
		t.Errorf("the checkout holds the password: %s", config)
	}
	_, denied := clone(t, gitsrc.Request{Repository: with("robot:wr0ng"), Commit: "main", Note: &notes})
	wantError(t, denied, gitsrc.CodeCloneFailed, false, "***@")
	_, token := clone(t, gitsrc.Request{Repository: with("t0ken"), Commit: "main", Note: &notes})
	wantError(t, token, gitsrc.CodeCloneFailed, false)
	_, absent := clone(t, gitsrc.Request{Repository: with("robot:s3cret"), Commit: "nowhere", Note: &notes})
	wantError(t, absent, gitsrc.CodeNoSuchCommit, false)
	for _, text := range []string{notes.String(), denied.Error(), token.Error(), absent.Error()} {
		for _, secret := range []string{"s3cret", "wr0ng", "t0ken"} {
			if strings.Contains(text, secret) {
				t.Errorf("%q is told: %s", secret, text)
			}
		}
	}
}

func TestClone_NetworkFailureIsRetryable(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	base := server.URL
	_, err := clone(t, gitsrc.Request{Repository: base + "/x.git", Commit: "main"})
	wantError(t, err, gitsrc.CodeCloneFailed, false, "not found")
	server.Close()
	_, err = clone(t, gitsrc.Request{Repository: base + "/x.git", Commit: "main"})
	wantError(t, err, gitsrc.CodeCloneFailed, true)
}

func TestClone_SSHNeverPrompts(t *testing.T) {
	r, commits := sampleRepo(t)
	dir := t.TempDir()
	ssh := filepath.Join(dir, "ssh") // a fake ssh that runs the remote command locally
	script := "#!/bin/sh\necho \"$@\" >>" + dir + "/calls\nfor last; do :; done\nexec sh -c \"$last\"\n"
	if err := os.WriteFile(ssh, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for _, repository := range []string{"ssh://git@git.example" + r.Dir, "git@git.example:" + r.Dir} {
		if c := mustClone(t, gitsrc.Request{Repository: repository, Commit: "main"}); c.Commit != commits[1] {
			t.Errorf("%s: got %s", repository, c.Commit)
		}
	}
	calls, err := os.ReadFile(filepath.Join(dir, "calls"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(calls)) {
		if !strings.Contains(line, "BatchMode=yes") {
			t.Errorf("ssh may ask: %s", line)
		}
	}
}

func TestAuthors_OfNewCommits(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	r.Author = "Root <root@acme.example>"
	first := r.Commit("first", map[string]string{"a.txt": "1", ".mailmap": "Root <root@acme.example> <ana@acme.example>\n"})
	r.Author = "Ana <Ana@Acme.example>"
	r.Commit("second\n\nCo-authored-by: Ben <ben@acme.example>\nCo-Authored-By: Cy \"x\" <cy@acme.example>", map[string]string{"a.txt": "2"})
	r.Author = "Dan <dan@acme.example>"
	last := r.Commit("third", map[string]string{"a.txt": "3"})
	all := []string{"ana@acme.example", "ben@acme.example", "cy@acme.example", "dan@acme.example"}
	for _, tc := range []struct {
		name, commit, since string
		authors             []string
		commits             int
		running             []string
	}{
		{"since the first", last, first, all, 3 - 1, nil},
		{"the commit alone", last, "", []string{"dan@acme.example"}, 1, nil},
		{"nothing new", last, last, []string{"dan@acme.example"}, 0, nil},
		{"going back", first, last, []string{"root@acme.example"}, 0, nil},
		{"since the one that lacks most", last, "", all, 3 - 1, []string{last, first}},
	} {
		c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: tc.commit, Since: tc.since, Running: tc.running})
		if diff := cmp.Diff(tc.authors, c.Authors); diff != "" || c.Commits != tc.commits || c.Unknown != "" {
			t.Errorf("%s: %d commits (%s), want %d; authors (-want +got)\n%s", tc.name, c.Commits, c.Unknown, tc.commits, diff)
		}
	}
}

func TestAuthors_UnknownIsNotEmpty(t *testing.T) {
	t.Parallel()
	r, _ := sampleRepo(t)
	var notes workertest.Output
	r.Author = "Nobody <>"
	r.Commit("anonymous", nil)
	c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: "main", Note: &notes})
	if c.Authors != nil || !strings.Contains(c.Unknown, "no author email address") || !strings.Contains(notes.String(), c.Unknown) {
		t.Errorf("authors %q, unknown %q, notes %q", c.Authors, c.Unknown, notes.String())
	}
}

func TestAuthors_FullHistoryWithoutBaseline(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	r.Author = "Ana <ana@acme.example>"
	r.Commit("first", map[string]string{"a.txt": "1"})
	r.Author = "Ben <ben@acme.example>"
	last := r.Commit("second", map[string]string{"a.txt": "2"})
	for running, why := range map[string]string{events.NoCommit: "no earlier commit is known to be deployed", strings.Repeat("7", 40): "no longer has commit 777777777777"} {
		c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: last, Running: []string{running, last}})
		if diff := cmp.Diff([]string{"ana@acme.example", "ben@acme.example"}, c.Authors); diff != "" || c.Commits != 2 || !strings.Contains(c.Whole, why) {
			t.Errorf("since %s: %d commits, %q; authors (-want +got)\n%s", running, c.Commits, c.Whole, diff)
		}
	}
	shallow := filepath.Join(t.TempDir(), "shallow")
	r.Git("clone", "--quiet", "--depth=1", "file://"+r.Dir, shallow)
	if c := mustClone(t, gitsrc.Request{Repository: shallow, Commit: "main", Running: []string{events.NoCommit}}); c.Authors != nil || !strings.Contains(c.Unknown, "the repository is shallow") {
		t.Errorf("of a shallow repository the authors are said to be %q (%s)", c.Authors, c.Unknown)
	}
}

// CI systems make shallow clones. Clone must not search forever for the missing
// history or treat it as having no authors.
func TestClone_ShallowRepository(t *testing.T) {
	t.Parallel()
	r, commits := sampleRepo(t)
	shallow := t.TempDir()
	r.Git("clone", "-q", "--depth=1", "file://"+r.Dir, shallow)
	three := r.Commit("three", map[string]string{"a.txt": "3"})
	r.Git("-C", shallow, "fetch", "-q", "--depth=1", "origin", "main")
	r.Git("-C", shallow, "reset", "-q", "--hard", three)

	c := mustClone(t, gitsrc.Request{Repository: shallow, Commit: three, Running: []string{commits[1]}})
	if file(t, c, "a.txt") != "3" || c.Authors != nil || !strings.Contains(c.Unknown, "shallow") {
		t.Errorf("got %+v", c)
	}
	if c := mustClone(t, gitsrc.Request{Repository: shallow, Commit: three}); len(c.Authors) != 1 || c.Unknown != "" {
		t.Errorf("alone it gives %+v", c)
	}
}

func TestClone_NotesMissingSubmodulesAndLFS(t *testing.T) {
	lib, _ := sampleRepo(t)
	r := workertest.NewRepo(t)
	r.Git("-c", "protocol.file.allow=always", "submodule", "add", "-q", lib.Dir, "lib")
	r.Commit("with a submodule", map[string]string{".gitattributes": "*.bin filter=lfs\n", "a.bin": "version https://git-lfs\n"})
	r.Git("tag", "v7")
	t.Setenv("GIT_CONFIG_GLOBAL", filepath.Join(t.TempDir(), "none"))
	var notes workertest.Output
	c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: "main", Note: &notes})
	for _, want := range []string{"submodule update --init", "Git LFS"} {
		if !strings.Contains(notes.String(), want) {
			t.Errorf("it does not say %q: %s", want, &notes)
		}
	}
	out, err := exec.Command("git", "-C", c.Dir, "-c", "protocol.file.allow=always", "submodule", "update", "--init").CombinedOutput()
	if err != nil || file(t, c, "lib/a.txt") != "2" {
		t.Errorf("the submodule cannot be fetched: %v %s", err, out)
	}
	out, err = exec.Command("sh", "-c", `cd "$0" && git fetch --quiet --tags && git describe --tags`, c.Dir).CombinedOutput()
	if err != nil || string(out) != "v7\n" {
		t.Errorf("the tag cannot be fetched: %v %s", err, out)
	}
}

func TestClone_HistoryOmitsOldBlobs(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	r.Git("config", "uploadpack.allowFilter", "true")
	first := r.Commit("one", map[string]string{"big.txt": strings.Repeat("old", 1000)})
	last := r.Commit("two", map[string]string{"big.txt": "new"})
	c := mustClone(t, gitsrc.Request{Repository: "file://" + r.Dir, Commit: last, Since: first})
	if c.Commits != 1 || file(t, c, "big.txt") != "new" {
		t.Errorf("got %+v", c)
	}
	cmd := exec.Command("git", "-C", c.Dir, "rev-list", "--objects", "--all", "--missing=print", last)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "\n?") {
		t.Errorf("the old content was fetched too: %v\n%s", err, out)
	}
}

func TestDirectory_StaysInsideCheckout(t *testing.T) {
	t.Parallel()
	r, _ := sampleRepo(t)
	if err := os.Symlink("/", filepath.Join(r.Dir, "out")); err != nil {
		t.Fatal(err)
	}
	r.Commit("more", map[string]string{"sub/b.txt": "b"})
	c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: "main"})
	for _, name := range []string{"..", "out", "out/tmp", "/tmp", "nowhere", "a.txt"} {
		dir, err := c.Directory(name)
		if wantError(t, err, gitsrc.CodeBadSource, false, name); dir != "" {
			t.Errorf("%s: got %s", name, dir)
		}
	}
	if dir, err := c.Directory("sub"); err != nil || dir != filepath.Join(c.Dir, "sub") {
		t.Errorf("got %s, %v", dir, err)
	}
	if dir, err := c.Directory(""); err != nil || dir != c.Dir {
		t.Errorf("got %s, %v", dir, err)
	}
}
