package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// newRunEvent returns the nth event of the test run.
func newRunEvent(t *testing.T, n int, typ string, h events.Happening) events.Event {
	t.Helper()
	h.Run, h.Workflow = runID, "checkout-release"
	data, err := json.Marshal(h)
	if err != nil {
		t.Fatal(err)
	}
	return events.Event{ID: fmt.Sprint(n), Source: "/penstock/runs/" + runID, Type: typ, Time: ago(12 * time.Minute).Add(time.Duration(n) * time.Second), Data: data}
}

// stubEventPages serves event.list. Each request makes step more events visible and
// returns the visible events after its cursor.
func (f *fakeEngine) stubEventPages(list []events.Event, step int) {
	visible := 0
	f.handle(events.VerbEvents, func(p json.RawMessage) events.Answer {
		var q events.ReadEvents
		_ = json.Unmarshal(p, &q)
		visible = min(visible+step, len(list))
		from := min(int(q.After), visible)
		return appliedAnswer(f.t, events.EventPage{Events: list[from:visible], Next: uint64(visible)})
	})
}

func sampleRunEvents(t *testing.T, outcome string) []events.Event {
	list := []events.Event{
		newRunEvent(t, 1, events.RunStarted, events.Happening{RequestedBy: "event:git", Cause: &events.Cause{ID: "42", Source: "git", Type: "dev.cdevents.change.merged.0.2.0"}}),
		newRunEvent(t, 2, events.StateEntered, events.Happening{State: "build", Visit: 1}),
		newRunEvent(t, 3, events.TaskStarted, events.Happening{State: "build", Kind: "build", Attempt: 1, Worker: "w1"}),
		newRunEvent(t, 4, events.TaskFinished, events.Happening{State: "build", Kind: "build", Attempt: 1, Outcome: "failed", DurationMs: 8210,
			Error: &events.TaskError{Code: "clone_failed", Message: "the host did not respond"}}),
		newRunEvent(t, 5, events.TaskRetrying, events.Happening{State: "build", Kind: "build", Attempt: 2}),
		newRunEvent(t, 6, events.StateLeft, events.Happening{State: "build", Outcome: "succeeded", To: "verify", Outputs: map[string]any{"size": 8123456}}),
		newRunEvent(t, 7, events.GateEvaluated, events.Happening{State: "verify", Outcome: "succeeded", Warnings: []string{"7 high findings"}}),
		newRunEvent(t, 8, events.ApprovalRequested, events.Happening{State: "approve", Missing: []string{"needs 2 approvals from release-manager"}, Deadline: ptr(now.Add(24 * time.Hour))}),
		newRunEvent(t, 9, events.ApprovalRefused, events.Happening{State: "approve", By: "ana", Decision: "approved", Reason: "ana is an author of the change"}),
		newRunEvent(t, 10, events.ApprovalDecided, events.Happening{State: "approve", By: "marta", Decision: "approved", Comment: "ok", Missing: []string{"needs 1 more approval from release-manager"},
			Seats: []events.SeatView{{Role: "release-manager", Count: 2, Taken: 1}}}),
		newRunEvent(t, 11, events.EnvironmentDeployed, events.Happening{State: "production", Environment: "production", Artifact: "sha256:" + strings.Repeat("cd", 32), URL: "http://127.0.0.1:9000"}),
		newRunEvent(t, 12, events.RunFinished, events.Happening{State: "released", Outcome: outcome, DurationMs: 660_000}),
	}
	return list
}

// stubRunEndsAfter serves run.get with a running run, which ends with outcome after
// the given number of requests.
func (f *fakeEngine) stubRunEndsAfter(outcome string, after int) {
	n := 0
	f.handle(events.VerbGet, func(json.RawMessage) events.Answer {
		n++
		r := waitingRun()
		r.Status = "running"
		if n > after {
			r = doneRun(outcome)
		}
		return appliedAnswer(f.t, r)
	})
}

func TestWatch_PrintsAllEvents(t *testing.T) {
	f := newFakeEngine(t)
	f.stubEventPages(sampleRunEvents(t, "succeeded"), 5)
	f.stubRunEndsAfter("succeeded", 2)
	args := []string{"watch", "k3f9"}
	checkGolden(t, "watch", args, runCLI(t, args...))
}

func TestWatch_RunEndingMidwayLosesNoEvents(t *testing.T) {
	for after := range 8 {
		f := newFakeEngine(t)
		f.stubEventPages(sampleRunEvents(t, "failed"), 3)
		f.stubRunEndsAfter("failed", after)
		got := runCLI(t, "watch", "k3f9", "-o", "json")
		if n := strings.Count(got.out, "\n"); n != 12 || got.code != exitRunFailed {
			t.Errorf("ended after %d requests: %d events, exit %d\n%s", after, n, got.code, got.stderr)
		}
	}
}

