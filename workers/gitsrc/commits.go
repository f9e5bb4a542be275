package gitsrc

import (
	"context"
	"errors"
	"os/exec"
	"strconv"
	"strings"
	"unicode"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// Limits on the reported list of new commits.
const (
	maxListed  = 50
	maxSince   = 20  // deployed commits to compare against
	maxSubject = 100 // characters in a commit subject
)

// listNewCommits returns details of the commits that are new relative to since,
// or of all commits if since is empty.
func (g *git) listNewCommits(ctx context.Context, commit string, since []string) (*events.CommitHistory, error) {
	h := &events.CommitHistory{Commits: []events.HistoryCommit{}, Since: map[string]events.HistorySince{}}
	var bases []string // one merge base for each commit in since
	for _, s := range since[:min(len(since), maxSince)] {
		common, err := g.mergeBases(ctx, s, commit)
		if err != nil {
			return nil, err
		}
		n, err := g.countCommits(ctx, s+".."+commit)
		if err != nil {
			return nil, err
		}
		h.Since[s] = events.HistorySince{Bases: common, Commits: n}
		if len(common) > 0 {
			bases = append(bases, common[0])
		}
	}
	var known []string // ancestors that all commits in since share
	if len(bases) > 0 && len(bases) == len(since) {
		var err error
		if known, err = g.mergeBases(ctx, append([]string{"--octopus"}, bases...)...); err != nil {
			return nil, err
		}
	}
	return h, g.addHistoryCommits(ctx, h, commit, known)
}

// mergeBases returns the best common ancestors of commits.
func (g *git) mergeBases(ctx context.Context, commits ...string) ([]string, error) {
	out, err := g.run(ctx, append([]string{"merge-base", "--all"}, commits...)...)
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == 1 { // no common ancestor
		return nil, nil
	}
	if err != nil {
		return nil, g.cloneError(err)
	}
	return strings.Fields(out), nil
}

// addHistoryCommits adds the newest commits that are reachable from commit but
// not from known.
func (g *git) addHistoryCommits(ctx context.Context, h *events.CommitHistory, commit string, known []string) error {
	args := []string{"log", "--no-mailmap", "--date-order", "--max-count=" + strconv.Itoa(maxListed+1), "--format=%H%x00%P%x00%ae%x00%s", commit}
	for _, k := range known {
		args = append(args, "^"+k)
	}
	out, err := g.run(ctx, append(args, "--")...)
	if err != nil {
		return g.cloneError(err)
	}
	lines := strings.FieldsFunc(out, func(r rune) bool { return r == '\n' })
	if h.More = len(lines) > maxListed; h.More {
		lines = lines[:maxListed]
	}
	parents := make([][]string, len(lines))
	indexOf := map[string]int{}
	for i, line := range lines {
		parts := strings.SplitN(line, "\x00", 4)
		if len(parts) != 4 {
			return errors.New("cannot parse git log output")
		}
		indexOf[parts[0]], parents[i] = i, strings.Fields(parts[1])
		h.Commits = append(h.Commits, events.HistoryCommit{Commit: parts[0], Subject: oneLine(parts[3]), Author: normalizeEmail(parts[2])})
	}
	for i := range lines {
		for _, p := range parents[i] {
			at, ok := indexOf[p]
			if !ok {
				at = -1
			}
			h.Commits[i].Parents = append(h.Commits[i].Parents, at)
		}
	}
	return nil
}

// oneLine replaces control characters in a subject and truncates it.
func oneLine(s string) string {
	s = strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "?")))
	return render.Truncate(s, maxSubject)
}
