package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// startExternalNATS starts a server with the accounts in deployments/nats.conf, and
// returns the file that points engines to it.
func startExternalNATS(t *testing.T) string {
	t.Helper()
	file, _ := startExternalNATSWith(t, func(*server.Options) {})
	return file
}

// startExternalNATSWith is startExternalNATS with custom server options.
func startExternalNATSWith(t *testing.T, prepare func(*server.Options)) (string, *server.Server) {
	t.Helper()
	o, err := server.ProcessConfigFile(renderDeploymentFile(t, "nats.conf"))
	if err != nil {
		t.Fatal(err)
	}
	o.Host, o.Port, o.NoSigs, o.NoLog, o.SyncAlways = "127.0.0.1", server.RANDOM_PORT, true, true, false
	prepare(o)
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	go s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the server does not get ready")
	}
	return renderDeploymentFile(t, "external.json", "nats://127.0.0.1:4222", s.ClientURL()), s
}

// renderDeploymentFile copies a file from deployments with its variables filled in.
// Parallel tests cannot use environment variables for that.
func renderDeploymentFile(t *testing.T, name string, more ...string) string {
	t.Helper()
	values := append(more, "$PENSTOCK_SERVER_NAME", "one", "$PENSTOCK_STORE_DIR", t.TempDir())
	for _, who := range []string{"SYS", "ENGINE", "WORKER", "PUBLISHER", "ADMIN", "MARTA", "LI", "BOT"} {
		values = append(values, "$PENSTOCK_"+who+"_PASSWORD", "p"+strings.ToLower(who)+"-secret")
	}
	p, err := os.ReadFile(filepath.Join("..", "deployments", name))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(strings.NewReplacer(values...).Replace(string(p))), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// testEngine is a running engine, standalone or in a cluster.
type testEngine struct {
	*Engine
	stop   context.CancelFunc
	runErr chan error
}

func startEngineAndWait(t testing.TB, external, name string, prepare ...func(*Engine)) *testEngine {
	t.Helper()
	m := startEngineAsync(t, external, name, prepare...)
	m.awaitReady(t)
	return m
}

// startEngineAsync starts an engine without waiting until it is ready.
func startEngineAsync(t testing.TB, external, name string, prepare ...func(*Engine)) *testEngine {
	t.Helper()
	e, err := New(Options{Dir: t.TempDir(), Owned: true, HTTP: "none", External: external, Instance: name})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range prepare {
		f(e)
	}
	m := &testEngine{Engine: e, runErr: make(chan error, 1)}
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	over := make(chan struct{}) // closed when the engine has stopped
	go func() { defer close(over); m.runErr <- e.Run(ctx) }()
	t.Cleanup(func() { m.stop(); <-over })
	return m
}

func (m *testEngine) awaitReady(t testing.TB) {
	t.Helper()
	select {
	case <-m.Ready():
	case err := <-m.runErr:
		t.Fatalf("%s: %v", m.o.Instance, err)
	case <-time.After(time.Minute):
		t.Fatalf("%s does not get ready", m.o.Instance)
	}
}

func (m *testEngine) mustRequest(t testing.TB, verb string, req, result any) {
	t.Helper()
	body, err := json.Marshal(req)
	if err != nil {
		t.Fatal(err)
	}
	var a events.Answer
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if a = m.svc.Handle(t.Context(), service.Principal{Kind: "admin", Name: "admin", Via: "bus"}, verb, body); a.Status != events.StatusBusy {
			break
		}
	}
	if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
		t.Fatalf("%s of %s: %+v", verb, m.o.Instance, a)
	}
	if result != nil {
		if err := json.Unmarshal(a.Result, result); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitPartitionsShared waits until the engines together own all partitions, and
// each owns some.
func awaitPartitionsShared(t *testing.T, members ...*testEngine) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		n, each := 0, true
		for _, m := range members {
			held := m.membership.Held().Partitions.Len()
			n, each = n+held, each && held > 0
		}
		if n == events.Partitions && each {
			return
		}
	}
	t.Fatal("the partitions are not held by these engines")
}

