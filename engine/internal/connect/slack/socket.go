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
	socketReadTimeout     = time.Minute      // Slack sends a ping every few seconds
	disconnectGracePeriod = 15 * time.Second // time between Slack's disconnect warning and closing the connection
	stableConnectionAge   = time.Minute      // a connection that lasts this long resets the backoff
	maxReconnectDelay     = 5 * time.Minute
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
		s, err := a.dialSocket(ctx)
		if err == nil {
			open.Go(func() { s.readLoop(ctx) })
			select {
			case <-s.closing:
			case <-ctx.Done():
			}
		} else if ctx.Err() == nil {
			a.opts.Heard(err)
			a.opts.Log.Warn("cannot connect to Slack in Socket Mode, so buttons and commands may not work; retrying", "error", err)
		}
		if err == nil && time.Since(began) >= stableConnectionAge {
			pause = 0
			continue
		}
		repeat.Pause(ctx, pause)
		pause = min(2*pause+a.limiter.interval, maxReconnectDelay)
	}
}

// socket is one Socket Mode connection to Slack.
type socket struct {
	*App
	conn        *websocket.Conn
	closingOnce sync.Once
	closing     chan struct{} // closed when a replacement connection is needed
	handlers    sync.WaitGroup
}

func (a *App) dialSocket(ctx context.Context) (*socket, error) {
	api, err := a.newClient()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	_, address, err := api.StartSocketModeContext(ctx)
	if err != nil {
		return nil, a.classifyError(err, "")
	}
	conn, answer, err := websocket.DefaultDialer.DialContext(ctx, address, nil)
	if answer != nil {
		answer.Body.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open the WebSocket to Slack: %w", err)
	}
	conn.SetReadLimit(1 << 20)
	return &socket{App: a, conn: conn, closing: make(chan struct{})}, nil
}

// envelope is a Socket Mode message from Slack.
type envelope struct {
	Type    string          `json:"type"`
	ID      string          `json:"envelope_id"`
	Reason  string          `json:"reason"`
	Payload json.RawMessage `json:"payload"`
}

// readLoop handles messages until the connection closes.
func (s *socket) readLoop(ctx context.Context) {
	defer s.handlers.Wait()
	defer s.conn.Close()
	defer s.markClosing()
	end := context.AfterFunc(ctx, func() { s.conn.Close() })
	defer end()
	closeBy := time.Time{} // set after Slack's disconnect warning
	extendDeadline := func() {
		until := time.Now().Add(socketReadTimeout)
		if !closeBy.IsZero() {
			until = closeBy
		}
		_ = s.conn.SetReadDeadline(until) // fails only on a closed socket, which the next read reports
	}
	pong := s.conn.PingHandler()
	s.conn.SetPingHandler(func(data string) error {
		extendDeadline()
		return pong(data)
	})
	for {
		extendDeadline()
		var e envelope
		if err := s.conn.ReadJSON(&e); err != nil {
			if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
				s.opts.Log.Warn("cannot decode Slack message", "error", wrong)
				continue
			}
			return
		}
		s.opts.Heard(nil)
		switch {
		case e.Type == "disconnect":
			closeBy = time.Now().Add(disconnectGracePeriod)
			s.markClosing()
		case e.ID != "":
			s.handleEnvelope(ctx, e)
		}
	}
}

func (s *socket) markClosing() { s.closingOnce.Do(func() { close(s.closing) }) }

// handleEnvelope acknowledges a message and processes it in the background. Slack
// waits 3 seconds for the acknowledgment, and may resend the message if none
// arrives.
func (s *socket) handleEnvelope(ctx context.Context, e envelope) {
	_ = s.conn.SetWriteDeadline(time.Now().Add(3 * time.Second))
	if err := s.conn.WriteJSON(map[string]string{"envelope_id": e.ID}); err != nil {
		s.opts.Log.Warn("cannot acknowledge Slack message; Slack may report a failure even though the action will be processed", "error", err)
	}
	s.handlers.Go(func() {
		switch e.Type {
		case "interactive":
			s.handleInteraction(ctx, e.Payload)
		case "slash_commands":
			s.handleCommand(ctx, e.Payload)
		}
	})
}

// HasSocket reports whether a connection has the app-level token that Socket Mode
// requires. Without one, Slack sends HTTP requests to the server.
func HasSocket(c connect.Connection) bool { return c.Secrets[connect.SecretApp] != "" }
