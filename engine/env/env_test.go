package env_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const testDefinitions = `apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  users: {jonas: {identities: ['penstock:jonas-phone']}}
  roles: {oncall: {users: [jonas]}}
  permissions: [{roles: [oncall], allow: [environment.free, environment.hold]}]
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs:
    commit: {type: string, pattern: '^[0-9a-f]+$'}
    channel: {type: string, default: stable}
    count: {type: int, default: 1}
  triggers:
    - event: com.acme.merged.*
      when: event.data.branch == "main"
      inputs: {commit: '${{ event.data.sha }}', channel: '${{ event.data.channel }}', count: '${{ int(event.data.count) }}'}
    - event: com.acme.tagged
      inputs: {commit: '${{ event.data.sha }}'}
  initial: build
  states:
    build: {task: build, with: {repository: r, commit: '${{ inputs.commit }}'}, next: released, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: audit}
spec:
  inputs: {sha: {type: string, default: none}}
  triggers: [{event: com.acme.*, inputs: {sha: '${{ event.data.sha }}'}}]
  initial: nap
  states:
    nap: {wait: {for: 1m}, transitions: [{to: released}]}
    released: {final: succeeded}
`

func testCatalog(t testing.TB) *workflows.Catalog {
	t.Helper()
	set, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: []byte(testDefinitions)}})
	if parse.Failed(problems) {
		t.Fatal(parse.Text(problems))
	}
	return set.Catalog()
}

// envFixture drives the environment production. Its state is encoded and decoded
// after every input.
type envFixture struct {
	t       *testing.T
	name    string
	cat     *workflows.Catalog
	state   *env.Environment
	version int64
	now     int64
}

func newEnvFixture(t *testing.T) *envFixture {
	return &envFixture{t: t, name: "production", cat: testCatalog(t), now: 1_800_000_000_000}
}

func (l *envFixture) applyInput(in record.Input) env.Transition {
	l.t.Helper()
	l.now++
	tr := env.StepEnvironment(l.cat, l.name, l.state, l.version+1, in, l.now)
	if tr.Record {
		p, err := json.Marshal(tr.State)
		if err != nil {
			l.t.Fatal(err)
		}
		if l.state, err = env.LoadEnvironment(p); err != nil {
			l.t.Fatal(err)
		}
		l.version++
	}
	return tr
}

func (l *envFixture) requestLock(run string) env.Transition {
	return l.applyInput(record.Input{ID: "q" + run, Kind: record.InEnvRequest, Request: &record.EnvRequest{Run: run, State: "s"}})
}

func (l *envFixture) releaseLock(run string, grant int64, d *record.Deployment) env.Transition {
	return l.applyInput(record.Input{ID: "r" + run, Kind: record.InEnvRelease, Release: &record.EnvRelease{Run: run, Grant: grant, Deployed: d}})
}

func (l *envFixture) forceUnlock(id, by string) env.Transition {
	return l.applyInput(record.Input{ID: id, Kind: record.InEnvFree, By: by})
}

// answerNext responds to the first message in the environment's outbox with the
// given status.
func (l *envFixture) answerNext(status string) env.Transition {
	l.t.Helper()
	if len(l.state.Outbox) == 0 {
		l.t.Fatal("nothing is under way")
	}
	return l.applyInput(record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: l.state.Outbox[0].Input.ID, Status: status}})
}

// expectHolder checks the lock holder, its grant number and the queue.
func (l *envFixture) expectHolder(run string, grant int64, queue ...string) {
	l.t.Helper()
	var got string
	var n int64
	if h := l.state.Holder; h != nil {
		got, n = h.Run, h.Grant
	}
	var waiting []string
	for _, h := range l.state.Queue {
		waiting = append(waiting, h.Run)
	}
	if got != run || n != grant || !slices.Equal(waiting, queue) {
		l.t.Fatalf("%q holds it with grant %d, %v wait; want %q, %d, %v", got, n, waiting, run, grant, queue)
	}
}

