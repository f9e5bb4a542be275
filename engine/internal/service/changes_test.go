package service_test

import (
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

const buildAndDeployYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {commit: {type: string}}
  initial: make
  states:
    make: {task: build, with: {repository: /srv/shop, commit: '${{ inputs.commit }}'}, next: ask, onFail: stopped}
    ask: {approval: {environments: [place], quorum: [{role: lead, count: 1}], expires: 1h}, next: ship, onReject: stopped, onExpire: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ make.digest }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {ana: {identities: ['git:ana@acme.example']}}
  roles: {lead: {users: [marta]}}
  permissions: [{roles: [lead], allow: [run.approve]}]
`

// completeBuild finishes the run's queued build task and reports the given artifact
// and facts.
func (d *fakeDeployWorker) completeBuild(run, artifact string, facts map[string]any) {
	d.Helper()
	d.awaitWaitReason(run, "worker")
	var r events.RunView
	d.asAdmin(events.VerbGet, events.GetRun{Run: run}, &r)
	task := r.Tasks[0].ID
	d.asWorker(events.VerbAttemptStart, events.StartRequest{Task: task, Run: run, Worker: "w"})
	if a := d.asWorker(events.VerbAttemptFinish, events.FinishRequest{Task: task, Run: run, Worker: "w", Result: events.Result{Outcome: events.Succeeded, Facts: facts,
		Outputs: map[string]any{"digest": artifact, "name": "shop", "size": 1, "commit": facts["commit"], "sbom": "", "sbomComponents": 0, "durationMs": 1}}}); a.Status != events.StatusApplied {
		d.Fatalf("build: %+v", a)
	}
}

func TestRunChanges_ListsCommits(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	d := s.newDeployWorker()
	var applied events.Applied
	if d.asAdmin(events.VerbApply, events.Apply{ID: "release", Files: []events.SourceFile{{Name: "release.yaml", Content: buildAndDeployYAML}}}, &applied); len(applied.Problems) > 0 {
		t.Fatalf("%s", applied.Problems)
	}
	marta := d.connect(d.addPrincipal("user", "marta", ""))
	ask := func(verb string, req any) events.Answer {
		return d.testEngine.request(marta, events.UserSubject("marta", verb), req)
	}
	commits := []map[string]any{{"commit": "c3", "subject": "Round <totals>", "author": "ana@acme.example", "parents": []any{1}},
		{"commit": "c2", "subject": "Show the currency", "author": "kofi@acme.example", "parents": []any{-1}}}
	changes := func(run string) events.ChangeView {
		t.Helper()
		var c events.Changes
		d.asAdmin(events.VerbChanges, events.AskChanges{Run: run}, &c)
		if len(c.Changes) != 1 {
			t.Fatalf("got %+v", c)
		}
		return c.Changes[0]
	}
	starts := 0
	release := func(commit string, facts map[string]any) string {
		t.Helper()
		var r events.RunView
		starts++
		d.asAdmin(events.VerbStart, events.StartRun{ID: strconv.Itoa(starts), Workflow: "release", Inputs: map[string]any{"commit": commit}}, &r)
		facts["commit"] = commit
		d.completeBuild(r.ID, "artifact of "+commit, facts)
		d.awaitWaitReason(r.ID, "approval")
		return r.ID
	}

	first := release("c1", map[string]any{})
	if diff := cmp.Diff(events.ChangeView{Environment: "place", Repository: "/srv/shop", Commit: "c1", Note: "no commit of this repository is known to be deployed there"}, changes(first)); diff != "" {
		t.Errorf("the first release (-want +got)\n%s", diff)
	}
	d.approve(first, ask)
	d.completeDeploy(first, "artifact of c1")
	d.awaitHistory("artifact of c1")

	second := release("c3", map[string]any{"history": map[string]any{"commits": commits, "since": map[string]any{"c1": map[string]any{"bases": []any{"c1"}, "commits": 2}}}})
	want := events.ChangeView{Environment: "place", Repository: "/srv/shop", Deployed: "c1", Commit: "c3", Total: 2, Complete: true,
		Commits: []events.Commit{{Commit: "c3", Subject: "Round <totals>", Author: "ana"}, {Commit: "c2", Subject: "Show the currency", Author: "git:kofi@acme.example"}}}
	if diff := cmp.Diff(want, changes(second)); diff != "" {
		t.Errorf("at the approval (-want +got)\n%s", diff)
	}
	d.approve(second, ask)
	d.completeDeploy(second, "artifact of c3")
	d.awaitHistory("artifact of c3")
	if diff := cmp.Diff(want, changes(second)); diff != "" {
		t.Errorf("afterwards (-want +got)\n%s", diff)
	}

	aside := release("c4", map[string]any{"history": map[string]any{"commits": commits[:1], "since": map[string]any{"c3": map[string]any{"bases": []any{"c1"}, "commits": 1}}}})
	if c := changes(aside); c.Total != 1 || !c.Complete || c.Note != "c3 is on another branch, so its unmerged changes will be removed" {
		t.Errorf("from another branch: %+v", c)
	}

	want.Deployed, want.Commit, want.Back = "c3", "c1", true
	if diff := cmp.Diff(want, changes(release("c1", map[string]any{}))); diff != "" {
		t.Errorf("going back (-want +got)\n%s", diff)
	}
}
