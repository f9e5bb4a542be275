package journal_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
)

// A killed server loses the reader's consumer. A reader that has been idle for a while
// must notice that too.
func TestIdleReaderDetectsKilledServer(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
	t.Parallel()
	b := newTestServer(t, journal.SyncLazy)
	p := newProxy(t, b.server.Addr().String())
	l := b.openJournal(t, b.connect("nats://"+p.addr()), time.Second)
	mustOwn(t, l, 0)
	ctx, cancel := context.WithCancel(t.Context())
	got, over := make(chan journal.Entry, 100), make(chan error, 1)
	go func() { over <- l.Tail(ctx, 1, func(e journal.Entry) error { got <- e; return nil }) }()
	<-got
	time.Sleep(9 * time.Second) // the fetch timeout grows while idle and has reached its maximum by then
	p.muted.Store(true)         // a killed server sends nothing
	b.stop()
	b.start()
	p.heal()
	began := time.Now()
	for l.Own(ctx, []int{1}, []byte("test")) != nil {
		time.Sleep(10 * time.Millisecond)
	}
	<-got
	if took := time.Since(began); took > 6*time.Second {
		t.Errorf("the next record comes after %v", took)
	}
	cancel()
	<-over
}
