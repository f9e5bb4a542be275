package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/sheet"
	"github.com/spf13/cobra"
)

// reportOptions are the flags of audit report.
type reportOptions struct {
	environment, from, to string
	sample                int
	seed                  int64
	glass, bom            bool
}

func (a *app) auditReportCommand() *cobra.Command {
	var o reportOptions
	c := &cobra.Command{
		Use:   "report",
		Short: "List changes of environments in a period, with approvals, tests and rules",
		Long: `Lists the changes of one or all environments by start time: deployments, rollbacks,
other tasks in the environment, holds and freed locks. Each change has its commit and
authors, who started it, who approved it with which roles, tests, gates, rules and
break-glass access. Without --environment, the list includes tasks that must not run
twice and name no environment. Runs that ended long ago are read from the audit log.

Days are in UTC, and the period includes the day of --to. A time with a zone works
too. --sample picks random changes; the same --seed and period pick the same ones.

-o csv is for spreadsheets: text that looks like a formula starts with '. Excel needs
--bom to read names that are not plain ASCII.`,
		Example: `  penstock audit report --environment production --from 2026-10-01 --to 2026-12-31
  penstock audit report --environment production --from 2026-10-01 --to 2026-12-31 -o csv > changes.csv
  penstock audit report --environment production --from 2026-10-01 --to 2026-12-31 --sample 25 --seed 7`,
		Annotations: map[string]string{outputsAnnotation: "text,table,csv,json"},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.auditReport(cmd, o)
		},
	}
	f := c.Flags()
	f.StringVarP(&o.environment, "environment", "e", "", "only changes of this `ENVIRONMENT`")
	periodFlags(f, &o.from, &o.to)
	f.BoolVar(&o.glass, "glass", false, "only changes with break-glass access")
	f.IntVar(&o.sample, "sample", 0, "pick `N` random changes of runs")
	f.Int64Var(&o.seed, "seed", 0, "`NUMBER` that determines the sample")
	f.BoolVar(&o.bom, "bom", false, "start CSV with a byte order mark, for Excel")
	return c
}

func (a *app) auditReport(cmd *cobra.Command, o reportOptions) error {
	from, to, err := events.Period(o.from, o.to)
	if err != nil {
		return usagef("%v", err)
	}
	if o.sample < 0 {
		return usagef("--sample needs a number of changes, 1 or more")
	}
	if o.sample > 0 && !cmd.Flag("seed").Changed {
		o.seed = rand.Int64N(1_000_000)
		a.note("sampled with --seed %d", o.seed)
	}
	var out changeList = &changeTable{app: a}
	switch a.output {
	case "csv":
		out = newChangeSheet(a.stdout, o.bom)
	case "json":
		out = &changeJSON{w: a.stdout}
	}
	drawn := &draw{n: o.sample, seed: o.seed}
	hidden := 0
	q := events.ReadReport{Environment: o.environment, From: from, To: to, Wait: reportWait.Milliseconds()}
	for more := true; more; more = q.After != 0 {
		var page events.Report
		if _, err := a.askFor(cmd.Context(), a.patience(), events.VerbAuditReport, q, &page); err != nil {
			return err
		}
		hidden, q.After = hidden+page.Hidden, page.Next
		for _, c := range page.Changes {
			if o.glass && c.Glass == nil {
				continue
			}
			if o.sample > 0 {
				drawn.add(c)
			} else if err := out.add(c); err != nil {
				return err
			}
		}
	}
	for _, c := range drawn.changes() {
		if err := out.add(c); err != nil {
			return err
		}
	}
	if hidden > 0 {
		a.note("%s omitted: you have no permission to read their runs", count(hidden, "change"))
	}
	return out.end()
}

// reportWait is how long one part of a report may take.
const reportWait = 10 * time.Second

// draw keeps n changes of runs of all that it is given: those whose ids, hashed
// with the seed, come first. So nobody chooses, and anybody can draw them again.
type draw struct {
	n    int
	seed int64
	kept []lot
}

type lot struct {
	hash [sha256.Size]byte
	events.Change
}

func (d *draw) add(c events.Change) {
	if c.Workflow == "" { // a person's command to an environment
		return
	}
	l := lot{sha256.Sum256(fmt.Appendf(nil, "%d/%s", d.seed, c.ID)), c}
	i, _ := slices.BinarySearchFunc(d.kept, l, func(a, b lot) int { return slices.Compare(a.hash[:], b.hash[:]) })
	if i < d.n {
		d.kept = slices.Insert(d.kept, i, l)
		d.kept = d.kept[:min(len(d.kept), d.n)]
	}
}

// changes gives those that were drawn, in their order.
func (d *draw) changes() []events.Change {
	var out []events.Change
	for _, l := range d.kept {
		out = append(out, l.Change)
	}
	slices.SortFunc(out, func(a, b events.Change) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.ID, b.ID)) })
	return out
}

