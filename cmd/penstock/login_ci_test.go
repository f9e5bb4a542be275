package main

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

type tokenClaims = map[string]any

// startCIIssuer starts a token issuer. sign returns a token with its claims merged in order.
func startCIIssuer(t *testing.T) (url string, sign func(...tokenClaims) string) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	issuer := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "1", Algorithm: oidc.RS256}}}
	server := httptest.NewServer(issuer)
	t.Cleanup(server.Close)
	issuer.SetIssuer(server.URL)
	return server.URL, func(parts ...tokenClaims) string {
		claims := tokenClaims{"iss": server.URL, "exp": time.Now().Add(time.Hour).Unix()}
		for _, p := range parts {
			maps.Copy(claims, p)
		}
		text, _ := json.Marshal(claims)
		return oidctest.SignIDToken(key, "1", oidc.RS256, string(text))
	}
}

func TestLogin_CI(t *testing.T) {
	newFakeEngine(t) // called only to set up an empty home directory
	for _, name := range []string{"PENSTOCK_CREDENTIAL", "PENSTOCK_ID_TOKEN", "ACTIONS_ID_TOKEN_REQUEST_URL"} {
		t.Setenv(name, "")
	}
	gitHub, signGitHub := startCIIssuer(t)
	gitLab, signGitLab := startCIIssuer(t)
	unlisted, _ := startCIIssuer(t)
	dir := t.TempDir()
	at := running.Engine(t, engine.Options{Dir: dir, Owned: true, Sync: "lazy", Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0"}).Info().HTTP
	admin, roles := filepath.Join(dir, engine.AdminFile), filepath.Join(t.TempDir(), "roles.yaml")
	if err := os.WriteFile(roles, fmt.Appendf(nil, `apiVersion: penstock/v1
kind: Roles
metadata: {name: r}
spec:
  users:
    shop-ci:
      ci:
        - {provider: github, issuer: '%s', repositoryId: 74, branches: [main]}
        - {provider: gitlab, issuer: '%s', repositoryId: 20, branches: [main, 'release/*']}
    admin: {ci: [{provider: github, issuer: '%[1]s', repositoryId: 75, branches: [main]}]}
  roles: {ci: {users: [shop-ci]}}
  permissions: [{roles: [ci], allow: [run.read]}]
`, gitHub, gitLab), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := runCLI(t, "apply", "-f", roles, "--credential", admin); got.code != exitOK {
		t.Fatal(got.stderr)
	}
	if got := runCLI(t, "login", at, "--ci"); got.code != exitDenied || !strings.Contains(got.stderr, "id-token: write") {
		t.Errorf("without a token: exit %d, %s", got.code, got.stderr)
	}

	push := tokenClaims{"repository": "acme/shop", "repository_id": "74", "ref": "refs/heads/main", "ref_type": "branch", "event_name": "push", "run_id": "1"}
	actions := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer job" && r.FormValue("api-version") == "2.0" {
			fmt.Fprintf(w, `{"value":%q}`, signGitHub(push, tokenClaims{"aud": r.FormValue("audience")}))
		}
	}))
	defer actions.Close()
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_URL", actions.URL+"?api-version=2.0")
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "job")
	if got := runCLI(t, "login", at, "--ci"); got.code != exitOK || !strings.Contains(got.stderr, "signed in as shop-ci") {
		t.Fatalf("exit %d: %s", got.code, got.stderr)
	}
	if got := runCLI(t, "runs"); got.code != exitOK {
		t.Errorf("the job cannot read runs: %s", got.stderr)
	}
	file, _ := loginFile()
	cred, err := bus.ReadCredential(file)
	if err != nil || cred.Expires.IsZero() || time.Until(cred.Expires) > time.Hour {
		t.Fatalf("the credential is %+v, %v", cred, err)
	}
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, at+"/v1/runs", nil)
	r.Header.Set("Authorization", "Bearer "+cred.Token)
	if status, err := requestJSON(r, new(any)); status != http.StatusOK {
		t.Errorf("the token gets status %d over HTTP, %v", status, err)
	}

	audience := tokenClaims{"aud": at}
	pipeline := tokenClaims{"project_path": "acme/shop", "project_id": "20", "job_project_id": "20", "ref": "main", "ref_path": "refs/heads/main", "ref_type": "branch", "pipeline_source": "push"}
	hub := func(c tokenClaims) string { return signGitHub(audience, push, c) }
	lab := func(c tokenClaims) string { return signGitLab(audience, pipeline, c) }
	for name, c := range map[string]struct{ token, want string }{
		"GitLab":                 {lab(nil), "signed in"},
		"branch pattern":         {lab(tokenClaims{"ref_path": "refs/heads/release/1"}), "signed in"},
		"renamed repository":     {hub(tokenClaims{"repository": "acme/store"}), "signed in"},
		"other audience":         {hub(tokenClaims{"aud": "https://vault.acme.example"}), "audience"},
		"expired":                {hub(tokenClaims{"exp": 1}), "expired"},
		"key of another issuer":  {signGitLab(audience, push, tokenClaims{"iss": gitHub}), "signature"},
		"unlisted issuer":        {hub(tokenClaims{"iss": unlisted}), "for the issuer"},
		"same name, other ID":    {hub(tokenClaims{"repository_id": "99"}), "repositoryId 99"},
		"ID of the other issuer": {hub(tokenClaims{"repository_id": "20"}), "repositoryId 20"},
		"other branch":           {hub(tokenClaims{"ref": "refs/heads/fix"}), "branch fix"},
		"tag named main":         {hub(tokenClaims{"ref": "refs/tags/main", "ref_type": "tag"}), "not a branch"},
		"GitLab tag named main":  {lab(tokenClaims{"ref_path": "refs/tags/main", "ref_type": "tag"}), "not a branch"},
		"pull request ref":       {hub(tokenClaims{"ref": "refs/pull/5/merge"}), "not a branch"},
		"pull_request_target":    {hub(tokenClaims{"event_name": "pull_request_target"}), "started by"},
		"workflow_run":           {hub(tokenClaims{"event_name": "workflow_run"}), "started by"},
		"merge request":          {lab(tokenClaims{"pipeline_source": "merge_request_event"}), "started by"},
		"GitLab fork":            {lab(tokenClaims{"job_project_id": "21"}), "fork"},
		"administrator":          {hub(tokenClaims{"repository_id": "75"}), "administrator"},
		"not a JWT":              {"a.b", "not an OpenID Connect ID token"},
	} {
		t.Setenv("PENSTOCK_ID_TOKEN", c.token)
		code := exitDenied
		if c.want == "signed in" {
			code = exitOK
		} else if name == "not a JWT" {
			code = exitFailed
		}
		if got := runCLI(t, "login", at, "--ci"); got.code != code || !strings.Contains(got.stderr, c.want) {
			t.Errorf("%s: exit %d, %s", name, got.code, got.stderr)
		}
	}

	if got := runCLI(t, "auth", "user", "revoke", "shop-ci", "--credential", admin); got.code != exitOK {
		t.Fatal(got.stderr)
	}
	t.Setenv("PENSTOCK_ID_TOKEN", lab(nil))
	if got := runCLI(t, "login", at, "--ci"); got.code != exitDenied || !strings.Contains(got.stderr, "revoked") {
		t.Errorf("after a revocation: exit %d, %s", got.code, got.stderr)
	}
}
