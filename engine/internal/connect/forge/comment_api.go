package forge

import (
	"cmp"
	"context"
	"net/http"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// commentEndpoints describes a provider's API for merge request comments. The paths
// are format strings that take the merge request number and the comment ID.
type commentEndpoints struct {
	collectionPath, itemPath string
	listPath                 string                            // path for listing comments, if it differs from the path for creating one
	updateMethod             string                            // HTTP method for updating a comment
	textField                string                            // JSON path of a comment's text
	encodeBody               func(c requestComment) jsonObject // builds the request to create or update a comment
}

func (t commentEndpoints) parseComment(p forgeapi.Payload) requestComment {
	return requestComment{p.Int("id"), p.Text(t.textField), int(p.Int("version"))}
}

// listComments calls fn for each comment on a merge request until fn returns false.
func (c *Client) listComments(ctx context.Context, at commitRef, t commentEndpoints, request int64, fn func(requestComment) bool) error {
	return c.listInRepo(ctx, at, func(p forgeapi.Payload) bool {
		if p["action"] != nil { // Bitbucket Data Center lists comments among other activities
			return p.Text("commentAction") != "ADDED" || fn(t.parseComment(p.In("comment")))
		}
		return p.Is("deleted") || fn(t.parseComment(p))
	}, cmp.Or(t.listPath, t.collectionPath), request)
}

// getComment fetches a comment. Its ID is 0 if the provider marks it as deleted.
func (c *Client) getComment(ctx context.Context, at commitRef, t commentEndpoints, request, id int64) (requestComment, error) {
	var p forgeapi.Payload
	err := c.doInRepo(ctx, at, http.MethodGet, nil, &p, t.itemPath, request, id)
	if err != nil || p.Is("deleted") {
		return requestComment{}, err
	}
	return t.parseComment(p), nil
}

// saveComment creates a comment, or updates it if it has an ID.
func (c *Client) saveComment(ctx context.Context, at commitRef, t commentEndpoints, request int64, note requestComment) (id int64, err error) {
	var made forgeapi.Payload
	if note.id == 0 {
		err = c.doInRepo(ctx, at, http.MethodPost, t.encodeBody(note), &made, t.collectionPath, request)
	} else {
		err = c.doInRepo(ctx, at, t.updateMethod, t.encodeBody(note), &made, t.itemPath, request, note.id)
	}
	return made.Int("id"), err
}
