package integration_test

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
	workerexec "github.com/penstock-cd/penstock/workers/exec"
)

// badInputDefinitions defines one valid workflow, which must keep working after
// every bad input, and the workflows in which the tests provoke failures.
const badInputDefinitions = `
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: simple}
spec:
  inputs:
    change: {type: string, pattern: '^[a-z]+$'}
    count: {type: int, default: 1}
  triggers:
    - {event: com.example.simple, inputs: {change: '${{ event.data.change }}'}}
  initial: build
  states:
    build: {task: make, with: {change: '${{ inputs.change }}'}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: slow}
spec:
  initial: build
  states:
    build: {task: hang, with: {change: x}, timeout: 500ms, next: done, onTimeout: late, onFail: broken}
    done: {final: succeeded}
    late: {final: failed}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: odd}
spec:
  inputs: {how: {type: string}}
  initial: build
  states:
    build: {task: odd, with: {how: '${{ inputs.how }}'}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: script}
spec:
  inputs: {how: {type: string}}
  initial: build
  states:
    build: {task: script, with: {how: '${{ inputs.how }}'}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: guarded}
spec:
  initial: ask
  states:
    ask:
      approval: {quorum: [{role: releaser, count: 2}], exclude: [starter], expires: 1h}
      next: done
      onFail: broken
    done: {final: succeeded}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: brief}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: releaser, count: 1}], expires: 300ms}, next: done, onExpire: late, onFail: broken}
    done: {final: succeeded}
    late: {final: expired}
    broken: {final: failed}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: odd}
spec: {runs: repeatable, inputs: {how: string}, outputs: {size: int, names: list(string)}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: hang}
spec: {runs: repeatable, inputs: {change: string}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: script}
spec: {runs: repeatable, inputs: {how: string}, outputs: {size: int}}
`

// startInProcess starts the server in this process, so that the race detector covers
// it.
func (s *server) startInProcess() {
	s.t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	ended, ready := make(chan error, 1), make(chan struct{})
	go func() {
		ended <- runEngine(ctx, s.config, slog.New(slog.NewTextHandler(&tailBuffer{}, nil)), func(string) { close(ready) })
	}()
	select {
	case <-ready:
	case err := <-ended:
		s.t.Fatalf("the server ended before it was ready: %v", err)
	}
	s.t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			s.t.Errorf("the server ended with: %v", err)
		}
	})
}

// startWorker runs an in-process worker for the given task kinds until the test
// ends.
func (s *server) startWorker(t testing.TB, kinds map[string]workers.Handler) {
	t.Helper()
	conn := s.connect(s.credential(engine.WorkerFile))
	w, err := workers.New(workers.Options{Conn: workers.OnBus(conn), Kinds: kinds, Dir: t.TempDir(), Concurrency: 4,
		DrainTimeout: -1, Log: slog.New(slog.DiscardHandler)})
	requireNoError(t, err)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("the worker ended with: %v", err)
		}
	})
}

// badInputFixture is a server, a worker, and clients for the tests of invalid input.
type badInputFixture struct {
	*client
	lastID int
}

func newBadInputFixture(t *testing.T) *badInputFixture {
	t.Helper()
	s := newServer(t, serverConfig{Heartbeat: 200 * time.Millisecond, HeartbeatLimit: 30 * time.Second}, rolesYAML+taskKindsYAML+badInputDefinitions)
	s.startInProcess()
	b := &badInputFixture{client: newClient(s)}
	all := ledgerHandlers(filepath.Join(t.TempDir(), "ledger"), func(string, string) {})
	all["hang"] = workers.HandlerFunc(func(ctx context.Context, _ *workers.Job) events.Result {
		<-ctx.Done()
		return workers.Interrupted(ctx)
	})
	all["odd"] = workers.HandlerFunc(invalidResult)
	all["script"] = workerexec.Handler{Args: []string{"sh", "-c", `read task
		case "$task" in
		*says-nothing*) echo "the disk is on fire" >&2; exit 3 ;;
		*prints-rubbish*) echo "all is well" ;;
		*says-why*) echo '{"outcome":"failed","error":{"code":"no_fuel","message":"the tank is empty"}}'; exit 1 ;;
		*kills-itself*) kill -9 $$ ;;
		*) echo '{"size": 3}' ;;
		esac`}}
	s.startWorker(t, all)
	return b
}

// invalidResult returns a result with the defect that the task's "how" input
// selects.
func invalidResult(_ context.Context, job *workers.Job) events.Result {
	r := events.Result{Outcome: events.Succeeded}
	switch job.With["how"] {
	case "missing":
		r.Outputs = map[string]any{"size": 1}
	case "type":
		r.Outputs = map[string]any{"size": "many", "names": []any{"a", 2}}
	case "outcome":
		r.Outcome = "splendid"
	case "huge":
		r.Outputs = map[string]any{"size": 1, "names": []any{strings.Repeat("x", 1<<20)}}
	case "panics":
		panic("the handler is broken")
	}
	return r
}

