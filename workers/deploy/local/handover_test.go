//go:build unix

package local_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// addHandoverRoutes adds /echo, which upgrades the connection and echoes it, and
// /forwarded, which returns X-Forwarded-For.
func addHandoverRoutes(mux *http.ServeMux) {
	mux.HandleFunc("/echo", func(w http.ResponseWriter, _ *http.Request) {
		if c, in, err := http.NewResponseController(w).Hijack(); err == nil {
			defer c.Close()
			io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			io.Copy(c, in)
		}
	})
	mux.HandleFunc("/forwarded", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Values("X-Forwarded-For")) })
}

// abandonHandover is a new supervisor that crashes after it has received the offer.
func abandonHandover(dir string) {
	if c, err := socketSite(dir).Dial(context.Background()); err == nil {
		io.WriteString(c, "POST /v1/handover HTTP/1.1\r\nHost: supervisor\r\n\r\n")
		bufio.NewReader(c).ReadString('\n')
	}
	fmt.Println("out of memory")
	os.Exit(1)
}

// useSupervisor makes the worker start its supervisors with command.
func (b *fixture) useSupervisor(command ...string) {
	b.driver = local.New(local.Options{Dir: b.root, Command: command})
	b.handler = deploy.New(map[string]deploy.Driver{"local": b.driver})
}

// upgrade gives the worker a newer build: a later copy of this binary.
func (b *fixture) upgrade() {
	b.t.Helper()
	newer := filepath.Join(b.root, fmt.Sprintf("penstock-%d", b.grant))
	// A file that this process wrote could not be run while a parallel test forks.
	if out, err := exec.Command("cp", executable(b.t), newer).CombinedOutput(); err != nil {
		b.t.Fatalf("%v: %s", err, out)
	}
	b.useSupervisor(newer, "supervise")
}

func executable(t *testing.T) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return self
}

func (b *fixture) mustDo(j *workers.Job) events.Result {
	b.t.Helper()
	r := b.handler.Do(b.t.Context(), j)
	if r.Outcome != events.Succeeded {
		b.t.Fatalf("%s: %s", j.ID, failure(r))
	}
	return r
}

// handOver upgrades the worker and runs a deployment that fails, which leaves the live
// release with the new supervisor.
func (b *fixture) handOver() (before, after local.State) {
	b.t.Helper()
	before = b.status()
	b.upgrade()
	r := b.deploy("blue-green", fmt.Sprint("broken", b.grant), "crash")
	if after = b.status(); !isUndone(r) || after.Supervisor == before.Supervisor {
		b.t.Fatalf("supervisor %d was not replaced: %s", before.Supervisor, failure(r))
	}
	if !slices.Equal(pids(before)[1:], pids(after)[1:]) || before.URL != after.URL {
		b.t.Fatalf("the instances or the port changed: %+v, then %+v", before, after)
	}
	return before, after
}

func (b *fixture) isOutdated() bool { return b.driver.Targets()[0].SupervisorOutdated }

// connection is one HTTP/1 connection, which is never replaced by another.
type connection struct {
	net.Conn
	t  *testing.T
	in *bufio.Reader
}

func dial(t *testing.T, url string) *connection {
	t.Helper()
	c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &connection{c, t, bufio.NewReader(c)}
}

func (c *connection) send(request, rest string) *http.Response {
	c.t.Helper()
	fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: shop\r\n%s", request, rest)
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		c.t.Fatalf("%s: %v", request, err)
	}
	return resp
}

func (c *connection) expectEcho() {
	c.t.Helper()
	io.WriteString(c, "ping\n")
	if got, err := c.in.ReadString('\n'); got != "ping\n" {
		c.t.Errorf("the upgraded connection returned %q, %v", got, err)
	}
}

func bodyOf(resp *http.Response) string {
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// startPosts sends POST requests that the client cannot retry, until stop is called.
func startPosts(t *testing.T, url string, transport *http.Transport) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		defer transport.CloseIdleConnections()
		for c := (&http.Client{Transport: transport}); ctx.Err() == nil; time.Sleep(time.Millisecond) { // paces the load
			resp, err := c.Post(url, "text/plain", io.MultiReader(strings.NewReader("order")))
			if err != nil {
				t.Errorf("POST: %v", err)
			} else if body := bodyOf(resp); body != "v1" && body != "v2" {
				t.Errorf("POST: %s %s", resp.Status, body)
			}
		}
	})
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

