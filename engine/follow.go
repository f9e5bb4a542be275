package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/events"
)

// logFollower reads the records of all engines and feeds them to the index.
type logFollower struct {
	log     journal.Journal
	observe func(partition.Entry)
	logger  *slog.Logger

	loadLock chan struct{} // held while the initial state is being loaded
	unloaded map[int]bool  // partitions whose initial state is not indexed yet; guarded by loadLock
	startSeq uint64        // records after this sequence are indexed as they arrive
	loaded   chan struct{} // closed when all partitions are loaded

	lastDecodeErrorAt time.Time // when an unreadable record was last logged

	mu         sync.Mutex
	indexedSeq uint64        // all records up to this sequence are indexed
	advanced   chan struct{} // closed when indexedSeq advances
}

// decodeErrorLogInterval limits how often unreadable records are logged, because
// every record of a newer engine is unreadable.
const decodeErrorLogInterval = 10 * time.Second

func newLogFollower(log journal.Journal, observe func(partition.Entry), logger *slog.Logger) *logFollower {
	return &logFollower{log: log, observe: observe, logger: logger, loadLock: make(chan struct{}, 1), unloaded: map[int]bool{}, loaded: make(chan struct{}), advanced: make(chan struct{})}
}

// markStart remembers the current end of the log. Earlier records are indexed by
// loadInitial, and later ones by run.
func (f *logFollower) markStart(ctx context.Context) (err error) {
	f.startSeq, err = f.lastSequence(ctx)
	for partitionID := range events.Partitions {
		f.unloaded[partitionID] = true
	}
	return err
}

// isLoading reports whether the index still lacks the initial state of some
// partitions. While it does, code that reads a partition's records must also add
// them to the index.
func (f *logFollower) isLoading() bool {
	select {
	case <-f.loaded:
		return false
	default:
		return true
	}
}

// loadInitial indexes the initial state of all unloaded partitions. It skips the
// partitions in except and calls take, which reads and indexes those itself, so that
// a large log is read only once. take may be nil.
func (f *logFollower) loadInitial(ctx context.Context, except []int, take func() error) error {
	select {
	case f.loadLock <- struct{}{}:
		defer func() { <-f.loadLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	var partitionIDs []int
	for partitionID := range f.unloaded {
		if !slices.Contains(except, partitionID) {
			partitionIDs = append(partitionIDs, partitionID)
		}
	}
	if err := f.indexLatestRecords(ctx, partitionIDs); err != nil {
		return err
	}
	f.markLoaded(partitionIDs)
	if take == nil {
		return nil
	}
	if err := take(); err != nil {
		return err
	}
	f.markLoaded(except)
	return nil
}

// indexLatestRecords indexes the latest record of each subject in the given
// partitions. A record that is written meanwhile may be indexed twice, which is
// harmless.
func (f *logFollower) indexLatestRecords(ctx context.Context, partitionIDs []int) error {
	if len(partitionIDs) == 0 {
		return nil
	}
	var wanted [events.Partitions]bool
	for _, vp := range partitionIDs {
		wanted[vp] = true
	}
	return f.log.LastPerSubject(ctx, partition.Filters(partitionIDs), func(e journal.Entry) error {
		if vp := events.LogPartition(e.Subject); vp >= 0 && vp < len(wanted) && wanted[vp] {
			f.indexEntry(e)
		}
		return nil
	})
}

// markLoaded records that the given partitions are indexed.
func (f *logFollower) markLoaded(partitionIDs []int) {
	for _, vp := range partitionIDs {
		delete(f.unloaded, vp)
	}
	if len(f.unloaded) == 0 && f.isLoading() {
		f.advanceTo(f.startSeq)
		close(f.loaded)
	}
}

// lastSequence returns the sequence of the last record according to the stream
// leader. It ignores other messages in the log, which are not indexed.
func (f *logFollower) lastSequence(ctx context.Context) (uint64, error) {
	last, err := f.log.Last(ctx, journal.AllRecords)
	if errors.Is(err, journal.ErrNotFound) {
		return 0, nil
	}
	return last.Seq, err
}

// run indexes new records until ctx is done.
func (f *logFollower) run(ctx context.Context) error {
	select {
	case <-f.loaded:
	case <-ctx.Done():
		return nil
	}
	err := f.log.Tail(ctx, f.startSeq+1, func(e journal.Entry) error {
		f.indexEntry(e)
		f.advanceTo(e.Seq)
		return nil
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (f *logFollower) indexEntry(e journal.Entry) {
	if e.Damaged {
		f.logger.Error("cannot read a record because the store's file is damaged; lists may be incomplete", "subject", e.Subject, "sequence", e.Seq)
	}
	if e.Damaged || !strings.HasPrefix(e.Subject, "penstock.log.") {
		return
	}
	entry, err := partition.EntryOf(e)
	if err != nil { // skip the record: its partition is stopped, or a newer engine owns the partition
		if time.Since(f.lastDecodeErrorAt) < decodeErrorLogInterval {
			return
		}
		f.lastDecodeErrorAt = time.Now()
		f.logger.Error("cannot read a record; it is omitted from lists", "subject", e.Subject, "sequence", e.Seq, "error", err)
		return
	}
	f.observe(entry)
}

func (f *logFollower) advanceTo(seq uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if seq <= f.indexedSeq {
		return
	}
	f.indexedSeq = seq
	close(f.advanced)
	f.advanced = make(chan struct{})
}

// awaitCatchUp waits until all records that exist now are indexed.
func (f *logFollower) awaitCatchUp(ctx context.Context) error {
	end, err := f.lastSequence(ctx)
	if err != nil {
		return err
	}
	for {
		f.mu.Lock()
		at, moved := f.indexedSeq, f.advanced
		f.mu.Unlock()
		if at >= end {
			return nil
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return fmt.Errorf("the log ends at sequence %d, but this engine has read only up to %d: %w", end, at, context.Cause(ctx))
		}
	}
}

// catchUpTimeout is how long the index may take to catch up when an event arrives.
// After that, the engine reports an error and retries.
const catchUpTimeout = 10 * time.Second

// runsListeningFor returns all runs that are recorded as waiting for the event at
// the time of the call.
func (e *Engine) runsListeningFor(ctx context.Context, event []byte) ([]string, error) {
	if e.logFollower != nil {
		ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
		defer cancel()
		if err := e.logFollower.awaitCatchUp(ctx); err != nil {
			return nil, err
		}
	}
	return e.index.Listening(event), nil
}
