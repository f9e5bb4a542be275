package forgeapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// Pages calls each for every item in a paginated list, until each returns false.
func (c *Client) Pages(ctx context.Context, path string, each func(item json.RawMessage) (more bool, err error)) error {
	at, err := c.resolveURL(path)
	if err != nil {
		return err
	}
	c.setPageSize(at)
	for at != nil {
		var body json.RawMessage
		header, err := c.send(ctx, http.MethodGet, at, nil, &body)
		if err != nil {
			return err
		}
		items, next, err := c.parsePage(at, header, body)
		if err != nil {
			return &Refused{Err: err}
		}
		for _, item := range items {
			if more, err := each(item); !more || err != nil {
				return err
			}
		}
		at = next
	}
	return nil
}

// setPageSize requests large pages unless the URL already sets a page size.
func (c *Client) setPageSize(at *url.URL) {
	name, most := "per_page", "100"
	switch {
	case c.opts.Kind == Gitea:
		name, most = "limit", "50"
	case c.Cloud():
		name, most = "pagelen", "50"
	case c.opts.Kind == Bitbucket:
		name = "limit"
	}
	if q := at.Query(); !q.Has(name) {
		q.Set(name, most)
		at.RawQuery = q.Encode()
	}
}

// Cloud reports whether the provider is Bitbucket Cloud, whose API differs from that
// of Bitbucket Data Center.
func (c *Client) Cloud() bool {
	return c.opts.Kind == Bitbucket && strings.HasSuffix(c.root.Path, "/2.0/")
}

// parsePage returns the items of a page and the URL of the next page.
func (c *Client) parsePage(at *url.URL, header http.Header, body json.RawMessage) (items []json.RawMessage, next *url.URL, err error) {
	if len(body) == 0 {
		return nil, nil, nil
	}
	if c.opts.Kind != Bitbucket {
		if err = json.Unmarshal(body, &items); err == nil {
			next, err = c.resolveNextPage(at, nextPageURL(header))
		}
		return items, next, err
	}
	var p struct {
		Values []json.RawMessage `json:"values"`
		Next   string            `json:"next"`          // Bitbucket Cloud
		Start  *int              `json:"nextPageStart"` // Bitbucket Data Center
	}
	if err = json.Unmarshal(body, &p); err == nil && p.Start != nil {
		q := at.Query()
		q.Set("start", strconv.Itoa(*p.Start))
		p.Next = "?" + q.Encode()
	}
	if err == nil {
		next, err = c.resolveNextPage(at, p.Next)
	}
	return p.Values, next, err
}

// resolveNextPage resolves the URL of the next page. It keeps the current host,
// because a server behind a proxy may report a different name for itself.
func (c *Client) resolveNextPage(at *url.URL, text string) (*url.URL, error) {
	if text == "" {
		return nil, nil
	}
	u, err := at.Parse(text)
	if err != nil {
		return nil, err
	}
	u.Scheme, u.Host, u.User = at.Scheme, at.Host, nil
	if u.String() == at.String() {
		return nil, errors.New("the next-page link points to the current page: " + at.Redacted())
	}
	return u, nil
}

// nextPageURL returns the rel="next" URL from the Link header.
func nextPageURL(header http.Header) string {
	for _, value := range header.Values("Link") {
		for rest := value; ; {
			_, after, found := strings.Cut(rest, "<")
			address, after, closed := strings.Cut(after, ">")
			if !found || !closed {
				break
			}
			parameters, _, _ := strings.Cut(after, "<")
			if strings.Contains(strings.ReplaceAll(parameters, `"`, ""), "rel=next") {
				return address
			}
			rest = after
		}
	}
	return ""
}
