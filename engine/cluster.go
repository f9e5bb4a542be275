package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Names of the singleton jobs, which only one engine in a cluster runs.
const (
	singletonRouter    = "router"
	singletonJanitor   = "janitor"
	singletonSources   = "sources"
	singletonSchedules = "schedules"
	singletonAudit     = "audit"
	singletonMirrors   = "mirrors"
)

// isStandalone reports whether the engine uses the embedded server and therefore has
// no peers.
func (e *Engine) isStandalone() bool { return e.broker.InProcess() != nil }

// initCluster sets up partition assignment and the connections to other engines.
func (e *Engine) initCluster(ctx context.Context) error {
	work := map[string]func(context.Context){singletonRouter: e.routeEvents, singletonJanitor: e.runJanitors, singletonSchedules: e.runScheduleSync, singletonAudit: e.runAuditWriter, singletonMirrors: e.runMirrors}
	e.sourcesSingleton = e.sourcesSingletonName(e.o.Workflows)
	if len(e.o.Workflows) > 0 {
		work[e.sourcesSingleton] = e.watchSources
	}
	e.singletons = &cluster.Work{Do: work}
	o := cluster.Options{Callbacks: clusterCallbacks{e.singletons, e}, Health: e.healthReport, Log: e.o.Log, Self: cluster.Member{Instance: e.o.Instance, Version: e.o.Version,
		Core: run.CoreVersion, Record: record.FormatVersion, TaskKey: e.info.TaskKeys[0], HTTP: e.info.HTTP, Offers: slices.Sorted(maps.Keys(work))}}
	if e.isStandalone() {
		e.membership = cluster.NewSingle(o)
		e.peers = cluster.NewPeers(cluster.PeerOptions{Owner: e.owner, Code: ownerErrorCode})
		return nil
	}
	kv, err := e.js.engine.KeyValue(ctx, events.BucketLive)
	if err != nil {
		return fmt.Errorf("bucket %s: %w", events.BucketLive, err)
	}
	o.Registry = cluster.InBucket(kv)
	e.membership = cluster.New(o)
	e.peers = cluster.NewPeers(cluster.PeerOptions{Conn: e.broker.Engine, Instance: e.o.Instance, Owner: e.owner, Code: ownerErrorCode, Valid: e.membership.Valid, Log: e.o.Log})
	e.logFollower = newLogFollower(e.log, e.index.Observe, e.o.Log)
	e.singletons.Ready = e.logFollower.loaded
	return e.startLogFollower(ctx, o.Registry)
}

// startLogFollower prepares the initial load of the index. If other engines are
// running, it loads the index now, so that the load does not delay the handover of
// their partitions. Otherwise the index is loaded while this engine acquires the
// partitions, which requires reading them anyway.
func (e *Engine) startLogFollower(ctx context.Context, r cluster.Registry) error {
	if err := e.logFollower.markStart(ctx); err != nil {
		return err
	}
	others, err := cluster.Others(ctx, r, e.o.Instance)
	if err == nil && !others {
		return nil
	}
	return e.logFollower.loadInitial(ctx, nil, nil)
}

// sourcesSingletonName returns the name of the singleton job that watches the given
// sources. Engines with different sources get different names, so each set is
// watched.
func (e *Engine) sourcesSingletonName(locations []string) string {
	if e.isStandalone() {
		return singletonSources
	}
	h := fnv.New32a()
	for _, place := range slices.Sorted(slices.Values(locations)) {
		if !strings.Contains(place, "://") {
			if path, err := filepath.Abs(place); err == nil {
				place = path
			}
		}
		h.Write([]byte(place + "\n"))
	}
	return fmt.Sprintf("%s-%08x", singletonSources, h.Sum32())
}

// watchesSources reports whether an engine watches sources of definitions.
func watchesSources(m cluster.Member) bool {
	return slices.ContainsFunc(m.Holds.Singletons, func(name string) bool { return strings.HasPrefix(name, singletonSources) })
}

