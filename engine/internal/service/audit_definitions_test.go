package service_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestShowDefinition_PastVersions(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	people := func(id, users, source string) (digest string) {
		t.Helper()
		var applied events.Applied
		text := fmt.Sprintf("apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: more}\nspec: {roles: {lead: {users: [%s]}}}\n", users)
		a.asAdmin(events.VerbApply, events.Apply{ID: id, Source: source, Files: []events.SourceFile{{Name: "more.yaml", Content: text}}}, &applied)
		i := slices.IndexFunc(applied.Definitions, func(d events.Definition) bool { return d.Name == "more" })
		return applied.Definitions[i].Digest
	}
	old := people("1", "ana", "team")
	time.Sleep(2 * time.Millisecond) // give each change a distinct millisecond timestamp
	middle := time.Now().UTC()
	other := people("2", "'ana, li'", "team")
	people("3", "ana", "team") // back to the first version
	show := func(q events.ShowDefinition) (d events.ShownDefinition) {
		t.Helper()
		q.Kind, q.Name = "roles", "more"
		a.asAdmin(events.VerbShowDefinition, q, &d)
		return d
	}
	eventually(t, func() bool {
		return len(show(events.ShowDefinition{}).Versions) == 3 && show(events.ShowDefinition{}).Since != nil
	})

	now := show(events.ShowDefinition{})
	if now.Digest != old || now.Until != nil || now.Kind != "Roles" || now.Source != "apply:team" || now.File != "more.yaml" || !strings.Contains(now.Text, "[ana]") || now.Versions[0].Until == nil {
		t.Errorf("what is in force: %+v", now)
	}
	was := show(events.ShowDefinition{Digest: strings.TrimPrefix(other, "sha256:")[:8]})
	if was.Digest != other || was.Until == nil || was.File != "more.yaml" || was.Author != "admin" || !strings.Contains(was.Text, "li") {
		t.Errorf("by the beginning of its digest: %+v", was)
	}
	if then := show(events.ShowDefinition{At: middle}); then.Digest != old || then.Until == nil {
		t.Errorf("at a time: %+v", then)
	}
	if got := a.asMarta(events.VerbShowDefinition, events.ShowDefinition{Kind: "Roles", Name: "more", Digest: "ffff"}); got.Code != events.CodeNotFound {
		t.Errorf("one that there never was: %+v", got)
	}
	nobody := a.newUser("nobody")
	for _, q := range []events.ShowDefinition{{Kind: "Roles", Name: "more"}, {Kind: "Workflow", Name: "release"}} {
		if got := nobody(events.VerbShowDefinition, q); got.Code != events.CodeDenied {
			t.Errorf("who may read nothing is shown %s: %+v", q.Kind, got)
		}
	}
	if got := a.newUser("rea")(events.VerbShowDefinition, events.ShowDefinition{Kind: "Workflow", Name: "train"}); got.Status != events.StatusApplied {
		t.Errorf("who may read its runs is not shown a workflow: %+v", got)
	}
}

func TestDefinitionLog_FindsWeakenedRule(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	began := time.Now().UTC().Truncate(time.Millisecond)
	weak := strings.Replace(auditedReleaseYAML, `'run.workflow == "bring" || approvals.exists(a, a.user != run.requestedBy)'`, "'true'", 1)
	weak = strings.Replace(weak, "require: [{name: four eyes, expression: 'true'}]", "config: {}", 1)
	for i, text := range []string{weak, auditedReleaseYAML} {
		a.asAdmin(events.VerbApply, events.Apply{ID: fmt.Sprint("w", i), Files: []events.SourceFile{{Name: "d.yaml", Content: text}}}, nil)
	}
	log := func(q events.ReadDefinitionLog) (out events.DefinitionLog) {
		t.Helper()
		a.asAdmin(events.VerbAuditDefinitions, q, &out)
		return out
	}
	q := events.ReadDefinitionLog{Kind: "environment", Name: "place", From: began}
	eventually(t, func() bool { return len(log(q).Changes) == 2 })
	q.Weaker = true
	found := log(q).Changes
	if len(found) != 1 || found[0].By != "admin" || found[0].Source != "apply" || !found[0].Meaning[0].Weaker || !strings.Contains(found[0].Meaning[0].Text, "four eyes") {
		t.Fatalf("%+v", found)
	}
	if d := found[0].Definitions[0]; d.Change != "changed" || d.Before == "" || d.Digest == d.Before {
		t.Errorf("%+v", d)
	}
	if got := log(events.ReadDefinitionLog{To: found[0].Time}).Changes; len(got) != 3 {
		t.Errorf("before that there were %d changes", len(got))
	}
	if got := a.newUser("nobody")(events.VerbAuditDefinitions, q); got.Code != events.CodeDenied {
		t.Errorf("who may read nothing is answered %+v", got)
	}
}

func TestDefinitionLog_FindsWeakenedTemplate(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	const workflow = "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: short}\nspec: {extends: base}\n"
	for i, state := range []string{"ask: {approval: {rule: 'size(approvals) > 0', expires: 1h}, next: done, onFail: done}", "ask: {wait: {for: 1s}, next: done}"} {
		template := "apiVersion: penstock/v1\nkind: WorkflowTemplate\nmetadata: {name: base}\nspec: {initial: ask, states: {" + state + ", done: {final: succeeded}}}\n"
		a.asAdmin(events.VerbApply, events.Apply{ID: fmt.Sprint("t", i), Files: []events.SourceFile{{Name: "base.yaml", Content: template}, {Name: "short.yaml", Content: workflow}}}, nil)
	}
	var found events.DefinitionLog
	eventually(t, func() bool {
		a.asAdmin(events.VerbAuditDefinitions, events.ReadDefinitionLog{Kind: "WorkflowTemplate", Name: "base", Weaker: true}, &found)
		return len(found.Changes) == 1
	})
	if m := found.Changes[0].Meaning[0]; !strings.HasPrefix(m.Text, "Workflow short, ask: ") {
		t.Errorf("%+v", found.Changes[0].Meaning)
	}
}
