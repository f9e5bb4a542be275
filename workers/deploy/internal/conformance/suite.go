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

// Site is an environment on the target under test, with nothing in it.
type Site struct {
	Driver    deploy.Driver
	Kind      string         // the key of the target: "local"
	Target    map[string]any // its settings
	Artifacts workers.Artifacts
	// Artifact makes Main of a version and a mode ready to be deployed, and gives its digest.
	Artifact func(version, mode string) string
	// Running gives the artifact of each instance that exists.
	Running func() []string
	// Kill ends the supervisor as a power cut does. It comes back by itself or with the next task.
	Kill func()
	// Foreign says that the router is not Penstock's: it counts nothing, and knows
	// neither sessions nor previews.
	Foreign bool
	// Overlaps says that the target starts a version alongside the live one even
	// with the strategy recreate.
	Overlaps bool
}

// ours are the tests of Penstock's router.
var ours = []string{"the router knows how each version does", "a canary that dies is not promoted", "a session stays where it is", "a failure after the switch reports that it served",
	"a rollback moves all traffic together", "a restart replaces every instance", "a missing artifact changes nothing"}

// Run runs the suite. open makes an environment that ends with the test.
func Run(t *testing.T, open func(t *testing.T) *Site) {
	for name, test := range map[string]func(*testing.T, *shop){
		"every strategy goes forward and back, and loses no request": everyStrategy,
		"a canary goes up by its steps":                              canarySteps,
		"a canary can be taken back at every step":                   canaryBack,
		"a canary survives the end of its supervisor":                canaryRestored,
		"a version that is not healthy changes nothing":              sick,
		"the router knows how each version does":                     figures,
		"a canary that dies is not promoted":                         mortal,
		"a session stays where it is":                                sticky,
		"a failure after the switch reports that it served":          servedThenFailed,
		"a rollback moves all traffic together":                      rollbackMovesAllTraffic,
		"a restart replaces every instance":                          restartReplacesInstances,
		"a missing artifact changes nothing":                         missingArtifact,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &shop{T: t, site: open(t)}
			if s.site.Foreign && slices.Contains(ours, name) {
				t.Skip("the router is not Penstock's")
			}
			test(t, s)
		})
	}
}

// Tests runs the tests of a target, more of them at a time than there are
// processors: they wait for processes and containers more than they compute.
func Tests(m *testing.M) int {
	flag.Parse()
	if n := flag.Lookup("test.parallel"); n.Value.String() == n.DefValue {
		_ = n.Value.Set(strconv.Itoa(2 * runtime.GOMAXPROCS(0))) // it is a number
	}
	return m.Run()
}

// shop is the environment, as its users and its worker see it.
type shop struct {
	*testing.T
	site     *Site
	grant    int64
	url      string
	redeploy string // of the next tasks
}

// do carries out a task.
func (s *shop) do(ctx context.Context, with map[string]any) events.Result {
	s.Helper()
	s.grant++
	return s.send(ctx, with, events.ModeRun)
}

// settle asks for the result of the last task, as if its worker was lost.
func (s *shop) settle(with map[string]any) events.Result {
	s.Helper()
	with = maps.Clone(with)
	with["attempt"] = fmt.Sprintf("task-%d", s.grant)
	return s.send(s.Context(), with, events.ModeStatus)
}

