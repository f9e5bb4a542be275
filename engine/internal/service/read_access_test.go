package service_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// twoTeamsYAML defines two teams that may each start their own workflow, and an
// auditor.
const twoTeamsYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec: {initial: done, states: {done: {final: succeeded}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: pay}
spec:
  initial: work
  states: {work: {task: command, with: {run: [make]}, environment: vault, next: done}, done: {final: succeeded}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: vault}
spec: {config: {account: numbered}, require: [{name: always, expression: 'true'}]}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: teams}
spec:
  roles: {shop: {users: [ana]}, pay: {users: [ben]}, auditor: {users: [aino]}}
  permissions:
    - {roles: [shop], allow: [run.start], workflows: [shop]}
    - {roles: [pay], allow: [run.start], workflows: [pay]}
    - {roles: [auditor], allow: [run.read]}
`

// teamsFixture is a test engine with two teams and a run for each.
type teamsFixture struct {
	*testEngine
	asUser    map[string]func(verb string, req any) events.Answer
	shop, pay events.RunView
}

func newTeamsFixture(t *testing.T) *teamsFixture {
	s := &teamsFixture{testEngine: startTestEngine(t, t.TempDir()), asUser: map[string]func(string, any) events.Answer{}}
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "teams.yaml", Content: twoTeamsYAML}}}, nil)
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "shop"}, &s.shop)
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "pay"}, &s.pay)
	for _, name := range []string{"ana", "ben", "aino", "prometheus"} {
		nc := s.connect(s.addPrincipal(bus.KindUser, name, ""))
		s.asUser[name] = func(verb string, req any) events.Answer { return s.request(nc, events.UserSubject(name, verb), req) }
	}
	return s
}

func TestReadEvents_FilteredByRunAccess(t *testing.T) {
	t.Parallel()
	s := newTeamsFixture(t)
	s.asAdmin(events.VerbEvents, events.ReadEvents{Run: s.pay.ID, Wait: 20_000}, nil) // wait until the last run's start event is published
	read := func(who string) (about []string) {
		var after uint64
		for {
			a := s.asUser[who](events.VerbEvents, events.ReadEvents{After: after, Types: []string{"run.started", "definition.applied"}, Wait: 100})
			var page events.EventPage
			if a.Status != events.StatusApplied || json.Unmarshal(a.Result, &page) != nil {
				t.Fatalf("%s: %+v", who, a)
			}
			for i := range page.Events {
				h, err := events.DecodeHappening(&page.Events[i])
				if err != nil {
					t.Fatal(err)
				}
				about = append(about, events.ShortType(page.Events[i].Type)+" "+h.Workflow)
			}
			if page.Next == after {
				return about
			}
			after = page.Next
		}
	}
	for who, want := range map[string]string{"ana": "run.started shop", "ben": "run.started pay", "aino": "definition.applied ,run.started shop,run.started pay"} {
		if got := strings.Join(read(who), ","); got != want {
			t.Errorf("%s reads %q, want %q", who, got, want)
		}
	}
	if a := s.asUser["ana"](events.VerbEvents, events.ReadEvents{Run: s.pay.ID}); a.Code != events.CodeDenied || !strings.Contains(a.Reason, "teams.yaml:25") {
		t.Errorf("the events of a run of others: %+v", a)
	}
	s.asAdmin(events.VerbOwner, events.NameOwner{None: true}, nil)
	if got := strings.Join(read("ana"), ","); !strings.Contains(got, "definition.applied ,run.started shop,run.started pay") {
		t.Errorf("without an owner ana reads %q", got)
	}
}

func TestRead_DeniedWithoutAnyPermission(t *testing.T) {
	t.Parallel()
	s := newTeamsFixture(t)
	for verb, req := range map[string]any{events.VerbList: nil, events.VerbGet: events.GetRun{Run: s.shop.ID}, events.VerbEvents: nil, events.VerbDefinitions: nil, events.VerbWorkflows: nil, events.VerbDrawing: events.Draw{Run: s.shop.ID}, events.VerbChanges: events.AskChanges{Run: s.shop.ID}, events.VerbTexts: nil,
		events.VerbEnvironments: nil, events.VerbServer: nil, events.VerbAccess: nil, events.VerbAuditReport: nil} {
		if a := s.asUser["prometheus"](verb, req); a.Code != events.CodeDenied || !strings.Contains(a.Reason, "/metrics") {
			t.Errorf("%s: %+v", verb, a)
		}
		if a := s.asUser["ana"](verb, req); a.Status != events.StatusApplied && verb != events.VerbAccess {
			t.Errorf("ana, %s: %+v", verb, a)
		}
	}
}

func TestEnvironmentConfig_RequiresRunAccess(t *testing.T) {
	t.Parallel()
	s := newTeamsFixture(t)
	show := events.ShowDefinition{Kind: "Environment", Name: "vault"}
	for who, sees := range map[string]bool{"ana": false, "ben": true, "aino": true} {
		for verb, req := range map[string]any{events.VerbShowDefinition: show, events.VerbTexts: nil} {
			a := s.asUser[who](verb, req)
			if text := string(a.Result); a.Status != events.StatusApplied || strings.Contains(text, "numbered") != sees || !strings.Contains(text, "always") {
				t.Errorf("%s, %s: %+v %s", who, verb, a, text)
			}
		}
	}
	eval := events.EvalRun{Run: s.shop.ID, Expression: "env.config", Environment: "vault"}
	if a := s.asUser["ana"](events.VerbEval, eval); a.Code != events.CodeDenied || !strings.Contains(a.Reason, "is not allowed to read the configuration of vault") {
		t.Errorf("ana: %+v", a)
	}
	if a := s.asUser["aino"](events.VerbEval, eval); !strings.Contains(string(a.Result), "numbered") {
		t.Errorf("aino: %+v", a)
	}
	var list events.Definitions
	s.asAdmin(events.VerbDefinitions, nil, &list)
	for _, d := range list.Definitions {
		if a := s.asUser["ana"](events.VerbTexts, events.ReadDefinitions{Digest: d.Digest}); (a.Status == events.StatusApplied) != (d.Name == "shop" || d.Kind == "Environment") {
			t.Errorf("%s %s by its digest: %+v", d.Kind, d.Name, a)
		}
	}
}
