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
const testTimeout = 100 * time.Second

// childRoles holds the functions that this test binary can run as a killable child
// process.
var childRoles = map[string]func(dir string) error{}

const roleEnvVar, dirEnvVar = "PENSTOCK_CONTRACT_ROLE", "PENSTOCK_CONTRACT_DIR"

func TestMain(m *testing.M) {
	if name := os.Getenv(roleEnvVar); name != "" {
		if err := childRoles[name](os.Getenv(dirEnvVar)); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	flag.Parse()
	if n := flag.Lookup("test.parallel"); n.Value.String() == n.DefValue { // raise the default parallelism, because cluster tests spend most of their time waiting
		_ = n.Value.Set(strconv.Itoa(4 * runtime.GOMAXPROCS(0))) // setting the flag to an integer cannot fail
	}
	os.Exit(m.Run())
}

// startChild runs this test binary with the given role and returns a scanner for its
// output.
func startChild(t *testing.T, role, dir string, wrapper ...string) (lines *bufio.Scanner, wait func()) {
	t.Helper()
	self, err := os.Executable()
	requireNoError(t, err)
	args := append(slices.Clone(wrapper), self)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(os.Environ(), roleEnvVar+"="+role, dirEnvVar+"="+dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	requireNoError(t, err)
	requireNoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // ignore the error: the child may have exited already
	return bufio.NewScanner(out), func() { _ = cmd.Wait() }
}

// serverOptions configures an in-process server on a random port.
func serverOptions(dir string) *server.Options {
	return &server.Options{Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: dir, NoSigs: true, NoLog: true}
}

func startServer(t testing.TB, o *server.Options) *server.Server {
	t.Helper()
	s, err := server.NewServer(o)
	requireNoError(t, err)
	go s.Start()
	t.Cleanup(func() { stopServer(s) })
	if !s.ReadyForConnections(testTimeout) {
		t.Fatal("the server does not get ready")
	}
	return s
}

func stopServer(s *server.Server) {
	s.Shutdown()
	s.WaitForShutdown()
}

// restartServer stops a server and starts a new one on the same store.
func restartServer(t testing.TB, s *server.Server, o *server.Options) *server.Server {
	t.Helper()
	stopServer(s)
	return startServer(t, o)
}

func connect(t testing.TB, s *server.Server, opts ...nats.Option) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect("", append(opts, nats.InProcessServer(s), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))...)
	requireNoError(t, err)
	t.Cleanup(nc.Close)
	return nc
}

// connectAs logs in with a test user's name. All test users have the same password.
func connectAs(t testing.TB, s *server.Server, user string) *nats.Conn {
	t.Helper()
	return connect(t, s, nats.UserInfo(user, "p"))
}

// optionsFromConfig returns server options with the accounts and users in conf.
func optionsFromConfig(t testing.TB, conf string) *server.Options {
	t.Helper()
	o := serverOptions(t.TempDir())
	requireNoError(t, o.ProcessConfigString(conf))
	return o
}

func newJetStream(t testing.TB, nc *nats.Conn) jetstream.JetStream {
	t.Helper()
	js, err := jetstream.New(nc)
	requireNoError(t, err)
	return js
}

func createStream(t testing.TB, js jetstream.JetStream, cfg jetstream.StreamConfig) jetstream.Stream {
	t.Helper()
	var s jetstream.Stream
	eventually(t, "stream "+cfg.Name+" is made", func() (err error) {
		s, err = js.CreateStream(t.Context(), cfg)
		return err
	})
	return s
}

func mustPublish(t testing.TB, js jetstream.JetStream, subject, body string, opts ...jetstream.PublishOpt) *jetstream.PubAck {
	t.Helper()
	ack, err := js.Publish(t.Context(), subject, []byte(body), opts...)
	requireNoError(t, err)
	return ack
}

