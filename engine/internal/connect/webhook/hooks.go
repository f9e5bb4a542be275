package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/forge"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Hook is a webhook at a Git provider.
type Hook struct {
	ID       string
	Address  string // the URL that it delivers to
	Disabled string // why the provider disabled it; empty if it is enabled
}

// hookOf parses a webhook from a provider's API response.
func hookOf(p forgeapi.Payload) Hook {
	h := Hook{ID: p.Text("uuid"), Address: cmp.Or(p.Text("config.url"), p.Text("url"))} // "uuid" is for Bitbucket Cloud, "config.url" for GitHub and Gitea
	if h.ID == "" {
		h.ID = strconv.FormatInt(p.Int("id"), 10)
	}
	switch p.Text("alert_status") { // GitLab only
	case "", "executable":
	case "temporarily_disabled":
		h.Disabled = "GitLab has paused the webhook until " + p.Text("disabled_until") + " because deliveries failed; events until then will not be sent"
	default:
		h.Disabled = "GitLab has disabled the webhook because too many deliveries failed; reconnect the repository"
	}
	return h
}

// hooks returns the API path of a repository's webhooks.
func (s *Site) hooks(repository string) string {
	if s.dataCenter {
		return s.repository(repository) + "/webhooks"
	}
	return s.repository(repository) + "/hooks"
}

// Hooks returns the webhooks of a repository that deliver to any of the addresses.
func (s *Site) Hooks(ctx context.Context, repository string, addresses ...string) (all []Hook, err error) {
	found, err := listAll(ctx, s.api, s.hooks(repository))
	for _, one := range found {
		if h := hookOf(one); slices.ContainsFunc(addresses, func(a string) bool { return sameAddress(h.Address, a) }) {
			all = append(all, h)
		}
	}
	return all, err
}

// Hook returns the webhook that Install created for any of the addresses. An error
// explains why it cannot deliver.
func (s *Site) Hook(ctx context.Context, repository string, addresses ...string) (h Hook, err error) {
	all, err := s.Hooks(ctx, repository, addresses...)
	all = slices.DeleteFunc(all, func(h Hook) bool { return strings.Contains(h.Address, "?") })
	switch {
	case err != nil:
		return h, fmt.Errorf("%s: %w", repository, err)
	case len(all) == 0:
		return h, fmt.Errorf("%s no longer has a webhook to %s; reconnect the repository", repository, strings.Join(addresses, " or "))
	case all[0].Disabled != "":
		return h, fmt.Errorf("%s: %s", repository, all[0].Disabled)
	}
	return all[0], nil
}

// sameAddress compares URLs, ignoring the query of a, which marks a test webhook.
func sameAddress(a, b string) bool {
	a, _, _ = strings.Cut(a, "?")
	return strings.EqualFold(strings.TrimSuffix(a, "/"), strings.TrimSuffix(b, "/"))
}

// Install creates or updates the webhook of a repository and removes others that
// deliver to the same address.
func (s *Site) Install(ctx context.Context, repository, address, secret string) (Hook, error) {
	old, err := s.Hooks(ctx, repository, address)
	if err != nil {
		return Hook{}, err
	}
	if s.kind == connect.Gitea {
		return s.replaceHooks(ctx, repository, old, s.hookRequest(address, secret))
	}
	keep := -1
	for i, h := range old {
		if keep < 0 && h.Disabled == "" && !strings.Contains(h.Address, "?") {
			keep = i
			continue
		}
		if err := s.remove(ctx, repository, h.ID); err != nil {
			return Hook{}, err
		}
	}
	method, path, request := http.MethodPost, s.hooks(repository), s.hookRequest(address, secret)
	if keep >= 0 {
		method, path = http.MethodPut, path+"/"+url.PathEscape(old[keep].ID)
		if s.kind == connect.GitHub {
			method = http.MethodPatch
			delete(request, "name") // only the request that creates a webhook has this field
		}
	}
	var made forgeapi.Payload
	if err := s.api.Do(ctx, method, path, request, &made); err != nil {
		return Hook{}, err
	}
	return hookOf(made), nil
}

// replaceHooks creates a webhook and then removes the old ones, so that no event is missed
// in between. Gitea needs this because it ignores the secret when a webhook is updated.
func (s *Site) replaceHooks(ctx context.Context, repository string, old []Hook, request object) (Hook, error) {
	var made forgeapi.Payload
	if err := s.api.Do(ctx, http.MethodPost, s.hooks(repository), request, &made); err != nil {
		return Hook{}, err
	}
	for _, h := range old {
		if err := s.remove(ctx, repository, h.ID); err != nil {
			return Hook{}, err
		}
	}
	return hookOf(made), nil
}

// Uninstall removes the webhooks of a repository that send to an address.
func (s *Site) Uninstall(ctx context.Context, repository, address string) error {
	old, err := s.Hooks(ctx, repository, address)
	for _, h := range old {
		err = errors.Join(err, s.remove(ctx, repository, h.ID))
	}
	return err
}

