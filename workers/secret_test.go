package workers_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
)

func TestSecrets_VisibleOnlyToHandler(t *testing.T) {
	t.Setenv("TEST_DSN", "postgres://app:hunter2-hunter2@db/shop")
	t.Setenv("TEST_KEY", "-----BEGIN\nMIIEvQIBADANBgkqhkiG\n")
	bubble(t, func(t *testing.T, b *fakeBus) {
		var dir string
		stop := start(t, workers.Options{Conn: b, Kinds: singleKind(func(ctx context.Context, job *workers.Job) events.Result {
			job.Progress("preparing")
			fmt.Fprint(job.Stdout, "connecting to ")
			env, err := job.Environ(ctx, map[string]string{"DATABASE_URL": "secret:db", "LEVEL": "high"})
			if err != nil {
				t.Error(err)
			}
			dir = strings.TrimPrefix(env[slices.IndexFunc(env, func(v string) bool { return strings.HasPrefix(v, "PENSTOCK_SECRETS=") })], "PENSTOCK_SECRETS=")
			want := []string{"DATABASE_URL=postgres://app:hunter2-hunter2@db/shop", "LEVEL=high", "PENSTOCK_SECRETS=" + dir,
				"PENSTOCK_SECRET_DB=postgres://app:hunter2-hunter2@db/shop", "PENSTOCK_SECRET_KEY=-----BEGIN\nMIIEvQIBADANBgkqhkiG"}
			if d := cmp.Diff(want, env); d != "" {
				t.Error(d)
			}
			if key, err := os.ReadFile(filepath.Join(dir, "key")); string(key) != os.Getenv("TEST_KEY") {
				t.Errorf("the file has %q, %v", key, err)
			}
			if files, err := os.ReadDir(job.Dir); len(files) > 0 || err != nil {
				t.Errorf("the task's directory has %v, %v", files, err)
			}
			values, err := job.Secrets(ctx)
			if err != nil || len(values) != 2 {
				t.Errorf("got %v, %v", values, err)
			}
			fmt.Fprintln(job.Stdout, values["db"])
			job.Progress("password " + values["db"][15:30])
			return events.Result{Outcome: events.Failed, Outputs: map[string]any{"url": values["db"]}, Error: &events.TaskError{Code: "x", Message: "no login as app:hunter2-hunter2"}}
		})})
		job := task("t1")
		job.Environment = &events.TaskEnvironment{Name: "staging", Secrets: map[string]string{"db": "env:TEST_DSN", "key": "env:TEST_KEY"}}
		b.deliver(job)
		got := b.result(t, "t1")
		mustStop(t, stop)
		if got.Outputs["url"] != "***" || got.Error.Message != "no login as app:***" || b.text("t1", "stdout") != "connecting to ***\n" || strings.Contains(b.history(), "hunter2") {
			t.Errorf("the result is %+v, %+v, the output %q, requests %s", got, got.Error, b.text("t1", "stdout"), b.history())
		}
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the files of the secrets are still there: %v", err)
		}
	})
}

func TestATaskWithoutItsSecretFails(t *testing.T) {
	job := &workers.Job{Task: events.Task{Environment: &events.TaskEnvironment{Secrets: map[string]string{"db": "env:TEST_UNSET"}}}}
	env, err := job.Environ(t.Context(), nil)
	if failed, ok := errors.AsType[*events.TaskError](err); !ok || env != nil || failed.Message != "secret db, env:TEST_UNSET: the variable is not set on this worker" {
		t.Errorf("got %v, %v", env, err)
	}
}
