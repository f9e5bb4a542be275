package console

import (
	"cmp"
	"context"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"golang.org/x/oauth2"
)

// OIDC configures the OpenID Connect provider that authenticates users.
type OIDC struct {
	Issuer, Client string
	Secret         string   // the client secret; empty for a public client
	NameClaim      string   // claim that holds the username; defaults to email
	GroupsClaim    string   // defaults to groups
	Scopes         []string // defaults to openid, profile and email
}

// oidcProvider is a client for an OpenID Connect issuer.
type provider struct {
	OIDC
	client *http.Client

	mu    sync.Mutex
	found *oidc.Provider // nil until discovery succeeds
}

func newProvider(o OIDC) *provider {
	if o.Issuer == "" {
		return nil
	}
	o.NameClaim, o.GroupsClaim = cmp.Or(o.NameClaim, "email"), cmp.Or(o.GroupsClaim, "groups")
	if len(o.Scopes) == 0 {
		o.Scopes = []string{oidc.ScopeOpenID, "profile", "email"}
	}
	return &provider{OIDC: o, client: &http.Client{Timeout: 10 * time.Second}}
}

// discover fetches and caches the provider's discovery document. It runs on first
// use, because the provider may start after the engine.
func (p *provider) find() (*oidc.Provider, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.found != nil {
		return p.found, nil
	}
	// The provider keeps the context to fetch signing keys, so it must never be
	// canceled.
	found, err := oidc.NewProvider(oidc.ClientContext(context.Background(), p.client), p.Issuer)
	if err != nil {
		return nil, fmt.Errorf("discovery failed for OpenID provider %s: %w", p.Issuer, err)
	}
	p.found = found
	return found, nil
}

func (p *provider) config(found *oidc.Provider, back string) *oauth2.Config {
	at := found.Endpoint()
	var says struct {
		Methods []string `json:"token_endpoint_auth_methods_supported"`
	}
	_ = found.Claims(&says) // discovery has already parsed this document
	// Auto-detecting the auth style could send two requests, and an authorization code
	// is valid only once.
	at.AuthStyle = oauth2.AuthStyleInHeader
	if p.Secret == "" || len(says.Methods) > 0 && !slices.Contains(says.Methods, "client_secret_basic") {
		at.AuthStyle = oauth2.AuthStyleInParams
	}
	return &oauth2.Config{ClientID: p.Client, ClientSecret: p.Secret, Endpoint: at, RedirectURL: back, Scopes: p.Scopes}
}

// signInAttempt is an OpenID sign-in that is in progress. It is stored in a cookie.
type attempt struct {
	State, Nonce, Verifier, To string
}

// The provider redirects users to callbackPath. attemptCookie stores the
// signInAttempt for attemptTTL.
const (
	callback      = "/signin/callback"
	attemptCookie = cookie + "-signin"
	attemptLasts  = 10 * time.Minute
)

// baseURL returns the console's URL as the browser sees it.
func (c *console) base(r *http.Request) string {
	scheme := "http://"
	if r.TLS != nil {
		scheme = "https://"
	}
	return strings.TrimSuffix(cmp.Or(c.o.URL, scheme+r.Host), "/")
}

// redirectToProvider starts a sign-in by redirecting the user to the OpenID
// provider.
func (c *console) toProvider(w http.ResponseWriter, r *http.Request) {
	found, err := c.provider.find()
	if err != nil {
		c.o.Log.Error("OpenID sign-in is unavailable", "error", err)
		c.signInPage(w, r, sentence(err.Error()), http.StatusBadGateway)
		return
	}
	a := attempt{State: oauth2.GenerateVerifier(), Nonce: oauth2.GenerateVerifier(), Verifier: oauth2.GenerateVerifier(), To: ownPath(r.FormValue("to"))}
	text, _ := json.Marshal(a) // cannot fail: all fields are strings
	base := c.base(r)
	setCookie(w, strings.HasPrefix(base, "https:"), attemptCookie, base64.RawURLEncoding.EncodeToString(text), int(attemptLasts.Seconds()))
	at := c.provider.config(found, base+callback).AuthCodeURL(a.State, oidc.Nonce(a.Nonce), oauth2.S256ChallengeOption(a.Verifier))
	http.Redirect(w, r, at, http.StatusSeeOther)
}

// handleOIDCCallback completes a sign-in when the provider redirects the user back.
func (c *console) fromProvider(w http.ResponseWriter, r *http.Request) {
	https := strings.HasPrefix(c.base(r), "https:")
	a, err := attemptOf(r)
	setCookie(w, https, attemptCookie, "", -1)
	if err == nil {
		var who service.Login
		if who, err = c.provider.prove(r, a, c.base(r)+callback); err == nil {
			var secret string
			if secret, err = c.o.Login(r.Context(), who, agent(r)); err == nil {
				setCookie(w, https, cookie, secret, 0)
				http.Redirect(w, r, ownPath(a.To), http.StatusSeeOther)
				return
			}
		}
	}
	c.signInPage(w, r, sentence(err.Error()), http.StatusUnauthorized)
}

func attemptOf(r *http.Request) (a attempt, err error) {
	again := errors.New("this sign-in was started in another browser or more than 10 minutes ago; sign in again")
	text, err := base64.RawURLEncoding.DecodeString(cookieOf(r, attemptCookie))
	if err != nil || json.Unmarshal(text, &a) != nil || a.State == "" || subtle.ConstantTimeCompare([]byte(a.State), []byte(r.FormValue("state"))) != 1 {
		return a, again
	}
	return a, nil
}

