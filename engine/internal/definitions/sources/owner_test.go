package sources_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
)

func (s *testEngine) owner(what, want string) {
	s.Helper()
	s.want(what, ask[events.ServerInfo](s, events.VerbServer, nil).Owner, want)
}

const leads = "apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: leads}\nspec: {roles: {lead: {users: [mate]}}}\n"

func TestFirstSourceOwnsInstallationAndFollowsMovedFolder(t *testing.T) {
	t.Parallel()
	platform, team := t.TempDir(), t.TempDir()
	write(t, platform, "one.yaml", workflow("one", ""))
	write(t, team, "two.yaml", workflow("two", ""))
	write(t, team, "leads.yaml", leads)
	s := start(t, engine.Options{Workflows: []string{platform, team}})
	s.owner("new", "folder:"+platform)
	if h := s.waitForEvent(events.DefinitionRefused); h.By != "folder:"+team || !strings.Contains(strings.Join(h.Reasons, ""), "leads.yaml:1:1: folder:"+team+" may not apply Roles leads") {
		t.Errorf("the other source is told %+v", h)
	}
	s.want("in force", s.names(), "one two")
	if src := s.sources()[1]; src.Problems != 1 || !strings.Contains(src.Problem, "move it to folder:"+platform) {
		t.Errorf("status says %+v", src)
	}
	s.o.Workflows = []string{team, platform}
	s.restart()
	s.owner("with another order", "folder:"+platform)

	s.stop()
	moved := platform + ".moved"
	if err := os.Rename(platform, moved); err != nil {
		t.Fatal(err)
	}
	s.o.Workflows = []string{moved}
	s.run()
	s.owner("moved", "folder:"+moved)
	var told []string
	for end := time.Now().Add(waitTimeout); len(told) < 2 && time.Now().Before(end); { // audit notes are stored asynchronously
		told = nil
		for _, e := range ask[events.AuditPage](s, events.VerbAuditLog, events.ReadAudit{}).Entries {
			if e.Verb == events.VerbOwner {
				told = append(told, e.What)
			}
		}
	}
	s.want("the audit log", strings.Join(told, "\n"), `{"owner":"folder:`+platform+`","before":"apply"}`+"\n"+`{"owner":"folder:`+moved+`","before":"folder:`+platform+`"}`)
}

func TestOnlyAFolderTakesOverAnInstallationThatIsInUse(t *testing.T) {
	t.Parallel()
	r, dir := newRepo(t), t.TempDir()
	r.commit("two.yaml", workflow("two", ""))
	write(t, dir, "one.yaml", workflow("one", ""))
	s := start(t, engine.Options{WorkflowsPoll: time.Second})
	s.owner("without a source", "apply")
	ask[events.Applied](s, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "x.yaml", Content: leads}}})
	s.o.Workflows = []string{"git+file://" + r.dir}
	s.restart()
	s.owner("with a repository", "apply")
	s.o.Workflows = []string{dir}
	s.restart()
	s.owner("with a folder", "folder:"+dir)
	s.want("what was applied", s.names(), "leads one two")
}

func TestSourcesReapplyWhenOwnerChanges(t *testing.T) {
	t.Parallel()
	platform, team := t.TempDir(), t.TempDir()
	write(t, platform, "one.yaml", workflow("one", ""))
	write(t, team, "leads.yaml", leads)
	s := start(t, engine.Options{Workflows: []string{platform, team}})
	s.want("at first", s.names(), "one")
	ask[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{Source: team})
	s.waitForEvent(events.DefinitionRecovered)
	s.want("under the team's folder", s.names(), "leads one")
	ask[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{Source: platform})
	s.want("under the platform's folder", s.names(), "one")
	if h := s.waitForEvent(events.DefinitionRefused); h.By != "folder:"+team {
		t.Errorf("told %+v", h)
	}
	ask[events.OwnerNamed](s, events.VerbOwner, events.NameOwner{None: true})
	s.want("under nobody", s.names(), "leads one")
	s.restart()
	s.owner("after a restart", "")
}