// assertStillWorks checks that a valid run still succeeds.
func (b *badInputFixture) assertStillWorks(t *testing.T) {
	t.Helper()
	b.lastID++
	b.t = t
	var v events.RunView
	b.mustRequest(b.marta, events.VerbStart, events.StartRun{ID: fmt.Sprintf("good-%d", b.lastID), Workflow: "simple", Inputs: map[string]any{"change": "good"}}, &v)
	if v := b.waitDone(v.ID); v.Outcome != events.Succeeded {
		t.Errorf("a good run after it ended %s: %+v", v.Outcome, v.Path)
	}
}

// assertRejected checks that a request fails with the given code and with a message
// that contains all of words.
func (b *badInputFixture) assertRejected(t *testing.T, conn *bus.Conn, verb string, request any, code string, words ...string) {
	t.Helper()
	b.t = t
	a, err := b.request(conn, verb, request, nil)
	if err == nil {
		t.Errorf("%s was %s, and should have been refused", verb, a.Status)
		return
	}
	if a.Code != code {
		t.Errorf("%s: the code is %q, want %q (%v)", verb, a.Code, code, err)
	}
	assertContains(t, err.Error(), words...)
}

func assertContains(t testing.TB, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("the text does not say %q:\n%s", w, text)
		}
	}
}

func TestStartRun_ReportsAllInputErrors(t *testing.T) {
	t.Parallel()
	b := newBadInputFixture(t)
	start := func(workflow string, inputs map[string]any) events.StartRun {
		b.lastID++
		return events.StartRun{ID: fmt.Sprintf("bad-%d", b.lastID), Workflow: workflow, Inputs: inputs}
	}
	b.assertRejected(t, b.marta, events.VerbStart, start("nowhere", nil), events.CodeNotFound, `workflow "nowhere" not found`, "penstock definitions")
	b.assertRejected(t, b.marta, events.VerbStart, start("simple", nil), events.CodeInvalid, `input "change" is required (string)`)
	b.assertRejected(t, b.marta, events.VerbStart, start("simple", map[string]any{"change": "UPPER", "count": "lots", "chnage": "x"}), events.CodeInvalid,
		`"UPPER" does not match the pattern`, `input "count"`, `input "chnage" is unknown`, "the workflow accepts change and count")
	b.assertRejected(t, b.marta, events.VerbStart, events.StartRun{Workflow: "simple"}, events.CodeInvalid, `"id" is required`, "required")
	b.assertRejected(t, b.login(bus.KindUser, "nobody"), events.VerbStart, start("simple", map[string]any{"change": "x"}), events.CodeDenied, "nobody is not allowed to start simple")
	b.assertRejected(t, b.marta, events.VerbGet, events.GetRun{Run: "zzzz"}, events.CodeNotFound, `run "zzzz" not found`)
	b.assertRejected(t, b.marta, "run.fly", nil, events.CodeNotFound, `unknown verb "run.fly"`)
	b.assertRejected(t, b.marta, events.VerbStart, json.RawMessage(`[1]`), events.CodeInvalid, "invalid JSON in the request")
	b.assertRejected(t, b.marta, events.VerbStart, start("simple", map[string]any{"change": strings.Repeat("x", 900<<10)}), events.CodeInvalid, `input "change" is too large (921613 bytes`, "all inputs together is 262144")
	b.assertStillWorks(t)
}

// watchIngressOutcomes returns a function that waits for a report about an incoming
// event that contains all of the given words.
func (b *badInputFixture) watchIngressOutcomes(t *testing.T) func(word ...string) {
	t.Helper()
	var after events.EventPage
	b.mustRequest(b.admin, events.VerbEvents, events.ReadEvents{End: true}, &after)
	return func(words ...string) {
		t.Helper()
		var all []string
		eventually(t, fmt.Sprintf("an event that says %q", words), func() (bool, error) {
			var page events.EventPage
			b.mustRequest(b.admin, events.VerbEvents, events.ReadEvents{After: after.Next, Types: []string{"event.*"}, Wait: 1000}, &page)
			after = page
			for _, e := range page.Events {
				var h events.Happening
				requireNoError(t, json.Unmarshal(e.Data, &h))
				text := e.Type + " " + strings.Join(h.Reasons, "\n")
				all = append(all, text)
				if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
					return true, nil
				}
			}
			return false, fmt.Errorf("there were %q", all)
		})
	}
}

