package secret_test

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// fakeVault responds as Vault's documentation describes, and accepts one token.
type fakeVault struct {
	*httptest.Server
	token  atomic.Value // the accepted token, as a string
	logins atomic.Int32
	status atomic.Int32 // if not 0, the status of every response

	ttl       atomic.Int32 // seconds that logins, leases and renewals last
	lookupTTL atomic.Int32 // seconds that the configured token lasts; 0 means forever
	maxedOut  atomic.Bool  // renewals extend nothing
	reads     atomic.Int32 // accounts that database/creds/shop has created
	requests  chan string  // the paths of renewals and revocations
}

// vaultPaths holds the responses to authenticated requests.
var vaultPaths = map[string]struct {
	status int
	body   string
}{
	"secret/data/checkout":         {200, `{"data": {"data": {"dsn": "hunter2 & more", "port": 5432, "none": null}, "metadata": {"created_time": "2027-01-01T00:00:00Z", "deletion_time": "", "destroyed": false, "version": 2}}}`},
	"secret/data/checkout/a%20b":   {200, `{"data": {"data": {"dsn": "deep"}, "metadata": {"version": 1}}}`},
	"secret/data/gone":             {404, `{"data": {"data": null, "metadata": {"deletion_time": "2027-01-02T00:00:00Z", "destroyed": false, "version": 3}}}`},
	"secret/data/destroyed":        {404, `{"data": {"data": null, "metadata": {"deletion_time": "", "destroyed": true, "version": 4}}}`},
	"secret/checkout":              {404, `{"errors": [], "warnings": ["Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API endpoints to use."]}`},
	"kv/checkout":                  {200, `{"data": {"dsn": "hunter2 & more", "data": "x", "metadata": "y"}, "lease_duration": 2764800}`},
	"aws/creds/deploy":             {200, `{"data": {"access_key": "AKIA", "secret_key": "hunter2"}, "lease_id": "aws/creds/deploy/1", "lease_duration": 3600}`},
	"secret/data/auth/db":          {200, `{"data": {"data": {"dsn": "deep"}, "metadata": {"version": 1}}}`},
	"team/kv/sys/db":               {200, `{"data": {"dsn": "deep"}}`},
	"team/auth/token/lookup-self":  {200, `{"data": {"id": "hunter2"}}`},
	"token/auth/token/lookup-self": {200, `{"data": {"id": "hunter2"}}`},
	"team/sys/mounts":              {200, `{"data": {"id": "hunter2"}}`},
	"forbidden":                    {403, `{"errors": ["permission denied"]}`},

	"sys/internal/ui/mounts/secret/data/auth/db":          {200, `{"data": {"path": "secret/", "type": "kv", "accessor": "kv_1"}}`},
	"team/sys/internal/ui/mounts/kv/sys/db":               {200, `{"data": {"path": "kv/", "type": "kv", "accessor": "kv_2"}}`},
	"sys/internal/ui/mounts/token/auth/token/lookup-self": {200, `{"data": {"path": "token/", "type": "ns_token", "accessor": "auth_ns_token_1"}}`},

	"html": {200, `<html>`},
}

func newVault(t *testing.T) *fakeVault {
	v := &fakeVault{requests: make(chan string, 100)}
	v.ttl.Store(1200)
	v.token.Store("t0ken")
	v.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := func(status int, body string) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(status)
			fmt.Fprint(w, body)
		}
		path := r.URL.EscapedPath()[len("/v1/"):]
		switch {
		case v.status.Load() != 0:
			answer(int(v.status.Load()), `{"errors": ["hunter2 is in the way"]}`)
		case r.Header.Get("X-Vault-Request") == "" || r.Header.Get("X-Vault-Namespace") != "shop":
			answer(400, `{"errors": ["a header is missing"]}`)
		case r.Method != http.MethodGet && strings.HasSuffix(path, "/login"):
			var login struct {
				Role   string `json:"role_id"`
				Secret string `json:"secret_id"`
				Name   string `json:"role"`
				JWT    string `json:"jwt"`
			}
			json.NewDecoder(r.Body).Decode(&login)
			if !slices.Contains([]string{"auth/approle/login roles3cret", "auth/ci/apps/login roles3cret", "auth/kubernetes/login workerjwt-1", "auth/kubernetes/login workerjwt-2"},
				path+" "+login.Role+login.Secret+login.Name+login.JWT) {
				answer(400, `{"errors": ["invalid role or secret ID"]}`)
				return
			}
			v.token.Store(fmt.Sprintf("login-%d", v.logins.Add(1)))
			answer(200, fmt.Sprintf(`{"auth": {"client_token": %q, "lease_duration": %d, "renewable": true}}`, v.token.Load(), v.ttl.Load()))
		case r.Header.Get("X-Vault-Token") != v.token.Load():
			answer(403, `{"errors": ["permission denied"]}`)
		case path == "auth/token/lookup-self":
			answer(200, fmt.Sprintf(`{"data": {"ttl": %d, "renewable": true}}`, v.lookupTTL.Load()))
		case path == "database/creds/shop":
			answer(200, fmt.Sprintf(`{"lease_id": "shop/%[1]d", "lease_duration": %[2]d, "renewable": true, "data": {"username": "user-%[1]d", "password": "password-%[1]d"}}`, v.reads.Add(1), v.ttl.Load()))
		case path == "auth/token/renew-self" || strings.HasPrefix(path, "sys/leases/"):
			ttl := v.ttl.Load()
			if v.maxedOut.Load() {
				ttl = 0
			}
			answer(200, fmt.Sprintf(`{"lease_duration": %[1]d, "auth": {"lease_duration": %[1]d}}`, ttl))
			select {
			case v.requests <- path:
			default:
			}
		case vaultPaths[path].status == 0:
			answer(404, `{"errors": []}`)
		default:
			answer(vaultPaths[path].status, vaultPaths[path].body)
		}
	}))
	v.Server.StartTLS()
	t.Cleanup(v.Close)
	ca := filepath.Join(t.TempDir(), "ca.pem")
	write(t, ca, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: v.Certificate().Raw})))
	for name, value := range map[string]string{"VAULT_ADDR": v.URL, "VAULT_CACERT": ca, "VAULT_NAMESPACE": "shop", "VAULT_TOKEN": "t0ken",
		"VAULT_TOKEN_FILE": "", "VAULT_ROLE_ID": "", "VAULT_SECRET_ID": "", "VAULT_KUBERNETES_ROLE": "", "VAULT_AUTH_MOUNT": "", "BAO_ADDR": "", "HOME": t.TempDir()} {
		t.Setenv(name, value)
	}
	return v
}

