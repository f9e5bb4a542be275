package api

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strconv"
	"strings"
	"testing"
	"time"
)

const pushSecret = "0123456789abcdef"

func hmacHex(secret, body string) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(body))
	return hex.EncodeToString(mac.Sum(nil))
}

func TestGitWebhook_RequiresSignature(t *testing.T) {
	looks := 0
	o := testOptions(&fakeService{})
	o.PushSecret, o.Pushed = pushSecret, func() int { looks++; return 2 }
	h := New(o)
	const body = `{"ref":"refs/heads/main"}`
	good := hmacHex(pushSecret, body)
	for _, headers := range [][]string{
		{"X-Hub-Signature-256", "sha256=" + good}, {"X-Gitea-Signature", good}, {"X-Hub-Signature", "sha256=" + good}, {"X-Gitlab-Token", pushSecret},
		standardWebhookHeaders(pushSecret, body, time.Now()), standardWebhookHeaders(pushSecret, body, time.Now().Add(-4*time.Minute)),
	} {
		if w := doRequest(t, h, "", gitRoute, body, headers...); w.Code != 202 || strings.TrimSpace(w.Body.String()) != `{"sources":2}` {
			t.Errorf("%v: %d %s", headers, w.Code, w.Body)
		}
	}
	if looks != 6 {
		t.Errorf("%d looks for 6 pushes", looks)
	}
	for _, headers := range [][]string{
		nil, {"X-Hub-Signature-256", "sha256=" + hmacHex("another", body)}, {"X-Hub-Signature-256", "sha256=" + hmacHex(pushSecret, body+" ")},
		{"X-Hub-Signature-256", "sha1=" + good[:40]}, {"X-Hub-Signature-256", good[:10]}, {"X-Hub-Signature-256", "sha256="}, {"X-Gitlab-Token", "another"},
		standardWebhookHeaders(pushSecret, body, time.Now().Add(-6*time.Minute)), standardWebhookHeaders("another", body, time.Now()), standardWebhookHeaders(pushSecret, body+" ", time.Now()),
		{"X-Gitlab-Token", pushSecret[:8]}, {"X-Hub-Signature-256", "x", "X-Gitea-Signature", good}, {"Authorization", "Bearer t-admin"},
	} {
		wantProblem(t, doRequest(t, h, "", gitRoute, body, headers...), 401, codeUnauthenticated)
	}
	large := strings.Repeat("x", maxPushBytes+1)
	wantProblem(t, doRequest(t, h, "", gitRoute, large, "X-Hub-Signature-256", "sha256="+hmacHex(pushSecret, large)), 413, "invalid")
	if looks != 6 {
		t.Errorf("a push that is not proven makes the server look")
	}
}

func TestGitWebhook_DisabledWithoutSecret(t *testing.T) {
	o := testOptions(&fakeService{})
	o.Pushed = func() int { t.Error("it looks"); return 0 }
	wantProblem(t, doRequest(t, New(o), "", gitRoute, "{}", "X-Hub-Signature-256", "sha256="+hmacHex("", "{}")), 404, "not_found")
}

// standardWebhookHeaders returns signed Standard Webhooks headers.
func standardWebhookHeaders(secret, body string, at time.Time) []string {
	stamp := strconv.FormatInt(at.Unix(), 10)
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte("m1." + stamp + "." + body))
	return []string{"Webhook-Id", "m1", "Webhook-Timestamp", stamp, "Webhook-Signature", "v1,AAAA v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))}
}
