package api

import (
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestDrawing_ServedAsSVGWithStrictCSP(t *testing.T) {
	const svg = `<svg xmlns="http://www.w3.org/2000/svg"><title>a &amp; b</title></svg>`
	result, err := json.Marshal(events.Drawing{Workflow: "release", SVG: svg})
	if err != nil {
		t.Fatal(err)
	}
	h := New(testOptions(fixedAnswerService(events.Answer{Status: events.StatusApplied, Result: result})))
	for _, route := range []string{"GET /v1/workflows/release/drawing", "GET /v1/runs/r1/drawing"} {
		w := doRequest(t, h, "t-user", route, "", "Accept", "text/html,image/svg+xml")
		if w.Code != 200 || w.Header().Get("Content-Type") != "image/svg+xml" || w.Body.String() != svg {
			t.Errorf("%s: %d %v %s", route, w.Code, w.Header(), w.Body)
		}
		if got := w.Header().Get("Content-Security-Policy"); got != "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'self'" {
			t.Errorf("%s: policy %q", route, got)
		}
	}
}
