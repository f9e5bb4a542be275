package console_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/openid"
)

// signInWithOIDC completes a sign-in through p, which reports the given claims.
func (b testBrowser) signInWithOIDC(p *openid.Provider, claims map[string]any) (*http.Response, string) {
	b.server.Helper()
	p.Is(claims)
	resp, body := b.sendRequest("GET", "/signin/oidc?to=/runs", nil)
	if resp.StatusCode != http.StatusSeeOther {
		b.server.Fatalf("%s: %s", resp.Status, body)
	}
	back := b.fetchCallbackPath(resp.Header.Get("Location"))
	return b.sendRequest("GET", back, nil)
}

// fetchCallbackPath requests the provider's authorization URL and returns the path
// that it redirects to.
func (b testBrowser) fetchCallbackPath(to string) string {
	b.server.Helper()
	resp, err := b.Get(to)
	if err != nil {
		b.server.Fatal(err)
	}
	resp.Body.Close()
	return strings.TrimPrefix(resp.Header.Get("Location"), b.server.baseURL)
}

func TestOIDC_SignIn(t *testing.T) {
	t.Parallel()
	p := openid.New(t)
	h := newTestServer(t, engine.Options{OIDC: engine.OIDC{Issuer: p.URL, Client: openid.Client, Secret: openid.Secret}})
	h.mustRequest(h.admin, events.VerbApply, events.Apply{ID: "2", Files: []events.SourceFile{{Name: "names.yaml", Content: `apiVersion: penstock/v1
kind: Roles
metadata: {name: names}
spec: {users: {li: {identities: ['oidc:li@acme.example']}, ana: {identities: ['oidc:ana-2']}}}
`}}}, nil)
	for _, name := range []string{"marta", "li"} {
		h.addUser(name)
	}
	claims := func(sub, email string, more ...any) map[string]any {
		c := map[string]any{"sub": sub, "email": email, "email_verified": true}
		for i := 0; i < len(more); i += 2 {
			c[more[i].(string)] = more[i+1]
		}
		return c
	}
	for _, c := range []struct {
		name      string
		claims    map[string]any
		wantUser  string // empty if the sign-in must fail
		wantError string
	}{
		{"new user", claims("kim-1", "kim@acme.example", "email_verified", true), "kim@acme.example", ""},
		{"same user with a new email address", claims("kim-1", "kim.lee@acme.example"), "kim@acme.example", ""},
		{"different user with a reused email address", claims("kim-2", "kim@acme.example"), "", "belongs to another user"},
		{"name of an existing credential", claims("x-1", "marta"), "", "belongs to another user"},
		{"name of an administrator", claims("x-2", "admin"), "", "is an administrator"},
		{"email address listed in Roles", claims("li-1", "li@acme.example"), "li", ""},
		{"another account with that name", claims("li-2", "li@acme.example"), "", "oidc:li-2"},
		{"subject listed in Roles", claims("ana-2", "whoever@acme.example"), "ana", ""},
		{"unverified email address", claims("y", "y@acme.example", "email_verified", false), "", "not verified"},
		{"new user without email_verified", claims("n-1", "new@acme.example", "email_verified", nil), "", "--oidc-trust-email"},
		{"known user without email_verified", claims("kim-1", "kim@acme.example", "email_verified", nil), "kim@acme.example", ""},
		{"known user with another user's unverified address", claims("kim-1", "li@acme.example", "email_verified", nil), "", "does not say whether"},
		{"listed subject without email_verified", claims("ana-2", "whoever@acme.example", "email_verified", nil), "ana", ""},
		{"address verified by Entra", claims("n-2", "entra@acme.example", "email_verified", nil, "xms_edov", true), "entra@acme.example", ""},
		{"address not verified by Entra", claims("n-3", "guest@acme.example", "email_verified", nil, "xms_edov", false), "", "not verified"},
		{"missing name claim", map[string]any{"sub": "z"}, "", "--oidc-username-claim"},
		{"name reserved for the engine", claims("e", "event:git"), "", "must not contain"},
	} {
		b := h.newBrowser()
		resp, body := b.signInWithOIDC(p, c.claims)
		if c.wantUser == "" {
			if resp.StatusCode != http.StatusUnauthorized || !strings.Contains(body, c.wantError) || b.signedIn() {
				t.Errorf("%s: %s, %s", c.name, resp.Status, body)
			}
			continue
		}
		if resp.Header.Get("Location") != "/runs" {
			t.Errorf("%s: %s to %q: %s", c.name, resp.Status, resp.Header.Get("Location"), body)
			continue
		}
		if _, body := b.sendRequest("GET", "/", nil); !strings.Contains(body, "Signed in as "+c.wantUser+`"`) {
			t.Errorf("%s is not %s: %s", c.name, c.wantUser, body)
		}
	}

	h.mustRequest(h.admin, events.VerbAuthRevoke, events.RevokePrincipal{Kind: bus.KindUser, Name: "kim@acme.example"}, nil)
	if resp, body := h.newBrowser().signInWithOIDC(p, claims("kim-1", "kim@acme.example")); resp.StatusCode != http.StatusUnauthorized || !strings.Contains(body, "was revoked") {
		t.Errorf("who was revoked signs in again: %s", resp.Status)
	}
}

