package main

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/sheet"
)

// sampleChanges returns a deployment, a manual hold and a rollback.
func sampleChanges() []events.Change {
	at := func(minutes int) time.Time { return time.Date(2026, 10, 4, 9, minutes, 0, 0, time.UTC) }
	deploy := events.Change{ID: "k3f9/1", Kind: events.ChangeDeploy, Environment: "production", At: at(30), EndedAt: ptr(at(31)), Result: events.Succeeded, Run: "k3f9", Workflow: "release",
		Definition: "sha256:5f8c00112233445566", Title: "=HYPERLINK(\"https://evil.example\")", Outcome: events.Succeeded, StartedBy: "marta", StartedAt: ptr(at(1)), Via: "bus",
		Repository: "https://git.acme.example/shop.git", Commit: "1f2e3d4c5b6a79880123456789abcdef01234567", Authors: []string{"ana", "git:ben@acme.example"}, Artifact: "sha256:2c26b46b68ffc68f",
		Approvals:  []events.DecisionView{{By: "li", Roles: []string{"oncall", "release-manager"}, Decision: events.Approve, At: at(29), Comment: "fine;=1+1"}},
		Objections: []events.DecisionView{{By: "jonas", Decision: events.RequestChanges, At: at(20), Comment: "a\ntypo"}},
		Tests:      &events.Tests{Passed: 212}, Work: []events.Work{{State: "production", Kind: "deploy", Worker: "w1/a", Outcome: events.Succeeded}},
		Rules: []events.RuleView{{Of: "Environment/production", Name: "four eyes", Definition: "sha256:ec68d5177f72ff7664", Held: true}}}
	back := deploy
	back.ID, back.At, back.Rollback, back.Again = "k3f9/2", at(50), true, &events.Again{By: "li", At: at(45), From: "production", Reason: "the new one is slow"}
	back.Glass = &events.GlassView{Environment: "production", By: "jonas", Reason: "the shop is down", At: at(46)}
	return []events.Change{deploy,
		{ID: "production/7", Kind: events.ChangeHold, Environment: "production", At: at(40), By: "ops", Reason: "stocktaking", Until: ptr(at(59))}, back}
}

func TestAuditReport_OutputFormats(t *testing.T) {
	f := newFakeEngine(t)
	all := sampleChanges()
	parts := func() {
		f.stubResults(events.VerbAuditReport, events.Report{Changes: all[:1], Next: 17}, events.Report{Next: 18}, events.Report{Changes: all[1:], Hidden: 2})
	}
	parts()
	args := []string{"audit", "report", "--environment", "production", "--from", "2026-10-01", "--to", "2026-12-31"}
	checkGolden(t, "audit-report", args, runCLI(t, args...))
	if q := lastRequest[events.ReadReport](f, events.VerbAuditReport); q.After != 18 || q.Environment != "production" || !q.From.Equal(time.Date(2026, 10, 1, 0, 0, 0, 0, time.UTC)) || !q.To.Equal(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)) {
		t.Errorf("asked %+v", q)
	}
	parts()
	args = append(args, "-o", "csv")
	sheet := runCLI(t, args...)
	checkGolden(t, "audit-report-csv", args, sheet)
	rows, err := csv.NewReader(strings.NewReader(sheet.out)).ReadAll()
	if err != nil || len(rows) != 4 {
		t.Fatalf("%d rows, %v", len(rows), err)
	}
	for _, row := range rows[1:] {
		for _, cell := range strings.Split(strings.Join(row, ";"), ";") { // some locales split cells at semicolons
			if strings.HasPrefix(strings.Trim(cell, ` "`), "=") {
				t.Errorf("a cell is a formula: %q", cell)
			}
		}
	}
	parts()
	var page events.Report
	if got := runCLI(t, append(args, "-o", "json")...); json.Unmarshal([]byte(got.out), &page) != nil || len(page.Changes) != 3 {
		t.Errorf("%s%s", got.out, got.stderr)
	}
	f.stubResults(events.VerbAuditReport, events.Report{})
	if got := runCLI(t, append(args, "--bom")...); !strings.HasPrefix(got.out, "\ufefftime,") {
		t.Errorf("for Excel: %q", got.out)
	}
	if got := runCLI(t, "audit", "report", "--from", "2026-10-02", "--to", "2026-10-01"); got.code != exitUsage || !strings.Contains(got.stderr, "ends at 2026-10-01, before") {
		t.Errorf("a period that ends before it begins: %d %s", got.code, got.stderr)
	}
}

