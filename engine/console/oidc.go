package console

import (
	"cmp"
	"context"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/penstock-cd/penstock/engine/internal/service"
)

// OIDC configures the OpenID Connect provider that authenticates users.
type OIDC struct {
	Issuer, Client string
	Secret         string   // the client secret; empty for a public client
	NameClaim      string   // claim that holds the username; defaults to email
	GroupsClaim    string   // defaults to groups
	Scopes         []string // defaults to openid, profile and email
	// TrustEmail accepts an email address as a username even if the provider does not say
	// whether it is verified.
	TrustEmail bool
	// DeviceClient is the client for CLI sign-ins, if the provider does not allow Client to
	// use the device flow. DeviceSecret is empty for a public client.
	DeviceClient, DeviceSecret string
}

// oidcProvider is a client for an OpenID Connect issuer.
type oidcProvider struct {
	OIDC
	client *http.Client
	log    *slog.Logger

	mu         sync.Mutex
	discovered *oidc.Provider // nil until discovery succeeds
}

func newOIDCProvider(o OIDC, log *slog.Logger) *oidcProvider {
	if o.Issuer == "" {
		return nil
	}
	o.NameClaim, o.GroupsClaim = cmp.Or(o.NameClaim, "email"), cmp.Or(o.GroupsClaim, "groups")
	if len(o.Scopes) == 0 {
		o.Scopes = []string{oidc.ScopeOpenID, "profile", "email"}
	}
	if o.DeviceClient == "" {
		o.DeviceClient, o.DeviceSecret = o.Client, o.Secret
	}
	return &oidcProvider{OIDC: o, log: log, client: &http.Client{Timeout: 10 * time.Second}}
}

// discover fetches and caches the provider's discovery document. It runs on first
// use, because the provider may start after the engine.
func (p *oidcProvider) discover() (*oidc.Provider, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.discovered != nil {
		return p.discovered, nil
	}
	// The provider keeps the context to fetch signing keys, so it must never be
	// canceled.
	found, err := oidc.NewProvider(oidc.ClientContext(context.Background(), p.client), p.Issuer)
	if err != nil {
		return nil, fmt.Errorf("discovery failed for OpenID provider %s: %w", p.Issuer, err)
	}
	p.discovered = found
	return found, nil
}

// browserConfig returns the client for the authorization code flow.
func (p *oidcProvider) browserConfig(found *oidc.Provider, redirectURL string) *oauth2.Config {
	return &oauth2.Config{ClientID: p.Client, ClientSecret: p.Secret, Endpoint: endpointFor(found, p.Secret), RedirectURL: redirectURL, Scopes: p.Scopes}
}

// deviceConfig returns the client for the device flow.
func (p *oidcProvider) deviceConfig(found *oidc.Provider) *oauth2.Config {
	return &oauth2.Config{ClientID: p.DeviceClient, ClientSecret: p.DeviceSecret, Endpoint: endpointFor(found, p.DeviceSecret), Scopes: p.Scopes}
}

// endpointFor returns the provider's endpoints for a client with the given secret.
func endpointFor(found *oidc.Provider, secret string) oauth2.Endpoint {
	at := found.Endpoint()
	var metadata struct {
		Methods []string `json:"token_endpoint_auth_methods_supported"`
	}
	_ = found.Claims(&metadata) // discovery has already parsed this document
	// Auto-detecting the auth style could send two requests, and an authorization code
	// is valid only once.
	at.AuthStyle = oauth2.AuthStyleInHeader
	if secret == "" || len(metadata.Methods) > 0 && !slices.Contains(metadata.Methods, "client_secret_basic") {
		at.AuthStyle = oauth2.AuthStyleInParams
	}
	return at
}

// signInAttempt is an OpenID sign-in that is in progress. It is stored in a cookie.
type signInAttempt struct {
	State, Nonce, Verifier, To string
}

