package env_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/env"
	_ "github.com/penstock-cd/penstock/engine/internal/testing/seeded"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// newWindowedEnv returns an environment that is open on Mondays from 09:00 to 16:00.
func newWindowedEnv(t *testing.T, atEnd string) *envFixture {
	l := newEnvFixture(t)
	cat := *l.cat
	cat.Environments = map[string]*workflows.Environment{"production": {Metadata: workflows.Metadata{Name: "production"}, Spec: workflows.EnvironmentSpec{
		Windows: &workflows.Windows{Allow: []*workflows.AllowWindow{{Days: []string{"mon"}, From: "09:00", To: "16:00"}}, AtEnd: atEnd}}}}
	l.cat = &cat
	return l
}

func (l *envFixture) setTime(s string) *envFixture {
	l.now = mustParseTime(l.t, s).UnixMilli() - 1
	return l
}

func (l *envFixture) subscribe(run string) env.Transition {
	return l.applyInput(record.Input{ID: "l" + run, Kind: record.InEnvLook, Request: &record.EnvRequest{Run: run, State: "s"}})
}

func (l *envFixture) fireTimer() env.Transition {
	return l.applyInput(record.Input{Kind: record.InTimer})
}

func (l *envFixture) placeHold(id, by, reason string, until time.Time) env.Transition {
	return l.applyInput(record.Input{ID: id, Kind: record.InEnvHold, By: by, Hold: &events.HoldEnvironment{ID: id, Environment: "production", Reason: reason, Until: until}})
}

// expectMessages checks the pending messages to runs, and answers all of them.
func (l *envFixture) expectMessages(want ...string) {
	l.t.Helper()
	var got []string
	for len(l.state.Outbox) > 0 {
		m := l.state.Outbox[0]
		switch in := m.Input; {
		case in.Granted != nil:
			s := fmt.Sprintf("%s is granted %d", m.ID, in.Granted.Grant)
			if in.Granted.Deployed != nil {
				s += " where " + in.Granted.Deployed.Artifact + " is"
			}
			got = append(got, s)
		case in.EnvState != nil && in.EnvState.Open:
			got = append(got, m.ID+" open")
		case in.EnvState != nil:
			s := m.ID + " closed: " + in.EnvState.Reason
			if in.EnvState.Until > 0 {
				s += " until " + time.UnixMilli(in.EnvState.Until).UTC().Format("Mon 15:04")
			}
			if in.EnvState.AtEnd != "" {
				s += ", " + in.EnvState.AtEnd
			}
			got = append(got, s)
		case in.Proof != nil:
			s := fmt.Sprintf("%s proven %v by %q", m.ID, in.Proof.Proven, in.Proof.By)
			if in.Proof.Until > 0 {
				s += " until " + time.UnixMilli(in.Proof.Until).UTC().Format("15:04")
			}
			got = append(got, s)
		}
		l.answerNext(events.StatusApplied)
	}
	if !slices.Equal(got, want) {
		l.t.Errorf("told %q, want %q", got, want)
	}
}

const outsideWindowsReason = "outside its windows (mon 09:00–16:00 UTC)"

func TestEnvironment_NoGrantOutsideWindow(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T08:00:00Z") // a Monday
	l.requestLock("a")
	l.requestLock("b")
	l.expectHolder("", 0, "a", "b")
	l.expectMessages("a closed: "+outsideWindowsReason+" until Mon 09:00", "b closed: "+outsideWindowsReason+" until Mon 09:00")
	expectStatus(t, l.fireTimer(), events.StatusStale, false)
	if want := mustParseTime(t, "2026-01-05T09:00:00Z").UnixMilli(); l.state.NextDeadline() != want {
		t.Errorf("it wants a timer at %d, not at %d", l.state.NextDeadline(), want)
	}
	l.setTime("2026-01-05T09:00:00Z")
	expectStatus(t, l.fireTimer(), events.StatusApplied, true)
	l.expectHolder("a", 1, "b")
	l.expectMessages("a is granted 1", "b open")
	l.setTime("2026-01-05T16:00:00Z").releaseLock("a", 1, &record.Deployment{Run: "a", Artifact: "sha256:aa"})
	l.expectHolder("", 0, "b")
	l.expectMessages("b closed: " + outsideWindowsReason + " until Mon 09:00")
	l.setTime("2026-01-12T10:00:00Z").fireTimer()
	l.expectMessages("b is granted 2 where sha256:aa is")
}

