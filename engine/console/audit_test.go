package console

import (
	"encoding/csv"
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestAuditLog_ListsNewestFirst(t *testing.T) {
	t.Parallel()
	var q events.ReadAudit
	log := events.AuditPage{Entries: []events.AuditEntry{
		{Seq: 1, By: "admin", Verb: events.VerbAuthAdd, Status: events.StatusApplied, What: `{"id":"x","kind":"user","name":"ana"}`},
		{Seq: 2, By: "ana", Verb: events.VerbEnvHold, Status: events.StatusError, Code: events.CodeDenied, Reason: "li may", Count: 3}}}
	h := newTestConsole(fakeService{events.VerbAuditLog: func(body []byte) any { captureRequest(&q)(body); return log }})
	w := httpGet(h, "marta's", "/audit?environment=shop&by=ana&from=2026-10-01&to=2026-10-31")
	assertPageShows(t, w, "No verification has been run", "ana", "was denied permission to place a hold, 3 times", "li may", "admin", "created a credential", "Name: ana · Type: user")
	if q.Environment != "shop" || q.By != "ana" || !q.From.Equal(time.Date(2026, 10, 1, 0, 0, 0, 0, time.UTC)) || !q.To.Equal(time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC)) {
		t.Errorf("asked for %+v", q)
	}
	if w := httpGet(h, "marta's", "/audit?from=yesterday"); w.Code != 422 || !strings.Contains(w.Body.String(), "such as 2026-03-31") {
		t.Errorf("a day that is none: %d", w.Code)
	}
}

func TestFormatAuditFields_NamesDefinitions(t *testing.T) {
	const want = "Changed: Workflow/release · Removed: Environment/test · Not listed: 12 more definitions"
	for _, note := range []string{
		`{"changed":["Workflow/release sha256:aa","and 12 more"],"removed":["Environment/test sha256:bb"]}`,
		`{"documents":[{"kind":"Workflow","name":"release"},{"kind":"Environment","name":"test","removed":true}],"omitted":12}`,
	} {
		if got := formatAuditFields(events.AuditEntry{Verb: events.VerbApply, What: note}); got != want {
			t.Errorf("%s: got %q, want %q", note, got, want)
		}
	}
}

func TestAuditLog_CSVUsesSameFilters(t *testing.T) {
	t.Parallel()
	var asked []events.ReadAudit
	h := newTestConsole(fakeService{events.VerbAuditLog: func(body []byte) any {
		var q events.ReadAudit
		captureRequest(&q)(body)
		asked = append(asked, q)
		return []events.AuditPage{{Entries: []events.AuditEntry{{Seq: 1, By: "ana", Verb: events.VerbEnvHold, Reason: "=HYPERLINK(1)\n+2"}}, Next: 7}, {Entries: []events.AuditEntry{{Seq: 9, By: "li"}}}}[min(q.After, 1)]
	}, events.VerbAuditDefinitions: events.DefinitionLog{Changes: []events.DefinitionChange{{By: "@ana", Definitions: []events.ChangedDefinition{{Kind: "Roles", Name: "acme"}, {Kind: "Workflow", Name: "shop"}},
		Meaning: []events.Meaning{{Text: "-1 approval", Weaker: true}}}}}})
	link := regexp.MustCompile(`href="(/audit[^"]*\.csv[^"]*)"`)
	download := func(page string) [][]string {
		t.Helper()
		found := link.FindStringSubmatch(httpGet(h, "marta's", page).Body.String())
		if found == nil {
			t.Fatalf("%s has no link to a table", page)
		}
		w := httpGet(h, "marta's", html.UnescapeString(found[1]))
		rows, err := csv.NewReader(w.Body).ReadAll()
		if err != nil || w.Code != 200 || !strings.HasPrefix(w.Header().Get("Content-Disposition"), "attachment") {
			t.Fatalf("%s: %d %v %v", found[1], w.Code, w.Header(), err)
		}
		return rows
	}
	rows := download("/audit?environment=a%26by%3Dx&by=ana&from=2026-10-01")
	if len(rows) != 3 || rows[1][8] != "'=HYPERLINK(1) +2" || rows[2][2] != "li" {
		t.Errorf("%q", rows)
	}
	if len(asked) != 4 || asked[0] != asked[2] || asked[1] != asked[3] || asked[0].Environment != "a&by=x" {
		t.Errorf("the page and the table asked for %+v", asked)
	}
	if rows := download("/audit/definitions?name=acme&weaker"); len(rows) != 3 || rows[1][1] != "'@ana" || rows[2][7] != "shop" || rows[2][10] != "'-1 approval" {
		t.Errorf("%q", rows)
	}
	if w := httpGet(h, "marta's", "/audit.csv?from=yesterday"); w.Code != 422 || w.Header().Get("Content-Disposition") != "" {
		t.Errorf("a day that is none: %d %v", w.Code, w.Header())
	}
}

