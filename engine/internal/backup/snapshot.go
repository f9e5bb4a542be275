package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// This file implements JetStream's snapshot and restore protocol, which the client
// library lacks.

const (
	chunkSize  = 128 << 10 // requested size; below any server's message size limit
	windowSize = 8 << 20
	// stallTimeout is how long a transfer may make no progress.
	stallTimeout = 30 * time.Second
)

// apiError is an error response from the server.
type apiError jetstream.APIError

func (e *apiError) Error() string { return e.Description }
func (e *apiError) Unwrap() error { return (*jetstream.APIError)(e) }

// apiRequest sends a JetStream API request and decodes the response.
func apiRequest(ctx context.Context, nc *nats.Conn, subject string, request, answer any) error {
	p, err := json.Marshal(request)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	m, err := nc.RequestWithContext(limited, subject, p)
	if err != nil {
		return err
	}
	return decodeResponse(m, answer)
}

func decodeResponse(m *nats.Msg, answer any) error {
	var failed struct {
		Error *apiError `json:"error"`
	}
	if err := json.Unmarshal(m.Data, &failed); err != nil {
		return fmt.Errorf("cannot parse the server's response: %w", err)
	}
	if failed.Error != nil {
		return failed.Error
	}
	return json.Unmarshal(m.Data, answer)
}

// snapshot calls fn with each chunk of a stream's snapshot, and returns the stream's
// configuration and state.
func snapshot(ctx context.Context, nc *nats.Conn, stream string, consumers bool, fn func(chunk []byte) error) (config, state json.RawMessage, err error) {
	inbox := nc.NewRespInbox()
	sub, err := nc.SubscribeSync(inbox)
	if err != nil {
		return nil, nil, err
	}
	defer sub.Unsubscribe()
	var response struct {
		Config json.RawMessage `json:"config"`
		State  json.RawMessage `json:"state"`
	}
	request := map[string]any{"deliver_subject": inbox, "no_consumers": !consumers, "chunk_size": chunkSize, "window_size": windowSize, "jsck": true}
	if err := apiRequest(ctx, nc, "$JS.API.STREAM.SNAPSHOT."+stream, request, &response); err != nil {
		return nil, nil, err
	}
	for {
		limited, cancel := context.WithTimeout(ctx, stallTimeout)
		m, err := sub.NextMsgWithContext(limited)
		cancel()
		if err != nil {
			return nil, nil, fmt.Errorf("the server stopped sending: %w", err)
		}
		if status := m.Header.Get("Status"); status >= "400" {
			return nil, nil, fmt.Errorf("the server aborted the snapshot: %s %s", status, m.Header.Get("Description"))
		}
		if len(m.Data) == 0 {
			return response.Config, response.State, nil
		}
		if err := fn(m.Data); err != nil {
			return nil, nil, err
		}
		if m.Reply != "" { // acknowledge the chunk so that the server sends more
			if err := nc.Publish(m.Reply, nil); err != nil {
				return nil, nil, err
			}
		}
	}
}

// streamRestore is a stream restore in progress.
type streamRestore struct {
	nc      *nats.Conn
	subject string
}

// startRestore starts restoring a stream, which must not exist.
func startRestore(ctx context.Context, nc *nats.Conn, stream string, config, state json.RawMessage) (*streamRestore, error) {
	var response struct {
		To string `json:"deliver_subject"`
	}
	request := map[string]any{"config": config, "state": state}
	if err := apiRequest(ctx, nc, "$JS.API.STREAM.RESTORE."+stream, request, &response); err != nil {
		return nil, err
	}
	if response.To == "" {
		return nil, errors.New("the server's response has no subject to send the snapshot to")
	}
	return &streamRestore{nc: nc, subject: response.To}, nil
}

// send sends a piece of the snapshot.
func (r *streamRestore) send(ctx context.Context, piece []byte) error {
	for len(piece) > 0 {
		n := min(len(piece), chunkSize)
		m, err := r.request(ctx, piece[:n])
		if err != nil {
			return err
		}
		if len(m.Data) > 0 { // the server has ended the restore
			if err := decodeResponse(m, &struct{}{}); err != nil {
				return err
			}
			return errors.New("the server ended the restore before all data was sent")
		}
		piece = piece[n:]
	}
	return nil
}

func (r *streamRestore) request(ctx context.Context, p []byte) (*nats.Msg, error) {
	limited, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	return r.nc.RequestWithContext(limited, r.subject, p)
}

// finish signals the end of the snapshot and returns the restored stream's state.
func (r *streamRestore) finish(ctx context.Context) (State, error) {
	var answer struct {
		State State `json:"state"`
	}
	m, err := r.request(ctx, nil)
	if err != nil {
		return State{}, err
	}
	return answer.State, decodeResponse(m, &answer)
}
