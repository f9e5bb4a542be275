package secret

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/vault/api"

	"github.com/penstock-cd/penstock/events"
)

// vaultConfig is the Vault configuration in the environment of the process.
type vaultConfig struct {
	address, namespace, caFile     string
	staticToken, tokenFile         string
	roleID, secretID               string // for AppRole
	kubernetesRole, kubernetesFile string
	authMount                      string
}

// readVaultConfig reads the VAULT_ variables. The BAO_ variables take precedence if
// BAO_ADDR names the server, and are ignored otherwise, so that a token for OpenBao is
// not sent to another server.
func readVaultConfig() vaultConfig {
	get := func(name string) string {
		if os.Getenv("VAULT_ADDR") != "" {
			return os.Getenv("VAULT_" + name)
		}
		return cmp.Or(os.Getenv("BAO_"+name), os.Getenv("VAULT_"+name))
	}
	return vaultConfig{address: strings.TrimRight(get("ADDR"), "/"), namespace: get("NAMESPACE"), caFile: get("CACERT"),
		staticToken: get("TOKEN"), tokenFile: get("TOKEN_FILE"), roleID: get("ROLE_ID"), secretID: get("SECRET_ID"),
		kubernetesRole: get("KUBERNETES_ROLE"), kubernetesFile: get("KUBERNETES_TOKEN_FILE"), authMount: strings.Trim(get("AUTH_MOUNT"), "/")}
}

// logsIn reports whether the process gets its token from a login.
func (c vaultConfig) logsIn() bool {
	return c.staticToken == "" && (c.roleID != "" || c.kubernetesRole != "")
}

// vaultSession holds the token that all tasks of the process share, because each login
// may consume a use of the secret ID.
type vaultSession struct {
	vaultConfig
	transport atomic.Pointer[http.Transport]

	mu    sync.Mutex // held during a login
	token *vaultToken
}

var shared struct {
	sync.Mutex
	session *vaultSession
}

