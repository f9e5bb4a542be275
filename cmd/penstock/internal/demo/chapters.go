package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// runFirstCommit pushes the first commit and follows its run until the run requests
// approval.
func (s *walkthrough) runFirstCommit(ctx context.Context) {
	n := s.narrator
	n.printHeading("1. A commit arrives")
	n.printStep("this workflow is active:", "penstock check "+s.workflowsDir())
	n.printBlock(string(must(embeddedFiles.ReadFile("files/workflows/release.yaml"))))
	run := s.pushCommit(ctx, s.commits[0])
	s.awaitApprovalRequest(ctx, run)
	v := s.fetchRun(ctx, run)
	together, _ := s.feed.matching(func(h decodedEvent) bool {
		return matchRunEvent(run, "", events.TaskQueued)(h) && strings.HasPrefix(h.State, "verify.")
	})
	s.verifyClaim(len(together) == 2 && together[0].Record == together[1].Record, "test and scan were queued in parallel, in one record")
	path := visitedStates(v)
	s.verifyClaim(slices.Equal(path, []string{"build", "verify", "staging", "approve"}) && slices.Equal(v.Authors, []string{"ana"}),
		"the run went through %s, and its author is %s", strings.Join(path, ", "), strings.Join(v.Authors, ", "))
}

// visitedStates returns the states that a run has entered, in order.
func visitedStates(v events.RunView) []string {
	var list []string
	for _, step := range v.Path {
		list = append(list, step.State)
	}
	return list
}

// approveFirstCommit approves the first commit and waits until it is in production.
// In interactive mode, it prompts the user for the decision.
func (s *walkthrough) approveFirstCommit(ctx context.Context) {
	s.narrator.printHeading("2. Two people approve, and production is updated under traffic")
	run := s.runs[0]
	if s.options.Yes {
		s.tryAuthorApproval(ctx, run)
		s.showWhy(ctx, run)
	} else {
		run = s.promptForDecision(ctx, run)
	}
	s.approveAs(ctx, run, "marta", "li")
	s.narrator.printStep("production has no old version yet, so there is nothing to compare the canary with", "")
	for _, step := range s.awaitFinalState(ctx, run, "released").Path {
		if step.State == "production" {
			s.productionURL, _ = step.Outputs["url"].(string)
		}
	}
	version, err := fetchVersion(http.DefaultClient, s.productionURL)
	if err != nil {
		abortOnError(fmt.Errorf("production at %s: %w", s.productionURL, err))
	}
	s.verifyClaim(version == "v1", "production serves %s", version)
	s.client = startLoadClient(s.productionURL)
	s.narrator.printStep("from now on, a client continuously sends requests to production", "curl "+s.productionURL)
}

// promptForDecision lets the user choose what to do and returns the run to approve.
// If the user rejects the run, it returns a new run of the same commit.
func (s *walkthrough) promptForDecision(ctx context.Context, run string) string {
	for triedAuthor := false; ; {
		switch s.promptChoice(ctx) {
		case "a":
			s.tryAuthorApproval(ctx, run)
			triedAuthor = true
			continue
		case "w":
			s.showWhy(ctx, run)
			continue
		case "q":
			abortOnError(ErrQuit)
		case "r":
			run = s.rejectAndPushAgain(ctx, run)
		}
		if !triedAuthor { // always show the author's approval being denied
			s.tryAuthorApproval(ctx, run)
		}
		return run
	}
}

// rejectAndPushAgain rejects the run as marta, pushes the same commit again and
// returns the new run.
func (s *walkthrough) rejectAndPushAgain(ctx context.Context, run string) string {
	abortOnError(s.submitDecision(ctx, "marta", run, events.Reject, "not today"))
	s.awaitFinalState(ctx, run, "rejected")
	s.narrator.printStep("rejection ends the run; to continue, the same commit is pushed again", "penstock why "+run)
	newRun := s.pushCommit(ctx, s.commits[0])
	s.awaitApprovalRequest(ctx, newRun)
	return newRun
}

// tryAuthorApproval checks that the demo user ana cannot approve her own change.
func (s *walkthrough) tryAuthorApproval(ctx context.Context, run string) {
	s.narrator.printStep("ana, who wrote the change, tries to approve it", "penstock approve "+run+" --credential "+s.credentialFile("ana"))
	err := s.submitDecision(ctx, "ana", run, events.Approve, "trust me")
	refused, ok := errors.AsType[*bus.Refusal](err)
	if !ok || refused.Code != events.CodeDenied {
		abortOnError(fmt.Errorf("the engine did not deny ana's approval: %v", err))
	}
	s.feed.await(ctx, "the record of ana's attempt", matchRunEvent(run, "", events.ApprovalRefused))
	s.verifyClaim(isExcludedAsAuthor(s.fetchOpenApproval(ctx, "marta", run), "ana"), "an author cannot approve their own change")
}

