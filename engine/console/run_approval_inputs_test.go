package console

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestApproval_CollectsInputs(t *testing.T) {
	t.Parallel()
	var submitted events.Decide
	f := fakeWithPendingApproval(false, &submitted)
	open := &f[events.VerbWhy].(events.WhyView).Waiting[0]
	open.Inputs, open.Values = []events.InputView{{Name: "replicas", Type: "int", Default: 1}}, map[string]any{"replicas": 3}
	h := newTestConsole(f)

	if home := httpGet(h, "marta's", "/").Body.String(); strings.Contains(home, `value="approve"`) || !strings.Contains(home, "replicas=3") {
		t.Errorf("the home page must show the values and not offer Approve:\n%s", home)
	}
	assertContainsAll(t, httpGet(h, "marta's", "/runs/r1").Body.String(), `name="in.replicas" type="number" step="1" value="3"`)

	form := url.Values{"do": {"approve"}, "state": {"approve"}, "id": {"1"}, "content": {"sha256:1"}}
	for _, value := range [][]string{nil, {"many"}} {
		form["in.replicas"] = value
		if w := postForm(h, "/runs/r1/decide", form); w.Code != http.StatusUnprocessableEntity || submitted.ID != "" {
			t.Errorf("with %q: got status %d and decision %+v", value, w.Code, submitted)
		}
	}
	form.Set("in.replicas", "3")
	if postForm(h, "/runs/r1/decide", form); submitted.Inputs["replicas"] != "3" {
		t.Errorf("got decision %+v", submitted)
	}
}
