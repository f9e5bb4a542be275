package conformance

import (
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// Site is an empty environment on the target under test.
type Site struct {
	Driver    deploy.Driver
	Kind      string         // the key of the target: "local"
	Target    map[string]any // its settings
	Artifacts workers.Artifacts
	// Artifact builds a deployable Main with a version and a mode, and returns its digest.
	Artifact func(version, mode string) string
	// Running returns the artifact of each existing instance.
	Running func() []string
	// Kill stops the supervisor abruptly, like a power failure. It restarts automatically
	// or with the next task.
	Kill func()
	// HealthCommand is a command that succeeds in an instance.
	HealthCommand []string
	// Foreign means that the router is not Penstock's, so it has no metrics, sticky
	// sessions or previews.
	Foreign bool
	// Overlaps says that the target starts a version alongside the live one even
	// with the strategy recreate.
	Overlaps bool
}

// builtinRouterTests are the tests that need Penstock's router.
var builtinRouterTests = []string{"the router knows how each version does", "a canary that dies is not promoted", "a session stays where it is", "a failure after the switch reports that it served",
	"a rollback moves all traffic together", "a restart replaces every instance", "a missing artifact changes nothing",
	"every strategy rolls back a version that fails requests", "an outage does not block a rollback", "an unhealthy instance is replaced",
	"health checks send headers", "a worker needs no port", "workers follow the live version"}

// Run runs the suite. open creates an environment that is cleaned up with the test.
func Run(t *testing.T, open func(t *testing.T) *Site) {
	for name, test := range map[string]func(*testing.T, *testEnv){
		"every strategy goes forward and back, and loses no request": everyStrategy,
		"a canary goes up by its steps":                              canarySteps,
		"a canary can be taken back at every step":                   canaryRollback,
		"a canary survives the end of its supervisor":                canaryRestored,
		"a version that is not healthy changes nothing":              unhealthyVersion,
		"the router knows how each version does":                     routerMetrics,
		"a canary that dies is not promoted":                         crashingCanary,
		"a session stays where it is":                                stickySessions,
		"a failure after the switch reports that it served":          servedThenFailed,
		"a rollback moves all traffic together":                      rollbackMovesAllTraffic,
		"a restart replaces every instance":                          restartReplacesInstances,
		"a missing artifact changes nothing":                         missingArtifact,
		"every strategy rolls back a version that fails requests":    failingVersion,
		"an outage does not block a rollback":                        rollbackDuringOutage,
		"an unhealthy instance is replaced":                          unhealthyInstance,
		"health checks send headers":                                 healthHeaders,
		"a worker needs no port":                                     backgroundWorker,
		"workers follow the live version":                            workersNextToServer,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &testEnv{T: t, site: open(t)}
			if s.site.Foreign && slices.Contains(builtinRouterTests, name) {
				t.Skip("the router is not Penstock's")
			}
			test(t, s)
		})
	}
}

// Tests runs a target's tests with more parallelism than there are processors, because
// they mostly wait for processes and containers.
func Tests(m *testing.M) int {
	flag.Parse()
	if n := flag.Lookup("test.parallel"); n.Value.String() == n.DefValue {
		_ = n.Value.Set(strconv.Itoa(2 * runtime.GOMAXPROCS(0))) // a number always parses
	}
	return m.Run()
}

// testEnv is the environment under test, as its users and its worker see it.
type testEnv struct {
	*testing.T
	site     *Site
	grant    int64
	url      string
	redeploy string // of the next tasks
}

// do runs a task.
func (s *testEnv) do(ctx context.Context, with map[string]any) events.Result {
	s.Helper()
	s.grant++
	return s.send(ctx, with, events.ModeRun)
}

// settle asks for the result of the last task, as if its worker was lost.
func (s *testEnv) settle(with map[string]any) events.Result {
	s.Helper()
	with = maps.Clone(with)
	with["attempt"] = fmt.Sprintf("task-%d", s.grant)
	return s.send(s.Context(), with, events.ModeStatus)
}

