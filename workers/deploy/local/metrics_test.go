package local

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// canaryRouter has the groups "old" and "new", which run the same artifact and are
// deployed by runs of the same names.
type canaryRouter struct {
	*router
	t       *testing.T
	ids     map[deploy.Group]string
	arrived chan struct{}
	cursor  string
}

func newCanaryRouter(t *testing.T, set deploy.Settings) *canaryRouter {
	c := &canaryRouter{router: newRouter(slog.New(slog.DiscardHandler), loopbackHost), t: t, ids: map[deploy.Group]string{}, arrived: make(chan struct{})}
	for _, g := range []deploy.Group{"old", "new"} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			switch path := req.URL.Path; {
			case path == "/fail" || req.Header.Get("Fail") != "":
				w.WriteHeader(http.StatusInternalServerError)
			case path == "/break":
				panic(http.ErrAbortHandler)
			case path == "/hang" || path == "/stream":
				if path == "/stream" {
					http.NewResponseController(w).Flush()
				}
				c.arrived <- struct{}{}
				<-req.Context().Done()
			}
		}))
		t.Cleanup(s.Close)
		c.metrics.register(g, deploy.Release{Artifact: "app", Run: string(g)})
		c.ids[g] = c.add(g, s.Listener.Addr().String(), "app").id
	}
	c.setRules(set, "new")
	c.setWeights(map[deploy.Group]int{"old": 50, "new": 50})
	return c
}

// send sends n requests with the given header names and values.
func (c *canaryRouter) send(n int, path string, header ...string) {
	for range n {
		req := httptest.NewRequest(http.MethodGet, path, nil)
		for i := 0; i < len(header); i += 2 {
			req.Header.Set(header[i], header[i+1])
		}
		c.ServeHTTP(httptest.NewRecorder(), req)
	}
}

func (c *canaryRouter) cookie(g deploy.Group) string { return cookieInstance + "=" + c.ids[g] }

// hold opens n requests to a group of a sticky router, and makes them as old as age.
func (c *canaryRouter) hold(n int, g deploy.Group, path string, age time.Duration) (leave func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var clients sync.WaitGroup
	for i := range n {
		req := httptest.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint(path, "?", i), nil)
		req.Header.Set("Cookie", c.cookie(g))
		clients.Go(func() { c.ServeHTTP(httptest.NewRecorder(), req) })
		<-c.arrived
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for t := c.tries; t != nil; t = t.next {
		for path == "/stream" && !t.counted.Load() {
			time.Sleep(time.Millisecond)
		}
		if path != "/stream" && t.request.URL.Path == path {
			t.began = time.Now().Add(-age)
		}
	}
	return func() { cancel(); clients.Wait() }
}

// wantNext takes the next sample. Each tally is of the new version, then of the old one.
func (c *canaryRouter) wantNext(all, compared [2]tally) deploy.Seen {
	c.t.Helper()
	c.countHangs()
	seen, err := c.metrics.sample("app", "new", c.cursor, 10*time.Minute)
	if err != nil {
		c.t.Fatal(err)
	}
	c.cursor = seen.Cursor
	if got := [2]tally{{seen.New.Requests, seen.New.Errors}, {seen.Old.Requests, seen.Old.Errors}}; got != all {
		c.t.Errorf("traffic: got %v, want %v", got, all)
	}
	if n := seen.Comparison; [2]tally{{n.New.Total, n.New.Bad}, {n.Old.Total, n.Old.Bad}} != compared {
		c.t.Errorf("comparison: got %d/%d and %d/%d, want %v", n.New.Bad, n.New.Total, n.Old.Bad, n.Old.Total, compared)
	}
	return seen
}

func TestSample_CountsEachRequestOnce(t *testing.T) {
	c := newCanaryRouter(t, deploy.Settings{})
	c.send(8, "/")
	c.send(2, "/fail")
	seen := c.wantNext([2]tally{{5, 1}, {5, 1}}, [2]tally{{5, 1}, {5, 1}})
	c.send(4, "/")
	c.wantNext([2]tally{{2, 0}, {2, 0}}, [2]tally{{2, 0}, {2, 0}})
	c.cursor = seen.Cursor // the result was lost, and the sample is repeated
	c.wantNext([2]tally{{2, 0}, {2, 0}}, [2]tally{{2, 0}, {2, 0}})
	c.wantNext([2]tally{}, [2]tally{})
	c.cursor = "from another supervisor"
	c.wantNext([2]tally{{7, 1}, {7, 1}}, [2]tally{{7, 1}, {7, 1}})
	if _, err := c.metrics.sample("app", "another run", "", time.Minute); err == nil {
		t.Error("an unknown deployment was sampled")
	}
}

func TestSample_ComparesOnlyUnderCurrentWeights(t *testing.T) {
	c := newCanaryRouter(t, deploy.Settings{})
	c.send(10, "/fail")
	c.setWeights(map[deploy.Group]int{"old": 90, "new": 10})
	c.send(10, "/")
	c.wantNext([2]tally{{6, 5}, {14, 5}}, [2]tally{{1, 0}, {9, 0}})
	c.setWeights(map[deploy.Group]int{"old": 75, "new": 25})
	c.send(4, "/")
	c.wantNext([2]tally{{1, 0}, {3, 0}}, [2]tally{{1, 0}, {3, 0}})
}

