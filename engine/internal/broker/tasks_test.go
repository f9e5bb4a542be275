package broker

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// The task stream keeps its messages only if they are known to be complete. Its
// consumers always survive, because workers wait on them.
func TestTaskStreamIsRecreatedAfterUncleanStop(t *testing.T) {
	for name, c := range map[string]struct {
		between func(t *testing.T, dir string)
		frozen  bool
		kept    uint64
	}{
		"stopped":  {func(*testing.T, string) {}, false, 1},
		"given up": {func(*testing.T, string) {}, true, 0},
		"killed":   {func(t *testing.T, dir string) { must(t, os.Remove(filepath.Join(dir, cleanStopFile))) }, false, 0},
		"power cut after the stop": {func(t *testing.T, dir string) {
			must(t, os.WriteFile(filepath.Join(dir, cleanStopFile), []byte("another start of the machine"), 0o600))
		}, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			b := startBroker(t, Options{Dir: dir})
			must(t, b.EnsureStreams(t.Context()))
			must(t, b.EnsureTaskConsumer(t.Context(), "north-1", "deploy-all"))
			mustPublish(t, b.Work, events.TaskSubject("north-1", "deploy-all", 7), "task")
			if c.frozen {
				b.markLost(ErrFrozen)
			}
			stopBroker(t, b)
			c.between(t, dir)

			b = startBroker(t, Options{Dir: dir})
			worker := &principal{Principal: events.Principal{Kind: bus.KindWorker, Pool: "north-1"}}
			if kinds := b.auth.allowedKinds(worker); !slices.Contains(kinds, "deploy-all") {
				t.Errorf("a worker that comes back at once may take %v", kinds)
			}
			must(t, b.EnsureStreams(t.Context()))
			if bootID() == "" {
				c.kept = 0
			}
			if n := messageCount(t, b.Work, events.StreamTasks); n != c.kept {
				t.Errorf("%d tasks are there, want %d", n, c.kept)
			}
			js, err := jetstream.New(b.Work)
			must(t, err)
			_, err = js.Consumer(t.Context(), events.StreamTasks, events.TaskConsumer("north-1", "deploy-all"))
			must(t, err)
		})
	}
}

// A task stream from an earlier version, which synced each task to disk, is
// recreated because the server cannot change that setting in place.
func TestTaskStreamFromEarlierVersionIsRecreated(t *testing.T) {
	b := startBroker(t, Options{Dir: t.TempDir()})
	js, err := jetstream.New(b.Work)
	must(t, err)
	former := layout(1, b.maxStore)
	i := slices.IndexFunc(former, func(w streamSpec) bool { return w.config.Name == events.StreamTasks })
	s, err := js.CreateStream(t.Context(), former[i].config)
	must(t, err)
	_, err = s.CreateConsumer(t.Context(), taskConsumer("default", "build"))
	must(t, err)
	must(t, b.EnsureStreams(t.Context()))
	s, err = js.Stream(t.Context(), events.StreamTasks)
	must(t, err)
	if mode := s.CachedInfo().Config.PersistMode; mode != jetstream.AsyncPersistMode {
		t.Errorf("its mode is %v", mode)
	}
	_, err = s.Consumer(t.Context(), events.TaskConsumer("default", "build"))
	must(t, err)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
