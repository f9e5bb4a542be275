package integration_test

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// onCallDefinitions has three services. The shop is built from a repository, payments
// need a release manager, and search is released as a canary.
const onCallDefinitions = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {oncall: {users: [li]}, release-manager: {users: [marta]}, shop: {users: [ana]}}
  permissions:
    - {roles: [oncall], allow: ['*']}
    - {roles: [release-manager], allow: [run.approve, run.read]}
    - {roles: [shop], allow: [environment.hold], environments: ['shop-*']}
---
{apiVersion: penstock/v1, kind: Environment, metadata: {name: shop-staging, labels: {service: shop, stage: staging}}, spec: {config: {replicas: 1}}}
---
{apiVersion: penstock/v1, kind: Environment, metadata: {name: shop-production, labels: {service: shop, stage: production}}, spec: {config: {replicas: 6}}}
---
{apiVersion: penstock/v1, kind: Environment, metadata: {name: search-production, labels: {service: search, stage: production}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: pay-production, labels: {service: pay, stage: production}}
spec:
  breakGlass: {roles: [oncall], reviewWithin: 24h}
  require: [{name: release manager, expression: 'approvals.exists(a, "release-manager" in a.roles)', message: a release manager must approve}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  inputs: {repository: {type: string}, commit: {type: string}, promote: {type: bool, default: false}}
  initial: build
  states:
    build: {task: build, with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}', command: [cp, app, out], artifact: out}, next: staging}
    staging: {deploy: {environment: shop-staging, strategy: recreate, artifact: '${{ build.digest }}'}, transitions: [{when: outcome == "succeeded" && inputs.promote, to: production}, {when: outcome == "succeeded", to: done}]}
    production: {deploy: {environment: shop-production, strategy: recreate, artifact: '${{ build.digest }}'}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: pay}
spec:
  inputs: {artifact: {type: string}}
  initial: approve
  states:
    approve: {approval: {environments: [pay-production], binds: [inputs.artifact], expires: 1d}, next: production}
    production: {deploy: {environment: pay-production, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: search-direct}
spec:
  inputs: {artifact: {type: string}}
  initial: production
  states:
    production: {deploy: {environment: search-production, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done}
    done: {final: succeeded}
`

// canaryWorkflow is a canary with a name, a length of its analysis, a pass rule and the
// state that follows an inconclusive result.
const canaryWorkflow = `---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: %s}
spec:
  inputs: {artifact: {type: string}}
  initial: production
  states:
    production:
      deploy:
        environment: search-production
        strategy: canary
        artifact: '${{ inputs.artifact }}'
        steps: [{weight: 25}, {analyze: %s}, {weight: 100}]
        analysis: [{name: errors, query: {command: measure}, every: 1s, pass: %s, fail: value > 0.5}]
      next: done
      onInconclusive: after
    after: %s
    done: {final: succeeded}
`

// onCallFixture is a server with onCallDefinitions and workers.
type onCallFixture struct {
	*shellEnv
	versions int
}

func newOnCallFixture(t *testing.T) *onCallFixture {
	f := &onCallFixture{shellEnv: newShellEnv(t, onCallDefinitions+
		fmt.Sprintf(canaryWorkflow, "search-running", "1h", "value < 0.05", "{final: failed}")+
		fmt.Sprintf(canaryWorkflow, "search-inconclusive", "1s", "value < 0.001", "{approval: {quorum: [{role: release-manager, count: 1}], binds: [inputs.artifact], expires: 1d}, next: done}")+
		fmt.Sprintf(canaryWorkflow, "search-abandoned", "1s", "value < 0.001", "{final: failed}"))}
	var samples atomic.Int64
	f.startScript("penstock worker --work-dir work --kinds build")
	var live sync.Map // the artifact that has all traffic, by environment
	deploy := func(ctx context.Context, job *workers.Job) events.Result {
		result := fakeDeploy(ctx, job)
		if previous, ok := live.Load(job.Environment.Name); ok {
			result.Outputs["previous"] = previous
		}
		if fmt.Sprint(job.With["weight"]) != "25" {
			live.Store(job.Environment.Name, job.With["artifact"])
		}
		return result
	}
	f.startWorker(map[string]workers.Handler{"deploy": workers.HandlerFunc(deploy), "sample": workers.HandlerFunc(func(context.Context, *workers.Job) events.Result {
		return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"value": 0.02 + 0.01*math.Sin(float64(samples.Add(1))), "baseline": 0.01}}
	})})
	return f
}

// startVersion starts a workflow with a new artifact, and returns the run and the artifact.
func (f *onCallFixture) startVersion(workflow string) (run, artifact string) {
	f.versions++
	artifact = "sha256:" + strings.Repeat(fmt.Sprintf("%02x", 160+f.versions), 32)
	var r events.RunView
	f.request(events.VerbStart, events.StartRun{ID: artifact, Workflow: workflow, Inputs: map[string]any{"artifact": artifact}}, &r)
	return r.ID, artifact
}

func (f *onCallFixture) request(verb string, request, result any) {
	f.t.Helper()
	_, err := f.conn.Request(f.t.Context(), verb, request, result)
	requireNoError(f.t, err)
}

// awaitRunEvent waits for the nth event of a type in a run.
func (f *onCallFixture) awaitRunEvent(run, typ string, n int) (found events.Happening) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	err := f.conn.Follow(ctx, bus.FollowOptions{Types: []string{typ}, After: 1}, func(_ context.Context, e *events.Event) error {
		h, err := events.DecodeHappening(e)
		if err == nil && h.Run == run {
			if n--; n == 0 {
				found = *h
				cancel()
			}
		}
		return err
	})
	if n > 0 {
		f.t.Fatalf("run %s has no event %s: %v\n%s", run, typ, err, f.runScript("penstock why "+run))
	}
	return found
}

func (f *onCallFixture) environment(name string) events.EnvironmentView {
	f.t.Helper()
	var list events.Environments
	f.request(events.VerbEnvironments, events.ListEnvironments{Environment: name}, &list)
	return list.Environments[0]
}

// assertLive checks that an artifact is the only version in an environment.
func (f *onCallFixture) assertLive(t *testing.T, name, artifact string) {
	t.Helper()
	if e := f.environment(name); len(e.Live) != 1 || e.Live[0].Artifact != artifact || e.Canary != nil {
		t.Errorf("%s runs %+v with the canary %+v, want only %s", name, e.Live, e.Canary, artifact)
	}
}

// holdReasons returns the reasons of all holds, as "environment: reason".
func (f *onCallFixture) holdReasons() string {
	var list events.Environments
	f.request(events.VerbEnvironments, nil, &list)
	var reasons []string
	for _, e := range list.Environments {
		for _, h := range e.Holds {
			reasons = append(reasons, e.Name+": "+h.Reason)
		}
	}
	return strings.Join(reasons, ", ")
}

// doJob is like browserUser.doJob, and reports the fixture's failures to the subtest.
func (f *onCallFixture) doJob(parent *testing.T, user *browserUser, name string, steps func(t *testing.T, j *consoleJob)) {
	user.doJob(parent, name, func(t *testing.T, j *consoleJob) {
		f.t = t
		defer func() { f.t = parent }()
		steps(t, j)
	})
}

func (j *consoleJob) openEnvironment(name string) {
	j.t.Helper()
	j.clickNav("Environments")
	j.click(`a.cell[href="/environments/` + name + `"]`)
}

func (j *consoleJob) currentRun() string {
	return strings.TrimPrefix(evaluate[string](j, "location.pathname"), "/runs/")
}

func TestConsoleJobs_OnCall(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	browser, f := newBrowser(t), newOnCallFixture(t)
	url := f.credential(filepath.Join("data", engine.AdminFile)).HTTP
	li, marta := f.newBrowserUser(browser, url, "li"), f.newBrowserUser(browser, url, "marta")
	testCompareJob(t, f, marta)
	testRollbackJob(t, f, li)
	testCanaryJob(t, f, li)
	testHoldJob(t, f, li)
}

func testCompareJob(t *testing.T, f *onCallFixture, marta *browserUser) {
	repo := workertest.NewRepo(t)
	commit := func(subject string) string { return repo.Commit(subject, map[string]string{"app": subject}) }
	release := func(commit string, promote bool) {
		f.runScript(fmt.Sprintf("penstock run shop --wait -i repository=%s -i commit=%s -i promote=%t", repo.Dir, commit, promote))
	}
	compare := func(name, summary string, details ...string) {
		f.doJob(t, marta, name, func(t *testing.T, j *consoleJob) {
			j.clickNav("Environments")
			j.screenshot("environments-" + name)
			j.clickText(".chips a", "Behind or different 1")
			j.clickText(".envs a", summary)
			for _, text := range details {
				j.waitForText(text)
			}
			j.screenshot("compare-" + name)
		})
	}
	first := commit("Open the shop")
	release(first, true)
	commit("Add gift cards")
	commit("Round totals to the cent")
	newest := commit("Show <b>delivery</b> dates")
	release(newest, false)
	compare("behind", "3 commits behind shop-staging", "Add gift cards", "Show <b>delivery</b> dates", "config replicas")

	release(newest, true)
	f.runScript("penstock rollback shop-production --wait")
	compare("rolled-back", "3 commits behind shop-staging", "Round totals to the cent")

	repo.Git("checkout", "-q", "-b", "hotfix", first)
	release(commit("Fix the cart"), true)
	repo.Git("checkout", "-q", "-b", "next", newest)
	release(commit("Add wish lists"), false)
	compare("diverged", "Differs from shop-staging, order unknown", "The commits have diverged")
}

func testRollbackJob(t *testing.T, f *onCallFixture, li *browserUser) {
	release := func() string {
		run, artifact := f.startVersion("pay")
		f.awaitRunEvent(run, "approval.requested", 1)
		f.runScript("penstock approve --credential marta.json " + run)
		f.awaitRunEvent(run, "run.finished", 1)
		return artifact
	}
	good := release()
	assertOverridden := func(t *testing.T, run string) {
		if h := f.awaitRunEvent(run, "run.finished", 1); h.Outcome != events.Succeeded {
			t.Errorf("the rollback ended as %s", h.Outcome)
		}
		var r events.RunView
		f.request(events.VerbGet, events.GetRun{Run: run}, &r)
		if g := r.Glass; len(g) != 1 || g[0].By != "li" || g[0].Environment != "pay-production" || g[0].Reason != "payments fail" {
			t.Errorf("the overrides are %+v", g)
		}
		f.assertLive(t, "pay-production", good)
	}
	f.doJob(t, li, "with the override", func(t *testing.T, j *consoleJob) {
		release()
		j.openEnvironment("pay-production")
		j.clickText(".title a", "Roll back")
		j.fill("#reason", "payments fail")
		j.screenshot("rollback")
		j.clickText("button", "Approve and roll back with emergency override")
		assertOverridden(t, j.currentRun())
	})
	f.doJob(t, li, "override a waiting rollback", func(t *testing.T, j *consoleJob) {
		bad := release()
		j.openEnvironment("pay-production")
		j.clickText(".title a", "Roll back")
		j.fill("#reason", "payments fail")
		j.clickText("button", "Request the rollback")
		run := j.currentRun()
		j.waitForText("Not rolled back yet")
		j.screenshot("rollback-waiting-run")
		f.assertLive(t, "pay-production", bad)

		j.openHome()
		j.openEnvironment("pay-production")
		j.waitForText("Not rolled back yet")
		j.screenshot("rollback-waiting")
		j.clicks = 0 // the user has come back, and starts another job here
		j.clickText("a", "Open the rollback")
		j.clickText("summary", "Emergency override")
		j.fill("#glass-reason", "payments fail")
		j.click("button[value=glass]")
		j.waitForText("Not rolled back yet") // the workflow's approval state still needs one approval, now from anyone
		f.runScript("penstock approve --credential li.json " + run)
		assertOverridden(t, run)
	})
}

func testCanaryJob(t *testing.T, f *onCallFixture, li *browserUser) {
	run, live := f.startVersion("search-direct")
	f.awaitRunEvent(run, "run.finished", 1)
	for _, c := range []struct{ name, event, status, verdict string }{
		{"running", "deployment.step", "Canary: 25% of traffic", "None yet"},
		{"inconclusive", "approval.requested", "Inconclusive canary: 25% of traffic", "Verdict: Inconclusive"},
		{"abandoned", "run.finished", "Abandoned canary: 25% of traffic", "Verdict: Inconclusive"},
	} {
		f.doJob(t, li, c.name, func(t *testing.T, j *consoleJob) {
			run, _ := f.startVersion("search-" + c.name)
			f.awaitRunEvent(run, c.event, 1)
			j.clickNav("Environments")
			j.waitForText(c.status)
			j.click(`a.cell[href="/environments/search-production"]`)
			j.waitFor(fmt.Sprintf("(text => text.includes(%q) && text.includes(%q))(document.getElementById('canary').textContent)", c.status, c.verdict))
			j.waitFor("!!document.querySelector('.chart .axis') && !!document.querySelector('.chart .legend')")
			j.screenshot("canary-" + c.name)
			j.clickText("#canary .btn", "Abort canary…")
			if c.name == "abandoned" {
				j.fill("#reason", "too slow")
				j.screenshot("canary-abort-abandoned")
				j.clickText("button", "Roll back search-production")
				run = j.currentRun()
			} else {
				j.fill("#abort-reason", "too slow")
				j.screenshot("canary-abort")
				j.clickText("button", "Abort canary")
				f.awaitRunEvent(run, "effect.undone", 1)
			}
			f.awaitRunEvent(run, "run.finished", 1)
			j.runActions(chromedp.Navigate(j.baseURL + "/environments/search-production"))
			j.waitFor("!document.getElementById('canary') && document.body.innerText.includes('Unlocked')")
			f.assertLive(t, "search-production", live)
		})
	}
}

func testHoldJob(t *testing.T, f *onCallFixture, li *browserUser) {
	f.runScript("penstock environments hold pay-production --reason audit")
	f.doJob(t, li, "hold and release", func(t *testing.T, j *consoleJob) {
		j.clickNav("Environments")
		j.clickText("a", "Hold or release")
		j.fill("#reason", "outage")
		j.screenshot("holds")
		j.clickText("button", "Hold 3 environments")
		j.waitForText("Held 3 environments")
		if got, want := f.holdReasons(), "pay-production: audit, pay-production: outage, search-production: outage, shop-production: outage"; got != want {
			t.Errorf("the holds are %q, want %q", got, want)
		}
		j.screenshot("holds-placed")

		j.openHome()
		j.clicks = 0 // releasing is a job of its own
		j.clickNav("Environments")
		j.screenshot("environments-held")
		j.clickText("a", "Hold or release")
		j.clickText("button", "Release 3 environments")
		j.waitForText("Other holds still block 1 environment")
		if got := f.holdReasons(); got != "pay-production: audit" {
			t.Errorf("after the release, the holds are %q", got)
		}
	})
}

func TestHold_Group(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	definitions := onCallDefinitions
	for i := range 500 {
		definitions += fmt.Sprintf("---\n{apiVersion: penstock/v1, kind: Environment, metadata: {name: store%d, labels: {stage: store}}}\n", i)
	}
	f := &onCallFixture{shellEnv: newShellEnv(t, definitions)}
	f.runScript("penstock auth user add ana --out ana.json")
	check := func(command, holds string, wants ...string) string {
		t.Helper()
		out := f.runScript(strings.TrimSpace(command) + " && echo exit 0 || echo exit $?")
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("%s\ndoes not print %q:\n%s", command, want, out)
			}
		}
		if got := f.holdReasons(); got != holds {
			t.Fatalf("after %s\nthe holds are %q, want %q", command, got, holds)
		}
		return out
	}
	const env, audit = "penstock environments ", "pay-production: audit"
	check(env+"hold pay-production -m audit", audit, "pay-production is on hold", "exit 0")
	check(env+"hold '*-prod' -m typo", audit, `no environment matches "*-prod"`, "exit 3")
	check(env+"hold --label stage=prod -m typo", audit, "stage=prod", "exit 3")
	check(env+"hold '*-production'", audit, "requires a reason", "exit 2")
	check(env+"hold -m nothing", audit, "requires ENVIRONMENT", "exit 2")
	check(env+"unhold '*'", audit, "nothing was released", "exit 1")

	const sale = audit + ", shop-production: sale"
	check(env+"hold '*-production' -m sale --credential ana.json", sale, "could not hold 2 of 3 environments: pay-production and search-production", "exit 4")
	const incident = "incident in progress"
	all := audit + ", pay-production: " + incident + ", search-production: " + incident + ", shop-production: sale, shop-production: " + incident
	out := check(docsSnippet(t, "on-call.md", "sh hold", 0), all, "admin: audit", "exit 0")
	id := regexp.MustCompile(events.GroupHoldPrefix + `\w+`).FindString(out)
	check(env+"unhold 'pay-*' --credential ana.json --hold "+id, all, "could not release 1 of 1 environment: pay-production", "exit 4")
	check(docsSnippet(t, "on-call.md", "sh release", 0), sale, "ana: sale", "other holds still block 2 environments", "exit 0")
	check(docsSnippet(t, "on-call.md", "sh release", 0), sale, "nothing was released", "exit 1")

	f.runScript(env + "hold --label stage=store -m inventory")
	if n := strings.Count(f.holdReasons(), "inventory"); n != 500 {
		t.Errorf("%d stores are held", n)
	}
	check(env+"unhold 'store*'", sale, "exit 0")
}
