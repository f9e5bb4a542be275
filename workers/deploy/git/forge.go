package git

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// knownProviders maps well-known hosts to their Git provider, so that targets on
// those hosts do not have to configure one.
var knownProviders = map[string]string{"github.com": forgeapi.GitHub, "gitlab.com": forgeapi.GitLab, "bitbucket.org": forgeapi.Bitbucket, "codeberg.org": forgeapi.Gitea}

// mergeRequestAPI returns a client for the repository's merge requests.
func (x *change) mergeRequestAPI(ctx context.Context) (forgeapi.MergeRequests, error) {
	wrong := func(format string, args ...any) error {
		return driver.Invalid(x.request, "git", fmt.Errorf("mergeRequest: "+format, args...))
	}
	m := *x.MergeRequest
	host, _ := forgeapi.Split(x.Repository)
	name, _, _ := strings.Cut(host, ":")
	if m.Forge == "" {
		m.Forge = knownProviders[name]
	}
	if !forgeapi.IsForge(m.Forge) {
		return nil, wrong("cannot detect the Git provider of %s; set forge to github, gitlab, gitea or bitbucket", host)
	}
	if m.URL == "" && knownProviders[name] != m.Forge || m.URL == "" && m.Forge == forgeapi.Gitea {
		m.URL = "https://" + name
		if u, err := url.Parse(x.Repository); err == nil && strings.HasPrefix(u.Scheme, "http") {
			m.URL = u.Scheme + "://" + u.Host
		}
	}
	path, fits := forgeapi.Path(m.Forge, m.URL, x.Repository)
	if !fits {
		return nil, wrong("the repository is not hosted at %s", m.URL)
	}
	api, err := forgeapi.New(forgeapi.Options{Name: m.Forge, Kind: m.Forge, URL: m.URL, HTTP: x.client,
		Token: func() (string, error) { return secret.Resolve(context.WithoutCancel(ctx), m.Token) }})
	if _, ofSecret := errors.AsType[*events.TaskError](err); ofSecret {
		return nil, err
	}
	if err != nil {
		return nil, wrong("%v", err)
	}
	if m.AutoMerge && !api.MergesAlone() {
		return nil, wrong("autoMerge is not supported by the Bitbucket Cloud API; remove it and merge manually")
	}
	return api.MergeRequests(path), nil
}
