package api

import (
	"encoding/json"
	"testing"
	"time"
)

func TestAuditRoutes_ParsePeriod(t *testing.T) {
	for _, path := range []string{"/v1/audit/report", "/v1/audit/log", "/v1/audit/definitions"} {
		f := &fakeService{}
		w := doRequest(t, New(testOptions(f)), "t-user", "GET "+path+"?from=2026-10-01&to=2026-12-31", "")
		if w.Code != 200 {
			t.Fatalf("%s: %d %s", path, w.Code, w.Body)
		}
		var period struct{ From, To time.Time }
		if err := json.Unmarshal([]byte(f.lastCall(t).body), &period); err != nil {
			t.Fatal(err)
		}
		if got := period.From.Format(time.DateOnly) + " " + period.To.Format(time.DateOnly); got != "2026-10-01 2027-01-01" {
			t.Errorf("%s asks for %s", path, got)
		}
	}
}