// exchangeCode redeems the callback's authorization code and returns the user's
// identity.
func (p *provider) prove(r *http.Request, a attempt, back string) (who service.Login, err error) {
	if refused := r.FormValue("error"); refused != "" {
		return who, fmt.Errorf("the OpenID provider denied the sign-in: %s", cmp.Or(r.FormValue("error_description"), refused))
	}
	found, err := p.find()
	if err != nil {
		return who, err
	}
	ctx := oidc.ClientContext(r.Context(), p.client)
	token, err := p.config(found, back).Exchange(ctx, r.FormValue("code"), oauth2.VerifierOption(a.Verifier))
	if err != nil {
		return who, fmt.Errorf("cannot exchange the authorization code with the OpenID provider: %w", err)
	}
	return p.proved(ctx, found, token, a.Nonce)
}

// verifyIDToken verifies the ID token and its nonce, and returns the user's
// identity.
func (p *provider) proved(ctx context.Context, found *oidc.Provider, token *oauth2.Token, nonce string) (who service.Login, err error) {
	raw, _ := token.Extra("id_token").(string)
	id, err := found.Verifier(&oidc.Config{ClientID: p.Client}).Verify(ctx, raw)
	if err != nil {
		return who, fmt.Errorf("cannot verify the OpenID provider's ID token: %w", err)
	}
	if subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(nonce)) != 1 {
		return who, errors.New("the OpenID provider's response belongs to another sign-in; sign in again")
	}
	var claims map[string]any
	if err := id.Claims(&claims); err != nil {
		return who, fmt.Errorf("cannot read the claims in the OpenID provider's ID token: %w", err)
	}
	return p.login(id, claims)
}

// loginFromClaims extracts the username and groups from the claims of an ID token.
func (p *provider) login(id *oidc.IDToken, claims map[string]any) (who service.Login, err error) {
	who = service.Login{Issuer: id.Issuer, Subject: id.Subject}
	who.Name, _ = claims[p.NameClaim].(string)
	if who.Name == "" {
		return who, fmt.Errorf("the OpenID provider returned no %q claim for this user; ask an administrator to add it or to choose another claim with --oidc-username-claim", p.NameClaim)
	}
	if verified, said := claims["email_verified"]; p.NameClaim == "email" && said && fmt.Sprint(verified) != "true" {
		return who, fmt.Errorf("the OpenID provider has not verified the email address %s", who.Name)
	}
	switch groups := claims[p.GroupsClaim].(type) {
	case string:
		who.Groups = []string{"oidc:" + groups}
	case []any:
		for _, g := range groups {
			if name, ok := g.(string); ok {
				who.Groups = append(who.Groups, "oidc:"+name)
			}
		}
	}
	return who, nil
}

// displayName returns the issuer's hostname, or "" if p is nil.
func (p *provider) host() string {
	if p == nil {
		return ""
	}
	u, err := url.Parse(p.Issuer)
	if err != nil {
		return p.Issuer
	}
	return u.Host
}

// The CLI signs in with the OAuth device flow (RFC 8628). The console proxies the
// flow to the OpenID provider, so the client secret stays on the engine, and the CLI
// receives a Penstock credential instead of the provider's token.

const deviceGrant = "urn:ietf:params:oauth:grant-type:device_code"

// handleDeviceAuth starts a CLI sign-in.
func (c *console) device(w http.ResponseWriter, r *http.Request) {
	found, err := c.provider.find()
	if err != nil {
		notIssued(w, "temporarily_unavailable", err)
		return
	}
	config := c.provider.config(found, "")
	if config.Endpoint.DeviceAuthURL == "" {
		notIssued(w, "unsupported_grant_type", errors.New("the OpenID provider does not support the device flow; create a CLI credential with penstock auth user add NAME"))
		return
	}
	var more []oauth2.AuthCodeOption
	if c.provider.Secret != "" {
		more = append(more, oauth2.SetAuthURLParam("client_secret", c.provider.Secret))
	}
	begun, err := config.DeviceAuth(oidc.ClientContext(r.Context(), c.provider.client), more...)
	if err != nil {
		notIssued(w, "invalid_client", err)
		return
	}
	answerJSON(w, http.StatusOK, begun)
}

// handleDeviceToken responds to the CLI's polling, and issues a credential once the
// user has signed in.
func (c *console) deviceToken(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	found, err := c.provider.find()
	if err != nil {
		notIssued(w, "temporarily_unavailable", err)
		return
	}
	ctx := oidc.ClientContext(r.Context(), c.provider.client)
	token, err := c.provider.config(found, "").Exchange(ctx, "", oauth2.SetAuthURLParam("grant_type", deviceGrant), oauth2.SetAuthURLParam("device_code", r.PostFormValue("device_code")))
	if said := new(oauth2.RetrieveError); errors.As(err, &said) && said.ErrorCode != "" { // such as authorization_pending
		notIssued(w, said.ErrorCode, errors.New(said.ErrorDescription))
		return
	}
	if err != nil {
		notIssued(w, "temporarily_unavailable", err)
		return
	}
	who, err := c.provider.proved(ctx, found, token, "")
	if err != nil {
		notIssued(w, "access_denied", err)
		return
	}
	cred, err := c.o.LoginCommand(r.Context(), who, agent(r))
	if err != nil {
		notIssued(w, "access_denied", err)
		return
	}
	answerJSON(w, http.StatusOK, map[string]any{"access_token": cred.Token, "token_type": "Bearer", "credential": cred})
}

func answerJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client has disconnected
}

// writeOAuthError writes an error response as defined in RFC 6749, section 5.2.
func notIssued(w http.ResponseWriter, code string, why error) {
	answerJSON(w, http.StatusBadRequest, map[string]string{"error": code, "error_description": why.Error()})
}
