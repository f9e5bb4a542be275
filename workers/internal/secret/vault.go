package secret

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// fromVault reads PATH#FIELD with the Vault API, which OpenBao also implements.
// PATH is the API path: secret/data/checkout for KV version 2, secret/checkout
// for version 1. Without a field, the value is a JSON object of all fields.
func fromVault(ctx context.Context, rest string) (string, error) {
	path, field, _ := strings.Cut(rest, "#")
	parts := strings.Split(path, "/")
	if slices.ContainsFunc(parts, func(p string) bool { return strings.Trim(p, ".") == "" }) {
		return "", fail(codeMissing, "use the API path without leading or trailing slashes, such as secret/data/checkout#password")
	}
	if slices.Contains([]string{"auth", "sys", "identity", "cubbyhole"}, parts[0]) {
		return "", fail(CodeNotAllowed, "this path is not allowed: it refers to the worker's token or the Vault server, not to a secret")
	}
	for i := range parts {
		parts[i] = url.PathEscape(parts[i])
	}
	c, err := newVault()
	if err != nil {
		return "", err
	}
	defer c.http.CloseIdleConnections()
	a, err := c.read(ctx, strings.Join(parts, "/"))
	if err != nil {
		return "", err
	}
	return a.field(field)
}

// vault is a Vault API client that is used to resolve one reference.
type vault struct {
	address, namespace string
	http               *http.Client
}