func TestEnvironment_NotifiesSubscriberOfStatusChanges(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T08:00:00Z")
	l.subscribe("a")
	expectStatus(t, l.subscribe("a"), events.StatusAlready, false)
	l.expectMessages("a closed: " + outsideWindowsReason + " until Mon 09:00")
	l.setTime("2026-01-05T09:00:00Z").fireTimer()
	l.expectMessages("a open")
	l.placeHold("h1", "jonas", "an incident", time.Time{})
	l.expectMessages("a closed: held by jonas: an incident")
	l.requestLock("a")
	l.expectMessages()
	l.expectHolder("", 0, "a")
	l.applyInput(record.Input{ID: "u1", Kind: record.InEnvUnhold, By: "jonas", Hold: &events.HoldEnvironment{Environment: "production", Hold: "h1"}})
	l.expectMessages("a is granted 1")
	l.subscribe("b")
	l.setTime("2026-01-05T16:00:00Z").fireTimer()
	l.applyInput(record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: l.state.Outbox[1].Input.ID, Status: events.StatusStale}})
	if len(l.state.Lookers) != 0 {
		t.Error("a run that does not want to enter any more is still told")
	}
}

func TestEnvironment_NotifiesSubscriberOfNewDefinitions(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T10:00:00Z")
	l.subscribe("a")
	l.requestLock("b")
	l.expectMessages("a open", "b is granted 1")
	expectStatus(t, l.fireTimer(), events.StatusStale, false)
	cat := *l.cat
	cat.Digest = "sha256:another"
	l.cat = &cat
	expectStatus(t, l.fireTimer(), events.StatusApplied, true)
	l.expectMessages("a open")
	expectStatus(t, l.fireTimer(), events.StatusStale, false)
}

func TestEnvironment_RuleBlockedSubscriberGetsOnlyDefinitionChanges(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T10:00:00Z")
	rules := record.Input{ID: "r", Kind: record.InEnvLook, Request: &record.EnvRequest{Run: "a", State: "s", Rules: true}}
	expectStatus(t, l.applyInput(rules), events.StatusApplied, true)
	expectStatus(t, l.applyInput(rules), events.StatusAlready, false)
	l.expectMessages()
	if l.state.NextDeadline() != 0 {
		t.Error("it wants a timer for a run that does not wait for a window")
	}
	l.placeHold("h", "jonas", "x", time.Time{})
	l.expectMessages()
	cat := *l.cat
	cat.Digest = "sha256:another"
	l.cat = &cat
	expectStatus(t, l.fireTimer(), events.StatusApplied, true)
	l.expectMessages("a closed: held by jonas: x")
	l.subscribe("a") // subscribe again, as a run does once it passes the environment's rules
	l.expectMessages("a closed: held by jonas: x")
}

