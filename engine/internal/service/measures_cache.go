package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/index/measures"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

const (
	// maxMeasuredRuns is how many runs are included in DORA metrics, newest first.
	maxMeasuredRuns = 200_000
	// maxMeasuredOpenRuns is the maximum number of unfinished runs in DORA metrics.
	// Their deployments count before the runs finish.
	maxMeasuredOpenRuns = 1000
	// measuresIdleTTL is how long the cache stays in memory without requests.
	measuresIdleTTL = 10 * time.Minute
)

// measuresCache holds each run's data for DORA metrics. Reading a year of records is
// slow, so the data of finished runs is also stored in a bucket. That is only a
// cache: missing entries are read from the records again.
type measuresCache struct {
	lock       chan struct{} // allows one reader at a time
	revision   uint64        // last revision read from the bucket
	runs       map[string]measures.Run
	history    *measures.History // of runs; nil after they change
	evictTimer *time.Timer
}

func newMeasuresCache() *measuresCache { return &measuresCache{lock: make(chan struct{}, 1)} }

// loadMeasuredRuns returns the metrics data of all runs, and the number of runs that
// were not read before the deadline.
func (s *Service) loadMeasuredRuns(ctx context.Context, deadline time.Time) (history *measures.History, pending int, err error) {
	m := s.measuresCache
	select {
	case m.lock <- struct{}{}:
		defer func() { <-m.lock }()
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
	if m.evictTimer == nil {
		m.evictTimer = time.AfterFunc(measuresIdleTTL, m.evict)
	}
	m.evictTimer.Reset(measuresIdleTTL)
	kv, err := s.engineJS.KeyValue(ctx, events.BucketMeasures)
	if err != nil {
		return nil, 0, fmt.Errorf("bucket %s: %w", events.BucketMeasures, err)
	}
	if err := m.loadFromBucket(ctx, kv); err != nil {
		return nil, 0, fmt.Errorf("bucket %s: %w", events.BucketMeasures, err)
	}
	missing := m.outdatedRuns(s.o.Index)
	for len(missing) > 0 && time.Now().Before(deadline) {
		part := missing[:min(maxConcurrentReads, len(missing))]
		missing = missing[len(part):]
		found, err := parallelMap(part, func(line index.Line) (measures.Run, error) { return s.measureRun(ctx, kv, line) })
		if err != nil {
			return nil, 0, err
		}
		for _, r := range found {
			m.runs[r.ID], m.history = r, nil
		}
	}
	if m.history == nil {
		m.history = measures.NewHistory(slices.Collect(maps.Values(m.runs)))
	}
	return m.history, len(missing), nil
}

// evict frees the cache after it has been idle.
func (m *measuresCache) evict() {
	m.lock <- struct{}{}
	m.runs, m.history, m.revision = nil, nil, 0
	<-m.lock
}

// loadFromBucket reads the bucket's new entries.
func (m *measuresCache) loadFromBucket(ctx context.Context, kv jetstream.KeyValue) error {
	if m.runs == nil {
		m.runs = map[string]measures.Run{}
	}
	w, err := kv.WatchAll(ctx, jetstream.ResumeFromRevision(m.revision+1), jetstream.IgnoreDeletes())
	if err != nil {
		return err
	}
	defer w.Stop()
	for {
		select {
		case e := <-w.Updates():
			if e == nil { // end of the existing entries
				return nil
			}
			var r measures.Run
			if json.Unmarshal(e.Value(), &r) == nil && r.V >= m.runs[r.ID].V { // skip a corrupt or outdated entry; that run is read from its records instead
				m.runs[r.ID], m.history = r, nil
			}
			m.revision = e.Revision()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// outdatedRuns returns the runs that have records that the cache has not seen,
// newest first.
func (m *measuresCache) outdatedRuns(x *index.Index) (list []index.Line) {
	oldest, all, open := time.Now().Add(-maxMeasuresAge), 0, 0
	for line := range x.All("") {
		if all++; all > maxMeasuredRuns || line.StartedAt.Before(oldest) {
			break
		}
		if line.Status != run.StatusDone {
			if open++; open > maxMeasuredOpenRuns {
				continue
			}
		}
		if m.runs[line.ID].V < line.Records {
			list = append(list, line)
		}
	}
	return list
}

// measureRun reads a run's metrics data from its records, and stores it if the run
// has finished. A run with unreadable records contributes nothing; its partition is
// stopped, which is reported elsewhere.
func (s *Service) measureRun(ctx context.Context, kv jetstream.KeyValue, line index.Line) (measures.Run, error) {
	entries, err := s.loadRunRecords(ctx, line.ID)
	if err != nil {
		return measures.Run{}, err
	}
	stored := make([][]byte, len(entries))
	for i, e := range entries {
		stored[i] = e.Data
	}
	r, err := measures.Read(stored)
	if err != nil || len(stored) == 0 {
		r = measures.Run{ID: line.ID, Workflow: line.Workflow, Started: line.StartedAt.UnixMilli()}
	}
	r.V = max(r.V, line.Records) // use the index's version if the last records were lost, so that the run is not read again
	if err != nil || line.Status != run.StatusDone {
		return r, ctx.Err()
	}
	p, err := json.Marshal(r)
	if err == nil {
		_, err = kv.Put(ctx, events.Token(r.ID), p)
	}
	if err != nil && ctx.Err() == nil { // for example, the store is full; the result is still usable
		s.o.Log.Debug("could not cache the DORA metrics of a run", "run", r.ID, "error", err)
	}
	return r, ctx.Err()
}

// Timing of KeepMeasures. A run's records are fastest to read before the store
// deletes them, a day after the run finishes.
const (
	measureInterval      = time.Hour
	measureBatchDuration = 200 * time.Millisecond // short, to leave the CPU to active runs
	measureBatchDelay    = 5 * time.Second        // delay between batches
)

// KeepMeasures caches the metrics data of runs as they finish, until ctx is done, so
// that requests for DORA metrics are fast.
func (s *Service) KeepMeasures(ctx context.Context) {
	for wait := measureBatchDelay; repeat.Pause(ctx, wait); {
		_, pending, err := s.loadMeasuredRuns(ctx, time.Now().Add(measureBatchDuration))
		if err != nil && ctx.Err() == nil && !errors.Is(err, context.DeadlineExceeded) {
			s.o.Log.Warn("could not compute the DORA metrics of runs; retrying", "error", err)
		}
		if wait = measureInterval; err != nil || pending > 0 {
			wait = measureBatchDelay
		}
	}
}