func TestVault(t *testing.T) {
	v := newVault(t)
	wantValue(t, "vault:secret/data/checkout#dsn", value)
	wantValue(t, "vault:secret/data/checkout#port", "5432")
	wantValue(t, "vault:secret/data/checkout/a b#dsn", "deep")
	wantValue(t, "vault:kv/checkout#dsn", value)
	wantValue(t, "vault:kv/checkout#data", "x")
	wantValue(t, "vault:secret/data/auth/db#dsn", "deep")
	wantValue(t, "vault:team/kv/sys/db#dsn", "deep")
	wantValue(t, "vault:aws/creds/deploy", `{"access_key":"AKIA","secret_key":"hunter2"}`)
	wantError(t, "vault:secret/data/checkout#password", "secret_missing", "no field password")
	wantError(t, "vault:secret/data/checkout#none", "secret_missing", "no field none")
	wantError(t, "vault:secret/data/gone#dsn", "secret_missing", "version 3 of the secret was deleted")
	wantError(t, "vault:secret/data/destroyed#dsn", "secret_missing", "version 4 of the secret was deleted")
	wantError(t, "vault:secret/checkout#dsn", "secret_missing", "vault:secret/data/checkout")
	wantError(t, "vault:secret/data/other#dsn", "secret_missing", "not found in Vault")
	wantError(t, "vault:html#dsn", "secret_unavailable", "cannot read Vault's response")
	for _, path := range []string{"auth/token/lookup-self#id", "sys/mounts", "cubbyhole/x", "team/auth/token/lookup-self#id", "token/auth/token/lookup-self#id", "team/sys/mounts"} {
		wantError(t, "vault:"+path, "secret_not_allowed", "refers to the worker's token")
	}
	for _, path := range []string{"", "/secret/data/x", "secret/../auth/token/lookup-self#id", "secret/data/"} {
		wantError(t, "vault:"+path, "secret_missing", "use the API path")
	}
	for status, want := range map[int32][2]string{
		403: {"secret_denied", "token"}, 412: {"secret_unavailable", "412"}, 429: {"secret_unavailable", "rate limiting"},
		500: {"secret_unavailable", "500"}, 503: {"secret_unavailable", "sealed"}, 400: {"secret_missing", "VAULT_NAMESPACE"},
	} {
		v.status.Store(status)
		wantError(t, "vault:secret/data/checkout#dsn", want[0], want[1])
	}
	v.Close()
	wantError(t, "vault:secret/data/checkout#dsn", "secret_unavailable", "cannot reach Vault")
	t.Setenv("VAULT_ADDR", "")
	wantError(t, "vault:secret/data/checkout#dsn", "secret_not_allowed", "VAULT_ADDR=")
}

func TestTokensForVault(t *testing.T) {
	v := newVault(t)
	t.Setenv("VAULT_TOKEN", "")
	wantError(t, "vault:kv/checkout#dsn", "secret_not_allowed", "VAULT_TOKEN_FILE")
	file := filepath.Join(t.TempDir(), "token")
	write(t, file, "\ufefft0ken\r\n")
	t.Setenv("VAULT_TOKEN_FILE", file)
	wantValue(t, "vault:kv/checkout#dsn", value)
	v.token.Store("another") // the old token has expired
	wantError(t, "vault:kv/checkout#dsn", "secret_denied", "has expired")
	write(t, file, "another\n") // simulate a Vault agent that renews the token file
	wantValue(t, "vault:kv/checkout#dsn", value)

	t.Setenv("VAULT_ROLE_ID", "role")
	wantError(t, "vault:kv/checkout#dsn", "secret_denied", "VAULT_SECRET_ID")
	t.Setenv("VAULT_SECRET_ID", "s3cret")
	wantValue(t, "vault:kv/checkout#dsn", value)
	wantValue(t, "vault:kv/checkout#dsn", value)
	wantError(t, "vault:forbidden", "secret_denied", "policy")
	wantValue(t, "vault:kv/checkout#dsn", value)
	if n := v.logins.Load(); n != 1 {
		t.Errorf("%d logins with a valid token", n)
	}
	v.token.Store("revoked")
	wantValue(t, "vault:kv/checkout#dsn", value)
	if n := v.logins.Load(); n != 2 {
		t.Errorf("%d logins after the first token was revoked", n)
	}
}
