// Package attesttest provides signing keys and the real cosign program for tests.
package attesttest

import (
	"crypto/elliptic"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sigstore/sigstore/pkg/cryptoutils"
)

// Password encrypts the private keys.
const Password = "open sesame"

// Key is a key pair in the format of cosign generate-key-pair.
type Key struct {
	Private, Public         string // PEM
	PrivateFile, PublicFile string
}

// NewKey generates a key pair.
func NewKey(t testing.TB) Key {
	t.Helper()
	private, public, err := cryptoutils.GeneratePEMEncodedECDSAKeyPair(elliptic.P256(), cryptoutils.StaticPasswordFunc([]byte(Password)))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	k := Key{string(private), string(public), filepath.Join(dir, "cosign.key"), filepath.Join(dir, "cosign.pub")}
	for file, content := range map[string][]byte{k.PrivateFile: private, k.PublicFile: public} {
		if err := os.WriteFile(file, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return k
}

// Program runs cosign.
type Program struct {
	t    testing.TB
	home string
}

// Cosign returns the cosign program. If it is not installed, the test is skipped, or fails
// if $PENSTOCK_REQUIRE names it.
func Cosign(t testing.TB) Program {
	t.Helper()
	if _, err := exec.LookPath("cosign"); err != nil {
		if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), "cosign") {
			t.Fatalf("cosign is required by PENSTOCK_REQUIRE: %v", err)
		}
		t.Skip("cosign is not installed")
	}
	return Program{t, t.TempDir()}
}

// Try runs cosign and returns its output. Requests to any host but loopback go to a closed
// local port, so a test cannot reach the public Sigstore services.
func (p Program) Try(args ...string) (string, error) {
	cmd := exec.CommandContext(p.t.Context(), "cosign", args...)
	cmd.Env = append(os.Environ(), "COSIGN_PASSWORD="+Password, "HOME="+p.home, "HTTPS_PROXY=http://127.0.0.1:1", "HTTP_PROXY=http://127.0.0.1:1", "NO_PROXY=", "no_proxy=")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// Run is like Try, but fails the test if cosign fails.
func (p Program) Run(args ...string) {
	p.t.Helper()
	if out, err := p.Try(args...); err != nil {
		p.t.Fatalf("cosign %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}
