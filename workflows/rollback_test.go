package workflows_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

const twoServices = `
kind: Roles
metadata: {name: people}
spec: {roles: {oncall: {users: [otto]}, guest: {users: [gus]}}}
---
kind: Environment
metadata: {name: production}
spec: {rollback: {roles: [oncall], reviewWithin: 24h}}
---
kind: Environment
metadata: {name: network}
spec: {rollback: {disabled: true, reason: apply a new plan}}
---
kind: Workflow
metadata: {name: release}
spec:
  initial: build
  states:
    build:
      parallel:
        web: {task: build, with: {repository: web, commit: c}}
        worker: {task: build, with: {repository: worker, commit: c}}
      next: ship
      onFail: done
    ship:
      deploy: {environment: production, strategy: recreate, artifacts: {worker: '${{ build.worker.digest }}', web: '${{ build.web.digest }}'}}
      next: done
      onFail: done
    done: {final: succeeded}
`

func TestDeploysTo_NamedArtifacts(t *testing.T) {
	c := parseCatalog(t, twoServices)
	var got []string
	for _, p := range c.DeploysTo(c.Workflows["release"].Ordered()) {
		got = append(got, strings.Join(p.Artifact.Refs()[0], ".")+" to "+strings.Join(p.Environments, ","))
	}
	if diff := cmp.Diff([]string{"build.web.digest to production", "build.worker.digest to production"}, got); diff != "" {
		t.Errorf("want -, got +:\n%s", diff)
	}
}

func TestRollbackRoles_GrantAndRead(t *testing.T) {
	c := parseCatalog(t, twoServices)
	if got := c.GrantsOf("otto"); len(got) != 1 || !slices.Equal(got[0].May, []string{events.VerbEnvRollback}) || got[0].For != "environments production" {
		t.Errorf("otto has %+v, want the rollback of production", got)
	}
	for role, want := range map[string]bool{"oncall": true, "guest": false} {
		if r := c.Reader([]string{role}, false); r.Run("release") != want || r.Anything() != want {
			t.Errorf("%s reads the run: %t, anything: %t; want %t", role, r.Run("release"), r.Anything(), want)
		}
	}
	if c.Permits([]string{"oncall"}, workflows.ActRunStart, workflows.RunOf(c.Workflows["release"])) {
		t.Error("a rollback role may start runs")
	}
}

func TestEnvironmentWords_Rollback(t *testing.T) {
	c := parseCatalog(t, twoServices)
	for name, want := range map[string]string{
		"production": "oncall may roll production back to its previous version without waiting for approvals or windows, with a review within 1d",
		"network":    "network cannot be rolled back or restarted: apply a new plan",
	} {
		if got := c.Environments[name].Words(c, "release"); !slices.Contains(got, want) {
			t.Errorf("%s: %q, want %q among them", name, got, want)
		}
	}
}
