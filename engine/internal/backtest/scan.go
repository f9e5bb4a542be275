package backtest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// maxOpenRuns is the number of partly read runs at which a page takes no new ones.
const maxOpenRuns = 500

// scanner builds one page. A page has the runs that start in a range of the audit log.
// It reads past that range until those runs are complete, so pages share no state.
type scanner struct {
	o     *Options
	rules *ruleSets
	open  map[string]*openRun
	size  int
	page  events.BacktestPage
}

// openRun is a run whose records are being collected.
type openRun struct {
	started time.Time
	last    int64 // version of its last record, or 0 if the index no longer has the run
	records [][]byte
}

// Page tests the next runs of the period. next is the Options.After of the following
// page, or 0 if this is the last.
func Page(ctx context.Context, o Options) (page events.BacktestPage, next uint64, err error) {
	s := &scanner{o: &o, rules: newRuleSets(&o), open: map[string]*openRun{}, page: events.BacktestPage{Differences: []events.BacktestRun{}}}
	if next, err = s.scan(ctx); err != nil {
		return page, 0, err
	}
	for _, id := range slices.Sorted(maps.Keys(s.open)) { // their last records are not in the audit log yet
		if err := s.testFromHistory(ctx, id, s.open[id].started); err != nil {
			return page, 0, err
		}
	}
	slices.SortFunc(s.page.Differences, func(a, b events.BacktestRun) int {
		return cmp.Or(a.StartedAt.Compare(b.StartedAt), cmp.Compare(a.Run, b.Run))
	})
	return s.page, next, nil
}

func (s *scanner) scan(ctx context.Context) (next uint64, err error) {
	copied, err := audit.Position(ctx, s.o.Audit)
	if err != nil {
		return 0, err
	}
	q := audit.Query{Since: s.o.From}
	if s.o.After > 0 || q.Since.IsZero() {
		q = audit.Query{From: s.o.After + 1}
	}
	pastPeriod := false
	err = audit.Scan(ctx, s.o.Audit, q, func(m *audit.Message) error {
		taking := next == 0
		for _, e := range m.Entries() {
			if err := s.addRecord(ctx, e.Key, e.Data, taking); err != nil {
				return err
			}
			pastPeriod = pastPeriod || taking && !s.o.To.IsZero() && e.Time >= s.o.To.UnixMilli()
		}
		if taking {
			s.page.Scanned++
			copied = max(copied, m.Pos)
		}
		if taking && !pastPeriod && (s.size > s.o.MaxBytes || len(s.open) >= maxOpenRuns || time.Now().After(s.o.Deadline)) {
			next = m.Seq()
		}
		if len(s.open) == 0 && (next > 0 || pastPeriod && !m.Open) {
			return audit.ErrEnough
		}
		return nil
	})
	switch {
	case err != nil || pastPeriod:
		return 0, err
	case next > 0:
		last, err := s.o.Audit.Last(ctx)
		s.page.Remaining = last.Seq - next
		return next, err
	}
	return 0, s.o.Journal.Select(ctx, journal.AllRecords, copied+1, func(e journal.Entry) error {
		_, key, _ := strings.Cut(strings.TrimPrefix(e.Subject, "penstock.log."), ".")
		return s.addRecord(ctx, key, e.Data, true)
	})
}

// addRecord adds a record to its run, and tests the run once it is complete. key is the
// part of the record's subject after the partition. New runs are added only if taking
// is set.
func (s *scanner) addRecord(ctx context.Context, key string, data []byte, taking bool) error {
	id, isRun := strings.CutPrefix(key, record.Run+".")
	if !isRun || !taking && s.open[id] == nil {
		return nil
	}
	head, err := record.DecodeHead(data)
	if err != nil {
		return err
	}
	if head.V == 1 && s.open[id] == nil {
		if err := s.startRun(ctx, head, data); err != nil {
			return err
		}
	}
	r := s.open[id]
	if r == nil {
		return nil
	}
	r.records = append(r.records[:min(len(r.records), int(head.V-1))], bytes.Clone(data)) // versions are reused after a loss; the later record wins
	if head.V != r.last && (r.last > 0 || head.Status != run.StatusDone) {
		return nil
	}
	delete(s.open, id)
	return s.test(id, r.records)
}

// startRun decides what to do with a run, given its first record.
func (s *scanner) startRun(ctx context.Context, head record.Head, data []byte) error {
	started, workflow := time.UnixMilli(head.T), head.Workflow
	if head.Old {
		first, err := record.Decode(data)
		if err != nil {
			return err
		}
		workflow = first.In.Start.Workflow
	}
	line, indexed := s.o.Index.Run(head.ID)
	switch {
	case started.Before(s.o.From), !s.o.To.IsZero() && !started.Before(s.o.To), s.o.Workflow != "" && workflow != s.o.Workflow:
	case !s.o.Reader.Run(workflow):
		s.page.Hidden++
	case !s.rules.affects(workflow):
		s.page.Tested++
	case indexed && line.Status != run.StatusDone: // waiting for its end would keep the page open to the end of the log
		return s.testFromHistory(ctx, head.ID, started)
	default:
		s.open[head.ID] = &openRun{started: started, last: line.Records}
	}
	return nil
}

func (s *scanner) testFromHistory(ctx context.Context, id string, started time.Time) error {
	entries, err := audit.History(ctx, s.o.Journal, s.o.Audit, record.Run, id, started)
	if err != nil || len(entries) == 0 {
		return err
	}
	records := make([][]byte, len(entries))
	for i, e := range entries {
		records[i] = e.Data
	}
	return s.test(id, records)
}

// test adds the result for one run to the page.
func (s *scanner) test(id string, records [][]byte) (err error) {
	s.page.Tested++
	r := &replay{o: s.o, rules: s.rules, records: records, states: map[int]*run.State{}}
	clauses, err := r.differences()
	if err != nil || len(clauses) == 0 {
		return err
	}
	last, err := r.state(len(records) - 1)
	if err != nil {
		return err
	}
	d := events.BacktestRun{Run: id, Workflow: last.Workflow, Title: last.Title, StartedAt: time.UnixMilli(last.StartedAt).UTC(),
		Outcome: last.Outcome, Result: clauses[0].Result, Clauses: clauses[:min(len(clauses), maxClauses)]}
	if d.RolledBack, err = s.o.Deployments.RolledBack(id); err != nil {
		return err
	}
	encoded, err := json.Marshal(d)
	s.size += len(encoded)
	s.page.Differences = append(s.page.Differences, d)
	return err
}
