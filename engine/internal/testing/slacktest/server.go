// Package slacktest provides a fake server that implements Slack's documented
// protocol: messages, ephemeral responses, dialogs, Socket Mode, and signed
// requests.
package slacktest

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"
)

// The credentials and team ID that the server accepts.
const (
	BotToken = "xoxb-test"
	AppToken = "xapp-test"
	Secret   = "signing-secret"
	Team     = "T1"
)

// Message is a message as stored by Slack.
type Message struct {
	Channel, TS, Thread string
	Text                string
	Blocks              []Block
	Broadcast           bool
	Edits               int
	To                  string // the recipient of an ephemeral response
}

// Block is a Block Kit block.
type Block map[string]any

// Server is a fake Slack workspace.
type Server struct {
	URL string // base URL of the API
	// Deliver handles the requests that Slack sends when no socket is open, and returns
	// the HTTP status.
	Deliver func(header http.Header, body []byte) int

	t  testing.TB
	mu sync.Mutex
	// changed is closed and replaced on every state change.
	changed        chan struct{}
	channels       map[string]string // error by channel; "" if the app is a member
	messages       []*Message
	ephemeral      []*Message
	dialogs        []map[string]any
	queuedFailures map[string][]Failure
	callCounts     map[string]int
	lastID         int
	sockets        []*socket
	tickets        map[string]bool
	acked          map[string]bool
}

// Failure is an error response to inject.
type Failure struct {
	Status int    // HTTP status; 0 means 200
	Error  string // Slack error code
	After  string // Retry-After header
	Done   bool   // execute the request, and lose only its response
}

