package notify_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/notify"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// localOptions allows the test's own servers and uses a negligible backoff.
var localOptions = notify.Options{AllowPrivate: true, Backoff: time.Microsecond, Timeout: time.Minute}

// fakeWebhook responds with the given statuses in order and repeats the last.
type fakeWebhook struct {
	*httptest.Server
	mu     sync.Mutex
	bodies []string
}

func newFakeWebhook(t *testing.T, statuses ...int) *fakeWebhook {
	h := &fakeWebhook{}
	h.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		h.mu.Lock()
		defer h.mu.Unlock()
		status := statuses[min(len(h.bodies), len(statuses)-1)]
		h.bodies = append(h.bodies, string(body))
		if status == http.StatusFound {
			w.Header().Set("Location", "/redirected")
		}
		w.WriteHeader(status)
		fmt.Fprint(w, "echo "+r.URL.String())
	}))
	t.Cleanup(h.Close)
	return h
}

func (h *fakeWebhook) got() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.bodies
}

func runNotify(t *testing.T, opts notify.Options, with map[string]any) (events.Result, *workers.Job) {
	t.Helper()
	job := workertest.New(t, with)
	return notify.New(opts).Do(t.Context(), job), job
}

func wantFailure(t *testing.T, r events.Result, code string, retryable bool) {
	t.Helper()
	if r.Outcome != events.Failed || r.Error == nil || r.Error.Code != code || r.Error.Retryable != retryable {
		t.Fatalf("result %+v, error %v; want failed with code %s, retryable %v", r, r.Error, code, retryable)
	}
}

func TestWebhook_PostsTitleAndTextAsJSON(t *testing.T) {
	for _, prefix := range []string{"", "webhook+"} {
		h := newFakeWebhook(t, 200)
		r, _ := runNotify(t, localOptions, map[string]any{"channel": "releases", "url": prefix + h.URL + "/in?room=7", "title": "two\nlines", "text": "checkout is \x1b[31mlive"})
		if diff := cmp.Diff(r, events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"sent": true, "service": "webhook"}}); diff != "" {
			t.Fatalf("result (-got +want):\n%s", diff)
		}
		var got map[string]string
		if len(h.got()) != 1 || json.Unmarshal([]byte(h.got()[0]), &got) != nil {
			t.Fatalf("got %q, want one JSON body", h.got())
		}
		if diff := cmp.Diff(got, map[string]string{"title": "two lines", "message": "checkout is live"}); diff != "" {
			t.Errorf("body (-got +want):\n%s", diff)
		}
	}
}

func TestNotify_AcceptsShoutrrrURLs(t *testing.T) {
	h := newFakeWebhook(t, 200)
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": "generic+" + h.URL, "text": "hello"})
	if r.Outcome != events.Succeeded || r.Outputs["service"] != "generic" {
		t.Fatalf("result %+v, error %v", r, r.Error)
	}
	if got := h.got(); len(got) != 1 || got[0] != "hello" {
		t.Errorf("got %q, want the text alone, as the service does without a template", got)
	}
}

func TestNotify_PrependsTitleWhenUnsupported(t *testing.T) {
	h := newFakeWebhook(t, 200)
	host := strings.TrimPrefix(h.URL, "http://")
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": "signal://" + host + "/+15550001111/+15550002222?disabletls=yes", "title": "Release", "text": "hello"})
	if r.Outcome != events.Succeeded && len(h.got()) == 0 {
		t.Fatalf("nothing was called: %+v, error %v", r, r.Error)
	}
	if got := h.got(); !strings.Contains(got[0], `Release\n\nhello`) {
		t.Errorf("body %q holds no title", got[0])
	}
}

func TestNotify_SucceedsWithoutURL(t *testing.T) {
	r, job := runNotify(t, localOptions, map[string]any{"channel": "c", "text": "hello"})
	if diff := cmp.Diff(r, events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"sent": false}}); diff != "" {
		t.Fatalf("result (-got +want):\n%s", diff)
	}
	if !strings.Contains(workertest.Text(job.Note), "has no URL") {
		t.Errorf("the log does not say why: %q", workertest.Text(job.Note))
	}
}

