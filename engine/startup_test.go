package engine

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
)

// handoverKeeper is a cluster.Keeper that holds the singleton job for definition
// sources only briefly, to simulate another engine taking the job over.
type handoverKeeper struct {
	cluster.Keeper
	heldCalls atomic.Int64
}

func (b *handoverKeeper) Settled() <-chan struct{} {
	settled := make(chan struct{})
	close(settled)
	return settled
}

func (b *handoverKeeper) Held() (held cluster.Set) {
	if b.heldCalls.Add(1) < 3 {
		held.Singletons = []string{singletonSources}
	}
	return held
}

func TestStartup_ReadyAfterLosingSourcesJob(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	e, err := New(Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	e.membership, e.sourcesSingleton = &handoverKeeper{}, singletonSources
	if !e.awaitStartup(ctx) {
		t.Error("it waits for what another engine does")
	}
}
