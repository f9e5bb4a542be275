package notify

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestParseTarget_PastedWebhook(t *testing.T) {
	for pasted, want := range map[string]string{
		"https://discord.com/api/webhooks/123/a-b_C":                        "discord://a-b_C@123",
		"https://discordapp.com/api/v10/webhooks/123/abc?thread_id=7":       "discord://abc@123?thread_id=7",
		"https://chat.googleapis.com/v1/spaces/A/messages?key=k&token=t%3D": "googlechat://chat.googleapis.com/v1/spaces/A/messages?key=k&token=t%3D",
		"https://discord.com/api/webhooks/123/abc?messagekey=content":       "generic+https://discord.com/api/webhooks/123/abc?messagekey=content&template=json",
		"https://chat.example/api/webhooks/123/abc":                         "generic+https://chat.example/api/webhooks/123/abc?template=json",
	} {
		got, err := parseTarget(pasted)
		if err != nil || got.url != want {
			t.Errorf("%s: got %s, %v; want %s", pasted, got.url, err, want)
		}
		if _, err := got.openService(&attemptTransport{}); err != nil {
			t.Errorf("%s: %v", pasted, err)
		}
	}
}

func TestTeams_PastedWorkflowGetsCard(t *testing.T) {
	const path = "/powerautomate/automations/direct/workflows/0a1b/triggers/manual/paths/invoke?api-version=1&sp=%2Ftriggers%2Fmanual%2Frun&sig=a-b_C"
	flow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct {
			Title, Message string
			Attachments    []struct{ Content struct{ Type string } }
		}
		err := json.NewDecoder(r.Body).Decode(&body)
		if err != nil || r.RequestURI != path || body.Title != "Deployed" || body.Message != "by @ana" || len(body.Attachments) != 1 || body.Attachments[0].Content.Type != "AdaptiveCard" {
			t.Errorf("%s got %+v, %v", r.RequestURI, body, err)
		}
		w.WriteHeader(http.StatusAccepted)
	}))
	defer flow.Close()
	job := workertest.New(t, map[string]any{"channel": "c", "url": flow.URL + path, "title": "Deployed", "text": "by @ana"})
	if r := New(Options{AllowPrivate: true}).Do(t.Context(), job); r.Outputs["sent"] != true {
		t.Errorf("result %+v, error %v", r, r.Error)
	}
}

func TestRejection_IncludesReason(t *testing.T) {
	for body, want := range map[string]string{
		`{"ok": false, "description": "Bad Request: chat not found"}`: "400 Bad Request: Bad Request: chat not found",
		`{"error": {"message": "wrong key s3cr3t"}}`:                  "400 Bad Request: wrong key [redacted]",
		"channel_is_archived":                                         "400 Bad Request: channel_is_archived",
		"<html>an internal page</html>":                               "400 Bad Request",
	} {
		hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, body)
		}))
		job := workertest.New(t, map[string]any{"channel": "c", "url": hook.URL + "/s3cr3t", "text": "x"})
		if r := New(Options{AllowPrivate: true}).Do(t.Context(), job); r.Error == nil || !strings.HasSuffix(r.Error.Message, want) {
			t.Errorf("%s: error %v, want %q", body, r.Error, want)
		}
		hook.Close()
	}
}

func FuzzParseMailAddress(f *testing.F) {
	for _, seed := range []string{"a b@x.example", "Li <li ops@x.example>", " 15551234567@x.example", "a@x\r\nBcc: b@x"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if a, err := parseMailAddress(text); err == nil && (!strings.Contains(a.Address, "@") || strings.ContainsAny(a.Address, " \r\n")) {
			t.Errorf("%q gives the address %q", text, a.Address)
		}
	})
}
