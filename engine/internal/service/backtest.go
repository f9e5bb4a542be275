package service

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/backtest"
	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// backtestPageTime is how long a page of a backtest takes new runs. It determines how
// often a client can show progress. Each page decompresses some of the log again.
const backtestPageTime = 3 * time.Second

// backtestPageKey identifies a later page of a backtest, which reuses the rollbacks that
// the page before it has loaded.
type backtestPageKey struct {
	from   int64
	cursor string
}

const maxCachedBacktestPages = 16

// backtestDefinitions compares changed definitions with the active ones on the next
// runs of a period.
func (s *Service) backtestDefinitions(ctx context.Context, who Principal, req events.Backtest) (*events.BacktestPage, error) {
	if !req.To.IsZero() && !req.To.After(req.From) {
		return nil, requestErrorf(events.CodeInvalid, "the period ends before it starts")
	}
	reader := s.readAccess(who)
	preview, err := s.previewForBacktest(req, reader)
	if err != nil {
		return nil, err
	}
	after, err := parseBacktestCursor(req.Cursor, preview.Active)
	if err != nil {
		return nil, err
	}
	history := &deploymentFacts{s: s, ctx: ctx, from: req.From, byDigest: map[string]map[string][]record.DeploymentEntry{}}
	history.rolledBack, _ = s.backtestRollbacks.get(backtestPageKey{req.From.UnixMilli(), req.Cursor})
	page, next, err := backtest.Page(ctx, backtest.Options{Active: preview.Active, Changed: preview.Changed, Reader: reader,
		Workflow: req.Workflow, From: req.From, To: req.To, After: after,
		Deadline: time.Now().Add(backtestPageTime), MaxBytes: int(min(1<<20, s.o.Broker.Engine.MaxPayload()/4)),
		Catalogs: s.o.Definitions, Audit: s.o.Audit, Journal: s.o.Journal, Index: s.o.Index, Deployments: history})
	if err = cmp.Or(err, history.err); err != nil {
		return nil, err
	}
	if next > 0 {
		page.Next = strconv.FormatUint(next, 10) + "@" + preview.Active.Digest
		s.backtestRollbacks.put(backtestPageKey{req.From.UnixMilli(), page.Next}, history.rolledBack, 1, maxCachedBacktestPages)
	}
	if req.Cursor == "" {
		page.Untested = truncateForEvent(backtest.Untested(preview.Active, preview.Changed, reader))
		page.Warnings = unmatchedSelectors(preview.Problems)
		if !req.Prune {
			page.Kept = preview.Absent
		}
	}
	return &page, nil
}

// previewForBacktest compiles the files of a request. Any error rejects the request,
// because a document that is left out would look like a change without effect.
func (s *Service) previewForBacktest(req events.Backtest, reader *workflows.Reader) (definitions.Preview, error) {
	files := make([]parse.File, len(req.Files))
	for i, f := range req.Files {
		files[i] = parse.File{Name: backtestFilePrefix + f.Name, Content: []byte(f.Content)}
	}
	preview := s.o.Definitions.Preview(files, req.Prune)
	var visible []workflows.Problem
	for _, p := range preview.Problems {
		name, given := strings.CutPrefix(p.Pos.File, backtestFilePrefix)
		if p.Pos.File = name; !p.Warning && (given || reader.Everything()) {
			p.Message = strings.ReplaceAll(p.Message, backtestFilePrefix, "")
			visible = append(visible, p)
		}
	}
	switch {
	case len(visible) > 0:
		return preview, requestErrorf(events.CodeInvalid, "cannot run the backtest, because the definitions have errors:\n%s", strings.TrimSpace(parse.Text(visible[:min(len(visible), maxBacktestProblems)])))
	case parse.Failed(preview.Problems):
		return preview, requestErrorf(events.CodeInvalid, "cannot run the backtest, because the files make other active definitions invalid; ask a user who may read all definitions")
	case req.Workflow != "" && preview.Changed.Workflows[req.Workflow] == nil:
		return preview, notFoundErrorf(events.MissingDefinition, "workflow %s not found", req.Workflow)
	}
	return preview, nil
}

// unmatchedSelectors returns the warnings about selectors in a request's files that match
// nothing. A misspelled one looks like a change without effect.
func unmatchedSelectors(problems []workflows.Problem) (warnings []string) {
	for _, p := range problems {
		if name, given := strings.CutPrefix(p.Pos.File, backtestFilePrefix); given && p.Code == "matches-nothing" {
			p.Pos.File = name
			warnings = append(warnings, p.Error())
		}
	}
	return truncateForEvent(warnings)
}

