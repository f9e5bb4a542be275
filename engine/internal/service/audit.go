package service

import (
	"context"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// loadRunRecords returns the records of a run from the store, or from the audit log
// if the store no longer has them.
func (s *Service) loadRunRecords(ctx context.Context, id string) ([]journal.Entry, error) {
	line, _ := s.o.Index.Run(id)
	return audit.History(ctx, s.o.Journal, s.o.Audit, record.Run, id, line.StartedAt)
}

func (s *Service) listRunRecords(ctx context.Context, who Principal, req events.GetRun) (*events.Records, error) {
	line, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	list, err := s.loadRunRecords(ctx, line.ID)
	if err != nil {
		return nil, err
	}
	return recordsPage(list, req.After, int(min(2<<20, s.o.Broker.Engine.MaxPayload()/2))), nil
}

// recordsPage returns the records after a sequence, up to maxBytes in total but at
// least one.
func recordsPage(list []journal.Entry, after uint64, maxBytes int) *events.Records {
	out := &events.Records{Records: []events.StoredRecord{}}
	size := 0
	for _, e := range list {
		if e.Seq <= after {
			continue
		}
		if size += len(e.Data); size > maxBytes && len(out.Records) > 0 {
			out.Next = out.Records[len(out.Records)-1].Seq
			break
		}
		out.Records = append(out.Records, events.StoredRecord{Seq: e.Seq, Hash: record.Hash(e.Data), Record: e.Data})
	}
	return out
}

func (s *Service) verifyRun(ctx context.Context, who Principal, req events.GetRun) (*events.Verification, error) {
	found, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	id := found.ID
	line, ok := s.o.Index.Run(id) // look this up first, because the run may advance while its history is read
	list, err := s.loadRunRecords(ctx, id)
	if err != nil {
		return nil, err
	}
	stored := make([][]byte, len(list))
	for i, e := range list {
		stored[i] = e.Data
	}
	v := run.Verify(id, stored, s.Definitions)
	altered, err := audit.Altered(ctx, s.o.Audit, list, line.StartedAt)
	if err != nil {
		return nil, err
	}
	v.OK, v.Problems = v.OK && len(altered) == 0, append(v.Problems, altered...)
	if ok && line.Records > int64(len(list)) {
		v.OK = false
		v.Problems = append(v.Problems, fmt.Sprintf("the run had %d records, but the store and the audit log have only %d; the last ones were lost", line.Records, len(list)))
	}
	return &v, nil
}

// verificationTimeout is how long a verification may take.
const verificationTimeout = 12 * time.Hour

func toAuditReport(r *audit.Report) events.AuditReport {
	return events.AuditReport{Messages: r.Messages, Records: r.Records, Aggregates: r.Aggregates, Decisions: r.Decisions,
		OK: len(r.Problems) == 0, Problems: r.Problems, Known: r.Known, OtherCore: r.OtherCore}
}