func TestHandover_FailsNoRequest(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	b.target["instances"], b.target["drain"] = 2, "2m"
	url := b.mustDeploy("blue-green", "v1", "ok")
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	gate := filepath.Join(t.TempDir(), "gate")
	streaming := dial(t, url)
	stream := streaming.send("GET /hold?file="+gate, "\r\n")
	socket := dial(t, url)
	socket.send("GET /echo", upgrade)
	idle, idleUntilUpgrade, idleUntilV2 := dial(t, url), dial(t, url), dial(t, url)
	for _, c := range []*connection{idle, idleUntilUpgrade, idleUntilV2} {
		bodyOf(c.send("GET /", "\r\n"))
	}
	h2c := &http.Transport{Protocols: new(http.Protocols)}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	stopLoad, stopH2C := startLoad(t, url), startPosts(t, url, h2c)
	stopNew := startPosts(t, url, &http.Transport{DisableKeepAlives: true})

	first, _ := b.handOver()
	second, _ := b.handOver() // the instances' parent is now two supervisors back
	socket.expectEcho()
	resp := idle.send("POST /forwarded", "X-Forwarded-For: 192.0.2.1\r\nContent-Length: 2\r\n\r\nhi")
	if body := bodyOf(resp); body != "[192.0.2.1, 127.0.0.1]" || !resp.Close || resp.Header.Get(local.HeaderVersion) != b.digest("v1") {
		t.Errorf("an idle connection got %q with %v; closing: %v", body, resp.Header, resp.Close)
	}
	idleUntilUpgrade.send("GET /echo", upgrade)
	idleUntilUpgrade.expectEcho()
	idleUntilUpgrade.Close()

	result := make(chan events.Result, 1)
	j := b.job("blue-green", "v2", "ok")
	go func() { result <- b.handler.Do(t.Context(), j) }()
	eventually(t, "v1 drains the two requests from before the handover", func() bool {
		st := b.status()
		return st.Live.Artifact == b.digest("v2") && st.Groups[0].InFlight == 2
	})
	socket.expectEcho()
	socket.Close()
	os.WriteFile(gate, nil, 0o600)
	if got := bodyOf(stream); got != "v1\nend" {
		t.Errorf("the stream returned %q", got)
	}
	if r := <-result; r.Outcome != events.Succeeded {
		t.Error(failure(r))
	}
	if got := bodyOf(idleUntilV2.send("GET /", "\r\n")); got != "v2" {
		t.Errorf("an idle connection got %q after the deployment", got)
	}
	stopH2C()
	stopNew()
	if sent, failed := stopLoad(); len(failed) > 0 {
		t.Errorf("%d of %d requests failed: %q", len(failed), sent, failed)
	}
	streaming.Close()
	eventually(t, "the earlier supervisors and v1 have exited", func() bool {
		return !slices.ContainsFunc(append(pids(first), second.Supervisor), alive)
	})
}

func TestHandover_KeepsSupervising(t *testing.T) {
	t.Setenv("TEST_DSN", "hunter2-one")
	b := newFixture(t)
	b.target["sticky"], b.target["workers"] = true, map[string]any{"mail": map[string]any{"args": []string{"mail"}}}
	j := b.job("recreate", "v1", "ok")
	j.Environment.Secrets, j.With["env"] = map[string]string{"db": "env:TEST_DSN"}, map[string]any{"DATABASE_URL": "secret:db"}
	url := b.mustDo(j).Outputs["url"].(string)
	cookie := dial(t, url).send("GET /", "Connection: close\r\n\r\n").Cookies()[0]
	os.Unsetenv("TEST_DSN")
	before, after := b.handOver()

	if got := dial(t, url).send("GET /print", "Connection: close\r\nCookie: "+cookie.Name+"="+cookie.Value+"\r\n\r\n").Cookies(); len(got) > 0 {
		t.Errorf("the session was moved: %v", got)
	}
	eventually(t, "the output is logged without the secret, and can be searched", func() bool {
		found, err := b.driver.Match(t.Context(), deploy.Request{Environment: "shop", Artifact: b.digest("v1")}, `connects to \*\*\*`, time.Minute)
		return err == nil && found.New != nil && *found.New > 0
	})
	get(t, url+"/exit")
	eventually(t, "the instance is restarted", func() bool { return pids(b.status())[1] != pids(after)[1] && get(t, url) == "v1" })
	if got := environment(t, url)["DATABASE_URL"]; got != "hunter2-one" {
		t.Errorf("the restarted instance has the secret %q", got)
	}

	syscall.Kill(before.Supervisor, syscall.SIGKILL) // the parent of the background worker
	eventually(t, "the background worker is restarted", func() bool { return pids(b.status())[2] != pids(after)[2] })
	if alive(pids(after)[2]) {
		t.Error("the background worker runs twice")
	}
}