// New starts a workspace with one channel, C1, of which the app is a member.
func New(t testing.TB) *Server {
	s := &Server{t: t, changed: make(chan struct{}), channels: map[string]string{"C1": ""}, queuedFailures: map[string][]Failure{}, callCounts: map[string]int{},
		tickets: map[string]bool{}, acked: map[string]bool{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /api/{method}", s.handleAPI)
	mux.HandleFunc("POST /respond/{user}", s.handleResponseURL)
	mux.HandleFunc("GET /socket/{ticket}", s.handleSocket)
	web := httptest.NewServer(mux)
	s.URL = web.URL + "/api"
	t.Cleanup(func() {
		s.Disconnect("")
		web.Close()
	})
	return s
}

// Channel adds a channel. If refusal is not empty, messages to it fail with that
// Slack error.
func (s *Server) Channel(id, refusal string) {
	defer s.lockForUpdate()()
	s.channels[id] = refusal
}

// Fail queues failures for the next calls of a method. A zero Failure is a success.
func (s *Server) Fail(method string, with ...Failure) {
	defer s.lockForUpdate()()
	s.queuedFailures[method] = with
}

// lockForUpdate locks the state. It returns a function that unlocks it and wakes all
// waiters.
func (s *Server) lockForUpdate() func() {
	s.mu.Lock()
	return func() {
		close(s.changed)
		s.changed = make(chan struct{})
		s.mu.Unlock()
	}
}

// Until waits for cond to be true, checking it after each state change.
func (s *Server) Until(what string, cond func() bool) {
	s.t.Helper()
	timeout := time.After(20 * time.Second)
	for {
		s.mu.Lock()
		changed := s.changed
		s.mu.Unlock()
		if cond() {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			s.t.Fatalf("not in time: %s; there are %s", what, s.dumpMessages())
		}
	}
}

func (s *Server) dumpMessages() string {
	var b strings.Builder
	for _, m := range append(s.Messages(""), s.Private("")...) {
		fmt.Fprintf(&b, "\n%+v", m)
	}
	return b.String()
}

// Messages returns the top-level messages in a channel, or in all channels if
// channel is empty.
func (s *Server) Messages(channel string) []Message {
	return s.filterMessages(func(m *Message) bool { return m.Thread == "" && (channel == "" || m.Channel == channel) })
}

// Replies returns the messages in a thread.
func (s *Server) Replies(ts string) []Message {
	return s.filterMessages(func(m *Message) bool { return m.Thread == ts })
}

func (s *Server) filterMessages(wanted func(*Message) bool) (found []Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.messages {
		if wanted(m) {
			found = append(found, *m)
		}
	}
	return found
}

// Private returns the ephemeral responses to a user, or to all users if user is
// empty.
func (s *Server) Private(user string) (found []Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.ephemeral {
		if user == "" || m.To == user {
			found = append(found, *m)
		}
	}
	return found
}

// Delete deletes a message, as a user would.
func (s *Server) Delete(ts string) {
	defer s.lockForUpdate()()
	for i, m := range s.messages {
		if m.TS == ts {
			s.messages = append(s.messages[:i], s.messages[i+1:]...)
			return
		}
	}
}

// Calls returns the number of times a method was called.
func (s *Server) Calls(method string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.callCounts[method]
}

// handleAPI serves a Web API request.
func (s *Server) handleAPI(w http.ResponseWriter, r *http.Request) {
	method := r.PathValue("method")
	args, token := parseRequest(r)
	defer s.lockForUpdate()()
	s.callCounts[method]++
	var failure Failure
	if next := s.queuedFailures[method]; len(next) > 0 {
		failure, s.queuedFailures[method] = next[0], next[1:]
	}
	answer := map[string]any{"ok": false, "error": failure.Error}
	if failure == (Failure{}) || failure.Done {
		answer = s.executeMethod(method, token, args)
	}
	if failure.After != "" {
		w.Header().Set("Retry-After", failure.After)
	}
	w.Header().Set("Content-Type", "application/json")
	if failure.Status != 0 {
		w.WriteHeader(failure.Status)
		return
	}
	json.NewEncoder(w).Encode(answer)
}

// parseRequest returns a request's form or JSON parameters, and its token.
func parseRequest(r *http.Request) (args map[string]any, token string) {
	token = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	args = map[string]any{}
	if strings.HasPrefix(r.Header.Get("Content-Type"), "application/json") {
		json.NewDecoder(r.Body).Decode(&args)
		return args, token
	}
	r.ParseForm()
	for name := range r.PostForm {
		args[name] = r.PostForm.Get(name)
	}
	if form := r.PostForm.Get("token"); form != "" {
		token = form
	}
	return args, token
}

func (s *Server) executeMethod(method, token string, args map[string]any) map[string]any {
	wrong := func(code string) map[string]any { return map[string]any{"ok": false, "error": code} }
	if want := map[bool]string{true: AppToken, false: BotToken}[method == "apps.connections.open"]; token != want {
		return wrong("invalid_auth")
	}
	arg := func(name string) string { text, _ := args[name].(string); return text }
	switch method {
	case "auth.test":
		return map[string]any{"ok": true, "team": "Acme", "team_id": Team, "user_id": "UBOT"}
	case "apps.connections.open":
		s.lastID++
		ticket := fmt.Sprint(s.lastID)
		s.tickets[ticket] = true
		return map[string]any{"ok": true, "url": "ws" + strings.TrimSuffix(strings.TrimPrefix(s.URL, "http"), "/api") + "/socket/" + ticket}
	case "views.open":
		view, _ := args["view"].(map[string]any)
		if arg("trigger_id") == "" || view == nil {
			return wrong("invalid_arguments")
		}
		s.lastID++
		view["id"] = fmt.Sprintf("V%d", s.lastID)
		s.dialogs = append(s.dialogs, view)
		return map[string]any{"ok": true, "view": view}
	case "chat.postMessage", "chat.update":
		channel := arg("channel")
		if user, direct := strings.CutPrefix(channel, "U"); direct && method == "chat.postMessage" { // only this method accepts a user ID
			channel = "D" + user
			s.channels[channel] = ""
		}
		refusal, there := s.channels[channel]
		if !there {
			refusal = "channel_not_found"
		}
		m := &Message{Channel: channel, Thread: arg("thread_ts"), Text: arg("text"), Broadcast: arg("reply_broadcast") == "true"}
		if blocks := arg("blocks"); blocks != "" && json.Unmarshal([]byte(blocks), &m.Blocks) != nil {
			refusal = "invalid_blocks_format"
		}
		if why := checkMessageLimits(m); why != "" && refusal == "" {
			s.t.Errorf("%s: %s", method, why)
			refusal = "invalid_blocks"
		}
		if refusal != "" {
			return wrong(refusal)
		}
		return s.storeMessage(m, arg("ts"), method == "chat.update")
	}
	return wrong("unknown_method")
}

func (s *Server) storeMessage(m *Message, ts string, update bool) map[string]any {
	if update {
		for _, old := range s.messages {
			if old.Channel == m.Channel && old.TS == ts {
				old.Text, old.Blocks, old.Edits = m.Text, m.Blocks, old.Edits+1
				return map[string]any{"ok": true, "channel": m.Channel, "ts": ts, "text": m.Text}
			}
		}
		return map[string]any{"ok": false, "error": "message_not_found"}
	}
	s.lastID++
	m.TS = fmt.Sprintf("1764000000.%06d", s.lastID)
	s.messages = append(s.messages, m)
	return map[string]any{"ok": true, "channel": m.Channel, "ts": m.TS}
}

// handleResponseURL receives an ephemeral response.
func (s *Server) handleResponseURL(w http.ResponseWriter, r *http.Request) {
	var m struct {
		Text            string
		Blocks          []Block
		ResponseType    string `json:"response_type"`
		ReplaceOriginal bool   `json:"replace_original"`
	}
	json.NewDecoder(r.Body).Decode(&m)
	defer s.lockForUpdate()()
	one := &Message{To: r.PathValue("user"), Text: m.Text, Blocks: m.Blocks}
	if why := checkMessageLimits(one); why != "" || m.ResponseType != "ephemeral" {
		s.t.Errorf("a private answer: %s, response_type %q", why, m.ResponseType)
	}
	s.lastID++
	one.TS = fmt.Sprintf("1764000000.%06d", s.lastID)
	s.ephemeral = append(s.ephemeral, one)
	fmt.Fprint(w, "ok")
}

// Signed returns the headers and body of a request as Slack would sign it at the
// given time.
func Signed(secret string, at time.Time, form url.Values) (http.Header, []byte) {
	body, stamp := form.Encode(), fmt.Sprint(at.Unix())
	sum := hmac.New(sha256.New, []byte(secret))
	fmt.Fprintf(sum, "v0:%s:%s", stamp, body)
	h := http.Header{}
	h.Set("Content-Type", "application/x-www-form-urlencoded")
	h.Set("X-Slack-Request-Timestamp", stamp)
	h.Set("X-Slack-Signature", "v0="+hex.EncodeToString(sum.Sum(nil)))
	return h, []byte(body)
}
