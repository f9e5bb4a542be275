package console

import (
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestRunRecord_ShowsVerificationFirst(t *testing.T) {
	t.Parallel()
	f := fakeService{
		events.VerbVerify: events.Verification{OK: true, Records: 3, Decisions: 2, Head: "a6fcbcaf00"},
		events.VerbWhy: events.WhyView{Run: events.RunView{ID: "r1", Title: "shop", Records: 1},
			At: &events.RecordWhy{Record: 1, Cause: "li decided: approved: <fine>", Happened: []string{"the run continues"}, Decisions: []events.RuleReason{{Name: "four eyes", Of: "Environment/shop", Source: "a > 1", Value: true}}}},
	}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1/record?verify=true"), "Verified: 3 records are intact", "2 decisions", "a6fcbcaf", "li decided: approved: &lt;fine&gt;", "the run continues", "a &gt; 1 → true")
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1/record"), "Not verified yet", "?verify=true", "the run continues")
	f[events.VerbVerify] = events.Verification{Problems: []string{"record 2 is missing"}}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs/r1/record?verify=true"), "Verification failed", "record 2 is missing")
}
