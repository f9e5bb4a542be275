package secret_test

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"
)

// fakeVault responds as Vault's documentation describes, and accepts one token.
type fakeVault struct {
	*httptest.Server
	token  atomic.Value // the accepted token, as a string
	logins atomic.Int32
	status atomic.Int32 // if not 0, the status of every response
}

// vaultPaths holds the responses to authenticated requests.
var vaultPaths = map[string]struct {
	status int
	body   string
}{
	"secret/data/checkout":       {200, `{"data": {"data": {"dsn": "hunter2 & more", "port": 5432, "none": null}, "metadata": {"created_time": "2027-01-01T00:00:00Z", "deletion_time": "", "destroyed": false, "version": 2}}}`},
	"secret/data/checkout/a%20b": {200, `{"data": {"data": {"dsn": "deep"}, "metadata": {"version": 1}}}`},
	"secret/data/gone":           {404, `{"data": {"data": null, "metadata": {"deletion_time": "2027-01-02T00:00:00Z", "destroyed": false, "version": 3}}}`},
	"secret/data/destroyed":      {404, `{"data": {"data": null, "metadata": {"deletion_time": "", "destroyed": true, "version": 4}}}`},
	"secret/checkout":            {404, `{"errors": [], "warnings": ["Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API endpoints to use."]}`},
	"kv/checkout":                {200, `{"data": {"dsn": "hunter2 & more", "data": "x", "metadata": "y"}, "lease_duration": 2764800}`},
	"aws/creds/deploy":           {200, `{"data": {"access_key": "AKIA", "secret_key": "hunter2"}, "lease_id": "aws/creds/deploy/1", "lease_duration": 3600}`},
	"html":                       {200, `<html>`},
}

func newVault(t *testing.T) *fakeVault {
	v := &fakeVault{}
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
		case r.Method == http.MethodPost && path == "auth/approle/login":
			var login struct {
				Role   string `json:"role_id"`
				Secret string `json:"secret_id"`
			}
			if json.NewDecoder(r.Body).Decode(&login) != nil || login.Role != "role" || login.Secret != "s3cret" {
				answer(400, `{"errors": ["invalid role or secret ID"]}`)
				return
			}
			v.token.Store(fmt.Sprintf("login-%d", v.logins.Add(1)))
			answer(200, fmt.Sprintf(`{"auth": {"client_token": %q, "lease_duration": 1200}}`, v.token.Load()))
		case r.Header.Get("X-Vault-Token") != v.token.Load():
			answer(403, `{"errors": ["permission denied"]}`)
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
		"VAULT_TOKEN_FILE": "", "VAULT_ROLE_ID": "", "VAULT_SECRET_ID": "", "HOME": t.TempDir()} {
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
	wantValue(t, "vault:aws/creds/deploy", `{"access_key":"AKIA","secret_key":"hunter2"}`)
	wantError(t, "vault:secret/data/checkout#password", "secret_missing", "no field password")
	wantError(t, "vault:secret/data/checkout#none", "secret_missing", "no field none")
	wantError(t, "vault:secret/data/gone#dsn", "secret_missing", "version 3 of the secret was deleted")
	wantError(t, "vault:secret/data/destroyed#dsn", "secret_missing", "version 4 of the secret was deleted")
	wantError(t, "vault:secret/checkout#dsn", "secret_missing", "vault:secret/data/checkout")
	wantError(t, "vault:secret/data/other#dsn", "secret_missing", "not found in Vault")
	wantError(t, "vault:html#dsn", "secret_unavailable", "cannot read Vault's response")
	for _, path := range []string{"auth/token/lookup-self#id", "sys/mounts", "cubbyhole/x"} {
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
	write(t, file, "t0ken\n")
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
	if n := v.logins.Load(); n != 1 {
		t.Errorf("%d logins for two secrets", n)
	}
	v.token.Store("revoked")
	wantValue(t, "vault:kv/checkout#dsn", value)
	if n := v.logins.Load(); n != 2 {
		t.Errorf("%d logins after the first token was revoked", n)
	}
}
