package conformance

import (
	"context"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// withInputs returns the inputs of a task with more added.
func withInputs(with, more map[string]any) map[string]any {
	maps.Copy(with, more)
	return with
}

// wantUndone checks that a task failed with a code and a message, and was rolled back.
func (s *testEnv) wantUndone(r events.Result, code, message string) {
	s.Helper()
	if r.Outcome != events.Failed || r.Error.Code != code || !strings.Contains(r.Error.Message, message) || r.Facts[deploy.FactUndone] != true {
		s.Fatalf("got %s %+v %v, want %s with %q, undone", r.Outcome, r.Error, r.Facts, code, message)
	}
}

func (s *testEnv) get(path string) string {
	req, _ := http.NewRequest(http.MethodGet, s.url+path, nil)
	return fetchBody(noKeepAliveClient, req)
}

// waitFor waits until ok returns true.
func (s *testEnv) waitFor(what string, ok func() bool) {
	s.Helper()
	for end := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			s.Fatal("timed out waiting until " + what)
		}
	}
}

// failingVersion deploys versions that pass their health check and fail every request.
func failingVersion(t *testing.T, s *testEnv) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "broken")
	s.mustDo(deployment(v1, "blue-green"))
	s.countResponses(20)
	defer s.startLoad()()
	for _, with := range []map[string]any{deployment(v2, "blue-green"), deployment(v2, "rolling"), deployment(v2, "recreate"),
		withInputs(deployment(v1, "blue-green"), map[string]any{"env": map[string]any{"BROKEN": "yes"}})} {
		with["bake"] = "5m"
		r := s.do(t.Context(), with)
		s.wantUndone(r, "error_rate", "during the bake time")
		s.want("served", r.Facts[events.FactServed], any(true))
		s.wantOnly(v1, 2)
		s.wantShares("who answers", 4, map[string]int{"v1": 4})
	}
	s.mustDo(withInputs(step(v2, 1, 50), map[string]any{"bake": "600ms"})) // left to the analysis
	s.wantUndone(s.do(t.Context(), withInputs(step(v2, 2, 100), map[string]any{"bake": "5m"})), "error_rate", "during the bake time")
	s.mustDo(undo(v2, v1))
	s.wantOnly(v1, 2)
}

// rollbackDuringOutage restores a version that now fails every request.
func rollbackDuringOutage(t *testing.T, s *testEnv) {
	v1, v2, v3 := s.site.Artifact("v1", "broken"), s.site.Artifact("v2", "ok"), s.site.Artifact("v3", "broken")
	bake := map[string]any{"bake": "600ms"}
	s.mustDo(deployment(v2, "blue-green"))
	defer s.startLoad()()
	s.mustDo(withInputs(undo(v2, v1), bake))
	s.mustDo(deployment(v2, "blue-green"))
	s.countResponses(100)
	s.redeploy = events.KindRollback
	s.mustDo(withInputs(deployment(v1, "blue-green"), bake))
	s.redeploy = ""
	s.countResponses(100)
	s.mustDo(withInputs(deployment(v3, "recreate"), bake)) // it is no worse than v1
	s.wantOnly(v3, 2)
}

func unhealthyInstance(t *testing.T, s *testEnv) {
	s.site.Target["healthInterval"] = "50ms"
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v1, "blue-green"))
	replace := func() {
		sick := s.get("/sicken")
		s.waitFor("the unhealthy instance is replaced", func() bool {
			serving := s.processes()
			for process := range serving {
				if strings.Contains(process, " ") { // an error
					t.Fatalf("a request failed: %s", process)
				}
			}
			return len(serving) == 2 && !serving[sick]
		})
	}
	replace()
	s.site.Kill()
	s.mustDo(undo(v2, v1)) // changes nothing, but waits for the next supervisor
	replace()

	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(workers.ErrCancelled)
	done := make(chan events.Result, 1)
	url := s.url
	go func() { done <- s.do(ctx, withInputs(deployment(v2, "blue-green"), map[string]any{"bake": "5m"})) }()
	watcher := &testEnv{T: t, url: url}
	watcher.waitFor("v2 serves", func() bool { return len(done) > 0 || watcher.get("/") == "v2" })
	watcher.get("/sicken")
	if r := <-done; r.Error != nil && r.Error.Code == "verify_failed" { // the probe through the router noticed first
		s.wantUndone(r, "verify_failed", "database is down")
	} else {
		s.wantUndone(r, "unhealthy", "database is down")
	}
	s.wantOnly(v1, 2)
}

