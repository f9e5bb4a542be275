package broker

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// installation is a broker with streams and one principal of each kind. The principals
// have the same names on both kinds of server.
type installation struct {
	*Broker
	admin, bot, worker, ci bus.Credential
}

// forEachServer runs a test against the embedded server and against an external server
// that uses deployments/nats.conf.
func forEachServer(t *testing.T, test func(t *testing.T, in *installation)) {
	t.Run("embedded", func(t *testing.T) { test(t, withStreams(t, newEmbeddedInstallation(t))) })
	t.Run("external", func(t *testing.T) { test(t, withStreams(t, newExternalInstallation(t))) })
}

func withStreams(t *testing.T, in *installation) *installation {
	t.Helper()
	if err := in.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"build", "deploy"} {
		if err := in.EnsureTaskConsumer(t.Context(), events.DefaultPool, kind); err != nil {
			t.Fatal(err)
		}
	}
	return in
}

func newEmbeddedInstallation(t *testing.T) *installation {
	in := &installation{Broker: startBroker(t, Options{Dir: t.TempDir()})}
	in.admin = mustAddPrincipal(t, in.Broker, bus.KindAdmin, "admin", "")
	in.bot = mustAddPrincipal(t, in.Broker, bus.KindUser, "bot", "")
	in.worker = mustAddPrincipal(t, in.Broker, bus.KindWorker, "worker", "")
	in.ci = mustAddPrincipal(t, in.Broker, bus.KindPublisher, "ci", "")
	return in
}

func newExternalInstallation(t *testing.T) *installation {
	s := startShippedServer(t)
	x, err := ReadExternal(filepath.FromSlash("../../../deployments/external.json"))
	if err != nil {
		t.Fatal(err)
	}
	x.URL = s.ClientURL()
	in := &installation{Broker: startBroker(t, Options{Dir: t.TempDir(), External: x})}
	cred := func(kind, name, pool, password string) bus.Credential {
		return bus.Credential{URL: s.ClientURL(), User: name, Password: os.Getenv(password), InboxPrefix: bus.InboxPrefix(name), Kind: kind, Name: name, Pool: pool}
	}
	in.admin = cred(bus.KindAdmin, "admin", "", "PENSTOCK_ADMIN_PASSWORD")
	in.bot = cred(bus.KindUser, "bot", "", "PENSTOCK_BOT_PASSWORD")
	in.worker = cred(bus.KindWorker, "worker", events.DefaultPool, "PENSTOCK_WORKER_PASSWORD")
	in.ci = cred(bus.KindPublisher, "ci", "", "PENSTOCK_PUBLISHER_PASSWORD")
	return in
}

var exampleMembers = []Member{{Kind: bus.KindAdmin, Name: "admin"}, {Kind: bus.KindUser, Name: "marta"}, {Kind: bus.KindUser, Name: "li"}, {Kind: bus.KindUser, Name: "bot"},
	{Kind: bus.KindWorker, Name: "worker"}, {Kind: bus.KindPublisher, Name: "ci"}}

// The shipped file must match the output of penstock admin bootstrap. UPDATE=1
// regenerates it.
func TestShippedConfigurationMatchesGenerated(t *testing.T) {
	want, err := Configuration(Cluster{Members: exampleMembers})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.FromSlash("../../../deployments/nats.conf")
	if os.Getenv("UPDATE") != "" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, string(got)); d != "" {
		t.Errorf("deployments/nats.conf is another one (UPDATE=1 writes it anew):\n%s", d)
	}
}

func TestConfiguration_RejectsConflictingOrInvalidUsers(t *testing.T) {
	for want, list := range map[string][]Member{
		"another user has the same name": {{Kind: bus.KindUser, Name: "a"}, {Kind: bus.KindAdmin, Name: "a"}},
		"PENSTOCK_A_B_PASSWORD":          {{Kind: bus.KindUser, Name: "a.b"}, {Kind: bus.KindUser, Name: "a-b"}},
		`user "engine"`:                  {{Kind: bus.KindUser, Name: "engine"}},
		`user "sys"`:                     {{Kind: bus.KindUser, Name: "sys"}},
		"control characters":             {{Kind: bus.KindUser, Name: "a\nb"}},
		"must be user, admin":            {{Kind: "robot", Name: "r"}},
	} {
		if _, err := Configuration(Cluster{Members: list}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want it to say %q", list, err, want)
		}
	}
}

// TestMain sets the variables for deployments/nats.conf once, because the tests run in
// parallel.
func TestMain(m *testing.M) {
	for _, who := range []string{"SYS", "ENGINE", "WORKER", "PUBLISHER", "ADMIN", "MARTA", "LI", "BOT"} {
		os.Setenv("PENSTOCK_"+who+"_PASSWORD", "p"+strings.ToLower(who)+"-secret")
	}
	os.Setenv("PENSTOCK_SERVER_NAME", "one")
	os.Setenv("PENSTOCK_STORE_DIR", "each-test-has-its-own")
	os.Exit(m.Run())
}

// startShippedServer runs a plain server with the shipped configuration file.
func startShippedServer(t *testing.T, prepare ...func(*server.Options)) *server.Server {
	t.Helper()
	s := startShippedServerNoWait(t, prepare...)
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the server does not get ready")
	}
	return s
}

// startShippedServerNoWait is like startShippedServer but does not wait for the
// server to be ready.
func startShippedServerNoWait(t *testing.T, prepare ...func(*server.Options)) *server.Server {
	t.Helper()
	o, err := server.ProcessConfigFile(filepath.FromSlash("../../../deployments/nats.conf"))
	if err != nil {
		t.Fatal(err)
	}
	if !o.SyncAlways {
		t.Error("deployments/nats.conf does not sync before it acknowledges")
	}
	o.StoreDir = t.TempDir()
	o.Host, o.Port, o.NoSigs, o.NoLog = "127.0.0.1", server.RANDOM_PORT, true, true
	for _, f := range prepare {
		f(o)
	}
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	go s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	return s
}
