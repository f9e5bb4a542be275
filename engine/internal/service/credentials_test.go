package service_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const twoApproversYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: asking}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: lead, count: 2}], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {benjamin: {identities: ['penstock:ben']}}
  roles: {lead: {users: [marta, li, benjamin]}}
  permissions: [{roles: [lead], allow: [run.approve, run.read]}]
`

func TestWhy_UsesCanonicalNameForCaller(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	roles := strings.Replace(twoApproversYAML, "penstock:ben", "penstock:admin", 1)
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: roles}}}, nil)
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "asking"}, &r)
	var why events.WhyView
	s.asAdmin(events.VerbWhy, events.GetRun{Run: r.ID}, &why)
	if why.You != "benjamin" || !slices.Contains(why.Waiting[0].Can, why.You) {
		t.Errorf("%q asks, and these can decide: %q", why.You, why.Waiting[0].Can)
	}
}

// A name that belonged to another user must not be reused, because the new user
// would be mistaken for the former one.
func TestAddCredential_RejectsFormerName(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: twoApproversYAML}}}, nil)
	add := func(name string, force bool) events.Answer {
		return s.request(s.admin, events.AdminSubject("admin", events.VerbAuthAdd), events.AddPrincipal{Kind: "user", Name: name, Force: force})
	}
	refused := func(name, why string) {
		t.Helper()
		if a := add(name, false); a.Code != events.CodeConflict || !strings.Contains(a.Reason, why) || !strings.Contains(a.Reason, "--force") {
			t.Errorf("%s: %+v", name, a)
		}
	}
	refused("ben", "of benjamin in the Roles documents")
	if a := add("ben", true); a.Status != events.StatusApplied {
		t.Errorf("benjamin cannot have a second one: %+v", a)
	}

	marta := s.connect(s.addPrincipal("user", "marta", ""))
	s.addPrincipal("user", "li", "")
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "asking"}, &r)
	s.asAdmin(events.VerbGet, events.GetRun{Run: r.ID}, &r)
	if a := s.request(marta, events.UserSubject("marta", events.VerbDecide), events.Decide{ID: "d", Run: r.ID, Decision: events.Approve, Content: r.Waiting[0].Content}); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	for _, name := range []string{"marta", "li"} {
		s.asAdmin(events.VerbAuthRevoke, events.RevokePrincipal{Kind: "user", Name: name}, nil)
	}
	refused("marta", "has decided in run "+r.ID)
	if a := add("li", false); a.Status != events.StatusApplied {
		t.Errorf("li has decided nothing: %+v", a)
	}
	s.asAdmin(events.VerbCancel, events.CancelRun{ID: "c", Run: r.ID}, nil)
	if a := add("marta", false); a.Status != events.StatusApplied {
		t.Errorf("no run that goes on remembers marta: %+v", a)
	}

	var list events.Principals
	s.asAdmin(events.VerbAuthList, nil, &list)
	if !slices.Equal(list.Roles["marta"], []string{"lead"}) || !slices.Equal(list.Roles["admin"], []string{"administrator"}) || list.Roles["local"] != nil {
		t.Errorf("the list has the roles %v", list.Roles)
	}
}

// An old backup restores old credentials, but those in the data directory must still
// work.
func TestAdminCredential_WorksAfterOldBackup(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startTestEngine(t, dir)
	kept, err := os.ReadFile(filepath.Join(dir, broker.PrincipalsFile))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range []events.RenewPrincipal{{Kind: "admin", Name: "admin"}, {Kind: "worker", Name: "local"}} {
		var c bus.Credential
		s.asAdmin(events.VerbAuthRenew, p, &c)
		file := filepath.Join(dir, map[string]string{"admin": engine.AdminFile, "worker": engine.WorkerFile}[p.Kind])
		if own, err := bus.ReadCredential(file); err != nil || own.Token != c.Token {
			t.Errorf("%s has the former secret: %v", file, err)
		}
	}
	s.shutdown()
	if err := os.WriteFile(filepath.Join(dir, broker.PrincipalsFile), kept, 0o600); err != nil {
		t.Fatal(err)
	}
	s = startTestEngine(t, dir) // the admin.json credential in the data directory must still connect
	s.asAdmin(events.VerbAuthList, nil, nil)
	worker, err := bus.ReadCredential(filepath.Join(dir, engine.WorkerFile))
	if err != nil {
		t.Fatal(err)
	}
	s.connect(*worker)
}
