package workflows_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

// extraYAML adds to companyYAML: break-glass access, templates, a policy, a channel,
// a scenario, and roles with no effective permissions.
const extraYAML = `---
kind: Roles
metadata: {name: beside}
spec:
  roles: {on-call: {users: [otto]}, guest: {users: [gast]}, writer: {users: [wim]}, empty: {users: [ole]}}
  permissions:
    - {roles: [writer], allow: [definitions.apply], definitions: ['Channel/shop-*']}
    - {roles: [empty], allow: ['*'], environments: []}
---
kind: Environment
metadata: {name: glass-house}
spec: {breakGlass: {roles: [on-call]}, config: {url: there}}
---
kind: Workflow
metadata: {name: glazing}
spec: {extends: panes, states: {go: {environment: glass-house}}}
---
kind: WorkflowTemplate
metadata: {name: panes}
spec: {extends: frames}
---
kind: WorkflowTemplate
metadata: {name: frames}
spec:
  initial: go
  states: {go: {task: command, with: {run: [make]}, next: done}, done: {final: succeeded}}
---
kind: Channel
metadata: {name: shop-chat}
---
kind: Policy
metadata: {name: careful}
spec: {require: [{name: always, expression: 'true'}]}
---
kind: Scenario
metadata: {name: preview-works}
spec: {workflow: shop-preview, expect: {outcome: succeeded}}
`

func TestReader_FollowsPermissions(t *testing.T) {
	c := parseCatalog(t, companyYAML+extraYAML)
	runs := []string{"glazing", "shop-last", "shop-preview", "shop-release", "shop-thief", "shop-tidy"}
	documents := []string{"Channel/shop-chat", "Environment/glass-house", "Environment/pay-production", "Environment/shop-production", "Environment/shop-staging",
		"Policy/careful", "Roles/acme", "Scenario/preview-works", "TaskKind/command", "Workflow/glazing", "Workflow/shop-last", "Workflow/shop-preview", "Workflow/shop-release", "Workflow/shop-thief", "Workflow/shop-tidy",
		"WorkflowTemplate/frames", "WorkflowTemplate/panes"}
	all := strings.Join(runs, " ")
	for _, row := range []struct{ who, runs, without string }{
		{"li", all, ""},
		{"aino", all, ""},
		{"marta", "shop-last shop-release shop-thief", "Channel/shop-chat Environment/glass-house Roles/acme Scenario/preview-works Workflow/glazing Workflow/shop-preview Workflow/shop-tidy WorkflowTemplate/frames WorkflowTemplate/panes"},
		{"ana", "shop-last shop-preview shop-release shop-tidy", "Channel/shop-chat Environment/glass-house Environment/pay-production Roles/acme Workflow/glazing Workflow/shop-thief WorkflowTemplate/frames WorkflowTemplate/panes"},
		{"kim", "shop-preview", "Channel/shop-chat Environment/glass-house Environment/pay-production Environment/shop-production Roles/acme Workflow/glazing Workflow/shop-last Workflow/shop-release Workflow/shop-thief Workflow/shop-tidy WorkflowTemplate/frames WorkflowTemplate/panes"},
		{"otto", "glazing", "Channel/shop-chat Environment/pay-production Environment/shop-production Environment/shop-staging Roles/acme Scenario/preview-works Workflow/shop-last Workflow/shop-preview Workflow/shop-release Workflow/shop-thief Workflow/shop-tidy"},
		{"wim", "", "Environment/glass-house Environment/pay-production Environment/shop-production Environment/shop-staging Roles/acme Scenario/preview-works Workflow/glazing Workflow/shop-last Workflow/shop-preview Workflow/shop-release Workflow/shop-thief Workflow/shop-tidy WorkflowTemplate/frames WorkflowTemplate/panes"},
		{"gast", "", strings.Join(documents, " ")},
		{"ole", "", strings.Join(documents, " ")},
	} {
		r := c.Reader(c.RolesOf(row.who), false)
		var read, unread []string
		for _, name := range runs {
			if r.Run(name) {
				read = append(read, name)
			}
			if r.Event("", name) != r.Run(name) || r.Event("shop-staging", name) != r.Run(name) {
				t.Errorf("%s: events of %s are not read as its runs are", row.who, name)
			}
		}
		for _, name := range documents {
			if kind, name, _ := strings.Cut(name, "/"); !r.Document(kind, name) {
				unread = append(unread, kind+"/"+name)
			}
		}
		if got := strings.Join(read, " "); got != row.runs {
			t.Errorf("%s reads runs of %q, want %q", row.who, got, row.runs)
		}
		if got := strings.Join(unread, " "); got != row.without {
			t.Errorf("%s does not read\n%q, want\n%q", row.who, got, row.without)
		}
		everything, anything := slices.Contains([]string{"li", "aino"}, row.who), !slices.Contains([]string{"gast", "ole"}, row.who)
		if r.Everything() != everything || r.Event("", "") != everything || r.Anything() != anything || r.Event("shop-staging", "") != anything {
			t.Errorf("%s: everything %t, anything %t", row.who, r.Everything(), r.Anything())
		}
		if before := c.Reader(c.RolesOf(row.who), true); !before.Event("", "shop-thief") || !before.Anything() {
			t.Errorf("%s reads less where there is no owner", row.who)
		}
	}
}

func TestReader_Concurrent(t *testing.T) {
	t.Parallel()
	r := parseCatalog(t, companyYAML+extraYAML).Reader([]string{"on-call"}, false)
	var asking sync.WaitGroup
	for range 8 {
		asking.Go(func() {
			for i := range 500 {
				if r.Run(fmt.Sprint("gone-", i)) || !r.Run("glazing") || !r.Document("Environment", "glass-house") {
					t.Error("somebody else's answer")
				}
			}
		})
	}
	asking.Wait()
}
