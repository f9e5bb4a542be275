// Package openid is a small OpenID provider for tests.
package openid

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"
)

// Provider is a minimal OpenID provider with a user who is already signed in. It
// supports the authorization code flow of OpenID Connect Core 1.0 with PKCE (RFC
// 7636), and the device flow (RFC 8628).
type Provider struct {
	*httptest.Server
	t          *testing.T
	key        *rsa.PrivateKey
	mu         sync.Mutex
	userClaims map[string]any        // claims of the signed-in user
	codes      map[string]url.Values // request parameters by authorization code
}

// Credentials of the only registered client.
const (
	Client = "penstock"
	Secret = "a secret of the client"
)

// New runs a provider until the test ends.
func New(t *testing.T) *Provider {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	p := &Provider{t: t, key: key, codes: map[string]url.Values{}}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		p.writeJSON(w, map[string]any{"issuer": p.URL, "authorization_endpoint": p.URL + "/authorize", "token_endpoint": p.URL + "/token", "device_authorization_endpoint": p.URL + "/device", "jwks_uri": p.URL + "/keys",
			"response_types_supported": []string{"code"}, "subject_types_supported": []string{"public"}, "id_token_signing_alg_values_supported": []string{"RS256"}})
	})
	mux.HandleFunc("GET /keys", func(w http.ResponseWriter, _ *http.Request) {
		p.writeJSON(w, map[string]any{"keys": []any{map[string]string{"kty": "RSA", "alg": "RS256", "use": "sig", "kid": "1",
			"n": base64URL(key.N.Bytes()), "e": base64URL(big.NewInt(int64(key.E)).Bytes())}}})
	})
	mux.HandleFunc("GET /authorize", p.handleAuthorize)
	mux.HandleFunc("POST /device", p.handleDevice)
	mux.HandleFunc("POST /token", p.handleToken)
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

func base64URL(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func (p *Provider) writeJSON(w http.ResponseWriter, body any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(body); err != nil {
		p.t.Error(err)
	}
}

// Is sets the claims of the signed-in user.
func (p *Provider) Is(claims map[string]any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.userClaims = claims
}

func (p *Provider) handleAuthorize(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	if q.Get("response_type") != "code" || q.Get("client_id") != Client || q.Get("code_challenge_method") != "S256" || !strings.Contains(q.Get("scope"), "openid") || q.Get("state") == "" || q.Get("nonce") == "" {
		p.t.Errorf("asked for %v", q)
	}
	code := rand.Text()
	p.mu.Lock()
	p.codes[code] = q
	p.mu.Unlock()
	http.Redirect(w, r, q.Get("redirect_uri")+"?"+url.Values{"code": {code}, "state": {q.Get("state")}}.Encode(), http.StatusFound)
}

// handleDevice starts an RFC 8628 flow, which succeeds on the second token request.
func (p *Provider) handleDevice(w http.ResponseWriter, r *http.Request) {
	if r.FormValue("client_id") != Client || r.FormValue("client_secret") != Secret || !strings.Contains(r.FormValue("scope"), "openid") {
		p.t.Errorf("a device asks for %v", r.Form)
	}
	code := rand.Text()
	p.mu.Lock()
	p.codes[code] = url.Values{}
	p.mu.Unlock()
	p.writeJSON(w, map[string]any{"device_code": code, "user_code": "WDJB-MJHT", "verification_uri": p.URL + "/confirm", "expires_in": 60, "interval": 1})
}

func (p *Provider) writeError(w http.ResponseWriter, code string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusBadRequest)
	_, _ = w.Write([]byte(`{"error":"` + code + `"}`))
}

func (p *Provider) handleToken(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id, secret, _ := r.BasicAuth()
	secret, _ = url.QueryUnescape(secret) // client secrets are URL-encoded (RFC 6749, section 2.3.1)
	code := r.FormValue("code")
	if r.FormValue("grant_type") == "urn:ietf:params:oauth:grant-type:device_code" {
		code = r.FormValue("device_code")
		if q := p.codes[code]; q != nil && !q.Has("asked") {
			q.Set("asked", "once")
			p.writeError(w, "authorization_pending")
			return
		}
	}
	q := p.codes[code]
	delete(p.codes, code)
	verifier := sha256.Sum256([]byte(r.FormValue("code_verifier")))
	proved := q.Has("asked") || r.FormValue("redirect_uri") == q.Get("redirect_uri") && base64URL(verifier[:]) == q.Get("code_challenge")
	if q == nil || id != Client || secret != Secret || !proved {
		p.writeError(w, "invalid_grant")
		return
	}
	claims := map[string]any{"iss": p.URL, "aud": Client, "nonce": q.Get("nonce"), "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, p.userClaims)
	body, _ := json.Marshal(claims) // encoding strings and numbers cannot fail
	signed := base64URL([]byte(`{"alg":"RS256","kid":"1"}`)) + "." + base64URL(body)
	sum := sha256.Sum256([]byte(signed))
	signature, err := rsa.SignPKCS1v15(rand.Reader, p.key, crypto.SHA256, sum[:])
	if err != nil {
		p.t.Error(err)
	}
	p.writeJSON(w, map[string]any{"access_token": "none", "token_type": "Bearer", "id_token": signed + "." + base64URL(signature)})
}
