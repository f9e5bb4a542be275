package webhook

import (
	"cmp"
	"context"
	"net/http"
	"net/url"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// findDefaultBranch fetches the default branch, which Bitbucket's webhooks omit.
func (s *Site) findDefaultBranch(ctx context.Context, e *Event) error {
	if !e.missing.defaultBranch {
		return nil
	}
	path := s.repository(e.Repository)
	if s.dataCenter {
		path += "/default-branch"
	}
	var p forgeapi.Payload
	err := s.api.Do(ctx, http.MethodGet, path, nil, &p)
	e.DefaultBranch = cmp.Or(p.Text("mainbranch.name"), p.Text("displayId"))
	return err
}

// confirmRunBranch sets the branch of a Bitbucket Cloud build status if the repository's
// branch of that name contains the commit.
func (s *Site) confirmRunBranch(ctx context.Context, e *Event) error {
	name := e.missing.runBranch
	if name == "" {
		return nil
	}
	var branch, base forgeapi.Payload
	at := s.repository(e.Repository)
	err := s.api.Do(ctx, http.MethodGet, at+"/refs/branches/"+escapePath(name), nil, &branch)
	tip := branch.Text("target.hash")
	if err == nil && tip != e.Commit {
		err = s.api.Do(ctx, http.MethodGet, at+"/merge-base/"+url.PathEscape(e.Commit+".."+tip), nil, &base)
	}
	switch {
	case forgeapi.StatusOf(err) == http.StatusNotFound: // the branch or the commit exists only in a fork
		return nil
	case err == nil && (tip == e.Commit || base.Text("hash") == e.Commit):
		e.Branch, e.From, e.Fork = name, "", new(false)
	}
	return err
}
