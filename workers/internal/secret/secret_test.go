package secret_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

const value = "hunter2 & more"

// wantError checks that resolving a reference fails with the code, and that the
// message contains the reference and the hint but not the value.
func wantError(t *testing.T, reference, code, hint string) {
	t.Helper()
	got, err := secret.Resolve(t.Context(), reference)
	failed, ok := errors.AsType[*events.TaskError](err)
	if !ok || failed.Code != code || got != "" {
		t.Errorf("%s gives %q, %v; want the code %s", reference, got, err, code)
		return
	}
	if !strings.HasPrefix(failed.Message, reference+": ") || !strings.Contains(failed.Message, hint) || strings.Contains(failed.Message, "hunter2") {
		t.Errorf("%s: the message is %q, want %q in it", reference, failed.Message, hint)
	}
	if failed.Retryable != (code == "secret_unavailable") {
		t.Errorf("%s: retryable is %v", reference, failed.Retryable)
	}
}

func wantValue(t *testing.T, reference, want string) {
	t.Helper()
	if got, err := secret.Resolve(t.Context(), reference); got != want || err != nil {
		t.Errorf("%s gives %q, %v; want %q", reference, got, err, want)
	}
}

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestVariables(t *testing.T) {
	t.Setenv("TEST_DSN", value)
	t.Setenv("TEST_EMPTY", "")
	t.Setenv("TEST_LONG", strings.Repeat("hunter2 ", 9000))
	t.Setenv("TEST_WORKER", `{"penstock_kind": "worker", "password": "hunter2"}`)
	t.Setenv("VAULT_TOKEN", value)
	t.Setenv("NATS_PASSWORD", value)
	t.Setenv("PENSTOCK_ENGINE_PASSWORD", value)
	wantValue(t, "env:TEST_DSN", value)
	wantError(t, "env:TEST_UNSET", "secret_missing", "not set on this worker")
	wantError(t, "env:TEST_EMPTY", "secret_missing", "empty")
	wantError(t, "env:TEST_LONG", "secret_missing", "64 KiB")
	wantError(t, "env:TEST_WORKER", "secret_not_allowed", "Penstock credential")
	for _, own := range []string{"VAULT_TOKEN", "NATS_PASSWORD", "PENSTOCK_ENGINE_PASSWORD"} {
		wantError(t, "env:"+own, "secret_not_allowed", "reserved for the worker")
	}
	if _, err := secret.Resolve(t.Context(), value); err == nil || strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), "env:, exec:, file:, systemd:, vault:") {
		t.Errorf("a value in the place of a reference: %v", err)
	}
}

func TestFilesBelowAllowedFoldersOnly(t *testing.T) {
	root := t.TempDir()
	allowed := filepath.Join(root, "allowed")
	if err := os.MkdirAll(filepath.Join(allowed, "deep"), 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(allowed, "deep", "db"), value+"\n")
	write(t, filepath.Join(root, "shadow"), value)
	wantError(t, "file:"+filepath.Join(allowed, "deep", "db"), "secret_not_allowed", "PENSTOCK_SECRET_FOLDERS="+filepath.Join(allowed, "deep"))
	t.Setenv("PENSTOCK_SECRET_FOLDERS", strings.Join([]string{"/nowhere", allowed}, string(os.PathListSeparator)))
	wantValue(t, "file:"+filepath.Join(allowed, "deep", "db"), value)
	wantError(t, "file:"+filepath.Join(allowed, "none"), "secret_missing", "no such file")
	wantError(t, "file:"+allowed, "secret_missing", "is a directory")
	wantError(t, "file:"+allowed+"/../shadow", "secret_not_allowed", "not allowed to read")
	wantError(t, "file:"+allowed+"-too/db", "secret_not_allowed", "not allowed to read")
	wantError(t, "file:db", "secret_missing", "must be absolute")

	if got, err := secret.ResolveURL(t.Context(), "file:"+filepath.Join(root, "shadow")); got != value || err != nil {
		t.Errorf("the address of a channel is %q, %v", got, err)
	}
}

func TestCredentialsOfSystemd(t *testing.T) {
	t.Setenv("CREDENTIALS_DIRECTORY", "")
	wantError(t, "systemd:db", "secret_missing", "LoadCredential=db:PATH")
	dir := t.TempDir()
	t.Setenv("CREDENTIALS_DIRECTORY", dir)
	write(t, filepath.Join(dir, "db"), value+"\r\n")
	write(t, filepath.Join(dir, "key"), "two\nlines\n")
	write(t, filepath.Join(dir, "binary"), "a\x00b")
	wantValue(t, "systemd:db", value)
	wantValue(t, "systemd:key", "two\nlines")
	wantError(t, "systemd:binary", "secret_missing", "base64")
	wantError(t, "systemd:../db", "secret_missing", "without slashes")
	wantError(t, "systemd:..", "secret_missing", "without slashes")
}

func TestOnlyAllowedProgramsRun(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the programs are for a POSIX shell")
	}
	program := filepath.Join(t.TempDir(), "keep")
	write(t, program, "#!/bin/sh\n[ \"$1\" = 'a;b' ] || { echo hunter2 >&2; exit 3; }\nprintf '%s\\n' \"$TEST_KEPT\"\n")
	t.Setenv("TEST_KEPT", value)
	wantError(t, "exec:"+program+" a;b", "secret_not_allowed", "PENSTOCK_SECRET_PROGRAMS="+program)
	t.Setenv("PENSTOCK_SECRET_PROGRAMS", "/bin/none:"+program)
	wantValue(t, "exec:"+program+" a;b", value) // no shell interprets it
	wantError(t, "exec:"+program+" b", "secret_unavailable", "exit code 3")
	wantError(t, "exec:/bin/none", "secret_missing", "cannot start")
	wantError(t, "exec:", "secret_missing", "specify a program")
	wantError(t, "exec:sh -c true", "secret_not_allowed", "not allowed to run the program")

	write(t, program, "#!/bin/sh\nexec sleep 600\n")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := secret.Resolve(ctx, "exec:"+program); err == nil {
		t.Error("a program goes on when its task has ended")
	}
}

func TestEnviron(t *testing.T) {
	secrets := map[string]string{"db": value, "api-key": "k"}
	got, err := secret.Environ(map[string]string{"DATABASE_URL": "secret:db", "LEVEL": "high", "NOTE": "secret: see the wiki"}, secrets)
	want := map[string]string{"DATABASE_URL": value, "LEVEL": "high", "NOTE": "secret: see the wiki", "PENSTOCK_SECRET_DB": value, "PENSTOCK_SECRET_API_KEY": "k"}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Errorf("%v\n%s", err, d)
	}
	if _, err := secret.Environ(map[string]string{"DATABASE_URL": "secret:pg"}, secrets); err == nil || !strings.Contains(err.Error(), "secrets: [pg]") {
		t.Errorf("a secret that the state does not name: %v", err)
	}
	if _, err := secret.Environ(nil, map[string]string{"a-b": "1", "a_b": "2"}); err == nil || !strings.Contains(err.Error(), "PENSTOCK_SECRET_A_B") {
		t.Errorf("two secrets of one variable: %v", err)
	}
}