func expectStatus(t *testing.T, tr env.Transition, want string, recorded bool) {
	t.Helper()
	if tr.Answer.Status != want || tr.Record != recorded {
		t.Fatalf("answered %+v, recorded %v; want %s, %v", tr.Answer, tr.Record, want, recorded)
	}
}

func TestEnvironment_GrantsLockInRequestOrder(t *testing.T) {
	l := newEnvFixture(t)
	l.requestLock("a")
	l.requestLock("b")
	l.requestLock("c")
	l.expectHolder("a", 1, "b", "c")
	if l.state.Place("c") != 2 || l.state.Place("a") != 0 || l.state.Place("x") != 0 {
		t.Error("the places in the queue are wrong")
	}
	expectStatus(t, l.requestLock("b"), events.StatusAlready, false)
	l.answerNext(events.StatusApplied)
	expectStatus(t, l.requestLock("a"), events.StatusAlready, false)
	l.releaseLock("a", 1, &record.Deployment{Run: "a", Artifact: "sha256:aa", Grant: 1})
	l.expectHolder("b", 2, "c")
	l.releaseLock("b", 2, nil)
	l.expectHolder("c", 3)
	l.releaseLock("c", 3, nil)
	l.expectHolder("", 0)
	l.requestLock("a")
	l.expectHolder("a", 4)
	if l.state.Deployed == nil || l.state.Deployed.Artifact != "sha256:aa" {
		t.Errorf("what is deployed is forgotten: %+v", l.state.Deployed)
	}
}

func TestEnvironment_IgnoresReleaseByNonHolder(t *testing.T) {
	l := newEnvFixture(t)
	l.requestLock("a")
	l.requestLock("b")
	expectStatus(t, l.releaseLock("b", 1, nil), events.StatusStale, false)
	expectStatus(t, l.releaseLock("a", 7, nil), events.StatusStale, false)
	l.expectHolder("a", 1, "b")
	l.releaseLock("a", 1, nil)
	expectStatus(t, l.releaseLock("a", 1, &record.Deployment{Artifact: "old"}), events.StatusStale, false)
	l.expectHolder("b", 2)
	if l.state.Deployed != nil {
		t.Error("an old release says what is deployed")
	}
}

func TestEnvironment_WithdrawLockRequest(t *testing.T) {
	l := newEnvFixture(t)
	l.requestLock("a")
	l.requestLock("b")
	l.requestLock("c")
	expectStatus(t, l.releaseLock("b", 0, nil), events.StatusApplied, true)
	l.expectHolder("a", 1, "c")
}

func TestEnvironment_DeclinedGrantGoesToNextRun(t *testing.T) {
	l := newEnvFixture(t)
	l.requestLock("a")
	l.requestLock("b")
	for _, s := range []string{events.StatusRefused, events.StatusError} {
		l.answerNext(s)
		if s == events.StatusRefused {
			l.expectHolder("b", 2)
		}
	}
	l.expectHolder("", 0)
}

func TestEnvironment_RequeuesRunThatRequestsAgainBeforeDeclining(t *testing.T) {
	l := newEnvFixture(t)
	l.requestLock("a")
	l.requestLock("b")
	expectStatus(t, l.requestLock("a"), events.StatusApplied, true) // a repeated request is recorded while the run's first grant is unanswered
	expectStatus(t, l.requestLock("a"), events.StatusAlready, false)
	l.answerNext(events.StatusRefused)
	l.expectHolder("b", 2, "a")
	l.releaseLock("b", 2, nil)
	l.expectHolder("a", 3)
	glass := record.Input{ID: "g", Kind: record.InEnvRequest, Request: &record.EnvRequest{Run: "a", Glass: true}}
	expectStatus(t, l.requestLock("a"), events.StatusApplied, true)
	expectStatus(t, l.applyInput(glass), events.StatusApplied, true) // the override must be recorded
	expectStatus(t, l.applyInput(glass), events.StatusAlready, false)
	l.requestLock("b")
	l.state.Outbox = l.state.Outbox[len(l.state.Outbox)-1:]
	l.answerNext(events.StatusRefused)
	l.expectHolder("b", 4, "a")
	if !l.state.Queue[0].Glass {
		t.Error("it is forgotten that the glass was broken")
	}
}

