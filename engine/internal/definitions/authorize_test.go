package definitions_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const (
	platform = "folder:/srv/platform"
	shop     = "git+https://git.acme.example/shop.git#main:penstock"
	other    = "git+https://git.acme.example/other.git"
)

// platformFiles is the contents of the platform's folder.
var acme = []parse.File{document("acme.yaml", `kind: Roles
metadata: {name: acme}
spec:
  roles: {platform: {users: [li]}, lead: {users: [ana]}, all: {users: [ben]}, shop: {users: [cleo]}}
  permissions:
    - {roles: [platform], allow: ['*']}
    - {roles: [all], allow: [definitions.apply]}
    - {roles: [lead], allow: ['*'], workflows: ['shop-*']}
    - {roles: [shop], allow: [environment.hold], labels: {team: shop}}
    - {sources: ['git+https://git.acme.example/shop.git*'], definitions: ['Workflow/shop-*', 'Environment/shop-*', 'Channel/shop-*'], environments: ['shop-*']}
`), environment("shop-staging", "{}"), environment("payroll", "{}")}

func environment(name, labels string) parse.File {
	return document(name+".yaml", "kind: Environment\nmetadata: {name: "+name+", labels: "+labels+"}\n")
}

// releaseWorkflowFile returns a workflow that enters an environment.
func release(name, environment string) parse.File {
	return document(name+".yaml", "kind: Workflow\nmetadata: {name: "+name+"}\nspec:\n  initial: a\n  states:\n    a: {task: command, with: {run: [make]}, environment: "+
		environment+", next: z, onFail: z}\n    z: {final: succeeded}\n")
}

func roles(name, text string) parse.File {
	return document(name+".yaml", "kind: Roles\nmetadata: {name: "+name+"}\nspec: "+text+"\n")
}

func channel(name string) parse.File {
	return document(name+".yaml", "kind: Channel\nmetadata: {name: "+name+"}\nspec: {}\n")
}

// newOwnedStore returns a store whose owner is the platform's folder and that also
// watches the repositories.
func owned(t *testing.T) *definitions.Store {
	t.Helper()
	s := open(t, natstest.Bucket(t))
	s.Hold(platform, shop, other)
	setOwner(t, s, platform)
	if a := from(t, s, platform, acme...); a.Text != "" {
		t.Fatal(a.Text)
	}
	return s
}

// newPerson returns a user. The user "admin" is an administrator.
func by(name string) *definitions.Person {
	return &definitions.Person{Name: name, Roles: func(c *workflows.Catalog) []string { return rolesOf(c, name) }}
}

func rolesOf(c *workflows.Catalog, name string) []string {
	if name == "admin" {
		return []string{workflows.AdministratorR}
	}
	return c.RolesOf(name)
}

