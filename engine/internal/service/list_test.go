package service_test

import (
	"crypto/rand"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
)

const waitScenariosYAML = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: migrate}
spec: {runs: once}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: frozen}
spec: {windows: {freeze: [{from: "2020-01-01", to: "2199-12-31", reason: year end}]}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: held}
spec: {}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: busy}
spec: {}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: wrong}
spec: {require: [{name: four eyes, expression: 'size(approvals) > int(run.title)'}]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: asks}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: managers, count: 1}], exclude: [starter], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: unclear}
spec:
  initial: ask
  states:
    ask: {approval: {environments: [wrong], quorum: [{role: managers, count: 1}]}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: roles}
spec:
  roles: {managers: {users: [marta, jonas]}, developers: {users: [ana]}}
  permissions: [{roles: [managers], allow: [run.approve, run.read]}, {roles: [developers], allow: [run.read]}]
`

// enterEnvironmentYAML is a workflow that enters the environment ENV.
const enterEnvironmentYAML = `
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: into-ENV}
spec:
  initial: go
  states:
    go: {task: migrate, environment: ENV, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

// TestListRuns_SummarizesStatus lists runs with every kind of wait reason.
func TestListRuns_SummarizesStatus(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	text := waitScenariosYAML
	for _, env := range []string{"frozen", "held", "busy"} {
		text += strings.ReplaceAll(enterEnvironmentYAML, "ENV", env)
	}
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: text}}}, nil)
	marta, ana := s.connect(s.addPrincipal("user", "marta", "")), s.connect(s.addPrincipal("user", "ana", ""))
	start := func(workflow string) string {
		var v events.RunView
		s.asAdmin(events.VerbStart, events.StartRun{ID: rand.Text(), Workflow: workflow}, &v)
		return v.ID
	}
	s.asAdmin(events.VerbEnvHold, events.HoldEnvironment{ID: "h", Environment: "held", Reason: "database upgrade"}, nil)
	first := start("into-busy")
	s.awaitActivity(first, events.DoingWaits) // the first run holds the lock and waits for a worker
	paused := start("asks")
	s.asAdmin(events.VerbPause, events.PauseRun{ID: "p", Run: paused, Reason: "lunch"}, nil)
	ended := start("asks")
	s.asAdmin(events.VerbCancel, events.CancelRun{ID: "c", Run: ended, Reason: "too late"}, nil)
	for _, c := range []struct{ run, doing, status, short string }{
		{first, events.DoingWaits, "running", "Waiting for a worker in pool default to run the migrate task"},
		{start("into-busy"), events.DoingQueued, "running", "Waiting for the lock on busy. Run " + first},
		{start("into-frozen"), events.DoingFrozen, "running", "Waiting for frozen to open: deployments are frozen (year end)"},
		{start("into-held"), events.DoingHeld, "running", "Waiting for held to open: admin put it on hold (database upgrade)"},
		{start("asks"), events.DoingPeople, "waiting", "Waiting for managers to approve"},
		{start("unclear"), events.DoingStuck, "waiting", "Waiting for approval of wrong: needs 1 approval from managers; cannot evaluate rule \"four eyes\" of wrong"},
		{paused, events.DoingPaused, "waiting", "[ask] Paused by admin"},
		{ended, "", "done", "Canceled by admin: too late"},
	} {
		if c.doing == events.DoingQueued {
			s.awaitWaitReason(c.run, "lock") // the summary includes the queue position, so wait until it is known
		}
		v := s.awaitActivity(c.run, c.doing)
		if v.Status != c.status || !strings.HasPrefix(v.Short, c.short) || c.doing != "" && v.Since == nil || v.Steps == 0 || (v.Seats != nil) != (c.doing == events.DoingPeople) {
			t.Errorf("got %q in %+v, want %+v", v.Short, v, c)
		}
		var why events.WhyView
		if s.asAdmin(events.VerbWhy, events.GetRun{Run: c.run}, &why); why.Short != v.Short || why.Run.Doing != v.Doing || strings.Contains(v.Short, ".yaml:") {
			t.Errorf("why says %q, %s; the list %q, %s", why.Short, why.Run.Doing, v.Short, v.Doing)
		}
	}
	var why events.WhyView
	s.asAdmin(events.VerbWhy, events.GetRun{Run: start("asks")}, &why)
	people := []events.PersonView{
		{User: "ana", Roles: []string{"developers"}, Code: events.CannotPermission, Reason: "ana may not approve runs of asks: no permission for developers"},
		{User: "jonas", Roles: []string{"managers"}, Code: events.CannotCredential, Reason: "jonas has no credential"},
		{User: "marta", Roles: []string{"managers"}, Can: true},
	}
	if d := cmp.Diff(people, why.Waiting[0].People); d != "" {
		t.Errorf("who can decide (-want +got):\n%s", d)
	}
	if d := cmp.Diff([]events.SeatView{{Role: "managers", Count: 1}}, why.Waiting[0].Seats); d != "" {
		t.Errorf("seats (-want +got):\n%s", d)
	}
	var me events.Me
	if a := s.request(ana, events.UserSubject("ana", events.VerbMe), nil); json.Unmarshal(a.Result, &me) != nil || len(me.Grants) != 1 {
		t.Fatalf("%+v", a)
	}
	me.Grants[0] = events.Grant{May: me.Grants[0].May}
	if d := cmp.Diff(events.Me{ReadsEverything: true, Name: "ana", Credential: "ana", Kind: "user", Roles: []string{"developers"}, Grants: []events.Grant{{May: []string{"run.read"}}}}, me); d != "" {
		t.Errorf("ana is (-want +got):\n%s", d)
	}
	for who, nc := range map[string]*nats.Conn{"marta": marta, "ana": ana} {
		var list events.RunList
		a := s.request(nc, events.UserSubject(who, events.VerbList), events.ListRuns{Workflow: "asks", Status: "waiting"})
		if err := json.Unmarshal(a.Result, &list); err != nil || len(list.Runs) != 3 {
			t.Fatalf("%s: %+v, %v", who, a, err)
		}
		for _, v := range list.Runs {
			if v.You != (who == "marta") {
				t.Errorf("%s can decide on %+v", who, v)
			}
		}
	}
}