func (s *Site) remove(ctx context.Context, repository, id string) error {
	return s.api.Do(ctx, http.MethodDelete, s.hooks(repository)+"/"+url.PathEscape(id), nil, nil)
}

// eventNames returns others and the keys of events as a list.
func eventNames[V any](events map[string]V, others ...string) []string {
	return slices.AppendSeq(others, maps.Keys(events))
}

type object map[string]any

// hookRequest returns the API request body for the webhook that Penstock needs.
func (s *Site) hookRequest(address, secret string) object {
	config := object{"url": address, "content_type": "json", "secret": secret}
	switch {
	case s.kind == connect.GitHub:
		return object{"name": "web", "active": true, "events": eventNames(gitHubEvents), "config": config}
	case s.kind == connect.Gitea:
		return object{"type": "gitea", "active": true, "events": []string{"push", "delete", "pull_request", "release", "issue_comment", "workflow_run"}, "config": config}
	case s.kind == connect.GitLab:
		o := object{"url": address, "name": "Penstock", "push_events": true, "tag_push_events": true, "merge_requests_events": true,
			"note_events": true, "releases_events": true, "pipeline_events": true}
		if strings.HasPrefix(secret, "whsec_") {
			o["signing_token"] = secret
		} else {
			o["token"] = secret
		}
		return o
	case s.dataCenter:
		return object{"name": "Penstock", "url": address, "active": true, "events": eventNames(centerChanges, "repo:refs_changed"), "configuration": object{"secret": secret}}
	}
	return object{"description": "Penstock", "url": address, "active": true, "events": eventNames(cloudChanges, "repo:push", "repo:commit_status_created", "repo:commit_status_updated"), "secret": secret}
}

// Entry is a field name and the value to enter in a provider's form when creating a
// webhook manually.
type Entry struct{ Field, Value string }

// Form returns the fields, other than the URL and secret, for creating a webhook
// manually.
func Form(kind string) []Entry {
	switch kind {
	case connect.GitHub:
		return []Entry{{"Content type", "application/json"}, {"Events", "Pushes, Pull requests, Pull request reviews, Releases, Issue comments, Workflow runs"}}
	case connect.GitLab:
		return []Entry{{"Trigger", "Push events, Tag push events, Comments, Merge request events, Pipeline events, Releases events"}}
	case connect.Gitea:
		return []Entry{{"Type", "Gitea or Forgejo"}, {"POST content type", "application/json"},
			{"Trigger on", "Push, Delete, Pull request with its comments, reviews and synchronizations, Issue comment, Release, Workflow run"}}
	case connect.Bitbucket:
		return []Entry{{"Triggers", "Push, Build status created and updated, and all pull request events"}}
	}
	return nil
}

// Page returns the URL of the page for creating a repository's webhook manually,
// or "" if it is unknown.
func Page(c connect.Connection, repository string) string {
	public := map[string]string{connect.GitHub: "https://github.com", connect.GitLab: "https://gitlab.com", connect.Bitbucket: "https://bitbucket.org"}
	root := cmp.Or(c.URL, public[c.Kind])
	if root == "" || !strings.Contains(repository, "/") {
		return ""
	}
	if NewSite(c, nil).dataCenter {
		project, slug, _ := strings.Cut(repository, "/")
		return root + "/plugins/servlet/webhooks/projects/" + url.PathEscape(project) + "/repos/" + url.PathEscape(slug)
	}
	pages := map[string]string{connect.GitHub: "/settings/hooks/new", connect.GitLab: "/-/hooks", connect.Gitea: "/settings/hooks", connect.Bitbucket: "/admin/webhooks"}
	return root + "/" + escapePath(repository) + pages[c.Kind]
}

// tokenPermissions lists what a token needs to create webhooks, by provider.
var tokenPermissions = map[string]string{
	connect.GitHub:    "the Webhooks permission (read and write) for the repository, or the admin:repo_hook scope",
	connect.GitLab:    "the api scope and the Maintainer role in the project",
	connect.Gitea:     "the write:repository scope and admin access to the repository",
	connect.Bitbucket: "admin access to the repository and its webhooks",
}

// Rights describes the permissions that a token needs, if err may mean that it
// lacks them. That includes 404, because providers hide what a token cannot
// access.
func Rights(kind string, err error) string {
	refusal, ok := errors.AsType[*forge.Error](err)
	if !ok || refusal.Status != http.StatusUnauthorized && refusal.Status != http.StatusForbidden && refusal.Status != http.StatusNotFound {
		return ""
	}
	needs := "the token needs " + tokenPermissions[kind]
	switch refusal.Status {
	case http.StatusUnauthorized:
		return ". The token is invalid or has expired; " + needs
	case http.StatusNotFound:
		return ". The repository name is wrong, or the token cannot access it; " + needs
	}
	return "; " + needs
}