// showWhy prints and checks the output of penstock why.
func (s *walkthrough) showWhy(ctx context.Context, run string) {
	s.narrator.printStep("what is missing?", "penstock why "+run)
	s.narrator.printBlock(s.procs.runCLI(ctx, "why", run, "--credential", s.credentialFile("marta")))
	open := s.fetchOpenApproval(ctx, "marta", run)
	s.verifyClaim(len(open.Missing) > 0 && isExcludedAsAuthor(open, "ana"), "penstock why shows what is missing and who cannot approve")
}

// isExcludedAsAuthor reports whether the named user cannot approve because they are an
// author of the change.
func isExcludedAsAuthor(approval events.WaitReason, name string) bool {
	return slices.ContainsFunc(approval.People, func(p events.PersonView) bool { return p.User == name && !p.Can && p.Code == events.CannotAuthor })
}

// deploySecondVersion deploys the second commit to production alongside the first.
func (s *walkthrough) deploySecondVersion(ctx context.Context) {
	run := s.pushAndApprove(ctx, s.commits[1])
	pids := s.watchProcesses(ctx, run)
	s.awaitFinalState(ctx, run, "released")
	s.verifyClaim(len(pids()) > 1, "the new version ran alongside the old one: %v", pids())
	s.awaitVersion(ctx, s.commits[1].version)
	after := s.client.snapshot()
	if after.versions["v1"] == 0 {
		abortOnError(fmt.Errorf("the client received no response from v1: %v", after.versions))
	}
	s.verifyNoFailedRequests(after, "the client received responses from v1, then from v2: %d requests, %d failed", after.sent, after.failed)
}

// watchProcesses polls production's processes while the run deploys. The returned
// function waits for the run to end and returns the largest set of PIDs that ran at
// the same time.
func (s *walkthrough) watchProcesses(ctx context.Context, run string) (together func() []int) {
	var largest []int
	var polling sync.WaitGroup
	polling.Go(func() {
		for tick := time.NewTicker(20 * time.Millisecond); ; {
			found, _ := s.feed.matching(matchRunEvent(run, "", events.RunFinished))
			if len(found) > 0 || ctx.Err() != nil {
				tick.Stop()
				return
			}
			if now := s.productionPIDs(); len(now) > len(largest) {
				largest = now
			}
			<-tick.C
		}
	})
	return func() []int { polling.Wait(); return largest }
}

