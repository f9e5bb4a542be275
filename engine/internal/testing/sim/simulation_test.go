package sim

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// simStart is the initial time of every simulation.
var epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

const (
	bucketMarks = "PENSTOCK_DEFS"
	bucketLive  = "PENSTOCK_LIVE"
	beat        = 4 * time.Second
	beatOut     = 16 * time.Second
)

// simulation is one installation under test, with its engines, workers, and network.
type world struct {
	t      *testing.T
	plan   plan
	net    *net
	server *fakejs.Server
	admin  *fakejs.Client
	cats   *catalogs
	key    ed25519.PrivateKey
	ctx    context.Context
	stop   context.CancelFunc
	work   sync.WaitGroup // goroutines of users and workers
	book   *book
	target *target

	mu      sync.Mutex
	engines []*engine // engines that are still running
	lives   map[string]int
	workers []*worker
	asked   map[string]asked // user commands by ID
	due     []due
	seen    map[string]int // counts of occurrences that not every simulation has
	calm    atomic.Bool
}

// userCommand is a request that is saved so that it can be resent later.
type asked struct {
	who, agg, id string
	in           record.Input
}

// streamConfigs returns the same stream settings that the broker uses.
func streams(replicas int) []jetstream.StreamConfig {
	base := jetstream.StreamConfig{Replicas: replicas, Storage: jetstream.FileStorage, Discard: jetstream.DiscardNew, DenyDelete: true}
	named := func(name, subject string, change func(*jetstream.StreamConfig)) jetstream.StreamConfig {
		c := base
		c.Name, c.Subjects = name, []string{subject}
		change(&c)
		return c
	}
	return append(journal.Streams(replicas),
		named(events.StreamIngress, "penstock.ev.default.>", func(c *jetstream.StreamConfig) { c.Duplicates = 2 * time.Minute }),
		named(events.StreamTasks, "penstock.task.>", func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = true }),
		named(events.StreamOut, "penstock.out.>", func(c *jetstream.StreamConfig) { c.AllowAtomicPublish, c.Discard = true, jetstream.DiscardOld }),
		named(events.StreamAudit, "penstock.audit.>", func(c *jetstream.StreamConfig) { c.AllowAtomicPublish, c.DenyPurge = true, true }))
}

func newWorld(t *testing.T, p plan, cats *catalogs) *world {
	w := &world{t: t, plan: p, net: newNet(p.seed), cats: cats.anew(), lives: map[string]int{}, asked: map[string]asked{}, seen: map[string]int{}}
	w.ctx, w.stop = context.WithCancel(context.Background())
	w.key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	w.target = &target{highest: map[string]events.Fence{}, done: map[string]int{}}
	w.server = fakejs.New(fakejs.Options{Net: w, Broken: p.broken})
	w.net.last = w.server.Last
	w.admin = w.server.Client("admin")
	for _, cfg := range streams(p.replicas) {
		w.must(second(w.admin.CreateStream(w.ctx, cfg)))
	}
	for _, name := range []string{bucketMarks, bucketLive} {
		w.must(second(w.admin.CreateKeyValue(w.ctx, jetstream.KeyValueConfig{Bucket: name, History: 1})))
	}
	for _, kind := range kinds {
		w.must(ensureConsumer(w.ctx, w.admin, events.DefaultPool, kind))
	}
	w.book = newBook(w)
	return w
}

var kinds = []string{"make", "move"}

func second[A, B any](_ A, b B) B { return b }

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// Submit implements fakejs.Net. The admin client's requests are delivered
// immediately.
func (w *world) Submit(e *fakejs.Event) {
	if e.Client == "admin" {
		e.Arrive(fakejs.Fate{})
		return
	}
	w.net.Submit(e)
}

// ensureConsumer creates the consumer for a task kind, as the broker does.
func ensureConsumer(ctx context.Context, c *fakejs.Client, pool, kind string) error {
	_, err := c.CreateConsumer(ctx, events.StreamTasks, jetstream.ConsumerConfig{Durable: events.TaskConsumer(pool, kind),
		FilterSubject: "penstock.task." + events.Token(pool) + "." + events.Token(kind) + ".*", DeliverPolicy: jetstream.DeliverAllPolicy,
		AckPolicy: jetstream.AckExplicitPolicy, AckWait: 30 * time.Second, MaxDeliver: -1, MaxAckPending: 2000})
	return err
}

