package conformance

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// servedThenFailed interrupts deployments after the new version has served a request.
func servedThenFailed(t *testing.T, s *testEnv) {
	v1, v2 := s.site.Artifact("v1", "ok"), s.site.Artifact("v2", "ok")
	s.mustDo(deployment(v1, "blue-green"))
	for _, c := range []struct {
		with  map[string]any
		crash bool // of the supervisor; otherwise the task is canceled
	}{
		{with: deployment(v2, "blue-green")},
		{with: deployment(v2, "rolling")},
		{with: step(v2, 1, 50)},
		{with: deployment(v2, "blue-green"), crash: true},
	} {
		c.with["bake"] = "1h"
		ctx, cancel := context.WithCancelCause(t.Context())
		done := make(chan events.Result, 1)
		req, _ := http.NewRequest(http.MethodGet, s.url, nil)
		go func() { done <- s.do(ctx, c.with) }()
		for len(done) == 0 && fetchBody(noKeepAliveClient, req) != "v2" {
			time.Sleep(5 * time.Millisecond)
		}
		if c.crash {
			s.site.Kill()
		} else {
			cancel(workers.ErrCancelled)
		}
		want := map[string]any{deploy.FactUndone: true, events.FactServed: true}
		s.want("facts", (<-done).Facts, want)
		s.want("facts after the worker was lost", s.settle(c.with).Facts, want)
		cancel(nil)
		s.wantOnly(v1, 2)
	}
}
