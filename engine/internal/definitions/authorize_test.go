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
	platformSource = "folder:/srv/platform"
	shopSource     = "git+https://git.acme.example/shop.git#main:penstock"
	otherSource    = "git+https://git.acme.example/other.git"
)

// platformFiles is the contents of the platform's folder.
var platformFiles = []parse.File{documentFile("acme.yaml", `kind: Roles
metadata: {name: acme}
spec:
  roles: {platform: {users: [li]}, lead: {users: [ana]}, all: {users: [ben]}, shop: {users: [cleo]}}
  permissions:
    - {roles: [platform], allow: ['*']}
    - {roles: [all], allow: [definitions.apply]}
    - {roles: [lead], allow: ['*'], workflows: ['shop-*']}
    - {roles: [shop], allow: [environment.hold], labels: {team: shop}}
    - {sources: ['git+https://git.acme.example/shop.git*'], definitions: ['Workflow/shop-*', 'Environment/shop-*', 'Channel/shop-*'], environments: ['shop-*']}
`), environmentFile("shop-staging", "{}"), environmentFile("payroll", "{}")}

func environmentFile(name, labels string) parse.File {
	return documentFile(name+".yaml", "kind: Environment\nmetadata: {name: "+name+", labels: "+labels+"}\n")
}

// releaseWorkflowFile returns a workflow that enters an environment.
func releaseWorkflowFile(name, environment string) parse.File {
	return documentFile(name+".yaml", "kind: Workflow\nmetadata: {name: "+name+"}\nspec:\n  initial: a\n  states:\n    a: {task: command, with: {run: [make]}, environment: "+
		environment+", next: z, onFail: z}\n    z: {final: succeeded}\n")
}

func rolesFile(name, text string) parse.File {
	return documentFile(name+".yaml", "kind: Roles\nmetadata: {name: "+name+"}\nspec: "+text+"\n")
}

func channelFile(name string) parse.File {
	return documentFile(name+".yaml", "kind: Channel\nmetadata: {name: "+name+"}\nspec: {}\n")
}

// newOwnedStore returns a store whose owner is the platform's folder and that also
// watches the repositories.
func newOwnedStore(t *testing.T) *definitions.Store {
	t.Helper()
	s := openStore(t, natstest.Bucket(t))
	s.Hold(platformSource, shopSource, otherSource)
	setOwner(t, s, platformSource)
	if a := applyFromSource(t, s, platformSource, platformFiles...); a.Text != "" {
		t.Fatal(a.Text)
	}
	return s
}

// newPerson returns a user. The user "admin" is an administrator.
func newPerson(name string) *definitions.Person {
	return &definitions.Person{Name: name, Roles: func(c *workflows.Catalog) []string { return rolesOf(c, name) }}
}

func rolesOf(c *workflows.Catalog, name string) []string {
	if name == "admin" {
		return []string{workflows.AdministratorR}
	}
	return c.RolesOf(name)
}