// changeList shows changes, one after the other.
type changeList interface {
	add(c events.Change) error
	end() error
}

// changeJSON writes one object, as the server would if it fitted into an answer.
type changeJSON struct {
	w io.Writer
	n int
}

func (l *changeJSON) add(c events.Change) error {
	before := ",\n    "
	if l.n++; l.n == 1 {
		before = "{\n  \"changes\": [\n    "
	}
	p, err := json.MarshalIndent(c, "    ", "  ")
	if err == nil {
		_, err = fmt.Fprintf(l.w, "%s%s", before, p)
	}
	return err
}

func (l *changeJSON) end() error {
	text := "\n  ]\n}\n"
	if l.n == 0 {
		text = "{\n  \"changes\": []\n}\n"
	}
	_, err := io.WriteString(l.w, text)
	return err
}

// changeTable is a table for people.
type changeTable struct {
	app *app
	t   table
}

func (l *changeTable) add(c events.Change) error {
	l.t.add(stamp(c.At), c.Environment, whatOf(c), c.Run, commit(c.Commit), strings.Join(c.Authors, ", "),
		starterOf(c), people(c.Approvals), testsOf(c), cmp.Or(c.Result, underWay(c)), noteOf(c))
	return nil
}

func (l *changeTable) end() error {
	if len(l.t.rows) == 0 {
		l.app.note("no changes in this period")
		return nil
	}
	l.t.head = []string{"TIME", "ENVIRONMENT", "WHAT", "RUN", "COMMIT", "AUTHORS", "STARTED BY", "APPROVED BY", "TESTS", "RESULT", "NOTE"}
	l.t.print(l.app.stdout, "")
	return nil
}

// underWay is the result of a run's change that has none yet.
func underWay(c events.Change) string {
	if c.Workflow == "" {
		return ""
	}
	return "under way"
}

func whatOf(c events.Change) string {
	if c.Rollback {
		return "rollback"
	}
	if c.Restart {
		return "restart"
	}
	switch c.Kind {
	case events.ChangeRelease:
		return "release of flag " + c.Flag
	case events.ChangeFlagOff:
		return "flag " + c.Flag + " off"
	case events.ChangeFlagOn:
		return "flag " + c.Flag + " on"
	}
	if c.Flag != "" { // a hold of it, or its end
		return c.Kind + " flag " + c.Flag
	}
	return c.Kind
}

// starterOf says who has started a run, or let it begin again, or gave a command.
func starterOf(c events.Change) string {
	if c.Again != nil {
		return c.Again.By
	}
	return cmp.Or(c.StartedBy, c.By)
}

// people names who has decided, with their roles.
func people(said []events.DecisionView) string {
	var names []string
	for _, d := range said {
		names = append(names, join(d.By, list("", nonEmpty(strings.Join(d.Roles, ", ")))))
	}
	return strings.Join(names, "; ")
}

func testsOf(c events.Change) string {
	if c.Tests == nil {
		return ""
	}
	return fmt.Sprintf("%d passed, %d failed", c.Tests.Passed, c.Tests.Failed)
}

// noteOf says what is out of the ordinary.
func noteOf(c events.Change) string {
	var notes []string
	if g := c.Glass; g != nil {
		review := " (not reviewed yet)"
		if g.ReviewedBy != "" {
			review = fmt.Sprintf(" (reviewed by %s: %s)", g.ReviewedBy, g.Comment)
		}
		notes = append(notes, fmt.Sprintf("%s used break-glass access: %s%s", g.By, g.Reason, review))
	}
	if slices.ContainsFunc(c.Approvals, func(d events.DecisionView) bool { return d.Kept }) {
		notes = append(notes, "kept the approvals of the live deployment")
	}
	for _, d := range c.Objections {
		notes = append(notes, join(d.By+" "+d.Decision, quoted(d.Comment)))
	}
	for _, r := range c.Rules {
		if !r.Held {
			notes = append(notes, fmt.Sprintf("%s, %s, not met", r.Of, r.Name))
		}
	}
	if c.Again != nil {
		notes = append(notes, prefixed("retried: ", c.Again.Reason))
	}
	notes = append(notes, c.Reason, until(c.Until))
	return strings.Join(slices.DeleteFunc(notes, func(s string) bool { return s == "" }), "; ")
}

// changeSheet is CSV for spreadsheets.
type changeSheet struct{ w io.Writer }

type sheetColumn struct {
	head string
	cell func(c events.Change) string
}

