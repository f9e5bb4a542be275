package bus

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// installation is a NATS server with the shipped configuration, plus the streams and
// consumers that an engine would create.
type installation struct {
	server                    *server.Server
	options                   *server.Options
	engine, work, notify, ext *nats.Conn
	key                       ed25519.PrivateKey // signs tasks
	bot, admin, ci, worker    *Credential
}

func passwordFor(who string) string { return "p" + strings.ToLower(who) + "-secret" }

// envMu is held while the configuration reads environment variables, which all tests share.
var envMu sync.Mutex

// newInstallation starts a server with deployments/nats.conf that stores its data in
// dir.
func newInstallation(dir string) (*installation, error) {
	envMu.Lock()
	for _, who := range []string{"SYS", "ENGINE", "WORKER", "PUBLISHER", "ADMIN", "MARTA", "LI", "BOT"} {
		os.Setenv("PENSTOCK_"+who+"_PASSWORD", passwordFor(who))
	}
	os.Setenv("PENSTOCK_SERVER_NAME", "one")
	os.Setenv("PENSTOCK_STORE_DIR", dir)
	o, err := server.ProcessConfigFile(filepath.FromSlash("../../deployments/nats.conf"))
	envMu.Unlock()
	if err != nil {
		return nil, err
	}
	o.Host, o.Port, o.NoSigs, o.NoLog, o.SyncAlways = "127.0.0.1", server.RANDOM_PORT, true, true, false
	in := &installation{options: o}
	if err := in.startServer(); err != nil {
		return nil, err
	}
	return in, in.setUpClientsAndStreams()
}

// startServer starts the server, reusing its previous port on a restart.
func (in *installation) startServer() (err error) {
	if in.server, err = server.NewServer(in.options); err != nil {
		return err
	}
	go in.server.Start()
	if !in.server.ReadyForConnections(time.Minute) {
		return errors.New("the server does not get ready")
	}
	in.options.Port = in.server.Addr().(*net.TCPAddr).Port
	return nil
}

func (in *installation) stopServer() {
	in.server.Shutdown()
	in.server.WaitForShutdown()
}

func (in *installation) setUpClientsAndStreams() (err error) {
	url := in.server.ClientURL()
	for user, nc := range map[string]**nats.Conn{"engine": &in.engine, "engine-work": &in.work, "engine-notify": &in.notify, "engine-ext": &in.ext} {
		if *nc, err = nats.Connect(url, nats.UserInfo(user, passwordFor("ENGINE")), nats.MaxReconnects(-1), nats.ReconnectWait(20*time.Millisecond)); err != nil {
			return err
		}
	}
	cred := func(kind, name, who string) *Credential {
		return &Credential{URL: url, User: name, Password: passwordFor(who), Kind: kind, Name: name}
	}
	in.bot, in.admin = cred(KindUser, "bot", "BOT"), cred(KindAdmin, "admin", "ADMIN")
	in.ci, in.worker = cred(KindPublisher, "ci", "PUBLISHER"), cred(KindWorker, "worker", "WORKER")
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	in.key, in.worker.TaskKeys = key, []string{base64.StdEncoding.EncodeToString(pub)}
	return in.makeStreams()
}

func (in *installation) makeStreams() error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for _, s := range []struct {
		nc     *nats.Conn
		config jetstream.StreamConfig
	}{
		{in.ext, jetstream.StreamConfig{Name: events.StreamIngress, Subjects: []string{"penstock.ev.>"}, Discard: jetstream.DiscardNew, MaxBytes: 4 << 20}},
		{in.work, jetstream.StreamConfig{Name: events.StreamTasks, Subjects: []string{"penstock.task.>"}}},
		{in.work, jetstream.StreamConfig{Name: events.StreamOutput, Subjects: []string{"penstock.output.>"}}},
		{in.work, jetstream.StreamConfig{Name: artifactStream, Subjects: []string{"$O.PENSTOCK_ARTIFACTS.C.>", "$O.PENSTOCK_ARTIFACTS.M.>"}}},
		{in.notify, jetstream.StreamConfig{Name: events.StreamOut, Subjects: []string{"penstock.out.>"}, RePublish: &jetstream.RePublish{Source: "penstock.out.>", Destination: "penstock.live.>"}}},
	} {
		js, err := jetstream.New(s.nc)
		if err != nil {
			return err
		}
		if _, err := js.CreateStream(ctx, s.config); err != nil {
			return err
		}
	}
	js, err := jetstream.New(in.work)
	if err != nil {
		return err
	}
	_, err = js.CreateConsumer(ctx, events.StreamTasks, jetstream.ConsumerConfig{Durable: events.TaskConsumer("default", "build"),
		FilterSubject: "penstock.task.default.build.*", AckPolicy: jetstream.AckExplicitPolicy})
	return err
}

func startInstallation(t *testing.T) *installation {
	t.Helper()
	in, err := newInstallation(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, nc := range []*nats.Conn{in.engine, in.work, in.notify, in.ext} {
			nc.Close()
		}
		in.stopServer()
	})
	return in
}

func dial(t *testing.T, c *Credential, opts ...Option) *Conn {
	t.Helper()
	conn, err := Connect(t.Context(), c, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

// handleRequests makes the fake engine respond to requests on subject.
func (in *installation) handleRequests(t *testing.T, subject string, fn func(m *nats.Msg) events.Answer) {
	t.Helper()
	sub, err := in.engine.Subscribe(subject, func(m *nats.Msg) {
		p, _ := json.Marshal(fn(m))
		_ = m.Respond(p)
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = sub.Unsubscribe() })
	if err := in.engine.Flush(); err != nil {
		t.Fatal(err)
	}
}

func appliedAnswer(v any) events.Answer {
	p, _ := json.Marshal(v)
	return events.Answer{Status: events.StatusApplied, Result: p}
}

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

// timeoutContext returns a context with a generous timeout, for calls that should
// return on their own.
func timeoutContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}