func TestHold_ExpiresOrIsRemoved(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T10:00:00Z")
	tr := l.placeHold("1", "ana", "", time.Time{})
	if tr.Answer.Code != events.CodeDenied || tr.Answer.Reason != "ana is not allowed to place a hold on environment production" || tr.Events[0].Type != events.CommandRefused {
		t.Errorf("%+v", tr)
	}
	expectStatus(t, l.placeHold("2", "jonas", "", mustParseTime(t, "2026-01-05T09:00:00Z")), events.StatusRefused, true)
	tr = l.placeHold("3", "jonas", "a migration", mustParseTime(t, "2026-01-05T11:00:00Z"))
	if tr.Events[0].Type != events.EnvironmentHeld || tr.Events[0].Data.Deadline == nil {
		t.Errorf("%+v", tr.Events)
	}
	expectStatus(t, l.placeHold("3", "jonas", "a migration", mustParseTime(t, "2026-01-05T11:00:00Z")), events.StatusAlready, false)
	l.requestLock("a")
	l.expectMessages("a closed: held by jonas: a migration until Mon 11:00")
	tr = l.setTime("2026-01-05T11:00:00Z").fireTimer()
	if tr.Events[0].Type != events.EnvironmentUnheld || !strings.Contains(tr.Events[0].Data.Reason, "the hold by jonas expired") {
		t.Errorf("%+v", tr.Events)
	}
	l.expectMessages("a is granted 1")
	unhold := func(id, hold string) env.Transition {
		return l.applyInput(record.Input{ID: id, Kind: record.InEnvUnhold, By: "jonas", Hold: &events.HoldEnvironment{Environment: "production", Hold: hold}})
	}
	expectStatus(t, unhold("4", ""), events.StatusRefused, true)
	l.placeHold("5", "jonas", "", time.Time{})
	expectStatus(t, unhold("6", "9"), events.StatusRefused, true)
	expectStatus(t, unhold("7", ""), events.StatusApplied, true)
}

func TestHold_AttributedToCredentialOwner(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T10:00:00Z")
	expectStatus(t, l.placeHold("1", "jonas-phone", "a migration", time.Time{}), events.StatusApplied, true)
	l.requestLock("a")
	l.expectMessages("a closed: held by jonas: a migration")
}

func TestHold_ExpiringOutsideWindowOpensAtNextWindow(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T15:00:00Z")
	l.placeHold("1", "jonas", "x", mustParseTime(t, "2026-01-05T20:00:00Z"))
	l.requestLock("a")
	l.expectMessages("a closed: held by jonas: x until Mon 09:00")
}

func TestBreakGlass_EntersClosedEnvironment(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-06T10:00:00Z")
	l.requestLock("a")
	l.requestLock("b")
	l.expectMessages("a closed: "+outsideWindowsReason+" until Mon 09:00", "b closed: "+outsideWindowsReason+" until Mon 09:00")
	glass := record.Input{ID: "g", Kind: record.InEnvRequest, Request: &record.EnvRequest{Run: "b", State: "s", Glass: true}}
	expectStatus(t, l.applyInput(glass), events.StatusApplied, true)
	l.expectHolder("b", 1, "a")
	l.expectMessages("b is granted 1")
	l.applyInput(record.Input{ID: "g2", Kind: record.InEnvRequest, Request: &record.EnvRequest{Run: "c", Glass: true}})
	l.expectHolder("b", 1, "a", "c") // an override never bypasses the lock
	l.releaseLock("b", 1, nil)
	l.expectHolder("c", 2, "a")
}

func TestEnvironment_NotifiesHolderWhenWindowCloses(t *testing.T) {
	for _, c := range []struct {
		atEnd        string
		wantMessages []string
	}{{"", nil}, {"finish", nil}, {"hold", []string{"a closed: " + outsideWindowsReason + " until Mon 09:00, hold"}}, {"undo", []string{"a closed: " + outsideWindowsReason + " until Mon 09:00, undo"}}} {
		l := newWindowedEnv(t, c.atEnd).setTime("2026-01-05T15:00:00Z")
		l.requestLock("a")
		l.expectMessages("a is granted 1")
		if (l.state.NextDeadline() > 0) != (c.wantMessages != nil) {
			t.Errorf("%q: it wants a timer at %d", c.atEnd, l.state.NextDeadline())
		}
		l.placeHold("1", "jonas", "x", time.Time{})
		l.expectMessages() // a hold blocks new runs but does not stop the holder
		l.setTime("2026-01-05T16:00:00Z").fireTimer()
		l.expectMessages(c.wantMessages...)
		l.setTime("2026-01-12T09:00:00Z").fireTimer()
		if c.wantMessages != nil {
			c.wantMessages = []string{"a open"}
		}
		l.expectMessages(c.wantMessages...)
	}
}