func TestAuditReport_SampleIsReproducible(t *testing.T) {
	f := newFakeEngine(t)
	var all []events.Change
	for i := range 200 {
		all = append(all, events.Change{ID: fmt.Sprint("r", i), Kind: events.ChangeDeploy, Run: fmt.Sprint("r", i), Workflow: "release", At: now.Add(time.Duration(i) * time.Minute)})
	}
	all = append(all, events.Change{ID: "production/1", Kind: events.ChangeHold, At: now})
	sample := func(changes []events.Change, seed string) (ids []string) {
		t.Helper()
		half := len(changes) / 2
		f.stubResults(events.VerbAuditReport, events.Report{Changes: changes[:half], Next: 1}, events.Report{Changes: changes[half:]})
		got := runCLI(t, "audit", "report", "--sample", "25", "--seed", seed, "-o", "json")
		var page events.Report
		if err := json.Unmarshal([]byte(got.out), &page); err != nil {
			t.Fatal(got.stderr, err)
		}
		for _, c := range page.Changes {
			ids = append(ids, c.ID)
		}
		return ids
	}
	first := sample(all, "7")
	slices.Reverse(all) // the sample must not depend on order or page boundaries
	if again := sample(all, "7"); len(first) != 25 || !slices.Equal(first, again) || slices.Contains(first, "production/1") {
		t.Errorf("drawn %v, and again %v", first, again)
	}
	if other := sample(all, "8"); slices.Equal(first, other) {
		t.Error("another seed draws the same")
	}
	f.stubResults(events.VerbAuditReport, events.Report{Changes: all})
	if got := runCLI(t, "audit", "report", "--sample", "5"); !strings.Contains(got.stderr, "sampled with --seed ") {
		t.Errorf("nobody can draw it again: %s", got.stderr)
	}
}

func TestCSVCell_EscapesFormulas(t *testing.T) {
	for text, want := range map[string]string{
		"release 1.2": "release 1.2", "=1+1": "'=1+1", "+1": "'+1", "-1": "'-1", "@SUM(A1)": "'@SUM(A1)", "\t=1": "'=1", "a\n=1": "a =1", "＝1+1": "'＝1+1",
		"x;=1+1": "x;'=1+1", `x; "=1`: `x; '"=1`, "a=b": "a=b", "\x1b[31mred": "red", "": "",
	} {
		if got := sheet.Cell(oneLine(text)); got != want {
			t.Errorf("%q is the cell %q, want %q", text, got, want)
		}
	}
}

func TestDefinitionHistory_ShowAndAudit(t *testing.T) {
	f := newFakeEngine(t)
	since, until := now.Add(-48*time.Hour), now.Add(-time.Hour)
	shown := events.ShownDefinition{Since: &since, Until: &until, DefinitionText: events.DefinitionText{Text: "kind: Roles\n", Line: 4,
		Definition: events.Definition{Kind: "Roles", Name: "people", Digest: "sha256:bb6426b6d57a27f80b", File: "people.yaml", Source: "folder:/etc/penstock"}}}
	f.stubResults(events.VerbShowDefinition, shown)
	args := []string{"show", "roles/people@bb6426", "--at", "2026-02-28"}
	checkGolden(t, "show-past", args, runCLI(t, args...))
	if q := lastRequest[events.ShowDefinition](f, events.VerbShowDefinition); q.Kind != "Roles" || q.Name != "people" || q.Digest != "bb6426" || q.At.Format(time.DateTime) != "2026-02-28 23:59:59" {
		t.Errorf("asked %+v", q)
	}
	f.stubResults(events.VerbAuditDefinitions, events.DefinitionLog{Next: 4}, events.DefinitionLog{Changes: []events.DefinitionChange{{Time: since, By: "marta", Source: "apply:team",
		Definitions: []events.ChangedDefinition{{Kind: "Roles", Name: "people", Change: "changed", Digest: "sha256:bb6426b6d57a27f80b", Before: "sha256:0b064029decea4dc"}},
		Meaning:     []events.Meaning{{Text: "Roles, role release-manager: gained the member marta", Weaker: true}, {Text: "Roles, user jo: added"}}}}})
	args = []string{"audit", "definitions", "Roles/people", "--weaker"}
	checkGolden(t, "audit-definitions", args, runCLI(t, args...))
	if q := lastRequest[events.ReadDefinitionLog](f, events.VerbAuditDefinitions); q.Kind != "Roles" || q.Name != "people" || !q.Weaker || q.After != 4 {
		t.Errorf("asked %+v", q)
	}
	if got := runCLI(t, "audit", "definitions", "people"); got.code != exitUsage || !strings.Contains(got.stderr, `unknown kind "people"`) {
		t.Errorf("%d %s", got.code, got.stderr)
	}
}

func TestAuditLog_SendsFilters(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbAuditLog, events.AuditPage{Entries: []events.AuditEntry{{Time: now, Kind: "api", By: "ops", Verb: events.VerbEnvHold, Status: "applied"}}})
	got := runCLI(t, "audit", "log", "-e", "production", "--by", "ops", "--kind", "hold", "--from", "2026-03-01", "--to", "2026-03-02T12:00:00+02:00")
	if q := lastRequest[events.ReadAudit](f, events.VerbAuditLog); got.code != 0 || q.Environment != "production" || q.By != "ops" || q.Kind != "hold" || q.From.Day() != 1 || q.To.Format(time.DateTime) != "2026-03-02 10:00:00" {
		t.Errorf("exit %d, asked %+v %s", got.code, q, got.stderr)
	}
}
