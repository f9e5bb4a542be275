package secret_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

var account = map[string]string{"user": "vault:database/creds/shop#username", "password": "vault:database/creds/shop#password"}

// awaitRequests waits until Vault has received n requests for a path.
func (v *fakeVault) awaitRequests(path string, n int) {
	for n > 0 {
		if <-v.requests == path {
			n--
		}
	}
}

// lineLog passes on what is written to it.
type lineLog chan string

func (l lineLog) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

func TestVault_ReadsPathOnce(t *testing.T) {
	newVault(t)
	for _, want := range []string{"user-1 password-1", "user-2 password-2"} {
		if got, err := secret.ResolveAll(t.Context(), account); err != nil || got["user"]+" "+got["password"] != want {
			t.Errorf("got %v, %v; want %s", got, err, want)
		}
	}
}

func TestVault_RenewsLeaseDuringTask(t *testing.T) {
	v := newVault(t)
	log := make(lineLog, 10)
	leases := secret.NewLeases(log)
	defer leases.Close()
	ctx := leases.Attach(t.Context())
	for range 2 {
		if got, err := secret.Resolve(ctx, account["user"]); got != "user-1" {
			t.Fatalf("got %q, %v; want the task's first account", got, err)
		}
	}
	if line := <-log; !strings.Contains(line, "lease of 20m0s, which is not renewed after this task") {
		t.Errorf("log: %s", line)
	}

	v.ttl.Store(1)
	short := secret.NewLeases(log)
	defer short.Close()
	if _, err := secret.ResolveAll(short.Attach(t.Context()), account); err != nil {
		t.Fatal(err)
	}
	<-log
	v.awaitRequests("sys/leases/renew", 2)
	v.maxedOut.Store(true)
	if line := <-log; !strings.Contains(line, "warning: vault:database/creds/shop expires") || !strings.Contains(line, "maximum TTL") {
		t.Errorf("log: %s", line)
	}
}

func TestVault_RejectsLeaseForApplication(t *testing.T) {
	v := newVault(t)
	ctx := secret.ForApplication(t.Context())
	got, err := secret.ResolveAll(ctx, account)
	if failed, ok := errors.AsType[*events.TaskError](err); !ok || failed.Code != "secret_leased" || failed.Retryable || got != nil {
		t.Fatalf("got %v, %v", got, err)
	}
	v.awaitRequests("sys/leases/revoke", 1)
	if got, err := secret.Resolve(ctx, "vault:kv/checkout#dsn"); got != value { // KV version 1 has a lease duration, but no lease
		t.Errorf("got %q, %v", got, err)
	}
}

func TestVault_RenewsConfiguredTokenWhileIdle(t *testing.T) {
	v := newVault(t)
	v.ttl.Store(1)
	v.lookupTTL.Store(1)
	secret.RenewVaultToken()
	v.awaitRequests("auth/token/renew-self", 2)
}

func TestVault_RenewsLoginUntilMaxTTL(t *testing.T) {
	v := newVault(t)
	v.ttl.Store(1)
	t.Setenv("VAULT_TOKEN", "")
	t.Setenv("VAULT_ROLE_ID", "role")
	t.Setenv("VAULT_SECRET_ID", "s3cret")
	t.Setenv("VAULT_AUTH_MOUNT", "ci/apps")
	log := make(lineLog, 10)
	leases := secret.NewLeases(log)
	defer leases.Close()
	if _, err := secret.ResolveAll(leases.Attach(t.Context()), account); err != nil {
		t.Fatal(err)
	}
	v.awaitRequests("auth/token/renew-self", 1)
	v.maxedOut.Store(true)
	for !strings.Contains(<-log, "with the worker's token") {
	}
	wantValue(t, "vault:kv/checkout#dsn", value)
	if n := v.logins.Load(); n != 2 {
		t.Errorf("%d logins, want a second one after the token reached its maximum TTL", n)
	}
}

func TestVault_KubernetesLogin(t *testing.T) {
	v := newVault(t)
	file := filepath.Join(t.TempDir(), "token")
	t.Setenv("VAULT_TOKEN", "")
	t.Setenv("VAULT_KUBERNETES_ROLE", "worker")
	t.Setenv("VAULT_KUBERNETES_TOKEN_FILE", file)
	wantError(t, "vault:kv/checkout#dsn", "secret_missing", "service account token")
	write(t, file, "jwt-1")
	wantValue(t, "vault:kv/checkout#dsn", value)
	v.token.Store("revoked")
	write(t, file, "expired")
	wantError(t, "vault:kv/checkout#dsn", "secret_denied", "VAULT_KUBERNETES_ROLE")
	write(t, file, "jwt-2")
	wantValue(t, "vault:kv/checkout#dsn", value)
}

func TestVault_BaoVariables(t *testing.T) {
	newVault(t)
	t.Setenv("BAO_TOKEN", "for another server")
	wantValue(t, "vault:kv/checkout#dsn", value)
	for _, name := range []string{"ADDR", "TOKEN", "CACERT", "NAMESPACE"} {
		t.Setenv("BAO_"+name, os.Getenv("VAULT_"+name))
		t.Setenv("VAULT_"+name, "")
	}
	wantValue(t, "vault:kv/checkout#dsn", value)
}

func TestByteOrderMark(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PENSTOCK_SECRET_FOLDERS", dir)
	t.Setenv("CREDENTIALS_DIRECTORY", dir)
	file := filepath.Join(dir, "db")
	for content, want := range map[string]string{"\ufeffpw\r\n": "pw", "\xff\xfep\x00w\x00\r\x00\n\x00": "pw", "\xff\xfebinary": "\xff\xfebinary"} {
		write(t, file, content)
		wantValue(t, "file:"+file, want)
		wantValue(t, "systemd:db", want)
	}
	write(t, file, "\xff\xfe"+strings.Repeat("a\x00", 50_000))
	wantError(t, "file:"+file, "secret_missing", "exceeds")
}
