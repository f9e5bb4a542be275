package console_test

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zitadel/oidc/v3/example/server/storage"
	"github.com/zitadel/oidc/v3/pkg/oidc"
	"github.com/zitadel/oidc/v3/pkg/op"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
)

// zitadelProvider is the OpenID provider of github.com/zitadel/oidc with its example
// storage. It puts the email address only in userinfo, and allows the device flow only
// to a separate client.
type zitadelProvider struct {
	*storage.Storage
	*testServer
	issuer string
	extra  atomic.Pointer[extraClaims]
}

// extraClaims are added to those of the example user.
type extraClaims struct {
	idToken, userinfo map[string]any
	userinfoFails     bool
}

const (
	exampleUser    = "test-user2"
	exampleSubject = "id2"
	exampleEmail   = "test-user2@zitadel.ch"
)

func (p *zitadelProvider) SetUserinfoFromRequest(ctx context.Context, info *oidc.UserInfo, r op.IDTokenRequest, scopes []string) error {
	info.Claims = maps.Clone(p.extra.Load().idToken)
	return p.Storage.SetUserinfoFromRequest(ctx, info, r, scopes)
}

func (p *zitadelProvider) SetUserinfoFromToken(ctx context.Context, info *oidc.UserInfo, token, subject, origin string) error {
	if p.extra.Load().userinfoFails {
		return errors.New("the directory is down")
	}
	info.Claims = maps.Clone(p.extra.Load().userinfo)
	return p.Storage.SetUserinfoFromToken(ctx, info, token, subject, origin)
}

