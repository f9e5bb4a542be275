package gitsrc

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/gitclient"
)

// Prefixes of refs.
const (
	heads = "refs/heads/"
	tags  = "refs/tags/"
)

// locate finds a commit's branch and tag. ref is the ref that the task used to
// name the commit. wanted is the branch that the task also specified, which
// must contain the commit.
//
// If neither is set, the branch is the default branch if it contains the
// commit, or else the first branch whose tip is the commit. Among several tags,
// the highest version wins.
func (g *git) locate(ctx context.Context, c *Checkout, ref, wanted string) error {
	c.Tag, c.Located = tagOf(g.refs.objects, c.Commit), true
	if tag, ok := strings.CutPrefix(ref, tags); ok {
		c.Tag = tag
	}
	branch, named := strings.CutPrefix(ref, heads)
	wanted = strings.TrimPrefix(wanted, heads)
	if wanted != "" && wanted != branch {
		has, err := g.branchContains(ctx, wanted, c)
		if err == nil && !has {
			err = &Error{Code: CodeNoSuchCommit, Message: fmt.Sprintf("branch %s of repository %s does not contain commit %s", wanted, gitclient.Redact(g.repository), c.Commit)}
		}
		c.Branch = wanted
		return err
	}
	if c.Branch = branch; !named {
		c.Branch = g.branchOf(ctx, c)
	}
	return ctx.Err()
}

// branchOf finds the branch of a commit that was specified by hash or tag.
func (g *git) branchOf(ctx context.Context, c *Checkout) string {
	if main := g.refs.defaultBranch; main != "" {
		has, err := g.branchContains(ctx, main, c)
		if err != nil {
			fmt.Fprintf(g.note, "cannot determine whether branch %s contains the commit: %v\n", main, err)
		}
		if has {
			return main
		}
	}
	var ends []string
	for ref, object := range g.refs.objects {
		if branch, ok := strings.CutPrefix(ref, heads); ok && object == c.Commit {
			ends = append(ends, branch)
		}
	}
	if len(ends) == 0 {
		return ""
	}
	return slices.Min(ends)
}

// branchContains reports whether a branch contains a commit. Later commits are
// fetched into a scratch repository, so that the checkout's history is
// unchanged.
func (g *git) branchContains(ctx context.Context, branch string, c *Checkout) (bool, error) {
	end := g.refs.objects[heads+branch]
	if end == "" || end == c.Commit || c.Committed.IsZero() {
		return end == c.Commit, nil
	}
	dir, err := os.MkdirTemp("", "penstock-branch-")
	if err != nil {
		return false, &Error{Code: CodeCloneFailed, Message: err.Error(), Retryable: true}
	}
	defer os.RemoveAll(dir)
	scratch := *g
	scratch.dir = dir
	if err = scratch.init(ctx, c.Commit); err == nil {
		since := c.Committed.Add(-24 * time.Hour).UTC().Format(time.RFC3339) // allow for clock skew
		_, err = scratch.run(ctx, "fetch", "--quiet", "--no-tags", "--filter=tree:0", "--shallow-since="+since, "--", "origin", end)
	}
	if err != nil {
		return false, g.cloneError(err)
	}
	_, err = scratch.run(ctx, "merge-base", "--is-ancestor", c.Commit, end) // also fails if the commit was not fetched with the branch
	return err == nil, ctx.Err()
}

var versionPattern = regexp.MustCompile(`\d+(\.\d+)+`)

// tagOf returns a commit's tag, or the highest version if it has several.
func tagOf(at map[string]string, commit string) string {
	best := ""
	for ref, object := range at {
		tag, ok := strings.CutPrefix(ref, tags)
		tag = strings.TrimSuffix(tag, "^{}") // the peeled target of an annotated tag
		if ok && object == commit && (best == "" || versionLess(best, tag)) {
			best = tag
		}
	}
	return best
}

// versionLess reports whether tag a is a lower version than tag b.
func versionLess(a, b string) bool {
	x, y := strings.Split(versionPattern.FindString(a), "."), strings.Split(versionPattern.FindString(b), ".")
	byNumber := func(a, b string) int {
		a, b = strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
		if len(a) != len(b) {
			return len(a) - len(b)
		}
		return strings.Compare(a, b)
	}
	if order := slices.CompareFunc(x, y, byNumber); order != 0 {
		return order < 0
	}
	return len(a) > len(b) || len(a) == len(b) && a < b // v1.2.0 is higher than v1.2.0-rc.1
}
