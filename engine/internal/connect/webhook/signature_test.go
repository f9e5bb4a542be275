package webhook

import (
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"strconv"
	"testing"
	"time"
)

func TestProviderSignatures(t *testing.T) {
	header := http.Header{"X-Hub-Signature-256": {"sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"}}
	if why := Wrong(header, []byte("Hello, World!"), "It's a Secret to Everybody"); why != "" { // GitHub's documented example
		t.Error(why)
	}
	if Wrong(header, []byte("Hello, World?"), "It's a Secret to Everybody") == "" || Wrong(header, []byte("Hello, World!"), "") == "" || Wrong(http.Header{"X-Gitlab-Token": {""}}, nil, "") == "" {
		t.Error("a wrong signature is good")
	}
}

func TestStandardSignatureCoversTimestamp(t *testing.T) {
	key, body := []byte("12345678901234567890123456789012"), []byte(`{"n":1}`)
	secret := "whsec_" + base64.StdEncoding.EncodeToString(key)
	header := func(at time.Time) http.Header {
		stamp := strconv.FormatInt(at.Unix(), 10)
		return http.Header{"Webhook-Id": {"m1"}, "Webhook-Timestamp": {stamp},
			"Webhook-Signature": {"v1a,xx v1," + base64.StdEncoding.EncodeToString(sum(key, []byte("m1."+stamp+"."), body))},
			"X-Gitlab-Token":    {"not looked at"}}
	}
	if why := Wrong(header(time.Now()), body, secret); why != "" || !Signed(header(time.Now())) {
		t.Error(why)
	}
	for _, wrong := range []string{Wrong(header(time.Now().Add(-time.Hour)), body, secret), Wrong(header(time.Now()), body, "whsec_!"), Wrong(header(time.Now()), body, hex.EncodeToString(key))} {
		if wrong == "" {
			t.Error("a wrong signature is good")
		}
	}
	if Signed(http.Header{"Authorization": {"Bearer x"}}) {
		t.Error("a request without a signature has one")
	}
}