const groupApprovalYAML = `apiVersion: penstock/v1
kind: Roles
metadata: {name: approvers}
spec:
  roles: {release-manager: {groups: ['oidc:releases']}}
  permissions: [{roles: [release-manager], allow: [run.approve]}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  initial: approve
  states:
    approve: {approval: {quorum: [{role: release-manager, count: 1}], expires: 1d}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

// newZitadelProvider starts a provider and an engine that uses it.
func newZitadelProvider(t *testing.T, trustEmail bool) *zitadelProvider {
	server := httptest.NewUnstartedServer(nil)
	p := &zitadelProvider{issuer: "http://" + server.Listener.Addr().String()}
	p.testServer = newTestServer(t, engine.Options{OIDC: engine.OIDC{Issuer: p.issuer, Client: "web", Secret: "web secret", DeviceClient: "cli", DeviceSecret: "cli secret", TrustEmail: trustEmail}})
	p.mustRequest(p.admin, events.VerbApply, events.Apply{ID: "2", Files: []events.SourceFile{{Name: "release.yaml", Content: groupApprovalYAML}}}, nil)
	p.Storage = storage.NewStorageWithClients(storage.NewUserStore(p.issuer), map[string]*storage.Client{
		"web": storage.WebClient("web", "web secret", p.baseURL+"/signin/callback"), "cli": storage.DeviceClient("cli", "cli secret")})
	provider, err := op.NewProvider(&op.Config{CryptoKey: [32]byte{1}, CryptoKeyId: "1", CodeMethodS256: true,
		DeviceAuthorization: op.DeviceAuthorizationConfig{Lifetime: time.Hour, PollInterval: time.Second, UserFormPath: "/device", UserCode: op.UserCodeBase20},
	}, p, op.StaticIssuer(p.issuer), op.WithAllowInsecure())
	if err != nil {
		t.Fatal(err)
	}
	server.Config.Handler = provider
	server.Start()
	t.Cleanup(server.Close)
	return p
}

// signIn signs the example user in with a new browser, and returns it with the last page.
func (p *zitadelProvider) signIn(extra extraClaims) (testBrowser, string) {
	p.Helper()
	p.extra.Store(&extra)
	b := p.newBrowser()
	resp, _ := b.sendRequest("GET", "/signin/oidc", nil)
	login, err := url.Parse(b.fetchCallbackPath(resp.Header.Get("Location")))
	if err != nil {
		p.Fatal(err)
	}
	request := login.Query().Get("authRequestID")
	if err := p.CheckUsernamePassword(exampleUser, "verysecure", request); err != nil {
		p.Fatalf("%s: %v", login, err)
	}
	_, body := b.sendRequest("GET", b.fetchCallbackPath(p.issuer+"/authorize/callback?id="+request), nil)
	return b, body
}

func (b testBrowser) wantPage(path string, texts ...string) {
	b.server.Helper()
	_, body := b.sendRequest("GET", path, nil)
	for _, text := range texts {
		if !strings.Contains(body, text) {
			b.server.Errorf("%s lacks %q:\n%s", path, text, body)
		}
	}
}

// mayApprove returns what an administrator is told about the example user.
func (p *zitadelProvider) mayApprove() (access events.Access) {
	p.Helper()
	p.mustRequest(p.admin, events.VerbAccess, events.AskAccess{Who: exampleEmail, Action: "run.approve", Thing: "release"}, &access)
	return access
}

var releaseGroups = map[string]any{"groups": []string{"releases", "staff"}}

func TestOIDC_GroupMemberApproves(t *testing.T) {
	t.Parallel()
	p := newZitadelProvider(t, false)
	var run events.RunView
	p.mustRequest(p.admin, events.VerbStart, events.StartRun{ID: "1", Workflow: "release"}, &run)
	b, _ := p.signIn(extraClaims{userinfo: releaseGroups})
	b.wantPage("/runs/"+run.ID, `value="approve"`, `value="reject"`)
	b.wantPage("/me", "release-manager", "run.approve", "oidc:releases", "oidc:staff")
	if a := p.mayApprove(); !*a.Allowed || len(a.Grants) != 1 || a.Grants[0].Who != "oidc:releases" {
		t.Errorf("access: %+v", a)
	}
	var all events.Access
	p.mustRequest(p.admin, events.VerbAccess, events.AskAccess{Who: exampleEmail}, &all)
	if !slices.ContainsFunc(all.Grants, func(g events.Grant) bool { return slices.Contains(g.May, "run.approve") }) {
		t.Errorf("grants: %+v", all.Grants)
	}
	var why events.WhyView
	p.mustRequest(p.admin, events.VerbWhy, events.GetRun{Run: run.ID}, &why)
	form := url.Values{"do": {"approve"}, "state": {"approve"}, "id": {"1"}, "content": {why.Waiting[0].Content}}
	if resp, body := b.sendRequest("POST", "/runs/"+run.ID+"/decide", form); resp.StatusCode != http.StatusSeeOther {
		t.Errorf("approving: %s: %s", resp.Status, body)
	}
	b.sendRequest("POST", "/signout", url.Values{})
	if a := p.mayApprove(); *a.Allowed || !strings.Contains(a.Why, "is not signed in") {
		t.Errorf("access after signing out: %+v", a)
	}
}

func TestOIDC_RemovedFromLastGroup(t *testing.T) {
	t.Parallel()
	p := newZitadelProvider(t, false)
	laptop, _ := p.signIn(extraClaims{idToken: releaseGroups})
	if !*p.mayApprove().Allowed {
		t.Fatal("groups in the ID token grant no role")
	}
	phone, _ := p.signIn(extraClaims{})
	phone.wantPage("/me", "You have no role yet", "reported no groups", "Sign out")
	phone.sendRequest("POST", "/signout", url.Values{})
	if laptop.wantPage("/me", "You have no role yet"); *p.mayApprove().Allowed {
		t.Error("signing out restored the groups of an older session")
	}
}

func TestOIDC_ReportsUnknownGroups(t *testing.T) {
	t.Parallel()
	p := newZitadelProvider(t, true)
	for want, extra := range map[string]extraClaims{
		"has too many":              {idToken: map[string]any{"_claim_names": map[string]string{"groups": "src1"}, "_claim_sources": map[string]any{"src1": map[string]string{"endpoint": p.issuer + "/getMemberObjects"}}}},
		"did not return the groups": {idToken: map[string]any{"email": exampleEmail}, userinfoFails: true},
	} {
		b, _ := p.signIn(extra)
		b.wantPage("/me", want)
		if a := p.mayApprove(); *a.Allowed || !strings.Contains(a.Why, want) {
			t.Errorf("access: %+v, want %q", a, want)
		}
	}
}

func TestOIDC_UserinfoVerifiesOnlyItsOwnAddress(t *testing.T) {
	t.Parallel()
	p := newZitadelProvider(t, false)
	if b, body := p.signIn(extraClaims{idToken: map[string]any{"email": "boss@acme.example"}}); !strings.Contains(body, "does not say whether") {
		b.server.Errorf("an unverified address was accepted: %s", body)
	}
	b, _ := p.signIn(extraClaims{idToken: map[string]any{"email": exampleEmail}})
	b.wantPage("/me", exampleEmail)
}

func TestOIDC_SeparateDeviceClient(t *testing.T) {
	t.Parallel()
	p := newZitadelProvider(t, false)
	p.extra.Store(&extraClaims{userinfo: releaseGroups})
	cli := p.newBrowser()
	var begun oidc.DeviceAuthorizationResponse
	if _, body := cli.sendRequest("POST", "/signin/device", url.Values{}); json.Unmarshal([]byte(body), &begun) != nil || begun.UserCode == "" {
		t.Fatal(body)
	}
	poll := url.Values{"device_code": {begun.DeviceCode}}
	if _, body := cli.sendRequest("POST", "/signin/device/token", poll); !strings.Contains(body, "authorization_pending") {
		t.Fatal(body)
	}
	if err := p.CompleteDeviceAuthorization(t.Context(), begun.UserCode, exampleSubject); err != nil {
		t.Fatal(err)
	}
	if resp, body := cli.sendRequest("POST", "/signin/device/token", poll); resp.StatusCode != http.StatusOK || !*p.mayApprove().Allowed {
		t.Errorf("%s: %s", resp.Status, body)
	}
}
