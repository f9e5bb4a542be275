package service

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/index/changes"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// reportChanges returns the changes to environments in a period. Each page covers a
// range of the log and has the changes that start in it.
func (s *Service) reportChanges(ctx context.Context, who Principal, req events.ReadReport) (*events.Report, error) {
	if !req.To.IsZero() && !req.To.After(req.From) {
		return nil, requestErrorf(events.CodeInvalid, "the period ends before it starts")
	}
	if req.After == 0 {
		s.auditOncePerDay(ctx, who, events.VerbAuditReport, req)
	}
	r := &reportBuilder{s: s, req: req, mayRead: s.runReadFilter(who), maxBytes: int(min(2<<20, s.o.Broker.Engine.MaxPayload()/2)), deadline: time.Now().Add(cmp.Or(clampLongPoll(req.Wait), pageTimeBudget)),
		openRuns: s.reportOpenRuns.take(req.After), fullRuns: map[string]*changes.Run{}, reportedCount: map[string]int{}, out: events.Report{Changes: []events.Change{}}}
	if isExactName(req.Environment) && (req.After == 0 || req.After >= environmentCursor) {
		if done, err := r.buildEnvironmentPage(ctx); done || err != nil {
			return &r.out, err
		}
	}
	out, err := r.buildPage(ctx)
	if err == nil && out.Next > 0 {
		s.reportOpenRuns.put(out.Next, r.openRuns)
	}
	return out, err
}

// reportBuilder builds one page of a change report.
type reportBuilder struct {
	s        *Service
	req      events.ReadReport
	mayRead  func(workflow string) bool
	maxBytes int // approximate size limit of the page
	deadline time.Time

	openRuns      map[string]*changes.Run // runs that are unfinished at the current position; some are read further ahead
	finishedRuns  []*changes.Run          // runs that finished in the latest batch of records
	fullRuns      map[string]*changes.Run // runs that were loaded from their own history, up to their newest record
	reportedCount map[string]int          // number of changes already handled, by run
	firstSeq      uint64                  // first log record of this page
	lastSeq       uint64                  // all records up to this one were read
	pastPeriod    bool                    // the scan has passed the end of the period
	size          int
	out           events.Report
}

// buildPage continues reading where the previous page ended.
func (r *reportBuilder) buildPage(ctx context.Context) (*events.Report, error) {
	known, err := audit.Position(ctx, r.s.o.Audit)
	if err != nil {
		return nil, err
	}
	q := audit.Query{Since: r.req.From}
	if r.req.After > 0 || q.Since.IsZero() {
		q = audit.Query{From: r.req.After + 1}
	}
	err = audit.Scan(ctx, r.s.o.Audit, q, func(m *audit.Message) error {
		if r.firstSeq == 0 {
			r.firstSeq = m.From
		}
		for _, e := range m.Entries() {
			if err := r.addRecord(e.Seq, time.UnixMilli(e.Time), e.Key, e.Data); err != nil {
				return err
			}
		}
		if m.Open { // wait for the rest of this message's batch
			return nil
		}
		r.lastSeq = max(r.lastSeq, m.Pos)
		if err := r.flushFinishedRuns(ctx); err != nil {
			return err
		}
		if full := r.size > r.maxBytes || time.Now().After(r.deadline); full && !r.pastPeriod {
			r.out.Next = m.Seq()
		}
		if r.pastPeriod || r.out.Next > 0 {
			return audit.ErrEnough
		}
		return nil
	})
	later := r.pastPeriod || r.out.Next > 0
	if err == nil && !later {
		err = r.readLogTail(ctx, max(known, r.lastSeq))
	}
	for _, run := range r.openRuns {
		if err == nil && r.firstSeq > 0 { // firstSeq is 0 if the range had only audit notes and no records
			err = r.addRunChanges(ctx, run, later)
		}
	}
	r.sortChanges()
	return &r.out, err
}

func (r *reportBuilder) sortChanges() {
	slices.SortFunc(r.out.Changes, func(a, b events.Change) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.ID, b.ID)) })
}

// readLogTail reads the records that are not in the audit log yet.
func (r *reportBuilder) readLogTail(ctx context.Context, known uint64) error {
	if r.firstSeq == 0 {
		r.firstSeq = known + 1
	}
	r.lastSeq = math.MaxUint64
	err := r.s.o.Journal.Select(ctx, journal.AllRecords, known+1, func(e journal.Entry) error {
		_, key, _ := strings.Cut(strings.TrimPrefix(e.Subject, "penstock.log."), ".")
		return r.addRecord(e.Seq, e.Time, key, e.Data)
	})
	if err != nil {
		return err
	}
	return r.flushFinishedRuns(ctx)
}

