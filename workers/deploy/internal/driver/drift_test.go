package driver

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// withDriftWatcher runs a test with a Frame's DriftWatcher that tracks the environment shop in
// file.
func withDriftWatcher(t *testing.T, look func(context.Context, deploy.Request) (events.TargetInfo, error), test func(t *testing.T, l *DriftWatcher[deploy.Request], file string)) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		engine := &Engine{}
		l := newRequestWatcher(engine, dir, look)
		engine.Greet(events.ServerInfo{Installation: "acme"})
		trackDeployment(t, l, "sha256:1", false)
		ctx, cancel := context.WithCancel(t.Context())
		go l.Run(ctx)
		test(t, l, filepath.Join(dir, "acme", "shop.json"))
		cancel()
		synctest.Wait()
	})
}

func trackDeployment(t *testing.T, l *DriftWatcher[deploy.Request], artifact string, masked bool) {
	t.Helper()
	r := deploy.Request{Environment: "shop", Run: "r1", Artifact: artifact, Job: &workers.Job{Task: events.Task{Masked: masked}}}
	if err := trackRequest(l, r); err != nil {
		t.Fatal(err)
	}
}

func TestDriftWatcher_SlowChecksRunLessOften(t *testing.T) {
	looks := 0
	withDriftWatcher(t, func(_ context.Context, r deploy.Request) (events.TargetInfo, error) {
		looks++
		time.Sleep(20 * time.Second)
		return events.TargetInfo{Artifact: r.Artifact}, nil
	}, func(t *testing.T, l *DriftWatcher[deploy.Request], _ string) {
		time.Sleep(16 * time.Minute)
		if looks != 1 {
			t.Errorf("%d looks in 16 minutes", looks)
		}
		time.Sleep(2 * time.Minute)
		if looks != 2 {
			t.Errorf("%d looks in 18 minutes", looks)
		}
		trackDeployment(t, l, "sha256:2", false) // something else was deployed
		time.Sleep(time.Minute)
		if got := l.Targets(); len(got) != 1 || got[0] != (events.TargetInfo{Environment: "shop", Run: "r1", Artifact: "sha256:2"}) {
			t.Errorf("after a deployment: %+v", got)
		}
		trackDeployment(t, l, "", false)
		if got := l.Targets(); len(got) != 0 {
			t.Errorf("after it was removed: %+v", got)
		}
	})
}

func TestDriftWatcher_ForgetsUnreachableEnvironment(t *testing.T) {
	withDriftWatcher(t, func(context.Context, deploy.Request) (events.TargetInfo, error) {
		return events.TargetInfo{}, errors.New("the host is gone")
	}, func(t *testing.T, l *DriftWatcher[deploy.Request], file string) {
		old := time.Now().Add(-30*24*time.Hour + 10*time.Minute)
		if err := os.Chtimes(file, old, old); err != nil {
			t.Fatal(err)
		}
		time.Sleep(9 * time.Minute)
		if _, err := os.Stat(file); err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Minute)
		if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) || len(l.Targets()) != 0 {
			t.Errorf("it is known after a month: %v", err)
		}
	})
}

func TestSecretInputsAreNotKept(t *testing.T) {
	withDriftWatcher(t, func(context.Context, deploy.Request) (events.TargetInfo, error) { return events.TargetInfo{}, nil }, func(t *testing.T, l *DriftWatcher[deploy.Request], file string) {
		trackDeployment(t, l, "sha256:2", true)
		if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("a deployment with secret inputs is on the disk: %v", err)
		}
	})
}

func TestDriftWatcher_NonAdaptiveChecksOnEveryScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, queries := t.TempDir(), 0
		w := &DriftWatcher[string]{
			Dir:     func() string { return dir },
			Include: func(name string) bool { return name != "excluded" },
			Query: func(_ context.Context, name string) (events.TargetInfo, bool) {
				queries++
				return events.TargetInfo{Environment: name}, name != "down"
			},
			ScanInterval: 20 * time.Second,
			QueryTimeout: time.Second,
		}
		for _, name := range []string{"shop", "excluded", "down", "cart"} {
			if err := w.Track(name, name); err != nil {
				t.Fatal(err)
			}
		}
		go w.Run(t.Context())
		time.Sleep(30 * time.Second)
		if err := w.Forget("cart"); err != nil {
			t.Fatal(err)
		}
		want := []events.TargetInfo{{Environment: "cart"}, {Environment: "shop"}}
		if got := w.Targets(); !slices.Equal(got, want) || queries != 6 {
			t.Errorf("after two scans: %d queries, %+v", queries, got)
		}
		time.Sleep(20 * time.Second)
		if got := w.Targets(); !slices.Equal(got, want[1:]) {
			t.Errorf("after the next scan: %+v", got)
		}
		if got := w.Environments(); !slices.Equal(got, []string{"down", "shop"}) {
			t.Errorf("Environments() = %q", got)
		}
	})
}