// productionPIDs returns the PIDs of the running production instances.
func (s *walkthrough) productionPIDs() []int {
	st, err := local.Status(s.environmentDir("production"))
	if err != nil {
		return nil
	}
	pids := map[int]bool{}
	for _, g := range st.Groups {
		for _, in := range g.Instances {
			if in.Running {
				pids[in.PID] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(pids))
}

// awaitVersion waits until the client receives a response from version.
func (s *walkthrough) awaitVersion(ctx context.Context, version string) {
	before := s.client.snapshot().versions[version]
	for deadline := time.Now().Add(30 * time.Second); ; {
		seen := s.client.snapshot()
		if seen.versions[version] > before {
			return
		}
		if time.Now().After(deadline) {
			abortOnError(fmt.Errorf("the client received no response from %s: %v %s", version, seen.versions, seen.lastError))
		}
		select {
		case <-ctx.Done():
			abortOnError(context.Cause(ctx))
		case <-time.After(requestInterval):
		}
	}
}

// stopFailingCommit pushes a commit with a failing test and checks that the gate
// stops it.
func (s *walkthrough) stopFailingCommit(ctx context.Context) {
	s.narrator.printHeading("3. Bad commits: one is stopped, two are rolled back")
	path := visitedStates(s.awaitFinalState(ctx, s.pushCommit(ctx, s.commits[2]), "stopped"))
	s.verifyClaim(!slices.Contains(path, "staging") && !slices.Contains(path, "production"),
		"the gate stopped a failing test: the run entered only %s", strings.Join(path, ", "))
}

// rollBackUnhealthyCommit releases a commit that is healthy only in staging and
// checks that production rolls back.
func (s *walkthrough) rollBackUnhealthyCommit(ctx context.Context) {
	before := must(local.Status(s.environmentDir("production")))
	run := s.pushAndApprove(ctx, s.commits[3])
	s.narrator.printStep("it worked in staging, but production has no currency configured", "")
	s.awaitFinalState(ctx, run, "rolledBack")
	after := must(local.Status(s.environmentDir("production")))
	kept := before.Live != nil && after.Live != nil && after.Live.Artifact == before.Live.Artifact
	s.verifyClaim(kept && len(s.productionPIDs()) == 1, "it never became healthy and was removed; production still runs %s", shortDigest(before.Live.Artifact))
	s.awaitVersion(ctx, "v2")
	seen := s.client.snapshot()
	if seen.versions["v4"] > 0 {
		abortOnError(fmt.Errorf("the client received a response from v4, which was never healthy: %v", seen.versions))
	}
	s.verifyNoFailedRequests(seen, "the client was not affected: %d requests, %d failed, none served by v4", seen.sent, seen.failed)
}

// rollBackSlowCanary releases a commit that responds too slowly and checks that
// canary analysis rolls it back.
func (s *walkthrough) rollBackSlowCanary(ctx context.Context) {
	run := s.pushAndApprove(ctx, s.commits[4])
	s.narrator.printStep("it works, but each response takes a second; the canary gets half of the traffic", "penstock watch "+run)
	s.awaitFinalState(ctx, run, "rolledBack")
	undone, _ := s.feed.matching(matchRunEvent(run, "undo.production", events.TaskFinished))
	if len(undone) != 1 {
		abortOnError(fmt.Errorf("the canary was rolled back %d times", len(undone)))
	}
	canaryRequests := asFloat(undone[0].Outputs["requests"])
	seen := s.client.snapshot()
	s.verifyClaim(canaryRequests > 0 && seen.versions["v5"] > 0, "a statistical comparison with the old version rolled it back after %.0f requests", canaryRequests)
	s.verifyNoFailedRequests(seen, "the client briefly saw slow responses, but no errors: %d requests, %d failed", seen.sent, seen.failed)
}

// killEngineDuringRun kills the engine twice during one run: while tasks are
// running, and between the first and second approvals.
func (s *walkthrough) killEngineDuringRun(ctx context.Context) {
	s.narrator.printHeading("4. The engine is killed during a run")
	run := s.pushCommit(ctx, s.commits[5])
	s.feed.await(ctx, "the tests of run "+run, matchRunEvent(run, "verify.test", events.TaskQueued))
	s.killAndRestartServer(ctx, run, "while the tests were running")
	s.awaitApprovalRequest(ctx, run)
	s.approveAs(ctx, run, "marta")
	s.killAndRestartServer(ctx, run, "after marta's approval")
	s.approveAs(ctx, run, "li")
	s.awaitFinalState(ctx, run, "released")
	s.awaitVersion(ctx, s.commits[5].version)
	seen := s.client.snapshot()
	s.verifyNoFailedRequests(seen, "the run resumed where it left off, marta's approval was kept, and production stayed up: %d requests, %d failed", seen.sent, seen.failed)
	s.totals.lastRun = run
	s.checkNoRepeatedWork(ctx)
}

// killAndRestartServer kills and restarts the server, and checks that no record of
// the run was lost.
func (s *walkthrough) killAndRestartServer(ctx context.Context, run, when string) {
	before := s.fetchRecords(ctx, run)
	sentBefore := s.client.snapshot().sent
	began := time.Now()
	s.narrator.printStep(fmt.Sprintf("kill -9 %d: the engine and its NATS server are killed %s", s.procs.server.Process.Pid, when), "")
	s.procs.server.kill()
	s.totals.kills++
	abortOnError(s.procs.startServer(ctx))
	s.narrator.printStep(fmt.Sprintf("restarted as process %d, ready after %.1fs", s.procs.server.Process.Pid, time.Since(began).Seconds()), "penstock status")
	after := s.fetchRecords(ctx, run)
	intact := len(after) >= len(before) && slices.EqualFunc(before, after[:len(before)], func(a, b events.StoredRecord) bool { return a.Hash == b.Hash })
	s.verifyClaim(intact, "all %d records of the run are unchanged; production served %d requests in the meantime", len(before), s.client.snapshot().sent-sentBefore)
}

func (s *walkthrough) fetchRecords(ctx context.Context, run string) (all []events.StoredRecord) {
	for q := (events.GetRun{Run: run}); ; {
		page := mustRequest[events.Records](ctx, s.userConns["marta"], events.VerbRecords, q)
		all = append(all, page.Records...)
		if page.Next <= q.After {
			return all
		}
		q.After = page.Next
	}
}