// newMessage builds a nats.Msg. headers alternates names and values.
func newMessage(subject, body string, headers ...string) *nats.Msg {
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

func requestAck(t testing.TB, nc *nats.Conn, m *nats.Msg) pubAck {
	t.Helper()
	reply, err := nc.RequestMsg(m, testTimeout)
	// In a cluster, subscription interest takes a moment to reach every server.
	for from := time.Now(); errors.Is(err, nats.ErrNoResponders) && time.Since(from) < testTimeout; {
		time.Sleep(10 * time.Millisecond)
		reply, err = nc.RequestMsg(m, testTimeout)
	}
	requireNoError(t, err)
	return parsePubAck(t, reply.Data)
}

func parsePubAck(t testing.TB, p []byte) pubAck {
	t.Helper()
	var a pubAck
	if err := json.Unmarshal(p, &a); err != nil {
		t.Fatalf("the answer %q: %v", p, err)
	}
	return a
}

// publishBatch sends msgs atomically and returns the response.
func publishBatch(t testing.TB, nc *nats.Conn, id string, msgs ...*nats.Msg) pubAck {
	t.Helper()
	for i, m := range msgs {
		m.Header.Set("Nats-Batch-Id", id)
		m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
		if i < len(msgs)-1 {
			requireNoError(t, nc.PublishMsg(m))
		}
	}
	last := msgs[len(msgs)-1]
	last.Header.Set("Nats-Batch-Commit", "1")
	return requestAck(t, nc, last)
}

// getLast requests a subject's last message from the stream leader.
func getLast(t testing.TB, nc *nats.Conn, stream, subject string, answer any) {
	t.Helper()
	reply, err := nc.Request("$JS.API.STREAM.MSG.GET."+stream, fmt.Appendf(nil, `{"last_by_subj":%q}`, subject), testTimeout)
	requireNoError(t, err)
	requireNoError(t, json.Unmarshal(reply.Data, answer))
}

// countMessages returns the number of messages in a stream that match a filter.
func countMessages(t testing.TB, s jetstream.Stream, filter string) int {
	t.Helper()
	info, err := s.Info(t.Context(), jetstream.WithSubjectFilter(filter))
	requireNoError(t, err)
	n := 0
	for _, count := range info.State.Subjects {
		n += int(count)
	}
	return n
}

// waitForMessageCount waits until a replicated stream has want matching messages. A
// follower or former leader may respond first with stale data.
func waitForMessageCount(t testing.TB, s jetstream.Stream, want int, filters ...string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d messages are stored on %v", want, filters), func() error {
		n := 0
		for _, filter := range filters {
			n += countMessages(t, s, filter)
		}
		if n != want {
			return fmt.Errorf("there are %d", n)
		}
		return nil
	})
}

func apiErrorCode(err error) int {
	if e, ok := errors.AsType[*jetstream.APIError](err); ok {
		return int(e.ErrorCode)
	}
	return 0
}

// eventually calls try until it returns nil.
func eventually(t testing.TB, what string, try func() error) {
	t.Helper()
	var err error
	for end := time.Now().Add(testTimeout); time.Now().Before(end); {
		if err = try(); err == nil {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-t.Context().Done():
			t.Fatalf("%s: %v", what, t.Context().Err())
		}
	}
	t.Fatalf("%s: not within %v: %v", what, testTimeout, err)
}

func requireNoError(t testing.TB, err error) {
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
		o := serverOptions(t.TempDir())
		o.ServerName = fmt.Sprint("s", i)
		o.Cluster = server.ClusterOpts{Name: "contract", Host: "127.0.0.1", Port: port}
		o.Routes = routes
		change(o)
		servers = append(servers, startServer(t, o))
	}
	return servers
}

// skipMissingDependency skips a test because the machine lacks a dependency. The
// test fails instead if $PENSTOCK_REQUIRE names the dependency.
func skipMissingDependency(t *testing.T, what, why string) {
	t.Helper()
	if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), what) {
		t.Fatalf("%s is required by PENSTOCK_REQUIRE: %s", what, why)
	}
	t.Skipf("needs %s: %s", what, why)
}

// childContext returns a context for child processes, which have no testing.T.
func childContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), testTimeout)
}
