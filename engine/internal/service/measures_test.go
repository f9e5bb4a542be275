package service_test

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

// awaitMeasures polls until the metrics count the given number of deployments,
// because the index lags slightly behind the store.
func (s *testEngine) awaitMeasures(q events.ReadMeasures, deployments int) (m events.Measures) {
	s.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		m = events.Measures{}
		if s.asAdmin(events.VerbMeasures, q, &m); m.Total.Deployments == deployments {
			return m
		}
	}
	s.Fatalf("%d deployments are not counted: %+v", deployments, m.Total)
	return m
}

func TestMeasures_MatchHistory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startTestEngine(t, dir)
	d := s.newDeployWorker()
	runs := map[string]string{}
	for _, version := range []string{"v1", "v2"} {
		var r events.RunView
		s.asAdmin(events.VerbStart, events.StartRun{ID: version, Workflow: "bring", Inputs: map[string]any{"version": version}}, &r)
		d.completeDeploy(r.ID, version)
		d.awaitHistory(version)
		runs[version] = r.ID
	}
	s.asAdmin(events.VerbRetry, events.RetryRun{ID: "back", Run: runs["v1"], From: "ship"}, nil)
	d.completeDeploy(runs["v1"], "v1")
	_, h := d.awaitHistory("v1")
	var stop events.RunView // a stop is not a deployment
	s.asAdmin(events.VerbEnvStop, events.StopEnvironment{ID: "s1", Environment: "place"}, &stop)
	d.completeDeploy(stop.ID, "")
	d.awaitHistory("")

	m := s.awaitMeasures(events.ReadMeasures{By: "week"}, len(h.Deployments))
	total := m.Total
	if total.Failed != 1 || total.Rework != 1 || total.Recovery.Of != 1 || total.LeadTime.Of != 2 || total.FromStart != 2 || !total.Few {
		t.Errorf("after a rollback: %+v", total)
	}
	if n := len(total.Weeks); n == 0 || total.Weeks[n-1].Deployments+total.Weeks[0].Deployments < 3 {
		t.Errorf("by week: %+v", total.Weeks)
	}
	if len(m.Environments) != 1 || m.Environments[0].Environment != "place" || len(m.Services) != 1 || m.Services[0].Service != "place" {
		t.Errorf("by environment and service: %+v", m)
	}
	if !slices.ContainsFunc(m.Time, func(s events.TimeSpent) bool {
		return s.Workflow == "bring" && s.State == "ship" && s.Environment == "place" && s.Tasks.Of == 2
	}) {
		t.Errorf("where the time goes: %+v", m.Time)
	}

	s.shutdown() // drops the in-memory cache; finished runs are in the bucket
	s = startTestEngine(t, dir)
	again := s.awaitMeasures(events.ReadMeasures{By: "week"}, 3)
	again.To = m.To
	if diff := cmp.Diff(m, again); diff != "" {
		t.Errorf("after a start (-before +after):\n%s", diff)
	}
}

func TestMeasures_RejectInvalidQueries(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	s.asAdmin(events.VerbApply, events.Apply{ID: "place", Files: []events.SourceFile{{Name: "place.yaml", Content: deployWorkflowYAML}}}, nil)
	now := time.Now()
	for _, c := range []struct {
		q    events.ReadMeasures
		code string
	}{
		{events.ReadMeasures{Environment: "nowhere"}, events.CodeNotFound},
		{events.ReadMeasures{Service: "none"}, events.CodeNotFound},
		{events.ReadMeasures{Zone: "Europe/Atlantis"}, events.CodeInvalid},
		{events.ReadMeasures{Zone: "Local"}, events.CodeInvalid},
		{events.ReadMeasures{By: "day"}, events.CodeInvalid},
		{events.ReadMeasures{From: now, To: now.Add(-time.Hour)}, events.CodeInvalid},
		{events.ReadMeasures{From: now.AddDate(-3, 0, 0), To: now.AddDate(-2, 0, 0)}, events.CodeInvalid},
	} {
		if a := s.request(s.admin, events.AdminSubject("admin", events.VerbMeasures), c.q); a.Code != c.code {
			t.Errorf("%+v: %+v", c.q, a)
		}
	}
	var m events.Measures
	s.asAdmin(events.VerbMeasures, json.RawMessage(`{"environment":"place","by":"week"}`), &m)
	if m.Total.Deployments != 0 || len(m.Total.Weeks) < 13 || len(m.Time) != 0 {
		t.Errorf("before any run: %+v", m)
	}
}