func TestProof_RequiresSuccessInEnvironment(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T10:00:00Z")
	ask := func(run, artifact string) env.Transition {
		return l.applyInput(record.Input{ID: run + artifact, Kind: record.InEnvProve, Proof: &record.Proof{Run: run, Environment: "production", Artifact: artifact}})
	}
	deploy := func(run, artifact string) {
		l.requestLock(run)
		l.releaseLock(run, l.state.Holder.Grant, &record.Deployment{Run: run, Artifact: artifact})
		l.state.Outbox = nil
	}
	ask("a", "sha256:aa")
	expectStatus(t, ask("a", "sha256:aa"), events.StatusAlready, false)
	l.expectMessages(`a proven false by ""`)
	l.requestLock("b")
	l.releaseLock("b", 1, &record.Deployment{Run: "b", Artifact: "sha256:aa"})
	l.expectMessages("b is granted 1", `a proven true by "b"`)
	ask("c", "sha256:aa")
	l.expectMessages(`c proven true by "b"`)
	l.requestLock("b")
	l.applyInput(record.Input{ID: "back", Kind: record.InEnvRelease, Release: &record.EnvRelease{Run: "b", Grant: l.state.Holder.Grant, Undone: []string{"sha256:aa"}}})
	l.state.Outbox = nil
	ask("d", "sha256:aa")
	l.expectMessages(`d proven false by ""`)
	deploy("e", "registry.acme.example/shop@sha256:cc") // an image is identified by its digest, regardless of the registry
	ask("f", "mirror.acme.example/shop@sha256:cc")
	l.expectMessages(`f proven true by "e"`)
	for i := range 250 {
		deploy("r", fmt.Sprint("sha256:", i))
	}
	deploy("z", "sha256:249")
	if n := len(l.state.Succeeded); n != 200 || l.state.Succeeded[0].Run != "z" || l.state.Succeeded[1].Artifact != "sha256:248" {
		t.Errorf("%d artifacts are known, newest %+v", n, l.state.Succeeded[:2])
	}
}

// TestEnvironment_LockMatchesFIFOModel applies random inputs to an environment and
// compares it with a simple queue model.
func TestEnvironment_LockMatchesFIFOModel(t *testing.T) {
	cat := newWindowedEnv(t, "").cat
	start := mustParseTime(t, "2026-01-05T08:00:00Z").UnixMilli()
	rapid.Check(t, func(r *rapid.T) {
		var e *env.Environment
		now, v, id, last := start, int64(0), 0, int64(0)
		var waiting []string // in request order
		glass, held := map[string]bool{}, 0
		holder, grant := "", int64(0)
		for range rapid.IntRange(1, 60).Draw(r, "inputs") {
			id++
			run := rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(r, "run")
			in := record.Input{ID: fmt.Sprint(id), By: "jonas"}
			switch rapid.IntRange(0, 6).Draw(r, "kind") {
			case 0, 1:
				g := rapid.IntRange(0, 5).Draw(r, "glass") == 0
				in.Kind, in.Request = record.InEnvRequest, &record.EnvRequest{Run: run, Glass: g}
				if run == holder {
					continue // the holder does not request the lock again
				}
				if !slices.Contains(waiting, run) {
					waiting, glass[run] = append(waiting, run), false
				}
				glass[run] = glass[run] || g
			case 2:
				in.Kind, in.Release = record.InEnvRelease, &record.EnvRelease{Run: holder, Grant: grant}
				holder = ""
			case 3:
				in.Kind, in.Release = record.InEnvRelease, &record.EnvRelease{Run: run}
				waiting = slices.DeleteFunc(waiting, func(w string) bool { return w == run })
			case 4:
				in.Kind, in.Hold = record.InEnvHold, &events.HoldEnvironment{ID: in.ID}
				held++
			case 5:
				in.Kind, in.Hold = record.InEnvUnhold, &events.HoldEnvironment{}
				held = 0
			case 6:
				now += int64(rapid.IntRange(1, 600).Draw(r, "minutes")) * 60_000
				in.Kind = record.InTimer
				if e == nil || e.NextDeadline() == 0 || e.NextDeadline() > now {
					continue // the engine fires only requested timers
				}
			}
			tr := env.StepEnvironment(cat, "production", e, v+1, in, now)
			if tr.Record {
				p, err := json.Marshal(tr.State)
				if err != nil {
					r.Fatal(err)
				}
				if e, err = env.LoadEnvironment(p); err != nil {
					r.Fatal(err)
				}
				v++
				for len(e.Outbox) > 0 { // acknowledge every pending message on behalf of its run
					sent := record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: e.Outbox[0].Input.ID, Status: events.StatusApplied}}
					e = env.StepEnvironment(cat, "production", e, v+1, sent, now).State.(*env.Environment)
					v++
				}
			}
			if e == nil {
				continue
			}
			at := time.UnixMilli(now).UTC()
			open := held == 0 && at.Weekday() == time.Monday && at.Hour() >= 9 && at.Hour() < 16
			if i := slices.IndexFunc(waiting, func(w string) bool { return open || glass[w] }); holder == "" && i >= 0 && tr.Record {
				holder, grant = waiting[i], last+1
				last++
				waiting = slices.Delete(waiting, i, i+1)
			}
			got := ""
			if e.Holder != nil {
				got = e.Holder.Run
			}
			var queue []string
			for _, h := range e.Queue {
				queue = append(queue, h.Run)
			}
			if got != holder || holder != "" && e.Holder.Grant != grant || !slices.Equal(queue, waiting) {
				r.Fatalf("after %s at %v (open %v): %q has it with grant %d and %v wait; want %q, %d, %v", in.Kind, at, open, got, last, queue, holder, grant, waiting)
			}
		}
	})
}

