package engine

import (
	"bytes"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect/tracing"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// On-call engineers search the log by run ID.
func TestCountAndLogEvent_LogsFailuresWithRunID(t *testing.T) {
	var log bytes.Buffer
	e := &Engine{counters: newEventCounters(), o: Options{Log: slog.New(slog.NewTextHandler(&log, nil))}}
	lost := &events.TaskError{Code: events.CodeWorkerLost, Message: "w1 was not heard of"}
	for _, c := range []struct {
		typ  string
		data events.Happening
		want string
	}{
		{events.TaskRetrying, events.Happening{Kind: "build", Error: lost}, "a worker was lost"},
		{events.TaskFinished, events.Happening{Kind: "deploy", Outcome: events.Failed}, "a deployment did not succeed"},
		{events.NotificationFailed, events.Happening{Channel: "chat"}, "a notification was not delivered"},
		{events.TaskFinished, events.Happening{Kind: "test", Outcome: events.Failed}, ""},
		{events.TaskFinished, events.Happening{Kind: "deploy", Outcome: events.Cancelled}, ""},
		{events.RunFinished, events.Happening{Outcome: events.Failed}, ""},
	} {
		log.Reset()
		e.countAndLogEvent(&record.Record{ID: "k3f9"}, record.Emitted{Type: c.typ, Data: c.data})
		if got := log.String(); c.want == "" && got != "" || !strings.Contains(got, c.want) || c.want != "" && !strings.Contains(got, "run=k3f9") {
			t.Errorf("%s %+v: %q", c.typ, c.data, got)
		}
	}
	log.Reset()
	e.tracer = &tracing.Tracer{}
	lostIt := &record.Record{Aggregate: record.Run, ID: "k3f9"}
	e.countAndLogEvent(lostIt, record.Emitted{Type: events.TaskRetrying, Data: events.Happening{Error: lost}})
	if !strings.Contains(log.String(), "trace_id="+tracing.Of(lostIt)) {
		t.Errorf("with traces: %q", log.String())
	}
	if ended, undelivered := e.counters.snapshot(); ended[events.Failed] != 1 || ended[events.Succeeded] != 0 || undelivered != 1 {
		t.Errorf("counted are %v and %d", ended, undelivered)
	}
}

func TestHealth_ReportsStuckEnvironment(t *testing.T) {
	m := startStandalone(t)
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: migrate}
spec: {runs: once}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: shop}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: move}
spec:
  initial: move
  states:
    move: {task: migrate, environment: shop, next: done, onFail: bad}
    done: {final: succeeded}
    bad: {final: failed}
`}}}, nil)
	var r events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "s", Workflow: "move"}, &r)
	eventually(t, "the task waits", func() bool {
		m.mustRequest(t, events.VerbGet, events.GetRun{Run: r.ID}, &r)
		return len(r.Tasks) > 0 && r.Tasks[0].ID != ""
	})
	w := service.Principal{Kind: "worker", Name: "w", Pool: events.DefaultPool}
	at := `{"run":"` + r.ID + `","task":"` + r.Tasks[0].ID + `","worker":"1"`
	if a := m.svc.Handle(t.Context(), w, events.VerbAttemptStart, []byte(at+"}")); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	if why := m.degradations()["environments"]; why != "" {
		t.Errorf("while the run works: %s", why)
	}
	if a := m.svc.Handle(t.Context(), w, events.VerbAttemptFinish, []byte(at+`,"result":{"outcome":"inconclusive"}}`)); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	eventually(t, "it is said which environment is locked, and by which run", func() bool {
		why := m.degradations()["environments"]
		return strings.Contains(why, "shop") && strings.Contains(why, "penstock why "+r.ID)
	})
	eventually(t, "the run is counted", func() bool { return m.collectStats().Ended[events.Failed] == 1 })
	s := m.collectStats()
	if n, known := s.Needed["migrate"]; s.Stuck != 1 || !known || n != 0 {
		t.Errorf("metrics have %d environments, workers %v", s.Stuck, s.Needed)
	}
	m.mustRequest(t, events.VerbEnvFree, events.FreeEnvironment{ID: "f", Environment: "shop", Reason: "looked at"}, nil)
	eventually(t, "it is free", func() bool { return len(m.stuckEnvironments()) == 0 })
}

func TestWhy_ReportsSuspendedTimers(t *testing.T) {
	t.Parallel()
	begun := time.Now()
	var ahead atomic.Int64
	m := startStandalone(t, func(e *Engine) {
		e.monotonicClock = func() time.Duration { return time.Since(begun) }
		e.wallClock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: approvalWorkflowYAML}}}, nil)
	var r events.RunView
	m.mustRequest(t, events.VerbStart, events.StartRun{ID: "s", Workflow: "asking"}, &r)
	ahead.Store(int64(20 * 24 * time.Hour))
	var why events.WhyView
	m.mustRequest(t, events.VerbWhy, events.GetRun{Run: r.ID}, &why)
	if got := why.Waiting[0].Summary; !strings.Contains(got, "timers are paused") || !strings.Contains(got, "penstock admin clock accept") {
		t.Errorf("why says %s", got)
	}
}
