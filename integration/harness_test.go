package integration_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
)

// rolesYAML defines the roles that most tests use: two releasers, and a developer
// who cannot approve.
const rolesYAML = `
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {marta: {}, li: {}, zoe: {}}
  roles:
    releaser: {users: [marta, li]}
    developer: {users: [zoe]}
  permissions:
    - {roles: [releaser], allow: [run.read, run.start, run.approve, run.cancel, event.publish]}
    - {roles: [developer], allow: [run.read, run.start]}
`

// taskKindsYAML defines the test worker's tasks. "make" is repeatable, "ship" runs
// once and has a status check, and "blast" runs once and has none.
const taskKindsYAML = `
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: make}
spec: {runs: repeatable, inputs: {change: string}, outputs: {size: int}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: ship}
spec: {runs: once, status: true, inputs: {change: string}, outputs: {place: string}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: blast}
spec: {runs: once, inputs: {change: string}, outputs: {place: string}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: harbour}
spec: {}
`

// workflowsYAML defines one workflow that uses every type of state, and "hold",
// which only waits for an approval.
const workflowsYAML = `
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: road}
spec:
  inputs: {change: {type: string}}
  triggers:
    - {event: com.example.change.merged, inputs: {change: '${{ event.data.change }}'}}
  initial: build
  states:
    build:
      task: make
      with: {change: '${{ inputs.change }}'}
      retry: {attempts: 9, backoff: 100ms, max: 200ms}
      next: verify
      onFail: broken
    verify:
      parallel:
        unit: {task: make, with: {change: unit}, retry: {attempts: 9, backoff: 100ms, max: 200ms}}
        lint: {task: make, with: {change: lint}, retry: {attempts: 9, backoff: 100ms, max: 200ms}}
      gate:
        - {name: sizes, require: unit.size > 0 && lint.size > 0}
      next: approve
      onFail: broken
    approve:
      approval: {quorum: [{role: releaser, count: 2}], expires: 1h}
      next: ship
      onFail: broken
    ship:
      task: ship
      environment: harbour
      with: {change: '${{ inputs.change }}'}
      retry: {attempts: 9, backoff: 100ms, max: 200ms}
      next: rest
      onFail: broken
    rest: {wait: {for: 50ms}, next: done}
    done: {final: succeeded}
    broken: {final: failed}
  finally:
    - {task: make, with: {change: tidy}, retry: {attempts: 9, backoff: 100ms, max: 200ms}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: hold}
spec:
  initial: ask
  states:
    ask:
      approval: {quorum: [{role: releaser, count: 1}], expires: 1h}
      next: done
      onFail: broken
    done: {final: succeeded}
    broken: {final: failed}
`

// effect is a ledger entry for one execution of a task. The ledger is kept outside
// Penstock, so it reveals duplicate executions.
type effect struct {
	Task, Run, State, Kind string
	Fence                  events.Fence
}

func writeEffect(ledger string, e effect) error {
	f, err := os.OpenFile(ledger, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	line, err := json.Marshal(e)
	if err == nil {
		_, err = f.Write(append(line, '\n'))
	}
	return errors.Join(err, f.Close())
}

func readLedger(ledger string) ([]effect, error) {
	p, err := os.ReadFile(ledger)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	var all []effect
	for s := bufio.NewScanner(bytes.NewReader(p)); s.Scan(); {
		var e effect
		if err := json.Unmarshal(s.Bytes(), &e); err != nil {
			return nil, fmt.Errorf("ledger %s: %w", ledger, err)
		}
		all = append(all, e)
	}
	return all, err
}

// workerConfig configures a worker child process.
type workerConfig struct {
	Credential, Ledger, Dir string
	KillAt                  string // the "kind/step" at which to crash; "" means never
}

func workerProcess(plan []byte) error {
	var p workerConfig
	if err := json.Unmarshal(plan, &p); err != nil {
		return err
	}
	cred, err := bus.ReadCredential(p.Credential)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	conn, err := bus.Connect(ctx, cred, bus.WithLogger(log), bus.Wait())
	if err != nil {
		return err
	}
	defer conn.Close()
	step := func(kind, step string) {
		if p.KillAt == kind+"/"+step {
			crashNow(p.KillAt)
		}
	}
	w, err := workers.New(workers.Options{Conn: &hookedBus{workers.OnBus(conn), step}, Pool: cred.Pool, Concurrency: 4, Dir: p.Dir, Log: log,
		Kinds: ledgerHandlers(p.Ledger, step)})
	if err != nil {
		return err
	}
	fmt.Println("ready")
	return w.Run(ctx)
}

// ledgerHandlers returns a handler for each task kind that records its executions in
// the ledger.
func ledgerHandlers(ledger string, step func(kind, step string)) map[string]workers.Handler {
	do := func(ctx context.Context, job *workers.Job) events.Result {
		e := effect{job.ID, job.Run, job.State, job.Kind, job.Fence}
		if job.Mode == events.ModeStatus {
			return lostAttemptStatus(ledger, job)
		}
		step(job.Kind, "before the effect")
		if err := writeEffect(ledger, e); err != nil {
			return workers.Fail("ledger", err.Error(), false)
		}
		step(job.Kind, "after the effect")
		return successResult(job.Kind)
	}
	all := map[string]workers.Handler{}
	for _, kind := range []string{"make", "ship", "blast"} {
		all[kind] = workers.HandlerFunc(do)
	}
	return all
}

func successResult(kind string) events.Result {
	if kind == "make" {
		return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"size": 7}}
	}
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"place": "harbour"}}
}

