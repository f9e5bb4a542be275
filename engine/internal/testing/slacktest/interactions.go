package slacktest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/gorilla/websocket"
)

// socket is an open Socket Mode connection.
type socket struct {
	conn   *websocket.Conn
	outbox chan any
}

// handleSocket serves a Socket Mode connection. It sends a hello, pings, and
// envelopes, and reads acknowledgments.
func (s *Server) handleSocket(w http.ResponseWriter, r *http.Request) {
	unlock := s.lockForUpdate()
	known := s.tickets[r.PathValue("ticket")]
	delete(s.tickets, r.PathValue("ticket"))
	unlock()
	if !known {
		http.Error(w, "no such ticket", http.StatusNotFound)
		return
	}
	conn, err := (&websocket.Upgrader{CheckOrigin: func(*http.Request) bool { return true }}).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	one := &socket{conn, make(chan any, 100)}
	one.outbox <- map[string]any{"type": "hello", "num_connections": 1, "debug_info": map[string]any{"approximate_connection_time": 18060}}
	go func() {
		ping := time.NewTicker(5 * time.Second)
		defer ping.Stop()
		for {
			select {
			case m, more := <-one.outbox:
				if !more || conn.WriteJSON(m) != nil {
					conn.Close()
					return
				}
			case <-ping.C:
				_ = conn.WriteControl(websocket.PingMessage, []byte("p"), time.Now().Add(time.Second))
			}
		}
	}()
	unlock = s.lockForUpdate()
	s.sockets = append(s.sockets, one)
	unlock()
	for {
		var ack struct {
			ID string `json:"envelope_id"`
		}
		if err := conn.ReadJSON(&ack); err != nil {
			s.removeSocket(one)
			return
		}
		unlock := s.lockForUpdate()
		s.acked[ack.ID] = true
		unlock()
	}
}

func (s *Server) removeSocket(one *socket) {
	defer s.lockForUpdate()()
	for i, o := range s.sockets {
		if o == one {
			s.sockets = append(s.sockets[:i:i], s.sockets[i+1:]...)
			close(one.outbox)
		}
	}
}

// Sockets returns the number of open Socket Mode connections.
func (s *Server) Sockets() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.sockets)
}

// Disconnect sends a disconnect warning on the oldest socket. If reason is empty, it
// closes all sockets immediately instead.
func (s *Server) Disconnect(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range s.sockets {
		if reason != "" {
			one.outbox <- map[string]any{"type": "disconnect", "reason": reason}
			return
		}
		close(one.outbox)
		one.conn.Close()
	}
	s.sockets = nil
}

// deliverPayload sends a payload over the newest socket, or over HTTP if none is
// open, and waits for the acknowledgment.
func (s *Server) deliverPayload(kind string, payload map[string]any, form url.Values) {
	s.t.Helper()
	unlock := s.lockForUpdate()
	s.lastID++
	id := fmt.Sprintf("e%d", s.lastID)
	n := len(s.sockets)
	if n > 0 {
		s.sockets[n-1].outbox <- map[string]any{"type": kind, "envelope_id": id, "payload": payload, "accepts_response_payload": true}
	}
	unlock()
	if n > 0 {
		s.Until("an acknowledgement of "+kind, func() bool { s.mu.Lock(); defer s.mu.Unlock(); return s.acked[id] })
		return
	}
	if s.Deliver == nil {
		s.t.Fatalf("nobody takes %s", kind)
	}
	if status := s.Deliver(Signed(Secret, time.Now(), form)); status != http.StatusOK {
		s.t.Errorf("%s is answered %d", kind, status)
	}
}

func (s *Server) sendInteraction(payload map[string]any) {
	s.t.Helper()
	text, _ := json.Marshal(payload)
	s.deliverPayload("interactive", payload, url.Values{"payload": {string(text)}})
}

func (s *Server) responseURL(user string) string {
	return strings.TrimSuffix(s.URL, "/api") + "/respond/" + user
}

// Click presses a message's button as user. It returns a function that redelivers
// the same click.
func (s *Server) Click(user string, m Message, action string) (redeliver func()) {
	s.t.Helper()
	button := m.findButton(action)
	if button == nil {
		s.t.Fatalf("there is no button %s in %s", action, m.Shown())
	}
	unlock := s.lockForUpdate()
	s.lastID++
	stamp := fmt.Sprintf("1764000009.%06d", s.lastID)
	unlock()
	container := map[string]any{"type": "message", "message_ts": m.TS, "channel_id": m.Channel, "is_ephemeral": m.To != ""}
	payload := map[string]any{"type": "block_actions", "team": map[string]any{"id": Team}, "user": map[string]any{"id": user, "team_id": Team},
		"channel": map[string]any{"id": m.Channel}, "container": container, "trigger_id": "t." + stamp, "response_url": s.responseURL(user),
		"actions": []any{map[string]any{"type": "button", "action_id": action, "block_id": "b", "value": button["value"], "action_ts": stamp}}}
	s.sendInteraction(payload)
	return func() { s.sendInteraction(payload) }
}

// Submit fills in and submits the most recent dialog.
func (s *Server) Submit(user, block, field, text string) {
	s.t.Helper()
	s.Until("a dialog", func() bool { s.mu.Lock(); defer s.mu.Unlock(); return len(s.dialogs) > 0 })
	s.mu.Lock()
	dialog := s.dialogs[len(s.dialogs)-1]
	s.mu.Unlock()
	view := map[string]any{"id": dialog["id"], "type": "modal", "callback_id": dialog["callback_id"], "private_metadata": dialog["private_metadata"],
		"state": map[string]any{"values": map[string]any{block: map[string]any{field: map[string]any{"type": "plain_text_input", "value": text}}}}}
	s.sendInteraction(map[string]any{"type": "view_submission", "team": map[string]any{"id": Team}, "user": map[string]any{"id": user, "team_id": Team}, "view": view})
}

// Command runs /penstock as user and returns the ephemeral response.
func (s *Server) Command(user, text string) Message {
	s.t.Helper()
	return s.CommandIn("", Team, user, text)
}

// CommandIn is Command in a given workspace. enterprise is its Enterprise Grid
// organization, or "".
func (s *Server) CommandIn(enterprise, team, user, text string) Message {
	s.t.Helper()
	before := len(s.Private(user))
	fields := map[string]string{"command": "/penstock", "text": text, "enterprise_id": enterprise, "team_id": team, "user_id": user, "channel_id": "C1", "response_url": s.responseURL(user), "trigger_id": "t", "is_enterprise_install": "false"}
	form, payload := url.Values{}, map[string]any{}
	for name, value := range fields {
		form.Set(name, value)
		payload[name] = value
	}
	payload["is_enterprise_install"] = false
	s.deliverPayload("slash_commands", payload, form)
	return s.Answer(user, before)
}

// Answer waits for and returns a user's nth ephemeral response, counting from 0.
func (s *Server) Answer(user string, n int) Message {
	s.t.Helper()
	s.Until("a private answer to "+user, func() bool { return len(s.Private(user)) > n })
	return s.Private(user)[n]
}
