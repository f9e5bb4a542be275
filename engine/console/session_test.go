package console_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

const rolesYAML = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {managers: {users: [marta]}, leads: {groups: ['oidc:leads']}}
  permissions: [{roles: [managers, leads], allow: [run.read]}]
`

// testServer is a running engine with an administrator connection.
type testServer struct {
	*testing.T
	baseURL         string
	adminCredential *bus.Credential
	admin           *bus.Conn
}

func newTestServer(t *testing.T, o engine.Options) *testServer {
	t.Helper()
	o.Dir, o.Owned, o.Sync, o.Listen, o.HTTP = t.TempDir(), true, "lazy", "127.0.0.1:0", fmt.Sprint("127.0.0.1:", natstest.FreePort(t))
	running.Engine(t, o)
	cred, err := bus.ReadCredential(filepath.Join(o.Dir, engine.AdminFile))
	if err != nil {
		t.Fatal(err)
	}
	h := &testServer{T: t, baseURL: "http://" + o.HTTP, adminCredential: cred}
	h.admin = h.connect(cred)
	h.mustRequest(h.admin, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "people.yaml", Content: rolesYAML}}}, nil)
	return h
}

func (h *testServer) connect(c *bus.Credential) *bus.Conn {
	h.Helper()
	conn, err := bus.Connect(h.Context(), c)
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(conn.Close)
	return conn
}

func (h *testServer) mustRequest(as *bus.Conn, verb string, req, result any) {
	h.Helper()
	if _, err := as.Request(h.Context(), verb, req, result); err != nil {
		h.Fatalf("%s: %v", verb, err)
	}
}

func (h *testServer) addUser(name string) *bus.Credential {
	h.Helper()
	var c bus.Credential
	h.mustRequest(h.admin, events.VerbAuthAdd, events.AddPrincipal{Kind: bus.KindUser, Name: name}, &c)
	return &c
}

// testBrowser is an HTTP client that keeps cookies and does not follow redirects.
type testBrowser struct {
	*http.Client
	server *testServer
}

func (h *testServer) newBrowser() testBrowser {
	jar, _ := cookiejar.New(nil) // cookiejar.New never fails
	return testBrowser{&http.Client{Jar: jar, Timeout: time.Minute, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}, h}
}

func (b testBrowser) sendRequest(method, path string, form url.Values, header ...string) (*http.Response, string) {
	b.server.Helper()
	req, err := http.NewRequestWithContext(b.server.Context(), method, b.server.baseURL+path, strings.NewReader(form.Encode()))
	if err != nil {
		b.server.Fatal(err)
	}
	req.Header.Set("Accept", "text/html")
	req.Header.Set("User-Agent", "Firefox")
	if form != nil {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for i := 0; i < len(header); i += 2 {
		if req.Header.Set(header[i], header[i+1]); header[i] == "Host" {
			req.Host = header[i+1]
		}
	}
	resp, err := b.Do(req)
	if err != nil {
		b.server.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		b.server.Fatal(err)
	}
	return resp, string(body)
}

func (b testBrowser) signIn(token string, header ...string) *http.Response {
	b.server.Helper()
	resp, _ := b.sendRequest("POST", "/signin", url.Values{"token": {token}, "to": {"/runs"}}, header...)
	return resp
}

func (b testBrowser) signedIn() bool {
	b.server.Helper()
	resp, _ := b.sendRequest("GET", "/", nil)
	return resp.StatusCode == http.StatusOK
}

func (h *testServer) listSessions(as *bus.Conn) (ids []string) {
	h.Helper()
	var list events.Sessions
	h.mustRequest(as, events.VerbSessions, events.ListSessions{}, &list)
	for _, one := range list.Sessions {
		ids = append(ids, one.Name+" "+one.ID)
	}
	return ids
}

func TestSession_SignInAndOut(t *testing.T) {
	t.Parallel()
	h := newTestServer(t, engine.Options{})
	cred := h.addUser("marta")
	marta := h.connect(cred)

	one, two, admin := h.newBrowser(), h.newBrowser(), h.newBrowser()
	resp := one.signIn(cred.Token)
	if resp.StatusCode != http.StatusSeeOther || resp.Header.Get("Location") != "/runs" || !one.signedIn() {
		t.Fatalf("a token signs nobody in: %s", resp.Status)
	}
	set := resp.Cookies()[0]
	if set.Value == cred.Token || set.Name != "penstock" || !set.HttpOnly || set.SameSite != http.SameSiteLaxMode || set.Path != "/" || set.Secure {
		t.Errorf("the cookie is %v", set)
	}
	two.signIn(cred.Token)
	admin.signIn(h.adminCredential.Token)
	if list := h.listSessions(marta); len(list) != 2 || len(h.listSessions(h.admin)) != 3 {
		t.Errorf("marta sees %q, the administrator %q", list, h.listSessions(h.admin))
	}
	if _, err := marta.Request(t.Context(), events.VerbEndSession, events.EndSession{Name: "admin"}, nil); err == nil || !admin.signedIn() {
		t.Errorf("marta ends the session of another: %v", err)
	}

	if resp, _ := one.sendRequest("POST", "/signout", url.Values{}); resp.Header.Get("Location") != "/signin" || one.signedIn() || !two.signedIn() {
		t.Errorf("signing out: %s", resp.Status)
	}
	if resp, _ := h.newBrowser().sendRequest("GET", "/", nil, "Cookie", set.Name+"="+set.Value); resp.StatusCode == http.StatusOK {
		t.Error("the cookie of a session that ended works")
	}
	h.mustRequest(h.admin, events.VerbAuthRevoke, events.RevokePrincipal{Kind: bus.KindUser, Name: "marta"}, nil)
	if two.signedIn() {
		t.Error("a revoked person is signed in")
	}
	if resp := two.signIn(cred.Token); resp.StatusCode != http.StatusUnauthorized || two.signedIn() {
		t.Errorf("a revoked token signs in: %s", resp.Status)
	}
	h.waitForSessionAudit("marta session.begin applied", "marta session.begin applied", "admin session.begin applied", "marta session.end applied", " session.begin error")
}

// waitForSessionAudit waits until the audit log has exactly these session entries,
// in order.
func (h *testServer) waitForSessionAudit(want ...string) {
	h.Helper()
	var got []string
	for deadline := time.Now().Add(time.Minute); !slices.Equal(got, want) && time.Now().Before(deadline); {
		var page events.AuditPage
		h.mustRequest(h.admin, events.VerbAuditLog, events.ReadAudit{Kind: "session"}, &page)
		got = nil
		for _, e := range page.Entries {
			var one events.Session
			if e.Verb == "session.begin" || json.Unmarshal([]byte(e.What), &one) == nil && one.ID != "" {
				got = append(got, e.By+" "+e.Verb+" "+e.Status)
			}
		}
	}
	if !slices.Equal(got, want) {
		h.Errorf("the audit log has %q, want %q", got, want)
	}
}

func TestSignInLink_WorksOnce(t *testing.T) {
	t.Parallel()
	h := newTestServer(t, engine.Options{URL: "https://penstock.acme.example/"})
	marta := h.connect(h.addUser("marta"))
	var link events.SignInLink
	h.mustRequest(marta, events.VerbSignInLink, nil, &link)
	at, secret, _ := strings.Cut(link.URL, "#")
	if at != "https://penstock.acme.example/signin" || secret == "" {
		t.Fatalf("the link is %s", link.URL)
	}
	b := h.newBrowser()
	if resp := b.signIn(secret); resp.StatusCode != http.StatusSeeOther || !b.signedIn() {
		t.Errorf("the link signs nobody in: %s", resp.Status)
	}
	if other := h.newBrowser(); other.signIn(secret).StatusCode != http.StatusUnauthorized || other.signedIn() {
		t.Error("the link works twice")
	}
}

// A proxy that terminates TLS may add no forwarding headers and may rewrite the Host
// header.
func TestForms_RejectCrossOriginPages(t *testing.T) {
	t.Parallel()
	h := newTestServer(t, engine.Options{URL: "https://penstock.acme.example"})
	cred := h.addUser("marta")
	own := []string{"Origin", "https://penstock.acme.example"}
	for what, c := range map[string]struct {
		header []string
		ok     bool
	}{
		"proxy rewrites the host":               {own, true},
		"proxy preserves the host":              {append([]string{"Host", "penstock.acme.example"}, own...), true},
		"same origin with Sec-Fetch-Site":       {append([]string{"Sec-Fetch-Site", "same-origin"}, own...), true},
		"cross-origin page":                     {[]string{"Origin", "https://evil.example"}, false},
		"cross-origin page with Sec-Fetch-Site": {[]string{"Origin", "https://evil.example", "Sec-Fetch-Site", "cross-site"}, false},
		"page on a sibling subdomain":           {[]string{"Origin", "https://blog.acme.example", "Sec-Fetch-Site", "same-site"}, false},
	} {
		resp := h.newBrowser().signIn(cred.Token, c.header...)
		if (resp.StatusCode == http.StatusSeeOther) != c.ok {
			t.Errorf("%s: %s", what, resp.Status)
		}
		if !c.ok {
			continue
		}
		if set := resp.Cookies()[0]; set.Name != "__Host-penstock" || !set.Secure || set.Path != "/" || set.Domain != "" {
			t.Errorf("%s: the cookie is %v", what, set)
		} else if resp, _ := h.newBrowser().sendRequest("GET", "/", nil, "Cookie", set.Name+"="+set.Value); resp.StatusCode != http.StatusOK {
			t.Errorf("%s: the cookie signs nobody in: %s", what, resp.Status)
		}
	}
	resp, _ := h.newBrowser().sendRequest("GET", "/signin", nil)
	policy := resp.Header.Get("Content-Security-Policy")
	for _, want := range []string{"default-src 'none'", "frame-ancestors 'none'", "script-src 'self'", "form-action 'self'", "base-uri 'none'"} {
		if !strings.Contains(policy, want) {
			t.Errorf("the policy has no %s: %s", want, policy)
		}
	}
	if resp.Header.Get("X-Frame-Options") != "DENY" || resp.Header.Get("Cache-Control") != "no-store" {
		t.Errorf("the page may be framed or kept: %v", resp.Header)
	}
}
