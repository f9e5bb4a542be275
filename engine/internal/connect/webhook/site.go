package webhook

import (
	"context"
	"encoding/json"
	"net/url"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// API is the REST API of a Git provider. *forge.Client implements it.
type API interface {
	Do(ctx context.Context, method, path string, in, out any) error
	Pages(ctx context.Context, path string, each func(item json.RawMessage) (more bool, err error)) error
}

// Site is a client for the webhook and repository APIs of a Git provider.
type Site struct {
	kind       string
	dataCenter bool // Bitbucket Data Center, whose API differs from Bitbucket Cloud's
	api        API
}

// NewSite returns the Site for a connection.
func NewSite(c connect.Connection, api API) *Site {
	s := &Site{kind: c.Kind, api: api}
	if c.Kind == connect.Bitbucket && c.URL != "" {
		u, err := url.Parse(c.URL)
		s.dataCenter = err == nil && !strings.HasSuffix(strings.ToLower(u.Hostname()), "bitbucket.org")
	}
	return s
}

// repository returns the path of a repository relative to the API root.
func (s *Site) repository(name string) string {
	switch {
	case s.kind == connect.GitLab:
		return "projects/" + url.PathEscape(name)
	case s.dataCenter:
		project, slug, _ := strings.Cut(name, "/")
		return "projects/" + url.PathEscape(project) + "/repos/" + url.PathEscape(slug)
	case s.kind == connect.Bitbucket:
		return "repositories/" + escapePath(name)
	}
	return "repos/" + escapePath(name)
}

// escapePath escapes a URL path but keeps its slashes.
func escapePath(path string) string { return (&url.URL{Path: path}).EscapedPath() }

// listAll reads all pages of a list.
func listAll(ctx context.Context, api API, path string) (all []forgeapi.Payload, err error) {
	err = api.Pages(ctx, path, func(item json.RawMessage) (bool, error) {
		var one forgeapi.Payload
		err := json.Unmarshal(item, &one)
		all = append(all, one)
		return true, err
	})
	return all, err
}