func TestEnvironment_UnlockRequiresPermission(t *testing.T) {
	l := newEnvFixture(t)
	l.requestLock("a")
	l.requestLock("b")
	tr := l.forceUnlock("1", "ana")
	expectStatus(t, tr, events.StatusRefused, true)
	if tr.Answer.Code != events.CodeDenied || len(tr.Events) != 1 || tr.Events[0].Type != events.CommandRefused {
		t.Errorf("the refusal is not told: %+v", tr)
	}
	l.expectHolder("a", 1, "b")
	expectStatus(t, l.forceUnlock("2", "jonas"), events.StatusApplied, true)
	l.expectHolder("b", 2)
	if m := l.state.Outbox[1]; m.ID != "a" || m.Input.Freed == nil || m.Input.Freed.Grant != 1 {
		t.Errorf("a is not told that its grant was taken back: %+v", l.state.Outbox)
	}
	expectStatus(t, l.forceUnlock("2", "jonas"), events.StatusAlready, false) // a retry must not unlock the next holder
	l.expectHolder("b", 2)
	l.forceUnlock("3", "jonas")
	expectStatus(t, l.forceUnlock("4", "jonas"), events.StatusRefused, true)
	if tr := l.applyInput(record.Input{ID: "5", Kind: record.InEnvFree, By: "root", Admin: true}); tr.Answer.Code != events.CodeConflict {
		t.Errorf("an administrator is refused with %+v", tr.Answer)
	}
}

func TestEnvironment_IgnoresDuplicateResponse(t *testing.T) {
	l := newEnvFixture(t)
	l.requestLock("a")
	id := l.state.Outbox[0].Input.ID
	l.answerNext(events.StatusApplied)
	expectStatus(t, l.applyInput(record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: id, Status: events.StatusRefused}}), events.StatusAlready, false)
	l.expectHolder("a", 1)
}

func TestEnvironment_RejectsInvalidInputs(t *testing.T) {
	l := newEnvFixture(t)
	for _, in := range []record.Input{{Kind: record.InEnvRequest}, {Kind: "nonsense"}, {Kind: record.InSendAnswer}, {Kind: record.InEnvHold}, {Kind: record.InEnvLook}} {
		expectStatus(t, l.applyInput(in), events.StatusError, false)
	}
	expectStatus(t, l.applyInput(record.Input{Kind: record.InTimer}), events.StatusStale, false)
}

// publishEvent applies an event from the publisher "forge" to its aggregate.
func publishEvent(t *testing.T, cat *workflows.Catalog, ev string) (env.Transition, *env.Event) {
	t.Helper()
	return publishEventAs(t, cat, "event:forge", ev)
}

func publishEventAs(t *testing.T, cat *workflows.Catalog, by, ev string) (env.Transition, *env.Event) {
	t.Helper()
	tr := env.StepEvent(cat, nil, 1, record.Input{ID: "e", Kind: record.InEvent, By: by, Event: json.RawMessage(ev)}, 1_800_000_000_000)
	if !tr.Record || len(tr.Events) != 1 {
		t.Fatalf("an event makes one record with one event: %+v", tr)
	}
	p, err := json.Marshal(tr.State)
	if err != nil {
		t.Fatal(err)
	}
	e, err := env.LoadEvent(p)
	if err != nil {
		t.Fatal(err)
	}
	return tr, e
}

func cloudEventJSON(typ, data string) string {
	return `{"specversion":"1.0","id":"1","source":"/git","type":"` + typ + `","data":` + data + `}`
}

