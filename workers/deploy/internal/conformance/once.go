package conformance

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// onceMain is Main with the arguments "once ACTION". ACTION is an exit code, "slow" to
// succeed after a second, or "hang" to run until SIGTERM and then exit with 0.
func onceMain(version, action string) {
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	fmt.Printf("started with %s and %s of length %d\n", os.Getenv("GREETING"), os.Getenv("TOKEN"), len(os.Getenv("TOKEN")))
	switch action {
	case "hang":
		<-terminated
	case "slow":
		time.Sleep(time.Second) // simulates work
	}
	fmt.Printf("{\"version\": %q, \"process\": %q}\n", version, rand.Text())
	code, _ := strconv.Atoi(action)
	os.Exit(code)
}

const onceSecret, onceSecretVariable = "hunter2-$of-the-shop", "CONFORMANCE_TOKEN"

// onceTask is a task of kind run.
type onceTask struct {
	*testEnv
	id   string
	with map[string]any
}

func (s *testEnv) newOnceTask(artifact, action string) onceTask {
	s.grant++
	with := map[string]any{"args": []any{"once", action}, "env": map[string]any{"TOKEN": "secret:token"}}
	if artifact != "" {
		with["artifact"] = artifact
	}
	return onceTask{s, fmt.Sprintf("task-%d", s.grant), with}
}

// startWatcher collects output, and calls started once the program is running.
type startWatcher struct {
	workertest.Output
	started func()
}

func (w *startWatcher) Write(p []byte) (int, error) {
	n, err := w.Output.Write(p)
	if w.started != nil && strings.Contains(w.String(), "started with") {
		w.started()
	}
	return n, err
}

// send delivers the task, and returns its result and output.
func (o onceTask) send(ctx context.Context, mode string, started func()) (events.Result, string) {
	o.Helper()
	job, out := workertest.New(o.T, maps.Clone(o.with)), &startWatcher{started: started}
	job.ID, job.Run, job.Kind, job.Runs, job.Stdout = o.id, "r-1", deploy.RunKind, events.RunsOnce, out
	notes := &startWatcher{}
	job.Note = notes
	job.Artifacts, job.Fence = o.site.Artifacts, events.Fence{Grant: o.grant, Version: 1}
	if mode == events.ModeStatus {
		job.ID, job.Mode, job.Fence.Version, job.With["attempt"] = o.id+"-status", mode, 2, o.id
	}
	job.Environment = &events.TaskEnvironment{Name: "shop", Target: map[string]any{o.site.Kind: o.site.Target}, Secrets: map[string]string{"token": "env:" + onceSecretVariable}}
	result := deploy.NewRun(map[string]deploy.Driver{o.site.Kind: o.site.Driver}).Do(ctx, job)
	if text := fmt.Sprint(out.String(), result.Error); strings.Contains(text, onceSecret) {
		o.Errorf("the secret is not redacted: %s", text)
	}
	if strings.HasPrefix(notes.String(), "reconnecting") != (mode == events.ModeStatus) {
		o.Errorf("the log in mode %s starts with %q", mode, notes.String())
	}
	return result, out.String()
}

// expect delivers the task, and fails the test unless it has the outcome and error code.
func (o onceTask) expect(mode, outcome, code string) (events.Result, string) {
	o.Helper()
	result, out := o.send(o.Context(), mode, nil)
	o.check(result, outcome, code)
	return result, out
}

// interrupt ends the task's context with cause once the program is running.
func (o onceTask) interrupt(mode string, cause error, outcome, code string) {
	o.Helper()
	ctx, cancel := context.WithCancelCause(o.Context())
	defer cancel(nil)
	result, _ := o.send(ctx, mode, func() { cancel(cause) })
	o.check(result, outcome, code)
}

func (o onceTask) check(r events.Result, outcome, code string) {
	o.Helper()
	if r.Outcome != outcome || r.Error != nil && r.Error.Code != code {
		o.Fatalf("%v: got %s %+v, want %s %s", o.with, r.Outcome, r.Error, outcome, code)
	}
}

func reported(r events.Result, field string) any {
	output, _ := r.Outputs["output"].(map[string]any)
	return output[field]
}

// RunOnce tests tasks of kind run. The site's target must set GREETING to hello. Its
// Kill must end a running task without a result.
func RunOnce(t *testing.T, site *Site) {
	s := &testEnv{T: t, site: site}
	if err := os.Setenv(onceSecretVariable, onceSecret); err != nil { // parallel tests cannot use t.Setenv
		t.Fatal(err)
	}
	v1, v2 := site.Artifact("v1", "ok"), site.Artifact("v2", "ok")
	const run, status = events.ModeRun, events.ModeStatus

	s.newOnceTask("", "0").expect(run, events.Failed, "nothing_live")

	migration := s.newOnceTask(v1, "0")
	first, out := migration.expect(run, events.Succeeded, "")
	if reported(first, "version") != "v1" || !strings.Contains(out, "started with hello and") || !strings.Contains(out, fmt.Sprint("of length ", len(onceSecret))) {
		t.Errorf("before the first deployment: outputs %v, log %q", first.Outputs, out)
	}
	for _, mode := range []string{run, status} {
		if again, _ := migration.expect(mode, events.Succeeded, ""); reported(again, "process") != reported(first, "process") {
			t.Errorf("a repeated task in mode %s ran again: %v, then %v", mode, first.Outputs, again.Outputs)
		}
	}

	s.mustDo(map[string]any{"artifact": v1, "strategy": "recreate"})
	s.newOnceTask(v2, "3").expect(run, events.Failed, "exit_3")

	late := s.newOnceTask(v2, "0")
	late.expect(status, events.Failed, "not_started")
	late.expect(run, events.Failed, "not_started")

	live := s.newOnceTask("", "slow")
	ctx, stopWorker := context.WithCancelCause(t.Context())
	defer stopWorker(nil)
	live.send(ctx, run, func() { stopWorker(workers.ErrStopping) })
	if r, _ := live.expect(status, events.Succeeded, ""); reported(r, "version") != "v1" || r.Outputs["artifact"] != v1 {
		t.Errorf("the live version reported %v", r.Outputs)
	}

	slow := s.newOnceTask(v2, "hang")
	slow.interrupt(run, workers.ErrTimeout, events.TimedOut, events.CodeTimeout)
	slow.expect(status, events.TimedOut, events.CodeTimeout)

	canceled := s.newOnceTask(v2, "hang")
	canceled.interrupt(run, workers.ErrStopping, events.Failed, events.CodeWorkerStopped)
	canceled.interrupt(status, workers.ErrCancelled, events.Cancelled, "cancelled")
	if running := site.Running(); len(running) != 1 {
		t.Errorf("only the live instance should be running, got %v", running)
	}

	lost := s.newOnceTask(v2, "hang")
	lost.interrupt(run, workers.ErrStopping, events.Failed, events.CodeWorkerStopped)
	site.Kill()
	for _, mode := range []string{status, run} {
		if r, _ := lost.send(t.Context(), mode, nil); r.Outcome != events.Inconclusive {
			t.Errorf("a lost task in mode %s: got %s %+v, want inconclusive", mode, r.Outcome, r.Error)
		}
	}
}
