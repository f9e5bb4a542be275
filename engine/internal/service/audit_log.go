package service

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// maxAuditEntries is the approximate number of audit log entries in one page.
const maxAuditEntries = 1000

// readAuditLog returns a page of the audit log entries that are not records.
func (s *Service) readAuditLog(ctx context.Context, who Principal, req events.ReadAudit) (*events.AuditPage, error) {
	if req.After == 0 {
		s.auditOncePerDay(ctx, who, events.VerbAuditLog, req)
	}
	page, messages, size := events.AuditPage{Entries: []events.AuditEntry{}}, 0, 0
	q := audit.Query{From: req.After + 1}
	if req.After == 0 {
		q.Since = req.From
	}
	err := audit.Diary(ctx, s.o.Audit, q, func(m *audit.Message) error {
		if messages++; size > maxPageBytes || len(page.Entries) >= maxAuditEntries || messages > maxScanMessages {
			page.Next = req.After
			return audit.ErrEnough
		}
		if !req.To.IsZero() && m.Raw.Time.After(req.To.Add(maxNoteDelay)) {
			return audit.ErrEnough
		}
		req.After = m.Seq()
		for _, e := range toAuditEntries(m) {
			if matchesAuditFilter(&req, &e, s.o.Definitions.Current().Known) {
				size += len(e.What) + len(e.Reason) + 200
				page.Entries = append(page.Entries, e)
			}
		}
		return nil
	})
	return &page, err
}

// maxNoteDelay is how long after its own time an entry may be stored in the audit
// log, allowing for clock skew between servers.
const maxNoteDelay = 10 * time.Minute

// matchesAuditFilter reports whether an entry matches the filters of a request.
func matchesAuditFilter(req *events.ReadAudit, e *events.AuditEntry, known func(string) string) bool {
	kind := req.Kind == "" || e.Kind == req.Kind || e.Verb == req.Kind || strings.HasPrefix(e.Verb, req.Kind+".") || strings.HasSuffix(e.Verb, "."+req.Kind)
	return kind && (req.By == "" || e.By == req.By) && !e.Time.Before(req.From) && (req.To.IsZero() || e.Time.Before(req.To)) &&
		(req.Environment == "" || entryConcernsEnvironment(e, req.Environment, known))
}

// entryConcernsEnvironment reports whether an entry is a command to an environment
// or a change of its definition, under any of its names.
func entryConcernsEnvironment(e *events.AuditEntry, environment string, known func(string) string) bool {
	var what struct{ Environment string }
	if lookupOperation(e.Verb).Reads || json.Unmarshal([]byte(e.What), &what) != nil {
		return false
	}
	note, _ := DecodeApplyNote(e.What)
	return known(what.Environment) == environment || slices.ContainsFunc(note.Documents, func(d NotedDocument) bool {
		return d.Kind == workflows.KindEnvironment && known(d.Name) == environment
	})
}

// auditOncePerDay writes an audit note at most once a day for each principal and
// verb, so that frequent callers do not flood the audit log.
func (s *Service) auditOncePerDay(ctx context.Context, who Principal, verb string, req any) {
	day := s.Now().Format(time.DateOnly)
	if before, _ := s.lastAuditDay.Swap([3]string{who.Kind, who.Name, verb}, day); before != day {
		s.auditAction(ctx, who, verb, req)
	}
}

// toAuditEntries converts an audit log message to API entries.
func toAuditEntries(m *audit.Message) (list []events.AuditEntry) {
	at := func(ms int64) time.Time { return time.UnixMilli(ms).UTC() }
	for _, n := range m.Notes {
		list = append(list, events.AuditEntry{Seq: m.Seq(), Time: at(n.At), Kind: m.Kind, By: n.By, Principal: n.Kind, Via: n.Via, Verb: n.Verb,
			What: n.What, Status: n.Status, Code: n.Code, Reason: n.Reason, Count: n.Count})
	}
	if e := m.Epoch; e != nil {
		entry := events.AuditEntry{Seq: m.Seq(), Time: at(e.Time), Kind: m.Kind, By: e.By, What: e.Stopped, Reason: e.Reason, Partition: &e.Partition, Lost: describeLostRecords(e.Lost, e.More)}
		list = append(list, entry)
	}
	if l := m.Loss; l != nil {
		list = append(list, events.AuditEntry{Seq: m.Seq(), Time: at(m.At), Kind: m.Kind,
			What: fmt.Sprintf("the store lost the records from sequence %d to %d, in partitions %v", l.From, l.To, l.Partitions)})
	}
	return list
}

// describeLostRecords returns a line for each aggregate that lost records.
func describeLostRecords(lost []audit.Affected, more int) (list []string) {
	for _, a := range lost {
		list = append(list, fmt.Sprintf("%s %s: had %d records, has %d", a.Aggregate, a.ID, a.Had, a.Has))
	}
	if more > 0 {
		list = append(list, fmt.Sprintf("and %d more", more))
	}
	return list
}
