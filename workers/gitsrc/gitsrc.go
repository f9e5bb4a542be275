// Package gitsrc fetches the source of a task: one commit of a git
// repository, checked out fresh, and who wrote what is new in it. It drives
// the git command line client, which brings every protocol and credential
// store with it.
//
// A repository is an absolute local path, or a file:, https: or ssh: URL, or
// user@host:path; http: reaches loopback addresses only. A commit is the full
// hexadecimal name of a commit (40 or 64 digits), else the name of a tag or,
// when there is none, of a branch. Submodules and tags are not fetched; the task
// is told so and can do it itself.
//
// The repository is not trusted: no hook of it runs, no transport beyond
// those above is used, nothing in a name is taken for an option, and git
// never asks a person. Credentials come from what the worker's user has set
// up for git and ssh, or from the URL; those in the URL reach neither a
// command line, nor the checkout, nor a message.
package gitsrc

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/gitclient"
)

// Codes of the errors of Clone and Directory.
const (
	CodeBadSource    = "bad_source"     // repository or commit is not of an accepted form
	CodeGitMissing   = "git_missing"    // the worker has no git, or one that is too old
	CodeCloneFailed  = "clone_failed"   // the repository could not be fetched
	CodeNoSuchCommit = "no_such_commit" // it could, and does not have the commit
)

// Error is what Clone and Directory give, ready to be a task's error.
type Error = events.TaskError

// Request says what to fetch.
type Request struct {
	Repository string
	Commit     string
	// Branch is the branch from which Commit comes, where that is known: it must
	// have Commit.
	Branch string
	// Since is the commit before what is new, in the same forms as Commit.
	// Empty: only Commit itself is new, and the checkout has no history.
	Since string
	// Running are commits that run somewhere now: what is new to one of them is new.
	Running []string
	// Ancestry requests Checkout.Ancestry and Checkout.Times.
	Ancestry bool
	Dir      string    // the checkout is made here; it must not exist or be empty
	Note     io.Writer // gets a line for each step; nil discards
}

// Checkout is a commit with its files.
type Checkout struct {
	Dir     string
	Commit  string // full name
	Subject string // first line of its message
	// Branch and Tag say where in the repository Commit is; see git.locate. They
	// are empty where it is on no branch that was looked at, or has no tag.
	// Located is false where the repository could not be asked.
	Branch, Tag string
	Located     bool
	// Committed is when it was committed, as it says itself; zero where that is no time.
	Committed time.Time
	// Authors are the e-mail addresses, in lower case and sorted, of the
	// authors and co-authors (Co-authored-by trailers) of the commits that
	// Commit has and Since, or one of Running, has not; of Commit when there are none, because
	// going back to an older commit is a change too. The repository's
	// mailmap is not applied: an author could use it to be somebody else.
	// Nil when they could not be found out; Unknown says why.
	Authors []string
	Unknown string
	// Whole says why the authors are those of the whole history, where they are:
	// Since or Running names no commit (events.NoCommit), or one that is gone.
	Whole   string
	Commits int // how many commits are new
	// History has the newest of them in detail; nil where Since and Running name
	// none, or Unknown says why.
	History *events.CommitHistory
	// Ancestry orders Commit against other commits, and Times has the times of the new
	// commits. They are nil unless they were requested and could be read.
	Ancestry *events.CommitAncestry
	Times    *events.CommitTimes
}

// Clone makes a Checkout. The error is an *Error with one of the codes above,
// unless ctx has ended.
func Clone(ctx context.Context, r Request) (*Checkout, error) {
	if r.Note == nil {
		r.Note = io.Discard
	}
	if err := checkRepository(r.Repository); err != nil {
		return nil, err
	}
	for _, name := range append([]string{r.Commit, r.Branch, r.Since}, r.Running...) {
		if err := checkName(name); name != "" && err != nil {
			return nil, err
		}
	}
	if r.Commit == "" {
		return nil, badSource("commit is empty: name the commit, tag or branch to fetch")
	}
	g := &git{dir: r.Dir, repository: r.Repository, note: r.Note, fetched: map[string]fetchResult{}}
	return g.clone(ctx, r)
}

func (g *git) clone(ctx context.Context, r Request) (*Checkout, error) {
	fmt.Fprintf(g.note, "fetching %s at %s\n", gitclient.Redact(g.repository), r.Commit)
	others := slices.DeleteFunc(append(slices.Clone(r.Running), r.Commit, r.Since), func(name string) bool { return !strings.HasPrefix(name, "refs/") })
	if err := g.begin(ctx, append(others, heads+"*", tags+"*")...); err != nil {
		return nil, err
	}
	commit, ref, err := g.find(r.Commit)
	if err != nil {
		return nil, err
	}
	if commit, err = g.fetch(ctx, commit, r.Since != "" || len(r.Running) > 0); err != nil {
		return nil, err
	}
	if _, err := g.run(ctx, "checkout", "--quiet", "--detach", "--force", commit, "--"); err != nil {
		return nil, g.failed(err)
	}
	g.lacks(ctx)
	c := &Checkout{Dir: r.Dir, Commit: commit}
	if err := g.describe(ctx, c, append(slices.Clone(r.Running), r.Since)); err != nil {
		return nil, err
	}
	if err := g.locate(ctx, c, ref, r.Branch); err != nil {
		return nil, err
	}
	if r.Ancestry {
		g.readAncestry(ctx, c, named(append(slices.Clone(r.Running), r.Since)))
	}
	// So the task's own git commands find tags and submodules.
	if _, err := g.run(ctx, "config", "remote.origin.url", gitclient.Bare(g.repository)); err != nil {
		return nil, g.failed(err)
	}
	return c, ctx.Err()
}

// lacks tells what a clone by hand would have and this checkout has not.
func (g *git) lacks(ctx context.Context) {
	if _, err := os.Lstat(filepath.Join(g.dir, ".gitmodules")); err == nil {
		fmt.Fprintln(g.note, "submodules are not fetched; the command can fetch them with git submodule update --init")
	}
	if _, err := g.run(ctx, "grep", "--quiet", "--cached", "--fixed-strings", "-e", "filter=lfs", "--", ".gitattributes", "**/.gitattributes"); err != nil {
		return
	}
	if filter, _ := g.run(ctx, "config", "--get-regexp", `^filter\.lfs\.(smudge|process)$`); filter == "" {
		fmt.Fprintln(g.note, "files in Git LFS are only pointers here; install git-lfs for the worker's user (git lfs install)")
	}
}