// countCoverage tallies a noteworthy occurrence for the test's summary.
func (w *world) saw(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen[what]++
}

// runningEngines returns the engines that have not exited, sorted by name.
func (w *world) living() []*engine {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := slices.Clone(w.engines)
	slices.SortFunc(list, func(a, b *engine) int { return strings.Compare(a.instance, b.instance) })
	return list
}

func (w *world) engine(name string) *engine {
	for _, e := range w.living() {
		if e.name == name {
			return e
		}
	}
	return nil
}

// sendOnce delivers a command to an engine that claims the partition and returns its
// response. Either message may be lost.
func (w *world) once(ctx context.Context, from, agg, id string, in record.Input) (events.Answer, bool) {
	came := make(chan events.Answer, 1)
	what := fmt.Sprintf("%s/%s %s", agg, id, in.ID)
	w.net.Submit(&fakejs.Event{Client: from, Kind: fakejs.Request, Stream: "bus", Verb: in.Kind, What: what, Arrive: func(f fakejs.Fate) {
		e := w.holder(events.Partition(agg, id))
		if e == nil || f.Nobody || f.Refuse != nil {
			came <- events.Answer{Status: events.StatusBusy, Code: events.CodeNotOwner, Reason: "nobody answers for the partition"}
			return
		}
		w.net.Submit(&fakejs.Event{Client: e.client("bus"), Kind: fakejs.Delivery, Stream: "bus", Verb: in.Kind, What: what, Arrive: func(fakejs.Fate) {
			e.work.Go(func() {
				a := e.do(agg, id, in)
				w.book.answered(agg, id, in, a)
				w.net.Submit(&fakejs.Event{Client: e.client("bus"), Kind: fakejs.Answer, Stream: "bus", Verb: in.Kind, What: what + " " + a.Status, Arrive: func(fakejs.Fate) {
					if !f.Mute {
						came <- a
					}
				}})
			})
		}})
	}})
	select {
	case a := <-came:
		return a, true
	case <-ctx.Done():
		return events.Answer{Status: events.StatusBusy, Reason: "no answer in time"}, false
	}
}

// pickOwner returns a random engine among those that claim a partition.
func (w *world) holder(vp int) *engine {
	var claim []*engine
	for _, e := range w.living() {
		if e.holds(vp) {
			claim = append(claim, e)
		}
	}
	if len(claim) == 0 {
		return nil
	}
	return claim[w.net.rng.IntN(len(claim))]
}

// sendWithRetry repeats a command until it gets a final response or ctx is canceled.
func (w *world) ask(ctx context.Context, from, agg, id string, in record.Input) (events.Answer, error) {
	for wait := 100 * time.Millisecond; ; wait = min(2*wait, 5*time.Second) {
		one, cancel := context.WithTimeout(ctx, 5*time.Second)
		a, _ := w.once(one, from, agg, id, in)
		cancel()
		if a.Final() {
			return a, nil
		}
		if !pause(ctx, wait) {
			return a, ctx.Err()
		}
	}
}

// purgeUnsafely removes the older half of LOG, which a janitor must never do.
func (w *world) hasten(ctx context.Context, c *fakejs.Client) {
	if s, err := c.Stream(ctx, events.StreamLog); err == nil {
		_ = s.Purge(ctx, jetstream.WithPurgeSubject("penstock.log.>"), jetstream.WithPurgeSequence(s.CachedInfo().State.LastSeq/2))
	}
}

// sleepContext waits for d. It returns false if ctx is canceled first.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// startEngine starts a process for the named engine, which must not be running.
func (w *world) start(name string) {
	w.mu.Lock()
	w.lives[name]++
	e := newEngine(w, name, w.lives[name])
	w.engines = append(w.engines, e)
	w.mu.Unlock()
	go e.run()
}

// removeEngine is called by an engine when it exits.
func (w *world) ended(e *engine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.engines = slices.DeleteFunc(w.engines, func(x *engine) bool { return x == e })
}

