package broker

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sys/unix"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// startBroker starts a broker with lazy sync, since these tests simulate no power
// failures.
func startBroker(t *testing.T, o Options) *Broker {
	t.Helper()
	if o.Listen == "" {
		o.Listen = "127.0.0.1:0"
	}
	if o.Sync == "" {
		o.Sync = SyncLazy
	}
	b, err := Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stopBroker(t, b) })
	return b
}

func stopBroker(t *testing.T, b *Broker) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := b.Close(ctx); err != nil {
		t.Errorf("close: %v", err)
	}
}

func mustAddPrincipal(t *testing.T, b *Broker, kind, name, pool string, kinds ...string) bus.Credential {
	t.Helper()
	c, err := b.AddPrincipal(kind, name, pool, kinds...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// connect makes a plain NATS connection with a credential.
func connect(t *testing.T, c bus.Credential, opts ...nats.Option) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect(c.URL, append([]nats.Option{nats.UserInfo(c.User, c.Password), nats.CustomInboxPrefix(c.InboxPrefix),
		nats.MaxReconnects(-1), nats.ReconnectWait(20 * time.Millisecond), nats.IgnoreAuthErrorAbort()}, opts...)...)
	if err != nil {
		t.Fatalf("%s %s: %v", c.Kind, c.Name, err)
	}
	t.Cleanup(nc.Close)
	return nc
}

// eventually waits until ok returns true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(20 * time.Second)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("did not happen: %s", what)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func TestStart_DirectoryInUse(t *testing.T) {
	dir := t.TempDir()
	startBroker(t, Options{Dir: dir})
	_, err := Start(t.Context(), Options{Dir: dir, Listen: "127.0.0.1:0"})
	if err == nil || !strings.Contains(err.Error(), "in use by another penstock server") || !strings.Contains(err.Error(), strconv.Itoa(os.Getpid())) {
		t.Fatalf("got %v, want a refusal that names process %d", err, os.Getpid())
	}
}