// addRecord processes one record. key is the part of its subject after the
// partition.
func (r *reportBuilder) addRecord(seq uint64, at time.Time, key string, data []byte) error {
	r.pastPeriod = r.pastPeriod || !r.req.To.IsZero() && !at.Before(r.req.To)
	aggregate, id, _ := strings.Cut(key, ".")
	switch aggregate {
	case record.Environment:
		return r.addEnvironmentCommand(at, data)
	case record.Run:
	default:
		return nil
	}
	run := r.openRuns[id]
	if run == nil {
		run = &changes.Run{}
		r.openRuns[id] = run
	}
	if seq > run.Last { // skip a record that was already read with the run's full history
		if err := run.Add(seq, at, data); err != nil {
			return err
		}
	}
	if run.Over && seq >= run.Last {
		delete(r.openRuns, id)
		r.finishedRuns = append(r.finishedRuns, run)
	}
	return nil
}

// flushFinishedRuns adds the changes of the runs that have finished.
func (r *reportBuilder) flushFinishedRuns(ctx context.Context) error {
	for _, run := range r.finishedRuns {
		if err := r.addRunChanges(ctx, run, false); err != nil {
			return err
		}
	}
	r.finishedRuns = r.finishedRuns[:0]
	return nil
}

// addRunChanges adds the changes of a run that started in the range read so far. If
// later is set, the run may have records after that range, and its full history is
// loaded.
func (r *reportBuilder) addRunChanges(ctx context.Context, run *changes.Run, later bool) (err error) {
	begun := func(c *changes.Change) bool { return c.Seq >= r.firstSeq && c.Seq <= r.lastSeq }
	if run.Whole && !slices.ContainsFunc(run.Changes, begun) || !run.Whole && !run.Begun && len(run.Changes) == 0 {
		return nil
	}
	if !run.Whole || later && run.Last <= r.lastSeq {
		if run, err = r.loadFullRun(ctx, run.ID, run.Started); err != nil {
			return err
		}
		if later { // keep the full run, so that its records are not loaded again
			r.openRuns[run.ID] = run
		}
	}
	for i := r.reportedCount[run.ID]; i < len(run.Changes) && run.Changes[i].Seq <= r.lastSeq; i++ {
		if r.reportedCount[run.ID] = i + 1; run.Changes[i].Seq < r.firstSeq {
			continue
		}
		if err := r.addChange(ctx, run, i); err != nil {
			return err
		}
	}
	return nil
}

// addChange adds the i-th change of a run, all of whose records were read.
func (r *reportBuilder) addChange(ctx context.Context, run *changes.Run, i int) (err error) {
	var parents []*changes.Run
	for up := run; up.Parent != ""; parents = append([]*changes.Run{up}, parents...) {
		if up, err = r.loadParent(ctx, up); err != nil {
			return err
		}
	}
	c := run.View(i, parents, r.s.o.Definitions)
	if c.Commit == "" && c.Artifact != "" { // another run built the artifact, so look up its commit in the environment
		if e := r.s.o.Index.Environment(c.Environment); e != nil {
			source := e.SourceOf(c.Artifact)
			c.Repository, c.Commit = source.Repository, source.Commit
		}
	}
	if c.Glass != nil { // the review happens after the run has finished
		place := c.Environment
		if c.Flag != "" {
			place = workflows.FlagPlace(c.Flag, place)
		}
		if st, _, _, err := r.s.loadRun(ctx, run.ID); err == nil {
			c.Glass = st.GlassOf(place, c.At.UnixMilli())
		}
	}
	return r.addIfMatching(c)
}

// loadParent returns the run that started run.
func (r *reportBuilder) loadParent(ctx context.Context, run *changes.Run) (*changes.Run, error) {
	if p := r.openRuns[run.Parent]; p != nil && p.Whole {
		return p, nil
	}
	return r.loadFullRun(ctx, run.Parent, run.Started.Add(-24*time.Hour))
}

// maxCachedFullRuns is how many fully loaded runs are cached for their child runs.
const maxCachedFullRuns = 1000

