package forge

import (
	"cmp"
	"context"
	"net/http"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// commentEndpoints describes a provider's API for merge request comments. The paths
// are format strings that take the merge request number and the comment ID.
type thread struct {
	all, one string
	listed   string                 // path to list all, if that is a different one
	change   string                 // HTTP method
	text     string                 // JSON path of a comment's text
	body     func(c comment) object // builds the request to create or update a comment
}

func (t thread) comment(p forgeapi.Payload) comment {
	return comment{p.Int("id"), p.Text(t.text), int(p.Int("version"))}
}

// listComments calls fn for each comment on a merge request until fn returns false.
func (c *Client) comments(ctx context.Context, at commit, t thread, request int64, each func(comment) bool) error {
	return c.each(ctx, at, func(p forgeapi.Payload) bool {
		if p["action"] != nil { // Bitbucket Data Center lists comments among other activities
			return p.Text("commentAction") != "ADDED" || each(t.comment(p.In("comment")))
		}
		return p.Is("deleted") || each(t.comment(p))
	}, cmp.Or(t.listed, t.all), request)
}

// getComment fetches a comment. Its ID is 0 if the provider marks it as deleted.
func (c *Client) read(ctx context.Context, at commit, t thread, request, id int64) (comment, error) {
	var p forgeapi.Payload
	err := c.send(ctx, at, http.MethodGet, nil, &p, t.one, request, id)
	if err != nil || p.Is("deleted") {
		return comment{}, err
	}
	return t.comment(p), nil
}

// saveComment creates a comment, or updates it if it has an ID.
func (c *Client) write(ctx context.Context, at commit, t thread, request int64, say comment) (id int64, err error) {
	var made forgeapi.Payload
	if say.id == 0 {
		err = c.send(ctx, at, http.MethodPost, t.body(say), &made, t.all, request)
	} else {
		err = c.send(ctx, at, t.change, t.body(say), &made, t.one, request, say.id)
	}
	return made.Int("id"), err
}
