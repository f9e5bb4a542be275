package engine

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"sync"
	"time"
)

// certReloader serves a TLS certificate whose files may be renewed while the engine
// runs.
type certReloader struct {
	certFile, keyFile string
	log               *slog.Logger

	mu       sync.Mutex
	current  *tls.Certificate
	modTimes [2]time.Time // of certFile and keyFile at the last load
}

// serverTLS returns the TLS configuration of the listeners, or nil if TLS is
// disabled.
func (o Options) serverTLS() (*tls.Config, error) {
	if o.TLSCert == "" {
		return nil, nil
	}
	c := &certReloader{certFile: o.TLSCert, keyFile: o.TLSKey, log: o.Log}
	_, err := c.getCertificate(nil)
	return &tls.Config{GetCertificate: c.getCertificate, MinVersion: tls.VersionTLS12}, err
}

// getCertificate returns the certificate from the current files. While the
// certificate and key files do not match, as in the middle of a renewal, it returns
// the previous certificate.
func (c *certReloader) getCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	seen, err := fileModTimes(c.certFile, c.keyFile)
	if err == nil && c.current != nil && seen == c.modTimes {
		return c.current, nil
	}
	var pair tls.Certificate
	if err == nil {
		c.modTimes = seen
		pair, err = tls.LoadX509KeyPair(c.certFile, c.keyFile)
	}
	if err == nil {
		c.current = &pair
		return c.current, nil
	}
	err = fmt.Errorf("cannot use certificate %s with key %s: %w", c.certFile, c.keyFile, err)
	if c.current == nil {
		return nil, err
	}
	c.log.Warn("a renewed certificate is not in use yet", "error", err)
	return c.current, nil
}

func fileModTimes(cert, key string) (at [2]time.Time, err error) {
	for i, path := range []string{cert, key} {
		info, failed := os.Stat(path)
		if failed != nil {
			return at, failed
		}
		at[i] = info.ModTime()
	}
	return at, nil
}

// checkCertHostnames rejects advertised addresses that the certificate does not
// cover, because no client could connect to them.
func (e *Engine) checkCertHostnames(config *tls.Config) error {
	if config == nil {
		return nil
	}
	pair, err := config.GetCertificate(nil)
	if err != nil {
		return err
	}
	check := func(flag, scheme, address string) error {
		u, err := url.Parse(address)
		if err != nil || address == "" || pair.Leaf.VerifyHostname(u.Hostname()) == nil {
			return err
		}
		name := "NAME"
		if len(pair.Leaf.DNSNames) > 0 {
			name = pair.Leaf.DNSNames[0]
		}
		return fmt.Errorf("certificate %s is not valid for %s, the host that clients connect to; add %s %s://%s:%s", e.o.TLSCert, u.Hostname(), flag, scheme, name, cmp.Or(u.Port(), "PORT"))
	}
	if !e.usesExternalNATS() && e.o.NATS == "" {
		err = check("--nats-url", "tls", e.info.NATS)
	}
	if e.o.URL == "" { // an explicit public URL may point to a proxy that has its own certificate
		err = errors.Join(err, check("--http-url", "https", e.info.HTTP))
	}
	return err
}

// readCustomCA reads the certificates of a private CA, which the engine includes in
// the credentials that it issues.
func (o Options) readCustomCA() (string, error) {
	if o.TLSCA == "" {
		return "", nil
	}
	pem, err := os.ReadFile(o.TLSCA)
	if err != nil {
		return "", fmt.Errorf("cannot read the CA certificates: %w", err)
	}
	return string(pem), nil
}
