package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
)

const (
	runID      = "k3f9x2mq7tha4c2z"
	repository = "git+https://git.acme.example/release.git#main:penstock"
)

func ago(d time.Duration) time.Time { return now.Add(-d) }

// waitingRun returns a run that is waiting for a second approver.
func waitingRun() events.RunView {
	return events.RunView{ID: runID, Workflow: "checkout-release", Definition: "sha256:" + strings.Repeat("ab", 32),
		Origin: &events.Origin{Source: repository, File: "penstock/release.yaml", Commit: strings.Repeat("1f2e", 10), Author: "ana@acme.example"},
		Title:  "checkout 1f2e3d4", Status: "waiting", State: "approve", RequestedBy: "event:git", Authors: []string{"ana"},
		StartedAt: ago(12 * time.Minute), Records: 13, Cause: &events.Cause{ID: "42", Source: "git", Type: "dev.cdevents.change.merged.0.2.0"},
		Inputs: map[string]any{"commit": "1f2e3d4c5b6a79880123456789abcdef01234567", "replicas": 3},
		Path: []events.Step{
			{State: "build", Visit: 1, Outcome: "succeeded", EnteredAt: ago(12 * time.Minute), LeftAt: ptr(ago(11 * time.Minute)),
				Outputs: map[string]any{"digest": "sha256:" + strings.Repeat("cd", 32), "size": 8123456}},
			{State: "verify", Visit: 2, Outcome: "succeeded", EnteredAt: ago(11 * time.Minute), LeftAt: ptr(ago(10*time.Minute + 30*time.Second)),
				Outputs: map[string]any{"test": map[string]any{"passed": 12, "failures": []any{}},
					"scan": map[string]any{"findings": []any{map[string]any{"rule": "CVE-2026-1", "title": "a long story"}}}}},
			{State: "approve", Visit: 1, EnteredAt: ago(10 * time.Minute)},
		},
		Waiting: []events.WaitReason{approvalWaitReason()}, Doing: events.DoingPeople, You: true,
	}
}

// approvalWaitReason returns the wait reason of a run that has one of its two
// required approvals. alsoMissing lists further unmet requirements.
func approvalWaitReason(alsoMissing ...string) events.WaitReason {
	seat := events.SeatView{Role: "release-manager", Count: 2, Taken: 1}
	return withSummary(events.WaitReason{State: "approve", What: events.WaitApproval, Rule: "quorum 2 × release-manager; excluding authors",
		Environments: []string{"production"}, Seats: []events.SeatView{seat}, Missing: append([]string{render.MissingApprovals(seat)}, alsoMissing...),
		Have: []string{"li (release-manager) approved at 14:55 UTC"}, Can: []string{"marta"}, Cannot: []string{"ana is an author of this change"},
		Since: ptr(ago(10 * time.Minute)), Until: ptr(now.Add(23*time.Hour + 50*time.Minute)), Content: "sha256:" + strings.Repeat("ef", 32),
		Next: []string{"penstock approve " + runID + " approve"}})
}

// withSummary sets r's summary as the server does.
func withSummary(r events.WaitReason) events.WaitReason {
	r.Summary = render.Paragraph(render.Wait(&r, render.Clock{Now: now}))
	return r
}

func doneRun(outcome string) events.RunView {
	r := waitingRun()
	r.Status, r.Outcome, r.State, r.EndedAt, r.Waiting = "done", outcome, "released", ptr(ago(time.Minute)), nil
	r.Doing, r.You = "", false
	if outcome != events.Succeeded {
		r.State, r.Message = "stopped", "1.2 was not built"
	}
	r.End = &events.EndReason{Cause: events.EndedInState, State: r.State, Message: r.Message}
	return r
}

