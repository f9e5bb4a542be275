// Package forgeapi is a client for the APIs of GitHub, GitLab, Gitea, Forgejo and
// Bitbucket, for the engine and the workers.
package forgeapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	requestTimeout  = 20 * time.Second // per request, including the response
	maxResponseSize = 16 << 20         // bytes
	maxRedirects    = 5
)

// Client sends requests to a Git provider's API.
type Client struct {
	opts       Options
	root       *url.URL // base URL of the API, with a trailing slash
	token      atomic.Pointer[string]
	http       *http.Client
	projectIDs sync.Map // GitLab project IDs, by path
}

// Options selects the Git provider and credentials for a Client.
type Options struct {
	Name  string // name of the client in error messages
	Kind  string // GitHub, GitLab, Gitea or Bitbucket
	URL   string // URL of a self-hosted server, such as https://git.acme.example
	API   string // API root, if it cannot be derived from URL
	Token func() (string, error)
	HTTP  *http.Client // optional; only its Transport is used, as Client handles timeouts and redirects
}

// New returns a Client. The token is read now, and again whenever the provider rejects
// it, in case it was rotated.
func New(o Options) (*Client, error) {
	root, err := apiRoot(o.Kind, o.URL)
	if o.API != "" {
		root, err = url.Parse(o.API)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", o.Name, err)
	}
	client := &Client{opts: o, root: root, http: &http.Client{}}
	if o.HTTP != nil {
		client.http.Transport = o.HTTP.Transport
	}
	client.http.Timeout, client.http.CheckRedirect = requestTimeout, func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse // Client.send follows redirects itself
	}
	token, err := client.readToken()
	if err != nil {
		return nil, err
	}
	client.token.Store(&token)
	return client, nil
}

// Kind returns the kind of Git provider.
func (c *Client) Kind() string { return c.opts.Kind }

// Root returns the API's base URL, which ends in /.
func (c *Client) Root() string { return c.root.String() }

func (c *Client) readToken() (string, error) {
	token, err := c.opts.Token()
	if err == nil && strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		err = fmt.Errorf("%s: the token contains spaces or invalid characters", c.opts.Name)
	}
	return token, err
}

// reloadToken rereads the token and reports whether it differs from the rejected one.
func (c *Client) reloadToken(refused string) bool {
	token, err := c.readToken()
	if err != nil || token == refused {
		return false
	}
	c.token.Store(&token)
	return true
}

// Do sends a request to a path under the API root, such as
// "repos/acme/checkout/hooks". in is encoded as JSON and the response is decoded into
// out; either may be nil.
func (c *Client) Do(ctx context.Context, method, path string, in, out any) error {
	u, err := c.resolveURL(path)
	if err != nil {
		return err
	}
	_, err = c.send(ctx, method, u, in, out)
	return err
}

// Repository returns the API path of a repository such as acme/checkout. For GitLab it
// uses the numeric project ID, because a project that has moved accepts writes only by
// ID.
func (c *Client) Repository(ctx context.Context, path string) (string, error) {
	switch {
	case c.opts.Kind == GitLab:
		id, known := c.projectIDs.Load(path)
		if !known {
			var p Payload
			if err := c.Do(ctx, http.MethodGet, "projects/"+url.PathEscape(path), nil, &p); err != nil {
				return "", err
			}
			id = p.Int("id")
			c.projectIDs.Store(path, id)
		}
		return fmt.Sprintf("projects/%d", id), nil
	case c.Cloud():
		return "repositories/" + path, nil
	case c.opts.Kind == Bitbucket:
		project, name, _ := strings.Cut(path, "/")
		return "projects/" + project + "/repos/" + name, nil
	}
	return "repos/" + path, nil
}

func (c *Client) resolveURL(path string) (*url.URL, error) {
	u, err := url.Parse(c.root.String() + strings.TrimPrefix(path, "/"))
	if err != nil {
		return nil, &Refused{Err: err}
	}
	return u, nil
}

// send sends a request and handles redirects, which renamed repositories return.
// net/http would change the method on some redirects and forward a GitLab token to any
// host.
func (c *Client) send(ctx context.Context, method string, to *url.URL, in, out any) (http.Header, error) {
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return nil, &Refused{Err: err}
		}
	}
	for range maxRedirects {
		token := *c.token.Load()
		r, answer, err := c.sendOnce(ctx, method, to, body, token)
		if err != nil {
			return nil, err
		}
		switch {
		case r.StatusCode < 300:
			if out == nil || len(bytes.TrimSpace(answer)) == 0 {
				return r.Header, nil
			}
			if err := json.Unmarshal(answer, out); err != nil {
				return nil, &Refused{Err: fmt.Errorf("%s %s: unexpected API response; check that the URL points to the Git provider: %w", method, to.Redacted(), err)}
			}
			return r.Header, nil
		case r.StatusCode < 400:
			if to, err = redirectTarget(r); err != nil {
				return nil, &Refused{Err: fmt.Errorf("%s %s: %w", method, r.Request.URL.Redacted(), err)}
			}
		case r.StatusCode != http.StatusUnauthorized || !c.reloadToken(token):
			return nil, responseError(r, answer, token)
		}
	}
	return nil, &Refused{Err: fmt.Errorf("%s %s: more than %d redirects", method, to.Redacted(), maxRedirects)}
}

func (c *Client) sendOnce(ctx context.Context, method string, to *url.URL, body []byte, token string) (*http.Response, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, to.String(), bytes.NewReader(body))
	if err != nil {
		return nil, nil, &Refused{Err: err}
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("User-Agent", "penstock")
	c.authorize(req, token)
	r, err := c.http.Do(req)
	if err != nil {
		return nil, nil, unreachableError(ctx, err)
	}
	defer r.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(r.Body, maxResponseSize+1))
	if err != nil {
		return nil, nil, unreachableError(ctx, fmt.Errorf("%s %s: %w", method, to.Redacted(), err))
	}
	if len(answer) > maxResponseSize {
		return nil, nil, &Refused{Err: fmt.Errorf("%s %s: the response exceeds %d bytes", method, to.Redacted(), maxResponseSize)}
	}
	return r, answer, nil
}

func (c *Client) authorize(req *http.Request, token string) {
	switch user, password, both := strings.Cut(token, ":"); {
	case token == "":
	case c.opts.Kind == GitLab:
		req.Header.Set("PRIVATE-TOKEN", token)
	case c.opts.Kind == Gitea:
		req.Header.Set("Authorization", "token "+token)
	case c.opts.Kind == Bitbucket && both: // a user's API token, as "email:token"
		req.SetBasicAuth(user, password)
	default:
		req.Header.Set("Authorization", "Bearer "+token)
	}
}

// unreachableError wraps a transport error in *Busy, unless the caller canceled ctx.
func unreachableError(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	return &Busy{Err: err}
}

// redirectTarget returns the target of a redirect if it is safe to send the token there.
func redirectTarget(r *http.Response) (*url.URL, error) {
	from := r.Request.URL
	to, err := r.Location()
	if err != nil {
		return nil, fmt.Errorf("the server responded with %s but no redirect location", r.Status)
	}
	if to.Hostname() != from.Hostname() || to.Scheme != from.Scheme && to.Scheme != "https" {
		return nil, fmt.Errorf("the server redirects to %s, and the token is not sent to other hosts; if that host is the Git provider, connect with its URL", to.Host)
	}
	return to, nil
}
