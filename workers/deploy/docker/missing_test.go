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

func TestMissingImageChangesNothing(t *testing.T) {
	long(t)
	t.Parallel()
	c := engine(t)
	d := installation(t)
	s, target := scope{d.engine.Info().Installation, "shop"}, map[string]any{"bind": "127.0.0.1", "healthTimeout": "30s", "bake": "10ms"}
	url := must(t, d.Deploy(t.Context(), request(1, program(t, d, "conform", "v1", "ok"), target), nil, quiet{t}))
	before := listed(t, c, s, roleInstance)[0].ID
	for i, hosts := range [][]any{nil, {"", ""}} {
		r := stackRequest(int64(2+i), missingImage(t), target)
		r.Redeploy, r.Target["hosts"] = events.KindRollback, hosts
		result := d.Deploy(t.Context(), r, workertest.NewArtifacts(), quiet{t})
		if result.Facts[deploy.FactUndone] != true || result.Facts[events.FactServed] != nil || !strings.Contains(result.Error.Message, imageGoneAdvice) {
			t.Errorf("%v %+v", result.Facts, result.Error)
		}
		if now := listed(t, c, s, roleInstance); len(now) != 1 || now[0].ID != before || get(url) != "v1" {
			t.Errorf("the live version was touched: %+v", now)
		}
	}
}
