package gitsrc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const (
	// maxCompared is how many deployed commits are compared with the built one.
	maxCompared = 50
	// defaultTimedCommits is how many commit times are reported when there is no
	// deployed commit to determine which commits are new. The times link this build to
	// earlier builds.
	defaultTimedCommits = 32
	// ancestryFetchTimeout limits each fetch that is made only for the ancestry.
	ancestryFetchTimeout = time.Minute
)

// readAncestry sets c.Ancestry and c.Times. A build does not depend on them, so
// errors are only noted, and whatever could be read is kept.
func (g *git) readAncestry(ctx context.Context, c *Checkout, deployed []string) {
	source := g
	if len(deployed) == 0 && g.checkHistoryComplete(ctx, c.Commit) != nil { // the checkout has only one commit
		dir, err := os.MkdirTemp("", "penstock-ancestry-")
		if err == nil {
			defer os.RemoveAll(dir)
			source, err = g.fetchCommitGraph(ctx, dir, c.Commit)
		}
		if err != nil {
			fmt.Fprintf(g.note, "the ancestry of %s is incomplete: %v\n", short(c.Commit), err)
		}
	}
	if err := source.listAncestors(ctx, c, deployed); err != nil {
		fmt.Fprintf(g.note, "the ancestry of %s is incomplete: %v\n", short(c.Commit), err)
	}
}

// fetchCommitGraph fetches the ancestors of a commit, without their files, into a
// scratch repository, so that the checkout stays as it is. It returns the repository
// with the most history, even with an error.
//
// A server that does not support filters sends the files anyway. The first fetch is
// therefore limited to the reported ancestors, and the rest is fetched only if the
// filter worked.
func (g *git) fetchCommitGraph(ctx context.Context, dir, commit string) (*git, error) {
	scratch := *g
	scratch.dir = dir
	if err := scratch.init(ctx, commit); err != nil {
		return g, err
	}
	fetch := func(filter, depth string) error {
		ctx, cancel := context.WithTimeout(ctx, ancestryFetchTimeout)
		defer cancel()
		args := []string{"fetch", "--quiet", "--no-tags", "--filter=" + filter, "--depth=" + depth}
		if filepath.IsAbs(g.repository) || strings.HasPrefix(g.repository, "file:") { // a local upload-pack disables filters by default
			args = append(args, "--upload-pack=git -c uploadpack.allowFilter=true upload-pack")
		}
		_, err := scratch.run(ctx, append(args, "--", "origin", commit)...)
		return g.cloneError(err)
	}
	filter, depth := "tree:0", strconv.Itoa(events.MaxAncestors+1)
	err := fetch(filter, depth)
	if _, rejected := errors.AsType[*Error](err); rejected { // retry with blob:none, the only filter that some servers allow
		filter = "blob:none"
		err = fetch(filter, depth)
	}
	if err != nil {
		return g, err
	}
	if scratch.checkHistoryComplete(ctx, commit) == nil {
		return &scratch, nil
	}
	objects, err := scratch.run(ctx, "rev-list", "--objects", "--missing=print", "--max-count=1", commit, "--")
	if err != nil || !strings.Contains(objects, "\n?") {
		return &scratch, g.cloneError(err)
	}
	return &scratch, fetch(filter, unlimitedDepth)
}

// listAncestors reads the ancestry and the commit times from the commits that g has.
func (g *git) listAncestors(ctx context.Context, c *Checkout, deployed []string) error {
	commits, err := g.newestCommits(ctx, c.Commit)
	if err != nil {
		return err
	}
	var ancestors strings.Builder
	for _, ancestor := range commits[1:] {
		ancestors.WriteString(ancestor.name[:events.AncestorDigits])
	}
	c.Ancestry = &events.CommitAncestry{Ancestors: ancestors.String()}
	if g.checkHistoryComplete(ctx, c.Commit) == nil {
		if c.Ancestry.Depth, err = g.countCommits(ctx, c.Commit); err != nil {
			return err
		}
	}
	timed, compared := 1, false
	deployed = slices.DeleteFunc(slices.Clone(deployed), isZeroCommit)
	for _, name := range deployed[:min(len(deployed), maxCompared)] {
		other, resolveErr := g.resolveCommit(ctx, name)
		if resolveErr != nil { // the deployed commit may no longer exist, for example after a force push
			fmt.Fprintf(g.note, "cannot compare %s with %s: %v\n", short(c.Commit), name, resolveErr)
			continue
		}
		added, compareErr := g.compareCommits(ctx, c, other)
		if compareErr != nil {
			err = compareErr
			continue
		}
		compared = true
		for i, commit := range commits {
			if added[commit.name] {
				timed = max(timed, i+1)
			}
		}
	}
	if !compared {
		timed = min(len(commits), defaultTimedCommits)
	}
	c.Times = commitTimes(commits, timed)
	return err
}

