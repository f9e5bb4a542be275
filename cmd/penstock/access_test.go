package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// accessSetup is a typical Roles configuration with the access that it should grant.
type accessSetup struct {
	roles  string
	checks []accessCheck
}

type accessCheck struct{ who, action, allowed, denied string }

// companyDefinitions has a company's workflows and environments. shop-preview enters
// only staging, and shop-release continues to production.
var companyDefinitions = environmentYAML("shop-staging") + environmentYAML("shop-production") + environmentYAML("payroll-production") +
	workflowYAML("shop-preview", "shop-staging") + workflowYAML("shop-release", "shop-staging", "shop-production") + workflowYAML("payroll", "payroll-production") + workflowYAML("tidy")

func environmentYAML(name string) string {
	return fmt.Sprintf("---\n{apiVersion: penstock/v1, kind: Environment, metadata: {name: %s}}\n", name)
}

func workflowYAML(name string, enters ...string) string {
	states, at := "", "go"
	for i, name := range enters {
		next := fmt.Sprintf("then%d", i)
		states += fmt.Sprintf("%s: {task: command, with: {run: [make]}, environment: %s, next: %s}, ", at, name, next)
		at = next
	}
	states += fmt.Sprintf("%s: {wait: {for: 1s}, next: done}, done: {final: succeeded}", at)
	return fmt.Sprintf("---\n{apiVersion: penstock/v1, kind: Workflow, metadata: {name: %s}, spec: {initial: go, states: {%s}}}\n", name, states)
}

const everyWorkflow = "shop-preview shop-release payroll tidy"
const everyEnvironment = "shop-staging shop-production payroll-production"

var accessSetups = map[string]accessSetup{
	"one person": {`
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {me: {identities: ['git:me@acme.example', 'penstock:admin']}}
  roles: {maintainer: {users: [me]}}
  permissions: [{roles: [maintainer], allow: ['*']}]
`, []accessCheck{
		{"me", "run.start", everyWorkflow, ""},
		{"me", "run.approve", everyWorkflow, ""},
		{"me", "definitions.apply", "Workflow/any Environment/any Roles/any", ""},
		{"git+https://git.acme.example/second.git", "definitions.apply", "Workflow/any Scenario/any", "Environment/any Channel/any Policy/any Roles/any"},
	}},
	"one team with three applications": {`
apiVersion: penstock/v1
kind: Roles
metadata: {name: team}
spec:
  roles: {lead: {users: [ana]}, team: {users: [ana, ben, cleo]}}
  permissions:
    - {roles: [lead], allow: ['*']}
    - {roles: [team], allow: [run.start, run.approve, run.cancel, run.retry, environment.hold]}
    - {sources: ['git+https://git.acme.example/*'], definitions: ['Workflow/*', 'Scenario/*', 'Environment/*', 'Channel/*']}
`, []accessCheck{
		{"ana", "run.start", everyWorkflow, ""}, {"ana", "run.approve", everyWorkflow, ""}, {"ana", "environment.hold", everyEnvironment, ""},
		{"ana", "environment.free", everyEnvironment, ""},
		{"ana", "definitions.apply", "Workflow/any Roles/any", ""},
		{"ben", "run.start", everyWorkflow, ""}, {"cleo", "run.approve", everyWorkflow, ""}, {"ben", "environment.hold", everyEnvironment, ""},
		{"ben", "environment.free", "", everyEnvironment},
		{"cleo", "definitions.apply", "", "Workflow/any Roles/any"},
		{"git+https://git.acme.example/shop.git", "definitions.apply", "Workflow/any Scenario/any Environment/any Channel/any", "Roles/any Policy/any TaskKind/any"},
	}},
	"a company and a contractor": {`
apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  roles:
    platform: {users: [li]}
    release-manager: {users: [marta, jonas]}
    auditor: {users: [aino]}
    shop: {users: [ana, ben]}
  permissions:
    - {roles: [platform], allow: ['*']}
    - {roles: [release-manager], allow: [run.approve], environments: ['*-production']}
    - {roles: [auditor], allow: [run.read]}
    - {pools: [production], environments: ['*-production']}
    - {sources: ['*'], definitions: []}    # a repository without its own permission can apply nothing
    - {roles: [shop], allow: [run.start, run.cancel, environment.hold], workflows: ['shop-*'], environments: ['shop-*']}
    - {sources: ['git+https://git.acme.example/shop.git#main:penstock'], definitions: ['Workflow/shop-*', 'Scenario/*', 'Channel/shop-*'], environments: ['shop-*']}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: contractors}
spec:
  roles: {contractor: {users: [kim]}}
  permissions: [{roles: [contractor], allow: [run.start, run.read, environment.hold], environments: [shop-staging]}]
`, []accessCheck{
		{"li", "run.start", everyWorkflow, ""}, {"li", "run.read", everyWorkflow, ""}, {"li", "run.approve", everyWorkflow, ""},
		{"li", "environment.hold", everyEnvironment, ""}, {"li", "definitions.apply", "Workflow/any Environment/any Roles/any", ""},
		{"marta", "run.start", "", everyWorkflow},
		{"marta", "run.read", "shop-release payroll", "shop-preview tidy"},
		{"jonas", "run.approve", "shop-release payroll", "shop-preview tidy"},
		{"jonas", "environment.hold", "", everyEnvironment}, {"jonas", "definitions.apply", "", "Workflow/any Roles/any"},
		{"aino", "run.read", everyWorkflow + " *", ""}, {"aino", "run.start", "", everyWorkflow}, {"aino", "run.approve", "", everyWorkflow},
		{"aino", "environment.hold", "", everyEnvironment}, {"aino", "definitions.apply", "", "Workflow/any Roles/any"},
		{"ana", "run.start", "shop-preview shop-release", "payroll tidy"}, {"ben", "run.read", "shop-preview shop-release", "payroll tidy *"},
		{"ana", "run.approve", "", everyWorkflow}, {"ben", "environment.hold", "shop-staging shop-production", "payroll-production"},
		{"ana", "definitions.apply", "", "Workflow/shop-new Roles/any"},
		{"git+https://git.acme.example/shop.git#main:penstock", "definitions.apply", "Workflow/shop-release Scenario/any Channel/shop-chat", "Workflow/payroll Workflow/tidy Environment/shop-staging Roles/any"},
		{"git+https://git.acme.example/tool.git", "definitions.apply", "", "Workflow/any Scenario/any"},
		{"kim", "run.start", "shop-preview", "shop-release payroll tidy"}, {"kim", "run.read", "shop-preview", "shop-release payroll tidy"},
		{"kim", "environment.hold", "shop-staging", "shop-production payroll-production"},
	}},
}

func TestAccess_TypicalSetups(t *testing.T) {
	for name, s := range accessSetups {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "all.yaml")
			if err := os.WriteFile(file, []byte(s.roles+companyDefinitions), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, a := range s.checks {
				for code, things := range map[int]string{exitOK: a.allowed, exitDenied: a.denied} {
					for _, thing := range strings.Fields(things) {
						if got := runCLI(t, "access", a.who, a.action, thing, "-f", file); got.code != code {
							t.Errorf("%s %s %s: exit %d, want %d: %s%s", a.who, a.action, thing, got.code, code, got.out, got.stderr)
						}
					}
				}
			}
		})
	}
}
