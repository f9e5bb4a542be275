package local

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestBaseline_Check(t *testing.T) {
	for _, c := range []struct {
		name   string
		old    baseline
		seen   tally
		margin int64
		fails  bool
	}{
		{"too few requests", baseline{tally: tally{100, 0}}, tally{19, 18}, finalMargin, false},
		{"few requests, and all fail", baseline{tally: tally{9, 0}}, tally{5, 5}, finalMargin, true},
		{"few requests fail for both", baseline{tally: tally{9, 1}}, tally{5, 5}, finalMargin, false},
		{"at the margin", baseline{tally: tally{100, 5}}, tally{20, 3}, finalMargin, false},
		{"above the margin", baseline{tally: tally{100, 4}}, tally{20, 3}, finalMargin, true},
		{"too early to tell", baseline{tally: tally{100, 0}}, tally{20, 10}, earlyMargin, false},
		{"equally bad", baseline{tally: tally{100, 100}}, tally{50, 50}, finalMargin, false},
		{"first deployment, half fail", baseline{}, tally{20, 10}, finalMargin, false},
		{"first deployment, most fail", baseline{}, tally{20, 11}, finalMargin, true},
		{"a few old errors excuse nothing", baseline{tally: tally{3, 3}}, tally{20, 20}, finalMargin, true},
		{"the old version is down", baseline{tally{100, 0}, true}, tally{20, 15}, finalMargin, false},
	} {
		if err := c.old.check(c.seen, c.margin); (err != nil) != c.fails {
			t.Errorf("%s: got %v", c.name, err)
		}
	}
}

func TestOutcomes_RecentForgetsOldRequests(t *testing.T) {
	var o outcomes
	for i := range 250 {
		o.add(i < 160)
	}
	if recent, total := o.recent(), o.total(); recent != (tally{100, 10}) || total != (tally{250, 160}) {
		t.Errorf("recent: %v; total: %v", recent, total)
	}
}

func TestInstanceHealth_RestartsBackOff(t *testing.T) {
	for _, c := range []struct {
		restarts            int
		peerPasses, isFirst bool
		want                int // failed checks; 0 for never
	}{{0, true, false, 6}, {2, true, false, 24}, {99, true, false, 120}, {0, false, true, 12}, {1, false, true, 24}, {0, false, false, 0}} {
		h, got := instanceHealth{restarts: c.restarts}, 0
		for n := 1; n < 200 && got == 0; n++ {
			if h.record(false, c.peerPasses); h.needsRestart(c.peerPasses, c.isFirst) {
				got = n
			}
		}
		if got != c.want {
			t.Errorf("%+v: restarted after %d checks", c, got)
		}
	}
}

func TestStopTimeout_IsPartOfTheRelease(t *testing.T) {
	for want, target := range map[time.Duration]map[string]any{defaultStopTimeout: nil, 90 * time.Second: {"stopTimeout": "90s"}} {
		release, _, err := parseRequest(deploy.Request{Target: target})
		if got := stopTimeout(release); err != nil || got != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

func TestCheckSupport_RejectsAnOlderSupervisor(t *testing.T) {
	older := httptest.NewServer(http.NotFoundHandler())
	defer older.Close()
	c := &client{&http.Client{Transport: &http.Transport{DialContext: dialer(func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", older.Listener.Addr().String())
	})}}}
	defer c.close()
	v := &taskSession{}
	if err := v.checkSupport(t.Context(), c); err != nil {
		t.Errorf("without newer settings: %v", err)
	}
	v.request = deploy.Request{With: deploy.Settings{HealthStatus: 200}, Options: map[string]any{"init": true}}
	err := v.checkSupport(t.Context(), c)
	if unsent, ok := errors.AsType[*unsentError](err); !ok || unsent.result.Error.Code != "supervisor_outdated" || !strings.Contains(err.Error(), "healthStatus and init") {
		t.Errorf("got %v", err)
	}
	v.request = deploy.Request{Once: &deploy.Once{}}
	if err := v.checkSupport(t.Context(), c); err == nil || !strings.Contains(err.Error(), "does not support run tasks") {
		t.Errorf("for a run task: got %v", err)
	}
}
