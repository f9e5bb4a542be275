package console

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestFlags_ListAndTurnOff(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC)
	asked := ""
	f := fakeService{events.VerbFlags: events.Flags{Flags: []events.FlagView{
		{Name: "banner", Released: "on", Default: "off", Debt: "everybody has got on everywhere since 2026-10-01", Environments: []events.FlagPlaceView{{Environment: "production", Share: 100, Run: "r1", Since: &at}}},
		{Name: "checkout", Released: "new", Default: "old", Targeting: []string{`on where context.plan == "<beta>"`}, Environments: []events.FlagPlaceView{
			{Environment: "production", Share: 25, Holder: "r3", Off: &events.FlagOff{By: "ana", Reason: "payments fail", At: at}, May: []string{"on"}},
			{Environment: "staging", Share: 50, Holder: "r2", May: []string{"off"}}}}}},
		events.VerbFlagOff: func(body []byte) any { asked = string(body); return events.Answer{Status: events.StatusApplied} }}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/flags"), "banner", "Everybody has got on everywhere", "100%", `href="/runs/r1"`, "checkout", "Users who get new", "Turned off", "ana", "payments fail", `href="/runs/r3"`, "Release paused", "Turn on…", "Turn on checkout for 25% of users in production?", "<code>new</code>", "50%", "Release in progress", "Turn off checkout for all users in staging?", "<code>old</code>", "&lt;beta&gt;")
	assertPageShows(t, httpGet(newTestConsole(fakeService{}), "marta's", "/flags"), "No feature flags yet")
	if w := postForm(newTestConsole(f), "/flags/checkout/off", url.Values{"environment": {"staging"}}); w.Code != 422 || !strings.Contains(w.Body.String(), "needs a reason") || asked != "" {
		t.Errorf("without a reason: %d, asked %s", w.Code, asked)
	}
	w := postForm(newTestConsole(f), "/flags/checkout/off", url.Values{"environment": {"staging"}, "reason": {"it is slow"}, "id": {"1"}})
	if w.Code != 303 || w.Header().Get("Location") != "/flags#flag-checkout" || !strings.Contains(asked, `"flag":"checkout","environment":"staging","reason":"it is slow"`) {
		t.Errorf("%d to %s, asked %s", w.Code, w.Header().Get("Location"), asked)
	}
}

func TestFlags_FilterPageAndSingleFlag(t *testing.T) {
	t.Parallel()
	asked := ""
	h := newTestConsole(fakeService{events.VerbFlags: func(body []byte) any {
		asked = string(body)
		return events.Flags{Flags: []events.FlagView{{Name: "checkout"}}, Next: "checkout"}
	}})
	for path, want := range map[string]string{
		"/flags":                          `{"used":true,"limit":25}`,
		"/flags?text=check&cursor=banner": `{"flag":"*check*","used":true,"limit":25,"cursor":"banner"}`,
		"/flags/checkout?environment=eu":  `{"flag":"checkout","environment":"*eu*","limit":25}`,
	} {
		if assertPageShows(t, httpGet(h, "marta's", path), `href="/flags/checkout"`, `href="/flags?cursor=checkout`); asked != want {
			t.Errorf("%s requests %s, want %s", path, asked, want)
		}
	}
	w := postForm(h, "/flags/checkout/on", url.Values{"environment": {"eu"}, "single": {"true"}, "query": {"?environment=eu"}})
	if to := w.Header().Get("Location"); to != "/flags/checkout?environment=eu" {
		t.Errorf("a switch returns to %q", to)
	}
}
