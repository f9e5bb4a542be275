package bus

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/atomicfile"
)

// Credential holds what a program needs to reach Penstock: the bus address, the
// program's identity, and its HTTP token. A credential file (mode 0600) is also a
// valid context file for the nats CLI and uses the same keys. Keys that start with
// "penstock_" are specific to Penstock.
type Credential struct {
	Description string `json:"description,omitempty"`
	URL         string `json:"url"`
	User        string `json:"user,omitempty"`
	Password    string `json:"password,omitempty"`
	Creds       string `json:"creds,omitempty"` // path of a NATS credentials file, instead of user and password
	CA          string `json:"ca,omitempty"`    // path of a CA bundle
	InboxPrefix string `json:"inbox_prefix,omitempty"`
	CACerts     string `json:"penstock_ca,omitempty"` // PEM certificates, trusted in addition to the system's if CA is empty

	Kind  string `json:"penstock_kind"`           // "admin", "user", "worker", "publisher", "client" or "engine"
	Name  string `json:"penstock_name"`           // name of the principal, as used in subjects
	Pool  string `json:"penstock_pool,omitempty"` // the worker's pool; empty for other kinds
	HTTP  string `json:"penstock_http,omitempty"` // base URL of the HTTP API
	Token string `json:"penstock_token,omitempty"`
	// Expires is the expiration time as of when the credential was issued or last
	// renewed. Zero means that it never expires.
	Expires time.Time `json:"penstock_expires,omitzero"`
	// TaskKeys are the engine's public keys that sign tasks, base64 ed25519.
	TaskKeys []string `json:"penstock_task_keys,omitempty"`
}

// ReadCredential reads a credential file.
func ReadCredential(path string) (*Credential, error) {
	p, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("credential file %s not found", path)
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("credential %s: %w: a credential is readable only by its owner, and this process runs as user ID %d; run chown %d %s", path, err, os.Getuid(), os.Getuid(), path)
	}
	if err != nil {
		return nil, fmt.Errorf("credential %s: %w", path, err)
	}
	var c Credential
	if err := events.DecodeJSON(p, &c); err != nil {
		return nil, fmt.Errorf("credential %s: invalid JSON: %w", path, err)
	}
	if c.URL == "" && c.HTTP == "" {
		return nil, fmt.Errorf("credential %s: neither url nor penstock_http is set", path)
	}
	return &c, nil
}

// TLS returns the TLS configuration for NATS and HTTP. It trusts the system roots and
// the credential's own CA.
func (c *Credential) TLS() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	certs := []byte(c.CACerts)
	if c.CA != "" {
		var err error
		if certs, err = os.ReadFile(c.CA); err != nil {
			return nil, fmt.Errorf("read the credential's CA: %w", err)
		}
	}
	if len(certs) == 0 {
		return config, nil
	}
	var err error
	if config.RootCAs, err = x509.SystemCertPool(); err != nil {
		config.RootCAs = x509.NewCertPool()
	}
	if !config.RootCAs.AppendCertsFromPEM(certs) {
		return nil, fmt.Errorf("the CA in the credential of %s contains no PEM certificate", c.Name)
	}
	return config, nil
}

// Renew copies the results of a renewal into c: the secret if it changed, the
// expiration time, and the keys. Other fields are kept, such as addresses and the
// password for a self-hosted NATS server.
func (c *Credential) Renew(renewed *Credential) {
	c.Token, c.Password = cmp.Or(renewed.Token, c.Token), cmp.Or(renewed.Password, c.Password)
	c.Expires, c.CACerts = renewed.Expires, cmp.Or(renewed.CACerts, c.CACerts)
	if len(renewed.TaskKeys) > 0 {
		c.TaskKeys = renewed.TaskKeys
	}
}

// Write atomically replaces the file at path with the credential, using mode 0600.
func (c *Credential) Write(path string) error {
	p, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(path, append(p, '\n'), 0o600)
}
