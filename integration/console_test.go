package integration_test

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
)

// consoleDefinitions defines a workflow whose task output and completion the test
// controls.
const consoleDefinitions = `apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  users:
    ana: {identities: ['git:ana@acme.example']}
  roles:
    release-manager: {users: [ana, marta]}
  permissions:
    - {roles: [release-manager], allow: [run.read, run.start, run.approve]}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: told}
spec: {runs: repeatable, inputs: {change: string}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {change: {type: string}}
  initial: build
  states:
    build: {task: told, with: {change: '${{ inputs.change }}'}, next: approve, onFail: broken}
    approve:
      approval: {quorum: [{role: release-manager, count: 1}], exclude: [authors], expires: 1h}
      next: ship
      onFail: broken
    ship: {task: told, with: {change: '${{ inputs.change }}'}, next: done, onFail: broken}
    done: {final: succeeded}
    broken: {final: failed}
`

// scriptedHandler runs the tasks of consoleDefinitions. It prints the lines sent on
// the current state's channel and succeeds when that channel is closed.
type scriptedHandler map[string]chan string

func (lines scriptedHandler) Do(ctx context.Context, job *workers.Job) events.Result {
	for {
		select {
		case line, more := <-lines[job.State]:
			if !more {
				return events.Result{Outcome: events.Succeeded, Facts: map[string]any{"authors": []any{"ana@acme.example"}}}
			}
			fmt.Fprintln(job.Stdout, line)
		case <-ctx.Done():
			return workers.Interrupted(ctx)
		}
	}
}

func (d *shellEnv) credential(file string) *bus.Credential {
	d.t.Helper()
	cred, err := bus.ReadCredential(filepath.Join(d.dir, file))
	requireNoError(d.t, err)
	return cred
}

// startWorker runs an in-process worker until the test ends.
func (d *shellEnv) startWorker(kinds map[string]workers.Handler) {
	d.t.Helper()
	conn, err := bus.Connect(d.t.Context(), d.credential(filepath.Join("data", engine.WorkerFile)))
	requireNoError(d.t, err)
	w, err := workers.New(workers.Options{Conn: workers.OnBus(conn), Kinds: kinds, Dir: d.t.TempDir(), DrainTimeout: -1, Log: slog.New(slog.DiscardHandler)})
	requireNoError(d.t, err)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	d.t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			d.t.Errorf("the worker ended with: %v", err)
		}
		conn.Close()
	})
}

// flakyProxy is an HTTP proxy between the browser and the engine that can simulate
// an outage.
type flakyProxy struct {
	*httptest.Server
	closed atomic.Bool
}

func newFlakyProxy(t testing.TB, to string) *flakyProxy {
	t.Helper()
	target, err := url.Parse(to)
	requireNoError(t, err)
	w := &flakyProxy{}
	proxy := &httputil.ReverseProxy{ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0), Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Host = r.In.Host
	}}
	w.Server = httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if w.closed.Load() {
			panic(http.ErrAbortHandler) // closes the connection without a response
		}
		proxy.ServeHTTP(out, r)
	}))
	t.Cleanup(func() {
		w.disconnect()
		w.Close()
	})
	return w
}

func (w *flakyProxy) disconnect() {
	w.closed.Store(true)
	w.CloseClientConnections()
}

// newBrowser starts a browser that can reach only this machine.
func newBrowser(t testing.TB) context.Context {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		skipMissingDependency(t, "browser", "install the package chromium")
	}
	ctx, stop := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox,
		chromedp.StartTimeout(time.Minute), chromedp.Flag("disable-component-update", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	t.Cleanup(stop)
	ctx, stop = chromedp.NewContext(ctx)
	t.Cleanup(stop)
	requireNoError(t, chromedp.Do(ctx))
	return ctx
}

// browserUser is a user with a browser window and separate cookies.
type browserUser struct {
	t        testing.TB
	ctx      context.Context
	baseURL  string // address of the console
	token    string
	messages iter.Seq2[chromedp.ConsoleMessage, error]
}

