package audit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

const (
	maxNotes           = 1000 // queue capacity
	maxNotesPerMessage = 200  // notes in one message
)

// Notes writes actions that have no record to the audit log, in the order they are
// added.
type Notes struct {
	store    Store
	instance string
	log      *slog.Logger
	queue    chan Note // closed after Close

	mu      sync.Mutex
	dropped Note // last denial that did not fit in the queue; Count is the total
	closed  bool
	adding  sync.WaitGroup // callers of Add that may still queue a note

	cancel context.CancelFunc
	done   chan struct{}
}

// NewNotes starts the background writer. Close stops it.
func NewNotes(store Store, instance string, log *slog.Logger) *Notes {
	ctx, cancel := context.WithCancel(context.Background())
	n := &Notes{store: store, instance: instance, log: log, queue: make(chan Note, maxNotes), cancel: cancel, done: make(chan struct{})}
	go n.run(ctx)
	return n
}

// errClosed is returned for a note added after Close.
var errClosed = errors.New("cannot write to the audit log: the engine is stopping")

// Add queues a note about a completed action. It blocks while the queue is full.
func (n *Notes) Add(ctx context.Context, note Note) error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return errClosed
	}
	n.adding.Add(1)
	n.mu.Unlock()
	defer n.adding.Done()
	select {
	case n.queue <- note: // queue the note even if ctx is done, because the action has already happened
		return nil
	default:
	}
	select {
	case n.queue <- note:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Refused queues a note about a denied action. It never blocks: if the queue is full,
// only the number of dropped denials and the last of them are noted.
func (n *Notes) Refused(note Note) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return
	}
	select {
	case n.queue <- note:
	default:
		note.Count = n.dropped.Count + 1
		n.dropped = note
	}
}

func (n *Notes) run(ctx context.Context) {
	defer close(n.done)
	for first := range n.queue {
		if len(n.queue) == 0 {
			repeat.Pause(ctx, 100*time.Millisecond) // batch notes that arrive close together
		}
		now, notes := time.Now(), n.nextBatch(first)
		h := Header{Kind: KindNote, Writer: n.instance, At: now.UnixMilli(), VP: noteVP, Notes: notes}
		if err := appendStandalone(ctx, n.store, h, now); err != nil {
			n.log.Error("dropped audit log notes", "notes", len(notes), "error", err)
			if ctx.Err() != nil {
				return
			}
		}
	}
}

// nextBatch dequeues as many notes as fit in one message.
func (n *Notes) nextBatch(first Note) []Note {
	notes := []Note{first}
	for len(notes) < maxNotesPerMessage && len(n.queue) > 0 {
		notes = append(notes, <-n.queue)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.queue) == 0 && n.dropped.Count > 0 {
		notes = append(notes, n.dropped)
		n.dropped = Note{}
	}
	return notes
}

// Close stores the queued notes, waiting until ctx ends at the latest.
func (n *Notes) Close(ctx context.Context) error {
	n.mu.Lock()
	if !n.closed {
		n.closed = true
		go func() {
			n.adding.Wait()
			close(n.queue)
		}()
	}
	n.mu.Unlock()
	defer n.cancel()
	select {
	case <-n.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%d notes were not stored in the audit log: %w", len(n.queue), ctx.Err())
	}
}