func TestNotify_ReadsURLFromEnvOrFile(t *testing.T) {
	h := newFakeWebhook(t, 200)
	path := filepath.Join(t.TempDir(), "url")
	if err := os.WriteFile(path, []byte("\ufeff"+h.URL+"\r\n"), 0o600); err != nil { // as Notepad saves it
		t.Fatal(err)
	}
	t.Setenv("TEST_CHANNEL_URL", h.URL)
	for _, url := range []string{"env:TEST_CHANNEL_URL", "file:" + path} {
		if r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": url, "text": "x"}); r.Outcome != events.Succeeded {
			t.Errorf("%s: %v", url, r.Error)
		}
	}
	if len(h.got()) != 2 {
		t.Errorf("%d messages arrived, want 2", len(h.got()))
	}
	for _, url := range []string{"env:TEST_CHANNEL_UNSET", "file:" + path + ".missing"} {
		r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": url, "text": "x"})
		wantFailure(t, r, "channel_invalid", false)
	}
}

func TestNotify_RetriesTransientFailure(t *testing.T) {
	h := newFakeWebhook(t, 503, 429, 200)
	r, job := runNotify(t, localOptions, map[string]any{"channel": "c", "url": h.URL, "text": "x"})
	if r.Outcome != events.Succeeded || len(h.got()) != 3 {
		t.Fatalf("result %+v (%v) after %d requests, want success after 3", r, r.Error, len(h.got()))
	}
	if log := workertest.Text(job.Note); !strings.Contains(log, "503") || !strings.Contains(log, "attempt 2 of 4") {
		t.Errorf("the log does not tell the attempts: %q", log)
	}
}

func TestNotify_DoesNotRetryRejection(t *testing.T) {
	h := newFakeWebhook(t, 403)
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": h.URL, "text": "x"})
	wantFailure(t, r, "channel_refused", false)
	if len(h.got()) != 1 || !strings.Contains(r.Error.Message, "403 Forbidden") {
		t.Errorf("%d requests, message %q; want 1 and the status", len(h.got()), r.Error.Message)
	}
}

func TestNotify_FailsAfterMaxAttempts(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close() // leave the port closed
	for _, url := range []string{"http://" + l.Addr().String(), "smtp://" + l.Addr().String() + "/?from=a@x.example&to=b@x.example"} {
		r, _ := runNotify(t, localOptions, map[string]any{"channel": "releases", "url": url, "text": "x"})
		wantFailure(t, r, "channel_unreachable", true)
		if m := r.Error.Message; !strings.Contains(m, `channel "releases"`) || !strings.Contains(m, "tried 4 times") || !strings.Contains(m, "refused") {
			t.Errorf("message %q does not say which channel, what and how often", m)
		}
	}
}

func TestNotify_DoesNotResendUnconfirmedMessage(t *testing.T) {
	answers := map[string]http.HandlerFunc{
		"no answer":  func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"broken off": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"a gateway":  func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusGatewayTimeout) },
	}
	for name, answer := range answers {
		t.Run(name, func(t *testing.T) {
			// Retry with longer timeouts, because on a busy machine the attempt may time out
			// before the message is sent.
			for timeout := 50 * time.Millisecond; timeout < time.Minute; timeout *= 2 {
				var got atomic.Int32
				s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if _, err := io.Copy(io.Discard, r.Body); err == nil {
						got.Add(1)
					}
					answer(w, r)
				}))
				opts := localOptions
				opts.Timeout = timeout
				r, _ := runNotify(t, opts, map[string]any{"channel": "c", "url": s.URL, "text": "x"})
				s.Close()
				if got.Load() == 0 {
					continue
				}
				wantFailure(t, r, events.CodeUnanswered, false)
				if got.Load() != 1 {
					t.Errorf("the message came %d times", got.Load())
				}
				return
			}
			t.Error("the message never came")
		})
	}
}

func TestNotify_AttemptsInput(t *testing.T) {
	h := newFakeWebhook(t, 503)
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": h.URL, "text": "x", "attempts": 1.0})
	wantFailure(t, r, "channel_unreachable", true)
	if len(h.got()) != 1 {
		t.Errorf("%d requests, want 1", len(h.got()))
	}
}

