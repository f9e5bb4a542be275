// Package gitsrc fetches the source of a task: a fresh checkout of one Git
// commit, and the authors of its new changes. It runs the git command-line
// client, so it can use git's protocols and credential stores.
//
// A repository is an absolute local path, a file:, https: or ssh: URL, or
// user@host:path; http: is allowed only for loopback addresses. A commit is a
// full hash (40 or 64 hex digits), or else a tag name or, if no tag matches, a
// branch name. Submodules and tags are not fetched; the task is told so and can
// fetch them itself.
//
// The repository is untrusted: its hooks never run, only the transports above
// are used, names are never parsed as options, and git never prompts.
// Credentials come from the git and ssh configuration of the worker's user, or
// from the URL. Credentials in the URL never appear in a command line, the
// checkout or a message.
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

// Error codes of Clone and Directory.
const (
	CodeBadSource    = "bad_source"     // repository or commit is not of an accepted form
	CodeGitMissing   = "git_missing"    // the worker has no git, or one that is too old
	CodeCloneFailed  = "clone_failed"   // the repository could not be fetched
	CodeNoSuchCommit = "no_such_commit" // the repository does not have the commit
)

// Error is the error type of Clone and Directory. It can be used directly as a
// task's error.
type Error = events.TaskError

// Request describes what to fetch.
type Request struct {
	Repository string
	Commit     string
	// Branch is the branch that Commit comes from, if known. It must contain
	// Commit.
	Branch string
	// Since is the baseline commit for new changes, in the same forms as Commit. If
	// it is empty, only Commit itself is new, and the checkout has no history.
	Since string
	// Running lists the commits that are currently deployed. A commit is new if any
	// of them lacks it.
	Running []string
	// Ancestry requests Checkout.Ancestry and Checkout.Times.
	Ancestry bool
	Dir      string    // the checkout is made here; it must not exist or be empty
	Note     io.Writer // receives a line for each step; nil discards
}

// Checkout is a commit with its files.
type Checkout struct {
	Dir     string
	Commit  string // full hash
	Subject string // first line of the commit message
	// Branch and Tag are the branch and tag of Commit; see git.locate. They are
	// empty if none of the checked branches contains it, or if it has no tag.
	// Located is false if the repository could not be queried.
	Branch, Tag string
	Located     bool
	// Committed is the commit's own committer time, or zero if that is invalid.
	Committed time.Time
	// Authors lists the sorted, lowercase email addresses of the authors and
	// co-authors (Co-authored-by and Author lines) of the commits that are in Commit but
	// not in Since or in one of Running. If there are no such commits, it lists the
	// authors of Commit, because rolling back to an older commit is also a change.
	// The repository's mailmap is ignored, because an author could use it to
	// impersonate someone else. Authors is nil if they could not be determined, and
	// Unknown gives the reason.
	Authors []string
	Unknown string
	// Whole is the reason why Authors covers the entire history, if it does: Since
	// or Running contains events.NoCommit or a commit that no longer exists.
	Whole   string
	Commits int // number of new commits
	// History has details of the newest of the new commits. It is nil if Since and
	// Running are empty or Unknown is set.
	History *events.CommitHistory
	// Ancestry orders Commit against other commits, and Times has the times of the new
	// commits. They are nil unless they were requested and could be read.
	Ancestry *events.CommitAncestry
	Times    *events.CommitTimes

	newCommits []string // the commits whose authors count; may have duplicates
}

// Clone creates a Checkout. The error is an *Error with one of the codes above,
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
		return nil, badSource("commit is empty; set it to the commit, tag or branch to fetch")
	}
	g := &git{dir: r.Dir, repository: r.Repository, note: r.Note, fetched: map[string]fetchResult{}}
	return g.clone(ctx, r)
}

func (g *git) clone(ctx context.Context, r Request) (*Checkout, error) {
	fmt.Fprintf(g.note, "fetching %s at %s\n", gitclient.Redact(g.repository), r.Commit)
	others := slices.DeleteFunc(append(slices.Clone(r.Running), r.Commit, r.Since), func(name string) bool { return !strings.HasPrefix(name, "refs/") })
	if err := g.initAndListRefs(ctx, append(others, heads+"*", tags+"*")...); err != nil {
		return nil, err
	}
	commit, ref, err := g.resolveName(r.Commit)
	if err != nil {
		return nil, err
	}
	if commit, err = g.fetch(ctx, commit, r.Since != "" || len(r.Running) > 0); err != nil {
		return nil, err
	}
	if _, err := g.run(ctx, "checkout", "--quiet", "--detach", "--force", commit, "--"); err != nil {
		return nil, g.cloneError(err)
	}
	g.noteMissingContent(ctx)
	c := &Checkout{Dir: r.Dir, Commit: commit}
	if err := g.describe(ctx, c, append(slices.Clone(r.Running), r.Since)); err != nil {
		return nil, err
	}
	if err := g.locate(ctx, c, ref, r.Branch); err != nil {
		return nil, err
	}
	if r.Ancestry {
		g.readAncestry(ctx, c, uniqueNonEmpty(append(slices.Clone(r.Running), r.Since)))
	}
	// Let the task's own git commands fetch tags and submodules.
	if _, err := g.run(ctx, "config", "remote.origin.url", gitclient.Bare(g.repository)); err != nil {
		return nil, g.cloneError(err)
	}
	return c, ctx.Err()
}

// noteMissingContent notes the submodules and LFS files that this checkout
// lacks.
func (g *git) noteMissingContent(ctx context.Context) {
	if _, err := os.Lstat(filepath.Join(g.dir, ".gitmodules")); err == nil {
		fmt.Fprintln(g.note, "submodules are not fetched; the command can fetch them with git submodule update --init")
	}
	if _, err := g.run(ctx, "grep", "--quiet", "--cached", "--fixed-strings", "-e", "filter=lfs", "--", ".gitattributes", "**/.gitattributes"); err != nil {
		return
	}
	if filter, _ := g.run(ctx, "config", "--get-regexp", `^filter\.lfs\.(smudge|process)$`); filter == "" {
		fmt.Fprintln(g.note, "Git LFS files were checked out as pointers; install git-lfs for the worker's user (git lfs install)")
	}
}
