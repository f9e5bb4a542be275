package api

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestMeasures_JSONAndCSV(t *testing.T) {
	m := events.Measures{Zone: "UTC", Total: events.Measure{Deployments: 7}, Environments: []events.Measure{{Environment: "production", Deployments: 7}}}
	p, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	f := fixedAnswerService(events.Answer{Status: events.StatusApplied, Result: p})
	h := New(testOptions(f))
	w := doRequest(t, h, "t-user", "GET /v1/measures?environment=production&since=2026-10-01&until=2026-12-31&by=week&zone=Europe/Stockholm", "")
	if w.Code != 200 || w.Header().Get("Content-Type") != "application/json" || w.Body.String() != string(p)+"\n" {
		t.Errorf("%d %v %s", w.Code, w.Header(), w.Body)
	}
	var q events.ReadMeasures
	if err := json.Unmarshal([]byte(f.lastCall(t).body), &q); err != nil {
		t.Fatal(err)
	}
	if want := (events.ReadMeasures{Environment: "production", By: "week", Zone: "Europe/Stockholm",
		From: time.Date(2026, 10, 1, 0, 0, 0, 0, time.UTC), To: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}); q != want {
		t.Errorf("the service was asked %+v", q)
	}
	w = doRequest(t, h, "t-user", "GET /v1/measures", "", "Accept", "text/csv")
	if w.Code != 200 || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/csv") || !strings.Contains(w.Body.String(), "\nenvironment,,,production,") {
		t.Errorf("%d %v %s", w.Code, w.Header(), w.Body)
	}
	for _, query := range []string{"since=soon", "by=day", "sinse=90d", "since=2026-10-01&until=2026-09-01"} {
		wantProblem(t, doRequest(t, h, "t-user", "GET /v1/measures?"+query, "", "Accept", "text/csv"), 422, events.CodeInvalid)
	}
}
