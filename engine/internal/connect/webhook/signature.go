package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
)

// hexHeaders lists the headers in which Git servers put the hex-encoded
// HMAC-SHA256 of the body, with or without a "sha256=" prefix.
var hexHeaders = []string{"X-Hub-Signature-256", "X-Gitea-Signature", "X-Gogs-Signature", "X-Hub-Signature"}

// Signed reports whether a request has a signature, valid or not. The body of an
// unsigned request is not worth reading.
func Signed(header http.Header) bool {
	if header.Get("X-Gitlab-Token") != "" || header.Get("Webhook-Signature") != "" {
		return true
	}
	for _, name := range hexHeaders {
		if header.Get(name) != "" {
			return true
		}
	}
	return false
}

// Unsigned is the message for a request without a signature.
const Unsigned = "the request is not signed: set the webhook's secret so that it sends X-Hub-Signature-256, X-Gitlab-Token or Webhook-Signature"

// Wrong explains why the signature of a body is invalid, or returns "" if it is
// valid.
func Wrong(header http.Header, body []byte, secret string) string {
	if secret == "" {
		return "the server has no secret for this webhook"
	}
	if header.Get("Webhook-Signature") != "" {
		return verifyStandard(header, body, secret)
	}
	if token := header.Get("X-Gitlab-Token"); token != "" {
		if hmac.Equal([]byte(token), []byte(secret)) {
			return ""
		}
		return "X-Gitlab-Token does not match the configured secret"
	}
	want := sum([]byte(secret), body)
	for _, name := range hexHeaders {
		given := header.Get(name)
		if given == "" {
			continue
		}
		if got, err := hex.DecodeString(strings.TrimPrefix(given, "sha256=")); err == nil && hmac.Equal(got, want) {
			return ""
		}
		return name + " does not match the HMAC-SHA256 of the body with the configured secret"
	}
	return Unsigned
}

// maxClockSkew is how far a message's timestamp may be from the current time.
const maxClockSkew = 5 * time.Minute

// verifyStandard implements Wrong for Standard Webhooks, which GitLab and others
// send.
func verifyStandard(header http.Header, body []byte, secret string) string {
	id, stamp := header.Get("Webhook-Id"), header.Get("Webhook-Timestamp")
	seconds, err := strconv.ParseInt(stamp, 10, 64)
	if err != nil || time.Since(time.Unix(seconds, 0)).Abs() > maxClockSkew {
		return "Webhook-Timestamp is not within five minutes of the server's time; check both clocks"
	}
	want, err := connect.StandardMAC(id, stamp, body, secret)
	if err != nil {
		return "the configured secret starts with whsec_ but is not valid base64"
	}
	for signature := range strings.FieldsSeq(header.Get("Webhook-Signature")) {
		version, text, _ := strings.Cut(signature, ",")
		if got, err := base64.StdEncoding.DecodeString(text); version == "v1" && err == nil && hmac.Equal(got, want) {
			return ""
		}
	}
	return "Webhook-Signature does not contain the HMAC-SHA256 of the message with the configured secret"
}

func sum(key []byte, parts ...[]byte) []byte {
	mac := hmac.New(sha256.New, key)
	for _, p := range parts {
		mac.Write(p)
	}
	return mac.Sum(nil)
}
