package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// plan describes one simulation. It is generated from a seed and shrunk after a
// failure.
type plan struct {
	seed             uint64
	engines, workers int
	replicas         int // stream replicas; 3 if the plan has cluster faults
	sync             string
	faultDuration    time.Duration
	actions          []action
	runPastRetention bool          // at the end, advance time until finished runs are cleaned up
	settleTimeout    time.Duration // simulated time allowed for becoming idle after the faults

	// Deliberate bugs, used to prove that the checks can fail.
	broken              fakejs.Broken
	wrapPublisher       func(journal.Publisher) journal.Publisher
	wrapJournal         func(journal.Journal) journal.Journal
	purgeEarly          bool // the janitor does not wait for the audit log
	skipAuditComparison bool // LOG is not compared with the audit log
}

// action is a user command or fault, scheduled in milliseconds from the start of the
// simulation.
type action struct {
	atMillis int
	kind     string
	actor    string
	param    int
}

func (d action) String() string {
	return fmt.Sprintf("after %d ms: %s %s %d", d.atMillis, d.kind, d.actor, d.param)
}

func (d action) offset() time.Duration { return time.Duration(d.atMillis) * time.Millisecond }

// isFault distinguishes injected failures from user commands.
func (d action) isFault() bool { return faults[d.kind] != nil }

func (d action) apply(w *simulation) {
	if f := faults[d.kind]; f != nil {
		f(w, d)
		if !deferredFaults[d.kind] {
			w.net.faultCounts[d.kind]++
		}
		return
	}
	userActions[d.kind](w, d)
}

// faultPhaseMillis is how long faults are injected.
const faultPhaseMillis = 90_000

// generatePlan returns the plan for a seed.
func generatePlan(seed uint64) plan {
	rng := rand.New(rand.NewPCG(seed, 0xfa17))
	p := plan{seed: seed, engines: 1 + rng.IntN(3), workers: 1 + rng.IntN(3), replicas: 1, faultDuration: faultPhaseMillis * time.Millisecond, sync: journal.SyncAlways, settleTimeout: 20 * time.Minute,
		wrapPublisher: func(p journal.Publisher) journal.Publisher { return p }, wrapJournal: func(j journal.Journal) journal.Journal { return j }}
	if rng.IntN(2) == 0 {
		p.sync = journal.SyncLazy
	}
	add := func(n int, names []string, who func() string) {
		for range n {
			p.actions = append(p.actions, action{atMillis: rng.IntN(faultPhaseMillis), kind: names[rng.IntN(len(names))], actor: who(), param: rng.IntN(1000)})
		}
	}
	engine := func() string { return engineNames[rng.IntN(p.engines)] }
	starts := 3 + rng.IntN(5)
	for i := range starts {
		name := []string{"job", "release", "tenant", "parent"}[rng.IntN(4)]
		p.actions = append(p.actions, action{atMillis: rng.IntN(faultPhaseMillis / 2), kind: "start " + name, actor: []string{"ana", "marta"}[rng.IntN(2)], param: i})
	}
	add(6+rng.IntN(10), []string{"approve", "approve", "approve", "misread", "reject", "define", "cancel", "pause", "repeat", "repeat", "push", "signal"}, func() string {
		return []string{"ana", "marta", "li"}[rng.IntN(3)]
	})
	// Some seeds get one kind of fault, some get many, and a few get none.
	names := slices.Clone(faultNames)
	rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	names = names[:1+rng.IntN(len(names))]
	if p.sync == journal.SyncAlways { // a power cut loses nothing if every write is synced
		names = slices.DeleteFunc(names, func(name string) bool { return name == "power cut" })
	}
	if len(names) > 0 {
		add(rng.IntN(30), names, engine)
	}
	slices.SortStableFunc(p.actions, func(a, b action) int { return a.atMillis - b.atMillis })
	if slices.ContainsFunc(p.actions, func(d action) bool { return d.kind == "leader cut off" || d.kind == "refused and stored" }) {
		p.replicas = 3
	}
	p.runPastRetention = rng.IntN(8) == 0
	return p
}

