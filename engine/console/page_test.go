package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestNavigation_ListsOnlyReadablePages(t *testing.T) {
	denied := events.Answer{Status: events.StatusError, Code: events.CodeDenied, Reason: "marta has no permissions yet"}
	for name, c := range map[string]struct {
		service fakeService
		visible bool
	}{
		"a role":          {fakeService{}, true},
		"one denied page": {fakeService{events.VerbFlags: denied}, true},
		"no role":         {fakeService{events.VerbFlags: denied, events.VerbList: denied}, false},
	} {
		for _, path := range []string{"/flags", "/me"} {
			header, _, _ := strings.Cut(httpGet(newTestConsole(c.service), "marta's", path).Body.String(), "</header>")
			for _, label := range []string{"Runs", "Environments", "Flags", "Audit", "Workflows", "Definitions", "DORA metrics", "Server"} {
				if got := strings.Contains(header, ">"+label+"<"); got != c.visible {
					t.Errorf("%s: %s shows %s: %v", name, path, label, got)
				}
			}
			if !strings.Contains(header, `href="/me"`) {
				t.Errorf("%s: %s has no link to the profile, where users sign out", name, path)
			}
		}
	}
}
