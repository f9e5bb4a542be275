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

// rollBackBadVersion releases a commit with a bug that no check finds, then rolls
// production back manually.
func (s *walkthrough) rollBackBadVersion(ctx context.Context) {
	n, marta := s.narrator, s.userConns["marta"]
	n.printHeading("5. A bad version goes live, and a person rolls it back")
	good, bad := s.commits[5], s.commits[6]
	s.awaitFinalState(ctx, s.pushAndApprove(ctx, bad), "released")
	page := fetchPage(ctx, s.productionURL)
	s.verifyClaim(page == bad.version+": one thing costs 240 EUR", "every check passed, but production shows cents as euros: %q", page)
	staging := s.fetchHistory(ctx, "staging")

	n.printStep("marta previews a rollback of production, then starts it", "penstock rollback production")
	n.printBlock(s.procs.runCLI(ctx, "rollback", "production", "--dry-run", "--credential", s.credentialFile("marta")))
	run := mustRequest[events.Redeployment](ctx, marta, events.VerbEnvRollback, events.RollbackEnvironment{ID: uuid.NewString(), Environment: "production", Reason: "prices are wrong"}).Run.ID
	s.runs = append(s.runs, run)
	s.awaitApprovalRequest(ctx, run)
	s.approveAs(ctx, run, "marta", "li")
	if outcome := s.awaitOutcome(ctx, run); outcome != events.Succeeded {
		abortOnError(fmt.Errorf("rollback %s ended as %s", run, outcome))
	}
	page = fetchPage(ctx, s.productionURL)
	s.verifyClaim(strings.HasPrefix(page, good.version+":"), "production is back on %s: %q", good.version, page)
	page = fetchPage(ctx, staging[0].URL)
	s.verifyClaim(strings.HasPrefix(page, bad.version+":") && len(s.fetchHistory(ctx, "staging")) == len(staging), "staging is untouched and still serves %s", bad.version)
}

// deliverLateEvent sends the event of an old commit after newer ones were deployed.
func (s *walkthrough) deliverLateEvent(ctx context.Context) {
	staging, production := s.fetchHistory(ctx, "staging"), s.fetchHistory(ctx, "production")
	pages := func() [2]string { return [2]string{fetchPage(ctx, staging[0].URL), fetchPage(ctx, s.productionURL)} }
	before, old := pages(), s.commits[1]
	s.narrator.printStep(fmt.Sprintf("the event for the old commit %.8s (%s) is delivered again, late", old.sha, old.version), "")
	run := s.publishCommit(ctx, old)
	outcome := s.awaitOutcome(ctx, run)
	unchanged := pages() == before && len(s.fetchHistory(ctx, "staging")) == len(staging) && len(s.fetchHistory(ctx, "production")) == len(production)
	s.verifyClaim(outcome == events.Superseded && unchanged, "the late event deployed nothing: its run was %s, and both environments respond as before", outcome)
}

// awaitOutcome waits for a run to end and returns its outcome.
func (s *walkthrough) awaitOutcome(ctx context.Context, run string) string {
	return s.feed.await(ctx, "the end of run "+run, matchRunEvent(run, "", events.RunFinished)).Outcome
}

// fetchHistory returns every attempt to deploy to an environment, newest first.
func (s *walkthrough) fetchHistory(ctx context.Context, environment string) []events.DeploymentView {
	list := mustRequest[events.History](ctx, s.userConns["marta"], events.VerbEnvHistory, events.ReadHistory{Environment: environment, All: true}).Deployments
	if len(list) == 0 {
		abortOnError(fmt.Errorf("the history of %s is empty", environment))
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
