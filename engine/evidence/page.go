package evidence

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

//go:embed summary.html
var summaryHTML string

// summaryTemplate renders the HTML summary. The page has no scripts, and all
// user-supplied text is escaped.
var summaryTemplate = template.Must(template.New(summaryFile).Funcs(template.FuncMap{"time": formatUTC, "text": stripControlChars}).Parse(summaryHTML))

func formatUTC(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// stripControlChars removes control and bidirectional characters that could disguise
// text.
func stripControlChars(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' || unicode.Is(unicode.Bidi_Control, r) {
			return -1
		}
		return r
	}, s)
}

// runSummary is the template data for one run.
type runSummary struct {
	events.RunView
	Short   string
	Records []events.RecordWhy
	People  []userAction
	Roles   []roleSnapshot
	Used    []events.DefinitionText
}

// userAction is a command that a user sent to a run.
type userAction struct {
	At                      time.Time
	By, Roles, What, Answer string
}

// roleSnapshot lists the members of each role from a given time onward.
type roleSnapshot struct {
	Since time.Time
	Who   []string
}

// renderSummary renders the HTML summary.
func (e *Evidence) renderSummary() ([]byte, error) {
	definitions := newCatalogCompiler(e.Catalogs)
	data := struct {
		*Evidence
		Told    []*runSummary
		Reports []string
	}{Evidence: e, Reports: slices.Sorted(maps.Keys(e.Reports))}
	for _, of := range e.Runs {
		if of.Records == 0 {
			continue
		}
		t, err := e.summarizeRun(of.ID, definitions)
		if err != nil {
			return nil, fmt.Errorf("run %s: %w", of.ID, err)
		}
		data.Told = append(data.Told, t)
	}
	var out bytes.Buffer
	err := summaryTemplate.Execute(&out, data)
	return out.Bytes(), err
}

func (e *Evidence) summarizeRun(id string, definitions *catalogCompiler) (*runSummary, error) {
	t := &runSummary{}
	var last *run.State
	var r *record.Record
	var d run.Definitions
	var now *workflows.Catalog
	for _, p := range e.Records[id] {
		var err error
		if r, err = record.Decode(p); err != nil {
			return nil, err
		}
		if last, err = run.Load(r.State); err != nil {
			return nil, err
		}
		if d, err = definitions.lookupDefinitions(last.Catalog, r.Catalog, last.Workflow); err != nil {
			return nil, err
		}
		why := run.ExplainRecord(d, r)
		t.Records = append(t.Records, *why)
		if who := actingUser(r); who != "" {
			t.People = append(t.People, userAction{why.Time, who, actingRoles(r), why.Cause, why.Answer})
		}
		if d.Now != now {
			t.addRoleSnapshot(why.Time, d.Now)
		}
		now = d.Now
	}
	t.Short, t.RunView = run.Explain(d, last, r.V, r.T).Short, run.Details(d, last, r.V, r.T)
	for _, doc := range e.Catalogs[last.Catalog] {
		if doc.Text != "" {
			t.Used = append(t.Used, doc)
		}
	}
	return t, nil
}

// actingUser returns the user who sent a record's input, or "" if no user did.
func actingUser(r *record.Record) string {
	switch r.In.Kind {
	case record.InStart, record.InDecide, record.InCancel, record.InPause, record.InResume, record.InRetry, record.InBreakGlass, record.InReview:
		if !strings.Contains(r.In.By, ":") { // names with a colon are events or runs
			return r.In.By
		}
	}
	return ""
}

// actingRoles returns the roles with which the sender of a record's input acted.
func actingRoles(r *record.Record) string {
	for _, e := range r.Events {
		if e.Data.By == r.In.By && len(e.Data.Roles) > 0 {
			return strings.Join(e.Data.Roles, ", ")
		}
	}
	return ""
}

// addRoleSnapshot records the members of each role from a given time onward, if they
// have changed.
func (t *runSummary) addRoleSnapshot(since time.Time, c *workflows.Catalog) {
	var who []string
	for _, doc := range c.Roles {
		for _, role := range slices.Sorted(maps.Keys(doc.Spec.Roles)) {
			r := doc.Spec.Roles[role]
			who = append(who, fmt.Sprintf("%s: %s", role, strings.Join(slices.Concat(r.Users, r.Groups), ", ")))
		}
	}
	if n := len(t.Roles); n == 0 || !slices.Equal(t.Roles[n-1].Who, who) {
		t.Roles = append(t.Roles, roleSnapshot{since, who})
	}
}
