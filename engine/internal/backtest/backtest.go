// Package backtest compares the active definitions with changed ones on recorded runs.
//
// Each run keeps its own workflow, results, votes and roles. Only the rules are
// replaced: once with the active ones and once with the changed ones. Comparing these
// two, and not the changed rules with what happened, keeps earlier edits of the
// definitions out of the result.
//
// rules.go builds the two sets of rules, scan.go reads runs from the audit log,
// replay.go evaluates one run with a run.Probe, and verdict.go and windows.go turn the
// results into differences.
package backtest

import (
	"context"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Options describe one page of a backtest.
type Options struct {
	Active, Changed *workflows.Catalog
	Reader          *workflows.Reader // what the caller may read

	Workflow string // if set, only its runs are tested
	From, To time.Time
	After    uint64    // the last audit log message of the previous page
	Deadline time.Time // the page takes no new runs after this time
	MaxBytes int       // or once its differences are about this large

	Catalogs    audit.Catalogs
	Audit       audit.Store
	Journal     Journal
	Index       *index.Index
	Deployments Deployments
}

// Journal is the part of the log that a backtest reads.
type Journal interface {
	History(ctx context.Context, subject string) ([]journal.Entry, error)
	Select(ctx context.Context, filter string, from uint64, fn func(journal.Entry) error) error
}

// Deployments answers queries from the deployment history of environments.
type Deployments interface {
	// Ran implements run.Probe.Ran.
	Ran(environment, artifact string, at int64) (d time.Duration, known bool)
	// RolledBack returns the deployments of a run and its children that were rolled back.
	RolledBack(run string) ([]events.BacktestRollback, error)
}

// Indexes of the two sets of rules.
const (
	active = iota
	changed
)
