package docker

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/docker/cli/cli/connhelper"
	"github.com/moby/moby/client"
)

// endpoint is the address and TLS configuration of a Docker engine.
type endpoint struct {
	host    string // unix:///run/docker.sock, tcp://host:2376, ssh://user@host
	certDir string // contains ca.pem, cert.pem and key.pem; "" for a connection without TLS
}

// resolveEndpoint resolves host as the docker CLI does. host is an address, the name
// of a Docker context, or "" for the current engine.
func resolveEndpoint(host string) (endpoint, error) {
	if strings.Contains(host, "://") {
		return endpointFromAddress(host), nil
	}
	if env := os.Getenv(client.EnvOverrideHost); host == "" && env != "" {
		return endpointFromAddress(env), nil
	}
	dir := cmp.Or(os.Getenv("DOCKER_CONFIG"), filepath.Join(homeDir(), ".docker"))
	name := cmp.Or(host, os.Getenv("DOCKER_CONTEXT"), currentContext(dir))
	if name == "" || name == "default" {
		return endpoint{host: client.DefaultDockerHost}, nil
	}
	return endpointFromContext(dir, name)
}

func homeDir() string { dir, _ := os.UserHomeDir(); return dir }

// endpointFromAddress returns the endpoint for host, with the certificates that
// Docker's environment variables specify.
func endpointFromAddress(host string) endpoint {
	e := endpoint{host: host}
	if strings.HasPrefix(host, "tcp://") && (os.Getenv(client.EnvOverrideCertPath) != "" || os.Getenv(client.EnvTLSVerify) != "") {
		e.certDir = cmp.Or(os.Getenv(client.EnvOverrideCertPath), filepath.Join(homeDir(), ".docker"))
	}
	return e
}

func currentContext(dir string) string {
	var config struct{ CurrentContext string }
	text, _ := os.ReadFile(filepath.Join(dir, "config.json"))
	_ = json.Unmarshal(text, &config) // without a config file, the default engine is used
	return config.CurrentContext
}

// endpointFromContext reads a Docker context, which is stored under the digest of
// its name.
func endpointFromContext(dir, name string) (endpoint, error) {
	id := contextID(name)
	var meta struct {
		Endpoints map[string]struct{ Host string }
	}
	text, err := os.ReadFile(filepath.Join(dir, "contexts", "meta", id, "meta.json"))
	if err == nil {
		err = json.Unmarshal(text, &meta)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return endpoint{}, fmt.Errorf("host: %q is neither an address (unix:///var/run/docker.sock, ssh://user@host, tcp://host:2376) nor a Docker context of the worker's user; run docker context ls to list the contexts", name)
	}
	if err != nil {
		return endpoint{}, fmt.Errorf("docker context %q: %w", name, err)
	}
	e := endpoint{host: meta.Endpoints["docker"].Host}
	if certs := filepath.Join(dir, "contexts", "tls", id, "docker"); fileExists(filepath.Join(certs, "ca.pem")) {
		e.certDir = certs
	}
	return e, nil
}

func contextID(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:])
}

func fileExists(path string) bool { _, err := os.Stat(path); return err == nil }

// pingTimeout is how long an engine may take to respond to the first request.
const pingTimeout = 30 * time.Second

// connectEngine returns a client for the engine at host after pinging it.
func connectEngine(ctx context.Context, host string) (*client.Client, endpoint, error) {
	e, err := resolveEndpoint(host)
	if err != nil {
		return nil, e, err
	}
	c, err := e.newClient()
	if err != nil {
		return nil, e, fmt.Errorf("docker engine at %s: %w", e.host, err)
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if _, err := c.Ping(ctx, client.PingOptions{NegotiateAPIVersion: true}); err != nil {
		c.Close()
		if u, ok := errors.AsType[*url.Error](err); ok {
			err = u.Err
		}
		return nil, e, fmt.Errorf("cannot reach the Docker engine at %s: %w; %s", e.host, err, e.connectHint(err))
	}
	return c, e, nil
}

// Answers reports whether the current Docker engine responds within two seconds.
func Answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	c, _, err := connectEngine(ctx, "")
	if err != nil {
		return false
	}
	c.Close()
	return true
}

func (e endpoint) newClient() (*client.Client, error) {
	helper, err := connhelper.GetConnectionHelperWithSSHOpts(e.host, []string{"-o", "BatchMode=yes"}) // never prompt for a password
	if err != nil {
		return nil, err
	}
	if helper != nil { // only ssh:// hosts have a connection helper
		return client.New(client.WithHTTPClient(&http.Client{Transport: &http.Transport{DialContext: helper.Dialer}}), client.WithHost(helper.Host), client.WithDialContext(helper.Dialer))
	}
	opts := []client.Opt{client.WithHost(e.host)}
	if e.certDir != "" {
		opts = append(opts, client.WithTLSClientConfig(filepath.Join(e.certDir, "ca.pem"), filepath.Join(e.certDir, "cert.pem"), filepath.Join(e.certDir, "key.pem")))
	}
	return client.New(opts...)
}

// connectHint suggests a fix for a failed connection to the engine.
func (e endpoint) connectHint(err error) string {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "add the worker's user to the docker group and restart the worker"
	case strings.HasPrefix(e.host, "ssh://"):
		return "the worker's user must be able to run `ssh HOST docker version` without a password"
	case strings.HasPrefix(e.host, "tcp://") && e.certDir == "":
		return "for an engine that uses TLS, set DOCKER_TLS_VERIFY=1 and DOCKER_CERT_PATH in the worker's environment, or use a Docker context"
	}
	return "start Docker on that host, or set another engine in the environment's target (docker: {host: ssh://user@host})"
}

const loopback = "127.0.0.1"

// hostname returns the host at which the worker reaches the engine's published
// ports.
func (e endpoint) hostname() string {
	if u, err := url.Parse(e.host); err == nil && u.Scheme != "unix" && u.Scheme != "npipe" && u.Hostname() != "" {
		return u.Hostname()
	}
	return loopback
}
