package engine_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

// testCA is a private certificate authority.
type testCA struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	dir  string
}

func newTestCA(t *testing.T) *testCA {
	a := &testCA{t: t, dir: t.TempDir()}
	a.cert = &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "acme"}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	a.key = a.writeSignedCert("ca", a.cert, nil)
	return a
}

func (a *testCA) pemPath(name string) string { return filepath.Join(a.dir, name+".pem") }

// writeSignedCert signs a certificate and writes it and its key to files.
func (a *testCA) writeSignedCert(name string, cert *x509.Certificate, by *ecdsa.PrivateKey) *ecdsa.PrivateKey {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	if by == nil {
		by = key
	}
	der, err := x509.CreateCertificate(rand.Reader, cert, a.cert, key.Public(), by)
	if err != nil {
		a.t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}
	for path, block := range map[string]*pem.Block{a.pemPath(name): {Type: "CERTIFICATE", Bytes: der}, a.pemPath(name + "-key"): {Type: "PRIVATE KEY", Bytes: secret}} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			a.t.Fatal(err)
		}
	}
	return key
}

// issueServerCert writes a certificate for the server.
func (a *testCA) issueServerCert(serial int64) {
	a.t.Helper()
	a.writeSignedCert("server", &x509.Certificate{SerialNumber: big.NewInt(serial), DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}, a.key)
}

func TestTLS_ReloadsRenewedCertificate(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	ca.issueServerCert(2)
	o := engine.Options{Dir: t.TempDir(), Sync: "lazy", Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0", TLSCert: ca.pemPath("server"), TLSKey: ca.pemPath("server-key"), TLSCA: ca.pemPath("ca")}
	info := running.Engine(t, o).Info()
	if !strings.HasPrefix(info.HTTP, "https://") || !strings.HasPrefix(info.NATS, "tls://") {
		t.Fatalf("it listens at %s and %s", info.HTTP, info.NATS)
	}
	own, err := bus.ReadCredential(filepath.Join(o.Dir, engine.AdminFile))
	if err != nil {
		t.Fatal(err)
	}
	admin, err := bus.Connect(t.Context(), own)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	var li bus.Credential
	if _, err := admin.Request(t.Context(), events.VerbAuthAdd, events.AddPrincipal{Kind: bus.KindUser, Name: "li"}, &li); err != nil {
		t.Fatal(err)
	}
	conn, err := bus.Connect(t.Context(), &li)
	if err != nil {
		t.Fatalf("a credential does not have the CA: %v", err)
	}
	conn.Close()
	stranger := li
	stranger.CACerts = ""
	if conn, err := bus.Connect(t.Context(), &stranger); err == nil {
		conn.Close()
		t.Error("a client trusts a server whose CA it does not know")
	}

	serial := func() int64 {
		t.Helper()
		config, err := li.TLS()
		if err != nil {
			t.Fatal(err)
		}
		client := http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		resp, err := client.Get(li.HTTP + "/livez")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.TLS.PeerCertificates[0].SerialNumber.Int64()
	}
	if n := serial(); n != 2 {
		t.Errorf("it has certificate %d", n)
	}
	if err := os.WriteFile(ca.pemPath("server"), []byte("half of a"), 0o600); err != nil {
		t.Fatal(err)
	}
	if n := serial(); n != 2 {
		t.Errorf("in the middle of a renewal it has certificate %d", n)
	}
	ca.issueServerCert(3)
	if n := serial(); n != 3 {
		t.Errorf("after a renewal it has certificate %d", n)
	}
}

func TestTLS_RejectsWrongHostnameAtStartup(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	ca.writeSignedCert("server", &x509.Certificate{SerialNumber: big.NewInt(2), DNSNames: []string{"penstock.acme.example"}, NotAfter: time.Now().Add(time.Hour)}, ca.key)
	if _, err := tls.LoadX509KeyPair(ca.pemPath("server"), ca.pemPath("server-key")); err != nil {
		t.Fatal(err)
	}
	o := engine.Options{Dir: t.TempDir(), Sync: "lazy", Listen: "127.0.0.1:0", HTTP: "none", TLSCert: ca.pemPath("server"), TLSKey: ca.pemPath("server-key")}
	e, err := engine.New(o)
	if err != nil {
		t.Fatal(err)
	}
	if err := e.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "--nats-url tls://penstock.acme.example:") {
		t.Errorf("it runs, or says %v", err)
	}
	o.TLSKey = ""
	if _, err := engine.New(o); err == nil {
		t.Error("a certificate without its key is taken")
	}
}