func (s *testEnv) send(ctx context.Context, with map[string]any, mode string) events.Result {
	s.Helper()
	settings := maps.Clone(s.site.Target)
	job := workertest.New(s.T, with)
	job.ID, job.Run, job.Kind, job.Runs = fmt.Sprintf("task-%d", s.grant), "r-1", deploy.Kind, events.RunsOnce
	job.Artifacts, job.Fence = s.site.Artifacts, events.Fence{Grant: s.grant, Version: 1}
	if job.Redeploy = s.redeploy; s.redeploy != "" {
		job.Run = fmt.Sprint("r-", s.grant)
	}
	if mode == events.ModeStatus {
		job.ID, job.Mode, job.Fence.Version = job.ID+"-status", mode, 2
	}
	job.Environment = &events.TaskEnvironment{Name: "shop", Target: map[string]any{s.site.Kind: settings}}
	r := deploy.New(map[string]deploy.Driver{s.site.Kind: s.site.Driver}).Do(ctx, job)
	if url, _ := r.Outputs["url"].(string); url != "" {
		s.url = url
	}
	return r
}

// mustDo runs a task and fails the test unless it succeeds.
func (s *testEnv) mustDo(with map[string]any) events.Result {
	s.Helper()
	r := s.do(s.Context(), with)
	if r.Outcome != events.Succeeded {
		s.Fatalf("%v: %s %+v", with, r.Outcome, r.Error)
	}
	return r
}

func deployment(artifact, strategy string) map[string]any {
	return map[string]any{"artifact": artifact, "strategy": strategy, "instances": 2}
}

func step(artifact string, number, weight int) map[string]any {
	with := deployment(artifact, "canary")
	with["step"], with["weight"] = number, weight
	return with
}

func undo(artifact, previous string) map[string]any {
	with := deployment(previous, "canary")
	with["undo"] = artifact
	return with
}

// countResponses sends n requests and counts the responses by version.
func (s *testEnv) countResponses(n int, header ...string) map[string]int {
	s.Helper()
	got := map[string]int{}
	for range n {
		req, err := http.NewRequestWithContext(s.Context(), http.MethodGet, s.url, nil)
		if err != nil {
			s.Fatal(err)
		}
		if len(header) == 2 {
			req.Header.Set(header[0], header[1])
		}
		got[fetchBody(noKeepAliveClient, req)]++
	}
	return got
}

var noKeepAliveClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func fetchBody(c *http.Client, req *http.Request) string {
	resp, err := c.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Sprintf("%s %s %v", resp.Status, body, err)
	}
	return string(body)
}

func (s *testEnv) want(what string, got, want any) {
	s.Helper()
	if diff := cmp.Diff(got, want); diff != "" {
		s.Errorf("%s (-got +want):\n%s", what, diff)
	}
}

// wantShares checks how n requests are split among versions. It retries for a
// third-party router, which picks up changes with a delay.
func (s *testEnv) wantShares(what string, n int, want map[string]int) {
	s.Helper()
	got := s.countResponses(n)
	for end := time.Now().Add(10 * time.Second); s.site.Foreign && !maps.Equal(got, want) && time.Now().Before(end); got = s.countResponses(n) {
		time.Sleep(10 * time.Millisecond)
	}
	s.want(what, got, want)
}

// wantOnly checks that exactly n instances run, all of one artifact.
func (s *testEnv) wantOnly(artifact string, n int) {
	s.Helper()
	want := []string{}
	for range n {
		want = append(want, artifact)
	}
	s.want("what runs", s.site.Running(), want)
}

// waitReachable waits until the first version responds. With a third-party router, that
// happens shortly after it becomes healthy.
func (s *testEnv) waitReachable() {
	for end := time.Now().Add(10 * time.Second); s.site.Foreign && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		req, _ := http.NewRequest(http.MethodGet, s.url, nil)
		if got := fetchBody(http.DefaultClient, req); got == "v1" || got == "v2" {
			return
		}
	}
}

// startLoad sends requests continuously, on both reused and new connections, until stop
// is called. stop returns the first few failures.
func (s *testEnv) startLoad() (stop func() []string) {
	s.waitReachable()
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	var mu sync.Mutex
	var failed []string
	var sent atomic.Int64
	url := s.url
	for i := range 6 {
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: i%3 == 0}}
		all.Go(func() {
			defer client.CloseIdleConnections()
			for n := 0; ctx.Err() == nil; n++ {
				req, _ := http.NewRequest(http.MethodGet, url+[]string{"/", "/slow", "/", "/"}[n%4], nil)
				if n%4 == 3 {
					req, _ = http.NewRequest(http.MethodPost, url, strings.NewReader(strings.Repeat("order ", 1000)))
				}
				if got := fetchBody(client, req); got != "v1" && got != "v2" {
					mu.Lock()
					failed = append(failed, req.Method+" "+req.URL.Path+": "+got)
					mu.Unlock()
				}
				sent.Add(1)
				time.Sleep(time.Millisecond) // paces the load
			}
		})
	}
	for sent.Load() < 100 { // the load must be running before anything changes
		time.Sleep(time.Millisecond)
	}
	return func() []string {
		cancel()
		all.Wait()
		s.Logf("%d requests", sent.Load())
		return failed[:min(len(failed), 5)]
	}
}

