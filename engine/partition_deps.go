package engine

import (
	"context"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
)

// partitionDeps gives the engine's partitions access to the index, the workers and
// the audit log.
type partitionDeps struct{ e *Engine }

// Prepare creates the consumer from which the workers of a pool get tasks of a kind.
func (s partitionDeps) Prepare(ctx context.Context, pool, kind string) error {
	return s.e.broker.EnsureTaskConsumer(ctx, pool, kind)
}

// Deployed returns the current deployment of an environment according to the index.
func (s partitionDeps) Deployed(environment string) *record.Deployment {
	state := s.e.index.Environment(environment)
	if state == nil || state.Deployed == nil {
		return nil
	}
	if state.Deployed.Source.Commit != "" {
		return state.Deployed
	}
	// An artifact that was promoted by digest has no source here, so look it up in the
	// other environments.
	d := new(*state.Deployed)
	for _, name := range s.e.index.Environments(s.e.defs.Current()) {
		if other := s.e.index.Environment(name); other != nil && d.Source.Commit == "" {
			d.Source = other.SourceOf(d.Artifact)
		}
	}
	return d
}

// Sources returns the sources that were built for an environment, newest first.
func (s partitionDeps) Sources(environment string) []record.Source {
	if state := s.e.index.Environment(environment); state != nil {
		return state.Sources()
	}
	return nil
}

// Absent reports whether an aggregate is certain to have no record. In a standalone
// engine, the index sees every run when its partition is acquired and every later
// record before the response is sent, so starting a run needs no store lookup.
func (s partitionDeps) Absent(agg, id string) bool {
	return s.e.logFollower == nil && agg == record.Run && !s.e.index.Has(id)
}

// Serving returns the number of live workers that accept tasks of a kind.
func (s partitionDeps) Serving(pool, kind string) (n int, known bool) {
	return s.e.svc.Serving(pool, kind)
}

// Observe passes a state to the index, unless the log follower does that, and to the
// benchmark hook.
func (s partitionDeps) Observe(entry partition.Entry) {
	if s.e.logFollower == nil || s.e.logFollower.isLoading() {
		s.e.index.Observe(entry)
	}
	if s.e.onEntry != nil {
		s.e.onEntry(entry)
	}
}

// Missing returns the partitions that have lost records that the audit log has. If
// the audit log is unreadable, the partitions continue, because no decision depends
// on it.
func (s partitionDeps) Missing(ctx context.Context, partitionIDs []int) (map[int]error, error) {
	lost, err := audit.Lost(ctx, s.e.audit, s.e.log)
	if err == nil {
		err = s.e.verifyIfDamaged(ctx, partitionIDs, lost)
	}
	if err != nil && ctx.Err() == nil {
		s.e.o.Log.Error("could not compare the log with the audit log", "error", err)
		return nil, nil
	}
	return lost, err
}

// Ended looks up one record per partition in the audit log. It returns the hashes of
// those that finished a run or event so long ago that the janitor may have deleted
// them from the store.
func (s partitionDeps) Ended(ctx context.Context, newest map[int]uint64) (map[int]string, error) {
	return audit.Ended(ctx, s.e.audit, newest, s.e.wallClock().Add(-janitor.KeepLast))
}
