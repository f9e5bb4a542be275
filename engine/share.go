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

// What only one engine does.
const (
	routing   = "router"
	cleaning  = "janitor"
	watching  = "sources"
	schedules = "schedules"
	auditing  = "audit"
	mirroring = "mirrors"
)

// alone reports whether there can be no other engine.
func (e *Engine) alone() bool { return e.broker.InProcess() != nil }

// share sets up how partitions come to this engine, and how those of others
// are reached.
func (e *Engine) share(ctx context.Context) error {
	work := map[string]func(context.Context){routing: e.route, cleaning: e.clean, schedules: e.keepSchedules, auditing: e.keepAudit, mirroring: e.keepMirrors}
	e.watch = e.watchingOf(e.o.Workflows)
	if len(e.o.Workflows) > 0 {
		work[e.watch] = e.watchSources
	}
	e.work = &cluster.Work{Do: work}
	o := cluster.Options{Callbacks: holdings{e.work, e}, Health: e.health, Log: e.o.Log, Self: cluster.Member{Instance: e.o.Instance, Version: e.o.Version,
		Core: run.CoreVersion, Record: record.FormatVersion, TaskKey: e.info.TaskKeys[0], HTTP: e.info.HTTP, Offers: slices.Sorted(maps.Keys(work))}}
	if e.alone() {
		e.keeper = cluster.NewSingle(o)
		e.peers = cluster.NewPeers(cluster.PeerOptions{Owner: e.owner, Code: codeOf})
		return nil
	}
	kv, err := e.js.engine.KeyValue(ctx, events.BucketLive)
	if err != nil {
		return fmt.Errorf("bucket %s: %w", events.BucketLive, err)
	}
	o.Registry = cluster.InBucket(kv)
	e.keeper = cluster.New(o)
	e.peers = cluster.NewPeers(cluster.PeerOptions{Conn: e.broker.Engine, Instance: e.o.Instance, Owner: e.owner, Code: codeOf, Valid: e.keeper.Valid, Log: e.o.Log})
	e.tail = newFollower(e.log, e.index.Observe, e.o.Log)
	e.work.Ready = e.tail.loaded
	return e.beginTail(ctx, o.Registry)
}

// beginTail sees to it that the index comes to know what there is. Where others
// are at work it is read at once, so that what they hand over does not wait for
// that; else when partitions are taken, which are read then in any case.
func (e *Engine) beginTail(ctx context.Context, r cluster.Registry) error {
	if err := e.tail.begin(ctx); err != nil {
		return err
	}
	others, err := cluster.Others(ctx, r, e.o.Instance)
	if err == nil && !others {
		return nil
	}
	return e.tail.load(ctx, nil, nil)
}

// watchingOf names the watching of some sources. Engines that have others watch
// those themselves.
func (e *Engine) watchingOf(places []string) string {
	if e.alone() {
		return watching
	}
	h := fnv.New32a()
	for _, place := range slices.Sorted(slices.Values(places)) {
		if !strings.Contains(place, "://") {
			if path, err := filepath.Abs(place); err == nil {
				place = path
			}
		}
		h.Write([]byte(place + "\n"))
	}
	return fmt.Sprintf("%s-%08x", watching, h.Sum32())
}

// watches reports whether an engine watches sources of definitions.
func watches(m cluster.Member) bool {
	return slices.ContainsFunc(m.Holds.Singletons, func(name string) bool { return strings.HasPrefix(name, watching) })
}

// codeOf is the code of an answer for an error of the owner.
func codeOf(err error) string {
	switch {
	case errors.Is(err, partition.ErrNotOwner):
		return events.CodeNotOwner
	case errors.Is(err, partition.ErrStopped):
		return events.CodeStopped
	}
	return ""
}

// send has a command carried out by whoever owns its partition.
func (e *Engine) send(ctx context.Context, agg, id string, in record.Input) events.Answer {
	if in.Kind == record.InEvent { // a run sends an event of its own
		var err error
		if in.Listening, err = e.listening(ctx, in.Event); err != nil {
			return events.Answer{Status: events.StatusBusy, Reason: err.Error()}
		}
	}
	return e.peers.Do(ctx, agg, id, in)
}

