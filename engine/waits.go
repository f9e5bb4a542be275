package engine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// summarizeQueues groups queued tasks by kind and worker availability. A worker
// accepts tasks only from its own pool.
func summarizeQueues(waits []run.Wait, workers []events.WorkerInfo) []api.Queue {
	all := map[[2]string]api.Queue{}
	for _, w := range waits {
		q := api.Queue{Kind: w.Kind, Workers: workerAvailability(w, workers)}
		at := [2]string{q.Kind, q.Workers}
		if old, ok := all[at]; ok {
			q = old
		}
		if since := time.UnixMilli(w.Since); q.Since.IsZero() || since.Before(q.Since) {
			q.Since = since
		}
		q.Tasks++
		all[at] = q
	}
	return slices.SortedFunc(maps.Values(all), func(a, b api.Queue) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Workers, b.Workers))
	})
}

func workerAvailability(w run.Wait, workers []events.WorkerInfo) string {
	availability := api.WorkersNone
	for _, x := range workers {
		if x.Pool != w.Pool || !slices.Contains(x.Kinds, w.Kind) {
			continue
		}
		if x.Busy < x.Slots {
			return api.WorkersFree
		}
		availability = api.WorkersBusy
	}
	return availability
}

// waitStats tracks this engine's runs that wait for users.
type waitStats struct {
	mu               sync.Mutex
	oldestApprovalAt time.Time // when the oldest open approval was requested; zero if there is none
	blockedRuns      int

	runs map[string]waitingRunInfo // result of the last scan; read-only
}

// waitingRunInfo holds the details of one waiting run that watchWaits caches between
// scans.
type waitingRunInfo struct {
	recordCount         int64
	approvalRequestedAt int64
	blocked             bool
}

func (p *waitStats) snapshot() (oldestApprovalAt time.Time, blockedRuns int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.oldestApprovalAt, p.blockedRuns
}

// maxScannedRuns limits the cost of a scan of waiting runs, which starts with the
// newest.
const maxScannedRuns = 10_000

// watchWaits periodically scans the runs that wait for users, until ctx is done. It
// reads only the runs that changed since the last scan.
func (e *Engine) watchWaits(ctx context.Context) {
	for ; ctx.Err() == nil; repeat.Pause(ctx, healthCheckInterval) {
		e.scanWaitingRuns(ctx)
	}
}

func (e *Engine) scanWaitingRuns(ctx context.Context) {
	before, now := e.waitStats.lastScan(), map[string]waitingRunInfo{}
	n := 0
	for line := range e.index.All(run.StatusWaiting) {
		if n++; n > maxScannedRuns || ctx.Err() != nil {
			break
		}
		w, ok := before[line.ID]
		if !ok || w.recordCount != line.Records {
			w, ok = e.inspectWaitingRun(ctx, line.ID)
		}
		if ok {
			now[line.ID] = w
		}
	}
	e.waitStats.update(now)
}

func (e *Engine) inspectWaitingRun(ctx context.Context, id string) (waitingRunInfo, bool) {
	state, v, err := e.owner.State(ctx, record.Run, id)
	s, ok := state.(*run.State)
	if err != nil || !ok || s == nil {
		return waitingRunInfo{}, false // another engine owns the run, or the run's partition is stopped
	}
	w := waitingRunInfo{recordCount: v, blocked: s.Held != nil && s.Paused == nil}
	if s.Open != nil && !s.Open.Unasked {
		w.approvalRequestedAt = s.Open.AskedAt
	}
	return w, true
}

func (p *waitStats) lastScan() map[string]waitingRunInfo {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.runs
}

func (p *waitStats) update(seen map[string]waitingRunInfo) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.runs, p.oldestApprovalAt, p.blockedRuns = seen, time.Time{}, 0
	for _, w := range seen {
		if w.blocked {
			p.blockedRuns++
		}
		if at := time.UnixMilli(w.approvalRequestedAt); w.approvalRequestedAt > 0 && (p.oldestApprovalAt.IsZero() || at.Before(p.oldestApprovalAt)) {
			p.oldestApprovalAt = at
		}
	}
}
