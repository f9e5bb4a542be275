package service

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func (s *Service) startAttempt(_ context.Context, who Principal, req events.StartRequest) (deferredAnswer, error) {
	grant := s.reportAttempt(who, req.Run, record.InAttemptStart, &record.Attempt{Task: req.Task, Worker: req.Worker,
		Pool: who.Pool, Kinds: s.o.Broker.WorkerKinds(who.Name), Secrets: req.Secrets})
	if req.Secrets {
		grant = s.withTaskSecrets(who, req, grant)
	}
	return grant, nil
}

// finishAttempt handles a worker's report of a task result. Unlike other handlers,
// it decodes the body itself, because the body's size determines whether the result
// needs a size check.
func (s *Service) finishAttempt(_ context.Context, who Principal, body json.RawMessage) (deferredAnswer, error) {
	var req events.FinishRequest
	if err := s.decodeAndValidate(body, &req); err != nil {
		return nil, err
	}
	result := &req.Result
	if len(body) > sizeCheckThreshold {
		var err error
		if result, err = limitResultSize(req.Result); err != nil {
			return nil, err
		}
	}
	return s.reportAttempt(who, req.Run, record.InAttemptFinish, &record.Attempt{Task: req.Task, Worker: req.Worker,
		Pool: who.Pool, Kinds: s.o.Broker.WorkerKinds(who.Name), Result: result, Took: req.Took}), nil
}

// Size limits on what a worker may record.
const (
	maxOutputsBytes      = 48 << 10
	maxResultBytes       = 256 << 10
	maxErrorMessageBytes = 16 << 10
	sizeCheckThreshold   = maxOutputsBytes / 8 // results in requests below this size always fit, even after JSON escaping
	maxProgressBytes     = 500
)

// limitResultSize returns a result that is small enough to record. An oversized
// result becomes a result_too_large failure, unless it already has an error.
func limitResultSize(r events.Result) (*events.Result, error) {
	outputs, err := json.Marshal(r.Outputs)
	if err != nil {
		return nil, requestErrorf(events.CodeInvalid, "cannot encode the outputs of the result: %v", err)
	}
	whole, err := json.Marshal(r)
	if err != nil {
		return nil, requestErrorf(events.CodeInvalid, "cannot encode the result: %v", err)
	}
	if len(outputs) <= maxOutputsBytes && len(whole) <= maxResultBytes {
		return &r, nil
	}
	if r.Outcome == events.Succeeded || r.Error == nil {
		return &events.Result{Outcome: successToFailure(r.Outcome), Error: &events.TaskError{Code: "result_too_large",
			Message: fmt.Sprintf("the result is too large: %d bytes with %d bytes of outputs, but the limits are %d and %d; store large data in an artifact",
				len(whole), len(outputs), maxResultBytes, maxOutputsBytes)}}, nil
	}
	return &events.Result{Outcome: r.Outcome, Error: &events.TaskError{Code: render.TruncateBytes(r.Error.Code, 100), Message: render.TruncateBytes(r.Error.Message, maxErrorMessageBytes),
		Retryable: r.Error.Retryable}}, nil
}

func successToFailure(outcome string) string {
	if outcome == events.Succeeded {
		return events.Failed
	}
	return outcome
}

func (s *Service) heartbeatAttempt(ctx context.Context, who Principal, req events.HeartbeatRequest) (events.Answer, error) {
	req.Worker, req.Progress = qualifiedWorkerName(who, req.Worker), render.TruncateBytes(req.Progress, maxProgressBytes)
	return s.o.Owner.Heartbeat(ctx, req), nil
}

// reportAttempt forwards a worker's report to its run. The worker's name is prefixed
// with its authenticated principal, so that one worker cannot report for another.
func (s *Service) reportAttempt(who Principal, run, kind string, a *record.Attempt) deferredAnswer {
	a.Worker = qualifiedWorkerName(who, a.Worker)
	in := record.Input{ID: kind + ":" + a.Task + ":" + a.Worker, Kind: kind, By: "worker:" + a.Worker, Via: who.Via, Attempt: a}
	return func(ctx context.Context, reply func(events.Answer)) { s.o.Owner.Go(ctx, record.Run, run, in, reply) }
}

func qualifiedWorkerName(who Principal, worker string) string { return who.Name + "/" + worker }