// lost is told of a partition that another engine has taken over.
func (e *Engine) lost(vp int, _ error) {
	e.peers.Quit(vp)
	e.keeper.Lost(vp)
}

// health is what others should know of this engine.
func (e *Engine) health() (h cluster.Health) {
	stopped := e.owner.Stopped()
	for _, vp := range slices.Sorted(maps.Keys(stopped)) {
		h.Stopped = append(h.Stopped, cluster.Stopped{Partition: vp, Reason: stopped[vp].Error()})
	}
	e.differ.Range(func(vp, problem any) bool {
		if stopped[vp.(int)] == nil && e.owner.Owns(vp.(int)) {
			h.Differ = append(h.Differ, cluster.Stopped{Partition: vp.(int), Reason: problem.(string)})
		}
		return true
	})
	slices.SortFunc(h.Differ, func(a, b cluster.Stopped) int { return a.Partition - b.Partition })
	h.Clock = e.owner.ClockHeld()
	if e.sources != nil {
		h.Folders = e.sources.Differ()
	}
	return h
}

// holdings take and release partitions for this engine, and do what only one engine
// does.
type holdings struct {
	*cluster.Work
	e *Engine
}

// Take implements cluster.Callbacks.
func (h holdings) Take(ctx context.Context, vps []int) error {
	take := func() error { return h.e.owner.Take(ctx, vps) }
	if tail := h.e.tail; tail != nil && tail.owing() {
		if err := tail.load(ctx, vps, take); err != nil {
			return err
		}
	} else if err := take(); err != nil {
		return err
	}
	return h.e.peers.Serve(vps...)
}

// Release implements cluster.Callbacks.
func (h holdings) Release(ctx context.Context, vps []int) error {
	h.e.peers.Quit(vps...)
	return h.e.owner.Release(ctx, vps)
}

// watchSources brings definitions into force until ctx ends. Where there is
// no other engine, one that cannot read a folder at its start does not go on.
func (e *Engine) watchSources(ctx context.Context) {
	for {
		err := e.sources.Start(ctx)
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			return
		}
		if e.alone() {
			e.fail(err)
			return
		}
		e.o.Log.Error("cannot read definitions; retrying", "error", err)
		repeat.Pause(ctx, 5*time.Second)
	}
	e.looked.Do(func() { close(e.begun) })
	e.sources.Run(ctx)
}

// keepSchedules sees to it that schedules are as the definitions in force say,
// until ctx ends.
func (e *Engine) keepSchedules(ctx context.Context) {
	e.scheduling.Store(true)
	defer e.scheduling.Store(false)
	for ctx.Err() == nil {
		err := e.setSchedules(ctx)
		if err == nil {
			select {
			case <-e.again:
			case <-ctx.Done():
			}
			continue
		}
		if ctx.Err() == nil {
			e.o.Log.Error("could not update a schedule, which keeps its previous times; retrying", "error", err)
		}
		repeat.Pause(ctx, 5*time.Second)
	}
}

// changed carries on when other definitions are in force, whoever has put them
// there.
func (e *Engine) changed(ctx context.Context) error {
	e.lookAgain()
	select {
	case e.channels <- struct{}{}:
	default:
	}
	err := e.ensureConsumers(ctx)
	if !e.scheduling.Load() {
		return err
	}
	failed := e.setSchedules(ctx)
	if failed != nil {
		select {
		case e.again <- struct{}{}:
		default:
		}
	}
	return errors.Join(err, failed)
}

