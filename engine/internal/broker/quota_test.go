package broker

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/events"
)

// smallServerOptions starts an external server limited to mib MiB and returns the
// options for connecting to it.
func smallServerOptions(t *testing.T, mib int64) Options {
	s := startShippedServer(t, func(o *server.Options) { o.JetStreamMaxStore, o.SyncAlways = mib<<20, false })
	return Options{Dir: t.TempDir(), External: externalLogins(s.ClientURL())}
}

func externalLogins(url string) *External {
	login := func(user string) Login { return Login{User: user, Password: "$PENSTOCK_ENGINE_PASSWORD"} }
	return &External{URL: url, Accounts: map[string]Login{events.AccountEngine: login("engine"),
		events.AccountWork: login("engine-work"), events.AccountNotify: login("engine-notify"), events.AccountExt: login("engine-ext")}}
}

// publishMiB stores mib MiB on a subject and returns the first error.
func publishMiB(t *testing.T, js jetstream.JetStream, subject string, mib int) error {
	t.Helper()
	noise := make([]byte, 512<<10) // random data does not compress
	_, _ = rand.Read(noise)
	for range 2 * mib {
		if _, err := js.Publish(t.Context(), subject, noise, jetstream.WithRetryAttempts(0)); err != nil {
			return err
		}
	}
	return nil
}

func jetStreamClients(t *testing.T, b *Broker) (engine, work jetstream.JetStream) {
	t.Helper()
	var errs [2]error
	engine, errs[0] = jetstream.New(b.Engine)
	work, errs[1] = jetstream.New(b.Work)
	if err := errors.Join(errs[:]...); err != nil {
		t.Fatal(err)
	}
	return engine, work
}

func TestFullExternalServerStillAcceptsLeases(t *testing.T) {
	t.Parallel()
	o := smallServerOptions(t, 64)
	b := startBroker(t, o)
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := b.Store().Limit; got > 0 {
		t.Fatalf("the limit is told before it was looked at: %d", got)
	}
	if b.maxStore < 56<<20 || b.maxStore > 64<<20 {
		t.Errorf("of 64 MiB it takes %d", b.maxStore>>20)
	}
	engine, work := jetStreamClients(t, b)
	if err := publishMiB(t, work, events.OutputSubject("r", "s", "a"), 80); err != nil {
		t.Fatalf("output does not drop its oldest: %v", err)
	}
	if err := publishMiB(t, work, events.TaskSubject("default", "build", 1), 64); err == nil {
		t.Error("tasks may fill the whole server")
	}
	if err := publishMiB(t, engine, "penstock.log.1.run.r", 64); err == nil {
		t.Error("the record may fill the whole server")
	}
	for err := error(nil); err == nil; {
		_, err = engine.Publish(t.Context(), "penstock.log.1.run.r", make([]byte, 8<<10), jetstream.WithRetryAttempts(0))
	}
	if err := publishMiB(t, engine, "penstock.own.probe", 1); err == nil {
		t.Error("a full record takes something")
	}
	live, err := engine.KeyValue(t.Context(), events.BucketLive)
	if err != nil {
		t.Fatal(err)
	}
	for range 100 { // simulate an engine renewing its lease
		if _, err := live.Put(t.Context(), "engine.a", make([]byte, 1<<10)); err != nil {
			t.Fatalf("the lease cannot be renewed: %v", err)
		}
	}
}

// The sizing lock stream must keep the account from being empty, because the server
// removes an empty account's directory in the background, even while a new stream is
// being created in it.
func TestSizingLockStreamIsKeptUntilStreamsExist(t *testing.T) {
	b := startBroker(t, smallServerOptions(t, 64))
	engine, _ := jetStreamClients(t, b)
	if _, err := engine.Stream(t.Context(), sizingLockStream); err != nil {
		t.Fatal(err)
	}
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := engine.Stream(t.Context(), sizingLockStream); !errors.Is(err, jetstream.ErrStreamNotFound) {
		t.Errorf("it is left over: %v", err)
	}
}

func TestConcurrentEnginesDiscoverStorageLimit(t *testing.T) {
	t.Parallel()
	o := smallServerOptions(t, 64)
	var all [4]*Broker
	var errs [4]error
	var work sync.WaitGroup
	for i := range all {
		one := o
		one.Dir = t.TempDir()
		work.Go(func() {
			if all[i], errs[i] = Start(t.Context(), one); errs[i] == nil {
				t.Cleanup(func() { stopBroker(t, all[i]) })
				errs[i] = all[i].EnsureStreams(t.Context())
			}
		})
	}
	work.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		t.Fatal(err)
	}
	for _, b := range all {
		if b.maxStore < 56<<20 || b.maxStore > 64<<20 {
			t.Errorf("of 64 MiB an engine takes %d", b.maxStore>>20)
		}
	}
}

