package contract_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
)

// testTimeout is how long a test waits for anything on a busy machine. It is not a
// performance expectation.
const patience = 100 * time.Second

// childRoles holds the functions that this test binary can run as a killable child
// process.
var roles = map[string]func(dir string) error{}

const roleVariable, dirVariable = "PENSTOCK_CONTRACT_ROLE", "PENSTOCK_CONTRACT_DIR"

func TestMain(m *testing.M) {
	if name := os.Getenv(roleVariable); name != "" {
		if err := roles[name](os.Getenv(dirVariable)); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	flag.Parse()
	if n := flag.Lookup("test.parallel"); n.Value.String() == n.DefValue { // cluster tests mostly wait
		_ = n.Value.Set(strconv.Itoa(4 * runtime.GOMAXPROCS(0))) // a number is always valid
	}
	os.Exit(m.Run())
}

// startChild runs this test binary with the given role and returns a scanner for its
// output.
func child(t *testing.T, role, dir string, in ...string) (lines *bufio.Scanner, wait func()) {
	t.Helper()
	self, err := os.Executable()
	check(t, err)
	args := append(slices.Clone(in), self)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(os.Environ(), roleVariable+"="+role, dirVariable+"="+dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // it may have exited already
	return bufio.NewScanner(out), func() { _ = cmd.Wait() }
}

// serverOptions configures an in-process server on a random port.
func options(dir string) *server.Options {
	return &server.Options{Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: dir, NoSigs: true, NoLog: true}
}

func start(t testing.TB, o *server.Options) *server.Server {
	t.Helper()
	s, err := server.NewServer(o)
	check(t, err)
	go s.Start()
	t.Cleanup(func() { stop(s) })
	if !s.ReadyForConnections(patience) {
		t.Fatal("the server does not get ready")
	}
	return s
}

func stop(s *server.Server) {
	s.Shutdown()
	s.WaitForShutdown()
}

// restartServer stops a server and starts a new one on the same store.
func restart(t testing.TB, s *server.Server, o *server.Options) *server.Server {
	t.Helper()
	stop(s)
	return start(t, o)
}

func connect(t testing.TB, s *server.Server, opts ...nats.Option) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect("", append(opts, nats.InProcessServer(s), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))...)
	check(t, err)
	t.Cleanup(nc.Close)
	return nc
}

// connectAs logs in with a test user's name. All test users have the same password.
func as(t testing.TB, s *server.Server, user string) *nats.Conn {
	t.Helper()
	return connect(t, s, nats.UserInfo(user, "p"))
}

// optionsFromConfig returns server options with the accounts and users in conf.
func configured(t testing.TB, conf string) *server.Options {
	t.Helper()
	o := options(t.TempDir())
	check(t, o.ProcessConfigString(conf))
	return o
}

func jetStream(t testing.TB, nc *nats.Conn) jetstream.JetStream {
	t.Helper()
	js, err := jetstream.New(nc)
	check(t, err)
	return js
}

func stream(t testing.TB, js jetstream.JetStream, cfg jetstream.StreamConfig) jetstream.Stream {
	t.Helper()
	var s jetstream.Stream
	eventually(t, "stream "+cfg.Name+" is made", func() (err error) {
		s, err = js.CreateStream(t.Context(), cfg)
		return err
	})
	return s
}

func publish(t testing.TB, js jetstream.JetStream, subject, body string, opts ...jetstream.PublishOpt) *jetstream.PubAck {
	t.Helper()
	ack, err := js.Publish(t.Context(), subject, []byte(body), opts...)
	check(t, err)
	return ack
}

// newMessage builds a nats.Msg. headers alternates names and values.
func message(subject, body string, headers ...string) *nats.Msg {
	m := nats.NewMsg(subject)
	m.Data = []byte(body)
	for i := 0; i < len(headers); i += 2 {
		m.Header.Set(headers[i], headers[i+1])
	}
	return m
}

// pubAck is the wire format of the server's response to a publish.
type pubAck struct {
	Seq       uint64 `json:"seq"`
	Batch     string `json:"batch"`
	Count     int    `json:"count"`
	Duplicate bool   `json:"duplicate"`
	Error     *struct {
		Code        int    `json:"code"`
		ErrCode     int    `json:"err_code"`
		Description string `json:"description"`
	} `json:"error"`
}

