package forgeapi

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// Kinds of Git providers.
const (
	GitHub    = "github"
	GitLab    = "gitlab"
	Gitea     = "gitea" // also used for Forgejo
	Bitbucket = "bitbucket"
)

// providerEndpoints describes where a kind of Git provider serves its API.
type providerEndpoints struct {
	webHost        string // web host of the public service
	apiHost        string // API host of the public service
	path           string // API path on the public service
	selfHostedPath string // API path on a self-hosted server
}

var providers = map[string]providerEndpoints{
	GitHub:    {"github.com", "api.github.com", "/", "/api/v3/"},
	GitLab:    {"gitlab.com", "gitlab.com", "/api/v4/", "/api/v4/"},
	Gitea:     {selfHostedPath: "/api/v1/"},
	Bitbucket: {"bitbucket.org", "api.bitbucket.org", "/2.0/", "/rest/api/latest/"},
}

func (s providerEndpoints) root() *url.URL {
	return &url.URL{Scheme: "https", Host: s.apiHost, Path: s.path}
}

// IsForge reports whether kind is a Git provider.
func IsForge(kind string) bool { return providers[kind] != providerEndpoints{} }

// apiRoot derives the API root from a provider's web URL. An empty address means the
// public service.
func apiRoot(kind, address string) (*url.URL, error) {
	s, ok := providers[kind]
	if !ok {
		return nil, fmt.Errorf("%s is not a Git provider", kind)
	}
	if address == "" {
		if s.webHost == "" {
			return nil, fmt.Errorf("%s has no default URL; specify the server's URL, such as https://git.example.com", kind)
		}
		return s.root(), nil
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, errors.New("the Git provider URL must look like https://git.example.com")
	}
	if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, errors.New("the Git provider URL must not contain a user, password, query or fragment; pass the token separately")
	}
	host := strings.TrimPrefix(strings.ToLower(u.Hostname()), "www.")
	if host == s.webHost || host == s.apiHost {
		return s.root(), nil
	}
	if kind == GitHub && strings.HasSuffix(host, ".ghe.com") { // Enterprise Cloud with data residency
		return &url.URL{Scheme: "https", Host: "api." + strings.TrimPrefix(host, "api."), Path: "/"}, nil
	}
	path := strings.TrimSuffix(u.Path, "/") + "/"
	if !strings.HasSuffix(path, s.selfHostedPath) {
		path = strings.TrimSuffix(path, "/") + s.selfHostedPath
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host, Path: path}, nil
}
