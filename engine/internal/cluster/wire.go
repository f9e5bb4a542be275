package cluster

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// wireVersion is the request and response format that this code writes, and the newest
// that it reads. Fields may be added but never change meaning.
const wireVersion = 1

// Request operations.
const (
	opDo        = "do"
	opState     = "state"
	opHeartbeat = "heartbeat"
	opProgress  = "progress"
)

// request is a request to the owner of a partition.
type request struct {
	Format    int                      `json:"f"`
	Op        string                   `json:"op"`
	Aggregate string                   `json:"agg,omitempty"`
	ID        string                   `json:"id,omitempty"`
	Input     *record.Input            `json:"in,omitempty"`
	Heard     bool                     `json:"heard,omitempty"` // Input.Listening is non-nil: empty (no listeners) differs from nil (unknown)
	Beat      *events.HeartbeatRequest `json:"beat,omitempty"`
	Tasks     []string                 `json:"tasks,omitempty"`
}

// response is the owner's response. For state and progress requests that succeed,
// Answer has only a status.
type response struct {
	Format   int               `json:"f"`
	Answer   events.Answer     `json:"answer"`
	State    json.RawMessage   `json:"state,omitempty"`
	V        int64             `json:"v,omitempty"`
	Progress map[string]string `json:"progress,omitempty"`
}

// partition returns the partition that the request targets.
func (r *request) partition() int { return events.Partition(r.Aggregate, r.ID) }

// encode returns the request as JSON, or an error if it exceeds the server's payload
// limit.
func (r *request) encode(most int64) ([]byte, error) {
	r.Format = wireVersion
	r.Heard = r.Input != nil && r.Input.Listening != nil
	p, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	if int64(len(p)) > most {
		return nil, fmt.Errorf("cannot forward the command to the engine that owns its partition: %d bytes exceeds the NATS server's limit of %d", len(p), most)
	}
	return p, nil
}

// versionError reports an unsupported wire format from another engine.
type versionError struct {
	what string
	got  int
}

func (e *versionError) Error() string {
	return fmt.Sprintf("the %s from another engine has format %d, but this engine supports 1 to %d: upgrade all engines to the same version", e.what, e.got, wireVersion)
}

func decodeRequest(p []byte) (*request, error) {
	var r request
	if err := json.Unmarshal(p, &r); err != nil {
		return nil, fmt.Errorf("cannot parse the request from another engine: %w", err)
	}
	if r.Format < 1 || r.Format > wireVersion {
		return nil, &versionError{"request", r.Format}
	}
	if r.Heard && r.Input != nil && r.Input.Listening == nil {
		r.Input.Listening = []string{}
	}
	switch {
	case r.Op == opDo && r.Input != nil && r.Input.Complete(), r.Op == opState, r.Op == opHeartbeat && r.Beat != nil, r.Op == opProgress:
		return &r, nil
	case r.Op == opDo || r.Op == opHeartbeat:
		return nil, errors.New("the request from another engine is incomplete")
	}
	return nil, fmt.Errorf("another engine requested unknown operation %.40q: upgrade all engines to the same version", r.Op)
}

func decodeResponse(p []byte) (*response, error) {
	var r response
	if err := json.Unmarshal(p, &r); err != nil {
		return nil, fmt.Errorf("cannot parse the response from another engine: %w", err)
	}
	if r.Format < 1 || r.Format > wireVersion {
		return nil, &versionError{"response", r.Format}
	}
	return &r, nil
}

// loadState reads the state of an aggregate; nil when there is none.
func loadState(typ string, p json.RawMessage) (any, error) {
	if len(p) == 0 || string(p) == "null" {
		return nil, nil
	}
	return env.Load(typ, p)
}