// userActions holds the commands of users and external services.
var userActions = map[string]func(*simulation, action){
	"start job":     startRunAction("job"),
	"start release": startRunAction("release"),
	"start tenant":  startRunAction("tenant"),
	"start parent":  startRunAction("parent"),
	"approve":       voteAction(events.Approve, false),
	"reject":        voteAction(events.Reject, false),
	"misread":       voteAction(events.Approve, true),
	"define":        func(w *simulation, _ action) { w.cats.activateNext() },
	"cancel": func(w *simulation, d action) {
		if id := w.checker.pickActiveRun(d.param); id != "" {
			w.sendUserCommand(d.actor, record.Run, id, record.Input{ID: fmt.Sprintf("%s:cancel-%d", d.actor, d.param), Kind: record.InCancel, Admin: true,
				Cancel: &events.CancelRun{ID: fmt.Sprint("cancel-", d.param), Run: id, Reason: "sim"}})
		}
	},
	"pause": func(w *simulation, d action) {
		id := w.checker.pickActiveRun(d.param)
		if id == "" {
			return
		}
		for i, kind := range []string{record.InPause, record.InResume} {
			c := fmt.Sprintf("%s-%d", kind, d.param)
			w.wg.Go(func() {
				if sleepContext(w.ctx, time.Duration(i*(1+d.param%20))*time.Second) {
					w.sendUserCommand(d.actor, record.Run, id, record.Input{ID: d.actor + ":" + c, Kind: kind, Admin: true, Pause: &events.PauseRun{ID: c, Run: id}})
				}
			})
		}
	},
	"repeat": func(w *simulation, d action) {
		w.mu.Lock()
		ids := sortedKeys(w.sentCommands)
		var a userCommand
		if len(ids) > 0 {
			a = w.sentCommands[ids[d.param%len(ids)]]
		}
		w.mu.Unlock()
		if len(ids) > 0 {
			w.sendUserCommand(a.who, a.agg, a.id, a.in)
		}
	},
	"push":   func(w *simulation, d action) { w.publishEvent(fmt.Sprint("push-", d.param%5), "com.acme.pushed") },
	"signal": func(w *simulation, d action) { w.publishEvent(fmt.Sprint("signal-", d.param), "com.acme.signal") },
}

func startRunAction(workflow string) func(*simulation, action) {
	return func(w *simulation, d action) { w.startRun(d.actor, fmt.Sprintf("%s%d", workflow, d.param), workflow) }
}

// voteAction returns an action that votes on an approval as soon as one is open. If
// wrongContent is true, the vote is for different content.
func voteAction(decision string, wrongContent bool) func(*simulation, action) {
	return func(w *simulation, d action) {
		id, s := w.checker.pickRunAwaitingApproval(d.param)
		if id == "" {
			if time.Since(simStart) < w.plan.faultDuration {
				w.scheduleAfter(1000, func() { voteAction(decision, wrongContent)(w, d) })
			}
			return
		}
		c, content := fmt.Sprintf("%s-%d", decision, d.param), s.Open.Content
		if wrongContent {
			c, content = "misread-"+c, record.Hash([]byte(content))
		}
		w.sendUserCommand(d.actor, record.Run, id, record.Input{ID: d.actor + ":" + c, Kind: record.InDecide,
			Decide: &events.Decide{ID: c, Run: id, State: s.At, Decision: decision, Content: content, NotAfter: time.Now().Add(15 * time.Minute)}})
	}
}