func (s *shop) send(ctx context.Context, with map[string]any, mode string) events.Result {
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

// must carries out a task that succeeds.
func (s *shop) must(with map[string]any) events.Result {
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

// answers counts which versions answer n requests.
func (s *shop) answers(n int, header ...string) map[string]int {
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
		got[answer(plain, req)]++
	}
	return got
}

var plain = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func answer(c *http.Client, req *http.Request) string {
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

func (s *shop) want(what string, got, want any) {
	s.Helper()
	if diff := cmp.Diff(got, want); diff != "" {
		s.Errorf("%s (-got +want):\n%s", what, diff)
	}
}

// shares wants the answers to n requests to come from versions in this ratio. A router
// of others hears a little later what has changed.
func (s *shop) shares(what string, n int, want map[string]int) {
	s.Helper()
	got := s.answers(n)
	for end := time.Now().Add(10 * time.Second); s.site.Foreign && !maps.Equal(got, want) && time.Now().Before(end); got = s.answers(n) {
		time.Sleep(10 * time.Millisecond)
	}
	s.want(what, got, want)
}

// only wants nothing but instances of one artifact.
func (s *shop) only(artifact string, n int) {
	s.Helper()
	want := []string{}
	for range n {
		want = append(want, artifact)
	}
	s.want("what runs", s.site.Running(), want)
}

// reached waits until the way to a first version is open, which takes a moment after
// it is healthy where the router is not Penstock's.
func (s *shop) reached() {
	for end := time.Now().Add(10 * time.Second); s.site.Foreign && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		req, _ := http.NewRequest(http.MethodGet, s.url, nil)
		if got := answer(http.DefaultClient, req); got == "v1" || got == "v2" {
			return
		}
	}
}

// users ask all the time, on kept connections and on new ones, until the
// function that it gives is called, which tells what went wrong.
func (s *shop) users() (stop func() []string) {
	s.reached()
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
				if got := answer(client, req); got != "v1" && got != "v2" {
					mu.Lock()
					failed = append(failed, req.Method+" "+req.URL.Path+": "+got)
					mu.Unlock()
				}
				sent.Add(1)
				time.Sleep(time.Millisecond) // the load, not a wait
			}
		})
	}
	for sent.Load() < 100 { // they are at it before anything changes
		time.Sleep(time.Millisecond)
	}
	return func() []string {
		cancel()
		all.Wait()
		s.Logf("%d requests", sent.Load())
		return failed[:min(len(failed), 5)]
	}
}

func everyStrategy(t *testing.T, s *shop) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.must(deployment(v1, "blue-green"))
	for _, strategy := range []string{"blue-green", "rolling", "canary"} {
		stop := s.users()
		for _, to := range []string{v2, v1} {
			s.must(deployment(to, strategy))
			s.only(to, 2)
		}
		s.want(strategy+": failed requests", stop(), []string(nil))
	}
	s.must(deployment(v2, "recreate"))
	s.only(v2, 2)
	s.shares("recreate", 2, map[string]int{"v2": 2})
}

func canarySteps(t *testing.T, s *shop) {
	s.site.Target["preview"] = "X-Preview: yes"
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.must(deployment(v1, "canary"))
	stop := s.users()
	for i, weight := range []int{0, 25, 50, 100} {
		r := s.must(step(v2, i+1, weight))
		s.want("previous", r.Outputs["previous"], any(v1))
		want := map[string]int{"v1": 100 - weight, "v2": weight}
		maps.DeleteFunc(want, func(_ string, n int) bool { return n == 0 })
		if weight == 0 || weight == 100 { // the users take their turns as well
			s.shares("shares", 100, want)
		}
		if !s.site.Foreign {
			s.want("who asks for the new version gets it", s.answers(2, "X-Preview", "yes"), map[string]int{"v2": 2})
		}
	}
	s.want("failed requests", stop(), []string(nil))
	s.only(v2, 2)
}

func canaryBack(t *testing.T, s *shop) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.must(deployment(v1, "canary"))
	stop := s.users()
	for _, weights := range [][]int{{0}, {10}, {10, 60}, {10, 60, 100}} {
		for i, weight := range weights {
			s.must(step(v2, i+1, weight))
		}
		for range 2 { // a repeat has nothing to do
			s.must(undo(v2, v1))
		}
		s.only(v1, 2)
	}
	s.want("failed requests", stop(), []string(nil))
	s.shares("shares", 20, map[string]int{"v1": 20})
	s.must(step(v2, 1, 50))
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(workers.ErrCancelled)
	if r := s.do(ctx, step(v2, 2, 80)); r.Outcome != events.Cancelled || r.Facts[deploy.FactUndone] != true {
		t.Errorf("a cancelled step: %+v", r)
	}
	s.shares("a cancelled step takes back only itself", 20, map[string]int{"v1": 10, "v2": 10})
	s.must(deployment(v1, "blue-green"))
	s.only(v1, 2)
}