func healthHeaders(t *testing.T, s *testEnv) {
	s.site.Target["trustedProxies"] = []any{} // the probe keeps its headers anyway
	v1 := s.site.Artifact("v1", "strict")
	headers := map[string]any{"host": "shop.example", "X-Forwarded-Proto": "https"}
	s.mustDo(withInputs(deployment(v1, "blue-green"), map[string]any{"healthHeaders": headers, "healthStatus": 200}))
	// The probe must reach the new instances, although the old ones have the same artifact.
	s.get("/sicken")
	s.get("/sicken")
	s.mustDo(withInputs(deployment(v1, "blue-green"), map[string]any{"healthStatus": 400}))
	delete(headers, "X-Forwarded-Proto")
	r := s.do(t.Context(), withInputs(deployment(v1, "blue-green"), map[string]any{"healthHeaders": headers, "healthStatus": 200, "healthTimeout": "1s"}))
	s.wantUndone(r, "never_healthy", "")
}

func backgroundWorker(t *testing.T, s *testEnv) {
	s.site.Target["healthCommand"] = s.site.HealthCommand
	v1, v2, server := s.site.Artifact("v1", "worker"), s.site.Artifact("v2", "worker"), s.site.Artifact("v3", "sick")
	for _, with := range []map[string]any{deployment(v1, "recreate"), deployment(v2, "rolling"), step(v1, 1, 50), step(v1, 2, 100)} {
		s.want("url", s.mustDo(with).Outputs["url"], any(""))
	}
	s.site.Kill()
	s.want("url after a restart", s.mustDo(undo(v2, v1)).Outputs["url"], any(""))
	s.wantOnly(v1, 2)

	// A server gets a URL, and its /healthz is not requested. On a busy machine it may
	// start to listen only after the bake time.
	s.waitFor("the server has a URL", func() bool {
		return s.mustDo(withInputs(deployment(server, "blue-green"), map[string]any{"bake": "500ms"})).Outputs["url"] != ""
	})
	s.wantUndone(s.do(t.Context(), withInputs(deployment(v2, "blue-green"), map[string]any{"healthTimeout": "1s"})), "never_healthy", "")
	s.wantShares("who answers", 2, map[string]int{"v3": 2})
	s.want("url after a rollback", s.mustDo(undo(server, v1)).Outputs["url"], any(""))
}

func workersNextToServer(t *testing.T, s *testEnv) {
	jobs := map[string]any{"args": []any{"worker"}, "instances": 2}
	s.site.Target["workers"] = map[string]any{"jobs": jobs, "mail": map[string]any{"args": []any{"worker"}, "healthCommand": s.site.HealthCommand}}
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v2, "blue-green"))
	s.mustDo(deployment(v1, "rolling"))
	s.wantOnly(v1, 5)
	s.wantShares("only servers get traffic", 10, map[string]int{"v1": 10})
	s.site.Kill()
	s.mustDo(step(v2, 1, 50))
	s.want("instances during a canary", len(s.site.Running()), 6)

	jobs["args"] = []any{"crash"}
	s.mustDo(undo(v2, v1))
	s.mustDo(step(v2, 1, 50))
	for _, with := range []map[string]any{step(v2, 2, 100), deployment(v2, "recreate")} {
		with["bake"] = "5m"
		if r := s.do(t.Context(), with); r.Error == nil || !strings.Contains(r.Error.Message, `worker "jobs"`) || r.Facts[deploy.FactUndone] != true {
			t.Fatalf("%v: %s %+v", with, r.Outcome, r.Error)
		}
		s.want("instances after a worker crashed", len(s.site.Running()), 6)
	}
	s.mustDo(undo(v2, v1))
	s.wantOnly(v1, 5)

	jobs["args"] = []any{"worker"}
	s.mustDo(step(v2, 1, 50))
	s.mustDo(step(v2, 2, 100))
	s.wantOnly(v2, 5)
	s.mustDo(undo(v2, ""))
	s.wantOnly("", 0)
}
