package sample

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/address"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// maxResponseSize limits a response body, in bytes.
const maxResponseSize = 4 << 20

// newClient returns a client that blocks cloud metadata addresses.
func newClient() *http.Client {
	client := address.NewClient(checkAddress)
	client.CheckRedirect = func(req *http.Request, via []*http.Request) error {
		if len(via) >= 10 {
			return errors.New("stopped after 10 redirects")
		}
		// Any configured header may be a credential for the first server.
		if first := via[0].URL; req.URL.Host != first.Host || first.Scheme == "https" && req.URL.Scheme != "https" {
			req.Header = http.Header{"Accept": req.Header["Accept"]}
		}
		return nil
	}
	return client
}

func checkAddress(ip netip.Addr) error {
	if address.Metadata(ip) {
		return kind.Fail(codeInput, "address %s is blocked: it is a link-local or cloud metadata address", ip)
	}
	return nil
}

// get sends a GET request and reads the response. Errors name only the host,
// because the full URL may contain a password.
func (h *handler) get(ctx context.Context, u *url.URL, header http.Header, limit int) (status int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return 0, nil, kind.Fail(codeInput, "%s: %v", u.Host, err)
	}
	req.Header.Set("Accept", "application/json")
	maps.Copy(req.Header, header)
	res, err := h.client.Do(req)
	if err != nil {
		return 0, nil, unreachableError(u, err)
	}
	defer res.Body.Close()
	body, err = io.ReadAll(io.LimitReader(res.Body, int64(limit)+1))
	if err != nil {
		return 0, nil, unreachableError(u, err)
	}
	if len(body) > limit {
		return 0, nil, kind.Fail(codeBadAnswer, "the response from %s exceeds %d MiB", u.Host, limit>>20)
	}
	return res.StatusCode, body, nil
}

func unreachableError(u *url.URL, err error) error {
	if e, ok := errors.AsType[*events.TaskError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	text := fmt.Sprintf("cannot reach %s: %v", u.Host, err)
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		text += "; set SSL_CERT_FILE on the worker to a file with the server's CA certificate"
	}
	return &events.TaskError{Code: codeNoAnswer, Message: text, Retryable: true}
}

// statusError returns an error for an HTTP status, or nil for a successful one.
func statusError(u *url.URL, status int, hint string) error {
	if status < 300 {
		return nil
	}
	text := fmt.Sprintf("%s returned %d %s", u.Host, status, http.StatusText(status))
	if status == http.StatusUnauthorized || status == http.StatusForbidden {
		text += "; " + hint
	}
	return &events.TaskError{Code: codeNoAnswer, Message: text, Retryable: status >= 500 || status == http.StatusTooManyRequests}
}

// http fetches a JSON document from a URL and reads a number from it.
func (h *handler) http(ctx context.Context, q *sampleRequest) (measurement, error) {
	return q.perVersion(ctx, escapeURL, func(ctx context.Context, text string) (float64, error) {
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return 0, kind.Fail(codeInput, "the http query must be a URL like https://shop.acme.example/stats#/errors/rate")
		}
		pointer := u.Fragment
		u.Fragment, u.RawFragment = "", ""
		q.note("query: %s", redactURL(*u))
		status, body, err := h.get(ctx, u, nil, maxResponseSize)
		if err == nil {
			err = statusError(u, status, "for a URL that requires authentication, use the command provider")
		}
		if err != nil {
			return 0, err
		}
		var doc any
		if json.Unmarshal(body, &doc) != nil {
			return 0, kind.Fail(codeBadAnswer, "the response from %s is not JSON", u.Host)
		}
		v, err := numberAt(doc, pointer)
		if err != nil {
			return 0, kind.Fail(codeBadAnswer, "unexpected response from %s: %v", u.Host, err)
		}
		return v, nil
	})
}

var secretParameter = regexp.MustCompile(`(?i)((?:^|&)[^=&]*(?:key|token|secret|pass|pwd|auth|sig|credential)[^=&]*=)[^&]*`)

// redactURL returns a URL without its login, and without the values of parameters that
// are named like credentials.
func redactURL(u url.URL) string {
	u.User, u.RawQuery = nil, secretParameter.ReplaceAllString(u.RawQuery, "${1}REDACTED")
	return u.String()
}

// escapeURL escapes a value for use in a URL's path or query.
func escapeURL(value string) string { return strings.ReplaceAll(url.QueryEscape(value), "+", "%20") }

// numberAt finds a number in a JSON document by a JSON pointer (RFC 6901).
func numberAt(doc any, pointer string) (float64, error) {
	if pointer != "" && pointer[0] != '/' {
		return 0, fmt.Errorf("%q is not a JSON pointer; use #/%s", pointer, pointer)
	}
	at := doc
	for key := range strings.SplitSeq(strings.TrimPrefix(pointer, "/"), "/") {
		if pointer == "" {
			break
		}
		key = strings.NewReplacer("~1", "/", "~0", "~").Replace(key)
		var found bool
		switch parent := at.(type) {
		case map[string]any:
			at, found = parent[key]
		case []any:
			if i, err := strconv.Atoi(key); err == nil && i >= 0 && i < len(parent) {
				at, found = parent[i], true
			}
		}
		if !found {
			return 0, fmt.Errorf("key %q not found at %s", key, pointer)
		}
	}
	return toNumber(at, pointer)
}

func toNumber(v any, pointer string) (float64, error) {
	switch v := v.(type) {
	case float64:
		return v, nil
	case string:
		if n, err := strconv.ParseFloat(v, 64); err == nil {
			return n, nil
		}
	case nil:
		return 0, fmt.Errorf("expected a number%s, got null", atPointer(pointer))
	case map[string]any, []any:
		return 0, fmt.Errorf("expected a number%s, got an object or array; add the number's path after #, such as #/errors/rate", atPointer(pointer))
	}
	return 0, fmt.Errorf("expected a number%s", atPointer(pointer))
}

func atPointer(pointer string) string {
	if pointer == "" {
		return ""
	}
	return " at " + pointer
}