// code returns the server's error code, or 0 if the message was stored.
func (a pubAck) code() int {
	if a.Error == nil {
		return 0
	}
	return a.Error.ErrCode
}

func ask(t testing.TB, nc *nats.Conn, m *nats.Msg) pubAck {
	t.Helper()
	reply, err := nc.RequestMsg(m, patience)
	// In a cluster, subscription interest takes a moment to reach every server.
	for from := time.Now(); errors.Is(err, nats.ErrNoResponders) && time.Since(from) < patience; {
		time.Sleep(10 * time.Millisecond)
		reply, err = nc.RequestMsg(m, patience)
	}
	check(t, err)
	return parse(t, reply.Data)
}

func parse(t testing.TB, p []byte) pubAck {
	t.Helper()
	var a pubAck
	if err := json.Unmarshal(p, &a); err != nil {
		t.Fatalf("the answer %q: %v", p, err)
	}
	return a
}

// publishBatch sends msgs atomically and returns the response.
func batch(t testing.TB, nc *nats.Conn, id string, msgs ...*nats.Msg) pubAck {
	t.Helper()
	for i, m := range msgs {
		m.Header.Set("Nats-Batch-Id", id)
		m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
		if i < len(msgs)-1 {
			check(t, nc.PublishMsg(m))
		}
	}
	last := msgs[len(msgs)-1]
	last.Header.Set("Nats-Batch-Commit", "1")
	return ask(t, nc, last)
}

// getLast requests a subject's last message from the stream leader.
func getLast(t testing.TB, nc *nats.Conn, stream, subject string, answer any) {
	t.Helper()
	reply, err := nc.Request("$JS.API.STREAM.MSG.GET."+stream, fmt.Appendf(nil, `{"last_by_subj":%q}`, subject), patience)
	check(t, err)
	check(t, json.Unmarshal(reply.Data, answer))
}

// countMessages returns the number of messages in a stream that match a filter.
func stored(t testing.TB, s jetstream.Stream, filter string) int {
	t.Helper()
	info, err := s.Info(t.Context(), jetstream.WithSubjectFilter(filter))
	check(t, err)
	n := 0
	for _, count := range info.State.Subjects {
		n += int(count)
	}
	return n
}

// waitForMessageCount waits until a replicated stream has want matching messages. A
// follower or former leader may respond first with stale data.
func holds(t testing.TB, s jetstream.Stream, want int, filters ...string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d messages are stored on %v", want, filters), func() error {
		n := 0
		for _, filter := range filters {
			n += stored(t, s, filter)
		}
		if n != want {
			return fmt.Errorf("there are %d", n)
		}
		return nil
	})
}

func apiCode(err error) int {
	if e, ok := errors.AsType[*jetstream.APIError](err); ok {
		return int(e.ErrorCode)
	}
	return 0
}

// eventually calls try until it returns nil.
func eventually(t testing.TB, what string, is func() error) {
	t.Helper()
	var err error
	for end := time.Now().Add(patience); time.Now().Before(end); {
		if err = is(); err == nil {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-t.Context().Done():
			t.Fatalf("%s: %v", what, t.Context().Err())
		}
	}
	t.Fatalf("%s: not within %v: %v", what, patience, err)
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newCluster starts n servers with routes to each other.
func newCluster(t *testing.T, n int, change func(*server.Options)) []*server.Server {
	t.Helper()
	var routes []*url.URL
	var ports []int
	for range n {
		port := natstest.FreePort(t)
		ports = append(ports, port)
		routes = append(routes, &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", port)})
	}
	var servers []*server.Server
	for i, port := range ports {
		o := options(t.TempDir())
		o.ServerName = fmt.Sprint("s", i)
		o.Cluster = server.ClusterOpts{Name: "contract", Host: "127.0.0.1", Port: port}
		o.Routes = routes
		change(o)
		servers = append(servers, start(t, o))
	}
	return servers
}

// skipMissingDependency skips a test because the machine lacks a dependency. The
// test fails instead if $PENSTOCK_REQUIRE names the dependency.
func required(t *testing.T, what, why string) {
	t.Helper()
	if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), what) {
		t.Fatalf("%s is required by PENSTOCK_REQUIRE: %s", what, why)
	}
	t.Skipf("needs %s: %s", what, why)
}

// childContext returns a context for child processes, which have no testing.T.
func contextFor() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), patience)
}