func TestInvalidEvents_AreRejectedWithReason(t *testing.T) {
	t.Parallel()
	b := newBadInputFixture(t)
	cred := b.addPrincipal(events.AddPrincipal{Kind: bus.KindPublisher, Name: "shop"})
	nc, err := nats.Connect(cred.URL, nats.UserInfo(cred.User, cred.Password), nats.CustomInboxPrefix(cred.InboxPrefix))
	requireNoError(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	requireNoError(t, err)
	raw := func(source string, body []byte) error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := js.Publish(ctx, events.IngressSubject(events.DefaultTenant, source, "key", "com.example.simple"), body)
		return err
	}
	expectOutcome := b.watchIngressOutcomes(t)

	for _, c := range []struct{ body, why string }{
		{"\x00\xff nonsense", "not a CloudEvent in structured JSON"},
		{`{"specversion":"0.3","id":"1","source":"shop","type":"com.example.simple"}`, `"specversion" is "0.3", but must be "1.0"`},
		{`{"specversion":"1.0","id":"","source":"shop","type":"com.example.simple"}`, `attribute "id" is required`},
		{`{"specversion":"1.0","id":"f1","source":"bank","type":"com.example.simple","data":{"change":"x"}}`, `publisher "shop" cannot use source "bank"`},
		{`{"specversion":"1.0","id":"f2","source":"shop","type":"com.example.simple","data":{"change":"UPPER"}}`, "does not match the pattern"},
		{`{"specversion":"1.0","id":"f3","source":"shop","type":"com.example.simple","data":{}}`, `input "change" is required (string)`},
	} {
		requireNoError(t, raw("shop", []byte(c.body)))
		expectOutcome("event.refused", c.why)
	}
	requireNoError(t, raw("shop", []byte(`{"specversion":"1.0","id":"f4","source":"shop","type":"com.example.other","data":{}}`)))
	expectOutcome("event.ignored", "no workflow has a trigger for events of type com.example.other")
	// An event of the maximum size can also start a run.
	big := fmt.Sprintf(`{"specversion":"1.0","id":"f5","source":"shop","type":"com.example.simple","data":{"change":%q}}`, strings.Repeat("x", events.MaxEventSize-200))
	requireNoError(t, raw("shop", []byte(big)))
	expectOutcome("event.matched", "starts run")
	if err := raw("shop", make([]byte, events.MaxEventSize+64<<10)); err == nil || !strings.Contains(err.Error(), "exceeds maximum") {
		t.Errorf("an oversized message: %v", err)
	}
	if err := raw("bank", []byte(`{}`)); err == nil {
		t.Error("a publisher has published below the name of another")
	}
	b.assertStillWorks(t)

	// The client library rejects the following invalid events without sending them.
	ctx := t.Context()
	for _, c := range []struct {
		e   events.Event
		why string
	}{
		{events.Event{ID: "1", Source: "bank", Type: "t"}, `has source "bank", but this credential can publish only as "git"`},
		{events.Event{Source: "git", Type: "t"}, `attribute "id" is required`},
		{events.Event{ID: "1", Source: "git", Type: "t", Data: []byte("{")}, "data is not valid JSON"},
		{events.Event{ID: "1", Source: "git", Type: "t", Data: fmt.Appendf(nil, "%q", strings.Repeat("x", events.MaxEventSize))}, "exceeds the limit of 262144"},
	} {
		if err := b.git.Publish(ctx, &c.e); err == nil {
			t.Errorf("%s: it was published", c.why)
		} else {
			assertContains(t, err.Error(), c.why)
		}
	}
	b.assertRejected(t, b.marta, events.VerbPublish, json.RawMessage(`{"hello": "world"}`), events.CodeInvalid, "not a CloudEvent")
	b.assertRejected(t, b.marta, events.VerbPublish, json.RawMessage(big[:len(big)-3]+strings.Repeat("x", 1000)+`"}}`), events.CodeInvalid, "the maximum is 262144")
	b.assertRejected(t, b.login(bus.KindUser, "zoe"), events.VerbPublish, json.RawMessage(`{"specversion":"1.0","id":"1","source":"zoe","type":"t"}`), events.CodeDenied, "event.publish")
	b.assertStillWorks(t)
}

func TestInvalidResults_FailTaskWithReason(t *testing.T) {
	t.Parallel()
	b := newBadInputFixture(t)
	for i, c := range []struct{ workflow, how, code, why string }{
		{"odd", "missing", events.CodeBadOutputs, `output "names" (list(string)) is missing`},
		{"odd", "type", events.CodeBadOutputs, `output "size"`},
		{"odd", "outcome", "bad_result", `"splendid"`},
		{"odd", "huge", "result_too_large", "store large values as an artifact"},
		{"odd", "panics", "worker_panic", "panicked"},
		{"script", "says-nothing", "exit_3", "the disk is on fire"},
		{"script", "prints-rubbish", "bad_result", "standard output must be a single JSON object"},
		{"script", "says-why", "no_fuel", "the tank is empty"},
		{"script", "kills-itself", "killed", "killed"},
		{"slow", "", events.CodeTimeout, "exceeded its timeout"},
	} {
		var v events.RunView
		inputs := map[string]any{"how": c.how}
		if c.how == "" {
			inputs = nil
		}
		b.mustRequest(b.marta, events.VerbStart, events.StartRun{ID: strconv.Itoa(i), Workflow: c.workflow, Inputs: inputs}, &v)
		v = b.waitDone(v.ID)
		p := v.Path[0]
		if v.Outcome != events.Failed || p.Error == nil || p.Error.Code != c.code {
			t.Errorf("%s %s: ended %s, build %s: %+v; want the code %s", c.workflow, c.how, v.Outcome, p.Outcome, p.Error, c.code)
			continue
		}
		assertContains(t, p.Error.Message, c.why)
		b.verifyRun(v.ID)
	}
	b.assertStillWorks(t)
}

