package service_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestRenameEnvironment_RunContinues(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	d := s.newDeployWorker()
	bring := func(version string) string {
		var r events.RunView
		s.asAdmin(events.VerbStart, events.StartRun{ID: version, Workflow: "bring", Inputs: map[string]any{"version": version}}, &r)
		return r.ID
	}
	first := bring("v1")
	d.awaitWaitReason(first, "worker")
	_, environment, _ := strings.Cut(deployWorkflowYAML, "---\n")
	renamed := strings.Replace(environment, "{name: place}", "{name: shop, formerly: [place]}", 1)
	var applied events.Applied
	s.asAdmin(events.VerbApply, events.Apply{ID: "renamed", Files: []events.SourceFile{{Name: "shop.yaml", Content: renamed}}}, &applied)
	if applied.Text != "" || len(applied.Meaning) != 1 || applied.Meaning[0].Text != "Environment shop: renamed from place" {
		t.Errorf("the change is %+v", applied)
	}
	d.completeDeploy(first, "v1")
	d.awaitHistory("v1") // query the history by the environment's former name
	second := bring("v2")
	d.completeDeploy(second, "v2")
	if got, h := d.awaitHistory("v2"); !slices.Equal(got, []string{"v2", "v1"}) || h.Environment != "shop" {
		t.Errorf("in %s ran %q", h.Environment, got)
	}
	for holds, verb := range []string{events.VerbEnvUnhold, events.VerbEnvHold} {
		name := []string{"shop", "place"}[holds]
		s.request(s.admin, events.AdminSubject("admin", verb), events.HoldEnvironment{ID: verb, Environment: name})
		var list events.Environments
		s.asAdmin(events.VerbEnvironments, struct{}{}, &list)
		if e := list.Environments; len(e) != 1 || e[0].Name != "shop" || e[0].Artifact != "v2" || e[0].Undefined || len(e[0].Holds) != holds {
			t.Errorf("after %s the environments are %+v", verb, e)
		}
	}
	var page events.EventPage
	s.asAdmin(events.VerbEvents, events.ReadEvents{Run: first, Types: []string{events.ShortType(events.EnvironmentDeployed)}, Wait: 20_000}, &page)
	if len(page.Events) != 1 || !strings.Contains(string(page.Events[0].Data), `"environment":"shop"`) {
		t.Errorf("the first run tells %s", page.Events)
	}
}