// close stops everything and waits for it to exit.
func (w *world) close() {
	w.net.close()
	w.stop()
	for _, e := range w.living() {
		e.kill()
		<-e.over
	}
	for _, wk := range w.workers {
		wk.client.Close()
	}
	w.work.Wait()
	w.admin.Close()
	time.Sleep(time.Minute) // long enough for all pending fetches to time out
}

// run executes the plan's actions, and then continues without faults until every run
// has ended or is waiting for a user.
func (w *world) run() error {
	for _, name := range engineNames[:w.plan.engines] {
		w.start(name)
	}
	for i := range w.plan.workers {
		w.employ(fmt.Sprintf("w%d", i+1))
	}
	w.net.sleep(0)
	next := 0
	for time.Since(epoch) < w.plan.lasts {
		for ; next < len(w.plan.deeds) && w.plan.deeds[next].time() <= time.Since(epoch); next++ {
			w.net.note("%v", w.plan.deeds[next])
			w.plan.deeds[next].do(w)
		}
		w.overdue()
		w.net.step(500 * time.Millisecond)
		if err := w.book.look(); err != nil {
			return err
		}
	}
	for ; next < len(w.plan.deeds); next++ { // apply the remaining actions, even though they are late
		w.plan.deeds[next].do(w)
	}
	w.peace()
	return w.settle()
}

// endFaults stops all fault injection and restarts whatever is down.
func (w *world) peace() {
	w.net.note("peace")
	w.calm.Store(true)
	w.due = nil
	w.net.heal()
	for _, name := range []string{events.StreamLog, events.StreamTasks, events.StreamOut, events.StreamCkpt} {
		w.server.Limit(name, -1)
	}
	w.server.Thaw()
	for _, name := range []string{events.StreamLog, events.StreamTasks, events.StreamCkpt, events.StreamAudit} {
		w.rejoin(name, w.plan.seed%2 == 0)
	}
	w.server.Reconnect()
	for _, e := range w.living() {
		e.step.Store(0)
	}
	w.manned()
	for _, wk := range slices.Clone(w.workers) {
		if wk.dead {
			w.employ(wk.name)
		}
	}
}

// ensureAllEngines starts the engines that are not running. One that was shutting
// down when the faults ended exits only later.
func (w *world) manned() {
	for _, name := range engineNames[:w.plan.engines] {
		w.startAgain(name)
	}
}

// quietPeriod is how long LOG must be unchanged before a simulation counts as idle.
const rest = 15 * time.Second

// runUntilIdle continues until every run has ended or is waiting for a user.
func (w *world) settle() error {
	end, since, seen := time.Now().Add(w.plan.patience), time.Now(), 0
	for time.Now().Before(end) {
		w.manned()
		w.net.step(5 * time.Second)
		if err := w.book.look(); err != nil {
			return err
		}
		switch {
		case w.book.seen != seen:
			since, seen = time.Now(), w.book.seen
		case time.Since(since) < rest: // the audit log may lag the last write by a second
		case w.book.settled() == nil:
			if w.plan.ages {
				if err := w.age(); err != nil {
					return err
				}
			}
			return w.book.last()
		default: // a timer may be far in the future
			since = time.Now()
		}
	}
	return w.book.last()
}

// advancePastRetention lets time pass until the records of finished runs have
// expired.
func (w *world) age() error {
	for end := time.Now().Add(keepLast + time.Minute); time.Now().Before(end); {
		w.net.step(5 * time.Second)
		if err := w.book.look(); err != nil {
			return err
		}
	}
	w.saw("records of long ago")
	// After a power cut, the audit log may be ahead of LOG. That blocks removal until
	// LOG has grown back to the same length.
	if w.net.count["power cut"] > 0 {
		return nil
	}
	return w.book.left()
}

var engineNames = []string{"e1", "e2", "e3"}

// singletons lists the jobs that only one engine in the cluster runs.
var singletons = []string{"audit", "janitor", "router"}

// leaseCallbacks applies the lease's decisions about partitions and singletons.
type holdings struct {
	*cluster.Work
	o *partition.Owner
}

func (h holdings) Take(ctx context.Context, vps []int) error    { return h.o.Take(ctx, vps) }
func (h holdings) Release(ctx context.Context, vps []int) error { return h.o.Release(ctx, vps) }