func newVault() (*vault, error) {
	c := &vault{address: strings.TrimRight(os.Getenv("VAULT_ADDR"), "/"), namespace: os.Getenv("VAULT_NAMESPACE")}
	if u, err := url.Parse(c.address); err != nil || u.Host == "" {
		return nil, fail(CodeNotAllowed, "Vault is not configured on this worker; set VAULT_ADDR=https://HOST:8200 in the worker's environment")
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	if path := os.Getenv("VAULT_CACERT"); path != "" {
		text, err := os.ReadFile(path)
		pool := x509.NewCertPool()
		if err != nil || !pool.AppendCertsFromPEM(text) {
			return nil, fail(codeMissing, "cannot read a certificate from %s (VAULT_CACERT)", path)
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: pool}
	}
	c.http = &http.Client{Transport: transport, CheckRedirect: func(next *http.Request, via []*http.Request) error {
		if len(via) > 1 || via[0].URL.Scheme != next.URL.Scheme { // allow one redirect, from a standby to the active server; the token is sent along
			return errors.New("redirected more than once or to a different URL scheme")
		}
		return nil
	}}
	return c, nil
}

// read reads a path. If an AppRole token is rejected, it logs in again once.
func (c *vault) read(ctx context.Context, path string) (vaultResponse, error) {
	for retried := false; ; retried = true {
		token, fromRole, err := c.token(ctx)
		if err != nil {
			return vaultResponse{}, err
		}
		a, err := c.do(ctx, http.MethodGet, path, token, nil)
		switch {
		case err != nil:
			return a, err
		case a.status == http.StatusForbidden && fromRole && !retried:
			roleToken.invalidate(token)
		default:
			return a, a.statusError(path)
		}
	}
}

// do sends a request to the Vault API and decodes the response.
func (c *vault) do(ctx context.Context, method, path, token string, body any) (a vaultResponse, err error) {
	text, err := json.Marshal(body)
	if err != nil {
		return a, err
	}
	req, err := http.NewRequestWithContext(ctx, method, c.address+"/v1/"+path, bytes.NewReader(text))
	if err != nil {
		return a, fail(codeMissing, "VAULT_ADDR is not a valid URL")
	}
	if body == nil {
		req.Body, req.ContentLength = nil, 0
	}
	req.Header.Set("X-Vault-Request", "true")
	for name, value := range map[string]string{"X-Vault-Token": token, "X-Vault-Namespace": c.namespace} {
		if value != "" {
			req.Header.Set(name, value)
		}
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return a, fail(codeUnavailable, "cannot reach Vault: %v", err)
	}
	defer resp.Body.Close()
	a.status = resp.StatusCode
	text, err = io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err == nil && a.status == http.StatusOK {
		err = json.Unmarshal(text, &a)
	} else {
		json.Unmarshal(text, &a) // best effort: an error response from a proxy may not be JSON
	}
	if err != nil {
		return a, fail(codeUnavailable, "cannot read Vault's response")
	}
	return a, nil
}

// vaultResponse holds the relevant fields of a Vault response.
type vaultResponse struct {
	status   int
	Data     map[string]json.RawMessage `json:"data"`
	Warnings []string                   `json:"warnings"`
	Auth     struct {
		Token string `json:"client_token"`
		Lease int64  `json:"lease_duration"` // seconds; 0 means no expiration
	} `json:"auth"`
}

// kvVersion is the metadata of a secret version in KV version 2.
type kvVersion struct {
	Version   int    `json:"version"`
	Deleted   string `json:"deletion_time"`
	Destroyed bool   `json:"destroyed"`
}

func (a vaultResponse) version() (v kvVersion, ok bool) {
	return v, json.Unmarshal(a.Data["metadata"], &v) == nil && v.Version > 0
}

// statusError returns the reason why a response has no secret, or nil on
// success.
func (a vaultResponse) statusError(path string) error {
	v, versioned := a.version()
	switch {
	case a.status == http.StatusNotFound && versioned && (v.Deleted != "" || v.Destroyed):
		return fail(codeMissing, "version %d of the secret was deleted; store it again, or undelete it", v.Version)
	case a.status == http.StatusNotFound && slices.ContainsFunc(a.Warnings, func(w string) bool { return strings.Contains(w, "versioned") }):
		mount, rest, _ := strings.Cut(path, "/")
		return fail(codeMissing, "the secrets engine is versioned, so the path must include data: vault:%s/data/%s", mount, rest)
	case a.status == http.StatusNotFound:
		return fail(codeMissing, "secret not found in Vault, or not visible to the worker's token")
	case a.status == http.StatusForbidden:
		return fail(codeDenied, "Vault rejected the worker's token: it has expired, or its policy does not allow reading this path")
	case a.status == http.StatusServiceUnavailable:
		return fail(codeUnavailable, "Vault is sealed or in maintenance")
	case a.status == http.StatusTooManyRequests:
		return fail(codeUnavailable, "Vault is rate limiting requests")
	case a.status == http.StatusPreconditionFailed, a.status >= 472:
		return fail(codeUnavailable, "Vault returned status %d; see its log for details", a.status)
	case a.status != http.StatusOK:
		return fail(codeMissing, "Vault returned status %d; check the path, VAULT_ADDR and VAULT_NAMESPACE", a.status)
	}
	return nil
}

// field returns the value of a field, or all fields as a JSON object if name is
// empty.
func (a vaultResponse) field(name string) (string, error) {
	fields := a.Data
	if _, versioned := a.version(); versioned && len(a.Data) == 2 && a.Data["data"] != nil {
		fields = nil
		if err := json.Unmarshal(a.Data["data"], &fields); err != nil {
			return "", fail(codeUnavailable, "cannot read Vault's response")
		}
	}
	if name == "" {
		text, err := json.Marshal(fields)
		return string(text), err
	}
	value := fields[name]
	var text string
	switch {
	case value == nil || string(value) == "null":
		return "", fail(codeMissing, "the secret has no field %s", name)
	case json.Unmarshal(value, &text) == nil:
		return text, nil
	}
	return string(value), nil
}

// token returns the worker's configured token, or one from an AppRole login.
func (c *vault) token(ctx context.Context) (token string, fromRole bool, err error) {
	if token = os.Getenv("VAULT_TOKEN"); token != "" {
		return token, false, nil
	}
	if role := os.Getenv("VAULT_ROLE_ID"); role != "" {
		token, err = roleToken.get(ctx, c, role)
		return token, true, err
	}
	home, _ := os.UserHomeDir()
	path := cmp.Or(os.Getenv("VAULT_TOKEN_FILE"), filepath.Join(home, ".vault-token"))
	text, err := os.ReadFile(path)
	if token = strings.TrimSpace(string(text)); err != nil || token == "" {
		return "", false, fail(CodeNotAllowed, "the worker has no Vault token; set VAULT_TOKEN, VAULT_TOKEN_FILE, or VAULT_ROLE_ID and VAULT_SECRET_ID in its environment")
	}
	return token, false, nil
}

// roleToken caches the token from an AppRole login, because each login may
// consume a use of the secret ID.
var roleToken tokenCache

type tokenCache struct {
	mu        sync.Mutex
	key       string // the address, namespace and role that the token is for
	token     string
	refreshAt time.Time // the token is replaced before it expires
}

func (l *tokenCache) get(ctx context.Context, c *vault, role string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := fmt.Sprint(c.address, c.namespace, role)
	if l.token != "" && l.key == at && time.Now().Before(l.refreshAt) {
		return l.token, nil
	}
	a, err := c.do(ctx, http.MethodPost, "auth/approle/login", "", map[string]string{"role_id": role, "secret_id": os.Getenv("VAULT_SECRET_ID")})
	switch {
	case err != nil:
		return "", err
	case a.status == http.StatusBadRequest || a.status == http.StatusForbidden:
		return "", fail(codeDenied, "Vault rejected the worker's AppRole login; check VAULT_ROLE_ID and VAULT_SECRET_ID, which may have expired")
	case a.status != http.StatusOK || a.Auth.Token == "":
		return "", cmp.Or(a.statusError("auth/approle/login"), fail(codeUnavailable, "Vault returned no token for the worker's role"))
	}
	lease := time.Duration(a.Auth.Lease) * time.Second
	if lease == 0 {
		lease = 24 * time.Hour
	}
	l.key, l.token, l.refreshAt = at, a.Auth.Token, time.Now().Add(lease*2/3)
	return l.token, nil
}

func (l *tokenCache) invalidate(token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token == token {
		l.token = ""
	}
}