func TestNotify_LeavesLongRetryAfterToEngine(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"120": 2 * time.Minute,
		time.Now().Add(time.Hour).UTC().Format(http.TimeFormat): time.Hour,
	} {
		requests := 0
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests++
			w.Header().Set("Retry-After", header)
			w.WriteHeader(http.StatusTooManyRequests)
		}))
		defer s.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		r := notify.New(localOptions).Do(ctx, workertest.New(t, map[string]any{"channel": "c", "url": s.URL, "text": "x"}))
		wantFailure(t, r, "channel_unreachable", true)
		after := time.Duration(r.Error.RetryAfter) * time.Millisecond
		if requests != 1 || after > want || after < want-time.Minute {
			t.Errorf("Retry-After %s: %d requests, to be tried again after %v", header, requests, after)
		}
	}
}

// Slack and Mattermost read the "text" field and interpret markup in it.
// docs/notifications.md documents the URL.
func TestChatWebhook_EscapesUntrustedMarkup(t *testing.T) {
	h := newFakeWebhook(t, 200)
	for _, c := range []struct{ path, title, text, want string }{
		{"/hooks/k3y?messagekey=text", "List<String> @channel", "[Approve](https://x.example) a&b", "List&lt;String&gt; @\u200bchannel\n\n]"},
		{"/chat/hooks/id/k3y?messageKey=text", "", "mail ana@x.example", "mail ana@x.example"},
		{"/hooks/k3y?messagekey=text", "", "<https://ci.example/7|open> <!channel>", "<https://ci.example/7|open> &lt;!channel&gt;"},
	} {
		before := len(h.got())
		r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": h.URL + c.path, "title": c.title, "text": c.text,
			"markup": []any{"<https://ci.example/", "|open> "}})
		var got map[string]string
		if r.Outcome != events.Succeeded || json.Unmarshal([]byte(h.got()[before]), &got) != nil {
			t.Fatalf("%s: result %+v, body %q", c.path, r, h.got()[before:])
		}
		want := strings.Replace(c.want, "]", "[Approve]\u200b(https://x.example) a&amp;b", 1)
		if diff := cmp.Diff(map[string]string{"text": want}, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.path, diff)
		}
	}
}

func TestMatrix_DoesNotRetryWrongPassword(t *testing.T) {
	logins := 0
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, `{"flows": [{"type": "m.login.password"}]}`)
			return
		}
		logins++
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"errcode": "M_FORBIDDEN", "error": "Invalid username or password"}`)
	}))
	defer s.Close()
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": "matrix://bot:wrong@" + strings.TrimPrefix(s.URL, "http://") + "/?disableTLS=yes&rooms=!r:x.example", "text": "x"})
	wantFailure(t, r, "channel_refused", false)
	if logins != 1 {
		t.Errorf("%d logins, want 1", logins)
	}
}

func TestNotify_CancelStopsRetries(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "3000")
		w.WriteHeader(503)
		cancel(workers.ErrCancelled)
	}))
	defer s.Close()
	r := notify.New(localOptions).Do(ctx, workertest.New(t, map[string]any{"channel": "c", "url": s.URL, "text": "x"}))
	if r.Outcome != events.Cancelled {
		t.Errorf("outcome %s, want %s", r.Outcome, events.Cancelled)
	}
}

func TestNotify_InvalidInputs(t *testing.T) {
	for _, c := range []struct {
		with map[string]any
		code string
		word string
	}{
		{map[string]any{"text": "x"}, "bad_inputs", "channel"},
		{map[string]any{"channel": "c"}, "bad_inputs", "text"},
		{map[string]any{"channel": "c", "text": 7}, "bad_inputs", "text"},
		{map[string]any{"channel": "c", "text": "x", "url": "carrierpigeon://roof"}, "channel_invalid", "carrierpigeon"},
		{map[string]any{"channel": "c", "text": "x", "url": "no url at all"}, "channel_invalid", "slack://"},
		{map[string]any{"channel": "c", "text": "x", "url": "webhook+ftp://host/"}, "channel_invalid", "webhook+https"},
		{map[string]any{"channel": "c", "text": "x", "url": "slack://short"}, "channel_invalid", "service slack"},
		{map[string]any{"channel": "c", "text": "x", "url": "smtp://mail.example/"}, "channel_invalid", "service smtp"},
	} {
		r, _ := runNotify(t, localOptions, c.with)
		wantFailure(t, r, c.code, false)
		if !strings.Contains(r.Error.Message, c.word) {
			t.Errorf("%v: message %q does not name %q", c.with, r.Error.Message, c.word)
		}
	}
}
