package sources

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
)

func TestStaleCopyIsIgnoredUntilItChanges(t *testing.T) {
	dir := t.TempDir()
	at := filepath.Join(dir, "a.yaml")
	save := func(text string) {
		if err := os.WriteFile(at, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	save("old")
	hour := time.Hour.Milliseconds()
	for name, tc := range map[string]struct {
		alone bool
		print string
		at    int64 // when the active definitions were applied, relative to when the folder was written
		old   bool
	}{
		"nothing came from it before":        {old: false},
		"another copy came into force since": {print: "x", at: hour, old: true},
		"it was changed since":               {print: "x", at: -hour, old: false},
		"there is no other engine":           {alone: true, print: "x", at: hour, old: false},
	} {
		f := newFolder(dir)
		s := &Sources{o: Options{Alone: tc.alone, Log: slog.New(slog.DiscardHandler)}}
		src := &source{backend: f, memory: definitions.Memory{Print: tc.print, At: time.Now().UnixMilli() + tc.at}}
		found, err := f.check(t.Context(), true)
		if err != nil || found == nil {
			t.Fatalf("%v, %v", found, err)
		}
		if got := s.isStaleCopy(src, found, true); got != tc.old {
			t.Errorf("%s: older is %v", name, got)
		}
		if again := *found; s.isStaleCopy(src, &again, false) != tc.old {
			t.Errorf("%s: the next look decides otherwise", name)
		}
		if changed := (&snapshot{fingerprint: "new"}); s.isStaleCopy(src, changed, false) {
			t.Errorf("%s: a change does not count", name)
		}
	}
}

func TestFingerprintIgnoresFolderLocation(t *testing.T) {
	prints := map[string]bool{}
	for range 2 {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "a.yaml"), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		found, err := newFolder(dir).check(t.Context(), true)
		if err != nil {
			t.Fatal(err)
		}
		prints[found.fingerprint] = true
	}
	if len(prints) != 1 {
		t.Error("two copies of a folder are told apart")
	}
}

func TestDifferingCopyIsReported(t *testing.T) {
	server, err := server.NewServer(&server.Options{JetStream: true, StoreDir: t.TempDir(), DontListen: true, NoSigs: true})
	if err != nil {
		t.Fatal(err)
	}
	server.Start()
	defer server.Shutdown()
	nc, err := nats.Connect("", nats.InProcessServer(server))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	kv, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "defs"})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	store, err := definitions.Open(t.Context(), kv, log, true)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	s := &Sources{o: Options{Store: store, Log: log}}
	for _, step := range []struct {
		text   string
		counts bool // whether this copy becomes the active definitions
		differ int
	}{{"here", true, 0}, {"another", false, 1}, {"here", false, 0}} {
		if err := os.WriteFile(filepath.Join(dir, "a.yaml"), []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		f := newFolder(dir)
		if step.counts {
			found, err := f.check(t.Context(), true)
			if err != nil {
				t.Fatal(err)
			}
			if err := store.Remember(t.Context(), "folder:x", definitions.Memory{Print: found.fingerprint}); err != nil {
				t.Fatal(err)
			}
		}
		var list []string
		if s.differs(t.Context(), "folder:x", f) {
			list = append(list, "folder:x")
		}
		if s.reportDiffering(list); len(s.Differ()) != step.differ {
			t.Errorf("with %q it tells of %q", step.text, s.Differ())
		}
	}
}