// The provider redirects users to callbackPath. attemptCookie stores the
// signInAttempt for attemptTTL.
const (
	callbackPath  = "/signin/callback"
	attemptCookie = sessionCookie + "-signin"
	attemptTTL    = 10 * time.Minute
)

// baseURL returns the console's URL as the browser sees it.
func (c *console) baseURL(r *http.Request) string {
	scheme := "http://"
	if r.TLS != nil {
		scheme = "https://"
	}
	return strings.TrimSuffix(cmp.Or(c.opts.URL, scheme+r.Host), "/")
}

// redirectToProvider starts a sign-in by redirecting the user to the OpenID
// provider.
func (c *console) redirectToProvider(w http.ResponseWriter, r *http.Request) {
	found, err := c.provider.discover()
	if err != nil {
		c.opts.Log.Error("OpenID sign-in is unavailable", "error", err)
		c.writeSignInPage(w, r, toSentence(err.Error()), http.StatusBadGateway)
		return
	}
	a := signInAttempt{State: oauth2.GenerateVerifier(), Nonce: oauth2.GenerateVerifier(), Verifier: oauth2.GenerateVerifier(), To: safeRedirectPath(r.FormValue("to"))}
	text, _ := json.Marshal(a) // cannot fail: all fields are strings
	base := c.baseURL(r)
	setCookie(w, strings.HasPrefix(base, "https:"), attemptCookie, base64.RawURLEncoding.EncodeToString(text), int(attemptTTL.Seconds()))
	at := c.provider.browserConfig(found, base+callbackPath).AuthCodeURL(a.State, oidc.Nonce(a.Nonce), oauth2.S256ChallengeOption(a.Verifier))
	http.Redirect(w, r, at, http.StatusSeeOther)
}

// handleOIDCCallback completes a sign-in when the provider redirects the user back.
func (c *console) handleOIDCCallback(w http.ResponseWriter, r *http.Request) {
	https := strings.HasPrefix(c.baseURL(r), "https:")
	a, err := readSignInAttempt(r)
	setCookie(w, https, attemptCookie, "", -1)
	if err == nil {
		var who service.Login
		if who, err = c.provider.exchangeCode(r, a, c.baseURL(r)+callbackPath); err == nil {
			var secret string
			if secret, err = c.opts.Login(r.Context(), who, userAgent(r)); err == nil {
				setCookie(w, https, sessionCookie, secret, 0)
				c.redirect(w, r, safeRedirectPath(a.To))
				return
			}
		}
	}
	c.writeSignInPage(w, r, toSentence(err.Error()), http.StatusUnauthorized)
}

func readSignInAttempt(r *http.Request) (a signInAttempt, err error) {
	errInvalid := errors.New("this sign-in was started in another browser or more than 10 minutes ago; sign in again")
	text, err := base64.RawURLEncoding.DecodeString(cookieValue(r, attemptCookie))
	if err != nil || json.Unmarshal(text, &a) != nil || a.State == "" || subtle.ConstantTimeCompare([]byte(a.State), []byte(r.FormValue("state"))) != 1 {
		return a, errInvalid
	}
	return a, nil
}

// exchangeCode redeems the callback's authorization code and returns the user's
// identity.
func (p *oidcProvider) exchangeCode(r *http.Request, a signInAttempt, redirectURL string) (who service.Login, err error) {
	if refused := r.FormValue("error"); refused != "" {
		return who, fmt.Errorf("the OpenID provider denied the sign-in: %s", cmp.Or(r.FormValue("error_description"), refused))
	}
	found, err := p.discover()
	if err != nil {
		return who, err
	}
	ctx := oidc.ClientContext(r.Context(), p.client)
	token, err := p.browserConfig(found, redirectURL).Exchange(ctx, r.FormValue("code"), oauth2.VerifierOption(a.Verifier))
	if err != nil {
		return who, fmt.Errorf("cannot exchange the authorization code with the OpenID provider: %w", err)
	}
	return p.verifyIDToken(ctx, found, token, p.Client, a.Nonce)
}

