package integration_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events/bus"
)

// The tests run servers and workers as child processes so that they can kill them
// abruptly. Each child is this test binary, started with a role.
const (
	roleEnvVar   = "PENSTOCK_TEST_ROLE"
	configEnvVar = "PENSTOCK_TEST_PLAN"
)

func init() {
	role := os.Getenv(roleEnvVar)
	if role == "" {
		return
	}
	run := map[string]func([]byte) error{"server": serverProcess, "worker": workerProcess, "nats": natsProcess, "application": applicationProcess, "shop": shopProcess}[role]
	if run == nil {
		fmt.Fprintln(os.Stderr, "no such role:", role)
		os.Exit(2)
	}
	if err := run([]byte(os.Getenv(configEnvVar))); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// serverConfig configures a server child process.
type serverConfig struct {
	Dir, Listen, Workflows    string
	External, Sync, Instance  string
	MaxStore                  int64
	Heartbeat, HeartbeatLimit time.Duration
	// KillAt is a log message at which the server crashes. When the server logs it for a
	// record that is not in Killed, the server prints the record's ID and kills itself.
	KillAt string
	Killed []string
}

func serverProcess(plan []byte) error {
	var p serverConfig
	if err := json.Unmarshal(plan, &p); err != nil {
		return err
	}
	var h slog.Handler = slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})
	if p.KillAt != "" {
		h = &crashHandler{Handler: h, killAt: p.KillAt, killed: p.Killed}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return runEngine(ctx, p, slog.New(h), func(nats string) { fmt.Println("ready", nats) })
}

func runEngine(ctx context.Context, p serverConfig, log *slog.Logger, ready func(nats string)) error {
	o := engine.Options{Dir: p.Dir, Owned: true, Listen: p.Listen, HTTP: "none", MaxStore: p.MaxStore,
		External: p.External, Sync: p.Sync, Instance: p.Instance, Heartbeat: p.Heartbeat, HeartbeatTimeout: p.HeartbeatLimit, Log: log}
	if p.Workflows != "" {
		o.Workflows = []string{p.Workflows}
	}
	e, err := engine.New(o)
	if err != nil {
		return err
	}
	go func() {
		select {
		case <-e.Ready():
			ready(e.Info().NATS)
		case <-ctx.Done():
		}
	}()
	return e.Run(ctx)
}

// crashHandler is a log handler that kills its process at a given message.
type crashHandler struct {
	slog.Handler
	killAt string
	killed []string
	once   sync.Once
}

func (k *crashHandler) Enabled(context.Context, slog.Level) bool { return true }

func (k *crashHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == k.killAt {
		id := ""
		r.Attrs(func(a slog.Attr) bool { id += "/" + a.Value.String(); return true })
		if !slices.Contains(k.killed, id) {
			k.once.Do(func() { crashNow(id) })
			select {} // another goroutine is about to kill the process
		}
	}
	if !k.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return k.Handler.Handle(ctx, r)
}

func (k *crashHandler) WithAttrs(a []slog.Attr) slog.Handler {
	return &crashHandler{Handler: k.Handler.WithAttrs(a), killAt: k.killAt, killed: k.killed}
}

// crashNow prints the crash location and kills the current process with SIGKILL.
func crashNow(where string) {
	fmt.Println("killed", where)
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}

// process is a child process of the test.
type process struct {
	cmd   *exec.Cmd
	lines chan string   // standard output, line by line
	ended chan struct{} // closed after the process has exited
	err   error         // valid after ended is closed
	log   *tailBuffer
}

// spawn starts this test binary in a role. The child is killed when the test ends.
func spawn(t testing.TB, role string, plan any) *process {
	t.Helper()
	return spawnWrapped(t, nil, role, plan)
}

// spawnWrapped is like spawn, but runs the child through a wrapper command, which
// must exec it.
func spawnWrapped(t testing.TB, wrapper []string, role string, plan any) *process {
	t.Helper()
	p, err := json.Marshal(plan)
	requireNoError(t, err)
	self, err := os.Executable()
	requireNoError(t, err)
	command := slices.Concat(wrapper, []string{self})
	x := &process{cmd: exec.Command(command[0], command[1:]...), lines: make(chan string, 100), ended: make(chan struct{}), log: &tailBuffer{}}
	x.cmd.Env = append(os.Environ(), roleEnvVar+"="+role, configEnvVar+"="+string(p))
	x.cmd.Stderr = x.log
	x.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := x.cmd.StdoutPipe()
	requireNoError(t, err)
	requireNoError(t, x.cmd.Start())
	go func() {
		for s := bufio.NewScanner(out); s.Scan(); {
			x.lines <- s.Text()
		}
		close(x.lines)
		x.err = x.cmd.Wait()
		close(x.ended)
	}()
	t.Cleanup(func() {
		x.kill()
		if t.Failed() {
			t.Logf("%s %d said:\n%s", role, x.cmd.Process.Pid, x.log)
		}
	})
	return x
}

// kill sends SIGKILL and waits for the process to exit.
func (x *process) kill() {
	_ = x.cmd.Process.Kill() // the process may have exited already
	for range x.lines {
	}
	<-x.ended
}

// stop sends SIGTERM and returns the process's exit error.
func (x *process) stop(t testing.TB) error {
	t.Helper()
	requireNoError(t, x.cmd.Process.Signal(syscall.SIGTERM))
	for range x.lines {
	}
	<-x.ended
	return x.err
}

