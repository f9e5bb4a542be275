package engine

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// connectStore connects to a store and creates missing streams, without upgrading it.
func connectStore(t *testing.T, o Options) (*broker.Broker, jetstream.JetStream) {
	t.Helper()
	b, err := openBroker(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close(context.Background()) })
	if err := b.MakeStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	js, err := jetstream.New(b.Engine)
	if err != nil {
		t.Fatal(err)
	}
	return b, js
}

func wantStoreFormat(t *testing.T, b *broker.Broker, want int) {
	t.Helper()
	if got, err := broker.StoreFormat(t.Context(), b.Engine); got != want || err != nil {
		t.Errorf("the store has format %d, want %d: %v", got, want, err)
	}
}

func markNextFormat(t *testing.T, js jetstream.JetStream) {
	t.Helper()
	stream, err := js.Stream(t.Context(), events.StreamCkpt)
	if err != nil {
		t.Fatal(err)
	}
	config := stream.CachedInfo().Config
	config.Subjects = append(config.Subjects, fmt.Sprintf("penstock.format.%d.any-advice", record.FormatVersion+1))
	if _, err := js.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
}

func wantFormatError(t *testing.T, err error) {
	t.Helper()
	if newer, ok := errors.AsType[*broker.FormatError](err); !ok || newer.Format != record.FormatVersion+1 || !strings.Contains(err.Error(), "restore the backup from before the upgrade") {
		t.Errorf("got %v, want an error that names the newer format and the way back", err)
	}
}

func runEngine(t *testing.T, o Options) error {
	t.Helper()
	e, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		select {
		case <-e.Ready():
			stop()
		case <-ctx.Done():
		}
	}()
	return e.Run(ctx)
}

// fileContents returns the files of a data directory, except its lock.
func fileContents(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() == "lock" {
			return err
		}
		content, err := os.ReadFile(path)
		files[path] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestRun_NewerDataDirectory(t *testing.T) {
	t.Parallel()
	o := Options{Dir: t.TempDir(), Listen: broker.ListenNot, HTTP: "none", Sync: broker.SyncLazy}
	if err := runEngine(t, o); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(o.Dir, broker.FormatFile)
	if got, err := os.ReadFile(file); string(got) != fmt.Sprintln(record.FormatVersion) {
		t.Errorf("the format file has %q: %v", got, err)
	}
	b, js := connectStore(t, o)
	wantStoreFormat(t, b, record.FormatVersion)
	markNextFormat(t, js)
	if err := errors.Join(b.Close(t.Context()), os.WriteFile(file, fmt.Appendln(nil, record.FormatVersion+1), 0o600)); err != nil {
		t.Fatal(err)
	}

	before := fileContents(t, o.Dir)
	wantFormatError(t, runEngine(t, o))
	if !maps.Equal(before, fileContents(t, o.Dir)) {
		t.Error("the data directory was changed")
	}

	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	wantFormatError(t, runEngine(t, o))
}

func TestNewerExternalStore_Rejected(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	_, js := connectStore(t, Options{Dir: t.TempDir(), External: external})
	markNextFormat(t, js)
	o := Options{Dir: t.TempDir(), External: external, HTTP: "none"}
	wantFormatError(t, runEngine(t, o))
	_, err := Backup(t.Context(), o, new(bytes.Buffer))
	wantFormatError(t, err)
	_, err = Bootstrap(t.Context(), o, true)
	wantFormatError(t, err)
}

func TestBackup_HasFormatOfStore(t *testing.T) {
	t.Parallel()
	o := Options{Dir: t.TempDir(), External: startExternalNATS(t), HTTP: "none"}
	if _, err := Bootstrap(t.Context(), o, true); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{1, record.FormatVersion} { // the store's format version before and after the first start
		var file bytes.Buffer
		if m, err := Backup(t.Context(), o, &file); err != nil || m.Format != want {
			t.Fatalf("backup %+v, want format %d: %v", m, want, err)
		}
		into := Options{Dir: t.TempDir(), Listen: broker.ListenNot, Sync: broker.SyncLazy}
		if _, err := Restore(t.Context(), into, bytes.NewReader(file.Bytes())); err != nil {
			t.Fatal(err)
		}
		restored, _ := connectStore(t, into)
		wantStoreFormat(t, restored, want)
		if err := runEngine(t, o); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRestore_NewerBackup(t *testing.T) {
	t.Parallel()
	var file bytes.Buffer
	manifest := fmt.Appendf(nil, `{"format": %d}`, record.FormatVersion+1)
	w := tar.NewWriter(&file)
	err := w.WriteHeader(&tar.Header{Name: "manifest.json", Size: int64(len(manifest))})
	_, written := w.Write(manifest)
	if err := errors.Join(err, written, w.Close()); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	_, err = Restore(t.Context(), Options{Dir: dir}, bytes.NewReader(file.Bytes()))
	wantFormatError(t, err)
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the restore left %v", left)
	}
}

// waitLog is a log handler that sends the "engines" attribute of each warning to a
// channel. The attribute names the older engines that an upgrade is waiting for.
type waitLog struct {
	slog.Handler
	engines chan string
}

func (waitLog) Enabled(context.Context, slog.Level) bool { return true }

func (l waitLog) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == "engines" && r.Level == slog.LevelWarn {
			l.engines <- a.Value.String()
		}
	}
	return nil
}

func TestRun_WaitsForEnginesOfOlderFormat(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	b, js := connectStore(t, Options{Dir: t.TempDir(), External: external})
	live, err := js.KeyValue(t.Context(), events.BucketLive)
	if err != nil {
		t.Fatal(err)
	}
	report := func(instance string) {
		member, err := json.Marshal(cluster.Member{Format: 1, Instance: instance, Life: instance, Record: 1})
		if err == nil {
			_, err = live.Put(t.Context(), "engine."+instance, member)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	report("alive")
	report("killed")

	log := waitLog{slog.DiscardHandler, make(chan string, 100)}
	m := startEngineAsync(t, external, "new", func(e *Engine) { e.o.Log = slog.New(log) })
	for waiting := ""; waiting != "alive"; { // loop until the engine that stopped reporting has expired and only "alive" remains
		select {
		case waiting = <-log.engines:
		case <-time.After(200 * time.Millisecond):
			report("alive")
		case <-m.Ready():
			t.Fatal("the engine is ready while an older one is alive")
		case err := <-m.runErr:
			t.Fatal(err)
		}
	}
	wantStoreFormat(t, b, 1)

	if err := errors.Join(live.Delete(t.Context(), "engine.killed"), live.Delete(t.Context(), "engine.alive")); err != nil {
		t.Fatal(err)
	}
	m.awaitReady(t)
	wantStoreFormat(t, b, record.FormatVersion)
}
