package broker

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// startWithClock starts a broker whose clock the test controls.
func startWithClock(t *testing.T, o Options) (b *Broker, setElapsed func(time.Duration)) {
	t.Helper()
	b = startBroker(t, o)
	start := time.Now()
	setElapsed = func(d time.Duration) { b.SetClock(func() time.Time { return start.Add(d) }) }
	setElapsed(0)
	return b, setElapsed
}

// connectUntilClosed connects and returns a channel that is closed when the server
// drops the connection.
func connectUntilClosed(t *testing.T, c bus.Credential) <-chan struct{} {
	t.Helper()
	gone := make(chan struct{})
	connect(t, c, nats.NoReconnect(), nats.ClosedHandler(func(*nats.Conn) { close(gone) }))
	return gone
}

func waitForClose(t *testing.T, what string, done <-chan struct{}) {
	t.Helper()
	select {
	case <-done:
	case <-time.After(30 * time.Second):
		t.Fatalf("did not happen: %s", what)
	}
}

func mustAddFromRequest(t *testing.T, b *Broker, req events.AddPrincipal) bus.Credential {
	t.Helper()
	c, err := b.Add(req)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func mustRenew(t *testing.T, b *Broker, req events.RenewPrincipal) bus.Credential {
	t.Helper()
	c, err := b.RenewPrincipal(req)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func tokenWorks(b *Broker, c bus.Credential) bool {
	_, ok := b.AuthenticateToken(c.Token)
	return ok
}

func TestExpiredCredentialIsRejectedWithRenewalHint(t *testing.T) {
	b, after := startWithClock(t, Options{Dir: t.TempDir()})
	kim := mustAddFromRequest(t, b, events.AddPrincipal{Kind: bus.KindUser, Name: "kim", Lifetime: events.Lifetime{Lasts: (14 * day).Milliseconds()}})
	li := mustAddPrincipal(t, b, bus.KindUser, "li", "")
	gone, other := connectUntilClosed(t, kim), connect(t, li, nats.NoReconnect())
	after(13 * day)
	if ends, err := b.Admit(bus.KindUser, "kim"); err != nil || !ends.Equal(kim.Expires) || !tokenWorks(b, kim) {
		t.Errorf("a day before the end: %v, %v", ends, err)
	}
	if list := b.Ending(); len(list) != 1 || list[0].Name != "kim" {
		t.Errorf("these end soon: %+v", list)
	}
	after(14*day + time.Second)
	waitForClose(t, "who is connected with an ended credential is cut off", gone)
	if _, err := b.Admit(bus.KindUser, "kim"); err == nil || !strings.Contains(err.Error(), "expired on ") || !strings.Contains(err.Error(), "penstock auth user renew kim") {
		t.Errorf("a request: %v", err)
	}
	if err := b.WhyNot(kim.Token); tokenWorks(b, kim) || err == nil || !strings.Contains(err.Error(), "penstock auth user renew kim") {
		t.Errorf("the token: %v", err)
	}
	own := kim
	own.Expires = time.Now().Add(-time.Second) // the client checks expiry against the real clock, so backdate its copy
	if _, err := bus.Connect(t.Context(), &own); err == nil || !bus.NotAccepted(err) || !strings.Contains(err.Error(), "penstock auth user renew kim") {
		t.Errorf("an ended credential connects: %v", err)
	}
	if b.HasLogin("kim") || len(b.Ending()) != 0 {
		t.Error("kim is counted upon")
	}
	if err := other.Flush(); err != nil {
		t.Errorf("somebody else was cut off: %v", err)
	}
	if _, err := b.AddPrincipal(bus.KindUser, "kim", ""); err == nil || !strings.Contains(err.Error(), "expired on ") {
		t.Errorf("a second kim: %v", err)
	}
	again := mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindUser, Name: "kim", SameSecret: true})
	if got := again.Expires.Sub(kim.Expires).Round(time.Minute); got != 14*day || again.Token != "" || again.Password != "" {
		t.Errorf("it ends %v later, want as long as it lasted before", got)
	}
	connect(t, kim)
}

// A client that connects after the last expiry check is also disconnected on time.
func TestConnectionClosesWhenCredentialExpires(t *testing.T) {
	t.Parallel()
	b := startBroker(t, Options{Dir: t.TempDir()})
	kim := mustAddFromRequest(t, b, events.AddPrincipal{Kind: bus.KindUser, Name: "kim", Lifetime: events.Lifetime{Lasts: 1000}})
	waitForClose(t, "it is cut off", connectUntilClosed(t, kim))
	if late := time.Since(kim.Expires); late < 0 || late > expiryCheckInterval/2 {
		t.Errorf("it is cut off %v after the end", late)
	}
}