func TestStepEvent_MatchesTriggers(t *testing.T) {
	cat := testCatalog(t)
	for _, c := range []struct {
		name, event   string
		wantEventType string
		started       map[string]record.Values
		reason        string
	}{
		{"all matching triggers", cloudEventJSON("com.acme.merged.x", `{"branch":"main","sha":"abc","channel":"beta","count":3}`), events.EventMatched,
			map[string]record.Values{"release": {"commit": "abc", "channel": "beta", "count": int64(3)}, "audit": {"sha": "abc"}}, "release, trigger 1 (com.acme.merged.*) starts run"},
		{"missing input uses its default", cloudEventJSON("com.acme.merged.x", `{"branch":"main","sha":"abc"}`), events.EventMatched,
			map[string]record.Values{"release": {"commit": "abc"}, "audit": {"sha": "abc"}}, ""},
		{"missing input without a default", cloudEventJSON("com.acme.tagged", `{}`), events.EventMatched,
			map[string]record.Values{"audit": {}}, `release, trigger 2 (com.acme.tagged): cannot start release: input "commit" is required (string)`},
		{"input does not match its pattern", cloudEventJSON("com.acme.tagged", `{"sha":"XYZ"}`), events.EventMatched,
			map[string]record.Values{"audit": {"sha": "XYZ"}}, "does not match the pattern"},
		{"input error does not use the default", cloudEventJSON("com.acme.merged.x", `{"branch":"main","sha":"abc","count":"many"}`), events.EventMatched,
			map[string]record.Values{"audit": {"sha": "abc"}}, `cannot evaluate input "count"`},
		{"false condition", cloudEventJSON("com.acme.merged.x", `{"branch":"dev","sha":"abc"}`), events.EventMatched,
			map[string]record.Values{"audit": {"sha": "abc"}}, `its condition is false: event.data.branch == "main"`},
		{"condition error", cloudEventJSON("com.acme.merged.x", `{"sha":"abc"}`), events.EventMatched,
			map[string]record.Values{"audit": {"sha": "abc"}}, "cannot evaluate its condition"},
		{"nothing matches", cloudEventJSON("org.other", `{}`), events.EventIgnored, nil, "no workflow has a trigger for events of type org.other"},
		{"not a CloudEvent", `{"specversion":"0.3"}`, events.EventRefused, nil, "not a CloudEvent"},
		{"infinite number", cloudEventJSON("com.acme.tagged", `{"sha":1e999}`), events.EventRefused, nil, "must be a finite number"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tr, e := publishEvent(t, cat, c.event)
			if tr.Events[0].Type != c.wantEventType {
				t.Errorf("emitted %s: %v, want %s", tr.Events[0].Type, e.Reasons, c.wantEventType)
			}
			if !strings.Contains(strings.Join(e.Reasons, "\n"), c.reason) {
				t.Errorf("the reasons are %q, want %q", e.Reasons, c.reason)
			}
			if len(e.Outbox) != len(c.started) || len(e.Runs) != len(c.started) {
				t.Fatalf("%d runs are started: %v", len(e.Runs), e.Reasons)
			}
			for i, m := range e.Outbox {
				want, ok := c.started[m.Input.Start.Workflow]
				a, _ := json.Marshal(want)
				b, _ := json.Marshal(m.Input.Start.Inputs)
				if len(want) == 0 {
					b = a // treat nil and empty inputs as equal
					ok = ok && len(m.Input.Start.Inputs) == 0
				}
				if !ok || string(a) != string(b) || m.ID != e.Runs[i] || m.Input.By != "event:forge" || m.Input.Start.Cause == nil || m.Input.Start.Cause.ID != "1" {
					t.Errorf("started %s with %s by %s, want %s", m.Input.Start.Workflow, b, m.Input.By, a)
				}
			}
		})
	}
}

