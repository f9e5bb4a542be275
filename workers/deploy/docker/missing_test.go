package docker

import (
	"io"
	"log"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// missingImage names an image in an empty registry.
func missingImage(t *testing.T) string {
	images := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(images.Close)
	return strings.TrimPrefix(images.URL, "http://") + "/shop@sha256:" + strings.Repeat("e", 64)
}

func TestRollback_MissingImageChangesNothing(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c := requireDocker(t)
	d := newTestDriver(t)
	s, target := envScope{d.engine.Info().Installation, "shop"}, map[string]any{"bind": "127.0.0.1", "healthTimeout": "30s", "bake": "10ms"}
	url := requireSuccess(t, d.Deploy(t.Context(), newRequest(1, buildTestImage(t, d, "conform", "v1", "ok"), target), nil, testReporter{t}))
	before := listContainers(t, c, s, roleInstance)[0].ID
	for i, hosts := range [][]any{nil, {"", ""}} {
		r := newStackRequest(int64(2+i), missingImage(t), target)
		r.Redeploy, r.Target["hosts"] = events.KindRollback, hosts
		result := d.Deploy(t.Context(), r, workertest.NewArtifacts(), testReporter{t})
		if result.Facts[deploy.FactUndone] != true || result.Facts[events.FactServed] != nil || !strings.Contains(result.Error.Message, imageGoneHint) {
			t.Errorf("%v %+v", result.Facts, result.Error)
		}
		if now := listContainers(t, c, s, roleInstance); len(now) != 1 || now[0].ID != before || httpGetBody(url) != "v1" {
			t.Errorf("the live version was touched: %+v", now)
		}
	}
}