// Unlocking must work while a child process holds a copy of the lock's file
// descriptor, as it does between fork and exec.
func TestUnlockDir_WhileChildHoldsDescriptor(t *testing.T) {
	dir := t.TempDir()
	lock, err := lockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	inChild, err := unix.Dup(int(lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(inChild)
	if err := unlockDir(lock); err != nil {
		t.Fatal(err)
	}
	if lock, err = lockDir(dir); err != nil {
		t.Fatal(err)
	}
	lock.Close()
}

func TestStart_PortInUse(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	_, err := Start(t.Context(), Options{Dir: t.TempDir(), Listen: strings.TrimPrefix(b.URL(), "nats://")})
	if err == nil || !strings.Contains(err.Error(), "address already in use") {
		t.Fatalf("got %v, want that the address is in use", err)
	}
}

func TestRestartKeepsPrincipalsLimitAndMessages(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b := startBroker(t, Options{Dir: dir})
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	limit := b.maxStore
	if limit <= 0 {
		t.Fatal("no limit was chosen")
	}
	cred := mustAddPrincipal(t, b, bus.KindUser, "alice", "")
	mustPublish(t, b.Ext, "penstock.ev.default.ci.x.y", "kept")
	before := b.ListPrincipals()
	stopBroker(t, b)

	b = startBroker(t, Options{Dir: dir})
	if b.maxStore != limit {
		t.Errorf("limit of the store is %d, was %d", b.maxStore, limit)
	}
	if d := cmp.Diff(before, b.ListPrincipals()); d != "" {
		t.Errorf("principals changed:\n%s", d)
	}
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := messageCount(t, b.Ext, events.StreamIngress); n != 1 {
		t.Errorf("%d events are left, want 1", n)
	}
	if p, ok := b.AuthenticateToken(cred.Token); !ok || p.Name != "alice" {
		t.Errorf("token of alice gives %v, %v", p, ok)
	}
	cred.URL = b.URL() // the restarted server listens on a different port
	connect(t, cred)
}

func TestRestartSavesNewStorageLimit(t *testing.T) {
	dir := t.TempDir()
	stopBroker(t, startBroker(t, Options{Dir: dir, MaxStore: 100 << 20}))
	stopBroker(t, startBroker(t, Options{Dir: dir, MaxStore: 200 << 20}))
	if b := startBroker(t, Options{Dir: dir}); b.maxStore != 200<<20 {
		t.Errorf("limit is %d, want the last one that was asked for", b.maxStore)
	}
}

func TestRevokeDisconnectsAndBlocksPrincipal(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	alice, bob := mustAddPrincipal(t, b, bus.KindUser, "alice", ""), mustAddPrincipal(t, b, bus.KindUser, "bob", "")
	gone := make(chan struct{}, 8)
	connect(t, alice, nats.NoReconnect(), nats.ClosedHandler(func(*nats.Conn) { gone <- struct{}{} }))
	other := connect(t, bob, nats.NoReconnect())

	if err := b.RevokePrincipal(bus.KindUser, "alice"); err != nil {
		t.Fatal(err)
	}
	select {
	case <-gone:
	case <-time.After(20 * time.Second):
		t.Fatal("the client of a revoked principal stays connected")
	}
	if _, err := nats.Connect(b.URL(), nats.UserInfo(alice.User, alice.Password)); err == nil {
		t.Error("a revoked principal connects")
	}
	if _, ok := b.AuthenticateToken(alice.Token); ok {
		t.Error("the token of a revoked principal is accepted")
	}
	if err := other.Flush(); err != nil {
		t.Errorf("somebody else was disconnected: %v", err)
	}
	if err := b.RevokePrincipal(bus.KindUser, "alice"); err == nil {
		t.Error("revoking twice is not an error")
	}
}

func TestRevokedClientGetsRevocationError(t *testing.T) {
	t.Parallel()
	b := startBroker(t, Options{Dir: t.TempDir()})
	cred := mustAddPrincipal(t, b, bus.KindUser, "alice", "")
	conn, err := bus.Connect(t.Context(), &cred)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := b.RevokePrincipal(bus.KindUser, "alice"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a request fails because of it", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := conn.Request(ctx, events.VerbServer, nil, nil)
		return err != nil && strings.Contains(err.Error(), "the credential was revoked")
	})
}

// A program that rereads its credential file keeps working when the old secret expires.
func TestRenewedCredentialFileIsUsedWithoutRestart(t *testing.T) {
	t.Parallel()
	b := startBroker(t, Options{Dir: t.TempDir()})
	file := filepath.Join(t.TempDir(), "alice.json")
	cred := mustAddPrincipal(t, b, bus.KindUser, "alice", "")
	if err := cred.Write(file); err != nil {
		t.Fatal(err)
	}
	conn, err := bus.Connect(t.Context(), &cred, bus.ReadAgain(func() (*bus.Credential, error) { return bus.ReadCredential(file) }))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	renewed := mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindUser, Name: "alice"})
	if err := renewed.Write(file); err != nil {
		t.Fatal(err)
	}
	mustRenew(t, b, events.RenewPrincipal{Kind: bus.KindUser, Name: "alice", EndOld: true})
	eventually(t, "it uses the new secret", func() bool { return conn.Connected() && b.principals.uses.isProven(hashSecret(renewed.Password)) })
}

func TestWrongSecretsAreRejected(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	alice, bob := mustAddPrincipal(t, b, bus.KindUser, "alice", ""), mustAddPrincipal(t, b, bus.KindUser, "bob", "")
	for name, opts := range map[string][]nats.Option{
		"no user":             {},
		"empty password":      {nats.UserInfo("alice", "")},
		"another's password":  {nats.UserInfo("alice", bob.Password)},
		"unknown user":        {nats.UserInfo("carol", alice.Password)},
		"engine's name":       {nats.UserInfo(engineUser(events.AccountEngine), alice.Password)},
		"token":               {nats.Token(alice.Token)},
		"user by another key": {nats.UserInfo("alice", alice.Password), nats.Nkey("UBOB", func([]byte) ([]byte, error) { return []byte("sig"), nil })},
	} {
		if nc, err := nats.Connect(b.URL(), opts...); err == nil {
			nc.Close()
			t.Errorf("%s: was let in", name)
		}
	}
}