// Workers that violate the task protocol must not be able to affect a run. The test
// sends the protocol's requests directly instead of running a worker.
func TestMisbehavingWorkers_CannotAffectRun(t *testing.T) {
	t.Parallel()
	s := newServer(t, serverConfig{Heartbeat: 200 * time.Millisecond, HeartbeatLimit: 2 * time.Second}, rolesYAML+taskKindsYAML+badInputDefinitions)
	s.startInProcess()
	b := &badInputFixture{client: newClient(s)}
	honest := s.connect(s.credential(engine.WorkerFile))
	liar := s.connect(b.addPrincipal(events.AddPrincipal{Kind: bus.KindWorker, Name: "liar"}))
	start := func(id, workflow string) (string, *bus.TaskMessage) {
		var v events.RunView
		inputs := map[string]any{"change": "x"}
		kind := "make"
		if workflow == "slow" {
			inputs, kind = nil, "hang"
		}
		b.mustRequest(b.marta, events.VerbStart, events.StartRun{ID: id, Workflow: workflow, Inputs: inputs}, &v)
		got, err := honest.Tasks(events.DefaultPool, kind).Fetch(t.Context(), 1, testTimeout)
		requireNoError(t, err)
		if len(got) != 1 {
			t.Fatalf("%d tasks were fetched", len(got))
		}
		return v.ID, got[0]
	}
	good := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"size": 1}}

	run, m := start("1", "simple")
	b.mustRequest(honest, events.VerbAttemptStart, events.StartRequest{Task: m.Task.ID, Run: run, Worker: "a"}, nil)
	requireNoError(t, m.Ack(t.Context()))
	claim := func(conn *bus.Conn, worker, status string) {
		t.Helper()
		a, err := b.request(conn, events.VerbAttemptFinish, events.FinishRequest{Task: m.Task.ID, Run: run, Worker: worker, Result: good}, nil)
		if err == nil || a.Status != status {
			t.Errorf("a foreign result was %s (%v), want %s", a.Status, err, status)
		}
	}
	claim(liar, "a", events.StatusStale) // another principal cannot act on the attempt by using the same worker name
	claim(liar, "local/a", events.StatusStale)
	claim(honest, "b", events.StatusStale)
	if a, err := b.request(liar, events.VerbAttemptStart, events.StartRequest{Task: m.Task.ID, Run: run, Worker: "a"}, nil); err == nil || a.Status != events.StatusRefused {
		t.Errorf("an attempt was granted twice: %+v", a)
	} else {
		assertContains(t, err.Error(), "the attempt was assigned to local/a")
	}
	var hb events.Answer
	hb, err := b.request(liar, events.VerbAttemptHeartbeat, events.HeartbeatRequest{Task: m.Task.ID, Run: run, Worker: "a"}, nil)
	if err != nil || hb.Verdict != events.Stale {
		t.Errorf("a foreign heartbeat was answered %+v, %v", hb, err)
	}
	b.assertRejected(t, liar, events.VerbDecide, events.Decide{ID: "1", Run: run, Decision: events.Approve}, events.CodeDenied, "liar")
	b.assertRejected(t, b.marta, events.VerbAttemptFinish, events.FinishRequest{Task: m.Task.ID, Run: run, Worker: "a", Result: good}, events.CodeDenied, "marta")
	if v := b.getRun(run); v.Status != "running" {
		t.Errorf("the run is %s after foreign results", v.Status)
	}
	b.mustRequest(honest, events.VerbAttemptFinish, events.FinishRequest{Task: m.Task.ID, Run: run, Worker: "a", Result: good}, nil)
	if v := b.waitDone(run); v.Outcome != events.Succeeded {
		t.Errorf("the run ended %s", v.Outcome)
	}
	refusals := 0
	for _, r := range b.verifyRun(run) {
		for _, e := range r.Events {
			if e.Type == events.TaskRefused {
				refusals++
			}
		}
	}
	if refusals != 3 {
		t.Errorf("%d foreign results are in the record, want 3", refusals)
	}

	// The engine times out an attempt whose worker sends heartbeats but never finishes.
	run, m = start("2", "slow")
	b.mustRequest(honest, events.VerbAttemptStart, events.StartRequest{Task: m.Task.ID, Run: run, Worker: "a"}, nil)
	requireNoError(t, m.Ack(t.Context()))
	for b.getRun(run).Status != "done" {
		_, err := b.request(honest, events.VerbAttemptHeartbeat, events.HeartbeatRequest{Task: m.Task.ID, Run: run, Worker: "a"}, nil)
		requireNoError(t, err)
		time.Sleep(50 * time.Millisecond) // simulate the interval between heartbeats
	}
	if v := b.getRun(run); v.Outcome != events.Failed || v.Path[0].Outcome != events.TimedOut {
		t.Errorf("a worker that hangs: the run ended %s, its task %s", v.Outcome, v.Path[0].Outcome)
	}
	hb, err = b.request(honest, events.VerbAttemptHeartbeat, events.HeartbeatRequest{Task: m.Task.ID, Run: run, Worker: "a"}, nil)
	if err != nil || hb.Verdict != events.Stale {
		t.Errorf("the heartbeat of an attempt that has timed out was answered %+v, %v", hb, err)
	}

	// If a worker dies silently, its attempt is abandoned and another worker runs the
	// task.
	run, m = start("3", "simple")
	b.mustRequest(honest, events.VerbAttemptStart, events.StartRequest{Task: m.Task.ID, Run: run, Worker: "dead"}, nil)
	requireNoError(t, m.Ack(t.Context()))
	s.startWorker(t, ledgerHandlers(filepath.Join(t.TempDir(), "ledger"), func(string, string) {}))
	if v := b.waitDone(run); v.Outcome != events.Succeeded {
		t.Errorf("after a dead worker the run ended %s: %+v", v.Outcome, v.Path)
	}
	b.assertStillWorks(t)
}

