package git_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
)

func TestMain(m *testing.M) {
	os.Setenv("GITHUB_TOKEN", "ghp_1")
	os.Exit(m.Run())
}

func TestMergeRequest_Deploy(t *testing.T) {
	f := newFakeGitHub(t)
	f.onPoll = func(p *pull) {
		if !strings.HasPrefix(p.title, "Deploy shop@sha256:111111111111 to production [penstock ") || !strings.HasPrefix(p.text, "https://penstock.acme.example/runs/run-1\n") || !strings.Contains(p.text, "\nPenstock-Run: run-1\n") {
			t.Errorf("%s\n%s", p.title, p.text)
		}
		f.merge(p, "--squash")
	}
	f.mustDo(deployInputs(v1))
	f.mustDo(deployInputs(v1)) // v1 is already deployed, so no second merge request is opened
	f.wantCleanedUp(1)
	f.onPoll, f.target["mergeRequest"].(map[string]any)["autoMerge"] = nil, true
	if r := f.mustDo(deployInputs(v2)); r.Outputs["previous"] != v1 {
		t.Errorf("%v", r.Outputs)
	}
	f.mustDo(undo(v2, v1))
	if f.wantCleanedUp(3); !strings.Contains(f.show(file), v1[27:]) {
		t.Error(f.show(file))
	}
}

func TestMergeRequest_ClosedFailsDeployment(t *testing.T) {
	f := newFakeGitHub(t)
	f.onPoll = func(p *pull) { p.state = "closed" }
	if r := f.do(t.Context(), f.job(deployInputs(v1))); r.Outcome != events.Failed || r.Error.Code != "not_merged" || !strings.Contains(r.Error.Message, "/acme/clusters/pull/1 was closed") || !undone(r) || f.commits() != "1" {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	f.wantCleanedUp(1)
	ctx, cancel := context.WithCancelCause(t.Context())
	f.onPoll = func(*pull) { cancel(workers.ErrCancelled) }
	if r := f.do(ctx, f.job(deployInputs(v1))); r.Outcome != events.Cancelled || !undone(r) || f.commits() != "1" {
		t.Errorf("cancelled: %s %+v", r.Outcome, r.Error)
	}
	f.wantCleanedUp(2)
}

func TestMergeRequest_ConflictRecreatesBranch(t *testing.T) {
	f := newFakeGitHub(t)
	theirs := strings.Replace(kustomization, "sha256:0", "sha256:9", 1)
	f.onPoll = func(p *pull) {
		switch {
		case f.commits() == "1":
			f.push(map[string]string{file: theirs})
		case f.git("merge-base", "main", p.from) == f.git("rev-parse", "main"):
			f.mergeAsIs(p)
		}
	}
	if f.mustDo(deployInputs(v1)); f.show(file) != strings.TrimSpace(strings.Replace(theirs, "sha256:9", v1[27:], 1)) {
		t.Error(f.show(file))
	}
	f.wantCleanedUp(1)
}

func TestMergeRequest_FailedLiveCheckReverts(t *testing.T) {
	skipSlow(t)
	f := newFakeGitHub(t)
	f.onPoll = f.mergeAsIs
	f.stuck.Store(true)
	ctx, cancel := context.WithCancelCause(t.Context())
	job := f.job(deployInputs(v2))
	job.Progress = func(line string) {
		if strings.Contains(line, "does not contain sha256:222") {
			cancel(workers.ErrTimeout)
		}
	}
	before := f.git("rev-parse", "main:"+file)
	if r := f.do(ctx, job); r.Outcome != events.TimedOut || !undone(r) || f.git("rev-parse", "main:"+file) != before {
		t.Errorf("%s %+v\n%s", r.Outcome, r.Error, f.git("log", "main"))
	}
	if f.wantCleanedUp(2); !strings.HasPrefix(f.pulls[1].title, "Revert shop@sha256:222222222222 in production [penstock ") {
		t.Error(f.pulls[1].title)
	}
}

func TestMergeRequest_ResumedAfterLostWorker(t *testing.T) {
	f := newFakeGitHub(t)
	job := f.job(deployInputs(v1))
	ctx, stop := context.WithCancelCause(t.Context())
	f.onPoll = func(*pull) { stop(workers.ErrStopping) }
	if r := f.do(ctx, job); r.Outcome != events.Failed || r.Error.Code != events.CodeWorkerStopped || undone(r) {
		t.Fatalf("%s %+v", r.Outcome, r.Error)
	}
	f.onPoll = func(p *pull) { f.merge(p, "--squash") }
	if r := f.settleLost(job); r.Outcome != events.Succeeded {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	f.wantCleanedUp(1)
	if os.Getenv("PENSTOCK_LONG") == "" {
		return // the rest covers redelivered attempts, which behave as they do with direct pushes
	}
	if r := f.do(t.Context(), job); r.Outcome != events.Succeeded {
		t.Errorf("the attempt comes again: %s %+v", r.Outcome, r.Error)
	}
	late := f.job(deployInputs(v2))
	if r := f.settleLost(late); r.Outcome != events.Failed || !undone(r) {
		t.Errorf("it was not begun: %s %+v", r.Outcome, r.Error)
	}
	if r := f.do(t.Context(), late); r.Outcome != events.Failed || !undone(r) || len(f.pulls) != 1 {
		t.Errorf("the lost worker comes late: %s %+v, %d requests", r.Outcome, r.Error, len(f.pulls))
	}
}

func TestMergeRequest_ClosesSuperseded(t *testing.T) {
	skipSlow(t)
	f := newFakeGitHub(t)
	ctx, stop := context.WithCancelCause(t.Context())
	f.onPoll = func(*pull) { stop(workers.ErrStopping) }
	old := f.job(deployInputs(v1))
	f.do(ctx, old)
	f.onPoll = func(p *pull) {
		if p.number == 1 {
			return
		}
		if f.onPoll = f.mergeAsIs; f.pulls[0].state != "closed" {
			t.Errorf("the earlier request is %s", f.pulls[0].state)
		}
	}
	f.mustDo(deployInputs(v2))
	f.wantCleanedUp(2)
	if r := f.do(t.Context(), old); r.Outcome != events.Failed || r.Error.Code != "stale_fence" || !undone(r) {
		t.Errorf("the earlier deployment comes late: %s %+v", r.Outcome, r.Error)
	}
}

func TestMergeRequest_WaitsOutProviderOutage(t *testing.T) {
	skipSlow(t)
	f := newFakeGitHub(t)
	f.onPoll = f.mergeAsIs
	asked := 0
	f.fail = func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") != "Bearer ghp_1" {
			t.Errorf("it got %s", r.Header)
		}
		asked++
		status := map[int]int{1: 502, 3: 503, 4: 429, 6: 500}[asked]
		if r.Method == http.MethodPost { // handle the request, but simulate a lost response
			f.mux.ServeHTTP(httptest.NewRecorder(), r)
			status = 502
		}
		if status != 0 {
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(status)
		}
		return status != 0
	}
	f.mustDo(deployInputs(v1))
	f.wantCleanedUp(1)
}

