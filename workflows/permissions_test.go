package workflows_test

import (
	"os"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// companyYAML defines a platform team, product teams, auditors and production
// workers.
const companyYAML = `
kind: Roles
metadata: {name: acme}
spec:
  roles:
    platform: {users: [li]}
    release-manager: {users: [marta]}
    auditor: {users: [aino]}
    shop: {users: [ana]}
    contractor: {users: [kim]}
  permissions:
    - {roles: [platform], allow: ['*']}
    - {roles: [release-manager], allow: [run.approve], environments: ['*-production']}
    - {roles: [auditor], allow: [run.read]}
    - {pools: [production], environments: ['*-production']}
    - {sources: ['*'], definitions: []}
    - {roles: [shop], allow: [run.start, run.cancel, environment.hold], workflows: ['shop-*'], environments: ['shop-*']}
    - {roles: [contractor], allow: [run.start, run.read, environment.hold], environments: [shop-staging]}
    - {sources: [shop], definitions: ['Workflow/shop-*', 'Scenario/*', 'Channel/shop-*'], environments: ['shop-*']}
    - {roles: [shop], allow: [environment.free], labels: {team: shop}}
---
kind: Environment
metadata: {name: shop-staging, labels: {team: shop}}
---
kind: Environment
metadata: {name: shop-production}
---
kind: Environment
metadata: {name: pay-production}
---
kind: Workflow
metadata: {name: shop-preview}
spec:
  initial: go
  states: {go: {task: command, with: {run: [make]}, environment: shop-staging, next: done}, done: {final: succeeded}}
---
kind: Workflow
metadata: {name: shop-release}
spec:
  initial: go
  states:
    go: {task: command, with: {run: [make]}, environment: shop-staging, next: more}
    more: {workflow: {name: shop-last}, next: done}
    done: {final: succeeded}
---
kind: Workflow
metadata: {name: shop-last}
spec:
  initial: go
  states: {go: {task: command, with: {run: [make]}, environment: shop-production, next: done}, done: {final: succeeded}}
---
kind: Workflow
metadata: {name: shop-tidy}
spec:
  initial: go
  states: {go: {task: command, with: {run: [make]}, next: done}, done: {final: succeeded}}
---
kind: Workflow
metadata: {name: shop-thief}
spec:
  initial: go
  states: {go: {task: command, with: {run: [make]}, environment: pay-production, next: done}, done: {final: succeeded}}
`

// parseCatalog parses definitions that omit apiVersion.
func parseCatalog(t *testing.T, text string) *workflows.Catalog {
	t.Helper()
	set, problems := parse.Files([]parse.File{{Name: "acme.yaml", Content: []byte("apiVersion: penstock/v1" + strings.ReplaceAll(text, "\n---\n", "\n---\napiVersion: penstock/v1\n"))}})
	for _, p := range problems {
		if !p.Warning {
			t.Fatal(p)
		}
	}
	return set.Catalog()
}

func TestPermits_RespectsLimits(t *testing.T) {
	c := parseCatalog(t, companyYAML)
	run := func(name string) workflows.Resource { return workflows.RunOf(c.Workflows[name]) }
	env := workflows.EnvironmentOf
	for _, row := range []struct {
		who, action string
		on          workflows.Resource
		may         bool
	}{
		{"li", "environment.free", env("pay-production"), true},
		{"li", "event.publish", workflows.Resource{}, true},
		{"marta", "run.approve", workflows.ApprovalOf(c.Workflows["shop-release"], []string{"shop-production"}), true},
		{"marta", "run.approve", workflows.ApprovalOf(c.Workflows["shop-release"], []string{"shop-staging"}), false},
		{"marta", "run.approve", run("shop-release"), false}, // the workflow also enters staging
		{"marta", "run.approve", run("shop-last"), true},
		{"marta", "run.approve", run("shop-tidy"), false}, // the workflow enters no environment
		{"marta", "run.start", run("shop-last"), false},
		{"aino", "run.read", run("shop-tidy"), true},
		{"ana", "run.start", run("shop-release"), true},
		{"ana", "run.start", run("shop-tidy"), true},
		{"ana", "run.start", run("shop-thief"), false},
		{"ana", "environment.hold", env("shop-production"), true},
		{"ana", "environment.hold", env("pay-production"), false},
		{"ana", "environment.free", env("shop-staging"), true},
		{"ana", "environment.free", env("shop-production"), false},
		{"ana", "event.publish", workflows.Resource{}, false},
		{"kim", "run.start", run("shop-preview"), true},
		{"kim", "run.start", run("shop-release"), false}, // a child run enters production
		{"kim", "environment.hold", env("shop-staging"), true},
		{"kim", "environment.hold", env("shop-production"), false},
	} {
		if got := c.Permits(c.RolesOf(row.who), row.action, row.on); got != row.may {
			t.Errorf("%s %s %+v: %t", row.who, row.action, row.on, got)
		}
	}
	lines := c.Roles[0].Spec.Permissions
	for _, row := range []struct {
		line int
		on   workflows.Resource
		fits bool
	}{
		{3, workflows.TaskOf(c.Workflows["shop-last"], "shop-production"), true},
		{3, workflows.TaskOf(c.Workflows["shop-release"], "shop-staging"), false},
		{3, workflows.TaskOf(c.Workflows["shop-tidy"], ""), false},
		{4, workflows.DocumentOf(c.Workflows["shop-tidy"]), false},
		{7, workflows.DocumentOf(c.Workflows["shop-tidy"]), true},
		{7, workflows.DocumentOf(c.Workflows["shop-release"]), true},
		{7, workflows.DocumentOf(c.Workflows["shop-thief"]), false},
		{7, workflows.DocumentOf(c.Environments["shop-staging"]), false},
		{7, workflows.DocumentOf(c.Roles[0]), false},
	} {
		if got := c.Covers(lines[row.line], row.on); got != row.fits {
			t.Errorf("line %d %+v: %t", row.line, row.on, got)
		}
	}
}

// The example in docs/permissions.md must grant what the page's table says.
func TestPermissionsPage_MatchesTable(t *testing.T) {
	page, err := os.ReadFile("../docs/permissions.md")
	if err != nil {
		t.Fatal(err)
	}
	_, example, _ := strings.Cut(string(page), "```yaml\n")
	example, _, _ = strings.Cut(example, "```")
	_, others, _ := strings.Cut(companyYAML, "\n---\n")
	set, problems := parse.Files([]parse.File{{Name: "acme.yaml", Content: []byte(example)},
		{Name: "others.yaml", Content: []byte("apiVersion: penstock/v1\n" + strings.ReplaceAll(others, "\n---\n", "\n---\napiVersion: penstock/v1\n"))}})
	if parse.Failed(problems) {
		t.Fatal(parse.Text(problems))
	}
	c := set.Catalog()
	const shop = "git+https://git.acme.example/shop.git#main:penstock"
	start := workflows.RunOf(c.Workflows["shop-preview"])
	approve := workflows.ApprovalOf(c.Workflows["shop-last"], []string{"shop-production"})
	ours, payroll := workflows.EnvironmentOf("shop-staging"), workflows.EnvironmentOf("pay-production")
	for who, want := range map[string]string{"li": "start read approve hold hold-payroll bring", "marta": "approve", "aino": "read", "ana": "start hold"} {
		var may []string
		for _, can := range []struct {
			what, action string
			on           workflows.Resource
		}{{"start", workflows.ActRunStart, start}, {"read", workflows.ActRunRead, start}, {"approve", workflows.ActRunApprove, approve},
			{"hold", workflows.ActEnvHold, ours}, {"hold-payroll", workflows.ActEnvHold, payroll}, {"bring", workflows.ActApply, workflows.DocumentOf(c.Roles[0])}} {
			if c.Permits(c.RolesOf(who), can.action, can.on) {
				may = append(may, can.what)
			}
		}
		if got := strings.Join(may, " "); got != want {
			t.Errorf("%s may %s, want %s", who, got, want)
		}
	}
	for _, row := range []struct {
		source string
		doc    any
		brings bool
	}{{shop, c.Workflows["shop-preview"], true}, {shop, c.Workflows["shop-thief"], false}, {shop, c.Environments["shop-staging"], false},
		{shop, c.Roles[0], false}, {"git+https://git.acme.example/other.git", c.Workflows["shop-preview"], false}} {
		if got := c.SourceBrings(row.source, workflows.DocumentOf(row.doc)); got != row.brings {
			t.Errorf("%s brings %T: %t", row.source, row.doc, got)
		}
	}
}

func TestPermitsWidely_WorkflowOnlyLimit(t *testing.T) {
	c := &workflows.Catalog{Roles: []*workflows.Roles{{Spec: workflows.RolesSpec{
		Roles:       map[string]*workflows.Role{"shop": {Users: []string{"ana"}}},
		Permissions: []*workflows.Permission{{Roles: []string{"shop"}, Allow: []string{"*"}, Workflows: []string{"shop*"}}},
	}}}}
	on := workflows.EnvironmentOf("payroll")
	if c.Permits([]string{"shop"}, workflows.ActEnvFree, on) {
		t.Error("a line for workflows gives an environment")
	}
	if !c.PermitsWidely([]string{"shop"}, workflows.ActEnvFree, on) {
		t.Error("a line that was there before gives less than it did")
	}
	if c.PermitsWidely([]string{"shop"}, workflows.ActRunStart, workflows.RunOf(&workflows.Workflow{Metadata: workflows.Metadata{Name: "payroll"}})) {
		t.Error("it gives another workflow")
	}
}