// faults holds the failures that a plan can inject, by name.
var faults = map[string]func(*simulation, action){
	// The following faults are armed first and take effect on the next matching message.
	"answer lost":      faultOnWrite("answer lost", false, fakejs.Fate{Mute: true}),
	"message lost":     faultOnWrite("message lost", true, fakejs.Fate{}),
	"in flight":        faultOnWrite("in flight", false, fakejs.Fate{Refuse: fakejs.RefuseInFlight}),
	"no resources":     faultOnWrite("no resources", false, fakejs.Fate{Refuse: fakejs.RefuseResources}),
	"storage exceeded": faultOnWrite("storage exceeded", false, fakejs.Fate{Refuse: fakejs.RefuseStorage}),
	"too many batches": faultOnVerb("too many batches", "batch", false, fakejs.Fate{Refuse: fakejs.RefuseTooMany}),
	"no leader":        faultOnAnyRequest("no leader", false, fakejs.Fate{Refuse: fakejs.RefuseNoLeader}),
	"no responders":    faultOnAnyRequest("no responders", false, fakejs.Fate{Nobody: true}),
	"request lost":     faultOnAnyRequest("request lost", true, fakejs.Fate{}),
	"batch with a gap": faultOnVerb("batch with a gap", "batch", false, fakejs.Fate{Gap: true}),
	"batch torn":       tearBatch,
	"stale read":       faultOnVerb("stale read", "kv.get", false, fakejs.Fate{Stale: true}),
	"delivery lost": func(w *simulation, _ action) {
		w.net.armFault(messageFault{name: "delivery lost", inject: fakejs.Fate{Gap: true}, matches: func(e *fakejs.Event) bool {
			return e.Kind == fakejs.Delivery && e.Verb == "deliver" && e.Stream != "KV_"+bucketLive
		}})
	},
	"delivery torn": func(w *simulation, _ action) {
		w.net.armFault(messageFault{name: "delivery torn", inject: fakejs.Fate{Most: 1}, matches: func(e *fakejs.Event) bool { return e.Verb == "deliver" }})
	},
	"call unanswered": func(w *simulation, d action) {
		w.net.armFault(messageFault{name: "call unanswered", inject: fakejs.Fate{Mute: true}, matches: func(e *fakejs.Event) bool {
			return e.Kind == fakejs.Request && e.Stream == "bus"
		}})
	},
	// The following faults affect an engine process.
	"crash": func(w *simulation, d action) {
		if e := w.engineByName(d.actor); e != nil {
			w.net.dropQueued(e.instance, d.param%2 == 0)
			e.kill()
			w.scheduleAfter(d.param, func() { w.ensureEngine(d.actor) })
		}
	},
	"hand over": func(w *simulation, d action) {
		if e := w.engineByName(d.actor); e != nil {
			e.shutdown()
			w.scheduleAfter(10*d.param, func() { w.ensureEngine(d.actor) })
		}
	},
	"zombie": func(w *simulation, d action) { // the engine stalls for longer than its lease and then resumes
		if e := w.engineByName(d.actor); e != nil {
			w.net.stallProcess(e.instance, 8*time.Second+time.Duration(20*d.param)*time.Millisecond)
		}
	},
	"slow": func(w *simulation, d action) {
		if e := w.engineByName(d.actor); e != nil {
			w.net.stallProcess(e.instance, time.Duration(4*d.param)*time.Millisecond)
		}
	},
	"disconnect": func(w *simulation, d action) {
		if e := w.engineByName(d.actor); e != nil {
			e.disconnect()
			w.net.dropQueued(e.instance, d.param%2 == 0)
			w.scheduleAfter(4*d.param, e.reconnect)
		}
	},
	"clock step": func(w *simulation, d action) {
		if e := w.engineByName(d.actor); e != nil {
			e.skewClock(d.param)
			w.scheduleAfter(40*d.param, func() { e.clockSkew.Store(0) })
		}
	},
	// The following faults affect a worker process.
	"worker dies": func(w *simulation, d action) {
		if len(w.workers) == 0 {
			return
		}
		if wk := w.workers[d.param%len(w.workers)]; !wk.dead {
			wk.kill()
			w.scheduleAfter(10*d.param, func() { w.startWorker(wk.name) })
		}
	},
	// The following faults affect the NATS server.
	"server restart": func(w *simulation, d action) {
		w.server.Restart(d.param % 6)
		for _, e := range w.runningEngines() {
			w.net.dropQueued(e.instance, d.param%2 == 0)
		}
		w.scheduleAfter(2*d.param, w.server.Reconnect)
	},
	"power cut": (*simulation).powerCut,
	// An isolated leader accepts writes that it cannot commit. Its peers either return
	// or elect a new leader.
	"leader cut off": func(w *simulation, d action) {
		name := []string{events.StreamLog, events.StreamLog, events.StreamTasks, events.StreamCkpt, events.StreamAudit}[d.param%5]
		w.server.CutOff(name)
		w.scheduleAfter(12*d.param, func() { w.rejoin(name, d.param%2 == 0) })
	},
	// Two servers act as leader, and the deposed one responds first.
	"refused and stored": func(w *simulation, d action) {
		refusal := []*fakejs.Refusal{fakejs.RefuseInFlight, fakejs.RefuseSequence}[d.param/5%2]
		for range 1 + d.param%4 {
			faultOnWrite("refused and stored", false, fakejs.Fate{Refuse: refusal, Yet: true})(w, d)
		}
	},
	"full": func(w *simulation, d action) {
		name := []string{events.StreamLog, events.StreamTasks, events.StreamOut, events.StreamCkpt}[d.param%4]
		w.server.Fill(name)
		w.scheduleAfter(8*d.param, func() { w.server.Limit(name, -1) })
	},
	"frozen": func(w *simulation, d action) {
		w.server.Freeze([]string{events.StreamLog, events.StreamTasks, events.StreamOut, events.StreamCkpt}[d.param%4])
		w.scheduleAfter(10*d.param, func() {
			w.server.Restart(0)
			w.server.Reconnect()
		})
	},
}