func TestTextOutput_Golden(t *testing.T) {
	f := newFakeEngine(t)
	why := events.WhyView{Run: waitingRun(), Short: render.Waiting(waitingRun().Waiting), Waiting: waitingRun().Waiting}
	f.stubResults(events.VerbGet, waitingRun())
	f.stubResults(events.VerbWhy, why)
	f.stubResults(events.VerbList, events.RunList{Runs: []events.RunView{waitingRun(), doneRun("succeeded"), doneRun("failed")}, Next: "c9"})
	f.stubResults(events.VerbStart, waitingRun())
	f.stubResults(events.VerbCancel, nil)
	f.stubResults(events.VerbDefinitions, events.Definitions{Definitions: []events.Definition{
		{Kind: "Workflow", Name: "checkout-release", Digest: "sha256:" + strings.Repeat("ab", 32), File: "penstock/release.yaml",
			Source: repository, Commit: strings.Repeat("1f2e", 10), Author: "ana@acme.example"},
		{Kind: "Environment", Name: "production", Digest: "sha256:" + strings.Repeat("12", 32), File: "environments.yaml", Source: "folder:/etc/penstock"}}})
	f.stubResults(events.VerbServer, events.ServerInfo{Version: "v0.1.0", Instance: "host-1", StartedAt: ago(3 * time.Hour), NATS: "nats://127.0.0.1:4222",
		HTTP: "http://127.0.0.1:8080", Data: "/var/lib/penstock", Runs: 17, Waiting: 2,
		EndingCredentials: []events.EndingCredential{{Kind: "worker", Name: "w1", ExpiresAt: now.Add(50 * time.Hour)}}, Sources: []events.DefinitionSource{
			{Source: repository, Commit: strings.Repeat("1f2e", 10), Author: "ana@acme.example", ReadAt: ptr(ago(time.Hour)), Problems: 2},
			{Source: "folder:/etc/penstock", ReadAt: ptr(ago(2 * time.Hour)), Error: "lstat /etc/penstock: no such file or directory", Since: ptr(ago(time.Minute))}}, Workers: []events.WorkerInfo{
			{Hello: events.Hello{Worker: "w1", Kinds: []string{"build", "test"}, Host: "host-2", Busy: 1, Slots: 4, Version: "v0.1.0"}, Pool: "default", SeenAt: ago(4 * time.Second)}}})
	f.stubResults(events.VerbVerify, events.Verification{Run: runID, Records: 13, Decisions: 4, Head: strings.Repeat("9a", 32), OK: true})
	f.stubResults(events.VerbEnvironments, events.Environments{Environments: []events.EnvironmentView{{Name: "production", Holder: runID, Queue: []string{"aaaa", "bbbb"},
		Artifact: "sha256:" + strings.Repeat("cd", 32), Run: "previous", URL: "http://127.0.0.1:9000", At: ptr(ago(26 * time.Hour)),
		Commit: strings.Repeat("1f", 20), Instances: 2, Healthy: 1, Restarts: 7}, {Name: "staging", Closed: "frozen: year end", Closure: &events.Closure{Kind: events.ClosedByFreeze, Reason: "year end"}, Until: ptr(now.Add(13 * time.Hour)), Drift: "nothing is running"}}})
	for name, args := range map[string][]string{
		"environments": {"environments"},
		"get":          {"get", "k3f9"},
		"why":          {"why", "k3f9"},
		"runs":         {"runs", "--status", "waiting"},
		"run":          {"run", "checkout-release", "--id", runID, "--input", "replicas=3"},
		"cancel":       {"cancel", "k3f9", "--reason", "wrong commit"},
		"definitions":  {"definitions"},
		"status":       {"status"},
		"verify":       {"audit", "verify", "k3f9"},
	} {
		t.Run(name, func(t *testing.T) { checkGolden(t, name, args, runCLI(t, args...)) })
	}
}

func TestAuditShow_PrintsRulesAndEvents(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbRecords, events.Records{Records: []events.StoredRecord{
		{Seq: 7, Hash: strings.Repeat("0f", 32), Record: json.RawMessage(`{"f":1,"agg":"run","id":"` + runID + `","v":9,"t":1772463600000,
			"in":{"id":"x","kind":"run.decide","by":"ana","decide":{"id":"x","run":"` + runID + `","state":"approve","decision":"approved","comment":"mine"}},
			"ans":{"status":"refused","code":"denied","reason":"ana is an author of the change"},
			"dec":[{"rule":"spec.require.four eyes","src":"approvals.exists(a, a.user != run.requestedBy)","of":"Environment/production","in":{"approvals":[]},"value":false}],
			"ev":[{"type":"dev.penstock.approval.refused.v1","data":{"state":"approve","by":"ana","decision":"approved","reason":"ana is an author of the change"}}],
			"state":{}}`)}}})
	args := []string{"audit", "show", "k3f9"}
	checkGolden(t, "records", args, runCLI(t, args...))
}

