package run_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const (
	excludesAuthors = "quorum: [{role: release-manager, count: 1}], exclude: [authors]"
	fourEyes        = "environments: [guarded], quorum: [{role: release-manager, count: 1}]"
)

// buildForApproval returns a run that waits for an approval of a change by the given
// addresses.
func buildForApproval(t *testing.T, approval string, start record.Start, emails ...string) *runFixture {
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: fmt.Appendf(nil, `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  inputs: {commit: {type: string, default: c1}}
  initial: build
  states:
    build: {task: compile, next: approve, onFail: stopped}
    approve: {approval: {%s, expires: 24h}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: accounts}
spec:
  users: {li: {identities: ['github:4711', 'gitea:git.acme.example/3']}}
  permissions: [{roles: [release-manager], allow: [run.authors]}]
`, approval)}), "w")
	start.Run, start.Workflow = w.id, "w"
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "jonas", Start: &start})
	task := w.tasks["build"][0].ID
	w.startAttempt(task, "w1")
	w.reportResult(task, "w1", events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"digest": "sha256:aa"}, Facts: map[string]any{"authors": workflows.Normal(emails)}})
	return w
}

func (w *runFixture) approvers() string { return strings.Join(w.waitReasons()[0].Can, " ") }

func TestApproval_AuthorsByAccount(t *testing.T) {
	for name, c := range map[string]struct {
		approval, email string
		opener          *record.Account
		core            int
		want            string
	}{
		"private address":                 {excludesAuthors, "4711+old-login@users.noreply.github.com", nil, run.CoreVersion, "ana marta"},
		"same ID at another provider":     {excludesAuthors, "4711+li@users.noreply.git.acme.example", nil, run.CoreVersion, ""},
		"unknown address":                 {excludesAuthors, "li@laptop.example", nil, run.CoreVersion, ""},
		"unknown address, older run":      {excludesAuthors, "li@laptop.example", nil, 17, "ana li marta"},
		"unknown address, rule":           {fourEyes, "li@laptop.example", nil, run.CoreVersion, ""},
		"unknown address, no exclusion":   {"quorum: [{role: release-manager, count: 1}]", "li@laptop.example", nil, run.CoreVersion, "ana li marta"},
		"opener":                          {excludesAuthors, "ana@acme.example", &record.Account{ID: "github:4711"}, run.CoreVersion, "marta"},
		"unknown opener":                  {excludesAuthors, "ana@acme.example", &record.Account{ID: "github:9"}, run.CoreVersion, ""},
		"address with the opener's login": {excludesAuthors, "li@noreply.git.acme.example", &record.Account{ID: "gitea:git.acme.example/3", Login: "Li"}, run.CoreVersion, "ana marta"},
	} {
		w := buildForApproval(t, c.approval, record.Start{Core: c.core, Opener: c.opener}, c.email)
		if got := w.approvers(); got != c.want {
			t.Errorf("%s: %q can approve, want %q", name, got, c.want)
		}
		answer := w.submitDecision("1", "li", events.Approve, events.Decide{Content: w.openApprovalContent()}).Answer
		if (answer.Status == events.StatusApplied) != strings.Contains(c.want, "li") {
			t.Errorf("%s: li's approval gets %+v", name, answer)
		}
		w.verifyRecords()
	}
}

func TestDeclareAuthors_KeepsIdentifiedAuthors(t *testing.T) {
	w := buildForApproval(t, excludesAuthors, record.Start{Core: run.CoreVersion}, "ana@acme.example", "guest@else.example")
	w.submitDecision("1", "li", events.NameAuthors, events.Decide{Authors: []string{"git:guest@else.example"}})
	if got := w.approvers(); got != "marta" {
		t.Errorf("%q can approve, want marta", got)
	}
	if a := w.submitDecision("2", "marta", events.NameAuthors, events.Decide{Authors: []string{"zoe"}}).Answer; a.Code != events.CodeConflict {
		t.Errorf("a second list of authors gets %+v", a)
	}
	w.verifyRecords()
}

func TestIdentification_FollowsRenamedUser(t *testing.T) {
	const author = "git:guest@else.example"
	w := buildForApproval(t, excludesAuthors, record.Start{Core: run.CoreVersion}, "guest@else.example")
	w.applyInput(record.Input{ID: "1", Kind: record.InIdentify, By: "engine", Identified: []record.Identification{
		{Author: author, As: events.AuthorBot, V: 1, By: record.Person{Name: "former-name", Identities: []string{"github:4711"}}}}})
	if got := w.approvers(); got != "ana marta" {
		t.Errorf("%q can approve, want ana and marta", got)
	}
	w.verifyRecords()
}

func TestWhy_QuotesUnidentifiedAuthor(t *testing.T) {
	w := buildForApproval(t, excludesAuthors, record.Start{Core: run.CoreVersion}, "o'neil$x@else.example")
	if next := w.waitReasons()[0].Next[0]; !strings.HasPrefix(next, `penstock identify 'git:o'\''neil$x@else.example' --as`) {
		t.Errorf("why suggests %s", next)
	}
}

// A build skips the history if nothing needs its authors, and reports only the last one.
func TestFirstDeployment_RuleAddedAfterBuildHasUnknownAuthors(t *testing.T) {
	const workflow = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  steps:
    build: {task: build, with: {repository: 'https://git.acme.example/shop', commit: main}}
    approve: {approval: {environments: [first], quorum: [{role: release-manager, count: 1}], expires: 24h}}
    ship: {deploy: {environment: first, strategy: recreate, artifact: '${{ build.digest }}'}}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: accounts}
spec: {permissions: [{roles: [release-manager], allow: [run.authors]}]}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: first}
spec:
  target: {local: {}}
`
	const rule = "  require: [{name: four eyes, expression: 'approvals.exists(a, !(a.user in run.authors))'}]\n"
	w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(workflow)}), "w")
	w.applyInput(record.Input{ID: "start", Kind: record.InStart, By: "jonas", Start: &record.Start{Run: w.id, Workflow: "w", Core: run.CoreVersion}})
	task := w.tasks["build"][0].ID
	w.startAttempt(task, "w1")
	w.reportResult(task, "w1", events.Result{Outcome: events.Succeeded, Facts: map[string]any{"commit": "c3", "authors": []any{"ana@acme.example"}},
		Outputs: map[string]any{"digest": "sha256:aa", "size": 1, "durationMs": 1, "name": "shop", "commit": "c3", "sbom": "sha256:bb", "sbomComponents": 1}})
	w.activateCatalog(loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(workflow + rule)}))
	w.submitDecision("1", "marta", events.Approve, events.Decide{Content: w.openApprovalContent()})
	if why := fmt.Sprintf("%+v", w.waitReasons()); w.state.At != "approve" || !strings.Contains(why, "added after the build started") {
		t.Fatalf("the run is in state %s: %s", w.state.At, why)
	}
	w.submitDecision("2", "ana", events.NameAuthors, events.Decide{Authors: []string{"marta"}})
	if w.state.At != "approve" {
		t.Fatal("the approval of an author counted")
	}
	w.submitDecision("3", "li", events.Approve, events.Decide{Content: w.openApprovalContent()})
	if w.state.At != "ship" {
		t.Errorf("after li's approval, the run is in state %s: %+v", w.state.At, w.waitReasons())
	}
	w.verifyRecords()
}
