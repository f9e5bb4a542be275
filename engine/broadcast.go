package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// acceptLocalClock makes this engine trust its clock and resume timers.
func (e *Engine) acceptLocalClock() events.EngineClock {
	held := e.owner.ClockHeld()
	e.owner.AcceptClock()
	return events.EngineClock{Instance: e.o.Instance, Held: held}
}

// acceptAllClocks makes every engine trust its clock.
func (e *Engine) acceptAllClocks(ctx context.Context) ([]events.EngineClock, error) {
	all := []events.EngineClock{e.acceptLocalClock()}
	got, err := e.peers.Gather(ctx, topicClock, nil, e.peerCount(), broadcastTimeout)
	for _, p := range got {
		var c events.EngineClock
		if err := json.Unmarshal(p, &c); err != nil {
			return all, fmt.Errorf("cannot decode the response of another engine: %w", err)
		}
		all = append(all, c)
	}
	return all, err
}

// epochTimeout is how long an engine may take to determine which records were lost.
const epochTimeout = 25 * time.Second

// epochRequest asks the other engines to list or resume their stopped partitions.
type epochRequest struct {
	By      string          `json:"by"`
	Request events.NewEpoch `json:"request"`
}

// epochResponse is one engine's response to an epochRequest.
type epochResponse struct {
	Instance string         `json:"instance"`
	Epochs   []events.Epoch `json:"epochs,omitempty"`
	Error    string         `json:"error,omitempty"`
}

// handleEpochRequest responds to a peer's epochRequest.
func (e *Engine) handleEpochRequest(ctx context.Context, body []byte) (any, error) {
	var q epochRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), epochTimeout) // longer than the usual timeout of peer requests
	defer cancel()
	list, err := e.svc.Epochs(ctx, q.By, q.Request)
	resp := epochResponse{Instance: e.o.Instance, Epochs: list}
	if err != nil {
		resp.Error = err.Error()
	}
	return resp, nil
}

// broadcastEpochRequest asks the other engines to list their stopped partitions or
// to resume one.
func (e *Engine) broadcastEpochRequest(ctx context.Context, by string, req events.NewEpoch) (list []events.Epoch, err error) {
	got, err := e.peers.Gather(ctx, topicEpoch, epochRequest{by, req}, e.peerCount(), epochTimeout)
	for _, p := range got {
		var resp epochResponse
		if fault := json.Unmarshal(p, &resp); fault != nil {
			return list, fmt.Errorf("cannot decode the response of another engine: %w", fault)
		}
		if resp.Error != "" {
			err = errors.Join(err, fmt.Errorf("engine %s: %s", resp.Instance, resp.Error))
		}
		list = append(list, resp.Epochs...)
	}
	return list, err
}

// peerCount returns the number of other live engines.
func (e *Engine) peerCount() int { return len(e.membership.Members()) - 1 }