func TestOIDC_GroupsGrantRoles(t *testing.T) {
	t.Parallel()
	p := openid.New(t)
	h := newTestServer(t, engine.Options{OIDC: engine.OIDC{Issuer: p.URL, Client: openid.Client, Secret: openid.Secret, NameClaim: "preferred_username", GroupsClaim: "roles"}})
	for group, may := range map[string]bool{"leads": true, "others": false} {
		b := h.newBrowser()
		b.signInWithOIDC(p, map[string]any{"sub": group, "preferred_username": "of-" + group, "roles": []string{"all", group}})
		if resp, body := b.sendRequest("GET", "/runs", nil); (resp.StatusCode == http.StatusOK) != may {
			t.Errorf("%s reads runs: %s, %s", group, resp.Status, body)
		}
	}
}

func TestOIDC_RejectsAnotherBrowsersSignIn(t *testing.T) {
	t.Parallel()
	p := openid.New(t)
	h := newTestServer(t, engine.Options{OIDC: engine.OIDC{Issuer: p.URL, Client: openid.Client, Secret: openid.Secret}})
	p.Is(map[string]any{"sub": "m", "email": "mallory@acme.example", "email_verified": true})
	mallory, marta := h.newBrowser(), h.newBrowser()
	begin := func(b testBrowser) string {
		resp, _ := b.sendRequest("GET", "/signin/oidc", nil)
		return b.fetchCallbackPath(resp.Header.Get("Location"))
	}
	own, others := begin(marta), begin(mallory)
	if resp, _ := marta.sendRequest("GET", others, nil); resp.StatusCode != http.StatusUnauthorized || marta.signedIn() {
		t.Errorf("marta is signed in as mallory: %s", resp.Status)
	}
	mixed, _ := url.Parse(begin(marta))
	q := mixed.Query()
	foreign, _ := url.Parse(others)
	q.Set("code", foreign.Query().Get("code"))
	if resp, _ := marta.sendRequest("GET", "/signin/callback?"+q.Encode(), nil); resp.StatusCode != http.StatusUnauthorized || marta.signedIn() {
		t.Errorf("a code of another sign-in is taken: %s", resp.Status)
	}
	if resp, _ := marta.sendRequest("GET", own, nil); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("an earlier answer is taken after another sign-in has begun: %s", resp.Status)
	}
	refused, _ := url.Parse(begin(marta))
	if _, body := marta.sendRequest("GET", "/signin/callback?error=access_denied&state="+refused.Query().Get("state"), nil); !strings.Contains(body, "access_denied") {
		t.Errorf("the page does not say that the provider refused: %s", body)
	}
}