func TestWatch_ContinuesAfterEmptyPage(t *testing.T) {
	f := newFakeEngine(t)
	f.stubRunEndsAfter("succeeded", 0)
	last := sampleRunEvents(t, "succeeded")[11:]
	f.handle(events.VerbEvents, func(p json.RawMessage) events.Answer {
		var q events.ReadEvents
		_ = json.Unmarshal(p, &q)
		switch {
		case q.After < 3: // no events of this run in the page
			return appliedAnswer(t, events.EventPage{Next: q.After + 1})
		case q.After == 3:
			return appliedAnswer(t, events.EventPage{Events: last, Next: 4})
		}
		return appliedAnswer(t, events.EventPage{Next: q.After})
	})
	if got := runCLI(t, "watch", "k3f9"); !strings.Contains(got.out, "Run succeeded") {
		t.Errorf("the end of the run is not shown: exit %d\n%s%s", got.code, got.out, got.stderr)
	}
}

func TestRunWait_FailureExitsWith7(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbStart, waitingRun())
	f.stubEventPages(sampleRunEvents(t, "failed"), 20)
	f.stubRunEndsAfter("failed", 1)
	got := runCLI(t, "run", "checkout-release", "--wait")
	if got.code != exitRunFailed || !strings.Contains(got.stderr, "run "+runID+" failed") || !strings.Contains(got.stderr, "hint: penstock why") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestExitStatus_WaitingRunExitsWith6(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbStart, waitingRun())
	f.stubResults(events.VerbGet, waitingRun())
	f.stubEventPages(sampleRunEvents(t, "")[:8], 20)
	got := runCLI(t, "run", "checkout-release", "--exit-status")
	if got.code != exitWaiting || !strings.Contains(got.out, "needs 2 approvals from release-manager") {
		t.Errorf("run: exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	if got := runCLI(t, "get", "k3f9", "--exit-status"); got.code != exitWaiting {
		t.Errorf("get: exit %d", got.code)
	}
	if got := runCLI(t, "get", "k3f9"); got.code != exitOK {
		t.Errorf("get without --exit-status: exit %d", got.code)
	}
}

func TestWatch_Timeout(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbGet, waitingRun())
	f.stubEventPages(nil, 0)
	got := runCLI(t, "watch", "k3f9", "--timeout", "300ms")
	if got.code != exitTimeout || !strings.Contains(got.stderr, "is still running; to follow it: penstock watch "+runID) {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestWatch_InterruptExitsWith130(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbGet, waitingRun())
	ctx, cancel := context.WithCancelCause(t.Context())
	f.handle(events.VerbEvents, func(json.RawMessage) events.Answer {
		cancel(signalError{interrupt})
		return appliedAnswer(t, events.EventPage{})
	})
	var out, stderr strings.Builder
	code := newApp(strings.NewReader(""), &out, &stderr).execute(ctx, []string{"watch", "k3f9"})
	if code != exitInterrupt || !strings.Contains(stderr.String(), "is still running") {
		t.Errorf("exit %d\n%s", code, stderr.String())
	}
}

func TestLogs_AssemblesWholeLines(t *testing.T) {
	f := newFakeEngine(t)
	chunk := func(state, text string, end bool) events.OutputChunk {
		return events.OutputChunk{State: state, Task: state + "-1", Chunk: events.Chunk{Stream: "stdout", Text: text, End: end}}
	}
	chunks := []events.OutputChunk{chunk("verify.test", "ok  pack", false), chunk("verify.scan", "scan", false), chunk("verify.test", "age/a\nok  b", false),
		chunk("verify.scan", "ning\n", true), chunk("verify.test", "\nlast", true)}
	f.handle(events.VerbOutput, func(p json.RawMessage) events.Answer {
		var q events.ReadOutput
		_ = json.Unmarshal(p, &q)
		from := int(q.After)
		to := min(from+2, len(chunks)) // two chunks per page
		list := slices.DeleteFunc(slices.Clone(chunks[from:to]), func(c events.OutputChunk) bool { return q.State != "" && q.State != c.State })
		return appliedAnswer(t, events.Output{Chunks: list, Next: uint64(to), Done: from == len(chunks)})
	})
	args := []string{"logs", "k3f9", "--follow"}
	checkGolden(t, "logs", args, runCLI(t, args...))
	got := runCLI(t, "logs", "k3f9", "verify.test", "-f")
	if want := "ok  package/a\nok  b\nlast\n"; got.out != want {
		t.Errorf("one state: got %q, want %q", got.out, want)
	}
}

func TestLogsFollow_RetriesDuringOutage(t *testing.T) {
	late, denied := &failure{exitCode: exitTimeout, code: "timeout"}, &failure{exitCode: exitFailed, code: "denied"}
	s := &outageTimer{}
	for range 2 {
		if !s.shouldRetry(late) {
			t.Error("a request without an answer ends it")
		}
	}
	if (&outageTimer{}).shouldRetry(denied) || (&outageTimer{since: time.Now().Add(-time.Hour)}).shouldRetry(late) {
		t.Error("it never ends")
	}
}

