package service_test

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const baseDefinitionsYAML = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: once}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: pooled}
spec:
  initial: work
  states:
    work: {task: noop, pool: trusted, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: triggered}
spec:
  triggers: [{event: org.example.go, inputs: {commit: '${{ event.data.commit }}'}}]
  inputs: {commit: {type: string}}
  initial: ask
  states:
    ask: {approval: {quorum: [{role: managers, count: 1}], exclude: [starter], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: roles}
spec:
  roles: {managers: {users: [marta]}}
  permissions: [{roles: [managers], allow: [run.approve, run.read, event.publish]}]
`

// testEngine is a real engine with an administrator's connection.
type testEngine struct {
	*testing.T
	stop         context.CancelFunc
	runErr       chan error
	admin        *nats.Conn
	sentRequests sync.Map // requests sent so far, keyed by subject and body
}

func newTestEngine(t *testing.T) *testEngine {
	s := startTestEngine(t, t.TempDir())
	s.asAdmin(events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: baseDefinitionsYAML}}}, nil)
	return s
}

// startTestEngine starts an engine in a data directory, without definitions.
func startTestEngine(t *testing.T, dir string) *testEngine {
	e, err := engine.New(engine.Options{Dir: dir, Owned: true, Listen: "127.0.0.1:0", HTTP: "none", Sync: "lazy"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	s := &testEngine{T: t, stop: stop, runErr: make(chan error, 1)}
	go func() { s.runErr <- e.Run(ctx) }()
	t.Cleanup(s.shutdown)
	select {
	case <-e.Ready():
	case err := <-s.runErr:
		s.runErr <- err
		t.Fatal(err)
	case <-time.After(time.Minute):
		t.Fatal("the engine does not get ready")
	}
	cred, err := bus.ReadCredential(filepath.Join(dir, engine.AdminFile))
	if err != nil {
		t.Fatal(err)
	}
	s.admin = s.connect(*cred)
	return s
}

// shutdown stops the engine and waits for it.
func (s *testEngine) shutdown() {
	s.stop()
	select {
	case err := <-s.runErr:
		s.runErr <- err
		if err != nil {
			s.Error(err)
		}
	case <-time.After(time.Minute):
		s.Error("the engine does not end")
	}
}

func (s *testEngine) connect(c bus.Credential) *nats.Conn {
	s.Helper()
	// Retry like a real client: a worker is disconnected when its permissions change,
	// which may happen while it connects.
	var nc *nats.Conn
	err := errors.New("not tried")
	for deadline := time.Now().Add(30 * time.Second); err != nil && time.Now().Before(deadline); {
		nc, err = nats.Connect(c.URL, nats.UserInfo(c.User, c.Password), nats.CustomInboxPrefix(c.InboxPrefix))
	}
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(nc.Close)
	return nc
}

// request sends a request and returns the response.
func (s *testEngine) request(nc *nats.Conn, subject string, req any) events.Answer {
	s.Helper()
	p, ok := req.(json.RawMessage)
	if !ok {
		var err error
		if p, err = json.Marshal(req); err != nil {
			s.Fatal(err)
		}
	}
	// Retry like a real client: a worker whose permissions change is briefly
	// disconnected, which can lose the response.
	var m *nats.Msg
	err, tries := errors.New("not asked"), 0
	for deadline := time.Now().Add(30 * time.Second); err != nil && time.Now().Before(deadline); tries++ {
		m, err = nc.Request(subject, p, 3*time.Second)
	}
	if err != nil {
		s.Fatalf("%s: %v", subject, err)
	}
	var a events.Answer
	if err := json.Unmarshal(m.Data, &a); err != nil {
		s.Fatal(err)
	}
	if _, repeat := s.sentRequests.Swap(subject+string(p), true); !repeat && tries > 1 && a.Status == events.StatusAlready {
		a.Status = events.StatusApplied // an earlier try applied the request, but its response was lost
	}
	return a
}

// asAdmin sends a request as the administrator and fails the test if it is rejected.
func (s *testEngine) asAdmin(verb string, req, result any) {
	s.Helper()
	a := s.request(s.admin, events.AdminSubject("admin", verb), req)
	if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
		s.Fatalf("%s: %+v", verb, a)
	}
	if result != nil {
		if err := json.Unmarshal(a.Result, result); err != nil {
			s.Fatal(err)
		}
	}
}

func (s *testEngine) addPrincipal(kind, name, pool string) (c bus.Credential) {
	s.Helper()
	s.asAdmin(events.VerbAuthAdd, events.AddPrincipal{Kind: kind, Name: name, Pool: pool}, &c)
	return c
}

// awaitEventRecorded waits until the incoming event with this ID has been processed.
func (s *testEngine) awaitEventRecorded(id string) {
	s.Helper()
	q := events.ReadEvents{Types: []string{"event.*"}, Wait: 1000}
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); {
		var page events.EventPage
		s.asAdmin(events.VerbEvents, q, &page)
		for i := range page.Events {
			if h, err := events.DecodeHappening(&page.Events[i]); err == nil && h.Cause != nil && h.Cause.ID == id {
				return
			}
		}
		q.After = page.Next
	}
	s.Fatalf("of the event %s nothing is recorded, though it was acknowledged", id)
}

func cloudEventJSON(id, more string) json.RawMessage {
	return json.RawMessage(`{"specversion":"1.0","id":"` + id + `","source":"ci","type":"org.example.go"` + more + `}`)
}

func TestPublish_UserCannotImpersonatePublisher(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	ci := s.connect(s.addPrincipal("publisher", "ci", ""))
	marta := s.connect(s.addPrincipal("user", "marta", ""))
	if a := s.request(marta, events.UserSubject("marta", events.VerbPublish), cloudEventJSON("b100", `,"data":{"commit":"claimed"}`)); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	s.awaitEventRecorded("b100")
	if err := ci.Publish(events.IngressSubject("default", "ci", "", "org.example.go"), cloudEventJSON("b100", `,"data":{"commit":"own"}`)); err != nil {
		t.Fatal(err)
	}
	by := map[any]events.RunView{}
	for deadline := time.Now().Add(30 * time.Second); len(by) < 2; {
		if time.Now().After(deadline) {
			t.Fatalf("the event that ci published itself starts nothing: %+v", by)
		}
		var list events.RunList
		s.asAdmin(events.VerbList, events.ListRuns{Workflow: "triggered"}, &list)
		for _, r := range list.Runs {
			s.asAdmin(events.VerbGet, events.GetRun{Run: r.ID}, &r)
			by[r.Inputs["commit"]] = r
		}
	}
	if a, b := by["claimed"].RequestedBy, by["own"].RequestedBy; a != "marta" || b != "event:ci" {
		t.Errorf("the runs are requested by %q and %q", a, b)
	}
	for commit, want := range map[string]string{"claimed": events.StatusRefused, "own": events.StatusApplied} {
		r := by[commit]
		if len(r.Waiting) != 1 {
			t.Fatalf("%+v", r)
		}
		a := s.request(marta, events.UserSubject("marta", events.VerbDecide), events.Decide{ID: commit, Run: r.ID, Decision: events.Approve, Content: r.Waiting[0].Content})
		if a.Status != want {
			t.Errorf("marta approves the run of %s: %+v, want %s", commit, a, want)
		}
	}
}

func TestPublish_StoresEventWithCollidingID(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	other := s.connect(s.addPrincipal("publisher", "mallory", ""))
	m := nats.NewMsg(events.IngressSubject("default", "mallory", "x", "y"))
	m.Header.Set("Nats-Msg-Id", events.MessageID(events.DefaultTenant, "user:admin\x00ci", "7"))
	if _, err := other.RequestMsg(m, 10*time.Second); err != nil {
		t.Fatal(err)
	}
	s.asAdmin(events.VerbPublish, cloudEventJSON("7", ""), nil)
	s.awaitEventRecorded("7")
}

func TestPublish_StoresEventWithLongSubject(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	s.asAdmin(events.VerbPublish, cloudEventJSON("8", `,"subject":"`+strings.Repeat("x", 6000)+`"`), nil)
	s.awaitEventRecorded("8")
	s.asAdmin(events.VerbPublish, cloudEventJSON("9", ""), nil)
	s.awaitEventRecorded("9")
	a := s.request(s.admin, events.AdminSubject("admin", events.VerbPublish), json.RawMessage(`{"specversion":"1.0","id":"10","source":"ci","type":"`+strings.Repeat("t", 300)+`"}`))
	if a.Code != events.CodeInvalid || !strings.Contains(a.Reason, "255") {
		t.Errorf("%+v", a)
	}
}

func TestWhy_ShowsTaskProgress(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "pooled"}, &r)
	w, task := s.connect(s.addPrincipal("worker", "good", "trusted")), r.Tasks[0].ID
	tells := func(verb string, req any) {
		t.Helper()
		if a := s.request(w, events.WorkerSubject("default", "trusted", "good", verb), req); a.Status != events.StatusApplied {
			t.Fatalf("%s: %+v", verb, a)
		}
	}
	tells(events.VerbAttemptStart, events.StartRequest{Task: task, Run: r.ID, Worker: "w"})
	tells(events.VerbAttemptHeartbeat, events.HeartbeatRequest{Task: task, Run: r.ID, Worker: "w", Progress: "the image cannot be pulled"})
	var why events.WhyView
	s.asAdmin(events.VerbWhy, events.GetRun{Run: r.ID}, &why)
	if len(why.Waiting) != 1 || why.Waiting[0].Attempt != 1 || !strings.HasSuffix(why.Waiting[0].Summary, ": the image cannot be pulled") {
		t.Errorf("%+v", why.Waiting)
	}
}

func TestWorker_LimitedToOwnPoolAndTasks(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "pooled"}, &r)
	low, trusted := s.connect(s.addPrincipal("worker", "low", "lowtrust")), s.connect(s.addPrincipal("worker", "good", "trusted"))
	start := events.StartRequest{Task: r.Tasks[0].ID, Run: r.ID, Worker: "w"}
	if a := s.request(low, events.WorkerSubject("default", "lowtrust", "low", events.VerbAttemptStart), start); a.Status != events.StatusRefused || a.Code != events.CodeDenied {
		t.Errorf("a worker of another pool asks for the task: %+v", a)
	}
	subject := events.WorkerSubject("default", "trusted", "good", events.VerbAttemptStart)
	if a := s.request(trusted, subject, start); a.Status != events.StatusApplied && a.Status != events.StatusAlready {
		t.Errorf("a worker of its pool asks for the task: %+v", a)
	}
	long := events.FinishRequest{Task: "x", Run: r.ID, Worker: strings.Repeat("w", 200_000), Result: events.Result{Outcome: events.Succeeded}}
	finish := events.WorkerSubject("default", "lowtrust", "low", events.VerbAttemptFinish)
	if a := s.request(low, finish, long); a.Code != events.CodeInvalid {
		t.Errorf("a worker of a very long name: %+v", a)
	}
	if a := s.request(low, finish, events.FinishRequest{Task: "x", Run: r.ID, Worker: "w", Result: events.Result{Outcome: events.Succeeded}}); a.Status != events.StatusStale {
		t.Errorf("the result of a task that there was not: %+v", a)
	}
	var list events.Records
	s.asAdmin(events.VerbRecords, events.GetRun{Run: r.ID}, &list)
	if len(list.Records) != 2 {
		t.Errorf("%d records, want the start and the attempt", len(list.Records))
	}
}

func TestHandle_RejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	for verb, req := range map[string]any{events.VerbList: events.ListRuns{Limit: -1}, events.VerbEvents: events.ReadEvents{Limit: -1},
		events.VerbGet: events.GetRun{Run: strings.Repeat("r", 201)}, events.VerbDecide: json.RawMessage(`{"run":"a","decision":"approve","decision":"reject"}`)} {
		if a := s.request(s.admin, events.AdminSubject("admin", verb), req); a.Code != events.CodeInvalid {
			t.Errorf("%s: %+v", verb, a)
		}
	}
}

func TestLongPolls_DoNotBlockRequestsOrShutdown(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	var now events.EventPage
	s.asAdmin(events.VerbEvents, events.ReadEvents{End: true}, &now)
	body, err := json.Marshal(events.ReadEvents{After: now.Next + 1_000_000, Wait: 20_000})
	if err != nil {
		t.Fatal(err)
	}
	inbox := s.admin.NewInbox()
	answers, err := s.admin.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	for range 40 {
		if err := s.admin.PublishRequest(events.AdminSubject("admin", events.VerbEvents), inbox, body); err != nil {
			t.Fatal(err)
		}
	}
	for range 8 { // read the responses to the eight requests that exceed the per-principal limit
		m, err := answers.NextMsg(15 * time.Second)
		if err != nil {
			t.Fatalf("nobody is told that too many wait: %v", err)
		}
		var a events.Answer
		if err := json.Unmarshal(m.Data, &a); err != nil || a.Status != events.StatusBusy || a.RetryAfter == 0 {
			t.Fatalf("%s: %v", m.Data, err)
		}
	}
	s.asAdmin(events.VerbServer, nil, nil)
	s.stop()
	select {
	case err := <-s.runErr:
		s.runErr <- err
	case <-time.After(15 * time.Second): // shutdown must not wait for the long polls, which last 20s
		t.Fatal("the engine waits for those who read")
	}
}

func TestRevoke_RejectsLastAdministrator(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	revoke := events.RevokePrincipal{Kind: bus.KindAdmin, Name: "admin"}
	if a := s.request(s.admin, events.AdminSubject("admin", events.VerbAuthRevoke), revoke); a.Code != events.CodeConflict || !strings.Contains(a.Reason, "penstock auth admin add") {
		t.Errorf("the only one: %+v", a)
	}
	ops := s.connect(s.addPrincipal(bus.KindAdmin, "ops", ""))
	out := s.admin.StatusChanged(nats.RECONNECTING, nats.CLOSED)
	s.asAdmin(events.VerbAuthRevoke, revoke, nil) // the revocation must get a response even though it closes the caller's connection
	select {
	case <-out:
	case <-time.After(time.Minute):
		t.Fatal("who was revoked is still connected")
	}
	if a := s.request(ops, events.AdminSubject("ops", events.VerbAuthList), nil); a.Status != events.StatusApplied {
		t.Errorf("the other one: %+v", a)
	}
}

// After a restore, the engine's key may differ from the one in workers' credentials.
func TestWhy_NamesWorkersWithWrongTaskKey(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	var r events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "1", Workflow: "pooled"}, &r)
	w := s.connect(s.addPrincipal("worker", "far", "trusted"))
	hello := events.WorkerSubject("default", "trusted", "far", events.VerbWorkerHello)
	told := func(keys ...string) string {
		if a := s.request(w, hello, events.Hello{Worker: "w", Kinds: []string{"noop"}, TaskKeys: keys}); a.Status != events.StatusApplied {
			t.Fatalf("the hello: %+v", a)
		}
		var why events.WhyView
		s.asAdmin(events.VerbWhy, events.GetRun{Run: r.ID}, &why)
		return why.Waiting[0].Summary
	}
	if got := told("another"); !strings.Contains(got, "far/w") || !strings.Contains(got, "task-key.pem") {
		t.Errorf("with another key: %s", got)
	}
	if got := told(); strings.Contains(got, "task-key.pem") {
		t.Errorf("without one: %s", got)
	}
}