var sheetColumns = []sheetColumn{
	{"time", func(c events.Change) string { return moment(&c.At) }},
	{"ended", func(c events.Change) string { return moment(c.EndedAt) }},
	{"environment", func(c events.Change) string { return c.Environment }},
	{"change", whatOf},
	{"result", func(c events.Change) string { return cmp.Or(c.Result, underWay(c)) }},
	{"run", func(c events.Change) string { return c.Run }},
	{"workflow", func(c events.Change) string { return c.Workflow }},
	{"definition", func(c events.Change) string { return c.Definition }},
	{"title", func(c events.Change) string { return c.Title }},
	{"repository", func(c events.Change) string { return c.Repository }},
	{"commit", func(c events.Change) string { return c.Commit }},
	{"artifact", func(c events.Change) string { return c.Artifact }},
	{"previous artifact", func(c events.Change) string { return c.Previous }},
	{"authors", func(c events.Change) string { return strings.Join(c.Authors, sheet.Between) }},
	{"started by", func(c events.Change) string { return c.StartedBy }},
	{"started at", func(c events.Change) string { return moment(c.StartedAt) }},
	{"started via", func(c events.Change) string { return join(c.Via, c.Parent, causeText(c.Cause)) }},
	{"begun again by", func(c events.Change) string {
		if c.Again == nil {
			return ""
		}
		return join(c.Again.By, moment(&c.Again.At), c.Again.Reason)
	}},
	{"approved by", func(c events.Change) string { return said(c.Approvals, false) }},
	{"objections", func(c events.Change) string { return said(c.Objections, true) }},
	{"tests passed", func(c events.Change) string { return testCount(c, func(t *events.Tests) int64 { return t.Passed }) }},
	{"tests failed", func(c events.Change) string { return testCount(c, func(t *events.Tests) int64 { return t.Failed }) }},
	{"tests skipped", func(c events.Change) string { return testCount(c, func(t *events.Tests) int64 { return t.Skipped }) }},
	{"rules that held", func(c events.Change) string { return rules(c, true) }},
	{"rules that did not", func(c events.Change) string { return rules(c, false) }},
	{"glass broken by", func(c events.Change) string {
		return glass(c, func(g *events.GlassView) string { return join(g.By, moment(&g.At)) })
	}},
	{"glass broken because", func(c events.Change) string { return glass(c, func(g *events.GlassView) string { return g.Reason }) }},
	{"review until", func(c events.Change) string {
		return glass(c, func(g *events.GlassView) string { return moment(g.ReviewBy) })
	}},
	{"reviewed by", func(c events.Change) string {
		return glass(c, func(g *events.GlassView) string { return join(g.ReviewedBy, moment(g.ReviewedAt), g.Comment) })
	}},
	{"by", func(c events.Change) string { return c.By }},
	{"reason", func(c events.Change) string { return c.Reason }},
	{"until", func(c events.Change) string { return moment(c.Until) }},
	{"tasks", func(c events.Change) string {
		var names []string
		for _, w := range c.Work {
			names = append(names, join(w.State, list("", []string{w.Kind + " on " + w.Worker}), w.Outcome))
		}
		return strings.Join(names, sheet.Between)
	}},
	{"outcome of the run", func(c events.Change) string { return c.Outcome }},
	{"id", func(c events.Change) string { return c.ID }},
}

func newChangeSheet(w io.Writer, bom bool) *changeSheet {
	if bom {
		io.WriteString(w, "\ufeff") // what follows tells of an error
	}
	head := make([]string, len(sheetColumns))
	for i, c := range sheetColumns {
		head[i] = c.head
	}
	sheet.Write(w, head) // likewise
	return &changeSheet{w}
}

func (s *changeSheet) add(c events.Change) error {
	row := make([]string, len(sheetColumns))
	for i, column := range sheetColumns {
		row[i] = oneLine(column.cell(c))
	}
	return sheet.Write(s.w, row)
}

func (s *changeSheet) end() error { return nil }

// moment is a time in a cell: with its zone.
func moment(t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

func said(list []events.DecisionView, decision bool) string {
	var items []string
	for _, d := range list {
		word := ""
		if decision {
			word = d.Decision
		}
		items = append(items, join(people([]events.DecisionView{d}), word, moment(&d.At), d.Comment))
	}
	return strings.Join(items, sheet.Between)
}

func glass(c events.Change, of func(*events.GlassView) string) string {
	if c.Glass == nil {
		return ""
	}
	return of(c.Glass)
}

func testCount(c events.Change, of func(*events.Tests) int64) string {
	if c.Tests == nil {
		return ""
	}
	return strconv.FormatInt(of(c.Tests), 10)
}

func rules(c events.Change, held bool) string {
	var items []string
	for _, r := range c.Rules {
		if r.Held == held {
			items = append(items, join(r.Of, quoted(r.Name), digest(r.Definition)))
		}
	}
	return strings.Join(items, sheet.Between)
}