// applyAsUser applies files manually as the named user.
func hand(t *testing.T, s *definitions.Store, name string, files ...parse.File) *events.Applied {
	t.Helper()
	for i := range files {
		files[i].Author = name
	}
	a, err := s.Apply(t.Context(), definitions.Change{Source: "apply:" + name, Files: files, Person: by(name)})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestApply_RequiresPermission(t *testing.T) {
	s := owned(t)
	steal := "{roles: {lead: {users: [mate]}}}"
	for _, row := range []struct {
		who  string // a source, or a person
		file parse.File
		why  string // expected in the error; empty if the document is accepted
	}{
		{shop, release("shop-one", "shop-staging"), ""},
		{shop, release("shop-two", "payroll"), shop + " may not apply Workflow shop-two: acme.yaml:11 is limited to definitions Channel/shop-*, Environment/shop-*, Workflow/shop-* and environments shop-*, and the workflow can enter payroll"},
		{shop, release("payroll-run", "shop-staging"), "(to allow it, add this permission to Roles: {sources: ['" + shop + "'], definitions: ['Workflow/payroll-run']})"},
		{shop, channel("shop-chat"), ""},
		{shop, environment("shop-test", "{tier: test}"), ""},
		{shop, environment("shop-mine", "{team: payroll}"), "selects environments by one of its labels"},
		{shop, roles("mine", steal), "only " + platform + " (the installation's owner), administrators and roles with all permissions (acme.yaml:7) may apply Roles"},
		{other, release("tidy", "payroll"), ""}, // no permission names this source
		{other, channel("chat"), "no permission names it, so it may apply only Workflows, WorkflowTemplates and Scenarios"},
		{other, roles("mine", steal), "move it to " + platform},
		{"cleo", release("shop-three", "shop-staging"), "cleo may not apply Workflow shop-three"},
		{"ana", release("shop-four", "payroll"), ""},
		{"ana", release("pay", "payroll"), "ana may not apply Workflow pay: acme.yaml:9 is limited to workflows shop-*"},
		{"ana", environment("finance", "{}"), "{roles: [lead], allow: [definitions.apply], definitions: ['Environment/finance']}"},
		{"ana", roles("hers", steal), "ana may not apply Roles hers"},
		{"ben", environment("finance", "{team: shop}"), ""},
		{"ben", roles("his", steal), "ben may not apply Roles his"},
		{"li", roles("hers", "{roles: {lead: {users: [li]}}}"), ""},
		{"admin", roles("more", "{roles: {lead: {users: [li]}}}"), ""},
	} {
		var a *events.Applied
		if strings.Contains(row.who, ":") {
			a = from(t, s, row.who, row.file)
		} else {
			a = hand(t, s, row.who, row.file)
		}
		name := strings.TrimSuffix(row.file.Name, ".yaml")
		text := strings.Join(strings.Fields(strings.NewReplacer("\n  = ", " (", "\n", ")").Replace(a.Text)), " ")
		if there := strings.Contains(inForce(s), name+" of "); there != (row.why == "") || !strings.Contains(text, row.why) || row.why != "" && !strings.HasPrefix(a.Text, row.file.Name+":1:1: ") {
			t.Errorf("%s brings %s: in force %t, told %q", row.who, name, there, text)
		}
	}
	if slices.Contains(s.Current().Holders("lead"), "mate") {
		t.Error("somebody made a lead of mate")
	}
}

func TestApply_UnclaimedPoolRequiresFullAccess(t *testing.T) {
	s := owned(t)
	pooled := func(name string) parse.File {
		f := release(name, "shop-staging")
		f.Content = []byte(strings.Replace(string(f.Content), "task: command,", "task: command, pool: trusted,", 1))
		return f
	}
	for _, row := range []struct{ who, name, why string }{
		{other, "tidy", "uses pool trusted, and no permission specifies which workflows that pool accepts"},
		{shop, "shop-one", "{pools: [trusted], workflows: [shop-one]}"},
		{"ana", "shop-two", "ana may not apply Workflow shop-two"},
		{"ben", "shop-three", ""},
		{platform, "shop-four", ""},
	} {
		apply := from
		if !strings.Contains(row.who, ":") {
			apply = hand
		}
		files := []parse.File{pooled(row.name)}
		if row.who == platform {
			files = append(files, acme...)
		}
		a := apply(t, s, row.who, files...)
		if there := strings.Contains(inForce(s), row.name+" of "); there != (row.why == "") || !strings.Contains(a.Text, row.why) {
			t.Errorf("%s brings %s: in force %t, told %q", row.who, row.name, there, a.Text)
		}
	}
	hand(t, s, "li", roles("pools", "{permissions: [{pools: [trusted], workflows: [tidy, 'shop-*']}]}"))
	want(t, "once a line says what it is for", became(from(t, s, other, pooled("tidy"))), "tidy created")
	setOwner(t, s, "")
	free := pooled("loose")
	free.Content = []byte(strings.Replace(string(free.Content), "trusted", "unknown", 1))
	want(t, "without an owner", became(from(t, s, shop, free)), "loose created")
}

// A rejected environment grants nothing to a workflow in the same change.
func TestApply_AuthorizesAgainstResultingCatalog(t *testing.T) {
	s := owned(t)
	from(t, s, platform, append(slices.Clone(acme), roles("more", "{permissions: [{sources: ['"+other+"'], definitions: ['*/*'], labels: {tier: test}}]}"))...)
	a := from(t, s, other, environment("trial", "{tier: test}"), release("sneaky", "trial"))
	want(t, "an environment with a chosen label, and a workflow into it", became(a), "sneaky refused, trial refused")
	from(t, s, platform, append(slices.Clone(acme), roles("more", "{permissions: [{sources: ['"+other+"'], definitions: ['*/*'], labels: {tier: test}}]}"), environment("trial", "{tier: test}"))...)
	want(t, "once the owner has that environment", became(from(t, s, other, release("sneaky", "trial"))), "sneaky created")
}

func TestApply_ChangeAndRemovalRequirePermission(t *testing.T) {
	s := owned(t)
	hand(t, s, "admin", channel("chat"), channel("news"))
	a := hand(t, s, "ana", channel("chat"), channel("news"))
	if became(a) != "" || a.Text != "" || !strings.Contains(inForce(s), "chat of apply:admin") {
		t.Errorf("what is in force as it is: %s, %q, %s", became(a), a.Text, inForce(s))
	}
	remove := func(name string) string {
		t.Helper()
		a, err := s.Apply(t.Context(), definitions.Change{Source: "apply:admin", Files: []parse.File{channel("news")}, Prune: true, Person: by(name)})
		if err != nil {
			t.Fatal(err)
		}
		return became(a) + a.Text
	}
	if told := remove("ana"); !strings.Contains(told, "ana may not remove Channel chat") {
		t.Errorf("ana removes a channel: %s", told)
	}
	want(t, "who may bring channels removes one", remove("ben"), "chat removed")
}

func TestNameOwner_DeactivatesRolesFromOtherSources(t *testing.T) {
	kv := natstest.Bucket(t)
	s := open(t, kv)
	s.Hold(platform, shop)
	from(t, s, platform, acme...)
	from(t, s, shop, roles("shop-team", "{roles: {lead: {users: [mate]}}}"), environment("shop-test", "{}"))
	hand(t, s, "li", roles("of-li", "{roles: {boss: {users: [max]}}, permissions: [{roles: [boss], allow: ['*']}]}"))
	hand(t, s, "max", roles("of-max", "{roles: {lead: {users: [max]}}}"))
	eve := roles("eve", "{roles: {lead: {users: [eve]}}}")
	eve.Author = "ben"
	if _, err := s.Apply(t.Context(), definitions.Change{Source: platform, Files: []parse.File{eve}, Person: by("ben")}); err != nil { // claiming the owner's source name must not grant its permissions
		t.Fatal(err)
	}
	hand(t, s, "ben", document("ask.yaml", "kind: Workflow\nmetadata: {name: shop-ask}\nspec:\n  initial: a\n  states:\n"+
		"    a: {approval: {quorum: [{role: lead, count: 3}], expires: 1h}, next: z, onFail: z}\n    z: {final: succeeded}\n"))
	hand(t, s, "ben", roles("of-ben", "{roles: {king: {users: [ben]}}, permissions: [{roles: [king], allow: ['*']}]}"))
	before := inForce(s)

	name := func(source string, dryRun bool) string {
		t.Helper()
		named, err := s.NameOwner(t.Context(), definitions.Naming{Source: source, DryRun: dryRun, Roles: rolesOf})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(named.Changes, "\n")
	}
	told := name(platform, true)
	for _, line := range []string{"mate loses the role lead: Roles shop-team no longer applies", "ben loses the role king: Roles of-ben no longer applies", "eve loses the role lead: Roles eve no longer applies",
		"ask.yaml:7:49: 3 people with the role lead must approve, but only ana and max have it (give the role to more people, or ask for fewer)",
		"acme.yaml:9 no longer grants environment.hold and environment.free and definitions.apply and event.publish everywhere"} {
		if !strings.Contains(told+"\n", line+"\n") {
			t.Errorf("not told %q, but\n%s", line, told)
		}
	}
	want(t, "after a dry run", inForce(s)+s.Owner(), before)
	want(t, "the same without it", name(platform, false), told)
	for _, s := range []*definitions.Store{s, open(t, kv)} {
		lead, king := s.Current().Holders("lead"), s.Current().Holders("king")
		if !slices.Equal(lead, []string{"ana", "max"}) || king != nil || s.Owner() != platform {
			t.Errorf("under %q leads are %v, kings %v", s.Owner(), lead, king)
		}
	}
	if a := from(t, s, shop, roles("shop-team", "{roles: {lead: {users: [mate]}}}"), environment("shop-test", "{}")); !strings.Contains(became(a), "shop-team refused") {
		t.Errorf("its source brings it again: %s", became(a))
	}
	if told := name("", false); !strings.Contains(told, "mate regains the role lead: Roles shop-team applies again") {
		t.Errorf("on the way back: %s", told)
	}
	want(t, "without an owner", inForce(s), before)
}

func TestApply_AuthorizedSourceReplacesUnauthorizedOne(t *testing.T) {
	s := open(t, natstest.Bucket(t))
	s.Hold(platform, other)
	from(t, s, platform, acme...)
	from(t, s, other, environment("mine", "{}"), workflow("theirs", "notify"))
	if _, err := s.NameOwner(t.Context(), definitions.Naming{Source: platform, Roles: rolesOf}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(inForce(s), "mine of "+other) {
		t.Error("an environment went with its source's rights")
	}
	a := from(t, s, other, environment("mine", "{tier: x}"), workflow("theirs", "notify"))
	want(t, "its source changes it", became(a), "mine refused")
	from(t, s, platform, append(slices.Clone(acme), environment("mine", "{}"), workflow("theirs", "command"))...)
	if now := inForce(s); !strings.Contains(now, "mine of "+platform) || !strings.Contains(now, "theirs of "+other) {
		t.Errorf("after the owner has brought both: %s", now)
	}
}

func TestApply_NoWeakerRejectsWholeChange(t *testing.T) {
	s := owned(t)
	before := s.Current().Digest
	change := definitions.Change{Source: "apply:x", Person: by("admin"), NoWeaker: true, Files: []parse.File{roles("more", "{roles: {lead: {users: [mate]}}}"), channel("chat")}}
	a, err := s.Apply(t.Context(), change)
	if err != nil {
		t.Fatal(err)
	}
	if became(a) != "chat refused, more refused" || !strings.Contains(a.Text, "role lead: gained the member mate") || s.Current().Digest != before {
		t.Errorf("%s, told %q", became(a), a.Text)
	}
	change.Files = change.Files[1:]
	if a, err := s.Apply(t.Context(), change); err != nil || became(a) != "chat created" {
		t.Errorf("a change that weakens nothing: %s, %v", became(a), err)
	}
}

// An event can trigger other users' workflows, so a limited permission must name
// the event types.
func TestApply_EmittedEventsRequirePermission(t *testing.T) {
	s := owned(t)
	telling := func(name string) parse.File {
		return parse.File{Name: name + ".yaml", Content: []byte("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: " + name + "}\n" +
			"spec: {initial: tell, states: {tell: {emit: {type: com.acme.shop.released}, next: done}, done: {final: succeeded}}}\n")}
	}
	for _, row := range []struct{ who, name, why string }{
		{other, "tidy", "no permission lets it send events of type com.acme.shop.released"},
		{shop, "shop-one", "definitions: ['Workflow/shop-one', 'Event/com.acme.shop.released']}"},
		{"ana", "shop-two", "ana may not apply Workflow shop-two"},
		{"ben", "shop-three", ""},
		{"li", "shop-four", ""},
	} {
		apply := from
		if !strings.Contains(row.who, ":") {
			apply = hand
		}
		a := apply(t, s, row.who, telling(row.name))
		if there := strings.Contains(inForce(s), row.name+" of "); there != (row.why == "") || !strings.Contains(a.Text, row.why) {
			t.Errorf("%s brings %s: in force %t, told %q", row.who, row.name, there, a.Text)
		}
	}
	hand(t, s, "li", roles("tellers", "{permissions: [{sources: ['"+shop+"'], definitions: ['Workflow/shop-*', 'Event/com.acme.shop.*']}]}"))
	want(t, "once a line names the type", became(from(t, s, shop, telling("shop-one"))), "shop-one created")
}