// An installation that predates limits gets them at its next start and loses no
// records, however full the server is.
func TestUnlimitedStreamsGetLimitsWithoutLosingRecords(t *testing.T) {
	t.Parallel()
	o := smallServerOptions(t, 64)
	b := startBroker(t, o)
	for _, w := range layout(1, 0) {
		if err := ensureStream(t.Context(), *b.conns()[w.account], w, false); err != nil {
			t.Fatal(err)
		}
	}
	engine, work := jetStreamClients(t, b)
	if err := publishMiB(t, engine, "penstock.log.1.run.r", 12); err != nil { // exceed the log stream's share of the storage
		t.Fatal(err)
	}
	if err := publishMiB(t, work, events.OutputSubject("r", "s", "a"), 80); err == nil {
		t.Fatal("the server does not get full")
	}
	stopBroker(t, b)

	o.Dir, o.Log = t.TempDir(), slog.New(slog.NewTextHandler(t.Output(), nil))
	b = startBroker(t, o)
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	engine, _ = jetStreamClients(t, b)
	log, err := engine.Stream(t.Context(), events.StreamLog)
	if err != nil {
		t.Fatal(err)
	}
	info := log.CachedInfo()
	if info.State.Msgs != 24 || info.Config.MaxBytes <= int64(info.State.Bytes) {
		t.Errorf("%d of 24 records are there, %d bytes of at most %d", info.State.Msgs, info.State.Bytes, info.Config.MaxBytes)
	}
	if err := publishMiB(t, engine, "penstock.log.1.run.r", 1); err != nil {
		t.Errorf("nothing is stored though there is room again: %v", err)
	}
	before := info.Config.MaxBytes
	stopBroker(t, b)

	// Later starts keep the existing limits.
	o.Dir = t.TempDir()
	began := time.Now()
	b = startBroker(t, o)
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	engine, _ = jetStreamClients(t, b)
	if log, err = engine.Stream(t.Context(), events.StreamLog); err != nil || log.CachedInfo().Config.MaxBytes < before {
		t.Errorf("the limit shrinks from %d to %d (%v, after %v)", before, log.CachedInfo().Config.MaxBytes, err, time.Since(began))
	}
}

// Two engines start together on a cluster. Both discover the storage limit, and both
// can create their streams.
func TestConcurrentEnginesDiscoverClusterStorageLimit(t *testing.T) {
	t.Parallel()
	ports := []int{natstest.FreePort(t), natstest.FreePort(t), natstest.FreePort(t)}
	var servers []*server.Server
	for i := range ports {
		servers = append(servers, startShippedServerNoWait(t, func(o *server.Options) {
			o.ServerName, o.StoreDir, o.JetStreamMaxStore, o.SyncAlways = fmt.Sprint("s", i), t.TempDir(), 400<<20, false
			o.Cluster = server.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: ports[i]}
			o.Routes = server.RoutesFromStr(fmt.Sprintf("nats://127.0.0.1:%d,nats://127.0.0.1:%d", ports[0], ports[1]))
		}))
	}
	for _, s := range servers {
		if !s.ReadyForConnections(time.Minute) {
			t.Fatal("the cluster does not get ready")
		}
	}
	found := make(chan string, 2)
	for range 2 {
		o := Options{Dir: t.TempDir(), Listen: "127.0.0.1:0", Replicas: 3, External: externalLogins(servers[0].ClientURL())}
		go func() {
			b, err := Start(t.Context(), o)
			if err == nil {
				err = b.EnsureStreams(t.Context())
				if b.maxStore < 100<<20 || b.maxStore > 400<<20 { // the second engine may count the first engine's temporary sizing stream as used space
					err = errors.Join(err, fmt.Errorf("of 400 MiB it takes %d", b.maxStore>>20))
				}
				err = errors.Join(err, b.Close(context.Background()))
			}
			found <- fmt.Sprint(err)
		}()
	}
	for range 2 {
		if err := <-found; err != "<nil>" {
			t.Error(err)
		}
	}
}

func TestSmallExternalServerLogsWarning(t *testing.T) {
	t.Parallel()
	for mib, warned := range map[int64]bool{64: true, 512: false} {
		log, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { log.Close() })
		o := smallServerOptions(t, mib)
		o.Log = slog.New(slog.NewTextHandler(log, nil))
		if err := startBroker(t, o).EnsureStreams(t.Context()); err != nil {
			t.Fatal(err)
		}
		if said, err := os.ReadFile(log.Name()); err != nil || bytes.Contains(said, []byte("increase max_file_store")) != warned {
			t.Errorf("with %d MiB: %s, %v", mib, said, err)
		}
	}
}
