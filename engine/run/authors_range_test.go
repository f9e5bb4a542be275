package run_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const (
	rangeRepository = "https://git.acme.example/shop"
	rangeWorkflow   = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: build
  states:
    build: {task: build, with: {repository: '` + rangeRepository + `', commit: main}, next: approve, onFail: stopped}
    approve: {approval: {environments: [staging], ` + excludesAuthors + `, expires: 24h}, next: deploy, onFail: stopped}
    deploy: {deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}'}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: accounts}
spec:
  users: {li: {identities: ['github:4711']}}
  permissions: [{roles: [release-manager], allow: [run.authors]}]
`
	oldCommit, liveCommit, mergeCommit, builtCommit = "111111111111", "222222222222", "333333333333", "444444444444"
)

// rangeFixture is a run whose inputs are completed as the partition owner does it.
type rangeFixture struct {
	*runFixture
	openers  map[string][]string
	versions *record.Versions
}

func liveVersions(commit, ancestors string, depth int) *record.Versions {
	return &record.Versions{Live: []record.LiveArtifact{{Ancestors: ancestors,
		Artifact: record.Artifact{Ref: "sha256:" + commit, Depth: depth, Source: record.Source{Repository: rangeRepository, Commit: commit}}}}}
}

// buildRange returns a run that has built two commits by ana on top of liveCommit.
func buildRange(t *testing.T, core int, openers map[string][]string) *rangeFixture {
	w := &rangeFixture{newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(rangeWorkflow)}), "w"), openers, liveVersions(liveCommit, oldCommit[:8], 2)}
	w.apply(record.Input{ID: "start", Kind: record.InStart, By: "jonas", Start: &record.Start{Run: w.id, Workflow: "w", Core: core,
		Running: map[string]record.Source{"staging": {Repository: rangeRepository, Commit: liveCommit}}}})
	task := w.tasks["build"][0].ID
	w.startAttempt(task, "w1")
	w.apply(record.Input{ID: "built", Kind: record.InAttemptFinish, By: "worker:w1", Attempt: &record.Attempt{Task: task, Worker: "w1", Result: &events.Result{Outcome: events.Succeeded,
		Facts:   map[string]any{"commit": builtCommit, "authors": []any{"ana@acme.example"}, events.FactNewCommits: []any{builtCommit, mergeCommit}},
		Outputs: map[string]any{"digest": "sha256:aa", "size": 1, "durationMs": 1, "name": "shop", "commit": builtCommit, "sbom": "sha256:bb", "sbomComponents": 1}}}})
	return w
}

func (w *rangeFixture) apply(in record.Input) run.Transition {
	in.Merges = run.MissingMerges(w.defs, w.state, in, func(commit string) []string { return w.openers[commit] })
	in.Regressions = run.FindRegressions(w.defs, w.state, in, func(string) *record.Versions { return w.versions })
	return w.applyInput(in)
}

func (w *rangeFixture) decide(user, decision string, authors ...string) record.Answer {
	id := user + decision + strings.Repeat("+", len(w.records))
	return w.apply(record.Input{ID: id, Kind: record.InDecide, By: user, Decide: &events.Decide{ID: id, Decision: decision, Authors: authors, Content: w.openApprovalContent()}}).Answer
}

func (w *rangeFixture) grant(n int64, v *record.Versions) {
	w.apply(record.Input{ID: strings.Repeat("grant", int(n)), Kind: record.InGranted, By: "environment:staging", Granted: &record.Granted{Environment: "staging", Grant: n, Versions: v}})
	if w.state.Doors["staging"] != nil { // the run checks the window before it asks for approval again
		w.apply(record.Input{ID: "open", Kind: record.InEnvState, By: "environment:staging", EnvState: &record.EnvState{Environment: "staging", Open: true, N: n}})
	}
}

func TestApproval_ExcludesOpenersOfNewCommits(t *testing.T) {
	for name, c := range map[string]struct {
		commit, opener, want string
		core                 int
	}{
		"earlier merge":  {mergeCommit, "github:4711", "marta", run.CoreVersion},
		"built commit":   {builtCommit, "github:4711", "marta", run.CoreVersion},
		"deployed merge": {liveCommit, "github:4711", "li marta", run.CoreVersion},
		"unknown opener": {mergeCommit, "github:9", "", run.CoreVersion},
		"older run":      {mergeCommit, "github:4711", "li marta", 17},
	} {
		w := buildRange(t, c.core, map[string][]string{c.commit: {c.opener}})
		if got := w.approvers(); got != c.want {
			t.Errorf("%s: %q can approve, want %q", name, got, c.want)
		}
		w.verifyRecords()
	}
}

func TestApproval_LateMergeEventRevokesVote(t *testing.T) {
	w := buildRange(t, run.CoreVersion, map[string][]string{})
	w.decide("li", events.Approve)
	w.openers[mergeCommit] = []string{"github:4711"}
	w.grant(1, w.versions)
	if len(w.tasks["deploy"]) > 0 || w.approvers() != "marta" {
		t.Errorf("%d deployments started, and the run waits for %+v", len(w.tasks["deploy"]), w.waitReasons())
	}
	w.verifyRecords()
}

func TestApproval_HeldIfLiveVersionLostCommits(t *testing.T) {
	rolledBack := liveVersions(oldCommit, "", 0)
	rolledBack.RolledBack = []record.RolledBack{{Commit: liveCommit}}
	for name, c := range map[string]struct {
		versions *record.Versions
		held     bool
	}{
		"unchanged":                 {liveVersions(liveCommit, "", 0), false},
		"newer":                     {liveVersions(mergeCommit, liveCommit[:8], 3), false},
		"the built commit":          {liveVersions(builtCommit, "", 4), false},
		"replaced without ancestry": {liveVersions(mergeCommit, "", 0), false},
		"older":                     {liveVersions(oldCommit, "", 1), true},
		"another branch":            {liveVersions("555555555555", oldCommit[:8], 2), true},
		"rollback without ancestry": {rolledBack, true},
	} {
		w := buildRange(t, run.CoreVersion, nil)
		w.versions = c.versions
		if a := w.decide("li", events.Approve); (a.Code == events.CodeDenied) != c.held {
			t.Errorf("%s: li's approval gets %+v", name, a)
		}
		w.verifyRecords()
	}
}

func TestApproval_RollbackAfterApprovalNeedsAuthors(t *testing.T) {
	w := buildRange(t, run.CoreVersion, nil)
	w.decide("li", events.Approve)
	older := liveVersions(oldCommit, "", 1)
	w.versions = older
	w.grant(1, older)
	if r := w.waitReasons()[0]; len(w.tasks["deploy"]) > 0 || len(r.Can) > 0 || !strings.HasPrefix(r.Next[0], "penstock authors") {
		t.Fatalf("%d deployments started, and the run waits for %+v", len(w.tasks["deploy"]), r)
	}
	if a := w.decide("li", events.NameAuthors, "li"); a.Status != events.StatusApplied || w.approvers() != "marta" {
		t.Fatalf("naming the authors gets %+v, and %q can approve", a, w.approvers())
	}
	w.decide("marta", events.Approve)
	if w.grant(2, older); len(w.tasks["deploy"]) != 1 {
		t.Errorf("the run waits for %+v", w.waitReasons())
	}
	w.verifyRecords()
}
