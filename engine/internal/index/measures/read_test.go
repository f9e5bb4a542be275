package measures

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const definitions = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w, labels: {change: hotfix}}
spec:
  initial: build
  states:
    build: {task: build, with: {repository: shop.git, commit: c1}, next: production, onFail: stopped}
    production:
      deploy: {environment: production, strategy: canary, artifact: '${{ build.digest }}', steps: [{weight: 10}, {weight: 100}]}
      next: watch
      onFail: stopped
    watch: {wait: {for: 10m}, events: [{event: com.acme.alert, to: back}], next: released}
    back: {compensate: [production], next: stopped, onFail: stopped}
    released: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {local: {}}}
`

// runDriver drives a run's state machine, with one minute between inputs.
type runDriver struct {
	*testing.T
	d       run.Definitions
	state   *run.State
	stored  [][]byte
	elapsed time.Duration
	tasks   map[string]string // ID of the newest task, by path
	// versions is sent to the run with each lock grant. If it is nil, the run reports no
	// deployments, as in earlier releases.
	versions *record.Versions
}

func newRunDriver(t *testing.T) *runDriver {
	set, problems := parse.Over(nil, []parse.File{{Name: "w.yaml", Content: []byte(definitions)}})
	if parse.Failed(problems) {
		t.Fatal(parse.Text(problems))
	}
	cat := set.Catalog()
	c := &runDriver{T: t, d: run.Definitions{Workflow: cat.Workflows["w"], Kinds: cat.Kinds, Now: cat}, tasks: map[string]string{}}
	c.applyInput(record.Input{Kind: record.InStart, By: "ops", Admin: true, Start: &record.Start{Core: run.CoreVersion, Run: "r", Workflow: "w"}})
	return c
}

func (c *runDriver) applyInput(in record.Input) {
	c.Helper()
	v := int64(len(c.stored) + 1)
	in.ID = fmt.Sprint(v)
	tr := run.Step(c.d, c.state, v, in, millisAt(c.elapsed))
	if !tr.Record || tr.Answer.Status != events.StatusApplied {
		c.Fatalf("%s: %+v", in.Kind, tr.Answer)
	}
	state, err := json.Marshal(tr.State)
	if err != nil {
		c.Fatal(err)
	}
	r := record.Record{Aggregate: record.Run, ID: "r", V: v, T: millisAt(c.elapsed), In: in, Answer: tr.Answer, Events: tr.Events, Tasks: tr.Tasks, State: state}
	p, err := r.Encode()
	if err != nil {
		c.Fatal(err)
	}
	c.state, c.stored = tr.State, append(c.stored, p)
	c.elapsed += time.Minute
	for _, task := range tr.Tasks {
		c.tasks[task.State] = task.ID
	}
}

func (c *runDriver) grantEnvironment(n int64, deployment *record.Deployment) {
	c.Helper()
	c.applyInput(record.Input{Kind: record.InGranted, Granted: &record.Granted{Environment: "production", Grant: n, Deployed: deployment, Versions: c.versions}})
}

func (c *runDriver) startTask(path string) {
	c.Helper()
	c.applyInput(record.Input{Kind: record.InAttemptStart, Attempt: &record.Attempt{Task: c.tasks[path], Worker: "w1"}})
}

func (c *runDriver) finishTask(path string, r events.Result) {
	c.Helper()
	c.startTask(path)
	c.applyInput(record.Input{Kind: record.InAttemptFinish, Attempt: &record.Attempt{Task: c.tasks[path], Worker: "w1", Result: &r}})
}

func (c *runDriver) finishBuild() {
	c.Helper()
	c.finishTask("build", events.Result{Outcome: events.Succeeded, Facts: map[string]any{"commit": "c1", "committedAt": "2026-11-01T23:00:00+01:00"},
		Outputs: map[string]any{"digest": "sha256:1", "commit": "c1", "name": "shop", "size": 1, "sbom": "sha256:2", "sbomComponents": 1, "durationMs": 1}})
}

func deployResult(artifact string) events.Result {
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": artifact, "previous": "", "url": "http://p", "instances": 1, "durationMs": 1}}
}

func (c *runDriver) readRun() Run {
	c.Helper()
	r, err := Read(c.stored)
	if err != nil {
		c.Fatal(err)
	}
	for i, d := range r.Deployments {
		if reported := d.ID != ""; reported != (c.versions != nil) {
			c.Errorf("deployment %+v was read from the wrong source", d)
		}
		r.Deployments[i].ID = ""
	}
	return r
}

func minute(n int) int64 { return millisAt(time.Duration(n) * time.Minute) }

// shopDeployment returns the deployment that every test starts.
func shopDeployment(d Deployment) []Deployment {
	d.Environment, d.Artifact, d.Repository, d.Commit, d.Began = "production", "sha256:1", "shop.git", "c1", minute(4)
	return []Deployment{d}
}

func TestRead_DeploymentsAndTimeSpent(t *testing.T) {
	t.Parallel()
	c := newRunDriver(t)       // the run starts at minute 0
	c.finishBuild()            // the build takes minutes 1 and 2
	c.grantEnvironment(1, nil) // the lock is granted at minute 3
	c.finishTask("production", deployResult("sha256:1"))
	c.finishTask("production", deployResult("sha256:1")) // the deployment finishes at minute 7
	got := c.readRun()
	want := Run{ID: "r", V: 8, Workflow: "w", Started: minute(0), Hotfix: true,
		Builds:      []Build{{Repository: "shop.git", Commit: "c1", Artifact: "sha256:1", At: baseTime.Add(-2 * time.Hour).UnixMilli()}},
		Deployments: shopDeployment(Deployment{Served: minute(5), Live: minute(7)}),
		Spent: []Spent{{"build", "", "worker", 60_000}, {"build", "", "task", 60_000}, {"production", "production", "lock", 60_000},
			{"production", "production", "worker", 120_000}, {"production", "production", "task", 120_000}}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRead_DeploymentOutcomes(t *testing.T) {
	t.Parallel()
	failed := events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "unhealthy", Message: "it broke"}, Facts: map[string]any{"undone": true}}
	lost := events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "lost", Message: "nobody knows"}}
	for name, tc := range map[string]struct {
		play func(c *runDriver)
		want Deployment
	}{
		"it failed before it got traffic": {func(c *runDriver) { c.finishTask("production", failed) }, Deployment{}},
		"failed with partial traffic and rolled back": {func(c *runDriver) {
			c.finishTask("production", deployResult("sha256:1")) // starts at minute 4 and finishes at minute 5
			c.finishTask("production", failed)
			c.finishTask("undo.production", deployResult("")) // starts at minute 8 and finishes at minute 9
		}, Deployment{Served: minute(5), Failed: true, Restored: minute(9)}},
		"live, then rolled back by a later state": {func(c *runDriver) {
			c.finishTask("production", deployResult("sha256:1"))
			c.finishTask("production", deployResult("sha256:1")) // the deployment finishes at minute 7
			c.applyInput(record.Input{Kind: record.InSignal, Signal: &record.Signal{Cause: events.Cause{ID: "1", Type: "com.acme.alert"},
				Event: json.RawMessage(`{"specversion":"1.0","id":"1","source":"s","type":"com.acme.alert"}`)}})
			c.grantEnvironment(2, &record.Deployment{Run: "r", Artifact: "sha256:1", Grant: 1})
			c.finishTask("undo.production", deployResult("")) // starts at minute 10 and finishes at minute 11
		}, Deployment{Served: minute(5), Live: minute(7), Failed: true, Restored: minute(11)}},
		"inconclusive": {func(c *runDriver) { c.finishTask("production", lost) }, Deployment{Served: minute(5), Failed: true}},
		"inconclusive until a user unlocked the environment": {func(c *runDriver) {
			c.finishTask("production", lost)
			c.applyInput(record.Input{Kind: record.InFreed, Freed: &record.Granted{Environment: "production", Grant: 1}})
		}, Deployment{Served: minute(5), Failed: true, Restored: minute(6)}},
	} {
		for source, versions := range map[string]*record.Versions{"imported": nil, "reported": {}} {
			t.Run(name+"/"+source, func(t *testing.T) {
				c := newRunDriver(t)
				c.versions = versions
				c.finishBuild()
				c.grantEnvironment(1, nil)
				tc.play(c)
				if diff := cmp.Diff(shopDeployment(tc.want), c.readRun().Deployments); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
			})
		}
	}
}

func TestRead_FailedAfterServingTraffic(t *testing.T) {
	t.Parallel()
	c := newRunDriver(t)
	c.versions = &record.Versions{}
	c.finishBuild()
	c.grantEnvironment(1, nil)
	c.finishTask("production", events.Result{Outcome: events.Failed, Error: &events.TaskError{Code: "crashed", Message: "it crashed"},
		Facts: map[string]any{"undone": true, events.FactServed: true}}) // starts at minute 4 and fails at minute 5
	if diff := cmp.Diff(shopDeployment(Deployment{Served: minute(4), Failed: true, Restored: minute(5)}), c.readRun().Deployments); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRead_InvalidRecord(t *testing.T) {
	t.Parallel()
	c := newRunDriver(t)
	for _, p := range []string{"", "{}", `{"f":99}`, string(c.stored[0][:200])} {
		if _, err := Read([][]byte{c.stored[0], []byte(p)}); err == nil {
			t.Errorf("%q is a record", p)
		}
	}
}