func everyStrategy(t *testing.T, s *testEnv) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v1, "blue-green"))
	for _, strategy := range []string{"blue-green", "rolling", "canary"} {
		stop := s.startLoad()
		for _, to := range []string{v2, v1} {
			s.mustDo(deployment(to, strategy))
			s.wantOnly(to, 2)
		}
		s.want(strategy+": failed requests", stop(), []string(nil))
	}
	s.mustDo(deployment(v2, "recreate"))
	s.wantOnly(v2, 2)
	s.wantShares("recreate", 2, map[string]int{"v2": 2})
}

func canarySteps(t *testing.T, s *testEnv) {
	s.site.Target["preview"] = "X-Preview: yes"
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v1, "canary"))
	stop := s.startLoad()
	for i, weight := range []int{0, 25, 50, 100} {
		r := s.mustDo(step(v2, i+1, weight))
		s.want("previous", r.Outputs["previous"], any(v1))
		want := map[string]int{"v1": 100 - weight, "v2": weight}
		maps.DeleteFunc(want, func(_ string, n int) bool { return n == 0 })
		if weight == 0 || weight == 100 { // otherwise the background load skews the counts
			s.wantShares("shares", 100, want)
		}
		if !s.site.Foreign {
			s.want("who asks for the new version gets it", s.countResponses(2, "X-Preview", "yes"), map[string]int{"v2": 2})
		}
	}
	s.want("failed requests", stop(), []string(nil))
	s.wantOnly(v2, 2)
}

func canaryRollback(t *testing.T, s *testEnv) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v1, "canary"))
	stop := s.startLoad()
	for _, weights := range [][]int{{0}, {25}, {25, 60}, {25, 60, 100}} {
		for i, weight := range weights {
			s.mustDo(step(v2, i+1, weight))
		}
		for range 2 { // the second rollback is a no-op
			s.mustDo(undo(v2, v1))
		}
		s.wantOnly(v1, 2)
	}
	s.want("failed requests", stop(), []string(nil))
	s.wantShares("shares", 20, map[string]int{"v1": 20})
	s.mustDo(step(v2, 1, 50))
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(workers.ErrCancelled)
	if r := s.do(ctx, step(v2, 2, 80)); r.Outcome != events.Cancelled || r.Facts[deploy.FactUndone] != true {
		t.Errorf("a cancelled step: %+v", r)
	}
	s.wantShares("a cancelled step takes back only itself", 20, map[string]int{"v1": 10, "v2": 10})
	s.mustDo(deployment(v1, "blue-green"))
	s.wantOnly(v1, 2)
}

func canaryRestored(t *testing.T, s *testEnv) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v1, "canary"))
	s.mustDo(step(v2, 1, 50))
	s.site.Kill()
	s.mustDo(step(v2, 1, 50)) // like the redelivery of a lost worker's task
	s.wantShares("shares", 20, map[string]int{"v1": 10, "v2": 10})
	s.site.Kill()
	s.mustDo(undo(v2, v1))
	s.wantOnly(v1, 2)
	s.wantShares("shares", 20, map[string]int{"v1": 20})
}

