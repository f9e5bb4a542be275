package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/events"
)

// testCluster is a set of engines that share a registry, in synctest time.
type testCluster struct {
	*testing.T
	server           *fakejs.Server
	conn             *fakejs.Client
	bucket           jetstream.KeyValue
	registry         cluster.Registry
	mu               sync.Mutex
	holder           map[int]string // the engine that holds each partition, according to the callbacks
	singletonHolder  map[string]string
	doubleOwnerships []string
	takeErr          error // returned by Take
}

func newTestCluster(t *testing.T) *testCluster {
	server := fakejs.New(fakejs.Options{})
	conn := server.Client("engines")
	bucket, err := conn.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: events.BucketLive})
	if err != nil {
		t.Fatal(err)
	}
	return &testCluster{T: t, server: server, conn: conn, bucket: bucket, registry: cluster.InBucket(bucket), holder: map[int]string{}, singletonHolder: map[string]string{}}
}

// keys returns the registry keys that have values.
func (w *testCluster) keys() []string {
	w.Helper()
	keys, err := w.bucket.Keys(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	return keys
}

// engine is a member of a testCluster.
type engine struct {
	*testCluster
	*cluster.Lease
	name         string
	kill         context.CancelFunc
	ended        chan error
	takeDuration time.Duration // duration of Take
	stopDuration time.Duration // how long a singleton takes to stop
}

var offeredSingletons = []string{"janitor", "router"}

func (w *testCluster) start(name string) *engine { return w.startWithTakeDuration(name, 0) }

func (w *testCluster) startWithTakeDuration(name string, takes time.Duration) *engine {
	e := &engine{testCluster: w, name: name, ended: make(chan error, 1), takeDuration: takes}
	e.Lease = cluster.New(cluster.Options{Registry: w.registry, Callbacks: e, Self: cluster.Member{Instance: name, TaskKey: "key of " + name, Offers: offeredSingletons}})
	var ctx context.Context
	ctx, e.kill = context.WithCancel(w.Context())
	go func() { e.ended <- e.Run(ctx) }()
	return e
}

func (e *engine) Take(ctx context.Context, vps []int) error {
	select {
	case <-time.After(e.takeDuration):
	case <-ctx.Done():
		return ctx.Err()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.takeErr != nil {
		return e.takeErr
	}
	for _, vp := range vps {
		if h := e.holder[vp]; h != "" {
			e.doubleOwnerships = append(e.doubleOwnerships, fmt.Sprintf("%d: %s and %s", vp, h, e.name))
		}
		e.holder[vp] = e.name
	}
	return nil
}

func (e *engine) Release(ctx context.Context, vps []int) error {
	if ctx.Err() != nil {
		e.Errorf("%s has no time to release %d partitions", e.name, len(vps))
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, vp := range vps {
		if e.holder[vp] == e.name {
			delete(e.holder, vp)
		}
	}
	return nil
}

func (e *engine) Start(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if by := e.singletonHolder[name]; by != "" {
		e.doubleOwnerships = append(e.doubleOwnerships, name+": "+by+" and "+e.name)
	}
	e.singletonHolder[name] = e.name
}

func (e *engine) Stop(name string) {
	time.Sleep(e.stopDuration) // simulates an engine that is slow to stop
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.singletonHolder[name] == e.name {
		delete(e.singletonHolder, name)
	}
}

// crash simulates a kill. The engine's partitions stay assigned to it until its
// lease expires.
func (e *engine) crash() {
	e.kill()
	<-e.ended
	e.mu.Lock()
	defer e.mu.Unlock()
	for vp, h := range e.holder {
		if h == e.name {
			delete(e.holder, vp)
		}
	}
	for name, h := range e.singletonHolder {
		if h == e.name {
			delete(e.singletonHolder, name)
		}
	}
}

// partitionCount returns how many partitions an engine holds according to its
// callbacks.
func (w *testCluster) partitionCount(name string) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range w.holder {
		if h == name {
			n++
		}
	}
	return n
}

// advanceAndCheck advances time and checks that every partition and singleton has
// exactly one holder among engines.
func (w *testCluster) advanceAndCheck(d time.Duration, engines ...*engine) {
	w.Helper()
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.doubleOwnerships) > 0 {
		w.Fatalf("two held the same: %v", w.doubleOwnerships)
	}
	var names []string
	for _, e := range engines {
		names = append(names, e.name)
	}
	for vp := range events.Partitions {
		if !slices.Contains(names, w.holder[vp]) {
			w.Fatalf("after %v partition %d is held by %q, not by one of %v", d, vp, w.holder[vp], names)
		}
	}
	for _, name := range offeredSingletons {
		if !slices.Contains(names, w.singletonHolder[name]) {
			w.Fatalf("after %v the %s is run by %q, not by one of %v", d, name, w.singletonHolder[name], names)
		}
	}
}

func (w *testCluster) killAll(engines ...*engine) {
	for _, e := range engines {
		e.kill()
	}
}

func TestFirstEngineTakesEverythingImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		w.advanceAndCheck(10*time.Millisecond, a)
		select {
		case <-a.Settled():
		default:
			t.Error("it is not settled")
		}
		if n := a.Held().Partitions.Len(); n != events.Partitions || !a.Valid() {
			t.Errorf("it holds %d, valid %v", n, a.Valid())
		}
		w.killAll(a)
	})
}

func TestEnginesShareAndHandOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		w.advanceAndCheck(time.Second, a)
		b := w.start("b")
		w.advanceAndCheck(100*time.Millisecond, a, b)
		c := w.start("c")
		w.advanceAndCheck(100*time.Millisecond, a, b, c)
		for _, e := range []*engine{a, b, c} {
			if n := w.partitionCount(e.name); n < 40 || n > 140 || n != e.Held().Partitions.Len() {
				t.Errorf("%s holds %d, and says %d", e.name, n, e.Held().Partitions.Len())
			}
			if n := len(e.Members()); n != 3 || e.Members()[0].Instance != e.name {
				t.Errorf("%s sees %d engines", e.name, n)
			}
			if got := e.TaskKeys(); len(got) != 3 || got[0] != "key of "+e.name {
				t.Errorf("%s knows the keys %v", e.name, got)
			}
		}
		began := time.Now()
		b.Leave(t.Context())
		if took := time.Since(began); took > time.Second {
			t.Errorf("leaving took %v", took)
		}
		if err := <-b.ended; err != nil {
			t.Error(err)
		}
		w.advanceAndCheck(100*time.Millisecond, a, c)
		if got := w.keys(); slices.Contains(got, "engine.b") {
			t.Errorf("it has left an entry: %v", got)
		}
		w.killAll(a, c)
	})
}

func TestDeadEngineIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a, b := w.start("a"), w.start("b")
		w.advanceAndCheck(time.Second, a, b)
		b.crash()
		time.Sleep(5 * time.Second)
		if w.partitionCount("a") == events.Partitions {
			t.Error("it was given up too soon")
		}
		w.advanceAndCheck(2100*time.Millisecond, a)
		w.killAll(a)
	})
}

func TestNewEngineDoesNotWaitForStaleEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		w.advanceAndCheck(time.Second, a)
		a.crash()
		time.Sleep(time.Hour)
		b := w.start("b")
		w.advanceAndCheck(10*time.Millisecond, b)
		w.killAll(b)
	})
}

func TestRestartedEngineDoesNotWaitForItsOldLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		w.advanceAndCheck(time.Second, a)
		a.crash()
		again := w.start("a")
		w.advanceAndCheck(10*time.Millisecond, again)
		w.killAll(again)
	})
}

func TestDuplicateNameStopsEarlierEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		w.advanceAndCheck(time.Second, a)
		other := w.start("a")
		if err := <-a.ended; !errors.Is(err, cluster.ErrReplaced) {
			t.Errorf("it ended with %v", err)
		}
		other.kill()
		<-other.ended
	})
}

func TestRegistryOutageDoesNotExpireEngines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a, b, c := w.start("a"), w.start("b"), w.start("c")
		w.advanceAndCheck(3*time.Second, a, b, c)
		before := w.partitionCount("a")
		w.conn.Disconnect()
		time.Sleep(5 * time.Second)
		if !a.Valid() {
			t.Error("the lease has run out already")
		}
		time.Sleep(time.Minute)
		if a.Valid() || w.partitionCount("a")+w.partitionCount("b")+w.partitionCount("c") > 0 {
			t.Errorf("the lease is valid: %v; partitions are held: %d", a.Valid(), w.partitionCount("a"))
		}
		w.conn.Reconnect()
		w.advanceAndCheck(3*time.Second, a, b, c)
		if w.partitionCount("a") != before {
			t.Errorf("it holds %d, before %d", w.partitionCount("a"), before)
		}
		w.killAll(a, b, c)
	})
}

func TestLostWatchIsRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a, b := w.start("a"), w.start("b")
		w.advanceAndCheck(3*time.Second, a, b)
		w.server.ForgetWatches(events.BucketLive)
		w.advanceAndCheck(5*time.Second, a, b)
		b.crash()
		w.advanceAndCheck(8*time.Second, a)
		w.killAll(a)
	})
}

