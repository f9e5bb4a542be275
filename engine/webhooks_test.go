package engine

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

const monorepoYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: cart}
spec:
  inputs: {commit: {type: string, pattern: '^[0-9a-f]{40}$'}}
  triggers:
    - event: dev.cdeventsx.penstock-branch.pushed.*
      when: event.data.customData.branch == "main" && event.data.customData.paths.exists(p, p.startsWith("cart/"))
      inputs: {commit: '${{ event.data.customData.commit }}'}
  initial: done
  states: {done: {final: succeeded}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: search}
spec:
  inputs: {commit: {type: string}}
  triggers:
    - event: dev.cdeventsx.penstock-branch.pushed.*
      when: event.data.customData.branch == "main" && event.data.customData.paths.exists(p, p.startsWith("search/"))
      inputs: {commit: '${{ event.data.customData.commit }}'}
  initial: done
  states: {done: {final: succeeded}}
`

// pushPayload returns GitHub's payload for a push that changes one file.
func pushPayload(file, commit string) []byte {
	return fmt.Appendf(nil, `{"ref":"refs/heads/main","before":"6113728f27ae82c7b1a177c8d03f9e96e0adf246","after":%[2]q,
 "commits":[{"id":%[2]q,"message":"Fewer retries","author":{"email":"li@acme.example"},"added":[],"removed":[],"modified":[%[1]q]}],
 "repository":{"full_name":"acme/shop","clone_url":"https://git.acme.example/acme/shop.git"},"sender":{"login":"li"}}`, file, strings.Repeat(commit, 40))
}

// fakeGitHub is a GitHub server with one repository and its webhook.
type fakeGitHub struct {
	*httptest.Server
	mu         sync.Mutex
	webhookURL string
	secret     string
	deliveries []map[string]any // newest first
	bodies     map[string][]byte
}

func newFakeGitHub(t *testing.T) *fakeGitHub {
	h := &fakeGitHub{bodies: map[string][]byte{}}
	mux := http.NewServeMux()
	const hooks = "/api/v3/repos/acme/shop/hooks"
	mux.HandleFunc("GET "+hooks, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer ghp_1" {
			http.Error(w, `{"message":"Bad credentials"}`, http.StatusUnauthorized)
			return
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.webhookURL == "" {
			fmt.Fprint(w, "[]")
			return
		}
		fmt.Fprintf(w, `[{"id":6,"config":{"url":%q}}]`, h.webhookURL)
	})
	mux.HandleFunc("POST "+hooks, func(w http.ResponseWriter, r *http.Request) {
		var made struct{ Config struct{ URL, Secret string } }
		if err := json.NewDecoder(r.Body).Decode(&made); err != nil || r.Header.Get("Authorization") != "Bearer ghp_1" {
			t.Errorf("the webhook is made with %v, %v", r.Header, err)
		}
		h.mu.Lock()
		h.webhookURL, h.secret = made.Config.URL, made.Config.Secret
		h.mu.Unlock()
		w.WriteHeader(http.StatusCreated)
		fmt.Fprintf(w, `{"id":6,"config":{"url":%q}}`, made.Config.URL)
	})
	mux.HandleFunc("DELETE "+hooks+"/6", func(w http.ResponseWriter, _ *http.Request) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.webhookURL = ""
		w.WriteHeader(http.StatusNoContent)
	})
	mux.HandleFunc("POST "+hooks+"/6/pings", func(w http.ResponseWriter, _ *http.Request) {
		h.deliver(t, "ping", "p1", []byte(`{"zen":"Speak like a human.","hook_id":6}`))
		w.WriteHeader(http.StatusNoContent)
	})
	mux.HandleFunc("GET "+hooks+"/6/deliveries", func(w http.ResponseWriter, _ *http.Request) {
		h.mu.Lock()
		defer h.mu.Unlock()
		_ = json.NewEncoder(w).Encode(append([]map[string]any{}, h.deliveries...))
	})
	mux.HandleFunc("POST "+hooks+"/6/deliveries/{id}/attempts", func(w http.ResponseWriter, r *http.Request) {
		h.mu.Lock()
		i := slices.IndexFunc(h.deliveries, func(d map[string]any) bool { return fmt.Sprint(d["id"]) == r.PathValue("id") })
		guid := h.deliveries[i]["guid"].(string)
		body := h.bodies[guid]
		h.mu.Unlock()
		w.WriteHeader(http.StatusAccepted)
		h.deliver(t, "push", guid, body)
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"message":"Not Found"}`, http.StatusNotFound)
	})
	h.Server = httptest.NewServer(mux)
	t.Cleanup(h.Close)
	return h
}

// deliver sends a signed event to the webhook and returns the status.
func (h *fakeGitHub) deliver(t *testing.T, event, guid string, body []byte) int {
	h.mu.Lock()
	address, mac := h.webhookURL, hmac.New(sha256.New, []byte(h.secret))
	h.mu.Unlock()
	mac.Write(body)
	status := postWebhook(t, address, event, guid, fmt.Sprintf("sha256=%x", mac.Sum(nil)), body)
	h.recordDelivery(event, guid, status, body)
	return status
}

func (h *fakeGitHub) recordDelivery(event, guid string, status int, body []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bodies[guid] = body
	h.deliveries = slices.Insert(h.deliveries, 0, map[string]any{"id": len(h.deliveries) + 1, "guid": guid, "event": event, "status_code": status, "delivered_at": time.Now()})
}

