// Package registry reaches image registries as the docker command does: with the
// logins that docker login has left for the worker's user, and the certificates
// in /etc/docker/certs.d beside those of the system.
package registry

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/files"
)

// Codes of the errors of this package.
const (
	CodeBadImage   = "bad_image"          // the name is none of an image
	CodeDenied     = "registry_denied"    // the login is missing, has expired or does not suffice
	CodeNoImage    = "no_such_image"      // the registry has no such repository, tag or digest
	CodeUntrusted  = "registry_untrusted" // its certificate is signed by nobody whom the worker knows
	CodeRefused    = "registry_refused"   // the registry does not accept a request
	CodeAway       = "registry_away"      // it does not answer; trying again may help
	CodeNoPlatform = "no_platform"        // the image is not for a platform that is needed
)

// Reference is an image as people write it.
type Reference struct {
	Name        string // without tag and digest
	Tag, Digest string // empty where they are not given
	Repository  name.Repository
}

// String is the image as people write it.
func (r Reference) String() string {
	return r.Name + prefixed(":", r.Tag) + prefixed("@", r.Digest)
}

func prefixed(before, text string) string {
	if text == "" {
		return ""
	}
	return before + text
}

// Parse reads name, name:tag, name@digest or name:tag@digest.
func Parse(image string) (Reference, error) {
	rest, digest, _ := strings.Cut(image, "@")
	r := Reference{Name: rest, Digest: digest}
	if i := strings.LastIndexByte(rest, ':'); i > strings.LastIndexByte(rest, '/') {
		r.Name, r.Tag = rest[:i], rest[i+1:]
	}
	_, err := name.ParseReference(image)
	if err == nil {
		r.Repository, err = name.NewRepository(r.Name)
	}
	if err != nil {
		return r, fail(CodeBadImage, false, "%q is not the name of an image; one is registry.acme.example/shop:1.4", image)
	}
	return r, nil
}

// certificates has a folder for each registry, as Docker documents it.
var certificates = "/etc/docker/certs.d"

// Options are how to talk to a registry.
func Options(ctx context.Context, of name.Registry) []remote.Option {
	t := remote.DefaultTransport
	authorities := files.Glob(filepath.Join(certificates, of.RegistryStr()), "*.crt")
	if pool, err := x509.SystemCertPool(); err == nil && len(authorities) > 0 {
		for _, file := range authorities {
			if pem, err := os.ReadFile(file); err == nil {
				pool.AppendCertsFromPEM(pem)
			}
		}
		own := remote.DefaultTransport.(*http.Transport).Clone()
		own.TLSClientConfig = &tls.Config{RootCAs: pool}
		t = own
	}
	return []remote.Option{remote.WithContext(ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain), remote.WithTransport(t), remote.WithUserAgent("penstock")}
}

// Denied is the error for an image that a registry gives no access to; it has said why.
func Denied(r Reference, said string) error {
	return fail(CodeDenied, false, "%s gives no access to %s (%s): the login of this worker is missing, has expired or does not suffice; as the worker's user, run docker login %s",
		host(r), r, said, host(r))
}

// host is the registry as people log in to it: the default one has an address of another name.
func host(r Reference) string {
	if host := r.Repository.RegistryStr(); host != name.DefaultRegistry {
		return host
	}
	return strings.TrimPrefix(name.DefaultRegistry, "index.")
}

// Failed makes the error of a task of what a registry has answered about an image,
// and says what to do.
func Failed(r Reference, err error) error {
	image, host := r.String(), host(r)
	told, untrusted := new(transport.Error), new(tls.CertificateVerificationError)
	switch {
	case errors.As(err, &told) && (told.StatusCode == http.StatusUnauthorized || told.StatusCode == http.StatusForbidden):
		return Denied(r, said(told))
	case errors.As(err, &told) && told.StatusCode == http.StatusNotFound:
		return fail(CodeNoImage, false, "%s has no image %s (%s): look at the name and the tag, and whether it was pushed", host, image, said(told))
	case errors.As(err, &told) && !told.Temporary():
		return fail(CodeRefused, false, "%s refuses a request about %s: %s", host, image, said(told))
	case errors.As(err, &untrusted):
		return fail(CodeUntrusted, false, "the certificate of %s is not trusted on this worker (%v): write the certificate of its authority to %s",
			host, untrusted.Err, filepath.Join(certificates, host, "ca.crt"))
	case errors.As(err, &told):
		return fail(CodeAway, true, "%s cannot answer about %s now: %s", host, image, said(told))
	}
	return fail(CodeAway, true, "%s does not answer: %v", host, err)
}

// said is what a registry says of an error, on one line.
func said(e *transport.Error) string {
	for _, d := range e.Errors {
		if text := strings.Join(strings.Fields(d.Message), " "); text != "" {
			return text[:min(len(text), 200)]
		}
	}
	return fmt.Sprintf("status %d", e.StatusCode)
}

func fail(code string, retryable bool, format string, args ...any) error {
	return &events.TaskError{Code: code, Message: fmt.Sprintf(format, args...), Retryable: retryable}
}