func TestStepEvent_RunIDsAreDeterministic(t *testing.T) {
	cat := testCatalog(t)
	_, a := publishEvent(t, cat, cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`))
	_, b := publishEvent(t, cat, cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`))
	if len(a.Runs) != 2 || !slices.Equal(a.Runs, b.Runs) || a.Runs[0] == a.Runs[1] {
		t.Errorf("the same event starts %v and %v", a.Runs, b.Runs)
	}
	_, c := publishEvent(t, cat, strings.Replace(cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`), `"id":"1"`, `"id":"2"`, 1))
	if c.Runs[0] == a.Runs[0] {
		t.Error("another event starts the same run")
	}
}

func TestStepEvent_ClaimedSourceDoesNotOverridePublisher(t *testing.T) {
	cat := testCatalog(t)
	_, claimed := publishEventAs(t, cat, "ana", cloudEventJSON("com.acme.tagged", `{"sha":"bad"}`))
	_, own := publishEventAs(t, cat, "event:/git", cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`))
	for i := range own.Outbox {
		a, b := claimed.Outbox[i], own.Outbox[i]
		if a.ID == b.ID || a.Input.ID == b.Input.ID {
			t.Error("an event with a claimed source takes the place of the source's own event")
		}
		if a.Input.By != "ana" || b.Input.By != "event:/git" {
			t.Errorf("the runs are requested by %q and %q, not by who published", a.Input.By, b.Input.By)
		}
	}
}

func TestStepEvent_IgnoresDuplicate(t *testing.T) {
	cat := testCatalog(t)
	_, e := publishEvent(t, cat, cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`))
	tr := env.StepEvent(cat, e, 2, record.Input{Kind: record.InEvent, Event: json.RawMessage(cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`))}, 0)
	expectStatus(t, tr, events.StatusAlready, false)
	for _, in := range []record.Input{{Kind: record.InTimer}, {Kind: record.InSendAnswer}} {
		expectStatus(t, env.StepEvent(cat, e, 2, in, 0), events.StatusError, false)
	}
}

