package gitsrc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// describe fills in c's subject, commit time, authors and history.
func (g *git) describe(ctx context.Context, c *Checkout, since []string) error {
	out, err := g.run(ctx, "log", "-1", "--format=%cI %s", "--end-of-options", c.Commit, "--")
	if err != nil {
		return g.cloneError(err)
	}
	committed, subject, _ := strings.Cut(out, " ")
	c.Committed, _ = time.Parse(time.RFC3339, committed) // the time may be invalid or missing
	c.Subject = strings.ToValidUTF8(strings.TrimSpace(subject), "?")
	found, err := g.changesSinceAny(ctx, c.Commit, since)
	if ctx.Err() != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	if err != nil { // the checkout is usable, but callers must not conclude that there are no authors
		c.Unknown = fmt.Sprintf("cannot determine the authors of %s%s: %v", short(c.Commit), sinceText(since), err)
		fmt.Fprintln(g.note, c.Unknown)
		return nil
	}
	c.Authors, c.Commits, c.Whole, c.newCommits = found.authors, found.commits, found.fullHistoryReason, found.hashes
	if len(uniqueNonEmpty(since)) > 0 {
		if c.History, err = g.listNewCommits(ctx, c.Commit, found.since); err != nil { // the list is only informational
			fmt.Fprintf(g.note, "cannot list the new commits: %v\n", err)
		}
	}
	if c.Whole != "" {
		fmt.Fprintf(g.note, "counting everyone in the repository's history as an author: %s\n", c.Whole)
	}
	return nil
}

// uniqueNonEmpty returns the distinct nonempty names in commits, sorted.
func uniqueNonEmpty(commits []string) []string {
	list := slices.DeleteFunc(slices.Clone(commits), func(c string) bool { return c == "" })
	slices.Sort(list)
	return slices.Compact(list)
}

func sinceText(since []string) string {
	list := uniqueNonEmpty(since)
	if len(list) == 0 {
		return ""
	}
	for i, c := range list {
		if isZeroCommit(c) {
			list[i] = "the first commit"
		}
	}
	return " since " + strings.Join(list, ", ")
}

// isZeroCommit reports whether commit is the all-zero hash, which Git uses for
// "no commit".
func isZeroCommit(commit string) bool {
	return len(commit) >= len(events.NoCommit) && strings.Trim(commit, "0") == ""
}

// changeSet describes the commits that are new relative to some baselines.
type changeSet struct {
	authors           []string
	commits           int
	fullHistoryReason string   // why the entire history is new, if it is
	since             []string // the baseline commits that exist in the repository
	hashes            []string // the commits whose authors count
}

// changesSinceAny returns the changes in commit that at least one of since
// lacks. The commit count is the largest count for any single baseline.
func (g *git) changesSinceAny(ctx context.Context, commit string, since []string) (all changeSet, err error) {
	list := uniqueNonEmpty(since)
	if len(list) == 0 {
		return g.changesSince(ctx, commit, "")
	}
	for _, s := range list {
		found, err := g.changesSince(ctx, commit, s)
		if err != nil {
			return changeSet{}, err
		}
		all = changeSet{append(all.authors, found.authors...), max(all.commits, found.commits), cmp.Or(all.fullHistoryReason, found.fullHistoryReason), append(all.since, found.since...), append(all.hashes, found.hashes...)}
	}
	slices.Sort(all.authors)
	all.authors = slices.Compact(all.authors)
	return all, nil
}

// changesSince returns the changes in commit that are not in since. If since is
// no longer in the repository, as after a history rewrite, everything is new.
func (g *git) changesSince(ctx context.Context, commit, since string) (found changeSet, err error) {
	if since == "" {
		found.authors, found.hashes, err = g.authors(ctx, "-1", commit)
		found.commits = 1
		return found, err
	}
	if isZeroCommit(since) {
		return g.allChanges(ctx, commit, "no earlier commit is known to be deployed to the destination")
	}
	full, _, err := g.resolveName(since)
	if err == nil {
		object := full
		full, err = g.fetch(ctx, object, true)
		g.fetched[object] = fetchResult{full, err}
	}
	if e := new(Error); errors.As(err, &e) && e.Code == CodeNoSuchCommit {
		return g.allChanges(ctx, commit, fmt.Sprintf("the repository no longer has commit %s", short(since)))
	}
	if err != nil {
		return found, err
	}
	if err := g.checkHistoryComplete(ctx, full+".."+commit); err != nil {
		return found, err
	}
	found.since = []string{full}
	found.authors, found.hashes, err = g.authors(ctx, full+".."+commit)
	if found.commits = len(found.hashes); err == nil && found.commits == 0 {
		found.authors, found.hashes, err = g.authors(ctx, "-1", commit)
	}
	return found, err
}

// allChanges treats the entire history of commit as new.
func (g *git) allChanges(ctx context.Context, commit, why string) (changeSet, error) {
	if err := g.checkHistoryComplete(ctx, commit); err != nil {
		return changeSet{}, fmt.Errorf("%s, and %w", why, err)
	}
	authors, commits, err := g.authors(ctx, commit)
	return changeSet{authors: authors, commits: len(commits), hashes: commits, fullHistoryReason: why}, err
}

// checkHistoryComplete returns an error unless all commits in a range are
// present. A shallow repository, as CI systems create, silently omits some.
func (g *git) checkHistoryComplete(ctx context.Context, commits string) error {
	boundaries, err := os.ReadFile(filepath.Join(g.dir, ".git", "shallow"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	list, err := g.run(ctx, "rev-list", commits, "--")
	if err != nil {
		return g.cloneError(err)
	}
	for new := range strings.FieldsSeq(list) {
		if strings.Contains(string(boundaries), new) {
			return fmt.Errorf("the repository is shallow and its history ends at %s (run git fetch --unshallow to get the rest)", short(new))
		}
	}
	return nil
}

// authors returns the authors and the hashes of the commits that args select, newest
// first.
func (g *git) authors(ctx context.Context, args ...string) (authors, commits []string, err error) {
	out, err := g.run(ctx, append([]string{"log", "--no-mailmap", "--format=%H%x00%ae%x00%B%x00"}, append(args, "--")...)...)
	if err != nil {
		return nil, nil, g.cloneError(err)
	}
	fields := strings.Split(out, "\x00")
	if len(fields)%3 != 1 {
		return nil, nil, errors.New("cannot parse git log output")
	}
	found := map[string]bool{}
	for entry := range slices.Chunk(fields[:len(fields)-1], 3) {
		commit, author := strings.TrimSpace(entry[0]), normalizeEmail(entry[1])
		if author == "" {
			return nil, nil, fmt.Errorf("commit %s has no author email address", short(commit))
		}
		commits, found[author] = append(commits, commit), true
		for _, address := range coAuthors(entry[2]) {
			found[address] = true
		}
	}
	return slices.Sorted(maps.Keys(found)), commits, nil
}

func normalizeEmail(s string) string {
	return strings.ToValidUTF8(strings.ToLower(strings.TrimSpace(s)), "?")
}

func short(commit string) string { return commit[:min(12, len(commit))] }
