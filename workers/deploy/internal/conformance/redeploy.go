package conformance

import (
	"net/http"
	"net/http/cookiejar"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// rollbackMovesAllTraffic checks that no request reaches the bad version once the
// restored one has responded, even with sessions, kept connections and previews.
func rollbackMovesAllTraffic(t *testing.T, s *testEnv) {
	s.site.Target["sticky"], s.site.Target["preview"] = true, "X-Preview: yes"
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	for _, original := range []string{"recreate", "rolling", "canary"} {
		s.redeploy = ""
		s.mustDo(deployment(v2, "blue-green"))
		var restored, stop atomic.Bool
		var late atomic.Int64
		var started, users sync.WaitGroup
		for i := range 4 {
			jar, _ := cookiejar.New(nil) // never fails
			client := &http.Client{Jar: jar, Transport: &http.Transport{}}
			req, _ := http.NewRequest(http.MethodGet, s.url, nil)
			if i%2 == 0 {
				req.Header.Set("X-Preview", "yes")
			}
			started.Add(1)
			users.Go(func() {
				defer client.CloseIdleConnections()
				fetchBody(client, req.Clone(t.Context()))
				started.Done()
				for last := false; !last; time.Sleep(time.Millisecond) { // paces the load
					last = stop.Load()
					after := restored.Load()
					if got := fetchBody(client, req.Clone(t.Context())); got == "v1" {
						restored.Store(true)
					} else if after {
						late.Add(1)
					}
				}
			})
		}
		started.Wait()
		s.redeploy = events.KindRollback
		r := s.do(t.Context(), deployment(v1, targets.RollbackStrategy(s.site.Kind, s.site.Target, original)))
		stop.Store(true)
		users.Wait()
		if r.Error != nil || !restored.Load() || late.Load() > 0 {
			t.Fatalf("after %s: restored %v, %d later requests missed it, %+v", original, restored.Load(), late.Load(), r.Error)
		}
	}
}

// restartReplacesInstances deploys the live artifact again.
func restartReplacesInstances(t *testing.T, s *testEnv) {
	v1 := s.site.Artifact("v1", "ok")
	s.mustDo(deployment(v1, "blue-green"))
	s.redeploy = events.KindRestart
	for _, strategy := range []string{"blue-green", "recreate"} {
		before := s.processes()
		s.mustDo(deployment(v1, strategy))
		s.wantOnly(v1, 2)
		for process := range s.processes() {
			if before[process] {
				t.Errorf("%s: process %s still serves", strategy, process)
			}
		}
	}
}

// processes returns the IDs of the processes that serve.
func (s *testEnv) processes() map[string]bool {
	seen := map[string]bool{}
	for range 4 {
		req, _ := http.NewRequest(http.MethodGet, s.url+"/process", nil)
		seen[fetchBody(noKeepAliveClient, req)] = true
	}
	return seen
}

// missingArtifact rolls back to a file that is not in the artifact store.
func missingArtifact(t *testing.T, s *testEnv) {
	s.mustDo(deployment(s.site.Artifact("v1", "ok"), "blue-green"))
	before := s.processes()
	s.redeploy = events.KindRollback
	for _, strategy := range []string{"recreate", "blue-green"} {
		r := s.do(t.Context(), deployment("sha256:"+strings.Repeat("e", 64), strategy))
		if r.Error == nil || r.Error.Code != "artifact_unavailable" || r.Error.Retryable || !strings.Contains(r.Error.Message, "rebuild its commit") {
			t.Errorf("%s: %s %+v", strategy, r.Outcome, r.Error)
		}
		s.want("facts", r.Facts, map[string]any{deploy.FactUndone: true})
		s.want("processes", s.processes(), before)
	}
}
