package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/openid"
	"github.com/penstock-cd/penstock/integration/running"
)

func TestLogin_OpenIDProvider(t *testing.T) {
	newFakeEngine(t) // called only to set up an empty home directory
	t.Setenv("PENSTOCK_CREDENTIAL", "")
	p := openid.New(t)
	p.Is(map[string]any{"sub": "1", "email": "marta@acme.example", "email_verified": true, "groups": []string{"leads"}})
	dir := t.TempDir()
	at := running.Engine(t, engine.Options{Dir: dir, Owned: true, Sync: "lazy", Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0",
		OIDC: engine.OIDC{Issuer: p.URL, Client: openid.Client, Secret: openid.Secret}}).Info().HTTP
	own, err := bus.ReadCredential(filepath.Join(dir, engine.AdminFile))
	if err != nil {
		t.Fatal(err)
	}
	admin, err := bus.Connect(t.Context(), own)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	roles := events.SourceFile{Name: "r.yaml", Content: "apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: r}\nspec:\n  roles: {leads: {groups: ['oidc:leads']}}\n  permissions: [{roles: [leads], allow: [run.read]}]\n"}
	if _, err := admin.Request(t.Context(), events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{roles}}, nil); err != nil {
		t.Fatal(err)
	}

	got := runCLI(t, "login", at)
	if got.code != exitOK || !strings.Contains(got.stderr, "WDJB-MJHT") || !strings.Contains(got.stderr, "signed in as marta@acme.example") {
		t.Fatalf("exit %d: %s", got.code, got.stderr)
	}
	if got := runCLI(t, "runs"); got.code != exitOK {
		t.Errorf("the login cannot read runs: exit %d, %s", got.code, got.stderr)
	}
	file, err := loginFile()
	if err != nil {
		t.Fatal(err)
	}
	cred, err := bus.ReadCredential(file)
	if err != nil || cred.Expires.IsZero() {
		t.Fatalf("%v, the credential ends %v", err, cred.Expires)
	}
	if got := runCLI(t, "logout"); got.code != exitOK {
		t.Errorf("exit %d: %s", got.code, got.stderr)
	}
	if conn, err := bus.Connect(t.Context(), cred); err == nil {
		conn.Close()
		t.Error("the credential works after signing out")
	}
	if got := runCLI(t, "login", own.HTTP+"/nowhere"); got.code == exitOK || !strings.Contains(got.stderr, "has no OpenID provider") {
		t.Errorf("a server without a provider: exit %d, %s", got.code, got.stderr)
	}
}
