package integration_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// The test kills the server once at each stage of every record: before the record is
// appended, after it is stored but before it is announced, after the response is
// sent, and after its tasks and events are published but before the checkpoint.
func TestServerKilledAtEveryStep(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	for _, at := range []string{"record goes to the journal", "record stored", "record carried out within the engine", "record relayed"} {
		t.Run(at, func(t *testing.T) {
			t.Parallel()
			s := newServer(t, serverConfig{Heartbeat: time.Second, HeartbeatLimit: 30 * time.Second}, rolesYAML+taskKindsYAML+workflowsYAML)
			s.start()
			ledger := filepath.Join(t.TempDir(), "ledger")
			c := newClient(s)
			spawn(t, "worker", workerConfig{Credential: filepath.Join(s.config.Dir, engine.WorkerFile), Ledger: ledger, Dir: t.TempDir()}).waitForLine(t, "ready")
			s.proc.kill()

			s.config.KillAt = at
			stop := s.keepAlive()
			run, held := c.driveChange("one")
			v, h := c.waitDone(run), c.waitDone(held)
			stop()

			if v.Outcome != events.Succeeded || h.Outcome != events.Cancelled {
				t.Errorf("the runs ended %s and %s, want succeeded and cancelled", v.Outcome, h.Outcome)
			}
			if t.Failed() {
				return
			}
			s.proc.kill()
			s.config.KillAt = ""
			s.start()
			records := len(c.verifyRun(run)) + len(c.verifyRun(held))
			assertRanOnce(t, ledger, run, "build", "verify.unit", "verify.lint", "ship", "finally.1")
			// Allow one kill fewer than there are records, because the final record may be
			// stored after the test gets its response.
			if kills := len(s.config.Killed); at != "record relayed" && kills < records-1 {
				t.Errorf("%d kills for %d records of the runs alone: the server was not killed at every step", kills, records)
			}
			t.Logf("%d records, %d kills", records, len(s.config.Killed))
			// Check that the crashes lost no published task or event: a new run must still
			// succeed.
			again, _ := c.driveChange("two")
			if v := c.waitDone(again); v.Outcome != events.Succeeded {
				t.Errorf("the next run ended %s", v.Outcome)
			}
		})
	}
}

