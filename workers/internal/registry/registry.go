// Package registry accesses image registries the way the docker command does:
// with the credentials that docker login stored for the worker's user, and with
// the certificates in /etc/docker/certs.d in addition to the system's.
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
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/files"
)

// Error codes of failed registry operations.
const (
	CodeBadImage   = "bad_image"          // the image name is invalid
	CodeDenied     = "registry_denied"    // the credentials are missing, expired or insufficient
	CodeNoImage    = "no_such_image"      // the registry has no such repository, tag or digest
	CodeUntrusted  = "registry_untrusted" // the worker does not trust the registry's certificate
	CodeRefused    = "registry_refused"   // the registry rejected the request
	CodeAway       = "registry_away"      // the registry is unavailable; a retry may help
	CodeNoPlatform = "no_platform"        // the image lacks a required platform
)

// Reference is a parsed image reference, with the name as the user wrote it.
type Reference struct {
	Name        string // without tag and digest
	Tag, Digest string // empty if not specified
	Repository  name.Repository
}

// String returns the reference as the user wrote it.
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
	if err == nil && isInsecure(r.Repository.RegistryStr()) {
		r.Repository, err = name.NewRepository(r.Name, name.Insecure)
	}
	if err != nil {
		return r, fail(CodeBadImage, false, "invalid image name %q; use a name like registry.acme.example/shop:1.4", image)
	}
	return r, nil
}

// insecureVariable lists the registries that may be reached over plain HTTP.
const insecureVariable = "PENSTOCK_INSECURE_REGISTRIES"

func isInsecure(host string) bool {
	return slices.ContainsFunc(strings.Split(os.Getenv(insecureVariable), ","), func(listed string) bool {
		return strings.EqualFold(strings.TrimSpace(listed), host)
	})
}

// certsDir is Docker's certificate directory, which has one subdirectory per
// registry.
var certsDir = "/etc/docker/certs.d"

// Options returns the client options for a registry.
func Options(ctx context.Context, of name.Registry) []remote.Option {
	t := remote.DefaultTransport
	authorities := files.Glob(filepath.Join(certsDir, of.RegistryStr()), "*.crt")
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

// Denied returns the error for an image that the registry denied access to,
// with the registry's explanation.
func Denied(r Reference, reason string) error {
	return fail(CodeDenied, false, "%s denied access to %s (%s): this worker's credentials are missing, expired or insufficient; as the worker's user, run docker login %s",
		host(r), r, reason, host(r))
}

// host returns the registry name that users log in to. For the default
// registry, this differs from its API host.
func host(r Reference) string {
	if host := r.Repository.RegistryStr(); host != name.DefaultRegistry {
		return host
	}
	return strings.TrimPrefix(name.DefaultRegistry, "index.")
}

// Failed converts a registry error about an image to a task error that suggests
// a fix.
func Failed(r Reference, err error) error {
	image, host := r.String(), host(r)
	apiErr, untrusted := new(transport.Error), new(tls.CertificateVerificationError)
	switch {
	case errors.As(err, &apiErr) && (apiErr.StatusCode == http.StatusUnauthorized || apiErr.StatusCode == http.StatusForbidden):
		return Denied(r, errorSummary(apiErr))
	case errors.As(err, &apiErr) && apiErr.StatusCode == http.StatusNotFound:
		return fail(CodeNoImage, false, "%s has no image %s (%s); check the name and tag, and that the image was pushed", host, image, errorSummary(apiErr))
	case errors.As(err, &apiErr) && !apiErr.Temporary():
		return fail(CodeRefused, false, "%s rejected the request for %s: %s", host, image, errorSummary(apiErr))
	case errors.As(err, &untrusted):
		return fail(CodeUntrusted, false, "this worker does not trust the certificate of %s (%v); add its CA certificate to %s",
			host, untrusted.Err, filepath.Join(certsDir, host, "ca.crt"))
	case errors.Is(err, http.ErrSchemeMismatch) && r.Repository.Scheme() == "https":
		return fail(CodeUntrusted, false, "%s uses plain HTTP; to allow that, add it to %s for the worker", host, insecureVariable)
	case errors.As(err, &apiErr):
		return fail(CodeAway, true, "%s is temporarily unable to serve %s: %s", host, image, errorSummary(apiErr))
	}
	return fail(CodeAway, true, "cannot reach %s: %v", host, err)
}

// errorSummary returns the registry's error message on one line.
func errorSummary(e *transport.Error) string {
	for _, d := range e.Errors {
		if text := strings.Join(strings.Fields(d.Message), " "); text != "" {
			return render.TruncateBytes(text, 200)
		}
	}
	return fmt.Sprintf("status %d", e.StatusCode)
}

func fail(code string, retryable bool, format string, args ...any) error {
	return &events.TaskError{Code: code, Message: fmt.Sprintf(format, args...), Retryable: retryable}
}