func TestAuditLog_DeniedUserCanStillReview(t *testing.T) {
	t.Parallel()
	var review events.ReviewRun
	h := newTestConsole(fakeService{events.VerbAuditLog: events.Answer{Status: events.StatusError, Code: events.CodeDenied, Reason: "li may (people.yaml:3)"},
		events.VerbReviews: events.Reviews{Reviews: []events.ReviewView{{Run: "r1", Title: "the fix", GlassView: events.GlassView{Environment: "shop", By: "ana", Reason: "it is down"}}}},
		events.VerbReview:  captureRequest(&review)})
	assertPageShows(t, httpGet(h, "marta's", "/audit"), "You do not have access to the audit log", "li may (people.yaml:3)", "1 emergency override needs review", "ana used an emergency override", "it is down")
	assertPageShows(t, postForm(h, "/audit/review", url.Values{"run": {"r1"}, "environment": {"shop"}}), "A review needs a comment")
	if w := postForm(h, "/audit/review", url.Values{"run": {"r1"}, "environment": {"shop"}, "comment": {"it was right"}}); w.Code != 303 || review.Run != "r1" || review.Environment != "shop" || review.Comment != "it was right" {
		t.Errorf("%d %+v", w.Code, review)
	}
}

func TestVerification_RunsInBackground(t *testing.T) {
	t.Parallel()
	asked, over := make(chan events.VerifyAudit), make(chan events.AuditReport)
	h := newTestConsole(fakeService{events.VerbAuditVerify: func(body []byte) any {
		var q events.VerifyAudit
		captureRequest(&q)(body)
		if q.Wait == 1 {
			return events.Answer{Status: events.StatusBusy}
		}
		asked <- q
		return <-over
	}})
	if w := postForm(h, "/audit/verify", nil); w.Code != 303 {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	if q := <-asked; !q.All || q.ID == "" {
		t.Errorf("asked for %+v", q)
	}
	assertPageShows(t, httpGet(h, "marta's", "/audit"), "Verification in progress", "marta started it")
	postForm(h, "/audit/verify", nil) // ignored, because a verification is already running
	over <- events.AuditReport{Problems: []string{"run r1: record 3 was changed"}}
	for limit := time.Now().Add(time.Minute); ; {
		w := httpGet(h, "marta's", "/audit")
		if !strings.Contains(w.Body.String(), "Verification in progress") || time.Now().After(limit) {
			assertPageShows(t, w, "Verification failed: 1 problem", "run r1: record 3 was changed")
			return
		}
	}
}

func TestProfilePage_ListsPermissions(t *testing.T) {
	t.Parallel()
	grants := []events.Grant{{Who: "marta", May: []string{"run.read", "run.approve"}, For: "workflows shop-*", Roles: []string{"release-manager"}, File: "people.yaml", Line: 3}}
	assertPageShows(t, httpGet(newTestConsole(fakeService{events.VerbMe: events.Me{Roles: []string{"release-manager"}, Grants: grants}}), "marta's", "/me"), "release-manager", "Sign out", "run.read, run.approve", "workflows shop-*", "people.yaml:3")
	assertPageShows(t, httpGet(newTestConsole(fakeService{events.VerbMe: events.Me{}}), "marta's", "/me"), "Sign out", "You have no role yet")
}