// Recent commands are stored in every record of an environment, so they must be
// limited.
func TestEnvironment_CommandFloodIsBoundedAndUnlockStillWorks(t *testing.T) {
	l := newWindowedEnv(t, "")
	l.setTime("2026-03-02T10:00:00Z")
	l.applyInput(record.Input{ID: "e1", Kind: record.InEnvRequest, Request: &record.EnvRequest{Run: "r1", State: "s"}})
	order := func(i int, by string) record.Answer {
		in := record.Input{ID: fmt.Sprint("f", i), Kind: record.InEnvHold, By: by, Admin: true, Hold: &events.HoldEnvironment{ID: fmt.Sprint("f", i), Environment: "production", Reason: "a look"}}
		if i%2 == 1 {
			in.Kind = record.InEnvUnhold
		}
		return l.applyInput(in).Answer
	}
	for i := range 1000 {
		order(i, "bot")
	}
	if a := order(1000, "bot"); a.Status != events.StatusBusy || !strings.Contains(a.Reason, "100 of them from bot") {
		t.Errorf("the user over the limit got %+v", a)
	}
	for i := range 1000 {
		order(2000+i, fmt.Sprint("bot", i%10))
	}
	if a := order(4000, "jonas"); a.Status != events.StatusBusy {
		t.Errorf("when many flood it, somebody else is answered %+v", a)
	}
	if p, err := json.Marshal(l.state); err != nil || len(p) > 64<<10 {
		t.Errorf("the state has %d bytes: %v", len(p), err)
	}
	free := func(id string) record.Answer {
		return l.applyInput(record.Input{ID: id, Kind: record.InEnvFree, By: "root", Admin: true}).Answer
	}
	if a := free("free"); a.Status != events.StatusApplied {
		t.Errorf("who frees it is answered %+v", a)
	}
	if a := free("again"); a.Status == events.StatusApplied {
		t.Errorf("when it is free, who frees it is answered %+v", a)
	}
	l.now += 15*time.Minute.Milliseconds() + 1
	if a := order(5000, "bot"); a.Status != events.StatusApplied {
		t.Errorf("15 minutes later it is answered %+v", a)
	}
}