func TestSample_ComparesOnlyIndependentRequests(t *testing.T) {
	c := newCanaryRouter(t, deploy.Settings{Sticky: true, Preview: "X-Preview: yes"})
	c.send(3, "/fail", "X-Preview", "yes")
	c.wantNext([2]tally{{3, 3}}, [2]tally{})
	pinned := []string{"Cookie", c.cookie("new"), "Fail", "yes"}
	c.send(5, "/a", pinned...)
	c.send(5, "/b", pinned...)
	c.wantNext([2]tally{{10, 10}}, [2]tally{{2, 2}})
	c.send(1, "/a", pinned[:2]...)
	c.send(5, "/a", pinned...)
	c.wantNext([2]tally{{6, 5}}, [2]tally{{2, 1}})
	c.send(10, "/fail")
	c.wantNext([2]tally{{5, 5}, {5, 5}}, [2]tally{{5, 5}, {5, 5}})
	c.send(1, "/break", pinned[:2]...) // the router retries it on the old version
	c.wantNext([2]tally{{1, 1}, {1, 1}}, [2]tally{{1, 1}})
}

func TestSample_CountsHungRequests(t *testing.T) {
	c := newCanaryRouter(t, deploy.Settings{Sticky: true})
	c.send(40, "/")
	c.wantNext([2]tally{{20, 0}, {20, 0}}, [2]tally{{20, 0}, {20, 0}})
	baked := c.tallyFromNow("new")

	c.hold(2, "new", "/hang", -time.Hour)() // the clients leave early
	c.wantNext([2]tally{}, [2]tally{})
	c.hold(2, "new", "/hang", 2*time.Second)()
	if seen := c.wantNext([2]tally{{2, 2}}, [2]tally{{2, 2}}); seen.New.P50 < deploy.Span(2*time.Second) {
		t.Errorf("p50 is %v", seen.New.P50)
	}
	c.setWeights(map[deploy.Group]int{"old": 1, "new": 1})
	leave := c.hold(3, "new", "/hang", time.Minute)
	c.wantNext([2]tally{{3, 3}}, [2]tally{{3, 3}})
	leave()
	c.wantNext([2]tally{}, [2]tally{})
	leave = c.hold(1, "new", "/stream", 0)
	c.wantNext([2]tally{{1, 0}}, [2]tally{{1, 0}})
	leave()
	c.wantNext([2]tally{}, [2]tally{})
	if got := baked(); got != (tally{6, 5}) {
		t.Errorf("the bake rule saw %v", got)
	}
}

func TestSample_LongPollsOfBothVersionsAreNotErrors(t *testing.T) {
	c := newCanaryRouter(t, deploy.Settings{Sticky: true})
	baked := c.tallyFromNow("new")
	c.send(40, "/")
	c.hold(10, "old", "/hang", time.Minute)()
	c.hold(14, "new", "/hang", time.Minute)()
	c.wantNext([2]tally{{34, 0}, {30, 0}}, [2]tally{{34, 14}, {30, 10}})
	if got := baked(); got.errors != 0 {
		t.Errorf("the bake rule saw %v", got)
	}
}

func TestWaitRate_IsExceededBy(t *testing.T) {
	for _, c := range []struct {
		old            waitRate
		hung, requests int64
		want           bool
	}{{waitRate{}, 1, 100, true}, {waitRate{1000, 0}, 0, 100, false}, {waitRate{1000, 1}, 10, 20, true},
		{waitRate{1000, 300}, 40, 100, false}, {waitRate{1000, 300}, 65, 100, true}, {waitRate{50, 50}, 50, 50, false}} {
		if got := c.old.isExceededBy(c.hung, c.requests); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestGroupDraw_HasExactSharesInRandomOrder(t *testing.T) {
	backends := []*backend{{group: "old"}, {group: "new"}}
	draw := newGroupDraw(map[deploy.Group]int{"old": 90, "new": 10, "idle": 0})
	positions := map[int]bool{}
	for range 1000 {
		canary := 0
		for i := range 10 {
			if g, _ := draw.next(backends, func(*backend) bool { return true }); g == "new" {
				canary, positions[i] = canary+1, true
			}
		}
		if canary != 1 {
			t.Fatalf("the canary got %d of 10 requests", canary)
		}
	}
	if len(positions) != 10 {
		t.Errorf("the canary got only these positions in the cycle: %v", positions)
	}
}

func TestMatch_CountsEachLineOnceByDeployment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p outputSet
		open := func(attempt string) *output {
			o, err := openOutput(filepath.Join(t.TempDir(), "log"))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { o.Close() })
			o.artifact, o.attempt = "app", attempt
			p.add(o)
			return o
		}
		old, canary, worker := open("a1"), open("a2"), open("a2/mail")
		cursor := ""
		wantNext := func(fresh, others float64) {
			t.Helper()
			got := p.match("app", "a2", regexp.MustCompile("panic"), cursor, time.Minute)
			if cursor = got.Cursor; *got.New != fresh || *got.Old != others {
				t.Errorf("got %v and %v, want %v and %v", *got.New, *got.Old, fresh, others)
			}
			time.Sleep(time.Minute)
		}
		old.Write([]byte("panic\n"))
		worker.Write([]byte("panic\n"))
		canary.Write([]byte("panic\npa"))
		wantNext(2, 1)
		canary.Write([]byte("nic\n"))
		wantNext(1, 0)
		wantNext(0, 0)
	})
}

func TestSample_CountsEachSessionBehindOneAddress(t *testing.T) {
	c := newCanaryRouter(t, deploy.Settings{Sticky: true})
	for session := range 4 {
		c.send(3, "/fail", "Cookie", fmt.Sprint(c.cookie("new"), ".", session))
	}
	c.wantNext([2]tally{{12, 12}, {}}, [2]tally{{4, 4}, {}})
}
