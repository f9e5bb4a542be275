package tracing

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	trace "go.opentelemetry.io/proto/slim/otlp/trace/v1"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const shopDefinitions = `apiVersion: penstock/v1
kind: TaskKind
metadata: {name: make}
spec: {runs: repeatable}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: ship}
spec: {runs: once}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec: {users: {marta: {}, li: {}}, roles: {releaser: {users: [marta, li]}}, permissions: [{roles: [releaser], allow: [run.start, run.approve, run.retry]}]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  initial: build
  states:
    build: {task: make, retry: {attempts: 3}, next: approve, onFail: broken}
    approve: {approval: {quorum: [{role: releaser, count: 1}], expires: 100h}, next: deploy, onFail: broken}
    deploy: {task: ship, environment: production, next: check, onFail: broken}
    check: {task: make, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
  finally: [{task: make}]
`

// runDriver drives a run's state machine in virtual time. Each record supplies both
// the tasks that the relay publishes and the events that the mirror reads.
type runDriver struct {
	t         *testing.T
	d         run.Definitions
	s         *run.State
	v, now    int64
	trail     *trail
	published []string // trace contexts sent to workers
	content   string   // content digest of the open approval
}

func newRunDriver(t *testing.T) *runDriver {
	set, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: []byte(shopDefinitions)}})
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	c := set.Catalog()
	p := &runDriver{t: t, d: run.Definitions{Workflow: c.Workflows["shop"], Kinds: c.Kinds, Now: c}, now: time.Date(2026, 11, 27, 17, 0, 0, 0, time.UTC).UnixMilli(),
		trail: &trail{run: "r1", workflow: "shop"}}
	p.applyInput(0, record.Input{Kind: record.InStart, By: "li", Start: &record.Start{Run: "r1", Workflow: "shop", Core: run.CoreVersion}})
	return p
}