// waitForLine waits for output that starts with prefix and returns the remainder. It
// returns false if the process exits first.
func (x *process) waitForLine(t testing.TB, prefix string) (string, bool) {
	t.Helper()
	limit := time.After(testTimeout)
	for {
		select {
		case l, more := <-x.lines:
			if !more {
				return "", false
			}
			if rest, ok := strings.CutPrefix(l, prefix); ok {
				return strings.TrimSpace(rest), true
			}
		case <-limit:
			t.Fatalf("the process did not say %q; its log:\n%s", prefix, x.log)
		}
	}
}

// tailBuffer keeps the end of a log.
type tailBuffer struct {
	mu sync.Mutex
	b  []byte
}

func (l *tailBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.b = append(l.b, p...)
	if len(l.b) > 8<<10 {
		l.b = l.b[len(l.b)-4<<10:]
	}
	return len(p), nil
}

func (l *tailBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.b)
}

var _ io.Writer = (*tailBuffer)(nil)

// freeAddress returns a loopback address that stays free while a server restarts.
// Its port is below both the ephemeral range and the range of the local deploy
// target. No two tests get the same address.
func freeAddress(t testing.TB) string {
	t.Helper()
	for range 100 {
		addr := fmt.Sprintf("127.0.0.1:%d", 10000+rand.IntN(9500))
		if _, given := usedAddresses.LoadOrStore(addr, true); given {
			continue
		}
		l, err := net.Listen("tcp", addr)
		if err == nil {
			l.Close()
			return addr
		}
	}
	t.Fatal("no free port was found")
	return ""
}

// usedAddresses holds the addresses that freeAddress has returned, so that none is
// returned twice.
var usedAddresses sync.Map

// server is a Penstock server that a test can start, kill, and restart on the same
// data.
type server struct {
	t            testing.TB
	config       serverConfig
	proc         *process
	externalNATS *natsServer // nil if NATS is embedded
}

// newServer prepares a server with the given definitions. It does not start it.
func newServer(t testing.TB, plan serverConfig, definitions string) *server {
	t.Helper()
	if plan.Dir == "" {
		plan.Dir = filepath.Join(t.TempDir(), "data")
	}
	plan.Listen = freeAddress(t)
	plan.Workflows = t.TempDir()
	requireNoError(t, os.WriteFile(filepath.Join(plan.Workflows, "all.yaml"), []byte(definitions), 0o600))
	s := &server{t: t, config: plan}
	return s
}

// start starts the server and waits until it is ready.
func (s *server) start() {
	s.t.Helper()
	s.proc = spawn(s.t, "server", s.config)
	if alive, err := s.waitReady(); err != nil || !alive {
		s.t.Fatalf("the server ended before it was ready: %v\n%s", err, s.proc.log)
	}
}

// waitReady waits until the server accepts requests. It returns false if the server
// killed itself.
func (s *server) waitReady() (bool, error) { return s.waitProcessReady(s.proc) }

func (s *server) waitProcessReady(proc *process) (bool, error) {
	limit := time.After(testTimeout)
	for {
		select {
		case l, more := <-proc.lines:
			switch {
			case !more:
				<-proc.ended
				return false, fmt.Errorf("it ended by itself: %v", proc.err)
			case strings.HasPrefix(l, "ready"):
				return true, nil
			case strings.HasPrefix(l, "killed"):
				s.recordCrash(l)
				return false, nil
			}
		case <-limit:
			return false, errors.New("it did not become ready in time")
		}
	}
}

// recordCrash saves the point at which the server killed itself.
func (s *server) recordCrash(line string) {
	s.config.Killed = append(s.config.Killed, strings.TrimSpace(strings.TrimPrefix(line, "killed")))
	s.proc.kill()
}

// keepAlive starts the server and restarts it whenever it kills itself, until stop
// is called.
func (s *server) keepAlive() (stop func()) {
	leave, ended := make(chan struct{}), make(chan struct{})
	first := spawn(s.t, "server", s.config)
	go func() {
		defer close(ended)
		for s.proc = first; ; s.proc = spawn(s.t, "server", s.config) {
			alive, err := s.waitReady()
			if err != nil {
				s.t.Errorf("the server: %v\n%s", err, s.proc.log)
				return
			}
			if !alive {
				continue
			}
			select {
			case l, more := <-s.proc.lines:
				if !more {
					<-s.proc.ended
					s.t.Errorf("the server ended by itself: %v\n%s", s.proc.err, s.proc.log)
					return
				}
				s.recordCrash(l)
			case <-leave:
				return
			}
		}
	}()
	return sync.OnceFunc(func() { close(leave); <-ended })
}

// connect connects with a credential, waiting for the server if necessary.
func (s *server) connect(c *bus.Credential) *bus.Conn {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), testTimeout)
	defer cancel()
	conn, err := bus.Connect(ctx, c, bus.Wait())
	requireNoError(s.t, err)
	s.t.Cleanup(conn.Close)
	return conn
}

// credential reads a credential that the server wrote.
func (s *server) credential(file string) *bus.Credential {
	s.t.Helper()
	c, err := bus.ReadCredential(filepath.Join(s.config.Dir, file))
	requireNoError(s.t, err)
	return c
}

// testTimeout is how long a test waits for anything before it fails. It is not a
// performance expectation.
const testTimeout = 100 * time.Second

// eventually polls cond until it returns true, and fails the test after testTimeout.
func eventually(t testing.TB, what string, cond func() (bool, error)) {
	t.Helper()
	var last error
	for end := time.Now().Add(testTimeout); time.Now().Before(end); {
		ok, err := cond()
		if ok {
			return
		}
		last = err
		select {
		case <-time.After(20 * time.Millisecond):
		case <-t.Context().Done():
			t.Fatalf("%s: %v", what, t.Context().Err())
		}
	}
	t.Fatalf("%s: not within %v (last: %v)", what, testTimeout, last)
}

var errNotYet = errors.New("not yet")

func requireNoError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