func TestAuditShow_FollowsPagination(t *testing.T) {
	f := newFakeEngine(t)
	f.handle(events.VerbRecords, func(p json.RawMessage) events.Answer {
		var q events.GetRun
		if err := json.Unmarshal(p, &q); err != nil {
			t.Error(err)
		}
		page := events.Records{Records: []events.StoredRecord{{Seq: q.After + 1, Hash: "x", Record: json.RawMessage(`{}`)}}}
		if q.After < 2 {
			page.Next = q.After + 1
		}
		result, _ := json.Marshal(page)
		return events.Answer{Status: events.StatusApplied, Result: result}
	})
	var list events.Records
	if err := json.Unmarshal([]byte(runCLI(t, "audit", "show", "k3f9", "-o", "json").out), &list); err != nil || len(list.Records) != 3 {
		t.Errorf("%d of 3 records are shown, %v", len(list.Records), err)
	}
}

func TestJSONOutput_MatchesEngineResponse(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbGet, waitingRun())
	got := runCLI(t, "get", "k3f9", "-o", "json")
	var run events.RunView
	if err := json.Unmarshal([]byte(got.out), &run); err != nil || run.ID != runID || len(run.Path) != 3 {
		t.Fatalf("got %v, %+v\n%s", err, run, got.out)
	}
	f.stubResults(events.VerbList, events.RunList{})
	if got := runCLI(t, "runs", "-o", "json"); !strings.Contains(got.out, `"runs": []`) {
		t.Errorf("no runs: got %s", got.out)
	}
}

func TestRun_SendsInputsAsStrings(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbStart, waitingRun())
	got := runCLIWithStdin(t, `{"regions":["eu"],"replicas":1}`, "run", "checkout-release", "--inputs", "-", "-i", "replicas=3", "-i", "note=a=b")
	start := lastRequest[events.StartRun](f, events.VerbStart)
	if got.code != 0 || start.Inputs["replicas"] != "3" || start.Inputs["note"] != "a=b" || len(start.Inputs["regions"].([]any)) != 1 || len(start.ID) != 16 {
		t.Errorf("exit %d, asked %+v\n%s", got.code, start, got.stderr)
	}
	first := start.ID
	runCLI(t, "run", "checkout-release")
	if again := lastRequest[events.StartRun](f, events.VerbStart).ID; again == first {
		t.Errorf("two starts have the same id %s", first)
	}
}

func TestExitCodes(t *testing.T) {
	f := newFakeEngine(t)
	f.stubErrorWithResult(events.VerbGet, events.CodeNotFound, `run "nope" not found`, events.NotFound{Missing: events.MissingRun})
	f.stubInputError(events.InputError{Input: "commit", Code: events.InputMissing, Message: "missing"})
	f.stubError(events.VerbCancel, events.CodeConflict, "the run has ended")
	f.handle(events.VerbList, func(json.RawMessage) events.Answer {
		return events.Answer{Status: events.StatusError, Code: events.CodeFull, Reason: "the disk is full"}
	})
	for _, c := range []struct {
		code int
		args []string
		want string
	}{
		{exitNotFound, []string{"get", "nope"}, `penstock: run "nope" not found`},
		{exitNotFound, []string{"get", "nope"}, "hint: to list the runs: penstock runs"},
		{exitUsage, []string{"run", "checkout-release"}, `input "commit" is missing`},
		{exitUsage, []string{"run", "checkout-release"}, "hint: --input commit=$(git rev-parse HEAD)"},
		{exitUsage, []string{"run", "checkout-release", "commit=1f2e"}, "hint: --input commit=1f2e"},
		{exitFailed, []string{"runs"}, "hint: nothing was stored"},
		{exitUsage, []string{"get"}, "penstock get requires RUN"},
		{exitUsage, []string{"get", "a", "b"}, `unexpected argument "b"`},
		{exitUsage, []string{"get", "a", "--nope"}, "unknown flag: --nope"},
		{exitUsage, []string{"runs", "--limit", "x"}, `invalid argument "x" for "--limit" flag: not a valid number`},
		{exitUsage, []string{"runs", "--status", "finished"}, "must be one of running, waiting, done, succeeded"},
		{exitUsage, []string{"definitions", "workflows"}, "valid kinds are Workflow, Environment"},
		{exitUsage, []string{"aprove", "x"}, "did you mean penstock approve?"},
		{exitUsage, []string{"events", "folow"}, "did you mean penstock events follow?"},
		{exitDenied, []string{"auth", "list"}, "requires an administrator's credential"},
		{exitDenied, []string{"runs", "--credential", "nope.json"}, "credential file nope.json not found"},
	} {
		got := runCLI(t, c.args...)
		if got.code != c.code || !strings.Contains(got.stderr, c.want) || got.out != "" {
			t.Errorf("penstock %q: exit %d, want %d with %q\n%s%s", c.args, got.code, c.code, c.want, got.out, got.stderr)
		}
	}
}