func (p *runDriver) applyInput(delay time.Duration, in record.Input) {
	p.t.Helper()
	p.now += delay.Milliseconds()
	in.ID = fmt.Sprint("i", p.v)
	out := run.Step(p.d, p.s, p.v+1, in, p.now)
	if !out.Record || out.Answer.Status != events.StatusApplied {
		p.t.Fatalf("%s: %+v", in.Kind, out.Answer)
	}
	p.s = out.State
	p.v++
	state, err := json.Marshal(p.s)
	if err != nil {
		p.t.Fatal(err)
	}
	for i, text := range (&Tracer{ratio: 1}).Tasks(&record.Record{ID: "r1", V: p.v, T: p.s.Now, State: state, Tasks: out.Tasks}) {
		p.published = append(p.published, text+" "+out.Tasks[i].State)
	}
	for _, e := range out.Events {
		p.trail.applyEvent(e.Type, p.s.Now, &e.Data)
		p.content = cmp.Or(e.Data.Content, p.content)
	}
	memory, err := json.Marshal(p.trail) // round-trip the trail through JSON, as the mirror does between updates
	if err == nil {
		next := &trail{run: "r1", workflow: "shop", spans: p.trail.spans}
		err = json.Unmarshal(memory, next)
		p.trail = next
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// runTask simulates a worker that takes the waiting task and finishes it.
func (p *runDriver) runTask(waits, takes time.Duration, r events.Result) {
	p.t.Helper()
	for _, t := range p.s.Tasks {
		if t.Status == "queued" {
			p.applyInput(waits, record.Input{Kind: record.InAttemptStart, Attempt: &record.Attempt{Task: t.ID, Worker: "w1"}})
			p.applyInput(takes, record.Input{Kind: record.InAttemptFinish, Attempt: &record.Attempt{Task: t.ID, Worker: "w1", Result: &r}})
			return
		}
	}
	p.t.Fatalf("no task waits in %s", p.s.At)
}

func (p *runDriver) approve(later time.Duration) {
	p.t.Helper()
	p.applyInput(later, record.Input{Kind: record.InDecide, By: "marta", Decide: &events.Decide{Run: "r1", Decision: "approved", Content: p.content, NotAfter: time.UnixMilli(p.now).Add(1000 * time.Hour)}})
}

// formatTraces renders the spans of each trace.
func (p *runDriver) formatTraces() string {
	names, below := map[string]string{}, map[string][]*trace.Span{}
	for _, s := range p.trail.spans {
		id := hex.EncodeToString(s.TraceId) + hex.EncodeToString(s.SpanId)
		if names[id] != "" {
			p.t.Errorf("%s and %s have the same id", names[id], s.Name)
		}
		names[id] = s.Name
		above := ""
		if s.ParentSpanId != nil {
			above = hex.EncodeToString(s.TraceId) + hex.EncodeToString(s.ParentSpanId)
		}
		below[above] = append(below[above], s)
	}
	var b strings.Builder
	n := 0
	var draw func(above, indent string)
	draw = func(above, indent string) {
		list := below[above]
		slices.SortStableFunc(list, func(a, b *trace.Span) int { return cmp.Compare(a.StartTimeUnixNano, b.StartTimeUnixNano) })
		for _, s := range list {
			n++
			fmt.Fprintf(&b, "%s%s %v", indent, s.Name, time.Duration(s.EndTimeUnixNano-s.StartTimeUnixNano))
			if s.Status.GetCode() == trace.Status_STATUS_CODE_ERROR {
				b.WriteString(" failed")
			}
			for i, l := range s.Links {
				fmt.Fprintf(&b, "%s%s", []string{" after ", ", "}[min(i, 1)], names[hex.EncodeToString(l.TraceId)+hex.EncodeToString(l.SpanId)])
			}
			b.WriteString("\n")
			draw(hex.EncodeToString(s.TraceId)+hex.EncodeToString(s.SpanId), indent+"  ")
		}
	}
	draw("", "")
	if n != len(p.trail.spans) {
		p.t.Errorf("%d of %d spans hang on nothing", len(p.trail.spans)-n, len(p.trail.spans))
	}
	return b.String()
}

// checkWorkerIDs checks that workers received the IDs of the exported spans.
func (p *runDriver) checkWorkerIDs() {
	p.t.Helper()
	for _, text := range p.published {
		if !slices.ContainsFunc(p.trail.spans, func(s *trace.Span) bool {
			return strings.HasPrefix(text, fmt.Sprintf("00-%x-%x-01", s.TraceId, s.SpanId)) && strings.HasPrefix(s.Name, "task ")
		}) {
			p.t.Errorf("no span is %s", text)
		}
	}
}

var succeededResult = events.Result{Outcome: events.Succeeded}

func TestShortRunIsOneTrace(t *testing.T) {
	p := newRunDriver(t)
	p.runTask(5*time.Second, time.Minute, events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "clone_failed", Message: "away\nsecret output", Retryable: true}})
	p.applyInput(time.Minute, record.Input{Kind: record.InTimer})
	p.runTask(0, time.Minute, succeededResult)
	p.approve(10 * time.Minute)
	p.applyInput(2*time.Second, record.Input{Kind: record.InGranted, Granted: &record.Granted{Environment: "production", Grant: 1}})
	p.runTask(0, time.Minute, succeededResult)
	p.runTask(0, time.Minute, succeededResult)
	p.runTask(0, 2*time.Second, succeededResult)
	p.checkWorkerIDs()
	want := `RUN shop 15m9s
  build 3m5s
    wait for a worker 5s
    task make 1m0s failed
    task make 1m0s
  approve 10m0s
  deploy 1m2s
    wait for the lock 2s
    task ship 1m0s
  check 1m0s
    task make 1m0s
  done 2s
    task make 2s
`
	if got := p.formatTraces(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if text := fmt.Sprint(p.trail.spans); strings.Contains(text, "secret output") || strings.Contains(text, "marta") {
		t.Errorf("the spans tell more than they may: %s", text)
	}
}

func TestLongWaitStartsNewTrace(t *testing.T) {
	p := newRunDriver(t)
	p.runTask(0, time.Minute, succeededResult)
	if again := p.trail.endLegIfIdle(p.now); again != p.now+maxInlineWait+1 {
		t.Errorf("the end of the first trace is looked for at %d", again)
	}
	p.trail.endLegIfIdle(p.now + maxInlineWait + 1)
	if n := len(p.trail.spans); p.trail.spans[n-1].Name != "RUN shop" {
		t.Errorf("the first trace is not complete while the run waits: %v", p.trail.spans)
	}
	p.approve(60 * time.Hour)
	p.applyInput(14*time.Hour, record.Input{Kind: record.InGranted, Granted: &record.Granted{Environment: "production", Grant: 1}})
	p.runTask(0, time.Minute, succeededResult)
	p.runTask(0, time.Minute, succeededResult)
	p.runTask(0, time.Second, succeededResult)
	p.checkWorkerIDs()
	want := `RUN shop 1m0s
  build 1m0s
    task make 1m0s
approve 60h0m0s after RUN shop
deploy 14h0m0s after RUN shop, approve
RUN shop 1m0s after RUN shop, approve, deploy
  deploy 1m0s
    task ship 1m0s
RUN shop 1m1s after RUN shop
  check 1m0s
    task make 1m0s
  done 1s
    task make 1s
`
	if got := p.formatTraces(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// A deployment publishes a task for each step but reports only the end of the last
// one.
func TestEachDeploymentStepHasSpan(t *testing.T) {
	tr := &trail{run: "r"}
	step := func(typ string, at int64, h events.Happening) { tr.applyEvent(typ, at, &h) }
	step(events.RunStarted, 0, events.Happening{})
	step(events.StateEntered, 0, events.Happening{State: "d", Visit: 1, Kind: "deploy", Record: 1})
	step(events.TaskStarted, 100, events.Happening{State: "d", Kind: "deploy", Worker: "w"})
	step(events.TaskQueued, 5000, events.Happening{State: "d", Kind: "deploy", Attempt: 1, Record: 4})
	step(events.TaskFinished, 7000, events.Happening{State: "d", Kind: "deploy", Worker: "w", Outcome: events.Succeeded, DurationMs: 2000})
	var got []string
	for _, s := range tr.spans {
		got = append(got, fmt.Sprint(s.Name, " ", s.StartTimeUnixNano/1e6, "-", s.EndTimeUnixNano/1e6))
	}
	if want := []string{"task deploy 100-5000", "task deploy 5000-7000"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRetriedRunStartsNewTrace(t *testing.T) {
	p := newRunDriver(t)
	failed := events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "exit_1", Message: "no"}}
	p.runTask(0, time.Minute, failed)
	p.runTask(0, time.Second, succeededResult)
	p.applyInput(10*time.Minute, record.Input{Kind: record.InRetry, By: "marta", Retry: &events.RetryRun{Run: "r1", From: "build"}})
	p.runTask(0, time.Hour, failed)
	p.runTask(0, time.Second, succeededResult)
	p.checkWorkerIDs()
	want := `RUN shop 1m1s failed
  build 1m0s failed
    task make 1m0s failed
  broken 1s failed
    task make 1s
RUN shop 1h0m1s failed after RUN shop
  build 1h0m0s failed
    task make 1h0m0s failed
  broken 1s failed
    task make 1s
`
	if got := p.formatTraces(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
