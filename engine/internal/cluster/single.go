package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/penstock-cd/penstock/events"
)

// Single is the Keeper of an engine with an embedded server. The lock on the data
// directory guarantees that it is the only engine, so it holds everything without
// coordination.
type Single struct {
	callbacks Callbacks
	self      Member
	health    func() Health
	settled   chan struct{}
	leave     chan struct{}
	done      chan struct{}
	leaving   sync.Once
	held      atomic.Pointer[Set]
}

// NewSingle returns the Keeper of a standalone engine.
func NewSingle(o Options) *Single {
	a := &Single{callbacks: o.Callbacks, self: o.Self, health: o.Health, settled: make(chan struct{}), leave: make(chan struct{}), done: make(chan struct{})}
	if a.health == nil {
		a.health = func() Health { return Health{} }
	}
	a.held.Store(&Set{})
	return a
}

// Run implements Keeper. It takes everything immediately.
func (a *Single) Run(ctx context.Context) error {
	defer close(a.done)
	vps := make([]int, events.Partitions)
	for i := range vps {
		vps[i] = i
	}
	if err := a.callbacks.Take(ctx, vps); err != nil {
		return fmt.Errorf("acquire partitions: %w", err)
	}
	all := Partitions(vps...).Union(Singletons(a.self.Offers...))
	a.held.Store(&all)
	for _, name := range a.self.Offers {
		a.callbacks.Start(name)
	}
	close(a.settled)
	select {
	case <-ctx.Done():
		return nil
	case <-a.leave:
	}
	for _, name := range a.self.Offers {
		a.callbacks.Stop(name)
	}
	return nil
}

// Settled implements Keeper.
func (a *Single) Settled() <-chan struct{} { return a.settled }

// Leave implements Keeper. No other engine is waiting for the partitions, so they are
// not released; closing the owner finishes their pending work.
func (a *Single) Leave(ctx context.Context) {
	a.leaving.Do(func() { close(a.leave) })
	select {
	case <-a.done:
	case <-ctx.Done():
	}
}

// Valid implements Keeper.
func (a *Single) Valid() bool { return true }

// Lost implements Keeper. A loss means that there is an unexpected second writer, so
// the partition is not taken back.
func (a *Single) Lost(vp int) {
	for {
		old := a.held.Load()
		now := old.Minus(Partitions(vp))
		if a.held.CompareAndSwap(old, &now) {
			return
		}
	}
}

// Held implements Keeper.
func (a *Single) Held() Set { return *a.held.Load() }

// Told implements Keeper.
func (a *Single) Told() Set { return a.Held() }

// Members implements Keeper.
func (a *Single) Members() []Member {
	m := a.self
	m.Holds, m.Health = a.Held(), a.health()
	return []Member{m}
}

// TaskKeys implements Keeper.
func (a *Single) TaskKeys() []string { return []string{a.self.TaskKey} }
