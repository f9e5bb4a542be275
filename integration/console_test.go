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
const watched = `apiVersion: penstock/v1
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
type told map[string]chan string

func (lines told) Do(ctx context.Context, job *workers.Job) events.Result {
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

func (d *desk) credential(file string) *bus.Credential {
	d.t.Helper()
	cred, err := bus.ReadCredential(filepath.Join(d.dir, file))
	require(d.t, err)
	return cred
}

// startWorker runs an in-process worker until the test ends.
func (d *desk) works(kinds map[string]workers.Handler) {
	d.t.Helper()
	conn, err := bus.Connect(d.t.Context(), d.credential(filepath.Join("data", engine.WorkerFile)))
	require(d.t, err)
	w, err := workers.New(workers.Options{Conn: workers.OnBus(conn), Kinds: kinds, Dir: d.t.TempDir(), DrainTimeout: -1, Log: slog.New(slog.DiscardHandler)})
	require(d.t, err)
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
type way struct {
	*httptest.Server
	closed atomic.Bool
}

func newWay(t testing.TB, to string) *way {
	t.Helper()
	target, err := url.Parse(to)
	require(t, err)
	w := &way{}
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
		w.cut()
		w.Close()
	})
	return w
}

func (w *way) cut() {
	w.closed.Store(true)
	w.CloseClientConnections()
}

// newBrowser starts a browser that can reach only this machine.
func newBrowser(t testing.TB) context.Context {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		missing(t, "browser", "install the package chromium")
	}
	ctx, stop := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox,
		chromedp.StartTimeout(time.Minute), chromedp.Flag("disable-component-update", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	t.Cleanup(stop)
	ctx, stop = chromedp.NewContext(ctx)
	t.Cleanup(stop)
	require(t, chromedp.Do(ctx))
	return ctx
}

// browserUser is a user with a browser window and separate cookies.
type visitor struct {
	t        testing.TB
	ctx      context.Context
	at       string // address of the console
	token    string
	messages iter.Seq2[chromedp.ConsoleMessage, error]
}

func (d *desk) visitor(browser context.Context, at, name string) *visitor {
	d.t.Helper()
	d.types("penstock auth user add " + name + " --out " + name + ".json")
	ctx, leave := chromedp.NewContext(browser, chromedp.WithNewBrowserContext())
	d.t.Cleanup(leave)
	return &visitor{d.t, ctx, at, d.credential(name + ".json").Token, chromedp.Console(ctx)}
}

func (v *visitor) does(steps ...chromedp.Action[chromedp.Void]) {
	v.t.Helper()
	ctx, cancel := context.WithTimeout(v.ctx, time.Minute)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		v.t.Fatalf("%v\n%s", err, v.page())
	}
}

// waitFor waits for a JavaScript condition to be true, even across navigations.
func (v *visitor) until(condition string) {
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
			v.t.Fatalf("not within a minute: %s (%v)\n%s", condition, err, v.page())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// waitForText waits until the page contains text.
func (v *visitor) sees(text string) {
	v.t.Helper()
	v.until(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// click waits for an element and clicks it. It finds and clicks it in one step,
// because the page can change at any time.
func (v *visitor) presses(selector string) {
	v.t.Helper()
	v.until(fmt.Sprintf("(x => !!x?.checkVisibility() && (x.click(), true))(document.querySelector(%q))", selector))
}

func (v *visitor) page() string {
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
func (v *visitor) signsIn(path string) {
	v.t.Helper()
	v.does(chromedp.Navigate(v.at+path), chromedp.SendKeys(chromedp.ID("token"), v.token+"\r"))
	v.until(fmt.Sprintf("location.pathname + location.search === %q && !document.getElementById('token')", path))
}

// consoleErrors returns the errors in the browser console, except those caused by a
// dropped connection.
func (v *visitor) complaints() (list []string) {
	v.t.Helper()
	const last = "that was all"
	v.until(fmt.Sprintf("(console.log(%q), true)", last))
	for m, err := range v.messages {
		require(v.t, err)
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

func TestPeopleStartWatchAndApproveARunInABrowser(t *testing.T) {
	long(t)
	t.Parallel()
	browser := newBrowser(t)
	d := newDesk(t, watched)
	lines := told{"build": make(chan string, 1), "ship": make(chan string)}
	d.works(map[string]workers.Handler{"told": lines})
	way := newWay(t, d.credential(filepath.Join("data", engine.AdminFile)).HTTP)
	marta, ana := d.visitor(browser, way.URL, "marta"), d.visitor(browser, way.URL, "ana")

	marta.signsIn("/workflows/release")

	// The page updates without a reload, which would clear window.mark.
	ana.signsIn("/runs/new?workflow=release")
	ana.does(chromedp.SendKeys(chromedp.ID("in-change"), "prices\r"))
	ana.until("/^.runs.(?!new)/.test(location.pathname) && (window.mark = true)")
	for _, line := range []string{"the first line", "the second line"} {
		lines["build"] <- line
		ana.sees(line)
	}
	close(lines["build"])
	ana.sees("It can be approved by marta.")
	ana.until("window.mark")

	// An author sees an explanation instead of the approve button.
	ana.presses(".pipe a[href*='state=approve']")
	ana.presses("#cannot summary")
	ana.sees("ana wrote this change, and its authors may not approve it")
	ana.until("!document.querySelector('button[value=approve]')")

	run := d.nth("run.started", 1).Run
	marta.does(chromedp.Navigate(way.URL + "/runs/" + run))
	marta.presses("button[value=approve]")
	marta.presses(".sent button[value=withdraw]")
	marta.presses("button[value=approve]")
	marta.sees("State ship") // after the 10-second undo delay

	// Changes made while the page is disconnected appear after it reconnects.
	ana.until("window.mark = true")
	way.cut()
	ana.sees("No connection. This page may be old")
	close(lines["ship"])
	d.nth("run.finished", 1)
	way.closed.Store(false)
	ana.sees("Succeeded.")
	ana.until("window.mark && document.querySelector('.livedot').textContent === 'Live'")

	for name, v := range map[string]*visitor{"marta": marta, "ana": ana} {
		if list := v.complaints(); len(list) > 0 {
			t.Errorf("the browser of %s complains:\n%s", name, strings.Join(list, "\n"))
		}
	}
}

// twoPersonDefinitions is deployDefinitions with an environment that requires a
// second user's approval.
var guarded = strings.NewReplacer("  initial:", "  title: 'version ${{ inputs.artifact }}'\n  initial:", "{target: {own: {}}}", `
  target: {own: {}}
  require: [{name: four eyes, expression: 'approvals.exists(a, a.user != run.requestedBy)', message: somebody else must approve}]
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  roles:
    release-manager: {users: [ana, marta]}
  permissions:
    - {roles: [release-manager], allow: [run.read, run.start, run.approve, run.retry]}`).Replace(deploys)

// fakeDeploy is a task handler that reports success for the requested artifact.
func deployed(_ context.Context, job *workers.Job) events.Result {
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"url": "", "artifact": job.With["artifact"], "previous": "", "instances": 1, "durationMs": 1}}
}

func TestSomebodyRollsBackInABrowserAndSomebodyElseApprovesIt(t *testing.T) {
	long(t)
	t.Parallel()
	browser := newBrowser(t)
	d := newDesk(t, guarded)
	d.works(map[string]workers.Handler{"deploy": workers.HandlerFunc(deployed)})
	at := d.credential(filepath.Join("data", engine.AdminFile)).HTTP
	marta, ana := d.visitor(browser, at, "marta"), d.visitor(browser, at, "ana")
	for i, artifact := range []string{"one", "two"} {
		d.types("penstock run release --input artifact=" + artifact)
		run := d.nth("approval.requested", i+1).Run
		d.types("penstock approve --credential ana.json " + run)
		d.nth("run.finished", i+1)
	}

	marta.signsIn("/environments/production")
	marta.until("/Live.*version two/s.test(document.querySelector('#history li').innerText)")
	marta.presses(`#history a[href*="/rollback?to="]`)
	marta.sees("somebody else must approve")
	marta.does(chromedp.SendKeys(chromedp.ID("reason"), "prices are wrong\r"))

	run := d.nth("run.started", 3).Run
	marta.until(fmt.Sprintf("location.pathname === %q", "/runs/"+run))
	marta.presses(`.say a[href="/environments/production"]`)
	marta.sees("Deployment history")
	marta.until("window.mark = true")

	ana.signsIn("/runs/" + run)
	ana.sees("prices are wrong")
	ana.presses("button[value=approve]")

	marta.sees("An earlier version runs here") // after the 10-second undo delay
	marta.until("window.mark && /Live.*rollback/s.test(document.querySelector('#history li').innerText)")
	marta.until("document.getElementById('told').textContent.includes('An earlier version runs here')") // for screen readers
	if now := d.nth("environment.deployed", 3); now.Artifact != "one" {
		t.Errorf("after the rollback %s is deployed", now.Artifact)
	}
	for name, v := range map[string]*visitor{"marta": marta, "ana": ana} {
		if list := v.complaints(); len(list) > 0 {
			t.Errorf("the browser of %s complains:\n%s", name, strings.Join(list, "\n"))
		}
	}
}