// ownerErrorCode returns the response code for an error from the partition owner.
func ownerErrorCode(err error) string {
	switch {
	case errors.Is(err, partition.ErrNotOwner):
		return events.CodeNotOwner
	case errors.Is(err, partition.ErrStopped):
		return events.CodeStopped
	}
	return ""
}

// sendToOwner sends a command to the engine that owns its partition.
func (e *Engine) sendToOwner(ctx context.Context, agg, id string, in record.Input) events.Answer {
	if in.Kind == record.InEvent { // an event that a run emitted
		var err error
		if in.Listening, err = e.runsListeningFor(ctx, in.Event); err != nil {
			return events.Answer{Status: events.StatusBusy, Reason: err.Error()}
		}
	}
	return e.peers.Do(ctx, agg, id, in)
}

// onPartitionLost is called when another engine has taken over a partition.
func (e *Engine) onPartitionLost(partitionID int, _ error) {
	e.peers.Quit(partitionID)
	e.membership.Lost(partitionID)
}

// healthReport returns the health that this engine publishes to its peers.
func (e *Engine) healthReport() (h cluster.Health) {
	stopped := e.owner.Stopped()
	for _, partitionID := range slices.Sorted(maps.Keys(stopped)) {
		h.Stopped = append(h.Stopped, cluster.Stopped{Partition: partitionID, Reason: stopped[partitionID].Error()})
	}
	e.replayMismatches.Range(func(partitionID, problem any) bool {
		if stopped[partitionID.(int)] == nil && e.owner.Owns(partitionID.(int)) {
			h.Differ = append(h.Differ, cluster.Stopped{Partition: partitionID.(int), Reason: problem.(string)})
		}
		return true
	})
	slices.SortFunc(h.Differ, func(a, b cluster.Stopped) int { return a.Partition - b.Partition })
	h.Running, h.Clock = e.runningPartitions(stopped), e.owner.ClockHeld()
	if e.sources != nil {
		h.Folders = e.sources.Differ()
	}
	return h
}

// clusterCallbacks acquires and releases partitions and singleton jobs for this
// engine.
type clusterCallbacks struct {
	*cluster.Work
	e *Engine
}

// Take implements cluster.Callbacks.
func (h clusterCallbacks) Take(ctx context.Context, partitionIDs []int) error {
	take := func() error { return h.e.owner.Take(ctx, partitionIDs) }
	if tail := h.e.logFollower; tail != nil && tail.isLoading() {
		if err := tail.loadInitial(ctx, partitionIDs, take); err != nil {
			return err
		}
	} else if err := take(); err != nil {
		return err
	}
	return h.e.peers.Serve(partitionIDs...)
}

// Release implements cluster.Callbacks.
func (h clusterCallbacks) Release(ctx context.Context, partitionIDs []int) error {
	h.e.peers.Quit(partitionIDs...)
	return h.e.owner.Release(ctx, partitionIDs)
}

// watchSources applies definitions from the sources until ctx is done. A standalone
// engine stops if it cannot read a directory at startup.
func (e *Engine) watchSources(ctx context.Context) {
	for {
		err := e.sources.Start(ctx)
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			return
		}
		if e.isStandalone() {
			e.stopWithError(err)
			return
		}
		e.o.Log.Error("cannot read definitions; retrying", "error", err)
		repeat.Pause(ctx, 5*time.Second)
	}
	e.sourcesLoadedOnce.Do(func() { close(e.sourcesLoaded) })
	e.sources.Run(ctx)
}

// runScheduleSync keeps the schedules in sync with the active definitions until ctx
// is done.
func (e *Engine) runScheduleSync(ctx context.Context) {
	e.ownsSchedules.Store(true)
	defer e.ownsSchedules.Store(false)
	for ctx.Err() == nil {
		err := e.syncSchedules(ctx)
		if err == nil {
			select {
			case <-e.resyncSchedules:
			case <-ctx.Done():
			}
			continue
		}
		if ctx.Err() == nil && !errors.Is(err, errSchedulesStopped) { // stopped partitions are already reported
			e.o.Log.Error("could not update a schedule, which keeps its previous times; retrying", "error", err)
		}
		repeat.Pause(ctx, 5*time.Second)
	}
}

