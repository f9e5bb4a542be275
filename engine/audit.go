package engine

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
)

const (
	// verifyCPUShare is the fraction of a CPU core that background verification may use,
	// in the engine and the NATS server together.
	verifyCPUShare = 0.05
	// verifyWindow is how far back each verification pass reads the audit log: the
	// store's retention of finished runs plus a few days.
	verifyWindow = 35 * 24 * time.Hour
)

// runAuditWriter copies records to the audit log until ctx is done. Only one engine
// in a cluster runs it.
func (e *Engine) runAuditWriter(ctx context.Context) {
	audit.NewWriter(audit.Options{Source: e.log, Store: e.audit, Instance: e.o.Instance, Stop: e.stopPartition, Log: e.o.Log}).Run(ctx)
}

// runBackgroundVerifier slowly replays the records of this engine's partitions and
// stops a partition whose records were altered. A decision that replays to a
// different result is reported but stops nothing. Every engine runs it.
func (e *Engine) runBackgroundVerifier(ctx context.Context) {
	audit.Watch(ctx, audit.WatchOptions{
		Verifier: &audit.Verifier{Log: e.log, Store: e.audit, Definitions: e.defs},
		Share:    verifyCPUShare,
		Owns:     e.owner.Owns,
		Stop:     e.stopPartition, Differ: e.setReplayMismatch, Window: verifyWindow, Log: e.o.Log,
	})
}

// setReplayMismatch records the first non-fatal problem that verification found in a
// partition, or clears it.
func (e *Engine) setReplayMismatch(partitionID int, problems []string) {
	if len(problems) == 0 {
		e.replayMismatches.Delete(partitionID)
		return
	}
	e.replayMismatches.Store(partitionID, problems[0])
}

// repairCheckpoints replaces each unreadable checkpoint with one that marks its
// partition as stopped. The partition then stays stopped even after the damaged data
// is gone.
func (e *Engine) repairCheckpoints(ctx context.Context) error {
	log, ours := e.log.(*journal.Log)
	if !ours || !e.isStandalone() {
		return nil
	}
	replacement, err := json.Marshal(partition.Checkpoint{Stop: "its checkpoint is unreadable because the store's file is damaged, so records may have been lost"})
	if err != nil {
		return err
	}
	partitionIDs, err := log.MendCheckpoints(ctx, e.js.engine, replacement)
	if len(partitionIDs) > 0 {
		e.o.Log.Error("the checkpoint file is damaged", "partitions", partitionIDs)
	}
	return err
}

// verifyIfDamaged compares the given partitions with the audit log if the server
// reports damaged log files, and adds the broken ones to lost.
func (e *Engine) verifyIfDamaged(ctx context.Context, partitionIDs []int, lost map[int]error) error {
	damaged, err := journal.Damaged(ctx, e.js.engine)
	if err != nil || !damaged {
		return err
	}
	e.o.Log.Error("the log's files are damaged; comparing the whole log with the audit log before work continues, which takes a while")
	v := &audit.Verifier{Log: e.log, Store: e.audit, Definitions: e.defs}
	for _, partitionID := range partitionIDs {
		r, err := v.Partition(ctx, partitionID, time.Now().Add(-verifyWindow))
		if err != nil {
			return err
		}
		if err := r.Broken(); err != nil {
			lost[partitionID] = err
		}
	}
	return nil
}

// runRecordJanitor deletes from the store the records that only the audit log needs
// to keep.
func (e *Engine) runRecordJanitor(ctx context.Context) {
	r := janitor.Records{Audit: e.audit, Log: e.js.engine, Marks: e.kv, Passed: e.processedSequences, Keep: e.o.KeepRecords, Logger: e.o.Log}
	r.Run(ctx)
}

// processedSequences returns, for each partition, the sequence up to which all
// records are fully processed.
func (e *Engine) processedSequences(ctx context.Context) (map[int]uint64, error) {
	stored, err := e.log.LoadCheckpoints(ctx)
	if err != nil {
		return nil, err
	}
	passed := map[int]uint64{}
	for partitionID, p := range stored {
		var c partition.Checkpoint
		if err := json.Unmarshal(p, &c); err != nil {
			continue // the partition's owner reports this; none of its records are deleted
		}
		passed[partitionID] = c.Seq
	}
	return passed, nil
}

// stopPartition stops a partition whose records are inconsistent. If another engine
// owns the partition, that engine stops it when it finds the problem.
func (e *Engine) stopPartition(partitionID int, err error) {
	e.owner.Stop(partitionID, err) // no-op unless this engine owns the partition
}

// flushAuditNotes writes the pending audit notes and closes n.
func flushAuditNotes(ctx context.Context, n *audit.Notes, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := n.Close(ctx); err != nil {
		log.Error("the audit log is incomplete", "error", err)
	}
}
