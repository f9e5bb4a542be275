package engine

import (
	"context"
	"sync"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/channels"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// runChannels notifies channels about the runs that they subscribe to and sends
// digests, until ctx is done. It is idle while no channel subscribes to runs.
func (e *Engine) runChannels(ctx context.Context) {
	log := e.o.Log.With("mirror", "channels")
	memory := connect.NewMemory(e.mirrorState, "channels")
	for ctx.Err() == nil {
		wanted := e.defs.Current().AboutRuns()
		running, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		if wanted {
			m := e.newChannelMirror()
			all.Go(func() {
				connect.Run(running, connect.Options{Mirror: m, Memory: memory, Ask: e.callAsEngine, Log: log})
			})
			all.Go(func() { m.Digests(running) })
		} else if err := memory.Forget(ctx); err != nil && ctx.Err() == nil {
			log.Warn("cannot reset the position of channel notifications; a channel that subscribes to runs later may receive old events", "error", err)
		}
		for ctx.Err() == nil && e.defs.Current().AboutRuns() == wanted {
			select {
			case <-e.channelsChanged:
			case <-ctx.Done():
			}
		}
		stop()
		all.Wait()
	}
}

func (e *Engine) newChannelMirror() *channels.Mirror {
	return channels.New(channels.Options{Catalog: e.defs.Current, Ask: e.callAsEngine, News: e.mirrorState, Link: e.runURL, Skip: service.MessageWorkflow, Log: e.o.Log,
		State: func(ctx context.Context, id string) (*run.State, error) {
			state, _, err := e.peers.State(ctx, record.Run, id)
			st, _ := state.(*run.State)
			return st, err
		},
		Tell: func(ctx context.Context, id, key string, tell record.Tell) error {
			return errorUnlessDone(e.svc.Tell(ctx, id, key, tell))
		},
		Post: func(ctx context.Context, key, title string, tell record.Tell) error {
			_, a := e.svc.Post(ctx, service.Principal{Kind: bus.KindAdmin, Name: "penstock", Via: "engine"}, key, title, tell)
			return errorUnlessDone(a)
		}})
}

// errorUnlessDone returns a as an error, or nil if the command needs no retry.
func errorUnlessDone(a events.Answer) error {
	switch a.Status {
	case events.StatusApplied, events.StatusAlready, events.StatusStale:
		return nil
	}
	return answerToError(a)
}