func TestLostPartitionIsRetakenOnlyWhenUnheld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		w.advanceAndCheck(time.Second, a)
		w.mu.Lock()
		delete(w.holder, 7)
		w.mu.Unlock()
		a.Lost(7)
		time.Sleep(time.Second)
		if a.Held().Partitions.Has(7) {
			t.Error("it is still said to be held, or was taken back at once")
		}
		w.advanceAndCheck(3*time.Second, a)
		w.killAll(a)
	})
}

func TestFailedTakeIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		w.takeErr = errors.New("no")
		a := w.start("a")
		time.Sleep(time.Second)
		if n := a.Held().Partitions.Len(); n != 0 {
			t.Errorf("it says that it holds %d", n)
		}
		w.mu.Lock()
		w.takeErr = nil
		w.mu.Unlock()
		w.advanceAndCheck(5*time.Second, a)
		w.killAll(a)
	})
}

func TestEngineStaysAliveDuringSlowTake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		w.advanceAndCheck(time.Second, a)
		b := w.startWithTakeDuration("b", time.Minute)
		time.Sleep(30 * time.Second)
		if held, told := b.Held().Partitions.Len(), b.Told().Partitions.Len(); held > 0 || told < 64 {
			t.Errorf("it holds %d and tells of %d while it takes them", held, told)
		}
		w.advanceAndCheck(90*time.Second, a, b)
		if n := w.partitionCount("b"); n < 64 {
			t.Errorf("it holds %d", n)
		}
		w.killAll(a, b)
	})
}

func TestLeavingDoesNotWaitForATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.startWithTakeDuration("a", time.Hour)
		time.Sleep(time.Second)
		began := time.Now()
		a.Leave(t.Context())
		if took := time.Since(began); took > time.Second {
			t.Errorf("it took %v", took)
		}
		<-a.ended
	})
}

func TestSlowSingletonsDoNotShortenReleaseTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a := w.start("a")
		a.stopDuration = time.Minute
		w.advanceAndCheck(time.Second, a)
		a.Leave(t.Context())
		if n := w.partitionCount("a"); n > 0 {
			t.Errorf("it still holds %d", n)
		}
		<-a.ended
	})
}

func TestUnreadableEntriesAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		if _, err := w.registry.Put(t.Context(), "engine.odd", []byte("{"), 0); err != nil {
			t.Fatal(err)
		}
		a := w.start("a")
		w.advanceAndCheck(time.Second, a)
		if n := len(a.Members()); n != 1 {
			t.Errorf("%d engines", n)
		}
		w.killAll(a)
	})
}

func TestStaleEntriesAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		a, b := w.start("a"), w.start("b")
		w.advanceAndCheck(time.Second, a, b)
		b.crash()
		w.advanceAndCheck(3*time.Minute, a)
		if got := w.keys(); slices.Contains(got, "engine.b") || !slices.Contains(got, "engine.a") {
			t.Errorf("the registry has %v", got)
		}
		if got := a.TaskKeys(); len(got) != 2 {
			t.Errorf("the keys of what was signed before: %v", got)
		}
		w.killAll(a)
	})
}

func TestSingleHoldsEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		e := &engine{testCluster: w, name: "a", kill: func() {}}
		a := cluster.NewSingle(cluster.Options{Callbacks: e, Self: cluster.Member{Instance: "a", TaskKey: "k", Offers: offeredSingletons}})
		ended := make(chan error, 1)
		go func() { ended <- a.Run(t.Context()) }()
		<-a.Settled()
		w.advanceAndCheck(0, e)
		if a.Lost(3); a.Held().Partitions.Has(3) || a.Held().Partitions.Len() != events.Partitions-1 {
			t.Error("what is lost is held")
		}
		a.Leave(t.Context())
		if err := <-ended; err != nil || len(w.singletonHolder) > 0 {
			t.Errorf("%v; %v still run", err, w.singletonHolder)
		}
	})
}

func TestOthersDetectsEnginesBeforeJoining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t)
		sees := func(name string, want bool) {
			t.Helper()
			if others, err := cluster.Others(t.Context(), w.registry, name); err != nil || others != want {
				t.Errorf("%s sees others: %v, %v; want %v", name, others, err, want)
			}
		}
		sees("a", false)
		a := w.start("a")
		<-a.Settled()
		sees("a", false) // an engine does not count a registry entry under its own name as another engine
		sees("b", true)
		a.kill()
		sees("b", true)
		time.Sleep(7 * time.Second)
		sees("b", false)
		w.conn.Disconnect()
		if _, err := cluster.Others(t.Context(), w.registry, "b"); err == nil {
			t.Error("nobody is seen on a registry that does not answer, and that is no error")
		}
		w.conn.Reconnect()
	})
}