func (d *shellEnv) newBrowserUser(browser context.Context, baseURL, name string) *browserUser {
	d.t.Helper()
	d.runScript("penstock auth user add " + name + " --out " + name + ".json")
	ctx, leave := chromedp.NewContext(browser, chromedp.WithNewBrowserContext())
	d.t.Cleanup(leave)
	return &browserUser{d.t, ctx, baseURL, d.credential(name + ".json").Token, chromedp.Console(ctx)}
}

func (v *browserUser) runActions(steps ...chromedp.Action[chromedp.Void]) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.ctx, time.Minute)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		v.t.Fatalf("%v\n%s", err, v.pageText())
	}
}

// waitFor waits for a JavaScript condition to be true, even across navigations.
func (v *browserUser) waitFor(condition string) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.ctx, time.Minute)
	defer cancel()
	for {
		met, err := chromedp.Run(ctx, chromedp.Evaluate[bool](condition)) // fails during a navigation
		if met {
			return
		}
		select {
		case <-ctx.Done():
			v.t.Fatalf("not within a minute: %s (%v)\n%s", condition, err, v.pageText())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// waitForText waits until the page contains text.
func (v *browserUser) waitForText(text string) {
	v.t.Helper()
	v.waitFor(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// click waits for an element and clicks it. It finds and clicks it in one step,
// because the page can change at any time.
func (v *browserUser) click(selector string) {
	v.t.Helper()
	v.waitFor(fmt.Sprintf("(x => !!x?.checkVisibility() && (x.click(), true))(document.querySelector(%q))", selector))
}

func (v *browserUser) pageText() string {
	ctx, cancel := context.WithTimeout(v.ctx, 10*time.Second)
	defer cancel()
	text, err := chromedp.Run(ctx, chromedp.Evaluate[string]("location.href + '\\n' + document.body.innerText"))
	if err != nil {
		return err.Error()
	}
	return text
}

// signIn opens path, completes the sign-in form, and waits for the redirect back to
// path.
func (v *browserUser) signIn(path string) {
	v.t.Helper()
	v.runActions(chromedp.Navigate(v.baseURL+path), chromedp.SendKeys(chromedp.ID("token"), v.token+"\r"))
	v.waitFor(fmt.Sprintf("location.pathname + location.search === %q && !document.getElementById('token')", path))
}

// consoleErrors returns the errors in the browser console, except those caused by a
// dropped connection.
func (v *browserUser) consoleErrors() (list []string) {
	v.t.Helper()
	const last = "that was all"
	v.waitFor(fmt.Sprintf("(console.log(%q), true)", last))
	for m, err := range v.messages {
		requireNoError(v.t, err)
		if m.Text == last {
			break
		}
		cut := m.Source == "network" && strings.Contains(m.Text, "net::ERR_")
		if !cut && (m.Type == chromedp.ConsoleError || m.IsException() || strings.Contains(m.Text, "Content Security Policy")) {
			list = append(list, m.String())
		}
	}
	return list
}

func TestConsole_StartWatchAndApproveRun(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	browser := newBrowser(t)
	d := newShellEnv(t, consoleDefinitions)
	lines := scriptedHandler{"build": make(chan string, 1), "ship": make(chan string)}
	d.startWorker(map[string]workers.Handler{"told": lines})
	proxy := newFlakyProxy(t, d.credential(filepath.Join("data", engine.AdminFile)).HTTP)
	marta, ana := d.newBrowserUser(browser, proxy.URL, "marta"), d.newBrowserUser(browser, proxy.URL, "ana")

	marta.signIn("/workflows/release")

	// Check that the page updates without reloading. The test sets window.mark, which a
	// reload would clear.
	ana.signIn("/runs/new?workflow=release")
	ana.runActions(chromedp.SendKeys(chromedp.ID("in-change"), "prices\r"))
	ana.waitFor("/^.runs.(?!new)/.test(location.pathname) && (window.mark = true)")
	for _, line := range []string{"the first line", "the second line"} {
		lines["build"] <- line
		ana.waitForText(line)
	}
	close(lines["build"])
	ana.waitForText("Eligible approvers: marta.")
	ana.waitFor("window.mark")

	// An author sees an explanation instead of the approve button.
	ana.click(".pipe a[href*='state=approve']")
	ana.click("#cannot summary")
	ana.waitForText("ana is an author of this change")
	ana.waitFor("!document.querySelector('button[value=approve]')")

	run := d.waitForEvent("run.started", 1).Run
	marta.runActions(chromedp.Navigate(proxy.URL + "/runs/" + run))
	marta.click("button[value=approve]")
	marta.click(".sent button[value=withdraw]")
	marta.click("button[value=approve]")
	marta.waitFor("/the told task/.test(document.querySelector('.say strong').textContent)") // the approval takes effect after the 10-second undo delay

	// Changes made while the page is disconnected appear after it reconnects.
	ana.waitFor("window.mark = true")
	proxy.disconnect()
	ana.waitForText("Disconnected. This page may be out of date")
	close(lines["ship"])
	d.waitForEvent("run.finished", 1)
	proxy.closed.Store(false)
	ana.waitForText("Succeeded.")
	ana.waitFor("window.mark && document.querySelector('.livedot').textContent === 'Live'")

	for name, v := range map[string]*browserUser{"marta": marta, "ana": ana} {
		if list := v.consoleErrors(); len(list) > 0 {
			t.Errorf("the browser of %s complains:\n%s", name, strings.Join(list, "\n"))
		}
	}
}

// twoPersonDefinitions is deployDefinitions with an environment that requires a
// second user's approval.
var twoPersonDefinitions = strings.NewReplacer("  initial:", "  title: 'version ${{ inputs.artifact }}'\n  initial:", "{target: {own: {}}, customTarget: true}", `
  target: {own: {}}
  customTarget: true
  require: [{name: four eyes, expression: 'approvals.exists(a, a.user != run.requestedBy)', message: somebody else must approve}]
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  roles:
    release-manager: {users: [ana, marta]}
  permissions:
    - {roles: [release-manager], allow: [run.read, run.start, run.approve, run.retry]}`).Replace(deployDefinitions)

// fakeDeploy is a task handler that reports success for the requested artifact.
func fakeDeploy(_ context.Context, job *workers.Job) events.Result {
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"url": "", "artifact": job.With["artifact"], "previous": "", "instances": 1, "durationMs": 1}}
}

func TestConsole_RollbackNeedsSecondApprover(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	browser := newBrowser(t)
	d := newShellEnv(t, twoPersonDefinitions)
	d.startWorker(map[string]workers.Handler{"deploy": workers.HandlerFunc(fakeDeploy)})
	at := d.credential(filepath.Join("data", engine.AdminFile)).HTTP
	marta, ana := d.newBrowserUser(browser, at, "marta"), d.newBrowserUser(browser, at, "ana")
	for i, artifact := range []string{"one", "two"} {
		d.runScript("penstock run release --input artifact=" + artifact)
		run := d.waitForEvent("approval.requested", i+1).Run
		d.runScript("penstock approve --credential ana.json " + run)
		d.waitForEvent("run.finished", i+1)
	}

	marta.signIn("/environments/production")
	marta.waitFor("/Live.*version two/s.test(document.querySelector('#history tbody tr').innerText)")
	marta.click(`#history a[href*="/rollback?to="]`)
	marta.waitForText("somebody else must approve")
	marta.runActions(chromedp.SendKeys(chromedp.ID("reason"), "prices are wrong\r"))

	run := d.waitForEvent("run.started", 3).Run
	marta.waitFor(fmt.Sprintf("location.pathname === %q", "/runs/"+run))
	marta.click(`.say a[href="/environments/production"]`)
	marta.waitForText("Deployment history")
	marta.waitFor("window.mark = true")

	ana.signIn("/runs/" + run)
	ana.waitForText("prices are wrong")
	ana.click("button[value=approve]")

	marta.waitForText("An earlier version is live") // the rollback starts after the 10-second undo delay
	marta.waitFor("window.mark && /Live.*rollback/s.test(document.querySelector('#history tbody tr').innerText)")
	marta.waitFor("document.getElementById('told').textContent.includes('An earlier version is live')") // the result must also be announced to screen readers
	if now := d.waitForEvent("environment.deployed", 3); now.Artifact != "one" {
		t.Errorf("after the rollback %s is deployed", now.Artifact)
	}
	for name, v := range map[string]*browserUser{"marta": marta, "ana": ana} {
		if list := v.consoleErrors(); len(list) > 0 {
			t.Errorf("the browser of %s complains:\n%s", name, strings.Join(list, "\n"))
		}
	}
}
