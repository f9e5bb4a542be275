package webhook

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// MarkOwnCommits sets PenstockCommit on the events that concern only commits which the
// installation made to deploy.
func (d *Delivery) MarkOwnCommits(installation string) {
	for i := range d.Events {
		e := &d.Events[i]
		switch e.Type {
		case BranchPushed, BranchCreated, ChangeCreated, ChangeUpdated, ChangeMerged:
		case RunQueued, RunStarted, RunFinished:
			if e.Cause != "" && e.Cause != causePush && e.Cause != causeMergeRequest {
				continue // a scheduled or manual run is not a consequence of its commit
			}
		default:
			continue
		}
		foreign := func(message string) bool { return !forgeapi.IsOwnCommit(message, installation) }
		e.PenstockCommit = len(e.messages) > 0 && !slices.ContainsFunc(e.messages, foreign) && (e.Fork == nil || !*e.Fork)
	}
}

// commitMessages returns the messages of commits.
func commitMessages(commits []forgeapi.Payload) (all []string) {
	for _, c := range commits {
		all = append(all, c.Text("message"))
	}
	return all
}

// findMessage fetches the message of a CI run's commit, which Gitea and Bitbucket Cloud
// omit.
func (s *Site) findMessage(ctx context.Context, e *Event) error {
	if !e.missing.message {
		return nil
	}
	path := "/commit/" + url.PathEscape(e.Commit)
	if s.kind == connect.Gitea {
		path = "/git/commits/" + url.PathEscape(e.Commit) + "?stat=false&files=false&verification=false"
	}
	var c forgeapi.Payload
	err := s.api.Do(ctx, http.MethodGet, s.repository(e.Repository)+path, nil, &c)
	switch {
	case forgeapi.StatusOf(err) == http.StatusNotFound: // the commit exists only in a fork
		return nil
	case err == nil:
		e.messages = []string{cmp.Or(c.Text("commit.message"), c.Text("message"))}
	}
	return err
}