func TestHandover_InstancesEndWithTheNewSupervisor(t *testing.T) {
	for name, end := range map[string]func(b *fixture){
		"killed": func(b *fixture) { syscall.Kill(b.status().Supervisor, syscall.SIGKILL) },
		"down":   func(b *fixture) { local.Down(b.t.Context(), b.dir()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t)
			b.mustDeploy("blue-green", "v1", "ok")
			before, _ := b.handOver()
			end(b)
			eventually(t, "all have exited", func() bool { return !slices.ContainsFunc(pids(before), alive) })
			b.mustDeploy("blue-green", "v2", "ok")
		})
	}
}

func TestReplacement_OnlyByANewerDeployment(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	stale := b.job("blue-green", "v0", "ok")
	b.mustDeploy("blue-green", "v1", "ok")
	b.mustDeploy("blue-green", "v2", "ok")
	supervisor := b.status().Supervisor
	expectKept := func(by string) {
		t.Helper()
		if b.status().Supervisor != supervisor {
			t.Fatalf("%s replaced the supervisor", by)
		}
	}
	step := func(n, weight int) {
		t.Helper()
		j := b.job("canary", "v3", "ok")
		j.ID, j.With["step"], j.With["weight"] = fmt.Sprint("step-", n), n, weight
		b.mustDo(j)
	}
	if b.isOutdated() {
		t.Error("the worker's own build is outdated")
	}
	b.upgrade()
	newer := b.handler
	if !b.isOutdated() {
		t.Error("the supervisor is not reported as outdated")
	}
	b.handler.Do(t.Context(), stale)
	expectKept("a stale task")
	b.settle(t.Context(), "task-v2")
	expectKept("a status task")
	b.mustDo(b.undoJob("blue-green", b.digest("v1"), "v2"))
	expectKept("an undo")
	rollback := b.job("blue-green", "v2", "ok")
	rollback.ID, rollback.Redeploy = "rollback", events.KindRollback
	b.mustDo(rollback)
	expectKept("a rollback")

	b.useSupervisor()
	step(1, 20)
	b.handler = newer
	step(2, 100)
	expectKept("the next step of a canary")

	b.useSupervisor()
	sick, superseded := b.job("blue-green", "v4", "sick"), make(chan events.Result)
	go func(h workers.Handler) { superseded <- h.Do(t.Context(), sick) }(b.handler)
	eventually(t, "v4 is being deployed", func() bool { return len(b.status().Deploying) > 0 })
	b.handler = newer
	b.mustDeploy("blue-green", "v5", "ok")
	<-superseded
	expectKept("a deployment that supersedes another")

	b.mustDeploy("recreate", "v6", "ok")
	if b.status().Supervisor == supervisor {
		t.Fatal("a deployment did not replace the supervisor")
	}
	supervisor = b.status().Supervisor
	b.useSupervisor()
	b.mustDeploy("blue-green", "v7", "ok")
	expectKept("an older worker")
}

func TestReplacement_NewSupervisorFails(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	url := b.mustDeploy("blue-green", "v1", "ok")
	before := b.status()
	b.upgrade()
	b.useSupervisor(filepath.Join(b.root, "penstock-1"), "abandon-handover")
	stop := startLoad(t, url)
	b.deploy("blue-green", "broken", "crash")
	if _, failed := stop(); len(failed) > 0 || !slices.Equal(pids(b.status()), pids(before)) || !strings.Contains(b.note.String(), "out of memory") {
		t.Errorf("failed requests: %q; processes: %v, then %v", failed, pids(before), pids(b.status()))
	}
	get(t, url+"/exit")
	eventually(t, "the instance is restarted", func() bool { return pids(b.status())[1] != pids(before)[1] && get(t, url) == "v1" })
	b.mustDeploy("blue-green", "v2", "ok")
}
