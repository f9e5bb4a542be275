package service_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const bannerFlagYAML = `apiVersion: penstock/v1
kind: Environment
metadata: {name: shop, formerly: [place]}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: banner, description: what is new}
spec: {shares: {shop: 100}}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {product: {users: [ana, li]}, reader: {users: [ben]}}
  permissions: [{roles: [product], allow: [environment.hold], environments: ['*@shop']}, {roles: [reader], allow: [run.read]}]
`

func TestFlagOff_IsImmediateAndAudited(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startTestEngine(t, dir)
	var applied events.Applied
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "banner.yaml", Content: bannerFlagYAML}}}, &applied)
	if applied.Text != "" {
		t.Fatal(applied.Text)
	}
	ask := func(who, verb string, req any) events.Answer {
		return s.request(s.connect(s.addPrincipal("user", who, "")), events.UserSubject(who, verb), req)
	}
	gets := func(want, why string) {
		t.Helper()
		var e events.FlagEvaluation
		s.asAdmin(events.VerbFlagEval, events.EvalFlag{Flag: "banner", Environment: "place"}, &e)
		if e.Variant != want || e.Value != (want == "on") || e.Why != why {
			t.Errorf("%+v", e)
		}
	}
	gets("on", "the flag is released to all users")
	off := events.SwitchFlag{ID: "1", Flag: "banner", Environment: "shop", Reason: "it hides the menu"}
	if a := ask("ben", events.VerbFlagOff, off); a.Code != events.CodeDenied || !strings.HasPrefix(a.Reason, "ben is not allowed to turn off flag banner@shop: ") {
		t.Errorf("ben: %+v", a)
	}
	if a := ask("ana", events.VerbFlagOff, off); a.Status != events.StatusApplied {
		t.Fatalf("ana: %+v", a)
	}
	gets("off", "all users get this variant because the flag was switched off by ana: it hides the menu")

	var list events.Flags
	s.asAdmin(events.VerbFlags, struct{}{}, &list)
	if f := list.Flags; len(f) != 1 || len(f[0].Environments) != 2 || f[0].Environments[0].Share != 100 || f[0].Environments[0].Off.By != "ana" || !slices.Equal(f[0].Environments[0].May, []string{"on"}) || f[0].Environments[1].Share != 0 {
		t.Errorf("%+v", f)
	}
	var places events.Environments
	if s.asAdmin(events.VerbEnvironments, struct{}{}, &places); len(places.Environments) != 2 {
		t.Errorf("the environments are %+v", places.Environments)
	}
	for _, environment := range []string{"shop", ""} {
		var report events.Report
		s.asAdmin(events.VerbAuditReport, events.ReadReport{Environment: environment}, &report)
		if c := report.Changes; len(c) != 1 || c[0].Kind != events.ChangeFlagOff || c[0].Flag != "banner" || c[0].Environment != "shop" || c[0].By != "ana" || c[0].Reason != off.Reason {
			t.Errorf("the report of %q has %+v", environment, c)
		}
	}

	s.shutdown() // a restarted engine must know the state before it serves requests
	s = startTestEngine(t, dir)
	gets("off", "all users get this variant because the flag was switched off by ana: it hides the menu")
	s.asAdmin(events.VerbFlagOn, events.SwitchFlag{ID: "2", Flag: "banner", Environment: "shop"}, nil)
	gets("on", "the flag is released to all users")
	for _, unknown := range []events.SwitchFlag{{ID: "3", Flag: "baner", Environment: "shop"}, {ID: "4", Flag: "banner", Environment: "shopp"}} {
		if a := s.request(s.admin, events.AdminSubject("admin", events.VerbFlagOff), unknown); a.Code != events.CodeNotFound {
			t.Errorf("%+v: %+v", unknown, a)
		}
	}
	s.asAdmin(events.VerbApply, events.Apply{ID: "5", Files: []events.SourceFile{{Name: "menu.yaml", Content: "apiVersion: penstock/v1\nkind: Flag\nmetadata: {name: menu}\nspec: {targeting: [{when: context.plam == 1, variant: on}]}\n"}}}, nil)
	var e events.FlagEvaluation
	s.asAdmin(events.VerbFlagEval, events.EvalFlag{Flag: "menu", Environment: "shop", Context: map[string]any{"plan": 1}}, &e)
	if want := `the flag is not released to any user; a rule was skipped because of an error: menu.yaml:4:27: "context.plam == 1": no such key: plam`; e.Why != want {
		t.Errorf("it says %q, want %q", e.Why, want)
	}
}