// TestListRuns_Filters reads the results one page at a time, as clients do.
func TestListRuns_Filters(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: waitScenariosYAML + authorsRoleYAML + strings.ReplaceAll(enterEnvironmentYAML, "ENV", "busy")}}}, nil)
	people := map[string]*nats.Conn{"marta": s.connect(s.addPrincipal("user", "marta", "")), "ana": s.connect(s.addPrincipal("user", "ana", ""))}
	ids := map[string]string{}
	for _, name := range []string{"into-busy 1", "asks 1", "into-busy 2", "asks 2"} {
		var v events.RunView
		workflow, _, _ := strings.Cut(name, " ")
		s.asAdmin(events.VerbStart, events.StartRun{ID: rand.Text(), Workflow: workflow}, &v)
		ids[v.ID] = name
		if name == "asks 1" {
			a := s.request(people["marta"], events.UserSubject("marta", events.VerbDecide), events.Decide{ID: "d", Run: v.ID, Decision: events.Approve, Content: v.Waiting[0].Content})
			if a.Status != events.StatusApplied {
				t.Fatalf("%+v", a)
			}
		}
	}
	first := slices.Collect(maps.Keys(ids))[0]
	for _, c := range []struct {
		as   string
		q    events.ListRuns
		want string
	}{
		{"marta", events.ListRuns{Mine: true}, "asks 2"},
		{"ana", events.ListRuns{Mine: true}, ""},
		{"ana", events.ListRuns{Environment: "busy"}, "into-busy 2, into-busy 1"},
		{"ana", events.ListRuns{By: "admin", Status: "done"}, "asks 1"},
		{"ana", events.ListRuns{By: "marta"}, ""},
		{"ana", events.ListRuns{Text: "INTO"}, "into-busy 2, into-busy 1"},
		{"ana", events.ListRuns{Text: first}, ids[first]},
		{"ana", events.ListRuns{Since: time.Now().Add(-time.Hour), Workflow: "asks"}, "asks 2, asks 1"},
		{"ana", events.ListRuns{Since: time.Now().Add(time.Hour)}, ""},
	} {
		var found []string
		for c.q.Limit = 1; ; {
			var page events.RunList
			a := s.request(people[c.as], events.UserSubject(c.as, events.VerbList), c.q)
			if err := json.Unmarshal(a.Result, &page); err != nil || len(page.Runs) > 1 {
				t.Fatalf("%+v: %+v, %v", c.q, a, err)
			}
			for _, v := range page.Runs {
				found = append(found, ids[v.ID])
			}
			if c.q.Cursor = page.Next; page.Next == "" {
				break
			}
		}
		if got := strings.Join(found, ", "); got != c.want {
			t.Errorf("%s finds %q by %+v, want %q", c.as, got, c.q, c.want)
		}
	}
	for id, name := range ids {
		if name != "asks 2" {
			continue
		}
		said := events.Decide{ID: "a", Run: id, Decision: events.NameAuthors, Authors: []string{"jonas"}}
		if a := s.request(people["marta"], events.UserSubject("marta", events.VerbDecide), said); a.Status != events.StatusApplied {
			t.Fatalf("%+v", a)
		}
		var page events.RunList
		if s.asAdmin(events.VerbList, events.ListRuns{By: "jonas"}, &page); len(page.Runs) != 1 || page.Runs[0].ID != id {
			t.Errorf("jonas, who was named since the last search, wrote %+v", page.Runs)
		}
	}
}

// authorsRoleYAML lets marta declare the authors of a change.
const authorsRoleYAML = `---
apiVersion: penstock/v1
kind: Roles
metadata: {name: knows}
spec: {roles: {historian: {users: [marta]}}, permissions: [{roles: [historian], allow: [run.authors]}]}
`

// awaitActivity waits until a run's Doing field has the given value, and returns its
// list entry.
func (s *testEngine) awaitActivity(run, doing string) events.RunView {
	s.Helper()
	var last events.RunView
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		var list events.RunList
		s.asAdmin(events.VerbList, events.ListRuns{}, &list)
		for _, v := range list.Runs {
			if v.ID != run {
				continue
			}
			if last = v; v.Doing == doing {
				return v
			}
		}
	}
	s.Fatalf("run %s does not come to %q; the last one seen is %+v", run, doing, last)
	return last
}
