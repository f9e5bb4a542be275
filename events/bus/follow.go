package bus

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
)

// FollowOptions filters events. An event must match every field that is set.
type FollowOptions struct {
	Types       []string // patterns for events.MatchType; empty matches every type
	Run         string
	Environment string
	Workflow    string
	// After is the cursor to resume from: all later events are delivered first. 0
	// delivers only new events.
	After uint64
	// OnCursor is called after each event is handled or skipped, with the cursor to
	// resume from after a restart. It may be nil.
	OnCursor func(cursor uint64)
}

const (
	followBuffer       = 4096             // live events that can queue for the callback
	followIdleInterval = 30 * time.Second // idle time before checking with the engine for missed events
	followPageSize     = 500
	dedupWindowSize    = 8192 // events remembered to drop duplicates
)

// Follow calls fn for each event that Penstock reports, one at a time in storage
// order. It runs until ctx is done or fn fails, and returns the context's cause or
// fn's error. After a lost connection, or if fn falls behind the live stream, it first
// fetches the missed events. An event is delivered twice only if the program restarts
// with an older cursor.
func (c *Conn) Follow(ctx context.Context, o FollowOptions, fn func(context.Context, *events.Event) error) error {
	if c.cred.Kind == KindWorker || c.cred.Kind == KindPublisher {
		return deniedError("follow: the credential of %s %q cannot follow events; use a user credential", c.cred.Kind, c.cred.Name)
	}
	f := &follower{conn: c, o: o, fn: fn, cursor: o.After, live: make(chan *nats.Msg, followBuffer)}
	resync, done := c.resyncs.subscribe()
	defer done()
	sub, err := c.nc.ChanSubscribe("penstock.live.>", f.live)
	if err != nil {
		return fmt.Errorf("follow: %w", err)
	}
	defer sub.Unsubscribe()
	if err := f.initCursor(ctx); err != nil {
		return err
	}
	idle := time.NewTicker(followIdleInterval)
	defer idle.Stop()
	for quiet := false; ; {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case m := <-f.live:
			quiet = false
			err = f.handleLive(ctx, m)
		case <-resync:
			err = f.catchUp(ctx, 0)
		case <-idle.C:
			if quiet { // no events since the previous tick
				err = f.catchUp(ctx, 0)
			}
			quiet = true
		}
		if err != nil {
			return err
		}
	}
}

type follower struct {
	conn   *Conn
	o      FollowOptions
	fn     func(context.Context, *events.Event) error
	cursor uint64 // sequence of the last handled event
	live   chan *nats.Msg

	seen  map[string]bool
	order []string // keys of seen, oldest first
}

// initCursor catches up from the cursor or, without one, starts at the end of the stream.
func (f *follower) initCursor(ctx context.Context) error {
	if f.cursor > 0 {
		return f.catchUp(ctx, 0)
	}
	var page events.EventPage
	if _, err := f.conn.Request(ctx, events.VerbEvents, events.ReadEvents{End: true}, &page); err != nil {
		return fmt.Errorf("follow: %w", err)
	}
	f.advanceCursor(page.Next)
	return nil
}

// handleLive handles a live event, first fetching any earlier events that were missed.
func (f *follower) handleLive(ctx context.Context, m *nats.Msg) error {
	seq, err := strconv.ParseUint(m.Header.Get("Nats-Sequence"), 10, 64)
	if err != nil {
		return nil // ignore a message that did not come from the event stream
	}
	if seq > f.cursor+1 {
		if err := f.catchUp(ctx, seq-1); err != nil {
			return err
		}
	}
	if seq <= f.cursor {
		return nil
	}
	e, err := events.Parse(m.Header, m.Data)
	if err != nil {
		f.conn.log.Warn("skipped an unreadable event", "subject", m.Subject, "error", err)
	} else if err := f.handle(ctx, e); err != nil {
		return err
	}
	f.advanceCursor(seq)
	return nil
}

// catchUp fetches all events after the cursor from the engine, at least through known,
// a sequence that is known to exist.
func (f *follower) catchUp(ctx context.Context, known uint64) error {
	for empty := 0; ; {
		ask := events.ReadEvents{After: f.cursor, Run: f.o.Run, Types: f.o.Types, Limit: followPageSize}
		if f.cursor < known {
			ask.Wait = 500 // the engine's view of the stream may be a moment behind
		}
		var page events.EventPage
		if _, err := f.conn.Request(ctx, events.VerbEvents, ask, &page); err != nil {
			return fmt.Errorf("follow: %w", err)
		}
		for i := range page.Events {
			if err := f.handle(ctx, &page.Events[i]); err != nil {
				return err
			}
		}
		if page.Next > f.cursor {
			f.advanceCursor(page.Next)
			empty = 0
			continue
		}
		if empty++; f.cursor >= known || empty == 10 {
			return nil // if the cursor is still before known, the events in the gap are gone permanently
		}
	}
}

func (f *follower) advanceCursor(cursor uint64) {
	if cursor <= f.cursor {
		return
	}
	f.cursor = cursor
	if f.o.OnCursor != nil {
		f.o.OnCursor(cursor)
	}
}

// handle calls fn if e matches the filter and is not a duplicate.
func (f *follower) handle(ctx context.Context, e *events.Event) error {
	if !f.matches(e) {
		return nil
	}
	key := e.Source + "\x00" + e.ID
	if f.seen[key] {
		return nil
	}
	if err := f.fn(ctx, e); err != nil {
		return err
	}
	if f.seen == nil {
		f.seen = map[string]bool{}
	}
	f.seen[key] = true
	if f.order = append(f.order, key); len(f.order) > dedupWindowSize {
		delete(f.seen, f.order[0])
		f.order = f.order[1:]
	}
	return nil
}

func (f *follower) matches(e *events.Event) bool {
	if !events.MatchTypes(f.o.Types, e.Type) {
		return false
	}
	if cmp.Or(f.o.Run, f.o.Environment, f.o.Workflow) == "" {
		return true
	}
	h, err := events.DecodeHappening(e)
	if err != nil {
		return false
	}
	return (f.o.Run == "" || h.Run == f.o.Run || slices.Contains(h.Runs, f.o.Run)) &&
		(f.o.Environment == "" || h.Environment == f.o.Environment || slices.Contains(h.Environments, f.o.Environment)) &&
		(f.o.Workflow == "" || h.Workflow == f.o.Workflow)
}