const (
	// backtestFilePrefix tells the files of a request apart from active files with the
	// same name, whose errors would quote text that the caller may not read.
	backtestFilePrefix  = "backtest:"
	maxBacktestProblems = 20
)

// parseBacktestCursor returns the audit log sequence of a cursor, or 0 for none.
func parseBacktestCursor(cursor string, active *workflows.Catalog) (uint64, error) {
	if cursor == "" {
		return 0, nil
	}
	number, digest, _ := strings.Cut(cursor, "@")
	after, err := strconv.ParseUint(number, 10, 63)
	if err != nil || digest == "" {
		return 0, requestErrorf(events.CodeInvalid, "invalid cursor; pass the value of next from the previous response")
	}
	if digest != active.Digest {
		return 0, requestErrorf(events.CodeConflict, "the active definitions changed during the backtest; start it again")
	}
	return after, nil
}

// deploymentFacts implements backtest.Deployments for one page.
type deploymentFacts struct {
	s    *Service
	ctx  context.Context
	from time.Time
	err  error // the first error of Ran

	byDigest   map[string]map[string][]record.DeploymentEntry // by environment: the deployments that went live, oldest first
	rolledBack map[string][]events.BacktestRollback           // by run
}

func (f *deploymentFacts) liveDeployments(environment, digest string) []record.DeploymentEntry {
	if f.byDigest[environment] == nil {
		found := map[string][]record.DeploymentEntry{}
		log := f.s.newDeploymentLog(f.ctx, environment, f.s.o.Index.Environment(environment))
		for _, d := range slices.Backward(slices.Collect(log.all())) {
			for _, a := range d.Artifacts {
				if key := events.ArtifactDigest(a.Ref); d.LiveAt > 0 {
					found[key] = append(found[key], d)
				}
			}
		}
		f.byDigest[environment], f.err = found, cmp.Or(f.err, log.err)
	}
	return f.byDigest[environment][digest]
}

// Ran returns the longest time that an artifact had been live without interruption.
func (f *deploymentFacts) Ran(environment, artifact string, at int64) (time.Duration, bool) {
	if _, _, isFlag := workflows.CutFlagPlace(environment); isFlag || artifact == "" {
		return 0, false
	}
	longest, since, ended := int64(-1), int64(0), int64(0)
	for _, d := range f.liveDeployments(environment, events.ArtifactDigest(artifact)) {
		if d.LiveAt > at {
			break
		}
		if d.LiveAt > ended {
			since = d.LiveAt
		}
		ended = min(cmp.Or(d.EndedAt, at), at)
		longest = max(longest, ended-since)
		if d.Status == events.DeploymentRolledBack && d.EndedAt <= at {
			longest, ended = -1, 0
		}
	}
	e := f.s.o.Index.Environment(environment)
	failedThere := e != nil && e.Revoked(artifact) == record.RevokedFailed // the history does not say since when
	return time.Duration(longest) * time.Millisecond, longest < 0 || !failedThere
}

func (f *deploymentFacts) RolledBack(run string) ([]events.BacktestRollback, error) {
	if f.rolledBack == nil {
		if err := f.loadRollbacks(); err != nil {
			return nil, err
		}
	}
	list := slices.Clone(f.rolledBack[run])
	for _, child := range f.s.o.Index.Children(run) {
		more, _ := f.RolledBack(child) // loading has succeeded
		list = append(list, more...)
	}
	return list, nil
}

func (f *deploymentFacts) loadRollbacks() error {
	f.rolledBack = map[string][]events.BacktestRollback{}
	for _, name := range f.s.o.Index.Environments(f.s.o.Definitions.Current()) {
		log := f.s.newDeploymentLog(f.ctx, name, f.s.o.Index.Environment(name))
		for d := range log.all() {
			if cmp.Or(d.StartedAt, d.LiveAt, d.EndedAt) < f.from.UnixMilli() {
				break
			}
			if d.Status == events.DeploymentRolledBack {
				f.rolledBack[d.Run] = append(f.rolledBack[d.Run], events.BacktestRollback{Environment: f.s.displayName(name), At: time.UnixMilli(d.EndedAt).UTC(), By: d.EndedBy})
			}
		}
		if log.err != nil {
			return log.err
		}
	}
	return nil
}