func TestLogs_UnvisitedState(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbGet, waitingRun())
	f.stubResults(events.VerbOutput, events.Output{})
	got := runCLI(t, "logs", "k3f9", "biuld")
	if got.code != exitNotFound || !strings.Contains(got.stderr, `has not entered state "biuld"; visited states: build, verify, approve`) {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
	got = runCLI(t, "logs", "k3f9", "verify.test")
	if got.code != 0 || !strings.Contains(got.stderr, "no output for verify.test") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestLogs_ReportsDeletedOutput(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbOutput, events.Output{Done: true, RemovedAfter: 14})
	if got := runCLI(t, "logs", "k3f9"); got.code != 0 || !strings.Contains(got.stderr, "no output: task output is deleted after 14 days") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestPublisherCredential_CannotRead(t *testing.T) {
	newFakeEngine(t).useCredential(bus.KindPublisher, "git")
	for _, args := range [][]string{{"runs"}, {"events", "follow"}} {
		got := runCLI(t, args...)
		if got.code != exitDenied || !strings.Contains(got.stderr, `publisher "git"`) {
			t.Errorf("%q: exit %d\n%s", args, got.code, got.stderr)
		}
	}
}

func TestFindProgram_ResolvesRelativePath(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("migrate.exe", []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	got, err := findProgram("./migrate.exe")
	if want := filepath.Join(here, "migrate.exe"); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestHoldAndBreakGlass(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbEnvHold, nil)
	f.stubResults(events.VerbEnvUnhold, nil)
	f.stubResults(events.VerbGet, waitingRun())
	f.stubResults(events.VerbBreakGlass, nil)
	got := runCLI(t, "environments", "hold", "production", "--until", "2h", "-m", "an incident")
	h := lastRequest[events.HoldEnvironment](f, events.VerbEnvHold)
	if got.code != 0 || got.out != "production is on hold until 17:00 UTC (record 14)\n" || h.Environment != "production" || h.Reason != "an incident" || !h.Until.Equal(now.Add(2*time.Hour)) || h.ID == "" {
		t.Errorf("hold: exit %d, asked %+v\n%s%s", got.code, h, got.out, got.stderr)
	}
	if got := runCLI(t, "environments", "hold", "production", "--until", "soon"); got.code != exitUsage {
		t.Errorf("until soon: exit %d, %s", got.code, got.stderr)
	}
	got = runCLI(t, "environments", "unhold", "production", "--hold", h.ID)
	if u := lastRequest[events.HoldEnvironment](f, events.VerbEnvUnhold); got.code != 0 || u.Hold != h.ID {
		t.Errorf("unhold: exit %d, asked %+v", got.code, u)
	}
	if got := runCLI(t, "break-glass", "k3f9", "production"); got.code != exitUsage || !strings.Contains(got.stderr, "requires --reason") {
		t.Errorf("without a reason: exit %d, %s", got.code, got.stderr)
	}
	got = runCLI(t, "break-glass", "k3f9", "production", "-m", "the shop is down")
	if b := lastRequest[events.BreakGlass](f, events.VerbBreakGlass); got.code != 0 || b.Run != waitingRun().ID || b.Environment != "production" || b.Reason == "" {
		t.Errorf("exit %d, asked %+v\n%s", got.code, b, got.stderr)
	}
}

func TestServer_AddressInUseHint(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	t.Setenv("XDG_STATE_HOME", t.TempDir()) // hide any real local servers
	got := runCLI(t, "server", "--data", t.TempDir(), "--listen", taken.Addr().String(), "--http", "none", "--no-remember")
	if got.code != exitFailed || !strings.Contains(got.stderr, "hint: to use other addresses: --listen") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestJSONOutput_Errors(t *testing.T) {
	f := newFakeEngine(t)
	f.stubError(events.VerbGet, events.CodeNotFound, "run not found")
	for _, args := range [][]string{{"get", "nope", "-o", "json"}, {"get", "--nope", "-ojson"}} {
		got := runCLI(t, args...)
		var e struct {
			Error struct {
				Code, Message string
				Exit          int
			}
		}
		if err := json.Unmarshal([]byte(got.stderr), &e); err != nil || e.Error.Exit != got.code || e.Error.Message == "" || e.Error.Code == "" {
			t.Errorf("%q: %v %+v\n%s", args, err, e, got.stderr)
		}
	}
}

func TestRequestTimeout_ExitsWith5(t *testing.T) {
	f := newFakeEngine(t)
	f.handle(events.VerbGet, func(json.RawMessage) events.Answer { return events.Answer{Status: events.StatusBusy, RetryAfter: 10} })
	got := runCLI(t, "get", "x", "--timeout", "200ms")
	if got.code != exitTimeout || !strings.Contains(got.stderr, "use a longer --timeout") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestUnreachableServer_Hint(t *testing.T) {
	f := newFakeEngine(t)
	f.url = "nats://127.0.0.1:1"
	f.useCredential(bus.KindUser, "marta")
	got := runCLI(t, "runs")
	if got.code != exitFailed || !strings.Contains(got.stderr, "hint: to start a server: penstock server") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestGet_StripsControlChars(t *testing.T) {
	f := newFakeEngine(t)
	run := waitingRun()
	run.Title = "fine\x1b[2J\u202etxet\r\nRun: other"
	f.stubResults(events.VerbGet, run)
	got := runCLI(t, "get", "k3f9")
	if strings.ContainsAny(got.out, "\x1b\u202e\r") || !strings.Contains(got.out, "finetxet Run: other\n") {
		t.Errorf("got %q", got.out)
	}
}

func TestApplyCarriageReturns(t *testing.T) {
	const bar = "\x1b[32mPASS\x1b[0m\r\n 10%\r 50%\r100%\r\ndone\r"
	if got := stripControlChars(applyCarriageReturns(bar)); got != "PASS\n100%\ndone" {
		t.Errorf("got %q", got)
	}
}

func TestRun_InputsFileEncodings(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbStart, waitingRun())
	for text, want := range map[string]string{"null": `map[a:"b"]`, "\ufeff{\"to\": 20261218153012345}": `map[a:"b" to:20261218153012345]`} {
		if got := runCLIWithStdin(t, text, "run", "release", "--inputs", "-", "--input", "a=b"); got.code != exitOK {
			t.Errorf("%q: exit code %d, %s", text, got.code, got.stderr)
		}
		sent := lastRequest[struct {
			Inputs map[string]json.RawMessage `json:"inputs"`
		}](f, events.VerbStart)
		if got := fmt.Sprintf("%s", sent.Inputs); got != want {
			t.Errorf("%q is sent as %s, want %s", text, got, want)
		}
	}
	for _, args := range [][]string{{"--inputs", "-"}, {"--input", "name=J\xfcrgen"}} {
		if got := runCLIWithStdin(t, "{\"name\": \"J\xfcrgen\"}", append([]string{"run", "release"}, args...)...); got.code != exitUsage || !strings.Contains(got.stderr, "UTF-8") {
			t.Errorf("%q: exit code %d, %s", args, got.code, got.stderr)
		}
	}
}

func TestApply_FileEncodings(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbApply, events.Applied{})
	if got := runCLIWithStdin(t, "\xff\xfe#\x00\xfc\x00", "apply", "-f", "-"); got.code != exitOK {
		t.Errorf("UTF-16: exit code %d, %s", got.code, got.stderr)
	}
	if sent := lastRequest[events.Apply](f, events.VerbApply); len(sent.Files) != 1 || sent.Files[0].Content != "#ü" {
		t.Errorf("sent %+v", sent)
	}
	if got := runCLIWithStdin(t, "#\xfc", "apply", "-f", "-"); got.code != exitUsage || !strings.Contains(got.stderr, "not valid UTF-8: line 1") {
		t.Errorf("Windows-1252: exit code %d, %s", got.code, got.stderr)
	}
}

func TestDuplicateJSONKeysAreRejected(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbStart, waitingRun())
	const once = `{"a": [{"b": 1}, {"b": {"a": 2}}], "b": []}`
	if got := runCLIWithStdin(t, once, "run", "release", "--inputs", "-"); got.code != exitOK {
		t.Errorf("%s: exit code %d, %s", once, got.code, got.stderr)
	}
	const twice = "{\"specversion\": \"1.0\", \"id\": \"1\", \"source\": \"s\", \"type\": \"t\",\n\"data\": [{\"to\": 1,\n\"to\": 2}]}"
	for _, args := range [][]string{{"run", "release", "--inputs", "-"}, {"events", "publish", "-"}, {"events", "publish", "--type", "t", "--data-json", twice}} {
		if got := runCLIWithStdin(t, twice, args...); got.code != exitUsage || !strings.Contains(got.stderr, `line 3: duplicate key "to"`) {
			t.Errorf("%q: exit code %d, %s", args, got.code, got.stderr)
		}
	}
}

func TestAuth_AddListRevoke(t *testing.T) {
	f := newFakeEngine(t)
	f.useCredential(bus.KindAdmin, "admin")
	f.stubResults(events.VerbAuthAdd, bus.Credential{URL: f.url, User: "marta", Password: "secret", Kind: bus.KindUser, Name: "marta"})
	f.stubResults(events.VerbAuthRevoke, nil)
	f.stubResults(events.VerbAuthList, events.Principals{Roles: map[string][]string{"marta": {"auditor", "lead"}}, Principals: []events.Principal{
		{Kind: "user", Name: "kim", CreatedAt: ago(15 * 24 * time.Hour), ExpiresAt: ago(24 * time.Hour)},
		{Kind: "user", Name: "marta", CreatedAt: ago(time.Hour), ExpiresAt: now.Add(13 * 24 * time.Hour), LastUsedAt: ago(5 * time.Minute)},
		{Kind: "worker", Name: "w1", Pool: "default", CreatedAt: ago(50 * time.Hour)}}})
	out := filepath.Join(t.TempDir(), "marta.json")
	got := runCLI(t, "auth", "user", "add", "marta", "--out", out)
	info, err := os.Stat(out)
	if got.code != 0 || err != nil || info.Mode().Perm() != 0o600 || strings.Contains(got.out+got.stderr, "secret") {
		t.Fatalf("exit %d, %v, %v\n%s%s", got.code, err, info, got.out, got.stderr)
	}
	if add := lastRequest[events.AddPrincipal](f, events.VerbAuthAdd); add.Kind != "user" || add.Name != "marta" {
		t.Errorf("asked %+v", add)
	}
	if got := runCLI(t, "auth", "user", "add", "marta", "--out", out); got.code != exitUsage || !strings.Contains(got.stderr, "--force to overwrite it") {
		t.Errorf("a file that is there: exit %d\n%s", got.code, got.stderr)
	}
	args := []string{"auth", "list"}
	checkGolden(t, "auth-list", args, runCLI(t, args...))
	if got := runCLI(t, "auth", "worker", "list"); strings.Contains(got.out, "marta") || !strings.Contains(got.out, "w1") {
		t.Errorf("workers: %s", got.out)
	}
	runCLI(t, "auth", "publisher", "revoke", "git")
	if r := lastRequest[events.RevokePrincipal](f, events.VerbAuthRevoke); r.Kind != "publisher" || r.Name != "git" {
		t.Errorf("asked %+v", r)
	}
}

func TestCredential_FindsLastStartedServer(t *testing.T) {
	f := newFakeEngine(t)
	t.Setenv("PENSTOCK_CREDENTIAL", "")
	t.Chdir(t.TempDir())
	if got := runCLI(t, "credential"); got.code != exitDenied || !strings.Contains(got.stderr, "hint: to start a server: penstock server") {
		t.Fatalf("without any: exit %d\n%s", got.code, got.stderr)
	}
	if err := rememberServer(filepath.Join(f.dir, "marta.json")); err != nil {
		t.Fatal(err)
	}
	got := runCLI(t, "credential", "-o", "json")
	if got.code != 0 || !strings.Contains(got.out, `"from": "the most recently started server"`) {
		t.Errorf("exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	pointer, err := lastServerFile()
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(pointer); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("pointer: %v, %v", info, err)
	}
	if err := os.Remove(filepath.Join(f.dir, "marta.json")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	if got := runCLI(t, "runs"); got.code != exitDenied || !strings.Contains(got.stderr, "marta.json") {
		t.Errorf("a server that has gone: exit %d\n%s", got.code, got.stderr)
	}
}

func TestCredential_MissingInDataDirHint(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PENSTOCK_CREDENTIAL", "")
	t.Setenv("PENSTOCK_DATA", dir)
	for _, args := range [][]string{{"runs"}, {"runs", "--data", dir}} {
		got := runCLI(t, args...)
		if got.code != exitDenied || !strings.Contains(got.stderr, "hint: the server creates this file when it starts: penstock server --data "+shellQuote(dir)) {
			t.Errorf("%q: exit %d\n%s", args, got.code, got.stderr)
		}
	}
}

func TestApply_PruneRequiresConfirmation(t *testing.T) {
	f := newFakeEngine(t)
	file := filepath.Join(f.dir, "release.yaml")
	if err := os.WriteFile(file, []byte("kind: Workflow\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.handle(events.VerbApply, func(p json.RawMessage) events.Answer {
		a := events.Applied{Definitions: []events.Definition{{Kind: "Workflow", Name: "release", Change: "created"}}}
		if req := (events.Apply{}); json.Unmarshal(p, &req) == nil && req.Prune {
			a.Definitions = append(a.Definitions, events.Definition{Kind: "Channel", Name: "old", Change: "removed"})
		}
		return appliedAnswer(t, a)
	})
	got := runCLI(t, "apply", "-f", file, "--prune")
	if got.code != exitUsage || !strings.Contains(got.stderr, "1 definition would be removed: Channel/old") || !lastRequest[events.Apply](f, events.VerbApply).DryRun {
		t.Errorf("without --yes: exit %d, %s", got.code, got.stderr)
	}
	got = runCLI(t, "apply", "-f", file, "--prune", "--yes", "--source", "checkout")
	if req := lastRequest[events.Apply](f, events.VerbApply); got.code != 0 || req.DryRun || !req.Prune || req.Source != "checkout" || !strings.Contains(got.out, "removed") {
		t.Errorf("with --yes: exit %d, %s, asked %+v", got.code, got.stderr, req)
	}
	got = runCLI(t, "apply", "-f", file)
	if req := lastRequest[events.Apply](f, events.VerbApply); got.code != 0 || req.DryRun || req.Prune || req.Source != file {
		t.Errorf("without --prune: exit %d, %s, asked %+v", got.code, got.stderr, req)
	}
}

func TestApply_ConfirmsRemovalOrWeakening(t *testing.T) {
	f := newFakeEngine(t)
	created := events.Definition{Kind: "Workflow", Name: "release", Change: "created"}
	weaker := events.Meaning{Text: "Workflow release, approve: quorum lowered", Weaker: true}
	for name, c := range map[string]struct {
		would  events.Applied
		answer string
		sent   bool
		shown  string
	}{
		"no confirmation needed": {events.Applied{Definitions: []events.Definition{created}}, "", true, "created: Workflow/release"},
		"something is removed":   {events.Applied{Definitions: []events.Definition{{Kind: "Channel", Name: "old", Change: "removed"}}}, "n\n", false, "removed: Channel/old"},
		"something is weakened":  {events.Applied{Definitions: []events.Definition{created}, Meaning: []events.Meaning{weaker}}, "\n", false, "! weaker: Workflow release, approve: quorum lowered"},
		"confirmed":              {events.Applied{Definitions: []events.Definition{created}, Meaning: []events.Meaning{weaker}}, "y\n", true, "apply? [y/N]"},
	} {
		f.stubResults(events.VerbApply, c.would)
		var stderr bytes.Buffer
		a := newApp(strings.NewReader(c.answer), io.Discard, &stderr)
		err := a.applyDefinitions(t.Context(), events.Apply{Files: []events.SourceFile{{Name: "x"}}}, false, false, true)
		a.disconnect()
		if sent := !lastRequest[events.Apply](f, events.VerbApply).DryRun; sent != c.sent || (err == nil) != c.sent || !strings.Contains(stderr.String(), c.shown) {
			t.Errorf("%s: sent %v, %v\n%s", name, sent, err, &stderr)
		}
	}
}

func TestRun_SuggestsWorkflowAndFullCommit(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbDefinitions, events.Definitions{Definitions: []events.Definition{{Kind: "Workflow", Name: "release"}}})
	f.stubError(events.VerbStart, events.CodeNotFound, `workflow "relase" not found`)
	if got := runCLI(t, "run", "relase"); got.code != exitNotFound || !strings.Contains(got.stderr, "hint: did you mean release?") {
		t.Errorf("a workflow: exit %d\n%s", got.code, got.stderr)
	}
	t.Chdir(t.TempDir())
	gitOutput(".", "init", "--quiet")
	gitOutput(".", "-c", "user.name=ana", "-c", "user.email=ana@acme.example", "commit", "--quiet", "--allow-empty", "--message", "one")
	full := gitOutput(".", "rev-parse", "HEAD")
	if full == "" {
		t.Skip("needs git")
	}
	f.stubInputError(events.InputError{Input: "commit", Code: events.InputPattern, Message: "the value does not match the pattern"})
	if got := runCLI(t, "run", "release", "-i", "commit="+full[:7]); got.code != exitUsage || !strings.Contains(got.stderr, "the full hash: --input commit="+full+"\n") {
		t.Errorf("a short commit: exit %d\n%s", got.code, got.stderr)
	}
}

func TestWatch_PrintsErrorOutputOnce(t *testing.T) {
	f := newFakeEngine(t)
	failed := &events.TaskError{Code: "exit_1", Message: "exit code 1\nFAIL TestCart\nwant 3, got 4"}
	f.stubEventPages([]events.Event{
		newRunEvent(t, 1, events.TaskFinished, events.Happening{State: "verify", Kind: "command", Outcome: "failed", Error: failed}),
		newRunEvent(t, 2, events.StateLeft, events.Happening{State: "verify", Outcome: "failed", To: "stopped", Error: failed}),
		newRunEvent(t, 3, events.RunFinished, events.Happening{State: "stopped", Outcome: "failed", Error: failed}),
	}, 20)
	f.stubRunEndsAfter("failed", 1)
	got := runCLI(t, "watch", "k3f9")
	if strings.Count(got.out, "want 3, got 4") != 1 || !strings.Contains(got.out, "The command task failed: exit code 1 [exit_1]\n    | FAIL TestCart\n    | want 3, got 4\n") || strings.Count(got.out, "[exit_1]") != 3 {
		t.Errorf("exit %d\n%s", got.code, got.out)
	}
}

func TestGet_LabelsDecisionsAndTaskStatuses(t *testing.T) {
	f := newFakeEngine(t)
	run := waitingRun()
	run.Decisions = []events.DecisionView{{By: "sam", Decision: events.RequestChanges, At: now}, {By: "marta", Decision: events.Delegate, To: "li", At: now}}
	run.Tasks = []events.TaskView{{State: "production", Kind: "deploy", Attempt: 1, Status: "locked"}}
	f.stubResults(events.VerbGet, run)
	got := runCLI(t, "get", runID)
	for _, want := range []string{"requested changes", "delegated to li", "waiting for environment"} {
		if !strings.Contains(got.out, want) {
			t.Errorf("want %q:\n%s", want, got.out)
		}
	}
	if line := formatProgressLine(run.Tasks, "", now); line != "… production waiting for environment" {
		t.Errorf("progress line: %q", line)
	}
}

func TestRuns_NotesUnknownWorkflowOrEnvironment(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbList, events.RunList{})
	f.stubResults(events.VerbDefinitions, events.Definitions{Definitions: []events.Definition{{Kind: "Workflow", Name: "release"}, {Kind: "Environment", Name: "staging"}}})
	for args, want := range map[string]string{
		"runs staging":               `workflow "staging" is not defined`,
		"runs --environment release": `environment "release" is not defined`,
	} {
		if got := runCLI(t, strings.Fields(args)...); got.code != 0 || got.out != "" || !strings.Contains(got.stderr, want) {
			t.Errorf("%s: %+v", args, got)
		}
	}
	if got := runCLI(t, "runs", "release", "--environment", "staging"); got.stderr != "no runs\n" {
		t.Errorf("with known names: %+v", got)
	}
}

func TestStatus_UndeliveredListIsNotExhaustive(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbServer, events.ServerInfo{Untold: []string{"r2", "r1"}})
	if got := runCLI(t, "status"); !strings.Contains(got.out, "for recent runs, including r2 and r1; see penstock why r2") {
		t.Errorf("got:\n%s", got.out)
	}
}

func TestChangeNotes_GiveReasonOnce(t *testing.T) {
	c := events.Change{Reason: "outage", Glass: &events.GlassView{By: "li", Reason: "expedited rollback: outage"}}
	if got := new(app).formatChangeNotes(c); strings.Count(got, "outage") != 1 {
		t.Errorf("got %q", got)
	}
}

func TestEndedRun_ShowsSkippedMembers(t *testing.T) {
	f := newFakeEngine(t)
	run := doneRun(events.Succeeded)
	run.End = &events.EndReason{Cause: events.EndedInState, Message: "released", Skipped: []events.SkippedMembers{{State: "rollout", Count: 1, Members: []string{"eu"}}}}
	f.stubResults(events.VerbList, events.RunList{Runs: []events.RunView{run}})
	f.stubResults(events.VerbGet, run)
	f.stubResults(events.VerbWhy, events.WhyView{Run: run, Ended: []string{"rollout succeeded"}})
	for _, args := range [][]string{{"runs"}, {"get", runID}, {"why", runID}} {
		if got := runCLI(t, args...); !strings.Contains(got.out, "eu was skipped in rollout") {
			t.Errorf("%v:\n%s", args, got.out)
		}
	}
}