func TestStepEvent_ReportsRejectedRunStart(t *testing.T) {
	cat := testCatalog(t)
	_, e := publishEvent(t, cat, cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`))
	before := slices.Clone(e.Runs)
	m := e.Outbox[0]
	in := record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: m.Input.ID, Status: events.StatusError, Reason: "no such workflow"}}
	tr := env.StepEvent(cat, e, 2, in, 1_800_000_000_001)
	expectStatus(t, tr, events.StatusApplied, true)
	after := tr.State.(*env.Event)
	if slices.Contains(after.Runs, m.ID) || len(tr.Events) != 1 || !strings.Contains(after.Reasons[len(after.Reasons)-1], "was not started: no such workflow") {
		t.Errorf("after the refusal: %+v, told %+v", after, tr.Events)
	}
	if !slices.Equal(e.Runs, before) {
		t.Error("the state before was changed")
	}
	expectStatus(t, env.StepEvent(cat, after, 3, in, 0), events.StatusAlready, false)
}

func TestStepEvent_LimitsChainDepth(t *testing.T) {
	for depth, starts := range map[int]int{0: 2, 20: 2, 21: 0} {
		tr := env.StepEvent(testCatalog(t), nil, 1, record.Input{Kind: record.InEvent, By: "ana", Depth: depth, Event: json.RawMessage(cloudEventJSON("com.acme.tagged", `{"sha":"abc"}`))}, 1)
		e := tr.State.(*env.Event)
		if len(e.Runs) != starts || starts > 0 && e.Outbox[0].Input.Start.Cause.Depth != depth || starts == 0 && tr.Events[0].Type != events.EventRefused {
			t.Errorf("at depth %d: %+v", depth, e)
		}
	}
}

func TestStepEvent_ReportsInvalidEvent(t *testing.T) {
	tr := env.StepEvent(testCatalog(t), nil, 1, record.Input{Kind: record.InEvent, Bad: "not JSON"}, 1)
	if e := tr.State.(*env.Event); !tr.Record || tr.Events[0].Type != events.EventRefused || !slices.Equal(e.Reasons, []string{"not JSON"}) {
		t.Errorf("%+v", tr)
	}
}

func TestStepEvent_SignalsListeningRuns(t *testing.T) {
	ev := events.Event{ID: "e1", Source: "git", Type: "com.acme.ready", Data: []byte(`{"version": 4}`)}
	raw, err := json.Marshal(ev)
	if err != nil {
		t.Fatal(err)
	}
	tr := env.StepEvent(testCatalog(t), nil, 1, record.Input{Kind: record.InEvent, By: "event:git", Event: raw, Listening: []string{"r1", "r2"}}, 1)
	e := tr.State.(*env.Event)
	if tr.Events[0].Type != events.EventMatched || len(e.Outbox) != 1 || len(e.Messages()) != 1 ||
		!strings.Contains(strings.Join(e.Reasons, "\n"), "delivered to 2 runs listening for it: r1, r2") {
		t.Fatalf("%+v", e)
	}
	answer := func(v int64, status string) *env.Event {
		m := e.Messages()[0]
		tr := env.StepEvent(testCatalog(t), e, v, record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: m.Input.ID, Status: status, Reason: "it has gone on"}}, v)
		if len(tr.Events) != 0 {
			t.Errorf("%+v", tr.Events)
		}
		return roundTripState(t, tr.State, env.LoadEvent)
	}
	e = answer(2, events.StatusApplied) // the response of the triggered run
	for i, run := range []string{"r1", "r2"} {
		m := e.Messages()[0]
		if m.To != record.Run || m.ID != run || m.Input.Kind != record.InSignal || m.Input.Signal.Cause.ID != "e1" ||
			m.Input.By != "event:git" || string(m.Input.Signal.Event) != string(raw) {
			t.Errorf("%+v", m)
		}
		e = answer(int64(3+i), events.StatusStale)
	}
	if len(e.Messages()) != 0 || e.Raw != nil {
		t.Errorf("%+v", e)
	}
}

func TestEnvironment_RedeployedArtifactKeepsItsSource(t *testing.T) {
	cat := &workflows.Catalog{Environments: map[string]*workflows.Environment{"production": {}}}
	var e *env.Environment
	give := func(in record.Input) {
		if tr := env.StepEnvironment(cat, "production", e, 1, in, 1); tr.Record {
			e = tr.State.(*env.Environment)
		}
	}
	deploy := func(run, artifact string, s record.Source) {
		give(record.Input{ID: "ask" + run, Kind: record.InEnvRequest, Request: &record.EnvRequest{Run: run}})
		give(record.Input{ID: "back" + run, Kind: record.InEnvRelease, Release: &record.EnvRelease{Run: run, Grant: e.Holder.Grant,
			Deployed: &record.Deployment{Run: run, Artifact: artifact, Source: s}}})
	}
	one, two := record.Source{Repository: "shop", Commit: "c1", Branch: "main", Located: true}, record.Source{Repository: "shop", Commit: "c2"}
	deploy("r1", "a1", one)
	deploy("r2", "a2", two)
	deploy("r3", "a1", record.Source{}) // deployed by digest, without a source
	if e.Deployed.Source != one || !slices.Equal(e.Sources(), []record.Source{one, two}) {
		t.Errorf("what runs was built from %+v; known are %+v", e.Deployed.Source, e.Sources())
	}
	deploy("r4", "a1", two) // a later deployment must not overwrite the artifact's known source
	if e.Deployed.Source != one {
		t.Errorf("what runs was built from %+v, which only its build knows", e.Deployed.Source)
	}
	e.Outbox = nil
	give(record.Input{ID: "prove", Kind: record.InEnvProve, Proof: &record.Proof{Run: "r5", Environment: "production", Artifact: "a1"}})
	if p := e.Outbox[0].Input.Proof; !p.Proven || p.Source != one {
		t.Errorf("a run is told %+v", p)
	}
}
