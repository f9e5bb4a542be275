package workflows_test

import (
	"testing"

	"github.com/penstock-cd/penstock/workflows"
)

func TestExplain_CitesDecidingPermission(t *testing.T) {
	c := parseCatalog(t, companyYAML)
	run := func(name string) workflows.Resource { return workflows.RunOf(c.Workflows[name]) }
	env, doc := workflows.EnvironmentOf, workflows.DocumentOf
	for _, row := range []struct {
		who, action string
		on          workflows.Resource
		want        string
	}{
		{"ana", "environment.hold", env("pay-production"), "no: acme.yaml:17 gives ana environment.hold for shop-* only; allowed for li (acme.yaml:12)"},
		{"ana", "environment.hold", env("shop-production"), "yes: acme.yaml:17 gives ana environment.hold for shop-*"},
		{"li", "environment.hold", env("pay-production"), "yes: acme.yaml:12 gives li environment.hold"},
		{"ana", "environment.free", env("pay-production"), "no: acme.yaml:20 gives ana environment.free for environments labeled team: shop only; allowed for li (acme.yaml:12)"},
		{"ana", "run.start", run("shop-release"), "yes: acme.yaml:17 gives ana run.start for workflows shop-* and environments shop-*"},
		{"ana", "run.start", run("shop-thief"), "no: acme.yaml:17 gives ana run.start for workflows shop-* and environments shop-* only, and shop-thief can enter pay-production; allowed for li (acme.yaml:12)"},
		{"kim", "run.start", run("shop-release"), "no: acme.yaml:18 gives kim run.start for environment shop-staging only, and shop-release can enter shop-production; allowed for li (acme.yaml:12), ana (acme.yaml:17)"},
		{"kim", "run.start", run("shop-tidy"), "no: acme.yaml:18 gives kim run.start for environment shop-staging only, and shop-tidy enters no environment; allowed for li (acme.yaml:12), ana (acme.yaml:17)"},
		{"kim", "run.cancel", run("shop-preview"), "no: no permission gives kim run.cancel; allowed for li (acme.yaml:12), ana (acme.yaml:17)"},
		{"marta", "run.approve", run("shop-release"), "yes: acme.yaml:13 gives marta run.approve for environments *-production"},
		{"marta", "run.approve", run("shop-preview"), "no: acme.yaml:13 gives marta run.approve for environments *-production only, and shop-preview can enter shop-staging; allowed for li (acme.yaml:12)"},
		{"marta", "run.read", run("shop-release"), "yes: acme.yaml:13 gives marta run.approve for environments *-production, which includes reading the run"},
		{"aino", "run.read", run("shop-release"), "yes: acme.yaml:14 gives aino run.read"},
		{"marta", "run.read", run("shop-preview"), "no: acme.yaml:13 gives marta run.approve for environments *-production only, and shop-preview can enter shop-staging; allowed for li (acme.yaml:12), aino (acme.yaml:14), and others"},
		{"ana", "event.publish", workflows.Resource{}, "no: no permission gives ana event.publish; allowed for li (acme.yaml:12)"},
		{"ana", "definitions.apply", doc(c.Workflows["shop-tidy"]), "no: no permission gives ana definitions.apply; allowed for li (acme.yaml:12)"},
		{"li", "definitions.apply", doc(c.Roles[0]), "yes: acme.yaml:12 gives li definitions.apply"},
		{"zoe", "run.start", run("shop-release"), "no: no permission gives zoe run.start; allowed for li (acme.yaml:12), ana (acme.yaml:17)"},
		{"shop", "definitions.apply", doc(c.Workflows["shop-tidy"]), "yes: acme.yaml:19 gives shop definitions.apply for definitions Channel/shop-*, Scenario/*, Workflow/shop-* and environments shop-*"},
		{"shop", "definitions.apply", doc(c.Workflows["shop-thief"]), "no: acme.yaml:19 gives shop definitions.apply for definitions Channel/shop-*, Scenario/*, Workflow/shop-* and environments shop-* only, and shop-thief can enter pay-production; allowed for li (acme.yaml:12)"},
		{"shop", "definitions.apply", doc(c.Environments["shop-staging"]), "no: acme.yaml:19 gives shop definitions.apply for Workflow/shop-*, Scenario/*, Channel/shop-* only; allowed for li (acme.yaml:12)"},
		{"shop", "definitions.apply", doc(c.Roles[0]), "no: acme.yaml:19 gives shop definitions.apply for Workflow/shop-*, Scenario/*, Channel/shop-* only, and only users with all permissions can apply Roles; allowed for li (acme.yaml:12)"},
		{"tool", "definitions.apply", doc(c.Workflows["shop-tidy"]), "no: acme.yaml:16 is limited to nothing and does not give tool definitions.apply; allowed for li (acme.yaml:12)"},
	} {
		q := workflows.Question{Who: row.who, Roles: c.RolesOf(row.who), Action: row.action, On: row.on, Source: row.who == "shop" || row.who == "tool"}
		a := c.Explain(q)
		got := "no: " + a.String()
		if a.Allowed {
			got = "yes: " + a.String()
		}
		if got != row.want {
			t.Errorf("%s %s:\n  %s\n  %s", row.who, row.action, got, row.want)
		}
	}
}