func TestNotFound_SuggestsSimilarName(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "banner.yaml", Content: bannerFlagYAML}}}, nil)
	li := s.connect(s.addPrincipal("user", "li", ""))
	if a := s.request(li, events.UserSubject("li", events.VerbFlagOff), events.SwitchFlag{ID: "1", Flag: "baner", Environment: "shop"}); a.Reason != `flag "baner" not found; did you mean banner?` {
		t.Errorf("a flag that there is not: %+v", a)
	}
	if a := s.request(li, events.UserSubject("li", events.VerbEnvOutput), events.ReadDeployed{Environment: "stagin"}); a.Reason != `environment "stagin" not found; did you mean staging?` {
		t.Errorf("an environment that there is not: %+v", a)
	}
}

func TestLists_FilterAndPage(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "banner.yaml", Content: bannerFlagYAML +
		"---\n{apiVersion: penstock/v1, kind: Flag, metadata: {name: menu}, spec: {}}\n---\n{apiVersion: penstock/v1, kind: Flag, metadata: {name: search}, spec: {}}\n"}}}, nil)
	s.asAdmin(events.VerbFlagOff, events.SwitchFlag{ID: "1", Flag: "menu", Environment: "staging"}, nil)
	for req, want := range map[events.ListFlags]string{
		{Used: true}:                           "banner shop menu staging search",
		{Used: true, Environment: "st*"}:       "banner menu staging search",
		{Flag: "menu"}:                         "menu shop staging",
		{Flag: "*e*r*", Environment: "place"}:  "banner shop search shop",
		{Used: true, Limit: 2}:                 "banner shop menu staging next=menu",
		{Used: true, Cursor: "menu", Limit: 2}: "search",
	} {
		var list events.Flags
		var got []string
		s.asAdmin(events.VerbFlags, req, &list)
		for _, f := range list.Flags {
			got = append(got, f.Name)
			for _, p := range f.Environments {
				got = append(got, p.Environment)
			}
		}
		if text := strings.TrimSuffix(strings.Join(got, " ")+" next="+list.Next, " next="); text != want {
			t.Errorf("%+v: got %q, want %q", req, text, want)
		}
	}
	for req, want := range map[events.ListEnvironments]string{{Environment: "place"}: "shop", {Environment: "st*"}: "staging", {Environment: "menu@staging"}: "", {Limit: 1}: "shop next=shop", {Cursor: "shop"}: "staging"} {
		var list events.Environments
		var got []string
		s.asAdmin(events.VerbEnvironments, req, &list)
		for _, e := range list.Environments {
			got = append(got, e.Name)
		}
		if text := strings.TrimSuffix(strings.Join(got, " ")+" next="+list.Next, " next="); text != want {
			t.Errorf("%+v: got %q, want %q", req, text, want)
		}
	}
}

func TestFlags_RulesRequireReadingTheDefinition(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	text := strings.Replace(bannerFlagYAML, "{shares: {shop: 100}}", `{targeting: [{when: context.customer == "northwind", variant: on}]}`, 1)
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "banner.yaml", Content: text}}}, nil)
	s.asAdmin(events.VerbOwner, events.NameOwner{Source: "apply"}, nil)
	for who, reads := range map[string]bool{"ana": false, "ben": true} {
		nc := s.connect(s.addPrincipal("user", who, ""))
		list := string(s.request(nc, events.UserSubject(who, events.VerbFlags), events.ListFlags{}).Result)
		if !strings.Contains(list, "banner") || strings.Contains(list, "northwind") != reads || strings.Contains(list, "what is new") != reads {
			t.Errorf("%s gets %s", who, list)
		}
		if a := s.request(nc, events.UserSubject(who, events.VerbFlagEval), events.EvalFlag{Flag: "banner", Environment: "shop"}); (a.Code != events.CodeDenied) != reads {
			t.Errorf("%s evaluates: %+v", who, a)
		}
	}
}

func TestListDefinitions_UnlessUnchanged(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	list := func(unless string) (out events.Definitions) {
		s.asAdmin(events.VerbDefinitions, events.ListDefinitions{Unless: unless}, &out)
		return out
	}
	first := list("none")
	if again := list(first.Version); again.Version != first.Version || len(again.Definitions) > 0 {
		t.Errorf("unchanged: %+v", again)
	}
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "banner.yaml", Content: bannerFlagYAML}}}, nil)
	if changed := list(first.Version); changed.Version == first.Version || len(changed.Definitions) == 0 {
		t.Errorf("after a change: %+v", changed)
	}
}