// The test adds three messages to the task stream: an unsigned task, a task signed
// with another key, and a replay of a finished task. It also checks that a worker's
// credential cannot publish tasks at all.
func TestForgedTasks_AreNotExecuted(t *testing.T) {
	t.Parallel()
	s := newServer(t, serverConfig{}, rolesYAML+taskKindsYAML+badInputDefinitions)
	s.start()
	b := &badInputFixture{client: newClient(s)}
	plan := workerConfig{Credential: filepath.Join(s.config.Dir, engine.WorkerFile), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
	w := spawn(t, "worker", plan)
	b.assertStillWorks(t)

	cred := s.credential(engine.WorkerFile)
	nc, err := nats.Connect(cred.URL, nats.UserInfo(cred.User, cred.Password), nats.CustomInboxPrefix(cred.InboxPrefix))
	requireNoError(t, err)
	denied := make(chan error, 10)
	nc.SetErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { denied <- err })
	requireNoError(t, nc.Publish(events.TaskSubject(events.DefaultPool, "make", 1), []byte("{}")))
	requireNoError(t, nc.Flush())
	select {
	case err := <-denied:
		assertContains(t, strings.ToLower(err.Error()), "permissions violation")
	case <-time.After(testTimeout):
		t.Error("a worker may publish tasks")
	}
	nc.Close()

	requireNoError(t, s.proc.stop(t))
	injectForgedTasks(t, s.config.Dir)
	s.start()
	b.assertStillWorks(t)
	eventually(t, "the worker refuses both forged tasks", func() (bool, error) {
		log := w.log.String()
		return strings.Contains(log, "the message has no engine signature") && strings.Contains(log, "signed with a key that this credential does not have"), errNotYet
	})
	b.assertStillWorks(t)
	all, err := readLedger(plan.Ledger)
	requireNoError(t, err)
	if len(all) != 3 {
		t.Errorf("there are %d effects of 3 good runs: %+v", len(all), all)
	}
	assertRanOnce(t, plan.Ledger, "")
}