func TestEventsPublish_BuildsEvent(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbPublish, nil)
	got := runCLI(t, "events", "publish", "--type", "com.acme.merged", "--source", "git", "--subject", "shop", "--id", "7",
		"--data-json", `{"repository":{"id":"acme/shop"},"n":1}`, "--data", "repository.branch=main", "--data", "commit=abc")
	e := lastRequest[events.Event](f, events.VerbPublish)
	if got.code != 0 || got.out != "7\n" || e.Type != "com.acme.merged" || e.Source != "git" || e.Subject != "shop" || !e.Time.Equal(now) ||
		string(e.Data) != `{"commit":"abc","n":1,"repository":{"branch":"main","id":"acme/shop"}}` {
		t.Errorf("exit %d %q, sent %+v %s\n%s", got.code, got.out, e, e.Data, got.stderr)
	}
	got = runCLI(t, "events", "publish", "--type", "t", "--credential", filepath.Join(f.dir, "marta.json"), "--data", "a=b")
	if e := lastRequest[events.Event](f, events.VerbPublish); got.code != 0 || e.Source != "marta" || string(e.Data) != `{"a":"b"}` {
		t.Errorf("with a credential and data: exit %d, sent %+v\n%s", got.code, e, got.stderr)
	}
	got = runCLIWithStdin(t, `{"specversion":"1.0","id":"8","source":"git","type":"t","ext":"x"}`, "events", "publish", "-")
	if e := lastRequest[events.Event](f, events.VerbPublish); got.code != 0 || e.ID != "8" || e.Extensions["ext"] != "x" {
		t.Errorf("exit %d, sent %+v\n%s", got.code, e, got.stderr)
	}
}

func TestEventsFollow_AllPrintsStoredEvents(t *testing.T) {
	f := newFakeEngine(t)
	list := sampleRunEvents(t, "succeeded")
	f.handle(events.VerbEvents, func(p json.RawMessage) events.Answer {
		var q events.ReadEvents
		_ = json.Unmarshal(p, &q)
		return appliedAnswer(t, events.EventPage{Events: list[min(int(q.After), 3):3], Next: 3})
	})
	ctx, cancel := context.WithCancelCause(t.Context())
	pr := &lineWatcher{want: 3, reached: func() { cancel(signalError{interrupt}) }}
	var stderr strings.Builder
	code := newApp(strings.NewReader(""), pr, &stderr).execute(ctx, []string{"events", "follow", "--all"})
	if code != exitInterrupt || !strings.Contains(pr.String(), "Run started by event dev.cdevents.change.merged.0.2.0 (ID 42 from git)") {
		t.Errorf("exit %d\n%s%s", code, pr.String(), stderr.String())
	}
}

// lineWatcher calls reached once it has received want lines.
type lineWatcher struct {
	strings.Builder
	want    int
	reached func()
}

func (w *lineWatcher) Write(p []byte) (int, error) {
	n, err := w.Builder.Write(p)
	if strings.Count(w.String(), "\n") >= w.want {
		w.reached()
	}
	return n, err
}

func TestDescribeEvent_CoversEveryType(t *testing.T) {
	h := events.Happening{Run: runID, State: "build", Outcome: "failed", Kind: "build", Attempt: 2, By: "ana", Decision: "approved", Reason: "reason",
		Reasons: []string{"reason"}, Missing: []string{"missing"}, RequestedBy: "ana", Authors: []string{"ana"}, Environment: "staging",
		Channel: "releases", Text: "text", Roles: []string{"lead"}, Child: runID, Key: "shop", Flag: "banner", Runs: []string{runID}, Definitions: []string{"Workflow/release sha256:" + strings.Repeat("ab", 32)},
		Error: &events.TaskError{Code: "code", Message: "message"}, Artifact: "sha256:" + strings.Repeat("cd", 32)}
	for _, typ := range events.Types() {
		text := describeEvent(typ, &h, render.Clock{})
		if text == "" || strings.HasPrefix(text, events.ShortType(typ)) || strings.Contains(text, "  ") || strings.Contains(text, strings.Repeat("ab", 20)) {
			t.Errorf("%s: %q", typ, text)
		}
	}
}

func TestFormatRelativeTime_PastDeadline(t *testing.T) {
	a := newApp(strings.NewReader(""), io.Discard, io.Discard)
	a.now = func() time.Time { return now }
	for at, want := range map[time.Duration]string{-75 * time.Second: "(1m15s ago)", 75 * time.Second: "(1m15s left)"} {
		if got := a.formatRelativeTime(ptr(now.Add(at)), "left"); !strings.HasSuffix(got, want) {
			t.Errorf("a deadline at %v: %s, want %s", at, got, want)
		}
	}
}