func (s *Service) handleWorkerHello(ctx context.Context, who Principal, req events.Hello) (*events.ServerInfo, error) {
	s.ensureWorkerConsumers(ctx, who.Pool, req.Kinds)
	req.Worker = qualifiedWorkerName(who, req.Worker)
	s.Heard(who.Pool, req)
	if s.o.Hello != nil {
		s.o.Hello(who.Pool, req)
	}
	info := s.collectServerInfo(ctx)
	info.Workers = nil
	for _, t := range req.Targets {
		if e := s.o.Index.Environment(t.Environment); t.Run != "" && (s.o.Index.Has(t.Run) || e != nil && e.Deployed != nil && e.Deployed.Run == t.Run) {
			info.Deployed = append(info.Deployed, t.Environment)
		}
	}
	return &info, nil
}

// Heard registers a worker's periodic announcement, which this engine or a peer has
// received.
func (s *Service) Heard(pool string, h events.Hello) { s.workers.recordHello(pool, h) }

// ensureWorkerConsumers creates the consumers for a worker's task kinds, so that it
// can wait for the first task.
func (s *Service) ensureWorkerConsumers(ctx context.Context, pool string, kinds []string) {
	for _, kind := range kinds {
		key := [2]string{pool, kind}
		if _, known := s.createdConsumers.Load(key); known || s.o.Definitions.Current().Kinds[kind] == nil {
			continue
		}
		if err := s.o.Broker.EnsureTaskConsumer(ctx, pool, kind); err != nil {
			s.o.Log.Warn("could not create the consumer of a task kind", "pool", pool, "kind", kind, "error", err)
			continue
		}
		s.createdConsumers.Store(key, true)
	}
}

// workerTimeout is how long a worker may be silent before it counts as gone.
const workerTimeout = 30 * time.Second

// workerRegistry tracks the workers that have announced themselves recently.
type workerRegistry struct {
	startedAt      time.Time
	mu             sync.Mutex
	byName         map[string]events.WorkerInfo
	lastSeen       map[string]time.Time
	unchangedSince map[string]map[string]time.Time // when each report last changed, by worker and environment
}

func newWorkerRegistry() *workerRegistry {
	return &workerRegistry{startedAt: time.Now(), byName: map[string]events.WorkerInfo{}, lastSeen: map[string]time.Time{}, unchangedSince: map[string]map[string]time.Time{}}
}

func (l *workerRegistry) recordHello(pool string, h events.Hello) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.Bye {
		l.remove(h.Worker)
		return
	}
	l.unchangedSince[h.Worker] = updateUnchangedSince(l.unchangedSince[h.Worker], l.byName[h.Worker].Targets, h.Targets)
	l.byName[h.Worker] = events.WorkerInfo{Hello: h, Pool: pool, SeenAt: time.Now().UTC()}
	l.lastSeen[h.Worker] = time.Now()
}

func (l *workerRegistry) remove(worker string) {
	delete(l.byName, worker)
	delete(l.lastSeen, worker)
	delete(l.unchangedSince, worker)
}

// liveWorkers returns the workers that are alive, sorted by name.
func (l *workerRegistry) liveWorkers() []events.WorkerInfo {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []events.WorkerInfo
	for name, w := range l.byName {
		if time.Since(l.lastSeen[name]) > workerTimeout {
			l.remove(name)
			continue
		}
		out = append(out, w)
	}
	slices.SortFunc(out, func(a, b events.WorkerInfo) int { return strings.Compare(a.Worker, b.Worker) })
	return out
}

func (l *workerRegistry) countServing(pool, kind string) int {
	n := 0
	for _, w := range l.liveWorkers() {
		if w.Pool == pool && slices.Contains(w.Kinds, kind) {
			n++
		}
	}
	return n
}

// canServe reports whether a live worker in a pool handles a task kind and target.
// It is a workflows.Serves.
func (l *workerRegistry) canServe(pool, kind, target string) bool {
	return slices.ContainsFunc(l.liveWorkers(), func(w events.WorkerInfo) bool { return w.Pool == pool && w.Does(kind, target) })
}

// unservedTaskWarnings returns warnings for tasks that no live worker would run,
// once workers have had time to announce themselves.
func (s *Service) unservedTaskWarnings(cat *workflows.Catalog, w *workflows.Workflow) []workflows.Problem {
	if time.Since(s.workers.startedAt) < workerTimeout {
		return nil
	}
	return cat.Unserved(w, s.workers.canServe)
}

// Serving returns the number of live workers in a pool that accept a task kind.
// known is false while workers may not have announced themselves yet.
func (s *Service) Serving(pool, kind string) (n int, known bool) {
	n = s.workers.countServing(pool, kind)
	return n, n > 0 || time.Since(s.workers.startedAt) > workerTimeout
}

// Workers returns the live workers.
func (s *Service) Workers() []events.WorkerInfo { return s.workers.liveWorkers() }
