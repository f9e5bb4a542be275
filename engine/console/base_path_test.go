package console

import (
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestConsole_StaysBelowBasePath(t *testing.T) {
	service := fakeService{events.VerbList: events.RunList{Runs: []events.RunView{{ID: "r1", Title: `fix href="/x"`}}}}
	h := New(Options{Service: service, URL: "https://tools.acme.example/penstock/", Authenticate: func(token string) (events.Principal, bool) {
		return events.Principal{Kind: "user", Name: "marta"}, token == "marta's"
	}})
	for _, path := range []string{"/runs", "/penstock/runs"} { // through a proxy and directly
		if to := httpGet(h, "", path).Header().Get("Location"); to != "/penstock/signin?to=%2Fruns" {
			t.Errorf("%s redirects to %s", path, to)
		}
	}
	if to := postForm(h, "/signout", nil).Header().Get("Location"); to != "/penstock/signin" {
		t.Errorf("signing out redirects to %s", to)
	}
	link := regexp.MustCompile(`([\w-]+)="(/[^"]*)"`)
	for _, path := range []string{"/signin", "/", "/runs", "/me", "/environments", "/workflows", "/audit", "/jump/hits?q=fix", "/missing"} {
		links := link.FindAllStringSubmatch(httpGet(h, "marta's", path).Body.String(), -1)
		if len(links) == 0 {
			t.Errorf("%s has no links", path)
		}
		for _, m := range links {
			if m[1] != "value" && !strings.HasPrefix(m[2], "/penstock/") {
				t.Errorf("%s has %s", path, m[0])
			}
		}
	}
	if body := httpGet(h, "marta's", "/runs").Body.String(); !strings.Contains(body, "fix href=&#34;/x") {
		t.Errorf("a run's title was changed:\n%s", body)
	}
}

func TestSignIn_FormTooLarge(t *testing.T) {
	w := postForm(newTestConsole(fakeService{}), "/signin", url.Values{"token": {strings.Repeat("a", 2*maxFormBytes)}})
	if w.Code != 413 || !strings.Contains(w.Body.String(), "too large") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}
