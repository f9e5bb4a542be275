package webhook

import (
	"context"
	"net/http"
	"time"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

// Comments and releases on GitHub and Gitea name a branch or a tag, but no commit. The
// ref may have moved by the time Penstock resolves it, especially after a redelivery.

// headPredates reports whether the head of a pull request is known to have been pushed
// before a time. A push updates both the pull request and its source repository.
func headPredates(pull forgeapi.Payload, at time.Time) bool {
	updated := parseTime(pull.Text("updated_at"))
	return !updated.IsZero() && !updated.After(at) || lastPushPredates(pull.In("head.repo"), at)
}

// lastPushPredates reports whether the last push to a repository is known to be before
// a time. Gitea reports it as updated_at.
func lastPushPredates(repository forgeapi.Payload, at time.Time) bool {
	field := "updated_at"
	if _, ok := repository["pushed_at"]; ok {
		field = "pushed_at"
	}
	pushed := parseTime(repository.Text(field))
	return !pushed.IsZero() && pushed.Before(at)
}

// maxReleaseDelay is how long after a release its tag is assumed not to have moved.
// Publishing a release often pushes the tag, so the time of the last push proves
// nothing within this period.
const maxReleaseDelay = time.Minute

// checkTagUnmoved removes the commit of a late release event if the repository was
// pushed to after the release. It must run after the tag was resolved.
func (s *Site) checkTagUnmoved(ctx context.Context, e *Event) error {
	if e.Type != ReleaseCreated || e.missing.ref == "" || e.Commit == "" || time.Since(e.At) <= maxReleaseDelay {
		return nil
	}
	var repository forgeapi.Payload
	err := s.api.Do(ctx, http.MethodGet, s.repository(e.Repository), nil, &repository)
	if err != nil || !lastPushPredates(repository, e.At.Add(maxReleaseDelay)) {
		e.Commit, e.Author = "", ""
		e.CommitUnknown = "tag " + e.missing.ref + " may have moved since the release was published; start the run with penstock run"
	}
	return err
}