const leadRolesYAML = `---
apiVersion: penstock/v1
kind: Roles
metadata: {name: leads}
spec: {roles: {lead: {users: [mate]}}}
`

const approvalWorkflowYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: asking}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: administrator, count: 1}], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`

// failOnWarnHandler is a slog.Handler that fails the test on unexpected warnings and
// errors.
type failOnWarnHandler struct {
	slog.Handler
	*testing.T
}

func (a failOnWarnHandler) Handle(_ context.Context, r slog.Record) error {
	var text strings.Builder
	slow := false // timeouts are expected on a busy machine
	r.Attrs(func(at slog.Attr) bool {
		err, _ := at.Value.Any().(error)
		slow = slow || errors.Is(err, context.DeadlineExceeded)
		fmt.Fprintf(&text, " %s", at)
		return true
	})
	if r.Level >= slog.LevelWarn && !slow && !strings.HasPrefix(r.Message, "the external nats server may lose") {
		a.Errorf("%s %s%s", r.Level, r.Message, text.String())
	}
	return nil
}

// The first engine to start creates the shared state. Engines that start at the same
// time race to create it, and all must succeed.
func TestEngines_StartConcurrently(t *testing.T) {
	t.Parallel()
	external, folder := startExternalNATS(t), t.TempDir()
	if err := os.WriteFile(filepath.Join(folder, "asking.yaml"), []byte(approvalWorkflowYAML+leadRolesYAML), 0o600); err != nil {
		t.Fatal(err)
	}
	var all []*testEngine
	for _, name := range []string{"a", "b", "c", "d"} {
		all = append(all, startEngineAsync(t, external, name, func(e *Engine) {
			e.o.Workflows, e.o.Log = []string{folder}, slog.New(failOnWarnHandler{slog.Default().Handler(), t})
		}))
	}
	with := 0
	for _, m := range all {
		m.awaitReady(t)
		if _, err := os.Stat(filepath.Join(m.o.Dir, AdminFile)); err == nil {
			with++
		}
	}
	if with != 1 {
		t.Errorf("%d engines have a credential of the administrator", with)
	}
	for _, m := range all {
		m.stop()
	}
	for _, m := range all {
		if err := <-m.runErr; err != nil {
			t.Errorf("%s: %v", m.o.Instance, err)
		}
	}
}

func TestEngines_SharePartitionsAndFailOver(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	a := startEngineAndWait(t, external, "a")
	b := startEngineAndWait(t, external, "b")
	awaitPartitionsShared(t, a, b)
	a.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: approvalWorkflowYAML}}}, nil)
	var runs []string
	for i := range 16 {
		var r events.RunView
		from, other := a, b
		if i%2 == 1 {
			from, other = b, a
		}
		from.mustRequest(t, events.VerbStart, events.StartRun{ID: fmt.Sprint("s", i), Workflow: "asking"}, &r)
		other.mustRequest(t, events.VerbGet, events.GetRun{Run: r.ID}, &r)
		runs = append(runs, r.ID)
	}
	// Kill engine b. Engine a must take over its partitions without losing data.
	for _, c := range []*nats.Conn{b.broker.Engine, b.broker.Work, b.broker.Notify, b.broker.Ext} {
		c.Close()
	}
	awaitPartitionsShared(t, a)
	for i, id := range runs {
		var r events.RunView
		a.mustRequest(t, events.VerbCancel, events.CancelRun{ID: fmt.Sprint("c", i), Run: id}, nil)
		for deadline := time.Now().Add(time.Minute); r.Status != "done" && time.Now().Before(deadline); {
			a.mustRequest(t, events.VerbGet, events.GetRun{Run: id}, &r)
		}
		if r.Status != "done" {
			t.Errorf("run %s is %s", id, r.Status)
		}
	}
	// Start engine c and stop engine a, which must hand over its partitions.
	c := startEngineAndWait(t, external, "c")
	awaitPartitionsShared(t, a, c)
	a.stop()
	if err := <-a.runErr; err != nil {
		t.Error(err)
	}
	awaitPartitionsShared(t, c)
}