// currentSession returns the session for the current configuration. The CA file is read
// each time, so that it can be rotated.
func currentSession() (*vaultSession, error) {
	c := readVaultConfig()
	if u, err := url.Parse(c.address); err != nil || u.Host == "" {
		return nil, fail(CodeNotAllowed, "Vault is not configured on this worker; set VAULT_ADDR=https://HOST:8200 or BAO_ADDR in the worker's environment")
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	if c.caFile != "" {
		text, err := os.ReadFile(c.caFile)
		pool := x509.NewCertPool()
		if err != nil || !pool.AppendCertsFromPEM(text) {
			return nil, fail(codeMissing, "cannot read a certificate from %s (VAULT_CACERT)", c.caFile)
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: pool}
	}
	transport.DisableKeepAlives = true // requests are rare, and the transport is replaced with each read
	shared.Lock()
	defer shared.Unlock()
	if old := shared.session; old == nil || old.vaultConfig != c {
		if old != nil {
			old.mu.Lock()
			old.setToken(nil)
			old.mu.Unlock()
		}
		shared.session = &vaultSession{vaultConfig: c}
	}
	shared.session.transport.Store(transport)
	return shared.session, nil
}

// RoundTrip sends a request with the latest CA certificates.
func (s *vaultSession) RoundTrip(r *http.Request) (*http.Response, error) {
	return s.transport.Load().RoundTrip(r)
}

// newClient returns a client that sends token. It does not retry, because the task does
// and because a second read of a dynamic secret creates a second account.
func (s *vaultSession) newClient(token string) (*api.Client, error) {
	client, err := api.NewClient(&api.Config{Address: s.address, Timeout: resolveTimeout, HttpClient: &http.Client{Transport: s,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // the library follows one, from a standby server
	}})
	if err != nil {
		return nil, fail(codeMissing, "invalid Vault settings in the worker's environment: %v", err)
	}
	client.SetToken(token)
	client.SetNamespace(s.namespace)
	client.SetWrappingLookupFunc(func(string, string) string { return "" }) // ignore VAULT_WRAP_TTL
	return client, nil
}

// setToken replaces the token and stops renewing the old one. s.mu must be held.
func (s *vaultSession) setToken(t *vaultToken) {
	if s.token != nil {
		s.token.stopRenewal()
	}
	s.token = t
}

// currentToken returns the configured token, or one from a login.
func (s *vaultSession) currentToken(ctx context.Context) (*vaultToken, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.logsIn() {
		return s.configuredToken()
	}
	if s.token != nil && !s.token.expiresSoon() {
		return s.token, nil
	}
	if err := s.logIn(ctx); err != nil && (s.token == nil || s.token.expired()) {
		return nil, err
	}
	return s.token, nil
}

// configuredToken returns the token from a variable or a file. The file is read each
// time, because an agent may replace it.
func (s *vaultSession) configuredToken() (*vaultToken, error) {
	value := s.staticToken
	if value == "" {
		home, _ := os.UserHomeDir()
		if value = readTokenFile(cmp.Or(s.tokenFile, filepath.Join(home, ".vault-token"))); value == "" {
			return nil, fail(CodeNotAllowed, "the worker has no Vault token; set VAULT_TOKEN, VAULT_TOKEN_FILE, VAULT_KUBERNETES_ROLE, or VAULT_ROLE_ID and VAULT_SECRET_ID in its environment")
		}
	}
	if s.token == nil || s.token.client.Token() != value {
		client, err := s.newClient(value)
		if err != nil {
			return nil, err
		}
		s.setToken(adoptToken(client, s.hasOwnToken()))
	}
	return s.token, nil
}

// hasOwnToken reports whether the operator gave the process a token. The one in
// ~/.vault-token is from a person's login, which the process must not extend.
func (c vaultConfig) hasOwnToken() bool {
	return !c.logsIn() && (c.staticToken != "" || c.tokenFile != "")
}

// readTokenFile returns the token in a file, or "" if there is none.
func readTokenFile(path string) string {
	content, _ := os.ReadFile(path)
	text, _ := events.Text(content)
	return strings.TrimSpace(string(text))
}

// replaceIfInvalid returns the token to use after Vault denied a request with old. That
// is old itself if it is still valid, because then its policy denied the request.
func (s *vaultSession) replaceIfInvalid(ctx context.Context, old *vaultToken) (*vaultToken, error) {
	if !s.logsIn() {
		return old, nil
	}
	if _, err := old.client.Auth().Token().LookupSelfWithContext(ctx); statusOf(err) != http.StatusForbidden {
		return old, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.token == old || s.token == nil {
		if err := s.logIn(ctx); err != nil { // old is kept: its policy may only lack lookup-self
			return nil, err
		}
	}
	return s.token, nil
}

const serviceAccountTokenFile = "/var/run/secrets/kubernetes.io/serviceaccount/token"

// logIn gets a new token with AppRole or Kubernetes authentication. s.mu must be held.
func (s *vaultSession) logIn(ctx context.Context) error {
	method, mount, body := "AppRole", "approle", map[string]any{"role_id": s.roleID, "secret_id": s.secretID}
	hint := "VAULT_ROLE_ID, VAULT_AUTH_MOUNT and VAULT_SECRET_ID, which may have expired"
	if s.roleID == "" {
		file := cmp.Or(s.kubernetesFile, serviceAccountTokenFile)
		jwt := readTokenFile(file) // read for each login, because Kubernetes rotates it
		if jwt == "" {
			return fail(codeMissing, "cannot read a service account token from %s; mount one in the worker's pod, or set VAULT_KUBERNETES_TOKEN_FILE", file)
		}
		method, mount, body = "Kubernetes", "kubernetes", map[string]any{"role": s.kubernetesRole, "jwt": jwt}
		hint = "VAULT_KUBERNETES_ROLE, VAULT_AUTH_MOUNT and the service accounts that the role is bound to"
	}
	client, err := s.newClient("")
	if err != nil {
		return err
	}
	path := "auth/" + cmp.Or(s.authMount, mount) + "/login"
	login, err := client.Logical().WriteWithContext(ctx, path, body)
	switch status := statusOf(err); {
	case isTransientStatus(status):
		return vaultResponse{status: status}.statusError(path)
	case status != 0:
		return fail(codeDenied, "Vault rejected the worker's %s login at %s; check %s", method, path, hint)
	case err != nil:
		return fail(codeUnavailable, "cannot reach Vault: %v", err)
	case login == nil || login.Auth == nil || login.Auth.ClientToken == "":
		return fail(codeUnavailable, "Vault returned no token for the worker's role")
	}
	client.SetToken(login.Auth.ClientToken)
	s.setToken(newLoginToken(client, time.Duration(login.Auth.LeaseDuration)*time.Second, login.Auth.Renewable))
	return nil
}

// statusOf returns the HTTP status of an error response from Vault, or 0.
func statusOf(err error) int {
	if e, ok := errors.AsType[*api.ResponseError](err); ok {
		return e.StatusCode
	}
	return 0
}

// RenewVaultToken starts renewing the token that the operator gave the process, if any,
// so that it does not expire before the first task needs it.
func RenewVaultToken() {
	if !readVaultConfig().hasOwnToken() {
		return
	}
	if s, err := currentSession(); err == nil { // the first task that needs a secret reports errors
		_, _ = s.currentToken(context.Background())
	}
}
