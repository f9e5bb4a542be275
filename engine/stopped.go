package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

// stoppedPartitions tracks which partitions are stopped, on any engine. A partition
// stays stopped until an engine reports that it runs, so that a handover does not make
// its data look current.
type stoppedPartitions struct {
	mu        sync.Mutex
	stopped   [events.Partitions]bool
	updatedAt time.Time
}

// stoppedRefreshInterval limits how often the stopped partitions are determined,
// because every flag evaluation needs them.
const stoppedRefreshInterval = 100 * time.Millisecond

// loadStoppedPartitions initializes the stopped partitions from their checkpoints,
// since they have no owner yet.
func (e *Engine) loadStoppedPartitions(ctx context.Context) error {
	checkpoints, err := e.log.LoadCheckpoints(ctx)
	if err != nil {
		return fmt.Errorf("read the checkpoints: %w", err)
	}
	for id, data := range checkpoints {
		var c partition.Checkpoint
		e.stopped.stopped[id] = json.Unmarshal(data, &c) != nil || c.Stop != ""
	}
	return nil
}

// stoppedNow returns, for each partition, whether it is stopped.
func (e *Engine) stoppedNow() [events.Partitions]bool {
	s := &e.stopped
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.updatedAt) >= stoppedRefreshInterval {
		s.updatedAt = time.Now()
		for _, m := range e.membership.Members() {
			s.applyReport(m)
		}
		s.applyReport(cluster.Member{Health: e.healthReport()}) // newer than this engine's last heartbeat
	}
	return s.stopped
}

// applyReport updates the partitions that an engine reports on.
func (s *stoppedPartitions) applyReport(m cluster.Member) {
	truncated := m.Halted > len(m.Stopped)
	if truncated {
		for _, id := range m.Holds.Partitions.List() {
			s.stopped[id] = true
		}
	}
	running := m.Running
	if running == nil && !truncated { // an earlier version does not report its running partitions
		running = &m.Holds.Partitions
	}
	if running != nil {
		for _, id := range running.List() {
			s.stopped[id] = false
		}
	}
	for _, p := range m.Stopped {
		s.stopped[p.Partition] = true
	}
}

// runningPartitions returns the partitions that this engine owns and that are not in
// stopped.
func (e *Engine) runningPartitions(stopped map[int]error) *cluster.Bits {
	var running []int
	for id := range events.Partitions {
		if e.owner.Owns(id) && stopped[id] == nil {
			running = append(running, id)
		}
	}
	return new(cluster.Partitions(running...).Partitions)
}

// awaitResumed waits while all partitions are stopped, as they are after a restore.
func (e *Engine) awaitResumed(ctx context.Context) {
	for e.allStopped() && repeat.Pause(ctx, stoppedRefreshInterval) {
	}
}

func (e *Engine) allStopped() bool {
	for _, stopped := range e.stoppedNow() {
		if !stopped {
			return false
		}
	}
	return true
}