// reconcileDefinitions updates this engine after the active definitions have
// changed, no matter which engine applied them.
func (e *Engine) reconcileDefinitions(ctx context.Context) error {
	e.reevaluateWaits()
	select {
	case e.channelsChanged <- struct{}{}:
	default:
	}
	err := e.ensureConsumers(ctx)
	if !e.ownsSchedules.Load() {
		return err
	}
	failed := e.syncSchedules(ctx)
	if failed != nil {
		select {
		case e.resyncSchedules <- struct{}{}:
		default:
		}
	}
	return errors.Join(err, failed)
}

// reevaluateWaits rechecks the runs that wait for users and the environments that
// runs wait for, since rules, roles and deployment windows may have changed.
func (e *Engine) reevaluateWaits() {
	var waited []string
	for _, name := range e.index.Places(e.defs.Current()) {
		if s := e.index.Environment(name); s != nil && s.Waited() {
			waited = append(waited, name)
		}
	}
	e.owner.Look(record.Environment, waited...)
	for line := range e.index.All(run.StatusWaiting) {
		e.owner.Look(record.Run, line.ID)
	}
}

func (e *Engine) onDefinitionsChanged(ctx context.Context) {
	e.o.Log.Info("definitions changed", "catalog", e.defs.Current().Digest)
	if err := e.reconcileDefinitions(ctx); err != nil && ctx.Err() == nil {
		e.o.Log.Error("could not update the consumers of task kinds or the schedules", "error", err)
	}
}

// Topics of broadcasts between engines, as opposed to requests to a partition's
// owner.
const (
	topicHello       = "hello"       // a worker announced itself
	topicDefinitions = "definitions" // definitions changed; each engine responds once it has loaded them
	topicSources     = "sources"     // status request, handled by the engine that watches the sources
	topicPoke        = "poke"        // poll the repositories now
	topicClock       = "clock"       // an administrator confirmed the clocks; all engines respond
	topicCredentials = "credentials" // credentials changed; each engine responds once it has seen the change
	topicEpoch       = "epoch"       // list or resume stopped partitions; all engines respond
)

// broadcastTimeout is how long to wait for all engines to confirm a broadcast.
const broadcastTimeout = 3 * time.Second

// propagateDefinitions is called after this engine has applied definitions. It waits
// for all engines to load them, so that the next request to any engine sees them.
func (e *Engine) propagateDefinitions(ctx context.Context) error {
	err := e.reconcileDefinitions(ctx)
	e.broadcastAndWait(ctx, topicDefinitions, nil, "the new definitions")
	return err
}

// broadcastAndWait sends a message to the other engines and waits for all of them to
// confirm it.
func (e *Engine) broadcastAndWait(ctx context.Context, topic string, body any, what string) {
	_, late := e.peers.Gather(ctx, topic, body, e.peerCount(), broadcastTimeout)
	if late != nil && ctx.Err() == nil { // no warning during shutdown
		e.o.Log.Warn("some engines have not confirmed "+what+" yet", "error", late)
	}
}

// workerHelloMessage forwards a worker's announcement to the other engines.
type workerHelloMessage struct {
	Pool  string       `json:"pool"`
	Hello events.Hello `json:"hello"`
}

func (e *Engine) broadcastWorkerHello(pool string, h events.Hello) {
	e.peers.Tell(topicHello, workerHelloMessage{pool, h})
}

// pollSourcesNow makes the engine that watches the repositories poll them
// immediately.
func (e *Engine) pollSourcesNow() int {
	e.peers.Tell(topicPoke, nil)
	return e.sources.Poke()
}