// If no source owns the installation, permissions limited only by workflows are
// broader, and sources can apply everything.
func TestExplain_WithoutOwner(t *testing.T) {
	c := parseCatalog(t, `
kind: Roles
metadata: {name: people}
spec:
  roles: {shop: {users: [ana]}}
  permissions: [{roles: [shop], allow: [environment.hold], workflows: ['shop-*']}]
---
kind: Environment
metadata: {name: payroll}
`)
	hold := workflows.Question{Who: "ana", Roles: c.RolesOf("ana"), Action: "environment.hold", On: workflows.EnvironmentOf("payroll"), Widely: true}
	bring := workflows.Question{Who: "folder:/srv/shop", Source: true, Action: "definitions.apply", On: workflows.DocumentOf(c.Roles[0]), Widely: true}
	for _, row := range []struct {
		q    workflows.Question
		wide string
		own  string
	}{
		{hold, "acme.yaml:6 gives ana environment.hold everywhere, not only for shop-*, until this installation has an owner",
			"acme.yaml:6 is limited to workflows shop-* and does not give ana environment.hold; allowed only for administrators"},
		{bring, "any source can apply any definition until this installation has an owner",
			"no permission mentions folder:/srv/shop, so it can apply only Workflows, WorkflowTemplates and Scenarios; allowed only for administrators"},
	} {
		if a := c.Explain(row.q); !a.Allowed || a.String() != row.wide {
			t.Errorf("%t: %s", a.Allowed, a)
		}
		row.q.Widely = false
		if a := c.Explain(row.q); a.Allowed || a.String() != row.own {
			t.Errorf("%t: %s", a.Allowed, a)
		}
	}
}

func TestExplain_UnclaimedPool(t *testing.T) {
	c := parseCatalog(t, companyYAML+`
---
kind: Workflow
metadata: {name: shop-fast}
spec:
  initial: go
  states: {go: {task: command, with: {run: [make]}, pool: fast, environment: shop-staging, next: done}, done: {final: succeeded}}
`)
	on := workflows.DocumentOf(c.Workflows["shop-fast"])
	a := c.Explain(workflows.Question{Who: "shop", Source: true, Action: workflows.ActApply, On: on})
	want := "acme.yaml:19 gives shop definitions.apply for definitions Channel/shop-*, Scenario/*, Workflow/shop-* and environments shop-* only, and shop-fast uses pool fast, which no permission mentions; allowed for li (acme.yaml:12)"
	if a.Allowed || a.String() != want {
		t.Errorf("%t: %s", a.Allowed, a)
	}
}
