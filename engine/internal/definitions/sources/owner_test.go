package sources_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
)

func (s *testEngine) assertOwner(what, want string) {
	s.Helper()
	s.assertEqual(what, adminRequest[events.ServerInfo](s, events.VerbServer, nil).Owner, want)
}

const leadRolesYAML = "apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: leads}\nspec: {roles: {lead: {users: [mate]}}}\n"

func TestFirstSourceOwnsInstallationAndFollowsMovedFolder(t *testing.T) {
	t.Parallel()
	platform, team := t.TempDir(), t.TempDir()
	writeFile(t, platform, "one.yaml", workflow("one", ""))
	writeFile(t, team, "two.yaml", workflow("two", ""))
	writeFile(t, team, "leads.yaml", leadRolesYAML)
	s := startEngine(t, engine.Options{Workflows: []string{platform}})
	s.assertOwner("new", "folder:"+platform)
	s.o.Workflows = []string{platform, team} // a folder that is added later gets no special access
	s.restart()
	if h := s.waitForEvent(events.DefinitionRefused); h.By != "folder:"+team || !strings.Contains(strings.Join(h.Reasons, ""), "leads.yaml:1:1: folder:"+team+" may not apply Roles leads") {
		t.Errorf("the other source is told %+v", h)
	}
	s.assertEqual("active definitions", s.definitionNames(), "one two")
	if src := s.sources()[1]; src.Problems != 1 || !strings.Contains(src.Problem, "move it to folder:"+platform) {
		t.Errorf("status says %+v", src)
	}
	s.o.Workflows = []string{team, platform}
	s.restart()
	s.assertOwner("with another order", "folder:"+platform)

	s.stop()
	moved := platform + ".moved"
	if err := os.Rename(platform, moved); err != nil {
		t.Fatal(err)
	}
	s.o.Workflows = []string{moved}
	s.run()
	s.assertOwner("moved", "folder:"+moved)
	var told []string
	for end := time.Now().Add(waitTimeout); len(told) < 2 && time.Now().Before(end); { // audit notes are stored asynchronously
		told = nil
		for _, e := range adminRequest[events.AuditPage](s, events.VerbAuditLog, events.ReadAudit{}).Entries {
			if e.Verb == events.VerbOwner {
				told = append(told, e.What)
			}
		}
	}
	s.assertEqual("the audit log", strings.Join(told, "\n"), `{"owner":"folder:`+platform+`","before":"apply"}`+"\n"+`{"owner":"folder:`+moved+`","before":"folder:`+platform+`"}`)
}

func TestOnlyFolderSourceCanClaimExistingInstallation(t *testing.T) {
	t.Parallel()
	r, dir := newRepo(t), t.TempDir()
	r.commit("two.yaml", workflow("two", ""))
	writeFile(t, dir, "one.yaml", workflow("one", ""))
	s := startEngine(t, engine.Options{WorkflowsPoll: time.Second})
	s.assertOwner("without a source", "apply")
	adminRequest[events.Applied](s, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "x.yaml", Content: leadRolesYAML}}})
	s.o.Workflows = []string{"git+file://" + r.dir}
	s.restart()
	s.assertOwner("with a repository", "apply")
	s.o.Workflows = []string{dir}
	s.restart()
	s.assertOwner("with a folder", "folder:"+dir)
	s.assertEqual("what was applied", s.definitionNames(), "leads one two")
}

func TestSourcesReapplyWhenOwnerChanges(t *testing.T) {
	t.Parallel()
	platform, team := t.TempDir(), t.TempDir()
	writeFile(t, platform, "one.yaml", workflow("one", ""))
	writeFile(t, team, "leads.yaml", leadRolesYAML)
	s := startEngine(t, engine.Options{Workflows: []string{platform, team}})
	adminRequest[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{Source: platform})
	s.waitForEvent(events.DefinitionRefused)
	s.assertEqual("with a single owner", s.definitionNames(), "one")
	adminRequest[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{Source: team})
	s.waitForEvent(events.DefinitionRecovered)
	s.assertEqual("under the team's folder", s.definitionNames(), "leads one")
	adminRequest[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{Source: platform})
	s.assertEqual("under the platform's folder", s.definitionNames(), "one")
	if h := s.waitForEvent(events.DefinitionRefused); h.By != "folder:"+team {
		t.Errorf("told %+v", h)
	}
	adminRequest[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{None: true})
	s.assertEqual("under nobody", s.definitionNames(), "leads one")
	s.restart()
	s.assertOwner("after a restart", "")
}

func TestFoldersOfFirstStartShareOwnerAccessUntilAPermissionNamesThem(t *testing.T) {
	t.Parallel()
	platform, team := t.TempDir(), t.TempDir()
	writeFile(t, platform, "one.yaml", workflow("one", ""))
	writeFile(t, team, "leads.yaml", leadRolesYAML)
	writeFile(t, team, "staging.yaml", "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: staging}\n")
	s := startEngine(t, engine.Options{Workflows: []string{platform, team}})
	s.restart()
	s.assertEqual("co-owners", strings.Join(adminRequest[events.ServerInfo](s, events.VerbServer, nil).CoOwners, " "), "folder:"+team)
	s.assertEqual("source of the environment", s.definition("staging").Source, "folder:"+team)
	s.assertEqual("source of the roles", s.definition("leads").Source, "folder:"+team)

	writeFile(t, platform, "limits.yaml", "apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: limits}\nspec: {permissions: [{sources: ['folder:"+team+"'], definitions: ['Environment/staging']}]}\n")
	if h := s.waitForEvent(events.DefinitionRefused); !strings.Contains(strings.Join(h.Reasons, ""), "may not apply Roles leads") {
		t.Errorf("got %+v, want the team's Roles to be rejected", h)
	}
	if names := s.definitionNames(); strings.Contains(names, "leads") {
		t.Errorf("active definitions: %s", names)
	}
}

func TestStatus_DegradedIfOwnerIsNotWatched(t *testing.T) {
	t.Parallel()
	old, moved, team := t.TempDir(), t.TempDir(), t.TempDir()
	writeFile(t, old, "one.yaml", workflow("one", ""))
	writeFile(t, moved, "one.yaml", workflow("one", ""))
	s := startEngine(t, engine.Options{Workflows: []string{old, team}})
	s.o.Workflows = []string{moved, team}
	s.restart()
	degraded := func() string {
		return strings.Join(adminRequest[events.ServerInfo](s, events.VerbServer, nil).Degraded, "; ")
	}
	if got := degraded(); !strings.Contains(got, "folder:"+old) || !strings.Contains(got, "penstock admin owner") {
		t.Errorf("degraded: %q", got)
	}
	adminRequest[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{Source: moved})
	s.assertEqual("degraded after the owner is set", degraded(), "")
}