func TestMergeRequest_InvalidProviderIsReported(t *testing.T) {
	f := newFakeGitHub(t)
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a forge without the repository was asked") }))
	defer other.Close()
	for want, change := range map[string]func(m map[string]any){
		"Git provider of 127.0.0.1":                   func(m map[string]any) { delete(m, "forge") },
		"env:NAME or file:PATH":                       func(m map[string]any) { m["token"] = "ghp_1" },
		"env:NO_TOKEN":                                func(m map[string]any) { m["token"] = "env:NO_TOKEN" },
		"the repository is not hosted at":             func(m map[string]any) { m["url"] = other.URL },
		"undo: invalid value \"later\"; use \"push\"": func(m map[string]any) { m["undo"] = "later" },
		"401 Unauthorized; the token needs write access": func(m map[string]any) {
			f.fail = func(w http.ResponseWriter, _ *http.Request) bool { w.WriteHeader(http.StatusUnauthorized); return true }
		},
	} {
		m := map[string]any{"forge": "github", "token": "env:GITHUB_TOKEN"}
		change(m)
		f.target["mergeRequest"] = m
		if r := f.do(t.Context(), f.job(deployInputs(v1))); r.Outcome != events.Failed || !strings.Contains(r.Error.Message, want) || !undone(r) {
			t.Errorf("%s: %s %+v", want, r.Outcome, r.Error)
		}
	}
	f.wantCleanedUp(0)
}
