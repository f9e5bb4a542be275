package integration_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// tcpProxy forwards connections to a server and can simulate a network outage.
type tcpProxy struct {
	listener     net.Listener
	target       string
	mu           sync.Mutex
	disconnected bool
	conns        map[net.Conn]bool
}

func newTCPProxy(t testing.TB, to string) *tcpProxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	requireNoError(t, err)
	c := &tcpProxy{listener: l, target: to, conns: map[net.Conn]bool{}}
	t.Cleanup(func() { l.Close(); c.disconnect() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			go c.forward(in)
		}
	}()
	return c
}

func (c *tcpProxy) forward(in net.Conn) {
	defer in.Close()
	out, err := net.Dial("tcp", c.target)
	if err != nil {
		return
	}
	defer out.Close()
	c.mu.Lock()
	if c.disconnected {
		c.mu.Unlock()
		return
	}
	c.conns[in], c.conns[out] = true, true
	c.mu.Unlock()
	go func() {
		_, _ = io.Copy(in, out) // returns when either connection is closed
		in.Close()
	}()
	_, _ = io.Copy(out, in)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.conns, in)
	delete(c.conns, out)
}

// disconnect closes all connections and drops new ones.
func (c *tcpProxy) disconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disconnected = true
	for conn := range c.conns {
		conn.Close()
	}
}

func (c *tcpProxy) reconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disconnected = false
}

// Three engines and a worker share one NATS server. While users start, approve, and
// cancel runs, one engine is restarted, and another is disconnected and reconnected.
func TestEngineFailover_UnderLoad(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	s := newServerWithExternalNATS(t, serverConfig{Instance: "first", Heartbeat: 300 * time.Millisecond, HeartbeatLimit: 3 * time.Second}, rolesYAML+taskKindsYAML+workflowsYAML)
	s.start()
	proxy := newTCPProxy(t, strings.TrimPrefix(s.externalNATS.url(), "nats://"))
	other := func(name, url string) serverConfig {
		plan := s.config
		plan.Instance, plan.Dir, plan.Listen = name, filepath.Join(t.TempDir(), "data"), freeAddress(t)
		p, err := os.ReadFile(s.config.External)
		requireNoError(t, err)
		plan.External = filepath.Join(t.TempDir(), "external.json")
		requireNoError(t, os.WriteFile(plan.External, []byte(strings.ReplaceAll(string(p), s.externalNATS.url(), url)), 0o600))
		return plan
	}
	begin := func(plan serverConfig) *process {
		proc := spawn(t, "server", plan)
		if alive, err := s.waitProcessReady(proc); err != nil || !alive {
			t.Fatalf("the engine %s ended before it was ready: %v\n%s", plan.Instance, err, proc.log)
		}
		return proc
	}
	second := other("second", s.externalNATS.url())
	stopped := begin(second)
	begin(other("third", "nats://"+proxy.listener.Addr().String()))
	c := newClient(s)
	w := workerConfig{Credential: s.workerCredentialFile(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
	spawn(t, "worker", w)
	// waitForOwners waits until exactly these engines own all partitions, each at least
	// one.
	waitForOwners := func(names ...string) {
		t.Helper()
		eventually(t, fmt.Sprint("the partitions are held by ", names), func() (bool, error) {
			var info events.ServerInfo
			c.mustRequest(c.admin, events.VerbServer, struct{}{}, &info)
			held, all := 0, len(info.Engines) == len(names)
			for _, e := range info.Engines {
				held += e.Partitions
				all = all && e.Partitions > 0 && strings.Contains(strings.Join(names, " "), e.Instance)
			}
			return all && held == events.Partitions, fmt.Errorf("%+v", info.Engines)
		})
	}
	drive := func() { c.driveChange(fmt.Sprint("change-", c.changeCount())) }

	waitForOwners("first", "second", "third")
	leave := c.startBackgroundLoad(3)
	drive()
	requireNoError(t, stopped.cmd.Process.Signal(syscall.SIGTERM))
	drive()
	if <-stopped.ended; stopped.err != nil {
		t.Errorf("the engine that was stopped ended with %v\n%s", stopped.err, stopped.log)
	}
	waitForOwners("first", "third")
	drive()
	proxy.disconnect()
	drive()
	waitForOwners("first")
	drive()
	proxy.reconnect()
	begin(second)
	drive()
	waitForOwners("first", "second", "third")
	drive()
	leave()
	c.checkLedger(w.Ledger)
	t.Log(c.totals)
}