// A clock that was ahead leaves records with future timestamps. Windows and holds
// must still use the wall clock.
func TestEnvironment_WindowsAndHoldsUseWallClock(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-19T10:00:00Z") // logical time is an open Monday, but the wall clock says Friday
	wall := mustParseTime(t, "2026-01-09T10:00:00Z")
	ask := func(run string, clock time.Time) {
		l.applyInput(record.Input{ID: "r" + run, Kind: record.InEnvRequest, Clock: clock.UnixMilli(), Request: &record.EnvRequest{Run: run, State: "s"}})
	}
	ask("a", wall)
	l.expectHolder("", 0, "a")
	if want := mustParseTime(t, "2026-01-12T09:00:00Z").UnixMilli(); l.state.NextDeadline() != want {
		t.Errorf("it wants a timer at %v", time.UnixMilli(l.state.NextDeadline()).UTC())
	}
	until := mustParseTime(t, "2026-01-12T12:00:00Z")
	held := l.applyInput(record.Input{ID: "h", Kind: record.InEnvHold, By: "jonas", Clock: wall.UnixMilli(),
		Hold: &events.HoldEnvironment{ID: "h", Environment: "production", Until: until}})
	expectStatus(t, held, events.StatusApplied, true)
	l.applyInput(record.Input{Kind: record.InTimer, Clock: until.Add(-time.Hour).UnixMilli()})
	l.expectHolder("", 0, "a")
	l.applyInput(record.Input{Kind: record.InTimer, Clock: until.UnixMilli()})
	l.expectHolder("a", 1)
}

func TestProof_SoakTimeRunsUntilArtifactIsReplaced(t *testing.T) {
	l := newWindowedEnv(t, "").setTime("2026-01-05T10:00:00Z")
	ask := func(run, artifact string) {
		l.applyInput(record.Input{ID: run + artifact, Kind: record.InEnvProve,
			Proof: &record.Proof{Run: run, Environment: "production", Artifact: artifact, Soak: (2 * time.Hour).Milliseconds()}})
	}
	deploy := func(at, artifact, repository string, undone ...string) {
		l.setTime(at)
		l.requestLock("d")
		l.state.Outbox = nil
		r := &record.EnvRelease{Run: "d", Grant: l.state.Holder.Grant, Undone: undone}
		if artifact != "undone" {
			r.Deployed = &record.Deployment{Run: "d", Artifact: artifact, Source: record.Source{Repository: repository, Commit: "c"}}
		}
		l.applyInput(record.Input{ID: fmt.Sprint("back", r.Grant), Kind: record.InEnvRelease, Release: r})
	}
	ask("r", "a1")
	l.expectMessages(`r proven false by ""`) // a1 has not been deployed yet
	deploy("2026-01-05T10:00:00Z", "a1", "shop")
	l.expectMessages(`r proven false by "" until 12:00`)
	deploy("2026-01-05T10:30:00Z", "a1", "shop") // redeploying the same artifact does not restart the soak
	deploy("2026-01-05T11:00:00Z", "b1", "other")
	l.expectMessages()
	deploy("2026-01-05T11:59:00Z", "a2", "shop")
	l.expectMessages(`r proven false by ""`)
	l.setTime("2026-01-05T12:30:00Z").fireTimer()
	l.expectMessages()
	deploy("2026-01-05T13:00:00Z", "a1", "shop")
	l.expectMessages(`r proven false by "" until 15:00`)
	deploy("2026-01-05T13:30:00Z", "undone", "", "a3") // a3 briefly replaces a1, which restarts a1's soak time
	l.expectMessages(`r proven false by "" until 15:30`)
	if at := time.UnixMilli(l.state.NextDeadline()).UTC().Format("15:04"); at != "15:30" {
		t.Errorf("it wants a timer at %s", at)
	}
	l.setTime("2026-01-05T15:31:00Z").fireTimer()
	l.expectMessages(`r proven true by "d"`)
	deploy("2026-01-05T15:40:00Z", "a4", "shop")
	ask("s", "a1")
	l.expectMessages(`s proven true by "d"`) // a1 soaked long enough before it was replaced
	deploy("2026-01-05T15:50:00Z", "", "")   // stops the environment
	ask("s", "b1")
	l.expectMessages(`s proven true by "d"`)
	ask("s", "a4")
	l.expectMessages(`s proven false by ""`)
	deploy("2026-01-05T15:55:00Z", "undone", "", "a1")
	ask("t", "a1")
	l.expectMessages(`t proven false by ""`) // a1 was rolled back, so it no longer counts as succeeded
}
