package service_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// rolesYAML returns Roles that allow ana the given actions, and bo run.read.
func rolesYAML(allow string) string {
	return fmt.Sprintf(`apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {lead: {users: [ana]}, reader: {users: [bo]}}
  permissions: [{roles: [lead], allow: [%s]}, {roles: [reader], allow: [run.read]}]
`, allow)
}

// awaitDatedGrant waits until the query returns a grant with its start time from the
// audit log.
func (s *testEngine) awaitDatedGrant(q events.AskAccess) events.Grant {
	s.Helper()
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); {
		var a events.Access
		s.asAdmin(events.VerbAccess, q, &a)
		if len(a.Grants) == 1 && a.Grants[0].Since != nil {
			return a.Grants[0]
		}
	}
	s.Fatalf("nobody knows since when there is %+v", q)
	return events.Grant{}
}

func TestAccess_GrantTimesAndPastPermissions(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	apply := func(allow string) {
		s.asAdmin(events.VerbApply, events.Apply{ID: "roles " + allow, Files: []events.SourceFile{{Name: "people.yaml", Content: rolesYAML(allow)}}}, nil)
	}
	s.addPrincipal("publisher", "git", "")
	apply("run.start")
	first := s.awaitDatedGrant(events.AskAccess{Who: "ana"})
	s.asAdmin(events.VerbAuthRevoke, events.RevokePrincipal{Kind: "publisher", Name: "git"}, nil)
	apply("run.start, run.cancel")
	var second events.Grant
	for second.Since == nil || !second.Since.After(*first.Since) { // the audit log lags slightly
		second = s.awaitDatedGrant(events.AskAccess{Who: "ana"})
	}
	if got := s.awaitDatedGrant(events.AskAccess{Who: "bo"}); !got.Since.Equal(*first.Since) {
		t.Errorf("bo may read since %v, and did before the change at %v", got.Since, second.Since)
	}
	if got := s.awaitDatedGrant(events.AskAccess{Who: "ana", Action: "run.cancel", Thing: "*"}); !got.Since.Equal(*second.Since) {
		t.Errorf("ana may cancel since %v, want %v", got.Since, second.Since)
	}
	then := s.awaitDatedGrant(events.AskAccess{Who: "ana", At: *first.Since})
	if !slices.Equal(then.May, []string{"run.start"}) || then.File != "people.yaml" || then.Line != 6 || !then.Since.Equal(*first.Since) {
		t.Errorf("then ana had %+v", then)
	}
	var a events.Access
	if s.asAdmin(events.VerbAccess, events.AskAccess{Who: "ana", Action: "run.cancel", Thing: "*", At: *first.Since}, &a); a.Allowed == nil || *a.Allowed {
		t.Errorf("then ana could not cancel, and the answer is %+v", a)
	}
	if got := s.awaitDatedGrant(events.AskAccess{Who: "git", At: *first.Since}); got.Kind != "publisher" {
		t.Errorf("then there was a credential for git, and the answer is %+v", got)
	}
}

func TestAccess_MultipleActions(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	var a events.Access
	s.asAdmin(events.VerbAccess, events.AskAccess{Who: "marta", Actions: []string{"run.read", "run.cancel"}, Thing: "triggered"}, &a)
	if len(a.Cannot) != 1 || !strings.Contains(a.Cannot["run.cancel"], "gives marta run.cancel") {
		t.Errorf("%+v", a)
	}
}

// The console asks this way, because it does not need the times of the grants.
func TestAccess_ActionInListIsExplained(t *testing.T) {
	t.Parallel()
	s := startTestEngine(t, t.TempDir())
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "banner.yaml", Content: bannerFlagYAML}}}, nil)
	req := events.AskAccess{Who: "ana", Action: "environment.hold", Thing: "staging"}
	var single, listed events.Access
	s.asAdmin(events.VerbAccess, req, &single)
	req.Actions = []string{req.Action}
	s.asAdmin(events.VerbAccess, req, &listed)
	if listed.Allowed == nil || *listed.Allowed != *single.Allowed || listed.Why != single.Why || listed.Why == "" {
		t.Errorf("got %+v, want the result of %+v", listed, single)
	}
}