// applyAsUser applies files manually as the named user.
func applyAsUser(t *testing.T, s *definitions.Store, name string, files ...parse.File) *events.Applied {
	t.Helper()
	for i := range files {
		files[i].Author = name
	}
	a, err := s.Apply(t.Context(), definitions.Change{Source: "apply:" + name, Files: files, Person: newPerson(name)})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestApply_RequiresPermission(t *testing.T) {
	s := newOwnedStore(t)
	steal := "{roles: {lead: {users: [mate]}}}"
	for _, row := range []struct {
		who  string // the source or person that applies the document
		file parse.File
		why  string // expected in the error; empty if the document is accepted
	}{
		{shopSource, releaseWorkflowFile("shop-one", "shop-staging"), ""},
		{shopSource, releaseWorkflowFile("shop-two", "payroll"), shopSource + " may not apply Workflow shop-two: acme.yaml:11 is limited to definitions Channel/shop-*, Environment/shop-*, Workflow/shop-* and environments shop-*, and the workflow can enter payroll"},
		{shopSource, releaseWorkflowFile("payroll-run", "shop-staging"), "(to allow it, add this permission to Roles: {sources: ['" + shopSource + "'], definitions: ['Workflow/payroll-run']})"},
		{shopSource, channelFile("shop-chat"), ""},
		{shopSource, environmentFile("shop-test", "{tier: test}"), ""},
		{shopSource, environmentFile("shop-mine", "{team: payroll}"), "selects environments by one of its labels"},
		{shopSource, rolesFile("mine", steal), "only " + platformSource + " (the installation's owner), administrators and roles with all permissions (acme.yaml:7) may apply Roles"},
		{otherSource, releaseWorkflowFile("tidy", "payroll"), ""}, // a source that no permission names may still apply workflows
		{otherSource, channelFile("chat"), "no permission names it, so it may apply only Workflows, WorkflowTemplates and Scenarios"},
		{otherSource, rolesFile("mine", steal), "move it to " + platformSource},
		{"cleo", releaseWorkflowFile("shop-three", "shop-staging"), "cleo may not apply Workflow shop-three"},
		{"ana", releaseWorkflowFile("shop-four", "payroll"), ""},
		{"ana", releaseWorkflowFile("pay", "payroll"), "ana may not apply Workflow pay: acme.yaml:9 is limited to workflows shop-*"},
		{"ana", environmentFile("finance", "{}"), "{roles: [lead], allow: [definitions.apply], definitions: ['Environment/finance']}"},
		{"ana", rolesFile("hers", steal), "ana may not apply Roles hers"},
		{"ben", environmentFile("finance", "{team: shop}"), ""},
		{"ben", rolesFile("his", steal), "ben may not apply Roles his"},
		{"li", rolesFile("hers", "{roles: {lead: {users: [li]}}}"), ""},
		{"admin", rolesFile("more", "{roles: {lead: {users: [li]}}}"), ""},
	} {
		var a *events.Applied
		if strings.Contains(row.who, ":") {
			a = applyFromSource(t, s, row.who, row.file)
		} else {
			a = applyAsUser(t, s, row.who, row.file)
		}
		name := strings.TrimSuffix(row.file.Name, ".yaml")
		text := strings.Join(strings.Fields(strings.NewReplacer("\n  = ", " (", "\n", ")").Replace(a.Text)), " ")
		if there := strings.Contains(describeActive(s), name+" of "); there != (row.why == "") || !strings.Contains(text, row.why) || row.why != "" && !strings.HasPrefix(a.Text, row.file.Name+":1:1: ") {
			t.Errorf("%s brings %s: in force %t, told %q", row.who, name, there, text)
		}
	}
	if slices.Contains(s.Current().Holders("lead"), "mate") {
		t.Error("somebody made a lead of mate")
	}
}

func TestApply_UnclaimedPoolRequiresFullAccess(t *testing.T) {
	s := newOwnedStore(t)
	pooled := func(name string) parse.File {
		f := releaseWorkflowFile(name, "shop-staging")
		f.Content = []byte(strings.Replace(string(f.Content), "task: command,", "task: command, pool: trusted,", 1))
		return f
	}
	for _, row := range []struct{ who, name, why string }{
		{otherSource, "tidy", "uses pool trusted, and no permission specifies which workflows that pool accepts"},
		{shopSource, "shop-one", "{pools: [trusted], workflows: [shop-one]}"},
		{"ana", "shop-two", "ana may not apply Workflow shop-two"},
		{"ben", "shop-three", ""},
		{platformSource, "shop-four", ""},
	} {
		apply := applyFromSource
		if !strings.Contains(row.who, ":") {
			apply = applyAsUser
		}
		files := []parse.File{pooled(row.name)}
		if row.who == platformSource {
			files = append(files, platformFiles...)
		}
		a := apply(t, s, row.who, files...)
		if there := strings.Contains(describeActive(s), row.name+" of "); there != (row.why == "") || !strings.Contains(a.Text, row.why) {
			t.Errorf("%s brings %s: in force %t, told %q", row.who, row.name, there, a.Text)
		}
	}
	applyAsUser(t, s, "li", rolesFile("pools", "{permissions: [{pools: [trusted], workflows: [tidy, 'shop-*']}]}"))
	assertEqual(t, "once a line says what it is for", describeOutcomes(applyFromSource(t, s, otherSource, pooled("tidy"))), "tidy created")
	setOwner(t, s, "")
	free := pooled("loose")
	free.Content = []byte(strings.Replace(string(free.Content), "trusted", "unknown", 1))
	assertEqual(t, "without an owner", describeOutcomes(applyFromSource(t, s, shopSource, free)), "loose created")
}

// A rejected environment grants nothing to a workflow in the same change.
func TestApply_AuthorizesAgainstResultingCatalog(t *testing.T) {
	s := newOwnedStore(t)
	applyFromSource(t, s, platformSource, append(slices.Clone(platformFiles), rolesFile("more", "{permissions: [{sources: ['"+otherSource+"'], definitions: ['*/*'], labels: {tier: test}}]}"))...)
	a := applyFromSource(t, s, otherSource, environmentFile("trial", "{tier: test}"), releaseWorkflowFile("sneaky", "trial"))
	assertEqual(t, "an environment with a chosen label, and a workflow into it", describeOutcomes(a), "sneaky refused, trial refused")
	applyFromSource(t, s, platformSource, append(slices.Clone(platformFiles), rolesFile("more", "{permissions: [{sources: ['"+otherSource+"'], definitions: ['*/*'], labels: {tier: test}}]}"), environmentFile("trial", "{tier: test}"))...)
	assertEqual(t, "once the owner has that environment", describeOutcomes(applyFromSource(t, s, otherSource, releaseWorkflowFile("sneaky", "trial"))), "sneaky created")
}

func TestApply_ChangeAndRemovalRequirePermission(t *testing.T) {
	s := newOwnedStore(t)
	applyAsUser(t, s, "admin", channelFile("chat"), channelFile("news"))
	a := applyAsUser(t, s, "ana", channelFile("chat"), channelFile("news"))
	if describeOutcomes(a) != "" || a.Text != "" || !strings.Contains(describeActive(s), "chat of apply:admin") {
		t.Errorf("applying the active definitions again: %s, %q, %s", describeOutcomes(a), a.Text, describeActive(s))
	}
	remove := func(name string) string {
		t.Helper()
		a, err := s.Apply(t.Context(), definitions.Change{Source: "apply:admin", Files: []parse.File{channelFile("news")}, Prune: true, Person: newPerson(name)})
		if err != nil {
			t.Fatal(err)
		}
		return describeOutcomes(a) + a.Text
	}
	if told := remove("ana"); !strings.Contains(told, "ana may not remove Channel chat") {
		t.Errorf("ana removes a channel: %s", told)
	}
	assertEqual(t, "who may bring channels removes one", remove("ben"), "chat removed")
}

func TestNameOwner_DeactivatesRolesFromOtherSources(t *testing.T) {
	kv := natstest.Bucket(t)
	s := openStore(t, kv)
	s.Hold(platformSource, shopSource)
	applyFromSource(t, s, platformSource, platformFiles...)
	applyFromSource(t, s, shopSource, rolesFile("shop-team", "{roles: {lead: {users: [mate]}}}"), environmentFile("shop-test", "{}"))
	applyAsUser(t, s, "li", rolesFile("of-li", "{roles: {boss: {users: [max]}}, permissions: [{roles: [boss], allow: ['*']}]}"))
	applyAsUser(t, s, "max", rolesFile("of-max", "{roles: {lead: {users: [max]}}}"))
	eve := rolesFile("eve", "{roles: {lead: {users: [eve]}}}")
	eve.Author = "ben"
	if _, err := s.Apply(t.Context(), definitions.Change{Source: platformSource, Files: []parse.File{eve}, Person: newPerson("ben")}); err != nil { // claiming the owner's source name must not grant its permissions
		t.Fatal(err)
	}
	applyAsUser(t, s, "ben", documentFile("ask.yaml", "kind: Workflow\nmetadata: {name: shop-ask}\nspec:\n  initial: a\n  states:\n"+
		"    a: {approval: {quorum: [{role: lead, count: 3}], expires: 1h}, next: z, onFail: z}\n    z: {final: succeeded}\n"))
	applyAsUser(t, s, "ben", rolesFile("of-ben", "{roles: {king: {users: [ben]}}, permissions: [{roles: [king], allow: ['*']}]}"))
	before := describeActive(s)

	name := func(source string, dryRun bool) string {
		t.Helper()
		named, err := s.NameOwner(t.Context(), definitions.Naming{Source: source, DryRun: dryRun, Roles: rolesOf})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(named.Changes, "\n")
	}
	told := name(platformSource, true)
	for _, line := range []string{"mate loses the role lead: Roles shop-team no longer applies", "ben loses the role king: Roles of-ben no longer applies", "eve loses the role lead: Roles eve no longer applies",
		"ask.yaml:7:49: the quorum requires 3 approvals from lead, but only ana and max have that role (add users to the role, or lower the count)",
		"acme.yaml:9 no longer grants environment.hold, environment.free, definitions.apply and event.publish everywhere"} {
		if !strings.Contains(told+"\n", line+"\n") {
			t.Errorf("not told %q, but\n%s", line, told)
		}
	}
	assertEqual(t, "after a dry run", describeActive(s)+s.Owner(), before)
	assertEqual(t, "the same without it", name(platformSource, false), told)
	for _, s := range []*definitions.Store{s, openStore(t, kv)} {
		lead, king := s.Current().Holders("lead"), s.Current().Holders("king")
		if !slices.Equal(lead, []string{"ana", "max"}) || king != nil || s.Owner() != platformSource {
			t.Errorf("under %q leads are %v, kings %v", s.Owner(), lead, king)
		}
	}
	if a := applyFromSource(t, s, shopSource, rolesFile("shop-team", "{roles: {lead: {users: [mate]}}}"), environmentFile("shop-test", "{}")); !strings.Contains(describeOutcomes(a), "shop-team refused") {
		t.Errorf("its source brings it again: %s", describeOutcomes(a))
	}
	if told := name("", false); !strings.Contains(told, "mate regains the role lead: Roles shop-team applies again") {
		t.Errorf("on the way back: %s", told)
	}
	assertEqual(t, "without an owner", describeActive(s), before)
}

func TestApply_AuthorizedSourceReplacesUnauthorizedOne(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	s.Hold(platformSource, otherSource)
	applyFromSource(t, s, platformSource, platformFiles...)
	applyFromSource(t, s, otherSource, environmentFile("mine", "{}"), workflowFile("theirs", "notify"))
	if _, err := s.NameOwner(t.Context(), definitions.Naming{Source: platformSource, Roles: rolesOf}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(describeActive(s), "mine of "+otherSource) {
		t.Error("an environment went with its source's rights")
	}
	a := applyFromSource(t, s, otherSource, environmentFile("mine", "{tier: x}"), workflowFile("theirs", "notify"))
	assertEqual(t, "its source changes it", describeOutcomes(a), "mine refused")
	applyFromSource(t, s, platformSource, append(slices.Clone(platformFiles), environmentFile("mine", "{}"), workflowFile("theirs", "command"))...)
	if now := describeActive(s); !strings.Contains(now, "mine of "+platformSource) || !strings.Contains(now, "theirs of "+otherSource) {
		t.Errorf("after the owner has brought both: %s", now)
	}
}

func TestApply_NoWeakerRejectsWholeChange(t *testing.T) {
	s := newOwnedStore(t)
	before := s.Current().Digest
	change := definitions.Change{Source: "apply:x", Person: newPerson("admin"), NoWeaker: true, Files: []parse.File{rolesFile("more", "{roles: {lead: {users: [mate]}}}"), channelFile("chat")}}
	a, err := s.Apply(t.Context(), change)
	if err != nil {
		t.Fatal(err)
	}
	if describeOutcomes(a) != "chat refused, more refused" || !strings.Contains(a.Text, "role lead: member mate added") || s.Current().Digest != before {
		t.Errorf("%s, told %q", describeOutcomes(a), a.Text)
	}
	change.Files = change.Files[1:]
	if a, err := s.Apply(t.Context(), change); err != nil || describeOutcomes(a) != "chat created" {
		t.Errorf("a change that weakens nothing: %s, %v", describeOutcomes(a), err)
	}
}

// An event can trigger other users' workflows, so a limited permission must name
// the event types.
func TestApply_EmittedEventsRequirePermission(t *testing.T) {
	s := newOwnedStore(t)
	telling := func(name string) parse.File {
		return parse.File{Name: name + ".yaml", Content: []byte("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: " + name + "}\n" +
			"spec: {initial: tell, states: {tell: {emit: {type: com.acme.shop.released}, next: done}, done: {final: succeeded}}}\n")}
	}
	for _, row := range []struct{ who, name, why string }{
		{otherSource, "tidy", "no permission lets it send events of type com.acme.shop.released"},
		{shopSource, "shop-one", "definitions: ['Workflow/shop-one', 'Event/com.acme.shop.released']}"},
		{"ana", "shop-two", "ana may not apply Workflow shop-two"},
		{"ben", "shop-three", ""},
		{"li", "shop-four", ""},
	} {
		apply := applyFromSource
		if !strings.Contains(row.who, ":") {
			apply = applyAsUser
		}
		a := apply(t, s, row.who, telling(row.name))
		if there := strings.Contains(describeActive(s), row.name+" of "); there != (row.why == "") || !strings.Contains(a.Text, row.why) {
			t.Errorf("%s brings %s: in force %t, told %q", row.who, row.name, there, a.Text)
		}
	}
	applyAsUser(t, s, "li", rolesFile("tellers", "{permissions: [{sources: ['"+shopSource+"'], definitions: ['Workflow/shop-*', 'Event/com.acme.shop.*']}]}"))
	assertEqual(t, "once a line names the type", describeOutcomes(applyFromSource(t, s, shopSource, telling("shop-one"))), "shop-one created")
}
