package service_test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestAuditLog_RecordsHoldsAndBackups(t *testing.T) {
	t.Parallel()
	a := newAuditFixture(t)
	began := time.Now().UTC().Truncate(time.Millisecond)
	a.asAdmin(events.VerbEnvHold, events.HoldEnvironment{ID: "h", Environment: "place", Reason: "stocktaking"}, nil)
	a.asMarta(events.VerbEnvUnhold, events.HoldEnvironment{ID: "u", Environment: "place"}) // marta lacks permission, so this request is denied
	a.asAdmin(events.VerbEnvUnhold, events.HoldEnvironment{ID: "u", Environment: "place"}, nil)
	a.asAdmin(events.VerbBackup, nil, nil)
	log := func(q events.ReadAudit) (lines []string) {
		t.Helper()
		var page events.AuditPage
		a.asAdmin(events.VerbAuditLog, q, &page)
		for _, e := range page.Entries {
			lines = append(lines, e.Verb+" "+e.By+" "+cmp.Or(e.Code, e.Status))
		}
		return lines
	}
	for _, c := range []struct {
		q    events.ReadAudit
		want []string
	}{
		{events.ReadAudit{Environment: "place", From: began}, []string{"environment.hold admin applied", "environment.unhold marta denied", "environment.unhold admin applied"}},
		{events.ReadAudit{Kind: "hold"}, []string{"environment.hold admin applied"}},
		{events.ReadAudit{Kind: "environment", By: "marta"}, []string{"environment.unhold marta denied"}},
		{events.ReadAudit{Kind: "admin.backup"}, []string{"admin.backup admin applied"}},
		{events.ReadAudit{Kind: "audit.log"}, []string{"audit.log admin applied"}}, // reading the audit log repeatedly produces only one audit entry
		{events.ReadAudit{To: began, Kind: "hold"}, nil},
	} {
		var got []string
		for deadline := time.Now().Add(30 * time.Second); !slices.Equal(got, c.want) || got == nil; {
			if got = log(c.q); time.Now().After(deadline) || c.want == nil {
				break
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: %q, want %q", c.q, got, c.want)
		}
	}
	if got := a.asMarta(events.VerbBackup, nil); got.Code != events.CodeDenied {
		t.Errorf("marta copies the installation: %+v", got)
	}
}