// loadFullRun reads a run from its own history. since is its start time, if known.
func (r *reportBuilder) loadFullRun(ctx context.Context, id string, since time.Time) (*changes.Run, error) {
	if run := r.fullRuns[id]; run != nil {
		return run, nil
	}
	list, err := audit.History(ctx, r.s.o.Journal, r.s.o.Audit, record.Run, id, since)
	if err != nil {
		return nil, err
	}
	run := &changes.Run{ID: id}
	for _, e := range list {
		if err := run.Add(e.Seq, e.Time, e.Data); err != nil {
			return nil, err
		}
	}
	if len(r.fullRuns) == maxCachedFullRuns {
		clear(r.fullRuns)
	}
	r.fullRuns[id] = run
	return run, nil
}

// openRunCache briefly keeps the runs that were unfinished at the end of a report
// page, by audit log sequence, so that the next page need not read them from the
// start.
type openRunCache struct {
	mu   sync.Mutex
	runs map[uint64]map[string]*changes.Run
}

const (
	openRunCacheTTL      = time.Minute
	maxCachedReportPages = 4
)

func (h *openRunCache) put(next uint64, runs map[string]*changes.Run) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.runs == nil {
		h.runs = map[uint64]map[string]*changes.Run{}
	}
	if len(h.runs) < maxCachedReportPages {
		h.runs[next] = runs
		time.AfterFunc(openRunCacheTTL, func() { h.take(next) })
	}
}

// take removes and returns the runs that were cached for a cursor.
func (h *openRunCache) take(next uint64) map[string]*changes.Run {
	h.mu.Lock()
	defer h.mu.Unlock()
	runs := h.runs[next]
	delete(h.runs, next)
	if runs == nil {
		runs = map[string]*changes.Run{}
	}
	return runs
}

// changeKindByInput maps user commands on environments to their kinds in a report.
var changeKindByInput = map[string]string{record.InEnvHold: events.ChangeHold, record.InEnvUnhold: events.ChangeUnhold, record.InEnvFree: events.ChangeFree,
	record.InFlagOff: events.ChangeFlagOff, record.InFlagOn: events.ChangeFlagOn}

var environmentCommandKinds = func() (kinds [][]byte) {
	for kind := range changeKindByInput {
		kinds = append(kinds, []byte(kind))
	}
	return kinds
}()

// addEnvironmentCommand adds a change for an environment record if it contains a
// user's command.
func (r *reportBuilder) addEnvironmentCommand(at time.Time, data []byte) error {
	front := data[:min(len(data), 4<<10)] // avoid decoding: these records are numerous, and the state at their end is large
	if !slices.ContainsFunc(environmentCommandKinds, func(kind []byte) bool { return bytes.Contains(front, kind) }) {
		return nil
	}
	rec, err := record.Decode(data)
	if err != nil {
		return err
	}
	kind := changeKindByInput[rec.In.Kind]
	if kind == "" || rec.Answer.Status != events.StatusApplied {
		return nil
	}
	c := events.Change{ID: fmt.Sprintf("%s/%d", rec.ID, rec.V), Kind: kind, Environment: rec.ID, At: at.UTC().Truncate(time.Millisecond), By: rec.In.By}
	if flag, in, ok := workflows.CutFlagPlace(rec.ID); ok {
		c.Flag, c.Environment = flag, in
	}
	if h := rec.In.Hold; h != nil {
		c.Reason, c.Until = h.Reason, optionalTime(h.Until)
	}
	for _, e := range rec.Events {
		if kind == events.ChangeFree && e.Type == events.EnvironmentReleased {
			c.Run = e.Data.Run
		}
	}
	return r.addIfMatching(c)
}

// participants returns the users who approved, started, wrote or made a change.
func participants(c events.Change) []string {
	names := append([]string{c.By, c.StartedBy}, c.Authors...)
	for _, d := range c.Approvals {
		names = append(names, d.By)
	}
	if c.Again != nil {
		names = append(names, c.Again.By)
	}
	if c.Glass != nil {
		names = append(names, c.Glass.By)
	}
	return names
}

// addIfMatching adds a change if it matches the request's filters.
func (r *reportBuilder) addIfMatching(c events.Change) error {
	switch {
	case !r.s.matchesEnvironment(r.req.Environment, c.Environment), c.At.Before(r.req.From), !r.req.To.IsZero() && !c.At.Before(r.req.To):
		return nil
	case c.Workflow != "" && !r.mayRead(c.Workflow):
		r.out.Hidden++
		return nil
	case r.req.Person != "" && !slices.ContainsFunc(participants(c), r.s.personFilter(r.req.Person)):
		return nil
	}
	c.Environment = r.s.displayName(c.Environment)
	if c.Glass != nil {
		c.Glass.Environment = c.Environment
	}
	p, err := json.Marshal(c)
	r.size += len(p)
	r.out.Changes = append(r.out.Changes, c)
	return err
}