func TestAddPrincipal_ValidatesInputAndKeepsFilePrivate(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	c := mustAddPrincipal(t, b, bus.KindUser, "alice", "")
	for _, bad := range []struct{ kind, name, pool string }{
		{bus.KindUser, "alice", ""}, {bus.KindAdmin, "alice", ""}, // the name alice is taken, for users and administrators alike
		{"robot", "x", ""}, {bus.KindUser, "", ""}, {bus.KindUser, "a\nb", ""}, {bus.KindUser, " a", ""},
		{bus.KindUser, "worker:bob", ""}, {bus.KindUser, "engine:ENGINE", ""},
		{bus.KindPublisher, "user:ana", ""}, {bus.KindUser, "event:ci", ""}, {bus.KindUser, "run:1", ""}, {bus.KindUser, "environment:production", ""},
		{bus.KindWorker, "user:ana", ""}, {bus.KindWorker, "w", strings.Repeat("p", 64)},
		{bus.KindUser, "dave", "pool"},
		{bus.KindUser, strings.Repeat("x", 101), ""},
	} {
		if _, err := b.AddPrincipal(bad.kind, bad.name, bad.pool); err == nil {
			t.Errorf("%v was taken", bad)
		}
	}
	st, err := os.Stat(b.principals.path)
	if err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("mode %v (%v), want 0600", st.Mode(), err)
	}
	if p, _ := os.ReadFile(b.principals.path); strings.Contains(string(p), c.Password) {
		t.Error("the secret itself is on disk")
	}
}

func TestPermanentlyClosedConnectionCancelsLost(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	if err := b.Lost().Err(); err != nil {
		t.Fatal(err)
	}
	if err := b.Ext.Publish("penstock.ev."+strings.Repeat("x", 6000), nil); err != nil {
		t.Fatal(err)
	}
	select {
	case <-b.Lost().Done():
	case <-time.After(30 * time.Second):
		t.Fatal("nobody is told")
	}
	if cause := context.Cause(b.Lost()); !strings.Contains(cause.Error(), "account "+events.AccountExt) {
		t.Errorf("the cause is %v", cause)
	}
}

func TestEnsureStreams_ReportsConfigDrift(t *testing.T) {
	t.Parallel()
	b := startBroker(t, Options{Dir: t.TempDir()})
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	js, err := jetstream.New(b.Work)
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.Stream(t.Context(), artifactStream)
	if err != nil {
		t.Fatal(err)
	}
	bad := s.CachedInfo().Config
	bad.AllowRollup, bad.AllowDirect = true, true
	if _, err := js.UpdateStream(t.Context(), bad); err != nil {
		t.Fatal(err)
	}
	err = b.EnsureStreams(t.Context())
	for _, want := range []string{artifactStream, "roll-up headers allowed is true, must be false", "direct get allowed is true, must be false"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want it to say %q", err, want)
		}
	}
}

func TestFullStoreRejectsWritesWithoutDataLoss(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b := startBroker(t, Options{Dir: dir, MaxStore: 8 << 20})
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	cred := mustAddPrincipal(t, b, bus.KindPublisher, "ci", "")
	conn, err := bus.Connect(t.Context(), &cred)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	acked := 0
	var refusal *bus.Refusal
	for i := range 200 {
		err := conn.Publish(t.Context(), &events.Event{ID: strconv.Itoa(i), Type: "org.example.built",
			Data: []byte(`"` + strings.Repeat("x", 64<<10) + `"`)})
		if err != nil {
			var ok bool
			if refusal, ok = err.(*bus.Refusal); !ok || refusal.Code != events.CodeFull || !strings.Contains(err.Error(), "full") {
				t.Fatalf("got %v (%T), want a refusal with code full", err, err)
			}
			break
		}
		acked++
	}
	if acked == 0 || refusal == nil {
		t.Fatalf("%d events were taken, refusal %v", acked, refusal)
	}
	// The journal still has room, no matter what the other streams use.
	mustPublish(t, b.Engine, "penstock.audit.202601.7", "record")
	stopBroker(t, b)
	b = startBroker(t, Options{Dir: dir})
	if n := messageCount(t, b.Ext, events.StreamIngress); n != uint64(acked) {
		t.Errorf("%d events are stored, %d were acknowledged", n, acked)
	}
}

func mustPublish(t *testing.T, nc *nats.Conn, subject, body string) {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(t.Context(), subject, []byte(body)); err != nil {
		t.Fatalf("publish on %s: %v", subject, err)
	}
}

func messageCount(t *testing.T, nc *nats.Conn, stream string) uint64 {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.Stream(t.Context(), stream)
	if err != nil {
		t.Fatal(err)
	}
	return s.CachedInfo().State.Msgs
}