// TestWorkerKilledAtEveryStep kills a worker at each step of a task. The next worker
// reruns a repeatable task, and looks up the status of a run-once task. In the end,
// every task is complete and no run-once task has run twice.
func TestWorkerKilledAtEveryStep(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	steps := []string{"make/fetched", "/before attempt.start", "/after attempt.start", "ship/fetched"}
	for _, kind := range []string{"make", "ship"} {
		for _, step := range []string{"before the acknowledgement", "after the acknowledgement", "before the effect", "after the effect",
			"before attempt.finish", "after attempt.finish"} {
			steps = append(steps, kind+"/"+step)
		}
	}
	definitions := rolesYAML + taskKindsYAML
	for i := range steps {
		definitions += fmt.Sprintf(`
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: small-%[1]d}
spec:
  initial: build
  states:
    build: {task: make, pool: p%[1]d, with: {change: x}, retry: {attempts: 3, backoff: 100ms}, next: ship, onFail: broken}
    ship: {task: ship, pool: p%[1]d, with: {change: x}, retry: {attempts: 3, backoff: 100ms}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
`, i)
	}
	s := newServer(t, serverConfig{Heartbeat: 200 * time.Millisecond, HeartbeatLimit: time.Second}, definitions)
	s.start()
	c := newClient(s)
	// Use goroutines instead of parallel subtests, because the server stops when this
	// function returns.
	done := make(chan func(), len(steps))
	for i, step := range steps {
		pool := fmt.Sprintf("p%d", i)
		cred := filepath.Join(t.TempDir(), "worker.json")
		requireNoError(t, c.addPrincipal(events.AddPrincipal{Kind: bus.KindWorker, Name: "w" + pool, Pool: pool}).Write(cred))
		plan := workerConfig{Credential: cred, Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
		var view events.RunView
		c.mustRequest(c.marta, events.VerbStart, events.StartRun{ID: step, Workflow: fmt.Sprintf("small-%d", i)}, &view)
		doomed := plan
		doomed.KillAt = step
		w := spawn(t, "worker", doomed)
		go func() {
			for l := range w.lines {
				if strings.HasPrefix(l, "killed") {
					break
				}
			}
			w.kill()
			done <- func() { spawn(t, "worker", plan) }
		}()
	}
	for range steps {
		(<-done)()
	}
	var list events.RunList
	c.mustRequest(c.admin, events.VerbList, events.ListRuns{}, &list)
	for _, r := range list.Runs {
		v := c.waitDone(r.ID)
		if v.Outcome != events.Succeeded {
			t.Errorf("%s: the run of %s ended %s: %+v", v.Workflow, v.RequestedBy, v.Outcome, v.Path)
		}
		c.verifyRun(r.ID)
	}
}

// The test kills the worker of a run-once task that has no status check.
func TestLostWorker_InconclusiveWithoutStatusCheck(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	s := newServer(t, serverConfig{Heartbeat: 200 * time.Millisecond, HeartbeatLimit: time.Second}, rolesYAML+taskKindsYAML+`
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: rocket}
spec:
  initial: launch
  states:
    launch: {task: blast, with: {change: x}, retry: {attempts: 3, backoff: 100ms}, next: done, onInconclusive: look, onFail: broken}
    look: {approval: {quorum: [{role: releaser, count: 1}], expires: 1h}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
`)
	s.start()
	c := newClient(s)
	plan := workerConfig{Credential: filepath.Join(s.config.Dir, engine.WorkerFile), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir(), KillAt: "blast/after the effect"}
	w := spawn(t, "worker", plan)
	var view events.RunView
	c.mustRequest(c.marta, events.VerbStart, events.StartRun{ID: "1", Workflow: "rocket"}, &view)
	if _, died := w.waitForLine(t, "killed"); !died {
		t.Fatal("the worker was not killed")
	}
	w.kill()
	plan.KillAt = ""
	spawn(t, "worker", plan)
	c.waitForApprovalRequest(view.ID)
	v := c.getRun(view.ID)
	if got := v.Path[0]; got.Outcome != events.Inconclusive || got.Error.Code != events.CodeWorkerLost || !strings.Contains(got.Error.Message, "has not sent a heartbeat for 1s") {
		t.Errorf("launch ended %s: %+v", got.Outcome, got.Error)
	}
	assertRanOnce(t, plan.Ledger, view.ID, "launch")
}

// TestKilledAtRandomMoments kills the engine, the worker, and the NATS server
// (embedded or external) at seeded random times. It then checks every acknowledged
// command against the ledger.
func TestKilledAtRandomMoments(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	plan := serverConfig{Heartbeat: 300 * time.Millisecond, HeartbeatLimit: 3 * time.Second}
	for name, prepare := range map[string]func(testing.TB, serverConfig, string) *server{"NATS in the engine": newServer, "NATS apart": newServerWithExternalNATS} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			random, rounds := seededRand(t, 10)
			s := prepare(t, plan, rolesYAML+taskKindsYAML+workflowsYAML)
			s.start()
			c := newClient(s)
			wp := workerConfig{Credential: s.workerCredentialFile(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
			w := spawn(t, "worker", wp)
			leave := c.startBackgroundLoad(4)
			killed := make(chan string)
			go func() {
				defer close(killed)
				for range rounds {
					time.Sleep(time.Duration(random.IntN(700)) * time.Millisecond) // kill at a random time
					switch n := random.IntN(6); {
					case n < 2:
						w.kill()
						w = spawn(t, "worker", wp)
						killed <- "worker"
					case n < 4 && s.externalNATS != nil:
						s.externalNATS.killAndRestart()
						killed <- "NATS"
					default:
						s.proc.kill()
						s.proc = spawn(t, "server", s.config)
						if _, err := s.waitReady(); err != nil {
							t.Errorf("the server: %v\n%s", err, s.proc.log)
							return
						}
						killed <- "engine"
					}
				}
			}()
			kills := map[string]int{}
			for going := true; going; {
				c.driveChange(fmt.Sprintf("change-%d", c.changeCount()))
				for waiting := true; waiting; {
					select {
					case what, more := <-killed:
						if going, waiting = more, more; more {
							kills[what]++
						}
					default:
						waiting = false
					}
				}
			}
			leave()
			c.checkLedger(wp.Ledger)
			t.Logf("killed %v; %s", kills, c.totals)
		})
	}
}