func postWebhook(t *testing.T, address, event, guid, signature string, body []byte) int {
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("X-GitHub-Event", event)
	r.Header.Set("X-GitHub-Delivery", guid)
	r.Header.Set("X-Hub-Signature-256", signature)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Error(err)
		return 0
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

// syncLog is a log buffer that is safe for concurrent use.
type syncLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *syncLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *syncLog) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

// A push to a monorepo starts the runs for the paths that it changes, and a
// redelivery does not start them again. The engine asks GitHub to resend failed
// deliveries.
func TestGitHubWebhook_PushStartsMatchingRuns(t *testing.T) {
	log := &syncLog{}
	m := startStandalone(t, func(e *Engine) { e.o.HTTP, e.o.Log = "127.0.0.1:0", slog.New(slog.NewTextHandler(log, nil)) })
	var done events.Applied
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "a", Files: []events.SourceFile{{Name: "d.yaml", Content: monorepoYAML}}}, &done)
	if len(done.Problems) > 0 {
		t.Fatal(done.Text)
	}
	runs := func() string {
		var list events.RunList
		m.mustRequest(t, events.VerbList, events.ListRuns{}, &list)
		var names []string
		for _, r := range list.Runs {
			names = append(names, r.Workflow+" by "+r.RequestedBy)
		}
		slices.Sort(names)
		return strings.Join(names, ", ")
	}

	forge := newFakeGitHub(t)
	forge.recordDelivery("push", "missed", 0, pushPayload("search/index.go", "b")) // this delivery failed before the connection was created
	var set events.ConnectionSet
	m.mustRequest(t, events.VerbConnectionSet, events.SetConnection{Kind: connect.GitHub, URL: forge.URL, Repository: "acme/shop", Secrets: map[string]string{"token": "ghp_1"}}, &set)
	if w := set.Webhook; w == nil || !w.Made || !w.Reached || set.Secret != "" {
		t.Fatalf("the webhook is %+v", set)
	}
	var refused events.ConnectionSet
	m.mustRequest(t, events.VerbConnectionSet, events.SetConnection{Kind: connect.GitHub, Repository: "acme/shop", Secrets: map[string]string{"token": "ghp_2"}}, &refused)
	if c, err := m.connections.Get("github"); err != nil || c.Secrets["token"] != "ghp_1" || !strings.Contains(refused.Webhook.Problem, "The token was not stored") {
		t.Errorf("after a wrong token: %v, %+v", err, refused.Webhook)
	}
	eventually(t, "what was missed has started a run", func() bool { return runs() == "search by event:github" })

	for range 2 {
		if status := forge.deliver(t, "push", "d1", pushPayload("cart/retry.go", "a")); status != http.StatusOK {
			t.Errorf("a push is answered with %d", status)
		}
	}
	if status := forge.deliver(t, "push", "d2", pushPayload("README.md", "c")); status != http.StatusOK {
		t.Errorf("a push is answered with %d", status)
	}
	recorded := func() int {
		var page events.EventPage
		m.mustRequest(t, events.VerbEvents, events.ReadEvents{After: 1, Types: []string{"event.*"}}, &page)
		return len(page.Events)
	}
	eventually(t, "all events are recorded", func() bool { return recorded() == 3 })
	eventually(t, "the push has started a run", func() bool { return runs() == "cart by event:github, search by event:github" })

	for range 3 {
		if status := postWebhook(t, forge.webhookURL, "push", "d3", "sha256=00", pushPayload("cart/retry.go", "a")); status != http.StatusUnauthorized {
			t.Errorf("a wrong signature is answered with %d", status)
		}
	}
	if n := log.count("rejected a webhook"); n != 1 {
		t.Errorf("it is logged %d times", n)
	}
	var list events.Connections
	m.mustRequest(t, events.VerbConnectionList, nil, &list)
	if text, err := json.Marshal(list); err != nil || bytes.Contains(text, []byte("ghp_1")) || bytes.Contains(text, []byte(forge.secret)) {
		t.Errorf("secrets come out: %s, %v", text, err)
	}
	if c := list.Connections[0]; c.ReceivedAt.IsZero() || !slices.ContainsFunc(c.Problems, func(p events.ConnectionProblem) bool { return p.What == "receive" }) {
		t.Errorf("the list says %+v", c)
	}
	m.mustRequest(t, events.VerbConnectionSet, events.SetConnection{Kind: connect.Standard, Name: "billing"}, &set)
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(set.Secret, "whsec_"))
	if err != nil || len(set.Enter) == 0 {
		t.Fatalf("%+v, %v", set, err)
	}
	stamp := fmt.Sprint(time.Now().Unix())
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "m1.%s.%s", stamp, `{"type":"invoice.paid"}`)
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, set.Connection.Address, strings.NewReader(`{"type":"invoice.paid"}`))
	r.Header = http.Header{"Webhook-Id": {"m1"}, "Webhook-Timestamp": {stamp}, "Webhook-Signature": {"v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))}}
	if resp, err := http.DefaultClient.Do(r); err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("a message of another service: %+v, %v", resp, err)
	}
	eventually(t, "its event is recorded", func() bool { return recorded() == 4 })

	if m.mustReject(t, events.VerbAuthAdd, events.AddPrincipal{Kind: "publisher", Name: "github"}) == "" {
		t.Error("a publisher can speak for the forge")
	}
	var removed events.ConnectionRemoved
	m.mustRequest(t, events.VerbConnectionRemove, events.RemoveConnection{Name: "github"}, &removed)
	if len(removed.Left) > 0 || forge.webhookURL != "" {
		t.Errorf("the webhook is still there: %q", removed.Left)
	}
}
