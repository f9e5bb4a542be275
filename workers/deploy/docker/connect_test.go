package docker

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/client"
)

// clearDockerEnv unsets Docker's environment variables and returns an empty Docker
// config directory.
func clearDockerEnv(t *testing.T) (config string) {
	config = t.TempDir()
	for _, name := range []string{client.EnvOverrideHost, client.EnvOverrideCertPath, client.EnvTLSVerify, "DOCKER_CONTEXT"} {
		t.Setenv(name, "")
	}
	t.Setenv("DOCKER_CONFIG", config)
	return config
}

func writeFile(t *testing.T, text string, path ...string) {
	t.Helper()
	file := filepath.Join(path...)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestResolveEndpoint(t *testing.T) {
	config := clearDockerEnv(t)
	check := func(host, want, certs string) {
		t.Helper()
		if e, err := resolveEndpoint(host); err != nil || e.host != want || e.certDir != certs {
			t.Errorf("%q: %+v %v", host, e, err)
		}
	}
	check("", client.DefaultDockerHost, "")
	check("ssh://deploy@shop.acme.example", "ssh://deploy@shop.acme.example", "")
	id := contextID("shop")
	writeFile(t, `{"Name":"shop","Endpoints":{"docker":{"Host":"tcp://10.0.0.7:2376"}}}`, config, "contexts", "meta", id, "meta.json")
	writeFile(t, "", config, "contexts", "tls", id, "docker", "ca.pem")
	certs := filepath.Join(config, "contexts", "tls", id, "docker")
	check("shop", "tcp://10.0.0.7:2376", certs)
	writeFile(t, `{"currentContext":"shop"}`, config, "config.json")
	check("", "tcp://10.0.0.7:2376", certs)
	t.Setenv(client.EnvOverrideHost, "tcp://10.0.0.8:2376")
	t.Setenv(client.EnvOverrideCertPath, "/certs")
	check("", "tcp://10.0.0.8:2376", "/certs")
	if _, err := resolveEndpoint("nowhere"); err == nil || !strings.Contains(err.Error(), "docker context ls") {
		t.Error(err)
	}
}

// The local engine is put behind a proxy that requires a client certificate.
func TestConnect_TLS(t *testing.T) {
	requireDocker(t)
	d := newTestDriver(t)
	clearDockerEnv(t)
	socket := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(client.DefaultDockerHost, "unix://"))
	}}
	server := httptest.NewUnstartedServer(&httputil.ReverseProxy{Transport: socket, Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "engine" }})
	certs := writeCertificates(t)
	own, err := tls.LoadX509KeyPair(filepath.Join(certs, "cert.pem"), filepath.Join(certs, "key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	known := x509.NewCertPool()
	known.AddCert(own.Leaf)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{own}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: known}
	server.StartTLS()
	defer server.Close()
	host := "tcp://" + server.Listener.Addr().String()
	if _, _, err := connectEngine(t.Context(), host); err == nil || !strings.Contains(err.Error(), "DOCKER_CERT_PATH") {
		t.Errorf("without certificates: %v", err)
	}
	t.Setenv(client.EnvOverrideCertPath, certs)
	url := requireSuccess(t, d.Deploy(t.Context(), newRequest(1, buildTestImage(t, d, "conform", "v1", "ok"), map[string]any{"host": host, "bind": "127.0.0.1", "healthTimeout": "30s", "bake": "10ms"}), nil, testReporter{t}))
	if got := httpGetBody(url); got != "v1" {
		t.Errorf("%s answers %s", url, got)
	}
}

// writeCertificates returns a directory with a CA, certificate and key for both
// client and server.
func writeCertificates(t *testing.T) string {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, block := range map[string]*pem.Block{"ca.pem": {Type: "CERTIFICATE", Bytes: certificate}, "cert.pem": {Type: "CERTIFICATE", Bytes: certificate}, "key.pem": {Type: "PRIVATE KEY", Bytes: key}} {
		writeFile(t, string(pem.EncodeToMemory(block)), dir, name)
	}
	return dir
}

func TestConnect_ErrorHints(t *testing.T) {
	clearDockerEnv(t)
	t.Setenv("PATH", t.TempDir())
	for host, want := range map[string]string{
		"unix:///nowhere/docker.sock":       "start Docker on that host",
		"ssh://deploy@shop.acme.example":    "without a password",
		"ssh://deploy:x@shop.acme.example":  "password",
		"carrier://pigeon":                  "pigeon",
		"not an address":                    "docker context ls",
		"unix://" + t.TempDir() + "/d.sock": "docker: {host: ssh://user@host}",
	} {
		if _, _, err := connectEngine(t.Context(), host); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", host, err)
		}
	}
}

// A fake ssh program connects to the local engine's socket, so that the engine
// appears to be remote.
func TestConnect_SSH(t *testing.T) {
	requireDocker(t)
	d := newTestDriver(t)
	bin := t.TempDir()
	writeFile(t, "#!/bin/sh\necho \"$@\" > "+bin+"/asked\nexec '"+os.Args[0]+"' dial "+strings.TrimPrefix(client.DefaultDockerHost, "unix://")+"\n", bin, "ssh")
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	target := map[string]any{"host": "ssh://deploy@localhost:2222", "bind": "127.0.0.1", "healthTimeout": "30s", "bake": "10ms"}
	url := requireSuccess(t, d.Deploy(t.Context(), newRequest(1, buildTestImage(t, d, "conform", "v1", "ok"), target), nil, testReporter{t}))
	if got := httpGetBody(url); got != "v1" || !strings.HasPrefix(url, "http://localhost:") {
		t.Errorf("%s answers %s", url, got)
	}
	asked, _ := os.ReadFile(filepath.Join(bin, "asked"))
	if want := "-l deploy -p 2222"; !strings.Contains(string(asked), want) || !strings.Contains(string(asked), "BatchMode=yes") || !strings.Contains(string(asked), "docker system dial-stdio") {
		t.Errorf("ssh was asked %s", asked)
	}
}

// dialStdio connects stdin and stdout to a socket, as `docker system dial-stdio`
// does.
func dialStdio(path string) {
	c, err := net.Dial("unix", path)
	if err != nil {
		panic(err)
	}
	go func() {
		io.Copy(c, os.Stdin)
		c.(*net.UnixConn).CloseWrite()
	}()
	io.Copy(os.Stdout, c)
	os.Exit(0)
}