// lookAgain has the runs that wait for people look whether they still have to:
// rules, and the people themselves, may be others now. Environments that runs
// want to enter may be open now, or closed.
func (e *Engine) lookAgain() {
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

func (e *Engine) definitionsChanged(ctx context.Context) {
	e.o.Log.Info("definitions changed", "catalog", e.defs.Current().Digest)
	if err := e.changed(ctx); err != nil && ctx.Err() == nil {
		e.o.Log.Error("could not update the consumers of task kinds or the schedules", "error", err)
	}
}

// What engines tell each other, beside what owners are asked.
const (
	topicHello       = "hello"       // a worker has said hello
	topicDefinitions = "definitions" // others are in force; answered when they are in the engine that is told
	topicSources     = "sources"     // how are they? Answered by the engine that watches them
	topicPoke        = "poke"        // repositories are to be looked at now
	topicClock       = "clock"       // an administrator says that the clocks are right; all answer
	topicCredentials = "credentials" // they have changed; answered when the engine that is told knows
	topicEpoch       = "epoch"       // an administrator asks what is stopped, or lets it go on; all answer
)

// toldIn is how long it is waited for all engines to have new definitions.
const toldIn = 3 * time.Second

// applied carries on when this engine has put other definitions in force: all
// engines have them when it returns, so that what is asked of any of them next
// is decided with them.
func (e *Engine) applied(ctx context.Context) error {
	err := e.changed(ctx)
	e.tellAll(ctx, topicDefinitions, nil, "the new definitions")
	return err
}

// tellAll tells the other engines something, and waits until all have confirmed it.
func (e *Engine) tellAll(ctx context.Context, topic string, body any, what string) {
	_, late := e.peers.Gather(ctx, topic, body, e.others(), toldIn)
	if late != nil && ctx.Err() == nil { // else this engine stops
		e.o.Log.Warn("some engines have not confirmed "+what+" yet", "error", late)
	}
}

// hello is a worker's, as engines tell each other.
type hello struct {
	Pool  string       `json:"pool"`
	Hello events.Hello `json:"hello"`
}

func (e *Engine) tellHello(pool string, h events.Hello) {
	e.peers.Tell(topicHello, hello{pool, h})
}

// poke has repositories looked at, by the engine that watches them.
func (e *Engine) poke() int {
	e.peers.Tell(topicPoke, nil)
	return e.sources.Poke()
}

// listenToPeers begins to hear what other engines tell.
func (e *Engine) listenToPeers() error {
	return errors.Join(
		e.peers.Listen(topicHello, func(_ context.Context, body []byte) (any, error) {
			var h hello
			if err := json.Unmarshal(body, &h); err != nil {
				return nil, err
			}
			e.svc.Heard(h.Pool, h.Hello)
			return nil, nil
		}),
		e.peers.Listen(topicDefinitions, func(ctx context.Context, _ []byte) (any, error) {
			changed, err := e.defs.Refresh(ctx)
			if changed {
				e.definitionsChanged(ctx)
			}
			return e.defs.Current().Digest, err
		}),
		e.peers.Listen(topicSources, func(context.Context, []byte) (any, error) {
			if !e.keeper.Told().Has(e.watch) { // who asks counts those that have told of it
				return nil, nil
			}
			return e.sources.Status(), nil
		}),
		e.peers.Listen(topicPoke, func(context.Context, []byte) (any, error) {
			e.sources.Poke()
			return nil, nil
		}),
		e.peers.Listen(topicCredentials, e.awaitCredentials),
		e.peers.Listen(topicEpoch, e.epochsAsked),
		e.peers.Listen(topicClock, func(context.Context, []byte) (any, error) {
			return e.acceptClock(), nil
		}))
}

// describe tells what this engine is, and of the others.
func (e *Engine) describe(ctx context.Context) events.ServerInfo {
	info := e.info
	info.TaskKeys, info.Engines = e.keeper.TaskKeys(), e.engines()
	info.Sources = e.sourcesStatus(ctx)
	if err := e.unready(); err != nil {
		info.NotReady = err.Error()
	}
	degraded := e.degraded()
	for _, what := range api.Degradations {
		if why := degraded[what]; why != "" {
			info.Degraded = append(info.Degraded, what+": "+why)
		}
	}
	return info
}

// sourcesStatus is how the sources of definitions are, by the engine that
// watches them.
func (e *Engine) sourcesStatus(ctx context.Context) []events.DefinitionSource {
	var status []events.DefinitionSource
	if e.alone() || e.keeper.Held().Has(e.watch) {
		status = slices.Clone(e.sources.Status())
	}
	others := 0
	for _, m := range e.keeper.Members() {
		if m.Instance != e.o.Instance && watches(m) {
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
		e.o.Log.Debug("the status of the sources of definitions is unknown", "error", err) // their engine has just gone, which the others tell
	}
	return status
}

// engines are those that are alive.
func (e *Engine) engines() []events.EngineInfo {
	var all []events.EngineInfo
	for _, m := range e.keeper.Members() {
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