func canaryRestored(t *testing.T, s *shop) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.must(deployment(v1, "canary"))
	s.must(step(v2, 1, 50))
	s.site.Kill()
	s.must(step(v2, 1, 50)) // as a lost worker's task is given again
	s.shares("shares", 20, map[string]int{"v1": 10, "v2": 10})
	s.site.Kill()
	s.must(undo(v2, v1))
	s.only(v1, 2)
	s.shares("shares", 20, map[string]int{"v1": 20})
}

func sick(t *testing.T, s *shop) {
	s.site.Target["healthTimeout"] = "1s"
	bad := s.site.Artifact("v2", "sick")
	if r := s.do(t.Context(), step(bad, 1, 10)); r.Outcome != events.Failed || r.Facts[deploy.FactUndone] != true {
		t.Errorf("the first deployment: %+v", r)
	} else {
		s.want("the first deployment served", r.Facts[events.FactServed], nil)
	}
	s.only("", 0)
	s.site.Target["healthTimeout"] = "20s"
	v1 := s.site.Artifact("v1", "ok")
	s.must(deployment(v1, "rolling"))
	s.site.Target["healthTimeout"] = "1s"
	for _, with := range []map[string]any{deployment(bad, "rolling"), deployment(bad, "blue-green"), deployment(bad, "recreate"), step(bad, 1, 10)} {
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
		s.only(v1, 2)
		s.shares("who answers", 4, map[string]int{"v1": 4})
	}
}

func figures(t *testing.T, s *shop) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "flaky")
	s.must(deployment(v1, "canary"))
	with := step(v2, 1, 50)
	with["instances"] = 1
	s.must(with)
	s.answers(40)
	seen, err := s.site.Driver.(deploy.Watcher).Watch(t.Context(), deploy.Request{Environment: "shop", Artifact: v2, Target: s.site.Target}, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if seen.New.Requests != 20 || seen.New.Errors != 5 || seen.Old.Requests != 20 || seen.Old.Errors != 0 {
		t.Errorf("%+v", seen)
	}
	if seen.New.P50 <= 0 || seen.New.P99 < seen.New.P50 || seen.Window < deploy.Span(time.Minute) {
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
	r := s.must(undo(v2, v1))
	s.want("whom the new version reached", []any{r.Outputs["requests"], r.Outputs["errors"]}, []any{20.0, 5.0})
}

func mortal(t *testing.T, s *shop) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "mortal")
	s.must(deployment(v1, "canary"))
	s.must(step(v2, 1, 50))
	s.want("who answers", s.answers(10)["v1"] >= 5, true) // the request that ends the new version goes to the old one
	seen, err := s.site.Driver.(deploy.Watcher).Watch(t.Context(), deploy.Request{Environment: "shop", Artifact: v2, Target: s.site.Target}, time.Minute)
	if err != nil || seen.New.Errors == 0 {
		t.Errorf("%+v %v", seen, err)
	}
	for s.site.Running(); !strings.Contains(strings.Join(s.site.Running(), " "), v2); time.Sleep(10 * time.Millisecond) { // it is started again
	}
	if r := s.do(t.Context(), step(v2, 2, 100)); r.Outcome != events.Failed || r.Error.Code != "crashed" || !strings.Contains(r.Error.Message, "out of stock") {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	s.must(undo(v2, v1))
	s.only(v1, 2)
}

func sticky(t *testing.T, s *shop) {
	s.site.Target["sticky"] = true
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.must(deployment(v1, "canary"))
	s.must(step(v2, 1, 50))
	got := map[string]int{}
	for range 10 {
		jar, _ := cookiejar.New(nil) // never fails
		client := &http.Client{Jar: jar, Transport: plain.Transport}
		req, _ := http.NewRequest(http.MethodGet, s.url, nil)
		first := answer(client, req)
		for range 3 {
			if again := answer(client, req); again != first {
				t.Errorf("a session went from %s to %s", first, again)
			}
		}
		got[first]++
	}
	s.want("new sessions are shared out", got, map[string]int{"v1": 5, "v2": 5})
	s.must(step(v2, 2, 100))
	s.shares("who answers", 4, map[string]int{"v2": 4})
}