func TestOldSecretStaysValidDuringOverlap(t *testing.T) {
	t.Parallel()
	b, after := startWithClock(t, Options{Dir: t.TempDir()})
	old := mustAddPrincipal(t, b, bus.KindWorker, "builder", "")
	cut := connectUntilClosed(t, old)
	newer := mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindWorker, Name: "builder"})
	newest := mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindWorker, Name: "builder"})
	stays := connect(t, newest, nats.NoReconnect())
	for _, c := range []bus.Credential{old, newer, newest} {
		connect(t, c)
		if !tokenWorks(b, c) {
			t.Error("a token does not work")
		}
	}
	if p := b.ListPrincipals()[0]; p.OldUntil.Sub(p.RenewedAt).Round(time.Minute) != events.SecretOverlap {
		t.Errorf("the list says that the former secret ends on %v", p.OldUntil)
	}
	select {
	case <-cut:
		t.Error("who has the former secret was cut off")
	default:
	}
	after(events.SecretOverlap + time.Second)
	waitForClose(t, "the former secret ends after a week", cut)
	if err := b.WhyNot(old.Token); tokenWorks(b, old) || tokenWorks(b, newer) || !tokenWorks(b, newest) || err == nil || !strings.Contains(err.Error(), "was replaced") {
		t.Errorf("after a week: %v", err)
	}
	last := mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindWorker, Name: "builder"})
	mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindWorker, Name: "builder", EndOld: true})
	if tokenWorks(b, newest) || !tokenWorks(b, last) {
		t.Error("a former secret does not end at once")
	}
	eventually(t, "its connection is cut off", stays.IsClosed)
	if _, err := b.RenewPrincipal(events.RenewPrincipal{Kind: bus.KindUser, Name: "builder"}); err == nil {
		t.Error("a user is renewed that there is not")
	}
}

func TestAdministratorCannotBeLockedOut(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	tomorrow := events.Lifetime{ExpiresAt: time.Now().Add(day)}
	if _, err := b.Add(events.AddPrincipal{Kind: bus.KindAdmin, Name: "temp", Lifetime: tomorrow}); err == nil || !strings.Contains(err.Error(), "cannot expire") {
		t.Errorf("one with an end: %v", err)
	}
	mustAddPrincipal(t, b, bus.KindAdmin, "ops", "")
	if _, err := b.RenewPrincipal(events.RenewPrincipal{Kind: bus.KindAdmin, Name: "ops", Lifetime: tomorrow}); err == nil {
		t.Error("it gets an end")
	}
	c := mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindAdmin, Name: "ops"})
	endOld := events.RenewPrincipal{Kind: bus.KindAdmin, Name: "ops", EndOld: true}
	if _, err := b.RenewPrincipal(endOld); err == nil || !strings.Contains(err.Error(), "has not been used yet") {
		t.Errorf("the former secret ends before anybody is known to have the new one: %v", err)
	}
	connect(t, c)
	mustRenew(t, b, endOld)
}