func unhealthyVersion(t *testing.T, s *testEnv) {
	s.site.Target["healthTimeout"] = "1s"
	bad := s.site.Artifact("v2", "sick")
	if r := s.do(t.Context(), step(bad, 1, 25)); r.Outcome != events.Failed || r.Facts[deploy.FactUndone] != true {
		t.Errorf("the first deployment: %+v", r)
	} else {
		s.want("the first deployment served", r.Facts[events.FactServed], nil)
	}
	s.wantOnly("", 0)
	s.site.Target["healthTimeout"] = "20s"
	v1 := s.site.Artifact("v1", "ok")
	s.mustDo(deployment(v1, "rolling"))
	s.site.Target["healthTimeout"] = "1s"
	for _, with := range []map[string]any{deployment(bad, "rolling"), deployment(bad, "blue-green"), deployment(bad, "recreate"), step(bad, 1, 25)} {
		r := s.do(t.Context(), with)
		if r.Outcome != events.Failed || r.Facts[deploy.FactUndone] != true || !strings.Contains(r.Error.Message, "database is down") {
			t.Errorf("%v: %s %+v", with, r.Outcome, r.Error)
		}
		var served any
		if with["strategy"] == "recreate" && !s.site.Overlaps {
			served = true
		}
		s.want(fmt.Sprint(with["strategy"], " served or interrupted traffic"), r.Facts[events.FactServed], served)
		s.want("served, after the worker was lost", s.settle(with).Facts[events.FactServed], served)
		s.wantOnly(v1, 2)
		s.wantShares("who answers", 4, map[string]int{"v1": 4})
	}
}

func routerMetrics(t *testing.T, s *testEnv) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "flaky")
	s.mustDo(deployment(v1, "canary"))
	with := step(v2, 1, 50)
	with["instances"] = 1
	s.mustDo(with)
	s.countResponses(40)
	seen, err := s.site.Driver.(deploy.Watcher).Watch(t.Context(), deploy.Request{Environment: "shop", Artifact: v2, Target: s.site.Target}, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if seen.New.Requests != 20 || seen.New.Errors != 5 || seen.Old.Requests != 20 || seen.Old.Errors != 0 {
		t.Errorf("%+v", seen)
	}
	if seen.New.P50 <= 0 || seen.New.P99 < seen.New.P50 || seen.Window < deploy.Span(59*time.Second) {
		t.Errorf("%+v", seen)
	}
	reader, ok := s.site.Driver.(deploy.Reader)
	if !ok {
		t.Fatal("the target keeps nothing that is printed")
	}
	printed, err := reader.Match(t.Context(), deploy.Request{Environment: "shop", Artifact: v2, Target: s.site.Target}, `(?m)^version v\d$`, time.Minute)
	if err != nil || printed.New == nil || printed.Old == nil {
		t.Fatalf("%+v %v", printed, err)
	}
	s.want("what the versions print each minute", []float64{*printed.New, *printed.Old}, []float64{1, 2})
	r := s.mustDo(undo(v2, v1))
	s.want("whom the new version reached", []any{r.Outputs["requests"], r.Outputs["errors"]}, []any{20.0, 5.0})
}

func crashingCanary(t *testing.T, s *testEnv) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "mortal")
	s.mustDo(deployment(v1, "canary"))
	s.mustDo(step(v2, 1, 50))
	s.want("who answers", s.countResponses(10)["v1"] >= 5, true) // the request that crashes the new version is retried on the old one
	seen, err := s.site.Driver.(deploy.Watcher).Watch(t.Context(), deploy.Request{Environment: "shop", Artifact: v2, Target: s.site.Target}, time.Minute)
	if err != nil || seen.New.Errors == 0 {
		t.Errorf("%+v %v", seen, err)
	}
	for s.site.Running(); !strings.Contains(strings.Join(s.site.Running(), " "), v2); time.Sleep(10 * time.Millisecond) { // wait for its restart
	}
	if r := s.do(t.Context(), step(v2, 2, 100)); r.Outcome != events.Failed || r.Error.Code != "crashed" || !strings.Contains(r.Error.Message, "out of stock") {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	s.mustDo(undo(v2, v1))
	s.wantOnly(v1, 2)
}

func stickySessions(t *testing.T, s *testEnv) {
	s.site.Target["sticky"] = true
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v1, "canary"))
	s.mustDo(step(v2, 1, 50))
	got := map[string]int{}
	for range 10 {
		jar, _ := cookiejar.New(nil) // never fails
		client := &http.Client{Jar: jar, Transport: noKeepAliveClient.Transport}
		req, _ := http.NewRequest(http.MethodGet, s.url, nil)
		first := fetchBody(client, req)
		for range 3 {
			if again := fetchBody(client, req); again != first {
				t.Errorf("a session went from %s to %s", first, again)
			}
		}
		got[first]++
	}
	s.want("new sessions are shared out", got, map[string]int{"v1": 5, "v2": 5})
	s.mustDo(step(v2, 2, 100))
	s.wantShares("who answers", 4, map[string]int{"v2": 4})
}
