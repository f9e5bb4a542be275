package slack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

// Socket Mode timing.
const (
	silence  = time.Minute      // Slack sends a ping every few seconds
	farewell = 15 * time.Second // from Slack's disconnect warning to the close
	steady   = time.Minute      // a connection that lasts this long resets the backoff
	longest  = 5 * time.Minute
)

// Listen receives clicks and commands over an outbound Socket Mode connection until
// ctx is canceled. Slack closes the connection every few hours and warns first, so
// the replacement is open in time. With several engines, Slack delivers each click
// to any one of them.
func (a *App) Listen(ctx context.Context) {
	var open sync.WaitGroup
	defer open.Wait()
	for pause := time.Duration(0); ctx.Err() == nil; {
		began := time.Now()
		s, err := a.open(ctx)
		if err == nil {
			open.Go(func() { s.read(ctx) })
			select {
			case <-s.leaving:
			case <-ctx.Done():
			}
		} else if ctx.Err() == nil {
			a.o.Heard(err)
			a.o.Log.Warn("cannot connect to Slack in Socket Mode, so buttons and commands may not work; retrying", "error", err)
		}
		if err == nil && time.Since(began) >= steady {
			pause = 0
			continue
		}
		repeat.Pause(ctx, pause)
		pause = min(2*pause+a.pace.every, longest)
	}
}

// socket is one Socket Mode connection to Slack.
type socket struct {
	*App
	conn    *websocket.Conn
	leave   sync.Once
	leaving chan struct{} // closed when a replacement connection is needed
	work    sync.WaitGroup
}

func (a *App) open(ctx context.Context) (*socket, error) {
	api, err := a.api()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	_, address, err := api.StartSocketModeContext(ctx)
	if err != nil {
		return nil, a.judge(err, "")
	}
	conn, answer, err := websocket.DefaultDialer.DialContext(ctx, address, nil)
	if answer != nil {
		answer.Body.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open the WebSocket to Slack: %w", err)
	}
	conn.SetReadLimit(1 << 20)
	return &socket{App: a, conn: conn, leaving: make(chan struct{})}, nil
}

// envelope is a Socket Mode message from Slack.
type envelope struct {
	Type    string          `json:"type"`
	ID      string          `json:"envelope_id"`
	Reason  string          `json:"reason"`
	Payload json.RawMessage `json:"payload"`
}

// readLoop handles messages until the connection closes.
func (s *socket) read(ctx context.Context) {
	defer s.work.Wait()
	defer s.conn.Close()
	defer s.gone()
	end := context.AfterFunc(ctx, func() { s.conn.Close() })
	defer end()
	last := time.Time{} // set after Slack's disconnect warning
	alive := func() {
		until := time.Now().Add(silence)
		if !last.IsZero() {
			until = last
		}
		_ = s.conn.SetReadDeadline(until) // fails only on a closed socket, which the next read reports
	}
	pong := s.conn.PingHandler()
	s.conn.SetPingHandler(func(data string) error {
		alive()
		return pong(data)
	})
	for {
		alive()
		var e envelope
		if err := s.conn.ReadJSON(&e); err != nil {
			if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
				s.o.Log.Warn("cannot decode Slack message", "error", wrong)
				continue
			}
			return
		}
		s.o.Heard(nil)
		switch {
		case e.Type == "disconnect":
			last = time.Now().Add(farewell)
			s.gone()
		case e.ID != "":
			s.take(ctx, e)
		}
	}
}

func (s *socket) gone() { s.leave.Do(func() { close(s.leaving) }) }

// handleEnvelope acknowledges a message and processes it in the background. Slack
// waits 3 seconds for the acknowledgment, and may resend the message if none
// arrives.
func (s *socket) take(ctx context.Context, e envelope) {
	_ = s.conn.SetWriteDeadline(time.Now().Add(3 * time.Second))
	if err := s.conn.WriteJSON(map[string]string{"envelope_id": e.ID}); err != nil {
		s.o.Log.Warn("cannot acknowledge Slack message; Slack may report a failure although the action is processed", "error", err)
	}
	s.work.Go(func() {
		switch e.Type {
		case "interactive":
			s.interacted(ctx, e.Payload)
		case "slash_commands":
			s.commanded(ctx, e.Payload)
		}
	})
}

// HasSocket reports whether a connection has the app-level token that Socket Mode
// requires. Without one, Slack sends HTTP requests to the server.
func HasSocket(c connect.Connection) bool { return c.Secrets[connect.SecretApp] != "" }
