package service_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

// unrelatedWorkflowYAML lets ana start and read only a workflow that deploys
// nothing.
const unrelatedWorkflowYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: idle}
spec: {initial: done, states: {done: {final: succeeded}}}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {idler: {users: [ana]}}
  permissions: [{roles: [idler], allow: [run.start], workflows: [idle]}, {roles: [idler], allow: [environment.hold], environments: [place]}]
`

func TestListEnvironments_ShowsDeploymentQueueAndFreeze(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	d := s.newDeployWorker()
	from, to := time.Now().UTC().AddDate(0, 0, 30).Truncate(24*time.Hour), time.Now().UTC().AddDate(0, 0, 32).Truncate(24*time.Hour)
	labelled := strings.Replace(deployWorkflowYAML, "metadata: {name: place}\nspec: {target: {local: {}}}",
		"metadata: {name: place, description: where shops are, labels: {service: shop}}\nspec: {target: {local: {}}, windows: {freeze: [{from: '"+
			from.Format(time.DateOnly)+"', to: '"+to.AddDate(0, 0, -1).Format(time.DateOnly)+"', reason: year end}]}}", 1)
	for name, text := range map[string]string{"place.yaml": labelled, "idle.yaml": unrelatedWorkflowYAML} {
		var applied events.Applied
		if d.asAdmin(events.VerbApply, events.Apply{ID: name, Files: []events.SourceFile{{Name: name, Content: text}}}, &applied); len(applied.Problems) > 0 {
			t.Fatalf("%s", applied.Problems)
		}
	}
	ana := d.connect(d.addPrincipal("user", "ana", ""))
	var runs []string
	for _, version := range []string{"1", "2", "3"} {
		var r events.RunView
		d.asAdmin(events.VerbStart, events.StartRun{ID: version, Workflow: "bring", Inputs: map[string]any{"version": version}}, &r)
		if runs = append(runs, r.ID); version == "1" {
			d.completeDeploy(r.ID, version)
			d.awaitHistory(version)
		} else if version == "2" {
			d.awaitWaitReason(r.ID, "worker") // make sure that this run has the lock before the next run starts
		}
	}
	d.awaitWaitReason(runs[2], "lock")

	find := func(a events.Answer) events.EnvironmentView {
		t.Helper()
		var list events.Environments
		if err := json.Unmarshal(a.Result, &list); err != nil {
			t.Fatalf("%+v: %v", a, err)
		}
		i := slices.IndexFunc(list.Environments, func(e events.EnvironmentView) bool { return e.Name == "place" })
		if i < 0 {
			t.Fatalf("got %+v", list)
		}
		return list.Environments[i]
	}
	e := events.EnvironmentView{}
	for end := time.Now().Add(time.Minute); len(e.Queue) == 0 && time.Now().Before(end); { // the environment learns of the request asynchronously
		e = find(d.testEngine.request(d.admin, events.AdminSubject("admin", events.VerbEnvironments), nil))
	}
	if e.Description != "where shops are" || !cmp.Equal(e.Labels, map[string]string{"service": "shop"}) || !cmp.Equal(e.May, []string{"hold", "free"}) {
		t.Errorf("got %+v", e)
	}
	if f := e.Freeze; f == nil || f.Reason != "year end" || !f.From.Equal(from) || !f.To.Equal(to) {
		t.Errorf("the freeze is %+v", f)
	}
	if e.Deployed == nil || e.Deployed.Title != "bring 1" || e.Deployed.StartedBy != "admin" || e.Holder != runs[1] || len(e.Queued) != 1 || e.Queued[0].Title != "bring 3" {
		t.Errorf("deployed %+v, queued %+v", e.Deployed, e.Queued)
	}
	e = find(d.testEngine.request(ana, events.UserSubject("ana", events.VerbEnvironments), nil))
	if e.Deployed == nil || e.Deployed.Artifact != "1" || e.Deployed.Title != "" || len(e.Queued) != 0 || !cmp.Equal(e.May, []string{"hold"}) {
		t.Errorf("ana sees %+v, %+v", e, e.Deployed)
	}
}