// lostAttemptStatus reports whether a lost attempt took effect, according to the
// ledger.
func lostAttemptStatus(ledger string, job *workers.Job) events.Result {
	all, err := readLedger(ledger)
	if err != nil {
		return workers.Fail("ledger", err.Error(), false)
	}
	if slices.ContainsFunc(all, func(e effect) bool { return e.Task == job.With["attempt"] }) {
		return successResult(job.Kind)
	}
	return workers.Fail("not_begun", "the lost attempt had no effect", true)
}

// hookedBus calls step at each stage of a worker's handling of a task.
type hookedBus struct {
	workers.Bus
	step func(kind, step string)
}

func (b *hookedBus) Fetch(ctx context.Context, pool, kind string, n int, wait time.Duration) ([]workers.Message, error) {
	got, err := b.Bus.Fetch(ctx, pool, kind, n, wait)
	for i, m := range got {
		b.step(kind, "fetched")
		got[i] = hookedMessage{m, b.step}
	}
	return got, err
}

func (b *hookedBus) Request(ctx context.Context, verb string, request any) (events.Answer, error) {
	kind := ""
	if hb, ok := request.(events.FinishRequest); ok { // a finish request has no task kind, so infer it from the outputs
		if kind = "ship"; hb.Result.Outputs["size"] != nil {
			kind = "make"
		}
	}
	b.step(kind, "before "+verb)
	a, err := b.Bus.Request(ctx, verb, request)
	b.step(kind, "after "+verb)
	return a, err
}

type hookedMessage struct {
	workers.Message
	step func(kind, step string)
}

func (m hookedMessage) Ack() error {
	m.step(m.Task().Kind, "before the acknowledgement")
	err := m.Message.Ack()
	m.step(m.Task().Kind, "after the acknowledgement")
	return err
}

// client holds a test's user and service connections, and tracks the commands that
// were acknowledged.
type client struct {
	t                 testing.TB
	server            *server
	admin             *bus.Conn
	marta, li         *bus.Conn
	git               *bus.Conn
	source            string // event source of the git connection
	retryInternal     bool   // retry requests that fail with an internal error
	allowInconclusive bool   // a worker may be lost during a run-once task
	mu                sync.Mutex
	loadInterval      time.Duration       // time between background runs, each of which is checked at the end
	ackedInputs       map[string][]string // input IDs by run
	drivenRuns        []string            // runs started by driveChange
	canceledRuns      []string
	loadCount         int
	totals            ledgerTotals
}

func newClient(s *server) *client {
	s.t.Helper()
	if s.externalNATS != nil {
		as := func(kind, name string) *bus.Conn { return s.connect(s.externalNATS.credential(kind, name)) }
		return &client{t: s.t, server: s, source: "ci", loadInterval: 20 * time.Millisecond, admin: as(bus.KindAdmin, "admin"), marta: as(bus.KindUser, "marta"), li: as(bus.KindUser, "li"), git: as(bus.KindPublisher, "ci")}
	}
	c := &client{t: s.t, server: s, source: "git", loadInterval: 20 * time.Millisecond, admin: s.connect(s.credential(engine.AdminFile))}
	c.marta, c.li, c.git = c.login(bus.KindUser, "marta"), c.login(bus.KindUser, "li"), c.login(bus.KindPublisher, "git")
	return c
}

// login creates a principal and connects as it.
func (c *client) login(kind, name string) *bus.Conn {
	c.t.Helper()
	return c.server.connect(c.addPrincipal(events.AddPrincipal{Kind: kind, Name: name}))
}

func (c *client) addPrincipal(p events.AddPrincipal) *bus.Credential {
	c.t.Helper()
	var cred bus.Credential
	c.mustRequest(c.admin, events.VerbAuthAdd, p, &cred)
	return &cred
}

