package workers_test

import (
	"crypto/ed25519"
	"encoding/base64"
	"slices"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/exec"
)

func keyPair(t *testing.T) (string, ed25519.PrivateKey) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	return base64.StdEncoding.EncodeToString(public), private
}

func TestTaskKeys_LearnedFromEngine(t *testing.T) {
	t.Parallel()
	w := newBusFixture(t)
	w.helloKeys, w.cred.TaskKeys = w.cred.TaskKeys, nil
	_, forger := keyPair(t)
	w.publish(forger, w.task("forged", nil))
	w.publish(w.key, w.task("real", nil))
	stop := start(t, workers.Options{Conn: w.connect(), Kinds: map[string]workers.Handler{wireKind: exec.Handler{Args: []string{"true"}}}})
	defer stop()
	if got := w.result("real"); got.Outcome != events.Succeeded {
		t.Errorf("the engine's task: %+v", got)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.granted["forged"] != "" {
		t.Error("a task that another key signed was begun")
	}
}

func TestTaskKeys_PinnedKeysAreNotReplaced(t *testing.T) {
	t.Parallel()
	w := newBusFixture(t)
	other, forger := keyPair(t)
	w.helloKeys = []string{other}
	stop := start(t, workers.Options{Conn: w.connect(), Kinds: map[string]workers.Handler{wireKind: exec.Handler{Args: []string{"true"}}}})
	defer stop()
	w.until("a hello", func() bool { return len(w.hellos) > 0 })
	w.publish(forger, w.task("forged", nil))
	w.publish(w.key, w.task("real", nil))
	w.result("real")
	if left := w.unacknowledged(); left != 1 {
		t.Errorf("%d tasks are left to workers that may have the other key, want the forged one", left)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.granted["forged"] != "" {
		t.Error("a task that another key signed was begun")
	}
	if !slices.Equal(w.hellos[0].TaskKeys, w.cred.TaskKeys) {
		t.Errorf("the engine is not told which keys count: %q", w.hellos[0].TaskKeys)
	}
}

func TestTaskKeys_RefreshedForNewEngine(t *testing.T) {
	t.Parallel()
	w := newBusFixture(t)
	w.helloKeys, w.cred.TaskKeys = w.cred.TaskKeys, nil
	stop := start(t, workers.Options{Conn: w.connect(), Kinds: map[string]workers.Handler{wireKind: exec.Handler{Args: []string{"true"}}}})
	defer stop()
	w.publish(w.key, w.task("first", nil))
	w.result("first")
	public, key := keyPair(t)
	w.publish(key, w.task("early", nil)) // the new engine's key is not known yet
	w.until("the worker asks who signed that", func() bool { return len(w.hellos) > 1 })
	w.mu.Lock()
	w.helloKeys = append(w.helloKeys, public)
	w.mu.Unlock()
	w.publish(key, w.task("next", nil))
	for _, task := range []string{"early", "next"} {
		if got := w.result(task); got.Outcome != events.Succeeded {
			t.Errorf("%s: %+v", task, got)
		}
	}
}
