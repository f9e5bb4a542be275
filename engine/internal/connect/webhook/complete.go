package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/mail"
	"net/url"
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Incomplete reports whether any event has fields to fetch from the provider.
func (d *Delivery) Incomplete() bool {
	return slices.ContainsFunc(d.Events, func(e Event) bool { return e.missing != missing{} })
}

// Complete fetches the fields that the provider did not send. Fields that cannot
// be fetched stay empty, and the error explains why.
func (s *Site) Complete(ctx context.Context, d *Delivery) error {
	var errs []error
	for i := range d.Events {
		e := &d.Events[i]
		for _, lookup := range []struct {
			field string
			find  func(context.Context, *Event) error
		}{
			{"", s.findCommit},
			{"", s.checkTagUnmoved},
			{"", s.findHead},
			{"", s.confirmRunBranch},
			{"", s.findMessage},
			{"paths", s.findPaths},
			{"defaultBranch", s.findDefaultBranch},
		} {
			if err := lookup.find(ctx, e); err != nil {
				e.failed, e.Incomplete = append(e.failed, lookupError{lookup.field, err}), forgeapi.Line(err.Error(), maxTitle)
				errs = append(errs, fmt.Errorf("%s: %w", e.Repository, err))
			}
		}
	}
	return errors.Join(errs...)
}

// findCommit resolves a tag or an abbreviated hash to a full commit hash.
func (s *Site) findCommit(ctx context.Context, e *Event) error {
	if e.missing.ref == "" {
		return nil
	}
	repository, ref := s.repository(e.Repository), url.PathEscape(e.missing.ref)
	var c forgeapi.Payload
	path := repository + "/commits/" + ref
	switch s.kind {
	case connect.GitHub: // a bare name could also match a branch
		path = repository + "/commits/tags/" + escapePath(e.missing.ref)
	case connect.Gitea:
		path = repository + "/tags/" + ref
	case connect.Bitbucket:
		path = repository + "/commit/" + ref
	}
	if err := s.api.Do(ctx, http.MethodGet, path, nil, &c); err != nil {
		return err
	}
	e.Commit = cmp.Or(c.Text("sha"), c.Text("hash"), c.Text("commit.sha"), e.Commit) // "hash" is for Bitbucket, "commit.sha" for a Gitea tag
	e.Author = cmp.Or(e.Author, c.Text("commit.author.email"))
	if from, err := mail.ParseAddress(c.Text("author.raw")); err == nil { // Bitbucket sends the author as "Name <address>"
		e.Author = cmp.Or(e.Author, from.Address)
	}
	return nil
}

// findHead fetches the commit and branches of the pull request that a comment is
// on, which GitHub and Gitea omit.
func (s *Site) findHead(ctx context.Context, e *Event) error {
	if e.missing.head == 0 {
		return nil
	}
	var c forgeapi.Payload
	if err := s.api.Do(ctx, http.MethodGet, fmt.Sprintf("%s/pulls/%d", s.repository(e.Repository), e.missing.head), nil, &c); err != nil {
		return err
	}
	of := hubChange(forgeapi.Payload{"repository": map[string]any{"full_name": e.Repository}, "pull_request": map[string]any(c)})
	e.Commit, e.Branch, e.From, e.Fork = of.Commit, of.Branch, of.From, of.Fork
	if !headPredates(c, e.At) {
		e.Commit, e.CommitUnknown = "", "the head of the pull request may be newer than the comment; review it and comment again"
	}
	return nil
}

// errTruncated means that the provider did not list all files.
var errTruncated = errors.New("the Git provider truncated the list of changed files")

// findPaths finds the files that have changed.
func (s *Site) findPaths(ctx context.Context, e *Event) (err error) {
	var paths []string
	switch m := &e.missing; {
	case m.change != 0:
		paths, err = s.filesOf(ctx, e.Repository, m)
	case m.from != "":
		paths, err = s.filesBetween(ctx, e.Repository, m.from, m.to)
	default:
		return nil
	}
	if err == nil {
		e.Paths = append([]string{}, paths...)
	}
	return err
}

// filePaths lists the fields in which providers put a changed file's path and its
// path before a rename.
var filePaths = []string{"filename", "previous_filename", "new_path", "old_path", // GitHub, Gitea, GitLab
	"new.path", "old.path", "path.toString", "srcPath.toString"} // Bitbucket Cloud and Data Center

// pathsOf returns the paths of changed files.
func pathsOf(files []forgeapi.Payload) (all []string) {
	for _, f := range files {
		for _, at := range filePaths {
			if path := f.Text(at); path != "" {
				all = append(all, path)
			}
		}
	}
	return all
}

// filesOf returns the files changed by a pull or merge request.
func (s *Site) filesOf(ctx context.Context, repository string, m *missing) ([]string, error) {
	path, most := "/pulls/%d/files", maxFiles
	switch {
	case s.kind == connect.GitLab:
		path, most = "/merge_requests/%d/diffs", 1000
	case s.dataCenter:
		path = "/pull-requests/%d/changes"
	case s.kind == connect.Bitbucket:
		path = "/pullrequests/%d/diffstat"
	}
	files, err := listAll(ctx, s.api, s.repository(repository)+fmt.Sprintf(path, m.change))
	if err == nil && (len(files) >= most || len(files) < m.files) {
		err = errTruncated
	}
	return pathsOf(files), err
}

// filesBetween returns the files that differ between two commits. GitHub and Gitea
// compare with the merge base, so they are queried in both directions.
func (s *Site) filesBetween(ctx context.Context, repository, from, to string) ([]string, error) {
	at := s.repository(repository)
	from, to = url.PathEscape(from), url.PathEscape(to)
	switch {
	case s.kind == connect.GitLab:
		var c forgeapi.Payload
		err := s.api.Do(ctx, http.MethodGet, at+"/repository/compare?straight=true&from="+from+"&to="+to, nil, &c)
		if err == nil && c.Is("compare_timeout") {
			err = errTruncated
		}
		return pathsOf(c.List("diffs")), err
	case s.dataCenter:
		files, err := listAll(ctx, s.api, at+"/changes?since="+from+"&until="+to)
		return pathsOf(files), err
	case s.kind == connect.Bitbucket:
		files, err := listAll(ctx, s.api, at+"/diffstat/"+to+".."+from+"?topic=false")
		return pathsOf(files), err
	}
	there, err := s.filesSince(ctx, at, from, to)
	if err != nil {
		return nil, err
	}
	back, err := s.filesSince(ctx, at, to, from)
	return append(there, back...), err
}

// maxComparedFiles is how many files GitHub lists in a comparison.
const maxComparedFiles = 300

// filesSince returns the files changed since the merge base of two commits.
func (s *Site) filesSince(ctx context.Context, at, from, to string) ([]string, error) {
	var c forgeapi.Payload
	if err := s.api.Do(ctx, http.MethodGet, at+"/compare/"+from+"..."+to, nil, &c); err != nil {
		return nil, err
	}
	if s.kind == connect.GitHub {
		files := c.List("files")
		if len(files) >= maxComparedFiles {
			return nil, errTruncated
		}
		return pathsOf(files), nil
	}
	var all []forgeapi.Payload
	commits := c.List("commits")
	for _, commit := range commits {
		if commit["files"] == nil {
			return nil, errTruncated
		}
		all = append(all, commit.List("files")...)
	}
	if len(commits) < int(c.Int("total_commits")) {
		return nil, errTruncated
	}
	return pathsOf(all), nil
}
