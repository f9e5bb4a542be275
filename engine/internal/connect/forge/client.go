// Package forge publishes run status to Git providers (forges): GitHub, GitLab,
// Gitea, Forgejo and Bitbucket.
package forge

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Client calls the Git provider API of one connection.
type Client struct{ *forgeapi.Client }

// Error is an error response from a Git provider.
type Error = forgeapi.Error

// New returns an API client for a connection's Git provider.
func New(c connect.Connection) (*Client, error) {
	api, err := forgeapi.New(forgeapi.Options{Name: "connection " + c.Name, Kind: c.Kind, URL: c.URL,
		Token: func() (string, error) { return c.Secret(connect.SecretToken) }})
	return &Client{api}, err
}

// doInRepo calls Do with a path relative to the commit's repository.
func (c *Client) doInRepo(ctx context.Context, at commitRef, method string, in, out any, format string, args ...any) error {
	path, err := c.Repository(ctx, at.Path)
	if err != nil {
		return err
	}
	return c.Do(ctx, method, path+"/"+fmt.Sprintf(format, args...), in, out)
}

// listInRepo calls fn for every item of a paginated list in the commit's repository,
// until fn returns false.
func (c *Client) listInRepo(ctx context.Context, at commitRef, fn func(forgeapi.Payload) bool, format string, args ...any) error {
	path, err := c.Repository(ctx, at.Path)
	if err != nil {
		return err
	}
	return c.Pages(ctx, path+"/"+fmt.Sprintf(format, args...), func(item json.RawMessage) (bool, error) {
		var p forgeapi.Payload
		err := json.Unmarshal(item, &p)
		return err == nil && fn(p), err
	})
}

// firstItemInt returns an integer field of the item at the head of a list, or 0
// if the list is empty.
func (c *Client) firstItemInt(ctx context.Context, at commitRef, field, format string, args ...any) (n int64, err error) {
	err = c.listInRepo(ctx, at, func(p forgeapi.Payload) bool { n = p.Int(field); return false }, format, args...)
	return n, err
}

type jsonObject map[string]any

// omitEmpty deletes the empty strings from o, because providers reject them as
// invalid URLs. It returns o.
func (o jsonObject) omitEmpty() jsonObject {
	maps.DeleteFunc(o, func(_ string, v any) bool { return v == "" })
	return o
}