func TestLastUseIsThrottledAndSurvivesRestart(t *testing.T) {
	dir := t.TempDir()
	b := startBroker(t, Options{Dir: dir})
	marta := mustAddPrincipal(t, b, bus.KindUser, "marta", "")
	mustAddPrincipal(t, b, bus.KindUser, "never", "")
	file := filepath.Join(dir, filepath.FromSlash(PrincipalsFile))
	stat := func() os.FileInfo {
		info, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		return info
	}
	before := stat()
	for range 100 {
		tokenWorks(b, marta)
		if _, err := b.Admit(bus.KindUser, "marta"); err != nil {
			t.Fatal(err)
		}
	}
	if !os.SameFile(before, stat()) {
		t.Error("a use writes the file")
	}
	if err := b.principals.storeUses(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := stat()
	b.principals.uses.at["marta"] = time.Now().Add(useStoreInterval - time.Minute)
	if err := b.principals.storeUses(t.Context()); err != nil || !os.SameFile(first, stat()) {
		t.Errorf("it is written again after some minutes: %v", err)
	}
	stopBroker(t, b)
	b = startBroker(t, Options{Dir: dir})
	list := b.ListPrincipals()
	if used := list[0].LastUsedAt; time.Since(used) > time.Minute || !list[1].LastUsedAt.IsZero() {
		t.Errorf("after a restart: %+v", list)
	}
}

// startTwoBrokers returns the brokers of two engines that share an external NATS
// server.
func startTwoBrokers(t *testing.T) (one, two *Broker) {
	t.Helper()
	x, err := ReadExternal(filepath.FromSlash("../../../deployments/external.json"))
	if err != nil {
		t.Fatal(err)
	}
	x.URL = startShippedServer(t).ClientURL()
	start := func() *Broker {
		b := startBroker(t, Options{Dir: t.TempDir(), External: x})
		if err := b.EnsureStreams(t.Context()); err != nil {
			t.Fatal(err)
		}
		return b
	}
	return start(), start()
}

func TestEnginesStoreTheLastUseOnce(t *testing.T) {
	t.Parallel()
	one, two := startTwoBrokers(t)
	marta := mustAddPrincipal(t, one, bus.KindUser, "marta", "")
	if err := two.AwaitCredentials(t.Context(), one.CredentialsAt()); err != nil {
		t.Fatal(err)
	}
	made := one.CredentialsAt()
	for _, b := range []*Broker{one, two} { // the second broker finds the last-use time already stored and writes nothing
		if !tokenWorks(b, marta) {
			t.Fatal("the token does not work")
		}
		if err := b.principals.storeUses(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := two.AwaitCredentials(t.Context(), b.CredentialsAt()); err != nil {
			t.Fatal(err)
		}
	}
	if at := two.CredentialsAt(); at != made+1 {
		t.Errorf("it is stored %d times", at-made)
	}
	// Storing a last-use time must not restore a principal that was revoked meanwhile.
	if err := two.RevokePrincipal(bus.KindUser, "marta"); err != nil {
		t.Fatal(err)
	}
	one.principals.uses.at["marta"] = time.Now().Add(time.Hour)
	if err := one.principals.storeUses(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := one.AwaitCredentials(t.Context(), two.CredentialsAt()); err != nil || tokenWorks(one, marta) || tokenWorks(two, marta) {
		t.Errorf("marta is back: %v", err)
	}
}

// Events published before a credential expired stay valid.
func TestAdmitEvent_ChecksExpiryAtPublishTime(t *testing.T) {
	t.Parallel()
	in := newExternalInstallation(t)
	if err := in.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	ci := mustAddFromRequest(t, in.Broker, events.AddPrincipal{Kind: bus.KindPublisher, Name: "ci", Lifetime: events.Lifetime{ExpiresAt: time.Now().Add(day)}})
	if err := in.AdmitEvent("ci", ci.Expires.Add(-time.Second)); err != nil {
		t.Errorf("before the end: %v", err)
	}
	if err := in.AdmitEvent("ci", ci.Expires.Add(time.Second)); err == nil {
		t.Error("an event after the end counts")
	}
}

func TestClientTokenHasNoBusAccess(t *testing.T) {
	t.Parallel()
	b := startBroker(t, Options{Dir: t.TempDir()})
	c := mustAddFromRequest(t, b, events.AddPrincipal{Kind: bus.KindClient, Name: "web", Environments: []string{"production"}})
	if c.URL != "" || c.User != "" || c.Password != "" || !strings.HasPrefix(c.Token, clientTokenPrefix) {
		t.Errorf("%+v", c)
	}
	for range 2 { // the second lookup is cached
		if p, ok := b.AuthenticateToken(c.Token); !ok || p.Kind != bus.KindClient || len(p.Environments) != 1 {
			t.Errorf("%+v %t", p, ok)
		}
	}
	for _, name := range []string{"client:web", "web"} {
		if nc, err := nats.Connect(b.URL(), nats.UserInfo(name, c.Token), nats.NoReconnect()); err == nil {
			nc.Close()
			t.Errorf("%s is let in on the bus", name)
		}
	}
	// Earlier versions look up a secret by its plain hash, so a client token must not be
	// stored that way.
	if plain := sha256.Sum256([]byte(c.Token)); b.principals.find("client:web").Secret == hex.EncodeToString(plain[:]) {
		t.Error("an earlier version would let the client in on the bus")
	}
	next := mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindClient, Name: "web"})
	if err := b.RevokePrincipal(bus.KindClient, "web"); err != nil {
		t.Fatal(err)
	}
	for _, token := range []string{c.Token, next.Token} {
		if _, ok := b.AuthenticateToken(token); ok {
			t.Error("a token works after its client was revoked")
		}
	}
	if _, err := b.Add(events.AddPrincipal{Kind: bus.KindUser, Name: "ana", Environments: []string{"production"}}); err == nil {
		t.Error("a person is limited to environments")
	}
}
