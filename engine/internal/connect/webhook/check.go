package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// CheckQuery marks the URL of a webhook that only tests whether the server is
// reachable. Its deliveries produce no events.
const CheckQuery = "check"

// ErrUnchecked means that the provider cannot test its webhooks.
var ErrUnchecked = errors.New("this Git provider cannot test whether it can reach the server")

// Check tests whether the provider can reach the server through a webhook that
// Install just created. received waits for a delivery to arrive. An error includes
// what the provider reported.
func (s *Site) Check(ctx context.Context, repository string, h Hook, secret string, received func(context.Context) bool) error {
	switch s.kind {
	case connect.Gitea: // Gitea does not report the result
		if err := s.api.Do(ctx, http.MethodPost, s.hooks(repository)+"/"+h.ID+"/tests", nil, nil); err != nil {
			return err
		}
		if !received(ctx) {
			return errors.New("the test delivery from Gitea did not arrive; see the webhook's page in Gitea for the cause. Private addresses must be in Gitea's ALLOWED_HOST_LIST")
		}
		return nil
	case connect.GitHub:
		return s.ping(ctx, s.hooks(repository)+"/"+h.ID)
	case connect.GitLab:
		return s.testGitLab(ctx, repository, h, secret)
	}
	return ErrUnchecked
}

// pollInterval is how often GitHub is polled for the result of a ping.
var pollInterval = 500 * time.Millisecond

// ping asks GitHub to send a ping and waits for the result.
func (s *Site) ping(ctx context.Context, hook string) error {
	before, err := s.lastPing(ctx, hook)
	if err != nil {
		return err
	}
	if err := s.api.Do(ctx, http.MethodPost, hook+"/pings", nil, nil); err != nil {
		return err
	}
	for {
		last, err := s.lastPing(ctx, hook)
		if err != nil {
			return err
		}
		if last.ID != before.ID {
			if last.failed() {
				return fmt.Errorf("GitHub's test delivery failed with %q, status %d", last.Status, last.Code)
			}
			return nil
		}
		if !repeat.Pause(ctx, pollInterval) {
			return ErrUnchecked
		}
	}
}

func (s *Site) lastPing(ctx context.Context, hook string) (last delivery, err error) {
	err = s.api.Pages(ctx, hook+"/deliveries?per_page=30", func(item json.RawMessage) (bool, error) {
		var d delivery
		err := json.Unmarshal(item, &d)
		if d.Event == "ping" {
			last = d
		}
		return d.Event != "ping", err
	})
	return last, err
}

// testGitLab asks GitLab to test a temporary webhook, because GitLab's test looks
// like a real push and would otherwise start runs.
func (s *Site) testGitLab(ctx context.Context, repository string, h Hook, secret string) error {
	trial := s.hookRequest(h.Address+"?"+CheckQuery, secret)
	trial["push_events_branch_filter"] = "penstock-check" // match no real branch, so that a leftover test webhook sends nothing
	for _, event := range []string{"tag_push_events", "merge_requests_events", "note_events", "releases_events", "pipeline_events"} {
		trial[event] = false
	}
	var made forgeapi.Payload
	if err := s.api.Do(ctx, http.MethodPost, s.hooks(repository), trial, &made); err != nil {
		return err
	}
	id := hookOf(made).ID
	defer func() {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = s.remove(last, repository, id) // if this fails, the next Install removes the test webhook
	}()
	return s.api.Do(ctx, http.MethodPost, s.hooks(repository)+"/"+id+"/test/push_events", nil, nil)
}
