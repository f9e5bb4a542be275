package run_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// In common.yaml, ana (also a developer), li and marta are release managers, and jonas
// (also an operator) and li are release leads. marta starts the run.
func TestEligibleApprovers_OnlyThoseWhoseApprovalCounts(t *testing.T) {
	const manager, lead = `approvals.exists(a, "release-manager" in a.roles)`, `approvals.exists(a, "release-lead" in a.roles)`
	for name, c := range map[string]struct {
		approval, require string
		decisions         []string // "USER DECISION"
		want              string
	}{
		"anyone":                    {want: "ana jonas li marta"},
		"role":                      {require: lead, want: "jonas li"},
		"role but not the starter":  {require: `approvals.exists(a, "release-manager" in a.roles && a.user != run.requestedBy)`, want: "ana li"},
		"two of a role":             {require: `approvals.filter(a, "release-lead" in a.roles).size() >= 2`, want: "jonas li"},
		"two with one of a role":    {require: `approvals.size() >= 2 && ` + lead, want: "ana jonas li marta"},
		"only the role is left":     {require: `approvals.size() >= 2 && ` + lead, decisions: []string{"ana " + events.Approve}, want: "jonas li"},
		"one of two roles is done":  {require: manager + " && " + lead, decisions: []string{"ana " + events.Approve}, want: "jonas li"},
		"three roles":               {require: manager + ` && approvals.exists(a, "operator" in a.roles) && approvals.exists(a, "developer" in a.roles)`, want: "ana jonas li marta"},
		"either alternative":        {require: `approvals.exists(a, "operator" in a.roles) || approvals.filter(a, "release-manager" in a.roles).size() >= 2`, want: "ana jonas li marta"},
		"named users":               {require: `approvals.exists(a, a.user == "ana") && approvals.exists(a, a.user == "li")`, want: "ana li"},
		"computed role":             {require: `approvals.exists(a, ("release-" + env.labels.by) in a.roles)`, want: "jonas li"},
		"exactly two":               {require: `approvals.size() == 2`, want: "ana jonas li marta"},
		"comment cannot be known":   {require: `approvals.exists(a, a.comment == "seen") || ` + lead, want: "ana jonas li marta"},
		"workflow rule":             {approval: "rule: '" + lead + "', ", want: "jonas li"},
		"seat is taken":             {approval: "quorum: [{role: release-manager, count: 1}, {role: release-lead, count: 1}], ", decisions: []string{"ana " + events.Approve}, want: "jonas li"},
		"voter can change seats":    {approval: "quorum: [{role: release-manager, count: 1}, {role: release-lead, count: 1}], ", decisions: []string{"li " + events.Approve}, want: "ana jonas marta"},
		"quorum implies the rule":   {approval: "quorum: [{role: release-lead, count: 2}], ", require: `approvals.size() >= 1`, want: "jonas li"},
		"rule needs more than that": {approval: "quorum: [{role: release-lead, count: 1}], ", require: `approvals.size() >= 2`, want: "ana jonas li marta"},
		"only an objection is left": {require: lead, decisions: []string{"ana " + events.RequestChanges, "li " + events.Approve}, want: "ana"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRunFixture(t, loadCatalog(t, parse.File{Name: "w.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Environment
metadata: {name: shop, labels: {by: lead}}
spec: {require: [{name: people, expression: '` + cmp.Or(c.require, "approvals.size() > 0") + `'}]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: approve
  states:
    approve: {approval: {` + c.approval + `environments: [shop], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: shop, strategy: recreate, artifact: 'sha256:aa'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`)}), "w")
			w.startRun("marta", nil)
			for _, d := range c.decisions {
				by, decision, _ := strings.Cut(d, " ")
				if a := w.submitDecision(d, by, decision, events.Decide{Content: w.openApprovalContent()}).Answer; a.Status != events.StatusApplied {
					t.Fatalf("%s: %+v", d, a)
				}
			}
			reason := w.waitReasons()[0]
			if got := strings.Join(reason.Can, " "); got != c.want {
				t.Errorf("can is %q, want %q", got, c.want)
			}
			for _, p := range reason.People {
				if asked := run.CanApprove(w.defs, w.state, record.Input{By: p.User}, w.clock); asked != p.Can || asked != slices.Contains(reason.Can, p.User) {
					t.Errorf("CanApprove is %v for %+v", asked, p)
				}
			}
		})
	}
}