// request calls the API and returns a rejection as an error.
func (c *client) request(conn *bus.Conn, verb string, request, result any) (events.Answer, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
	defer cancel()
	return c.requestContext(ctx, conn, verb, request, result)
}

// requestContext is like request, with a caller-supplied context. If retryInternal
// is set, it retries internal errors, as the API documentation recommends.
func (c *client) requestContext(ctx context.Context, conn *bus.Conn, verb string, request, result any) (events.Answer, error) {
	for {
		a, err := conn.Request(ctx, verb, request, result)
		var r *bus.Refusal
		if !c.retryInternal || !errors.As(err, &r) || r.Code != events.CodeInternal {
			return a, err
		}
		select {
		case <-ctx.Done():
			return a, err
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// mustRequest is like request, but fails the test on an error.
func (c *client) mustRequest(conn *bus.Conn, verb string, request, result any) {
	c.t.Helper()
	_, err := c.request(conn, verb, request, result)
	if err != nil {
		c.t.Fatalf("%s: %v", verb, err)
	}
}

// sendTracked sends a command and records that it was acknowledged, so that its loss
// is detected.
func (c *client) sendTracked(conn *bus.Conn, verb, run, id string, request any) {
	c.t.Helper()
	c.mustRequest(conn, verb, request, nil)
	c.recordAck(run, id)
}

func (c *client) getRun(run string) events.RunView {
	c.t.Helper()
	var v events.RunView
	c.mustRequest(c.admin, events.VerbGet, events.GetRun{Run: run}, &v)
	return v
}

// waitForRun waits for a run to satisfy cond, and fails the test if it never does.
func (c *client) waitForRun(run, what string, cond func(events.RunView) bool) events.RunView {
	c.t.Helper()
	v, err := c.pollRun(run, cond)
	if err != nil {
		c.failWait(v, run, what, err)
	}
	return v
}

// failWait fails the test because a run never reached the expected state.
func (c *client) failWait(v events.RunView, run, what string, err error) {
	c.t.Helper()
	if !errors.Is(err, errNotYet) {
		c.t.Fatalf("run %s, until it is %s: %v", run, what, err)
	}
	c.t.Fatalf("run %s: never %s; it is %s", run, what, c.describeRun(v, 3))
}

// pollRun waits like waitForRun, but returns an error instead of failing the test.
// It returns errNotYet if the run never satisfies cond.
func (c *client) pollRun(run string, cond func(events.RunView) bool) (events.RunView, error) {
	var v events.RunView
	for end := time.Now().Add(testTimeout); time.Now().Before(end); {
		v = events.RunView{}
		if _, err := c.request(c.admin, events.VerbGet, events.GetRun{Run: run}, &v); err != nil || cond(v) {
			return v, err
		}
		if v.Status == "done" {
			break
		}
		select {
		case <-time.After(30 * time.Millisecond):
		case <-c.t.Context().Done():
			return v, c.t.Context().Err()
		}
	}
	return v, errNotYet
}

// unlockStuckEnvironments unlocks the environments that v is waiting for if a
// finished run still holds them. That happens when a worker is lost during a task,
// leaving the deployed version unknown.
func (c *client) unlockStuckEnvironments(v events.RunView) {
	for _, w := range v.Waiting {
		if w.Holder == "" || w.Environment == "" || c.getRun(w.Holder).State != "unclear" {
			continue
		}
		ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
		_, err := c.requestContext(ctx, c.admin, events.VerbEnvFree, events.FreeEnvironment{ID: w.Holder, Environment: w.Environment, Reason: "looked at"}, nil)
		cancel()
		if err != nil { // another run may hold the lock by now
			c.t.Logf("environment %s is not freed of run %s: %v", w.Environment, w.Holder, err)
		}
	}
}

// describeRun formats a run and the runs that it is waiting for, up to depth levels.
func (c *client) describeRun(v events.RunView, depth int) string {
	p, _ := json.MarshalIndent(v, "", "  ") // encoding cannot fail, because v was decoded from JSON
	text := string(p)
	for _, w := range v.Waiting {
		if w.Holder == "" || depth == 0 {
			continue
		}
		text += "\nwhich waits for " + c.describeRun(c.getRun(w.Holder), depth-1)
		for _, e := range c.environments() {
			text += fmt.Sprintf("\n%+v", e)
		}
	}
	return text
}

func (c *client) environments() []events.EnvironmentView {
	var list events.Environments
	c.mustRequest(c.admin, events.VerbEnvironments, struct{}{}, &list)
	return list.Environments
}

func (c *client) waitDone(run string) events.RunView {
	c.t.Helper()
	return c.waitForRun(run, "done", isDone)
}

func isDone(v events.RunView) bool { return v.Status == "done" }

// waitForApprovalRequest waits until a run requests approval and returns the content
// digest.
func (c *client) waitForApprovalRequest(run string) string {
	c.t.Helper()
	v := c.waitForRun(run, "waiting for approval", func(v events.RunView) bool { return pendingApproval(v) != nil })
	return pendingApproval(v).Content
}

func pendingApproval(v events.RunView) *events.WaitReason {
	for i := range v.Waiting {
		if v.Waiting[i].What == "approval" {
			return &v.Waiting[i]
		}
	}
	return nil
}

// waitForTriggeredRun returns the ID of the only run that an event triggered.
func (c *client) waitForTriggeredRun(event string) string {
	c.t.Helper()
	var id string
	defer func() {
		if id == "" {
			c.logEventDiagnostics(event)
		}
	}()
	eventually(c.t, "event "+event+" starts a run", func() (bool, error) {
		var list events.RunList // filter by workflow, so that background runs do not push the triggered run off the page
		c.mustRequest(c.admin, events.VerbList, events.ListRuns{Workflow: "road", Limit: 1000}, &list)
		var ids []string
		for _, r := range list.Runs {
			if r.Cause != nil && r.Cause.ID == event {
				ids = append(ids, r.ID)
			}
		}
		if len(ids) > 1 {
			c.t.Fatalf("event %s started the runs %v", event, ids)
		}
		id = strings.Join(ids, "")
		return id != "", errNotYet
	})
	return id
}

// publishChange publishes a "change merged" event and waits until it is stored.
func (c *client) publishChange(id string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
	defer cancel()
	requireNoError(c.t, c.git.Publish(ctx, &events.Event{ID: id, Source: c.source, Type: "com.example.change.merged", Subject: "shop",
		Data: json.RawMessage(`{"change": "` + id + `"}`)}))
}

// logEventDiagnostics logs debugging information about an event that started no run.
func (c *client) logEventDiagnostics(event string) {
	var info events.ServerInfo
	_, err := c.request(c.admin, events.VerbServer, struct{}{}, &info)
	c.t.Logf("engines: %+v, %v", info.Engines, err)
	var list events.RunList
	_, err = c.request(c.admin, events.VerbList, events.ListRuns{Limit: 3}, &list)
	c.t.Logf("newest runs: %+v, %v", list.Runs, err)
	for next := uint64(0); ; {
		var page events.EventPage
		if _, err := c.request(c.admin, events.VerbEvents, events.ReadEvents{After: next, Limit: 1000}, &page); err != nil || page.Next == next {
			c.t.Logf("that is all that is told of it, %v", err)
			return
		}
		for _, e := range page.Events {
			if strings.Contains(string(e.Data), `"`+event+`"`) {
				c.t.Logf("%s %s %s %s", e.Time, e.Type, e.Subject, e.Data)
			}
		}
		next = page.Next
	}
}

// driveChange runs the standard test scenario: it triggers a run with a "change
// merged" event and approves it, and then starts and cancels a second run. It
// returns the IDs of both runs.
func (c *client) driveChange(name string) (run, held string) {
	c.t.Helper()
	c.publishChange(name)
	run = c.waitForTriggeredRun(name)
	c.recordAck(run, "start")
	v := c.waitForRun(run, "waiting for approval", func(v events.RunView) bool {
		return pendingApproval(v) != nil || c.allowInconclusive && v.State == "unclear"
	})
	if pendingApproval(v) == nil { // the worker was lost during a task
		c.mu.Lock()
		defer c.mu.Unlock()
		c.drivenRuns = append(c.drivenRuns, run)
		return run, ""
	}
	content := pendingApproval(v).Content
	c.sendTracked(c.marta, events.VerbDecide, run, "marta:m-"+name, events.Decide{ID: "m-" + name, Run: run, Decision: events.Approve, Content: content})
	var view events.RunView
	c.mustRequest(c.li, events.VerbStart, events.StartRun{ID: "h-" + name, Workflow: "hold"}, &view)
	c.recordAck(view.ID, "h-"+name)
	c.sendTracked(c.li, events.VerbCancel, view.ID, "li:c-"+name, events.CancelRun{ID: "c-" + name, Run: view.ID, Reason: "not today"})
	c.sendTracked(c.li, events.VerbDecide, run, "li:l-"+name, events.Decide{ID: "l-" + name, Run: run, Decision: events.Approve, Content: content})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.drivenRuns, c.canceledRuns = append(c.drivenRuns, run), append(c.canceledRuns, view.ID)
	return run, view.ID
}