// verifyIDToken verifies the ID token and its nonce, and returns the user's
// identity.
func (p *oidcProvider) verifyIDToken(ctx context.Context, found *oidc.Provider, token *oauth2.Token, client, nonce string) (who service.Login, err error) {
	raw, _ := token.Extra("id_token").(string)
	id, err := found.Verifier(&oidc.Config{ClientID: client}).Verify(ctx, raw)
	if err != nil {
		return who, fmt.Errorf("cannot verify the OpenID provider's ID token: %w", err)
	}
	if subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(nonce)) != 1 {
		return who, errors.New("the OpenID provider's response belongs to another sign-in; sign in again")
	}
	return p.identify(ctx, found, token, id)
}

// displayName returns the issuer's hostname, or "" if p is nil.
func (p *oidcProvider) displayName() string {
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

const deviceGrantType = "urn:ietf:params:oauth:grant-type:device_code"

// handleDeviceAuth starts a CLI sign-in.
func (c *console) handleDeviceAuth(w http.ResponseWriter, r *http.Request) {
	found, err := c.provider.discover()
	if err != nil {
		writeOAuthError(w, "temporarily_unavailable", err)
		return
	}
	config := c.provider.deviceConfig(found)
	if config.Endpoint.DeviceAuthURL == "" {
		writeOAuthError(w, "unsupported_grant_type", errors.New("the OpenID provider does not support the device flow; create a CLI credential with penstock auth user add NAME"))
		return
	}
	var more []oauth2.AuthCodeOption
	if config.ClientSecret != "" {
		more = append(more, oauth2.SetAuthURLParam("client_secret", config.ClientSecret))
	}
	begun, err := config.DeviceAuth(oidc.ClientContext(r.Context(), c.provider.client), more...)
	if err != nil {
		writeOAuthError(w, "invalid_client", fmt.Errorf("the OpenID provider did not start the device flow; if it requires a separate client for that, an administrator can set --oidc-device-client: %w", err))
		return
	}
	writeJSON(w, http.StatusOK, begun)
}

// handleDeviceToken responds to the CLI's polling, and issues a credential once the
// user has signed in.
func (c *console) handleDeviceToken(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	found, err := c.provider.discover()
	if err != nil {
		writeOAuthError(w, "temporarily_unavailable", err)
		return
	}
	ctx := oidc.ClientContext(r.Context(), c.provider.client)
	token, err := c.provider.deviceConfig(found).Exchange(ctx, "", oauth2.SetAuthURLParam("grant_type", deviceGrantType), oauth2.SetAuthURLParam("device_code", r.PostFormValue("device_code")))
	if oauthErr := new(oauth2.RetrieveError); errors.As(err, &oauthErr) && oauthErr.ErrorCode != "" { // such as authorization_pending
		writeOAuthError(w, oauthErr.ErrorCode, errors.New(oauthErr.ErrorDescription))
		return
	}
	if err != nil {
		writeOAuthError(w, "temporarily_unavailable", err)
		return
	}
	who, err := c.provider.verifyIDToken(ctx, found, token, c.provider.DeviceClient, "")
	if err != nil {
		writeOAuthError(w, "access_denied", err)
		return
	}
	cred, err := c.opts.LoginCommand(r.Context(), who, userAgent(r))
	if err != nil {
		writeOAuthError(w, "access_denied", err)
		return
	}
	writeJSON(w, http.StatusOK, map[string]any{"access_token": cred.Token, "token_type": "Bearer", "credential": cred})
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client has disconnected
}

// writeOAuthError writes an error response as defined in RFC 6749, section 5.2.
func writeOAuthError(w http.ResponseWriter, code string, why error) {
	writeJSON(w, http.StatusBadRequest, map[string]string{"error": code, "error_description": why.Error()})
}