// injectForgedTasks opens the store of a stopped server and adds three tasks: one
// without a signature, one signed with another key, and a copy of an existing one.
func injectForgedTasks(t *testing.T, dir string) {
	t.Helper()
	o := &natsserver.Options{}
	requireNoError(t, o.ProcessConfigString("accounts { "+events.AccountWork+" { jetstream: enabled, users: [{user: w, password: w}] } }"))
	o.Host, o.Port, o.NoSigs, o.NoLog, o.JetStream, o.StoreDir = "127.0.0.1", natsserver.RANDOM_PORT, true, true, true, dir
	n, err := natsserver.NewServer(o)
	requireNoError(t, err)
	n.Start()
	defer func() { n.Shutdown(); n.WaitForShutdown() }()
	if !n.ReadyForConnections(testTimeout) {
		t.Fatal("the store could not be opened")
	}
	nc, err := nats.Connect(n.ClientURL(), nats.UserInfo("w", "w"))
	requireNoError(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	requireNoError(t, err)
	stream, err := js.Stream(t.Context(), events.StreamTasks)
	requireNoError(t, err)
	old, err := stream.GetMsg(t.Context(), 1)
	requireNoError(t, err)

	task := events.Task{ID: "forged", Run: "r", State: "build", Kind: "make", Runs: events.RunsRepeatable, Pool: events.DefaultPool, With: map[string]any{"change": "forged"}}
	body, err := json.Marshal(task)
	requireNoError(t, err)
	_, key, err := ed25519.GenerateKey(nil)
	requireNoError(t, err)
	for _, m := range []*nats.Msg{
		{Subject: old.Subject, Data: body},
		{Subject: old.Subject, Data: body, Header: nats.Header{events.HeaderSignature: events.SignGroup(key, [][]byte{body})}},
		{Subject: old.Subject, Data: old.Data, Header: old.Header},
	} {
		_, err := js.PublishMsg(t.Context(), m)
		requireNoError(t, err)
	}
}

func TestInvalidVotes_AreRejectedAndRecorded(t *testing.T) {
	t.Parallel()
	b := newBadInputFixture(t)
	zoe := b.login(bus.KindUser, "zoe")
	run := func(id string) string {
		var v events.RunView
		b.mustRequest(zoe, events.VerbStart, events.StartRun{ID: id, Workflow: "guarded"}, &v)
		return v.ID
	}
	first := run("1")
	content := b.waitForApprovalRequest(first)
	n := 0
	decide := func(r, content string) events.Decide {
		n++
		return events.Decide{ID: strconv.Itoa(n), Run: r, Decision: events.Approve, Content: content}
	}
	b.assertRejected(t, zoe, events.VerbDecide, decide(first, content), events.CodeDenied, "zoe is not allowed to approve runs of guarded")
	b.assertRejected(t, b.login(bus.KindUser, "stranger"), events.VerbDecide, decide(first, content), events.CodeDenied, "stranger is not allowed to approve")
	b.assertRejected(t, b.marta, events.VerbDecide, decide(first, ""), events.CodeInvalid, "must include the content digest")
	b.assertRejected(t, b.marta, events.VerbDecide, decide(first, "sha256:00"), events.CodeConflict, "modified after you viewed it")
	late := decide(first, content)
	late.NotAfter = time.Now().Add(-time.Minute)
	b.assertRejected(t, b.marta, events.VerbDecide, late, events.CodeConflict, "arrived too late")
	elsewhere := decide(first, content)
	elsewhere.State = "done"
	b.assertRejected(t, b.marta, events.VerbDecide, elsewhere, events.CodeConflict, "in state ask, not done")
	maybe := decide(first, content)
	maybe.Decision = "maybe"
	b.assertRejected(t, b.marta, events.VerbDecide, maybe, events.CodeInvalid, `"decision" must be`)

	yes := decide(first, content)
	b.mustRequest(b.marta, events.VerbDecide, yes, nil)
	if a, err := b.request(b.marta, events.VerbDecide, yes, nil); err != nil || a.Status != events.StatusAlready {
		t.Errorf("the same decision once more was %s (%v), want already", a.Status, err)
	}
	b.assertRejected(t, b.marta, events.VerbDecide, decide(first, content), events.CodeConflict, "each user counts only once")
	if v := b.getRun(first); v.Status != "waiting" {
		t.Fatalf("one person has filled two seats: the run is %s", v.Status)
	}
	second := run("2")
	b.assertRejected(t, b.li, events.VerbDecide, decide(second, content), events.CodeConflict, "modified after you viewed it")
	b.mustRequest(b.li, events.VerbDecide, decide(first, content), nil)
	if v := b.waitDone(first); v.Outcome != events.Succeeded {
		t.Errorf("the run ended %s", v.Outcome)
	}
	b.assertRejected(t, b.li, events.VerbDecide, decide(first, content), events.CodeConflict, "has already ended (it succeeded)")
	b.assertRejected(t, b.li, events.VerbCancel, events.CancelRun{ID: "c", Run: first}, events.CodeConflict, "has already ended")
	b.assertRejected(t, zoe, events.VerbCancel, events.CancelRun{ID: "c", Run: second}, events.CodeDenied, "zoe is not allowed to cancel")

	// The user who started a run cannot approve it.
	var own events.RunView
	b.mustRequest(b.marta, events.VerbStart, events.StartRun{ID: "own", Workflow: "guarded"}, &own)
	b.assertRejected(t, b.marta, events.VerbDecide, decide(own.ID, b.waitForApprovalRequest(own.ID)), events.CodeDenied, "marta started this run")

	// An approval that nobody decides on expires.
	var brief events.RunView
	b.mustRequest(b.marta, events.VerbStart, events.StartRun{ID: "brief", Workflow: "brief"}, &brief)
	shown := pendingApproval(brief).Content
	if v := b.waitDone(brief.ID); v.Outcome != events.Expired {
		t.Errorf("an approval that nobody gave: the run ended %s", v.Outcome)
	}
	b.assertRejected(t, b.li, events.VerbDecide, decide(brief.ID, shown), events.CodeConflict, "has already ended (it expired)")

	refusals := 0
	for _, r := range b.verifyRun(first) {
		for _, e := range r.Events {
			if e.Type == events.ApprovalRefused {
				refusals++
			}
		}
	}
	if refusals != 8 {
		t.Errorf("%d refused decisions are in the record, want 8", refusals)
	}
	b.assertStillWorks(t)
}

func TestApply_RejectsInvalidFilesAndKeepsValidOnes(t *testing.T) {
	t.Parallel()
	b := newBadInputFixture(t)
	wf := func(name, require string) string {
		return fmt.Sprintf(`apiVersion: penstock/v1
kind: Workflow
metadata: {name: %s}
spec:
  initial: build
  states:
    build:
      parallel: {one: {task: make, with: {change: x}}}
      gate: [{name: g, require: %s}]
      next: done
      onFail: broken
    done: {final: succeeded}
    broken: {final: failed}
`, name, require)
	}
	apply := func(files ...events.SourceFile) events.Applied {
		t.Helper()
		b.lastID++
		var a events.Applied
		b.mustRequest(b.admin, events.VerbApply, events.Apply{ID: fmt.Sprintf("apply-%d", b.lastID), Files: files}, &a)
		return a
	}
	a := apply(events.SourceFile{Name: "first.yaml", Content: wf("stays", "one.size > 0")})
	if strings.Contains(a.Text, "first.yaml") { // other definitions in the catalog have warnings
		t.Fatalf("a good file has problems: %s", a.Text)
	}
	a = apply(
		events.SourceFile{Name: "cel.yaml", Content: wf("stays", "one.sise > 0")},
		events.SourceFile{Name: "syntax.yaml", Content: wf("broken-cel", "'one.size > > 0'")},
		events.SourceFile{Name: "yaml.yaml", Content: "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: x\n"},
		events.SourceFile{Name: "keys.yaml", Content: strings.Replace(wf("typo", "one.size > 0"), "onFail", "onFial", 1)},
		events.SourceFile{Name: "good.yaml", Content: wf("good", "one.size > 0")},
	)
	assertContains(t, a.Text, "cel.yaml:9:37: ", "sise", "syntax.yaml:9:45: ", "yaml.yaml:3:", "keys.yaml:11:7: ", "onFial")
	for _, p := range a.Problems {
		var at struct {
			Pos struct {
				File         string
				Line, Column int
			}
		}
		if err := json.Unmarshal(p, &at); err != nil || at.Pos.File == "" || at.Pos.Line == 0 || at.Pos.Column == 0 {
			t.Errorf("a problem without its place: %s (%v)", p, err)
		}
	}
	var in events.Definitions
	b.mustRequest(b.admin, events.VerbDefinitions, nil, &in)
	var names []string
	for _, d := range in.Definitions {
		names = append(names, d.Name)
	}
	if !slices.Contains(names, "good") || slices.Contains(names, "typo") || slices.Contains(names, "broken-cel") {
		t.Errorf("in force are %v", names)
	}
	for _, name := range []string{"stays", "good"} { // "stays" keeps its previous version; "good" is new
		var v events.RunView
		b.mustRequest(b.marta, events.VerbStart, events.StartRun{ID: name, Workflow: name}, &v)
		if v := b.waitDone(v.ID); v.Outcome != events.Succeeded {
			t.Errorf("%s ended %s: %+v", name, v.Outcome, v.Path)
		}
	}
	b.assertRejected(t, b.marta, events.VerbApply, events.Apply{ID: "x", Files: []events.SourceFile{{Name: "a.yaml", Content: wf("mine", "true")}}},
		events.CodeDenied, "permission denied for marta: no permission gives marta definitions.apply")

	// In the watched directory, too, an invalid file is reported and the valid files are
	// applied.
	requireNoError(t, os.WriteFile(filepath.Join(b.server.config.Workflows, "late.yaml"), []byte(wf("late", "one.size > 0")), 0o600))
	requireNoError(t, os.WriteFile(filepath.Join(b.server.config.Workflows, "worse.yaml"), []byte("{{{"), 0o600))
	eventually(t, "the new file counts", func() (bool, error) {
		var v events.RunView
		b.lastID++
		_, err := b.request(b.marta, events.VerbStart, events.StartRun{ID: fmt.Sprintf("late-%d", b.lastID), Workflow: "late"}, &v)
		return err == nil, err
	})
	b.assertStillWorks(t)
}

func TestServer_RejectsDataDirectoryInUse(t *testing.T) {
	t.Parallel()
	b := newBadInputFixture(t)
	err := runEngine(t.Context(), serverConfig{Dir: b.server.config.Dir, Listen: "127.0.0.1:0"}, slog.New(slog.DiscardHandler), func(string) {})
	if err == nil {
		t.Fatal("a second server runs on the same data directory")
	}
	assertContains(t, err.Error(), "in use by another penstock server", "process "+strconv.Itoa(os.Getpid()), "a different directory")
	b.assertStillWorks(t)
}

// workflowDigest returns the hash of a workflow's active definition.
func (c *client) workflowDigest(workflow string) string {
	c.t.Helper()
	var in events.Definitions
	c.mustRequest(c.admin, events.VerbDefinitions, nil, &in)
	for _, d := range in.Definitions {
		if d.Kind == "Workflow" && d.Name == workflow {
			return d.Digest
		}
	}
	return ""
}

func TestWaitingRuns_SurviveRestartAndDefinitionChange(t *testing.T) {
	t.Parallel()
	s := newServer(t, serverConfig{}, rolesYAML+taskKindsYAML+workflowsYAML)
	s.start()
	c := newClient(s)
	var v events.RunView
	c.mustRequest(c.marta, events.VerbStart, events.StartRun{ID: "1", Workflow: "hold"}, &v)
	content := c.waitForApprovalRequest(v.ID)
	// Apply a new version of the workflow in which an approval leads to the failed
	// state. Only new runs use the new version.
	changed := strings.Replace(workflowsYAML, "next: done\n      onFail: broken\n    done: {final: succeeded}\n    broken: {final: failed}\n`", "", 1)
	i := strings.Index(changed, "metadata: {name: hold}")
	changed = changed[:i] + strings.ReplaceAll(changed[i:], "next: done", "next: broken")
	changed = changed[:i] + strings.Replace(changed[i:], "onFail: broken", "onFail: done", 1)
	before := c.workflowDigest("hold")
	requireNoError(t, os.WriteFile(filepath.Join(s.config.Workflows, "all.yaml"), []byte(rolesYAML+taskKindsYAML+changed), 0o600))
	eventually(t, "the new definitions are active", func() (bool, error) { return c.workflowDigest("hold") != before, nil })
	requireNoError(t, s.proc.stop(t))
	s.start()
	if again := c.waitForApprovalRequest(v.ID); again != content {
		t.Errorf("after the restart the approval is about %s, before about %s", again, content)
	}
	var newer events.RunView
	c.mustRequest(c.marta, events.VerbStart, events.StartRun{ID: "2", Workflow: "hold"}, &newer)
	for _, r := range []events.RunView{v, newer} {
		c.mustRequest(c.li, events.VerbDecide, events.Decide{ID: r.ID, Run: r.ID, Decision: events.Approve, Content: c.waitForApprovalRequest(r.ID)}, nil)
	}
	if got := c.waitDone(v.ID); got.State != "done" || got.Definition == c.getRun(newer.ID).Definition {
		t.Errorf("the waiting run ended in %s with definition %s, and should have kept its own", got.State, got.Definition)
	}
	if got := c.waitDone(newer.ID); got.State != "broken" {
		t.Errorf("the new run ended in %s, and should have the new definition", got.State)
	}
	c.verifyRun(v.ID)
	c.verifyRun(newer.ID)
}

// A command that fails under the penstock binary's exec worker must be reported as a
// failed task.
func TestWorkerExec_ReportsFailingCommand(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("builds the program")
	}
	s := newServer(t, serverConfig{}, rolesYAML+taskKindsYAML+badInputDefinitions)
	s.startInProcess()
	b := &badInputFixture{client: newClient(s)}
	log := &tailBuffer{}
	cmd := exec.Command(binaryPath(t), "worker", "exec", "--data", s.config.Dir, "--kind", "script", "--",
		"sh", "-c", `read task; case "$task" in *bad*) echo "no such fuel" >&2; exit 7;; esac; echo '{"size": 1}'`)
	cmd.Stdout, cmd.Stderr = log, log
	requireNoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	for how, want := range map[string]string{"bad": events.Failed, "fine": events.Succeeded} {
		var v events.RunView
		b.mustRequest(b.marta, events.VerbStart, events.StartRun{ID: how, Workflow: "script", Inputs: map[string]any{"how": how}}, &v)
		v = b.waitDone(v.ID)
		if v.Outcome != want {
			t.Errorf("%s ended %s: %+v\n%s", how, v.Outcome, v.Path, log)
		}
		if how == "bad" {
			if e := v.Path[0].Error; e == nil || e.Code != "exit_7" || !strings.Contains(e.Message, "no such fuel") {
				t.Errorf("the error is %+v", e)
			}
		}
	}
}
