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
var simStart = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

const (
	bucketMarks       = "PENSTOCK_DEFS"
	bucketLive        = "PENSTOCK_LIVE"
	heartbeatInterval = 4 * time.Second
	heartbeatTimeout  = 16 * time.Second
)

// simulation is one installation under test, with its engines, workers, and network.
type simulation struct {
	t       *testing.T
	plan    plan
	net     *network
	server  *fakejs.Server
	admin   *fakejs.Client
	cats    *catalogs
	key     ed25519.PrivateKey
	ctx     context.Context
	stop    context.CancelFunc
	wg      sync.WaitGroup // goroutines of users and workers
	checker *checker
	target  *target

	mu           sync.Mutex
	engines      []*engine // engines that are still running
	startCounts  map[string]int
	workers      []*worker
	sentCommands map[string]userCommand // user commands by ID
	scheduled    []scheduledFunc
	coverage     map[string]int // counts of occurrences that not every simulation has
	faultsEnded  atomic.Bool
}

// userCommand is a request that is saved so that it can be resent later.
type userCommand struct {
	who, agg, id string
	in           record.Input
}

// streamConfigs returns the same stream settings that the broker uses.
func streamConfigs(replicas int) []jetstream.StreamConfig {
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

func newSimulation(t *testing.T, p plan, cats *catalogs) *simulation {
	w := &simulation{t: t, plan: p, net: newNetwork(p.seed), cats: cats.freshCopy(), startCounts: map[string]int{}, sentCommands: map[string]userCommand{}, coverage: map[string]int{}}
	w.ctx, w.stop = context.WithCancel(context.Background())
	w.key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	w.target = &target{newestFence: map[string]events.Fence{}, effectsByTask: map[string]int{}}
	w.server = fakejs.New(fakejs.Options{Net: w, Broken: p.broken})
	w.net.lastSeq = w.server.Last
	w.admin = w.server.Client("admin")
	for _, cfg := range streamConfigs(p.replicas) {
		w.must(secondResult(w.admin.CreateStream(w.ctx, cfg)))
	}
	for _, name := range []string{bucketMarks, bucketLive} {
		w.must(secondResult(w.admin.CreateKeyValue(w.ctx, jetstream.KeyValueConfig{Bucket: name, History: 1})))
	}
	for _, kind := range taskKinds {
		w.must(ensureConsumer(w.ctx, w.admin, events.DefaultPool, kind))
	}
	w.checker = newChecker(w)
	return w
}

var taskKinds = []string{"make", "move"}

func secondResult[A, B any](_ A, b B) B { return b }

func (w *simulation) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// Submit implements fakejs.Net. The admin client's requests are delivered
// immediately.
func (w *simulation) Submit(e *fakejs.Event) {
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
func (w *simulation) countCoverage(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.coverage[what]++
}

// runningEngines returns the engines that have not exited, sorted by name.
func (w *simulation) runningEngines() []*engine {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := slices.Clone(w.engines)
	slices.SortFunc(list, func(a, b *engine) int { return strings.Compare(a.instance, b.instance) })
	return list
}

func (w *simulation) engineByName(name string) *engine {
	for _, e := range w.runningEngines() {
		if e.name == name {
			return e
		}
	}
	return nil
}

// sendOnce delivers a command to an engine that claims the partition and returns its
// response. Either message may be lost.
func (w *simulation) sendOnce(ctx context.Context, from, agg, id string, in record.Input) (events.Answer, bool) {
	came := make(chan events.Answer, 1)
	what := fmt.Sprintf("%s/%s %s", agg, id, in.ID)
	w.net.Submit(&fakejs.Event{Client: from, Kind: fakejs.Request, Stream: "bus", Verb: in.Kind, What: what, Arrive: func(f fakejs.Fate) {
		e := w.pickOwner(events.Partition(agg, id))
		if e == nil || f.Nobody || f.Refuse != nil {
			came <- events.Answer{Status: events.StatusBusy, Code: events.CodeNotOwner, Reason: "nobody answers for the partition"}
			return
		}
		w.net.Submit(&fakejs.Event{Client: e.clientName("bus"), Kind: fakejs.Delivery, Stream: "bus", Verb: in.Kind, What: what, Arrive: func(fakejs.Fate) {
			e.wg.Go(func() {
				a := e.handleCommand(agg, id, in)
				w.checker.recordResponse(agg, id, in, a)
				w.net.Submit(&fakejs.Event{Client: e.clientName("bus"), Kind: fakejs.Answer, Stream: "bus", Verb: in.Kind, What: what + " " + a.Status, Arrive: func(fakejs.Fate) {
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
func (w *simulation) pickOwner(partitionID int) *engine {
	var claim []*engine
	for _, e := range w.runningEngines() {
		if e.ownsPartition(partitionID) {
			claim = append(claim, e)
		}
	}
	if len(claim) == 0 {
		return nil
	}
	return claim[w.net.rng.IntN(len(claim))]
}

// sendWithRetry repeats a command until it gets a final response or ctx is canceled.
func (w *simulation) sendWithRetry(ctx context.Context, from, agg, id string, in record.Input) (events.Answer, error) {
	for wait := 100 * time.Millisecond; ; wait = min(2*wait, 5*time.Second) {
		one, cancel := context.WithTimeout(ctx, 5*time.Second)
		a, _ := w.sendOnce(one, from, agg, id, in)
		cancel()
		if a.Final() {
			return a, nil
		}
		if !sleepContext(ctx, wait) {
			return a, ctx.Err()
		}
	}
}

// purgeUnsafely removes the older half of LOG, which a janitor must never do.
func (w *simulation) purgeUnsafely(ctx context.Context, c *fakejs.Client) {
	if s, err := c.Stream(ctx, events.StreamLog); err == nil {
		_ = s.Purge(ctx, jetstream.WithPurgeSubject("penstock.log.>"), jetstream.WithPurgeSequence(s.CachedInfo().State.LastSeq/2))
	}
}

// sleepContext waits for d. It returns false if ctx is canceled first.
func sleepContext(ctx context.Context, d time.Duration) bool {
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
func (w *simulation) startEngine(name string) {
	w.mu.Lock()
	w.startCounts[name]++
	e := newEngine(w, name, w.startCounts[name])
	w.engines = append(w.engines, e)
	w.mu.Unlock()
	go e.run()
}

// removeEngine is called by an engine when it exits.
func (w *simulation) removeEngine(e *engine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.engines = slices.DeleteFunc(w.engines, func(x *engine) bool { return x == e })
}

// close stops everything and waits for it to exit.
func (w *simulation) close() {
	w.net.close()
	w.stop()
	for _, e := range w.runningEngines() {
		e.kill()
		<-e.exited
	}
	for _, wk := range w.workers {
		wk.client.Close()
	}
	w.wg.Wait()
	w.admin.Close()
	time.Sleep(time.Minute) // long enough for all pending fetches to time out
}

// run executes the plan's actions, and then continues without faults until every run
// has ended or is waiting for a user.
func (w *simulation) run() error {
	for _, name := range engineNames[:w.plan.engines] {
		w.startEngine(name)
	}
	for i := range w.plan.workers {
		w.startWorker(fmt.Sprintf("w%d", i+1))
	}
	w.net.sleep(0)
	next := 0
	for time.Since(simStart) < w.plan.faultDuration {
		for ; next < len(w.plan.actions) && w.plan.actions[next].offset() <= time.Since(simStart); next++ {
			w.net.logf("%v", w.plan.actions[next])
			w.plan.actions[next].apply(w)
		}
		w.runScheduled()
		w.net.step(500 * time.Millisecond)
		if err := w.checker.checkNewEntries(); err != nil {
			return err
		}
	}
	for ; next < len(w.plan.actions); next++ { // apply the remaining actions, even though they are late
		w.plan.actions[next].apply(w)
	}
	w.endFaults()
	return w.runUntilIdle()
}

// endFaults stops all fault injection and restarts whatever is down.
func (w *simulation) endFaults() {
	w.net.logf("peace")
	w.faultsEnded.Store(true)
	w.scheduled = nil
	w.net.clearFaults()
	for _, name := range []string{events.StreamLog, events.StreamTasks, events.StreamOut, events.StreamCkpt} {
		w.server.Limit(name, -1)
	}
	w.server.Thaw()
	for _, name := range []string{events.StreamLog, events.StreamTasks, events.StreamCkpt, events.StreamAudit} {
		w.rejoin(name, w.plan.seed%2 == 0)
	}
	w.server.Reconnect()
	for _, e := range w.runningEngines() {
		e.clockSkew.Store(0)
	}
	w.ensureAllEngines()
	for _, wk := range slices.Clone(w.workers) {
		if wk.dead {
			w.startWorker(wk.name)
		}
	}
}

// ensureAllEngines starts the engines that are not running. One that was shutting
// down when the faults ended exits only later.
func (w *simulation) ensureAllEngines() {
	for _, name := range engineNames[:w.plan.engines] {
		w.ensureEngine(name)
	}
}

// quietPeriod is how long LOG must be unchanged before a simulation counts as idle.
const quietPeriod = 15 * time.Second

// runUntilIdle continues until every run has ended or is waiting for a user.
func (w *simulation) runUntilIdle() error {
	end, since, seen := time.Now().Add(w.plan.settleTimeout), time.Now(), 0
	for time.Now().Before(end) {
		w.ensureAllEngines()
		w.net.step(5 * time.Second)
		if err := w.checker.checkNewEntries(); err != nil {
			return err
		}
		switch {
		case w.checker.recordCount != seen:
			since, seen = time.Now(), w.checker.recordCount
		case time.Since(since) < quietPeriod: // the audit log may lag the last write by a second
		case w.checker.checkSettled() == nil:
			if w.plan.runPastRetention {
				if err := w.advancePastRetention(); err != nil {
					return err
				}
			}
			return w.checker.checkFinal()
		default: // keep going, because a run may be waiting for a distant timer
			since = time.Now()
		}
	}
	return w.checker.checkFinal()
}

// advancePastRetention lets time pass until the records of finished runs have
// expired.
func (w *simulation) advancePastRetention() error {
	for end := time.Now().Add(lastRecordRetention + time.Minute); time.Now().Before(end); {
		w.net.step(5 * time.Second)
		if err := w.checker.checkNewEntries(); err != nil {
			return err
		}
	}
	w.countCoverage("records of long ago")
	// After a power cut, the audit log may be ahead of LOG. That blocks removal until
	// LOG has grown back to the same length.
	if w.net.faultCounts["power cut"] > 0 {
		return nil
	}
	return w.checker.checkOldRecordsRemoved()
}

var engineNames = []string{"e1", "e2", "e3"}

// singletons lists the jobs that only one engine in the cluster runs.
var singletons = []string{"audit", "janitor", "router"}

// leaseCallbacks applies the lease's decisions about partitions and singletons.
type leaseCallbacks struct {
	*cluster.Work
	owner *partition.Owner
}

func (h leaseCallbacks) Take(ctx context.Context, vps []int) error { return h.owner.Take(ctx, vps) }
func (h leaseCallbacks) Release(ctx context.Context, vps []int) error {
	return h.owner.Release(ctx, vps)
}
