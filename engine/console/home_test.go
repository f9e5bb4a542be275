package console

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// listRunsByStatus returns a run.list handler that responds with the runs of the
// requested status.
func listRunsByStatus(runs map[string][]events.RunView) func([]byte) any {
	return func(body []byte) any {
		var q events.ListRuns
		if err := json.Unmarshal(body, &q); err != nil {
			return err
		}
		list := slices.Clone(runs[q.Status])
		if q.Mine {
			list = slices.DeleteFunc(list, func(r events.RunView) bool { return !r.You })
		}
		return events.RunList{Runs: list}
	}
}

func TestHome_ListsApprovalsFirstByDeadline(t *testing.T) {
	t.Parallel()
	in := func(d time.Duration) *time.Time { return new(time.Now().Add(d)) }
	h := newTestConsole(fakeService{
		events.VerbList: listRunsByStatus(map[string][]events.RunView{
			"waiting": {{ID: "r1", Title: "later", Status: "waiting", Doing: events.DoingPeople, You: true, Until: in(5 * time.Hour)},
				{ID: "r2", Title: "whenever", Status: "waiting", You: true, StartedAt: time.Now()}, {ID: "r3", Title: "soon", Status: "waiting", You: true, Until: in(time.Hour)},
				{ID: "r4", Title: "of others", Status: "waiting", Doing: events.DoingPeople}},
			"running": {{ID: "r5", Title: "written by marta", Status: "running", Doing: events.DoingFrozen, Authors: []string{"marta"}, Step: 2, Steps: 3}},
			"failed": {{ID: "r6", Title: "broke today", Status: "done", Outcome: "failed", End: &events.EndReason{Cause: events.EndedInState, State: "stopped", Message: "1 test failed"}, EndedAt: in(0)},
				{ID: "r7", Title: "broke long ago", Status: "done", Outcome: "failed", EndedAt: in(-50 * time.Hour)}},
		}),
		events.VerbEnvironments: events.Environments{Environments: []events.EnvironmentView{{Name: "staging", Open: true}, {Name: "production", Closure: &events.Closure{Kind: events.ClosedByFreeze, Reason: "year end"}}}},
	})
	body := httpGet(h, "marta's", "/").Body.String()
	assertContainsAll(t, body, "<title>3 changes need your approval · Penstock", `<span class="count">3<`, ">1 test failed<", "year end", "Frozen", `aria-label="state 2 of 3"`)
	at := -1
	for _, text := range []string{">soon<", ">later<", ">whenever<", ">Your changes<", ">written by marta<", ">Other active runs<", ">of others<"} {
		next := strings.Index(body, text)
		if next <= at {
			t.Errorf("%s is missing, or comes too early", text)
		}
		at = next
	}
	if strings.Contains(body, "broke long ago") || strings.Contains(body, "staging") {
		t.Error("the page tells what nobody needs to know")
	}
	assertContainsAll(t, httpGet(h, "marta's", "/runs").Body.String(), "<title>(3) Runs", `<span class="count">3<`)
}

// The run that is waiting for marta is on the second page of results, after many
// that are waiting for other users.
func TestHome_FindsApprovalsBehindNewerRuns(t *testing.T) {
	t.Parallel()
	f := fakeService{events.VerbList: func(body []byte) any {
		var q events.ListRuns
		if err := json.Unmarshal(body, &q); err != nil {
			return err
		}
		switch {
		case q.Mine && q.Cursor == "":
			return events.RunList{Next: "r2"}
		case q.Mine:
			return events.RunList{Runs: []events.RunView{{ID: "r1", Title: "an old one", Status: "waiting", You: true}}}
		}
		return events.RunList{Runs: []events.RunView{{ID: "r9", Title: "of others", Status: q.Status}}, Next: "r9"}
	}}
	assertContainsAll(t, httpGet(newTestConsole(f), "marta's", "/").Body.String(), "<title>1 change needs your approval", ">an old one<")
	assertContainsAll(t, httpGet(newTestConsole(f), "marta's", "/runs").Body.String(), "<title>(1) Runs")
}

func TestHome_ShowsOnboardingWithoutRuns(t *testing.T) {
	t.Parallel()
	f := fakeService{events.VerbServer: events.ServerInfo{}}
	assertContainsAll(t, httpGet(newTestConsole(f), "marta's", "/").Body.String(), "1 of 4 steps complete", "penstock init", "penstock worker")
	f = fakeService{events.VerbServer: events.ServerInfo{Workers: []events.WorkerInfo{{Hello: events.Hello{Kinds: []string{"build"}}}}},
		events.VerbWorkflows: events.Workflows{Workflows: []events.WorkflowView{{Name: "release", Start: true}}}}
	assertContainsAll(t, httpGet(newTestConsole(f), "marta's", "/").Body.String(), "3 of 4 steps complete", "/runs/new?workflow=release")
	f[events.VerbServer] = events.ServerInfo{Runs: 4}
	assertContainsAll(t, httpGet(newTestConsole(f), "marta's", "/").Body.String(), "No pending approvals", "No failed runs")
}

// The home page and its assets stay small even with a full list of pending
// approvals.
func TestHomePage_StaysWithinSizeBudget(t *testing.T) {
	t.Parallel()
	var runs []events.RunView
	for i := range maxHomeRuns {
		runs = append(runs, events.RunView{ID: fmt.Sprintf("9bwemkk16qdq%04d", i), Title: fmt.Sprint("round totals to the cent, part ", i), Status: "waiting", You: true, Steps: 9, Step: 4,
			Seats: []events.SeatView{{Role: "release-manager", Count: 2}}, SeatsFor: []string{"checkout-production"}})
	}
	h, sum := newTestConsole(fakeService{events.VerbList: events.RunList{Runs: runs}}), 0
	get := func(path string) string {
		r := httptest.NewRequest("GET", path, nil)
		r.Header.Set("Accept-Encoding", "gzip")
		r.AddCookie(&http.Cookie{Name: sessionCookie, Value: "marta's"})
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		sum += w.Body.Len()
		if w.Header().Get("Content-Encoding") != "gzip" {
			return w.Body.String()
		}
		z, err := gzip.NewReader(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(z)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	loads := regexp.MustCompile(`(?:src|href)="(/static/[^"]*)"`).FindAllStringSubmatch(get("/"), -1)
	for _, m := range loads {
		get(html.UnescapeString(m[1]))
	}
	if len(loads) < 2 || sum > 50_000 {
		t.Errorf("the page and the %d files that it loads have %d bytes", len(loads), sum)
	}
}
