package demo

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/penstock-cd/penstock/events"
)

// rollBackBadVersion releases a commit whose bug no check finds, and has a person
// roll production back.
func (s *story) rollBackBadVersion(ctx context.Context) {
	n, marta := s.narrator, s.people["marta"]
	n.chapter("5. A bad version goes live, and a person rolls it back")
	good, bad := s.commits[5], s.commits[6]
	s.ended(ctx, s.release(ctx, bad), "released")
	page := fetchPage(ctx, s.url)
	s.claim(page == bad.version+": one thing costs 240 EUR", "every check passed, but production shows cents as euros: %q", page)
	staging := s.history(ctx, "staging")

	n.line("marta rolls production back, and first sees what that does", "penstock rollback production")
	n.text(s.stand.command(ctx, "rollback", "production", "--dry-run", "--credential", s.credential("marta")))
	run := ask[events.Redeployment](ctx, marta, events.VerbEnvRollback, events.RollbackEnvironment{ID: uuid.NewString(), Environment: "production", Reason: "prices are wrong"}).Run.ID
	s.runs = append(s.runs, run)
	s.waits(ctx, run)
	s.approve(ctx, run, "marta", "li")
	if outcome := s.outcome(ctx, run); outcome != events.Succeeded {
		check(fmt.Errorf("rollback %s ended as %s", run, outcome))
	}
	page = fetchPage(ctx, s.url)
	s.claim(strings.HasPrefix(page, good.version+":"), "production is back on %s: %q", good.version, page)
	page = fetchPage(ctx, staging[0].URL)
	s.claim(strings.HasPrefix(page, bad.version+":") && len(s.history(ctx, "staging")) == len(staging), "staging is untouched and still serves %s", bad.version)
}

// deliverLateEvent sends the event of an old commit after newer ones were deployed.
func (s *story) deliverLateEvent(ctx context.Context) {
	staging, production := s.history(ctx, "staging"), s.history(ctx, "production")
	pages := func() [2]string { return [2]string{fetchPage(ctx, staging[0].URL), fetchPage(ctx, s.url)} }
	before, old := pages(), s.commits[1]
	s.narrator.line(fmt.Sprintf("the event for the old commit %.8s (%s) is delivered again, late", old.sha, old.version), "")
	run := s.publish(ctx, old)
	outcome := s.outcome(ctx, run)
	unchanged := pages() == before && len(s.history(ctx, "staging")) == len(staging) && len(s.history(ctx, "production")) == len(production)
	s.claim(outcome == events.Superseded && unchanged, "the late event deployed nothing: its run was %s, and both environments respond as before", outcome)
}

// outcome waits for a run to end and returns its outcome.
func (s *story) outcome(ctx context.Context, run string) string {
	return s.feed.await(ctx, "the end of run "+run, of(run, "", events.RunFinished)).Outcome
}

// history returns every attempt to deploy to an environment, newest first.
func (s *story) history(ctx context.Context, environment string) []events.DeploymentView {
	list := ask[events.History](ctx, s.people["marta"], events.VerbEnvHistory, events.ReadHistory{Environment: environment, All: true}).Deployments
	if len(list) == 0 {
		check(fmt.Errorf("the history of %s is empty", environment))
	}
	return list
}

// fetchPage returns the body of the service's response.
func fetchPage(ctx context.Context, url string) string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	resp := must(http.DefaultClient.Do(must(http.NewRequestWithContext(ctx, http.MethodGet, url, nil))))
	defer resp.Body.Close()
	return strings.TrimSpace(string(must(io.ReadAll(resp.Body))))
}
