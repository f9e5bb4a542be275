package engine

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const twoLeadsYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: asking}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: lead, count: 1}], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {marta: {}, li: {}}
  roles: {lead: {users: [marta, li]}}
  permissions: [{roles: [lead], allow: [run.approve, run.read]}]
`

// An external NATS server keeps accepting a revoked user's login, but the engine
// still rejects that user.
func TestExternalServer_RejectsRevokedUser(t *testing.T) {
	t.Parallel()
	m := startEngineAndWait(t, startExternalNATS(t), "a")
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: twoLeadsYAML}}}, nil)
	var r events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "s", Workflow: "asking"}, &r)
	marta, err := bus.Connect(t.Context(), &bus.Credential{URL: m.Info().NATS, Kind: bus.KindUser, Name: "marta", User: "marta", Password: "pmarta-secret"})
	if err != nil {
		t.Fatal(err)
	}
	defer marta.Close()
	if _, err := marta.Request(t.Context(), events.VerbGet, events.GetRun{Run: r.ID}, nil); err != nil {
		t.Fatal(err)
	}
	var done events.Revoked
	m.mustRequest(t, events.VerbAuthRevoke, events.RevokePrincipal{Kind: bus.KindUser, Name: "marta"}, &done)
	if left := strings.Join(done.Left, "\n"); !strings.Contains(left, "nats.conf") || !strings.Contains(left, "the role lead in the Roles document people") {
		t.Errorf("what is to be done still: %q", left)
	}
	if _, err := marta.Request(t.Context(), events.VerbDecide, events.Decide{ID: "d", Run: r.ID, Decision: events.Approve}, nil); err == nil || !strings.Contains(err.Error(), "was revoked") {
		t.Errorf("marta approves: %v", err)
	}
	var why events.WhyView
	m.mustRequest(t, events.VerbWhy, events.GetRun{Run: r.ID}, &why)
	if len(why.Waiting) != 1 || !slices.Equal(why.Waiting[0].Can, []string{"li"}) || !slices.Contains(why.Waiting[0].Cannot, "marta has no credential") {
		t.Errorf("who could approve: %+v", why.Waiting)
	}
}

// Every engine learns of a revocation before it is confirmed, and checks the
// credential on each request. While an engine does not trust its clock, a credential
// counts as expired if it has expired by either the wall clock or the engine's
// logical time.
func TestExternalServer_RejectsExpiredCredential(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	var step atomic.Int64
	begun := time.Now()
	a := startEngineAndWait(t, external, "a", func(e *Engine) {
		e.wallClock = func() time.Time { return time.Now().Add(time.Duration(step.Load())) }
		e.monotonicClock = func() time.Duration { return time.Since(begun) }
	})
	marta, err := bus.Connect(t.Context(), &bus.Credential{URL: a.Info().NATS, Kind: bus.KindUser, Name: "marta", User: "marta", Password: "pmarta-secret"})
	if err != nil {
		t.Fatal(err)
	}
	defer marta.Close()
	a.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: twoLeadsYAML}}}, nil)
	ended := func() bool {
		t.Helper()
		_, err := marta.Request(t.Context(), events.VerbEvents, events.ReadEvents{End: true}, nil)
		if err != nil && !strings.Contains(err.Error(), "penstock auth user renew marta") {
			t.Fatalf("nobody says what to do: %v", err)
		}
		return err != nil
	}
	var c bus.Credential
	a.mustRequest(t, events.VerbAuthAdd, events.AddPrincipal{Kind: bus.KindUser, Name: "marta", Lifetime: events.Lifetime{Lasts: time.Hour.Milliseconds()}}, &c)
	if ended() {
		t.Error("it ends too early")
	}
	step.Store(int64(2 * time.Hour))
	if !ended() {
		t.Error("a clock that steps over the end lets marta in")
	}
	step.Store(0)
	if ended() {
		t.Error("a clock that was ahead has ended it for good")
	}
	a.mustRequest(t, events.VerbAuthRenew, events.RenewPrincipal{Kind: bus.KindUser, Name: "marta", SameSecret: true, Lifetime: events.Lifetime{Lasts: 1}}, nil)
	eventually(t, "it ends", ended)
	step.Store(-int64(time.Hour))
	if !ended() {
		t.Error("a clock that steps back brings it back")
	}
	step.Store(0)

	b := startEngineAndWait(t, external, "b")
	a.mustRequest(t, events.VerbAuthRenew, events.RenewPrincipal{Kind: bus.KindUser, Name: "marta", Lifetime: events.Lifetime{Endless: true}}, &c)
	if _, ok := b.broker.AuthenticateToken(c.Token); !ok {
		t.Error("the other engine does not know the new secret when it is given")
	}
	a.mustRequest(t, events.VerbAuthRevoke, events.RevokePrincipal{Kind: bus.KindUser, Name: "marta"}, nil)
	if _, ok := b.broker.AuthenticateToken(c.Token); ok {
		t.Error("the other engine does not know of the revocation when it is answered")
	}
}
