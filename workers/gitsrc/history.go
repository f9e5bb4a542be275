package gitsrc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// describe fills in what the history tells about c.
func (g *git) describe(ctx context.Context, c *Checkout, since []string) error {
	said, err := g.run(ctx, "log", "-1", "--format=%cI %s", "--end-of-options", c.Commit, "--")
	if err != nil {
		return g.failed(err)
	}
	committed, subject, _ := strings.Cut(said, " ")
	c.Committed, _ = time.Parse(time.RFC3339, committed) // a commit may have any time, also none
	c.Subject = strings.ToValidUTF8(strings.TrimSpace(subject), "?")
	found, err := g.newSinceAny(ctx, c.Commit, since)
	if ctx.Err() != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	if err != nil { // the checkout is good, and who needs the authors must not believe there were none
		c.Unknown = fmt.Sprintf("the authors of %s%s are unknown: %v", short(c.Commit), sinceText(since), err)
		fmt.Fprintln(g.note, c.Unknown)
		return nil
	}
	c.Authors, c.Commits, c.Whole = found.authors, found.commits, found.whole
	if len(named(since)) > 0 {
		if c.History, err = g.list(ctx, c.Commit, found.since); err != nil { // only people miss it
			fmt.Fprintf(g.note, "the new commits cannot be listed: %v\n", err)
		}
	}
	if c.Whole != "" {
		fmt.Fprintf(g.note, "all authors in the history count as authors: %s\n", c.Whole)
	}
	return nil
}

// named are the commits of a list that are named at all.
func named(commits []string) []string {
	list := slices.DeleteFunc(slices.Clone(commits), func(c string) bool { return c == "" })
	slices.Sort(list)
	return slices.Compact(list)
}

func sinceText(since []string) string {
	list := named(since)
	if len(list) == 0 {
		return ""
	}
	for i, c := range list {
		if none(c) {
			list[i] = "the beginning"
		}
	}
	return " since " + strings.Join(list, ", ")
}

// none reports whether a name is what Git writes where there is no commit.
func none(commit string) bool {
	return len(commit) >= len(events.NoCommit) && strings.Trim(commit, "0") == ""
}

// news is what a commit has that others have not.
type news struct {
	authors []string
	commits int
	whole   string   // why all of the history is new, where it is
	since   []string // commits that are there, to which it is new
}

// newSinceAny tells what is new in commit to one of since at least, counting
// the commits that are new to the one that lacks most.
func (g *git) newSinceAny(ctx context.Context, commit string, since []string) (all news, err error) {
	list := named(since)
	if len(list) == 0 {
		return g.newSince(ctx, commit, "")
	}
	for _, s := range list {
		found, err := g.newSince(ctx, commit, s)
		if err != nil {
			return news{}, err
		}
		all = news{append(all.authors, found.authors...), max(all.commits, found.commits), cmp.Or(all.whole, found.whole), append(all.since, found.since...)}
	}
	slices.Sort(all.authors)
	all.authors = slices.Compact(all.authors)
	return all, nil
}

// newSince tells what commit has and since has not. Where since is not in the
// repository any more, as after its history was written anew, that is everything.
func (g *git) newSince(ctx context.Context, commit, since string) (found news, err error) {
	if since == "" {
		found.authors, _, err = g.authors(ctx, "-1", commit)
		found.commits = 1
		return found, err
	}
	if none(since) {
		return g.history(ctx, commit, "nothing of it is known to run where it goes")
	}
	full, _, err := g.find(since)
	if err == nil {
		object := full
		full, err = g.fetch(ctx, object, true)
		g.fetched[object] = fetchResult{full, err}
	}
	if e := new(Error); errors.As(err, &e) && e.Code == CodeNoSuchCommit {
		return g.history(ctx, commit, fmt.Sprintf("the repository no longer has commit %s", short(since)))
	}
	if err != nil {
		return found, err
	}
	if err := g.unbroken(ctx, full+".."+commit); err != nil {
		return found, err
	}
	found.since = []string{full}
	if found.authors, found.commits, err = g.authors(ctx, full+".."+commit); err == nil && found.commits == 0 {
		found.authors, _, err = g.authors(ctx, "-1", commit)
	}
	return found, err
}

// history tells all that commit has.
func (g *git) history(ctx context.Context, commit, why string) (news, error) {
	if err := g.unbroken(ctx, commit); err != nil {
		return news{}, fmt.Errorf("%s, and %w", why, err)
	}
	authors, commits, err := g.authors(ctx, commit)
	return news{authors: authors, commits: commits, whole: why}, err
}

// unbroken makes sure that all commits of a range are there. A shallow repository, as CI systems make them, lacks some and does not say so.
func (g *git) unbroken(ctx context.Context, commits string) error {
	ends, err := os.ReadFile(filepath.Join(g.dir, ".git", "shallow"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	list, err := g.run(ctx, "rev-list", commits, "--")
	if err != nil {
		return g.failed(err)
	}
	for new := range strings.FieldsSeq(list) {
		if strings.Contains(string(ends), new) {
			return fmt.Errorf("the repository is shallow: its history ends at %s (git fetch --unshallow gets the rest)", short(new))
		}
	}
	return nil
}

func (g *git) authors(ctx context.Context, args ...string) ([]string, int, error) {
	const format = "%H%x00%ae%x00%(trailers:key=Co-authored-by,valueonly=true,unfold=true,separator=%x01)%x02"
	out, err := g.run(ctx, append([]string{"log", "--no-mailmap", "--format=" + format}, append(args, "--")...)...)
	if err != nil {
		return nil, 0, g.failed(err)
	}
	found := map[string]bool{}
	entries := strings.Split(strings.TrimSpace(out), "\x02")
	entries = entries[:len(entries)-1]
	for _, entry := range entries {
		parts := strings.SplitN(strings.TrimSpace(entry), "\x00", 3)
		if len(parts) != 3 {
			return nil, 0, errors.New("git log returned an unreadable entry")
		}
		author := address(parts[1])
		if author == "" {
			return nil, 0, fmt.Errorf("commit %s has no author address", short(parts[0]))
		}
		found[author] = true
		for co := range strings.SplitSeq(parts[2], "\x01") {
			if a := coAuthor(co); a != "" {
				found[a] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found)), len(entries), nil
}

// coAuthor is the address in "Name <address>".
func coAuthor(trailer string) string {
	if a, err := mail.ParseAddress(strings.TrimSpace(trailer)); err == nil {
		return address(a.Address)
	}
	_, rest, ok := strings.Cut(trailer, "<")
	if !ok {
		return ""
	}
	in, _, _ := strings.Cut(rest, ">")
	return address(in)
}

func address(s string) string {
	return strings.ToValidUTF8(strings.ToLower(strings.TrimSpace(s)), "?")
}

func short(commit string) string { return commit[:min(12, len(commit))] }