// powerCut drops the unsynced tail of every stream, interrupts all connections, and
// may kill the engines.
func (w *simulation) powerCut(d action) {
	rng := rand.New(rand.NewPCG(uint64(d.param), uint64(d.atMillis)))
	before := map[string][]fakejs.Stored{}
	for _, name := range []string{events.StreamLog, events.StreamCkpt, events.StreamTasks, events.StreamOut, events.StreamIngress, events.StreamAudit, "KV_" + bucketMarks, "KV_" + bucketLive} {
		before[name] = w.server.Messages(name, 0)
		n := rng.IntN(4) * rng.IntN(4)
		if name == events.StreamAudit { // lose only recent audit entries, because older ones are synced before the janitor deletes their records
			n = min(n, len(before[name])-slices.IndexFunc(append(before[name], fakejs.Stored{At: time.Now()}), func(m fakejs.Stored) bool { return time.Since(m.At) < recordRetention/2 }))
		}
		w.server.LoseTail(name, n)
	}
	w.server.Restart(rng.IntN(6))
	w.checker.recordPowerCut(before)
	for _, e := range w.runningEngines() {
		w.net.dropQueued(e.instance, true)
		if d.param%2 == 0 {
			e.kill()
			w.scheduleAfter(2*d.param+rng.IntN(1000), func() { w.ensureEngine(e.name) })
		}
	}
	w.scheduleAfter(2*d.param, w.server.Reconnect)
}

// deferredFaults lists the faults that wait for a matching message.
var deferredFaults = map[string]bool{"answer lost": true, "message lost": true, "in flight": true, "no resources": true, "storage exceeded": true,
	"too many batches": true, "no leader": true, "no responders": true, "request lost": true, "batch with a gap": true, "batch torn": true, "stale read": true,
	"delivery lost": true, "delivery torn": true, "call unanswered": true, "refused and stored": true}

var faultNames = sortedKeys(faults)

// rejoin reconnects a stream's isolated leader to its peers.
func (w *simulation) rejoin(name string, lost bool) {
	what := "taken by a leader that was cut off, and stored"
	if lost {
		what = "taken by a leader that was cut off, and lost"
	}
	for range w.server.Rejoin(name, lost) {
		w.countCoverage(what)
	}
}

// scheduleAfter runs f after ms milliseconds, unless the fault phase has ended by
// then.
func (w *simulation) scheduleAfter(ms int, f func()) {
	w.scheduled = append(w.scheduled, scheduledFunc{time.Now().Add(time.Duration(ms) * time.Millisecond), f})
}

// scheduledFunc is a function to run at a given time.
type scheduledFunc struct {
	at time.Time
	do func()
}

// runScheduled calls the functions that are due.
func (w *simulation) runScheduled() {
	for i := 0; i < len(w.scheduled); i++ {
		if d := w.scheduled[i]; !d.at.After(time.Now()) {
			w.scheduled = slices.Delete(w.scheduled, i, i+1)
			i = -1
			d.do()
		}
	}
}

func (w *simulation) ensureEngine(name string) {
	if w.engineByName(name) == nil {
		w.startEngine(name)
	}
}

func isWriteVerb(verb string) bool {
	return verb == "publish" || verb == "batch" || verb == "kv.put" || verb == "kv.update"
}

func faultOnWrite(name string, lost bool, f fakejs.Fate) func(*simulation, action) {
	return func(w *simulation, d action) {
		stream := []string{events.StreamLog, events.StreamLog, events.StreamTasks, events.StreamCkpt, ""}[d.param%5]
		w.net.armFault(messageFault{name: name, drop: lost, inject: f, matches: func(e *fakejs.Event) bool {
			return e.Kind == fakejs.Request && isWriteVerb(e.Verb) && (stream == "" || e.Stream == stream)
		}})
	}
}

// tearBatch crashes the server while it stores a batch. Part of the batch remains,
// and no response is sent.
func tearBatch(w *simulation, d action) {
	stream := []string{events.StreamLog, events.StreamLog, events.StreamTasks, events.StreamCkpt, events.StreamAudit, ""}[d.param%6]
	w.net.armFault(messageFault{name: "batch torn", inject: fakejs.Fate{Mute: true}, matches: func(e *fakejs.Event) bool {
		return e.Kind == fakejs.Request && e.Verb == "batch" && (stream == "" || e.Stream == stream)
	}, afterDelivery: func(e *fakejs.Event, before uint64) {
		if n := int(w.server.Last(e.Stream) - before); n > 1 {
			w.server.LoseTail(e.Stream, 1+d.param%(n-1))
			w.countCoverage("a torn batch of " + e.Stream)
		}
		w.server.Restart(d.param % 6)
		w.scheduleAfter(2*d.param, w.server.Reconnect)
	}})
}

func faultOnVerb(name, verb string, lost bool, f fakejs.Fate) func(*simulation, action) {
	return func(w *simulation, _ action) {
		w.net.armFault(messageFault{name: name, drop: lost, inject: f, matches: func(e *fakejs.Event) bool { return e.Kind == fakejs.Request && e.Verb == verb }})
	}
}

func faultOnAnyRequest(name string, lost bool, f fakejs.Fate) func(*simulation, action) {
	return func(w *simulation, _ action) {
		w.net.armFault(messageFault{name: name, drop: lost, inject: f, matches: func(e *fakejs.Event) bool { return e.Kind == fakejs.Request }})
	}
}
