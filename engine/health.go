package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// An engine is ready if it can accept work and serve requests: it is connected to
// NATS, its lease is valid, the store accepts records, and at least one partition
// works. Any other failure only degrades it: it reports the failure but stays ready,
// so that one bad partition out of 256 does not remove it from a load balancer.

// checkReady returns why this engine cannot accept work, or nil if it can.
func (e *Engine) checkReady() error {
	switch {
	case !e.broker.Engine.IsConnected():
		return errors.New("not connected to NATS")
	case !e.membership.Valid():
		return errors.New("this engine's lease has expired because NATS is unreachable or is not accepting writes; other engines may have taken over its partitions")
	}
	broken := e.broker.Broken()
	for _, stream := range slices.Sorted(maps.Keys(broken)) {
		return broken[stream]
	}
	if err := e.broker.Refusing(); err != nil {
		return fmt.Errorf("the store is not accepting writes: %w", cmp.Or(e.broker.Full(), err))
	}
	if err := cmp.Or(e.taskRelay.Stuck(), e.eventRelay.Stuck()); err != nil {
		return err
	}
	if p := summarizePartitions(e.membership.Members()); p.availableCount() <= 0 {
		return fmt.Errorf("no partition is available: %s", p)
	}
	return nil
}

// degradations returns the failures that do not make the engine unready, by
// component.
func (e *Engine) degradations() map[string]string {
	all := map[string]string{}
	if p := summarizePartitions(e.membership.Members()); p.availableCount() < events.Partitions {
		all["partitions"] = p.String()
	}
	for _, m := range e.membership.Members() {
		if len(m.Differ) > 0 {
			all["record"] = fmt.Sprintf("a decision replays to a different result: partition %d: %s", m.Differ[0].Partition, m.Differ[0].Reason)
		}
	}
	if why := e.owner.ClockHeld(); why != "" {
		all["timers"] = why
	}
	for _, f := range e.broker.Store().Streams {
		if f.Nearly() {
			all["store"] = f.String() + ", and will reject writes when it is full"
		}
	}
	if full := e.broker.Full(); full != nil {
		all["store"] = full.Error()
	}
	if e.membership.Held().Has(e.sourcesSingleton) {
		if why := e.sources.OwnerProblem(); why != "" {
			all["definitions"] = why
		}
		for _, src := range e.sources.Status() {
			if src.Error != "" {
				all["definitions"] = fmt.Sprintf("cannot read %s: %s", src.Source, src.Error)
			}
		}
	}
	failing, _ := e.connectionFailure.Load().(string)
	if why := cmp.Or(e.lostSecretsProblem(), e.disconnectedChannelProblem(), failing); why != "" {
		all["connections"] = why
	}
	if stuck := e.stuckEnvironments(); len(stuck) > 0 {
		name := slices.Sorted(maps.Keys(stuck))[0]
		all["environments"] = fmt.Sprintf("%s is still locked by finished run %s; see penstock why %[2]s", name, stuck[name])
		if len(stuck) > 1 {
			all["environments"] += fmt.Sprintf(" (finished runs hold %d locks in total)", len(stuck))
		}
	}
	return all
}

// partitionSummary counts the owned and stopped partitions of an installation.
type partitionSummary struct {
	held, stopped   int
	firstStopReason string
}

func summarizePartitions(members []cluster.Member) (p partitionSummary) {
	var held cluster.Set
	for _, m := range members {
		held = held.Union(m.Holds)
		p.stopped += max(m.Halted, len(m.Stopped))
		if len(m.Stopped) > 0 && p.firstStopReason == "" {
			p.firstStopReason = fmt.Sprintf("partition %d: %s", m.Stopped[0].Partition, events.StoppedPartition(m.Stopped[0]).Cause())
		}
	}
	p.held = held.Partitions.Len()
	return p
}

func (p partitionSummary) availableCount() int { return p.held - p.stopped }

func (p partitionSummary) String() string {
	text := fmt.Sprintf("of %d partitions, %d are stopped and %d have no owner", events.Partitions, p.stopped, events.Partitions-p.held)
	if p.firstStopReason != "" {
		text += "; " + p.firstStopReason
	}
	return text
}

// stuckEnvironments maps each environment that is locked by a finished run to that
// run. A user must check and unlock these.
func (e *Engine) stuckEnvironments() map[string]string {
	all := map[string]string{}
	for _, name := range e.index.Places(e.defs.Current()) {
		state := e.index.Environment(name)
		if state == nil || state.Holder == nil {
			continue
		}
		if line, ok := e.index.Run(state.Holder.Run); ok && line.Status == run.StatusDone {
			all[name] = state.Holder.Run
		}
	}
	return all
}

const healthCheckInterval = 15 * time.Second

// watchHealth logs health checks that start failing or recover, until ctx is done. A
// failure is logged only if it lasts for two checks in a row.
func (e *Engine) watchHealth(ctx context.Context) {
	seen, logged := map[string]string{}, map[string]bool{}
	for repeat.Pause(ctx, healthCheckInterval); ctx.Err() == nil; repeat.Pause(ctx, healthCheckInterval) {
		e.connectionFailure.Store(e.failingConnectionProblem(ctx))
		now := e.degradations()
		delete(now, "environments")
		if err := e.checkReady(); err != nil {
			now["ready"] = err.Error()
		}
		for name, run := range e.stuckEnvironments() {
			if e.membership.Held().Partitions.Has(events.Partition("env", name)) { // only the partition's owner logs it
				now["environment "+name] = "still locked by run " + run + ", which has finished; check the target, then run penstock environments free " + name
			}
		}
		for what, why := range now {
			if seen[what] != "" && !logged[what] {
				e.o.Log.Error("a health check failed", "what", what, "reason", why)
				logged[what] = true
			}
		}
		for what := range logged {
			if now[what] == "" {
				e.o.Log.Info("a health check recovered", "what", what)
				delete(logged, what)
			}
		}
		seen = now
	}
}
