//go:build linux

package registry

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"math/big"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/penstock-cd/penstock/events"
)

func TestFind_CustomCA(t *testing.T) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	address := net.IPv4(127, 0, 0, 2) // not 127.0.0.1, for which the client also tries plain HTTP
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{address}, IsCA: true, BasicConstraintsValid: true}
	certificate, err := x509.CreateCertificate(nil, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: private}}}
	s.Listener.Close()
	if s.Listener, err = net.Listen("tcp", address.String()+":0"); err != nil {
		t.Fatal(err)
	}
	s.StartTLS()
	defer s.Close()
	defer func(before string) { certsDir = before }(certsDir)
	certsDir = t.TempDir()

	host := s.Listener.Addr().String()
	image, err := Parse(host + "/shop:1")
	if err != nil {
		t.Fatal(err)
	}
	code := func() string {
		_, err := Find(t.Context(), image)
		told := new(events.TaskError)
		if !errors.As(err, &told) {
			t.Fatalf("the error is %v", err)
		}
		return told.Code
	}
	if got := code(); got != CodeUntrusted {
		t.Errorf("without the authority's certificate: %s", got)
	}
	if err := os.Mkdir(filepath.Join(certsDir, host), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(certsDir, host, "ca.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := code(); got != CodeNoImage {
		t.Errorf("with it: %s", got)
	}
}

func TestFind_InsecureRegistry(t *testing.T) {
	s := httptest.NewUnstartedServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	s.Listener.Close()
	var err error
	if s.Listener, err = net.Listen("tcp", "127.0.0.2:0"); err != nil { // see TestFind_CustomCA
		t.Fatal(err)
	}
	s.Start()
	defer s.Close()
	host := s.Listener.Addr().String()
	for listed, want := range map[string]string{"": CodeUntrusted, "127.0.0.2": CodeUntrusted, "other.example, " + host: CodeNoImage} {
		t.Setenv(insecureVariable, listed)
		image, err := Parse(host + "/shop:1")
		if err != nil {
			t.Fatal(err)
		}
		_, err = Find(t.Context(), image)
		if got, ok := errors.AsType[*events.TaskError](err); !ok || got.Code != want {
			t.Errorf("with %q: got %v, want %s", listed, err, want)
		}
	}
}