// graphCommit is a commit with its committer time in Unix seconds.
type graphCommit struct {
	name    string
	time    int64
	parents []string
}

// newestCommits returns a commit and its newest ancestors, children before parents.
func (g *git) newestCommits(ctx context.Context, commit string) ([]graphCommit, error) {
	out, err := g.run(ctx, "rev-list", "--date-order", "--timestamp", "--parents", "--max-count="+strconv.Itoa(events.MaxAncestors+1), commit, "--")
	if err != nil {
		return nil, g.cloneError(err)
	}
	var commits []graphCommit
	for line := range strings.Lines(out) {
		fields := strings.Fields(line)
		if len(fields) < 2 || !isFullName(fields[1]) {
			return nil, fmt.Errorf("cannot parse git rev-list output %q", line)
		}
		seconds, err := strconv.ParseInt(fields[0], 10, 40)
		if err != nil { // commit times are untrusted and may be out of range
			seconds = 0
		}
		commits = append(commits, graphCommit{name: fields[1], time: seconds, parents: fields[2:]})
	}
	if len(commits) == 0 {
		return nil, errors.New("git rev-list returned no commits")
	}
	return commits, nil
}

// commitTimes returns the committer times of the first n commits.
func commitTimes(commits []graphCommit, n int) *events.CommitTimes {
	times := &events.CommitTimes{}
	for _, commit := range commits[:n] {
		parents := []int{}
		for _, parent := range commit.parents {
			parents = append(parents, slices.IndexFunc(commits, func(c graphCommit) bool { return c.name == parent }))
		}
		times.Times, times.Parents = append(times.Times, commit.time), append(times.Parents, parents)
	}
	return times
}

// resolveCommit returns the full hash for a commit, tag or branch name. It fetches
// the commit's history unless that was already fetched to find the authors.
func (g *git) resolveCommit(ctx context.Context, name string) (string, error) {
	object, _, err := g.resolveName(name)
	if err != nil {
		return "", err
	}
	if result, ok := g.fetched[object]; ok {
		return result.commit, result.err
	}
	return g.fetch(ctx, object, true)
}

// compareCommits records whether c is behind or ahead of another commit, and returns
// the commits that only c has.
func (g *git) compareCommits(ctx context.Context, c *Checkout, other string) (added map[string]bool, err error) {
	out, err := g.run(ctx, "rev-list", other+".."+c.Commit, "--")
	if err != nil {
		return nil, g.cloneError(err)
	}
	added = map[string]bool{}
	for commit := range strings.FieldsSeq(out) {
		added[commit] = true
	}
	removed, err := g.countCommits(ctx, c.Commit+".."+other)
	if err != nil {
		return nil, err
	}
	// Use merge-base, which is exact. Revision ranges are only estimates if commit times
	// are out of order.
	bases, err := g.mergeBases(ctx, c.Commit, other)
	switch a := c.Ancestry; {
	case err != nil || other == c.Commit:
	case slices.Contains(bases, other):
		a.Ahead = withCount(a.Ahead, other, len(added))
	case slices.Contains(bases, c.Commit):
		a.Behind = withCount(a.Behind, other, removed)
	}
	return added, err
}

func withCount(counts map[string]int, commit string, n int) map[string]int {
	if counts == nil {
		counts = map[string]int{}
	}
	counts[commit] = n
	return counts
}

// countCommits returns the number of commits in a revision range.
func (g *git) countCommits(ctx context.Context, commits string) (int, error) {
	out, err := g.run(ctx, "rev-list", "--count", commits, "--")
	if err != nil {
		return 0, g.cloneError(err)
	}
	n, err := strconv.Atoi(strings.TrimSpace(out))
	if err != nil {
		return 0, fmt.Errorf("git rev-list returned %q, expected a number", out)
	}
	return n, nil
}
