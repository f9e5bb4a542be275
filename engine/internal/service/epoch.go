package service

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Partitions is the set of partitions that this engine owns. *partition.Owner
// implements it.
type Partitions interface {
	OnWall() int64 // wall-clock time in Unix milliseconds
	Stopped() map[int]error
	NewEpoch(ctx context.Context, partitionID int, confirm func(partition.Epoch) error) error
}

// newEpoch reports which records the stopped partitions have lost, or resumes one of
// those partitions.
func (s *Service) newEpoch(ctx context.Context, who Principal, req events.NewEpoch) (*events.Epochs, error) {
	if req.Confirm && (req.Partition == nil || req.Reason == "") {
		return nil, requestErrorf(events.CodeInvalid, "resuming a partition requires its number and a reason")
	}
	return s.epochCalls.do(ctx, who.Name, req, func(ctx context.Context) (*events.Epochs, error) { return s.clusterEpochs(ctx, who.Name, req) })
}

// clusterEpochs calls Service.Epochs on every engine in the cluster.
func (s *Service) clusterEpochs(ctx context.Context, by string, req events.NewEpoch) (*events.Epochs, error) {
	list, err := s.Epochs(ctx, by, req)
	if err != nil {
		return nil, err
	}
	var peerErr error
	if s.o.OtherEpochs != nil && (req.Partition == nil || len(list) == 0) {
		var others []events.Epoch
		others, peerErr = s.o.OtherEpochs(ctx, by, req)
		list = append(list, others...)
	}
	switch {
	case req.Partition != nil && len(list) == 0 && peerErr != nil:
		return nil, requestErrorf(events.CodeConflict, "the status of partition %d is unknown: %v", *req.Partition, peerErr)
	case req.Partition != nil && len(list) == 0:
		return nil, requestErrorf(events.CodeConflict, "partition %d is not stopped on any engine; there is nothing to confirm", *req.Partition)
	case peerErr != nil:
		s.o.Log.Warn("some engines did not report their stopped partitions", "error", peerErr)
	}
	slices.SortFunc(list, func(a, b events.Epoch) int { return cmp.Compare(a.Partition, b.Partition) })
	return &events.Epochs{Epochs: slices.CompactFunc(list, func(a, b events.Epoch) bool { return a.Partition == b.Partition })}, nil
}

// Epochs handles an administrator's request to inspect or resume the partitions that
// stopped after losing records. It covers only the partitions that this engine owns.
func (s *Service) Epochs(ctx context.Context, by string, req events.NewEpoch) ([]events.Epoch, error) {
	stopped := s.o.Partitions.Stopped()
	list := []events.Epoch{}
	for _, partitionID := range slices.Sorted(maps.Keys(stopped)) {
		if req.Partition != nil && *req.Partition != partitionID {
			continue
		}
		e, err := s.inspectOrResumePartition(ctx, by, partitionID, stopped[partitionID], req)
		if err != nil {
			return nil, err
		}
		list = append(list, e)
	}
	return list, nil
}

// inspectOrResumePartition reports what a partition has lost and, if the request
// confirms it, resumes the partition. The loss is written to the audit log first.
func (s *Service) inspectOrResumePartition(ctx context.Context, by string, partitionID int, stopErr error, req events.NewEpoch) (events.Epoch, error) {
	e := events.Epoch{Partition: partitionID, Stopped: events.StoppedPartition{Partition: partitionID, Reason: stopErr.Error()}.Cause()}
	v := &audit.Verifier{Log: s.o.Journal, Store: s.o.Audit, Definitions: s.o.Definitions}
	report, err := v.Partition(ctx, partitionID, time.Time{})
	if err != nil {
		return e, fmt.Errorf("partition %d: cannot determine what was lost: %w", partitionID, err)
	}
	e.Lost, e.Problems = truncateForEvent(describeLostRecords(report.Lost, 0)), report.Problems
	if !req.Confirm {
		e.Checkpoint, err = s.checkpointSequence(ctx, partitionID)
		return e, err
	}
	err = s.o.Partitions.NewEpoch(ctx, partitionID, func(begun partition.Epoch) error {
		e.Checkpoint, e.Last = begun.Known.Last, begun.Newest.Seq
		entry := audit.Epoch{Partition: partitionID, Stopped: begun.Stopped, By: by, Reason: req.Reason, Time: s.Now().UnixMilli(),
			Last: begun.Newest.Seq, Hash: begun.Newest.Hash, Checkpoint: begun.Known.Last, CheckpointHash: begun.Known.Hash, Lost: report.Lost}
		for _, u := range begun.Unreadable {
			entry.Lost = append(entry.Lost, audit.Affected{Aggregate: u.Subject, Why: u.Why})
		}
		return audit.PutEpoch(ctx, s.o.Audit, s.o.Info(ctx).Instance, entry, time.Now())
	})
	if err != nil {
		return e, requestErrorf(events.CodeConflict, "partition %d stays stopped: %v", partitionID, err)
	}
	e.Resumed = true
	e.Problems = append(e.Problems, s.advanceGrants(ctx, partitionID)...)
	h := events.Happening{By: by, Reason: fmt.Sprintf("partition %d: %s", partitionID, req.Reason), Reasons: e.Lost}
	for _, a := range report.Lost {
		if a.Aggregate == record.Run {
			h.Runs = append(h.Runs, a.ID)
		}
	}
	h.Runs = truncateForEvent(h.Runs)
	s.Emit(events.PartitionResumed, h)
	return e, nil
}

// advanceGrants tells the environments in a resumed partition to skip lock grant
// numbers, so that they do not reuse those in lost records. It returns a message for
// each environment that could not be updated.
func (s *Service) advanceGrants(ctx context.Context, partitionID int) (problems []string) {
	for _, name := range s.o.Index.Environments(s.o.Definitions.Current()) {
		if events.Partition(record.Environment, name) != partitionID {
			continue
		}
		in := record.Input{ID: rand.Text(), Kind: record.InEnvResumed, By: "engine"}
		if a := s.o.Owner.Do(ctx, record.Environment, name, in); a.Status != events.StatusApplied {
			problems = append(problems, fmt.Sprintf("deployments to %s may fail with stale_fence until they are retried often enough: %s", s.displayName(name), a.Reason))
		}
	}
	return problems
}

// checkpointSequence returns the highest record sequence that a partition's
// checkpoint shows to have been stored.
func (s *Service) checkpointSequence(ctx context.Context, partitionID int) (uint64, error) {
	stored, err := s.o.Journal.LoadCheckpoints(ctx)
	var c partition.Checkpoint
	if err != nil || stored[partitionID] == nil || json.Unmarshal(stored[partitionID], &c) != nil {
		return 0, err // a corrupt checkpoint is not an error here, because it may be why the partition stopped
	}
	return max(c.Last, c.Seq), nil
}