// listenToPeers subscribes to the broadcasts of other engines.
func (e *Engine) listenToPeers() error {
	return errors.Join(
		e.peers.Listen(topicHello, func(_ context.Context, body []byte) (any, error) {
			var h workerHelloMessage
			if err := json.Unmarshal(body, &h); err != nil {
				return nil, err
			}
			e.svc.Heard(h.Pool, h.Hello)
			return nil, nil
		}),
		e.peers.Listen(topicDefinitions, func(ctx context.Context, _ []byte) (any, error) {
			changed, err := e.defs.Refresh(ctx)
			if changed {
				e.onDefinitionsChanged(ctx)
			}
			return e.defs.Current().Digest, err
		}),
		e.peers.Listen(topicSources, func(context.Context, []byte) (any, error) {
			if !e.membership.Told().Has(e.sourcesSingleton) { // the requester expects a response only from engines that advertise the job
				return nil, nil
			}
			return e.sources.Status(), nil
		}),
		e.peers.Listen(topicPoke, func(context.Context, []byte) (any, error) {
			e.sources.Poke()
			return nil, nil
		}),
		e.peers.Listen(topicCredentials, e.awaitCredentials),
		e.peers.Listen(topicEpoch, e.handleEpochRequest),
		e.peers.Listen(topicClock, func(context.Context, []byte) (any, error) {
			return e.acceptLocalClock(), nil
		}))
}

// serverInfo returns the status of this engine and its peers.
func (e *Engine) serverInfo(ctx context.Context) events.ServerInfo {
	info := e.info
	info.TaskKeys, info.Engines = e.membership.TaskKeys(), e.liveEngines()
	info.Sources = e.sourcesStatus(ctx)
	if err := e.checkReady(); err != nil {
		info.NotReady = err.Error()
	}
	degraded := e.degradations()
	for _, what := range api.Degradations {
		if why := degraded[what]; why != "" {
			info.Degraded = append(info.Degraded, what+": "+why)
		}
	}
	return info
}

// sourcesStatus returns the status of the sources of definitions, as reported by the
// engines that watch them.
func (e *Engine) sourcesStatus(ctx context.Context) []events.DefinitionSource {
	var status []events.DefinitionSource
	if e.isStandalone() || e.membership.Held().Has(e.sourcesSingleton) {
		status = slices.Clone(e.sources.Status())
	}
	others := 0
	for _, m := range e.membership.Members() {
		if m.Instance != e.o.Instance && watchesSources(m) {
			others++
		}
	}
	if others == 0 {
		return status
	}
	got, err := e.peers.Gather(ctx, topicSources, nil, others, time.Second)
	for _, raw := range got {
		var more []events.DefinitionSource
		err = errors.Join(err, json.Unmarshal(raw, &more))
		for _, src := range more {
			if !slices.ContainsFunc(status, func(s events.DefinitionSource) bool { return s.Source == src.Source }) {
				status = append(status, src)
			}
		}
	}
	if err != nil {
		e.o.Log.Debug("the status of the sources of definitions is unknown", "error", err) // the engine that watched them has just left, which is reported elsewhere
	}
	return status
}

// liveEngines returns the engines that are alive.
func (e *Engine) liveEngines() []events.EngineInfo {
	var all []events.EngineInfo
	for _, m := range e.membership.Members() {
		info := events.EngineInfo{Instance: m.Instance, Version: m.Version, StartedAt: m.Since, HTTP: m.HTTP,
			Partitions: m.Holds.Partitions.Len(), Singletons: m.Holds.Singletons, Leaving: m.Leaving, Clock: m.Clock, Folders: m.Folders}
		for _, s := range m.Stopped {
			info.Stopped = append(info.Stopped, events.StoppedPartition{Partition: s.Partition, Reason: s.Reason})
		}
		for _, s := range m.Differ {
			info.Differ = append(info.Differ, events.StoppedPartition{Partition: s.Partition, Reason: s.Reason})
		}
		all = append(all, info)
	}
	return all
}
