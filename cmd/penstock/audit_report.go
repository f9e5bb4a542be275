package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/events/sheet"
)

// reportOptions are the flags of audit report.
type reportOptions struct {
	environment, from, to string
	sample                int
	seed                  int64
	breakGlassOnly, bom   bool
}

func (a *app) auditReportCommand() *cobra.Command {
	var o reportOptions
	c := &cobra.Command{
		Use:   "report",
		Short: "List environment changes in a period, with approvals, tests and rules",
		Long: `Lists the changes to one or all environments by start time: deployments,
rollbacks, other tasks in the environment, holds and unlocks. Each change shows
its commit and authors, who started it, who approved it and in which roles,
tests, gates, rules and emergency overrides. Without --environment, the list
also includes tasks that must not run twice and have no environment. Runs that
ended long ago are read from the audit log.

Dates are in UTC, and the period includes the --to date. A timestamp with a time
zone also works. --sample picks random changes; the same --seed and period
always pick the same ones.

-o csv is for spreadsheets: text that looks like a formula is prefixed with '.
Excel needs --bom to read non-ASCII names.`,
		Example: `  penstock audit report --environment production --from 2026-10-01 --to 2026-12-31
  penstock audit report --environment production --from 2026-10-01 --to 2026-12-31 -o csv > changes.csv
  penstock audit report --environment production --from 2026-10-01 --to 2026-12-31 --sample 25 --seed 7`,
		Annotations: map[string]string{outputsAnnotation: "text,table,csv,json"},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.runAuditReport(cmd, o)
		},
	}
	f := c.Flags()
	f.StringVarP(&o.environment, "environment", "e", "", "only changes to this `ENVIRONMENT`")
	addPeriodFlags(f, &o.from, &o.to)
	f.BoolVar(&o.breakGlassOnly, "glass", false, "only changes with an emergency override")
	f.IntVar(&o.sample, "sample", 0, "pick `N` random changes made by runs")
	f.Int64Var(&o.seed, "seed", 0, "seed `NUMBER` for --sample")
	f.BoolVar(&o.bom, "bom", false, "start CSV with a byte order mark, for Excel")
	return c
}

func (a *app) runAuditReport(cmd *cobra.Command, o reportOptions) error {
	from, to, err := events.Period(o.from, o.to)
	if err != nil {
		return usagef("%v", err)
	}
	if o.sample < 0 {
		return usagef("--sample must be at least 1")
	}
	if o.sample > 0 && !cmd.Flag("seed").Changed {
		o.seed = rand.Int64N(1_000_000)
		a.printNote("sampled with --seed %d", o.seed)
	}
	var out changeWriter = &tableChangeWriter{app: a}
	switch a.output {
	case "csv":
		out = newCSVChangeWriter(a.stdout, o.bom)
	case "json":
		out = &jsonChangeWriter{w: a.stdout}
	}
	sampler := &changeSampler{n: o.sample, seed: o.seed}
	hidden := 0
	q := events.ReadReport{Environment: o.environment, From: from, To: to, Wait: reportPageWait.Milliseconds()}
	for more := true; more; more = q.After != 0 {
		var page events.Report
		if _, err := a.sendRequestWithTimeout(cmd.Context(), a.longRequestTimeout(), events.VerbAuditReport, q, &page); err != nil {
			return err
		}
		hidden, q.After = hidden+page.Hidden, page.Next
		for _, c := range page.Changes {
			if o.breakGlassOnly && c.Glass == nil {
				continue
			}
			if o.sample > 0 {
				sampler.add(c)
			} else if err := out.add(c); err != nil {
				return err
			}
		}
	}
	for _, c := range sampler.changes() {
		if err := out.add(c); err != nil {
			return err
		}
	}
	if hidden > 0 {
		a.printNote("%s omitted: you do not have permission to read their runs", render.Count(hidden, "change"))
	}
	return out.flush()
}

// reportPageWait is how long the server may take for one page of a report.
const reportPageWait = 10 * time.Second

// changeSampler selects a sample of n changes that were made by runs. It keeps the
// changes whose seeded ID hashes are lowest, so the sample is unbiased and
// reproducible.
type changeSampler struct {
	n        int
	seed     int64
	selected []sampledChange
}

type sampledChange struct {
	hash [sha256.Size]byte
	events.Change
}

func (d *changeSampler) add(c events.Change) {
	if c.Workflow == "" { // a manual environment command, not a run
		return
	}
	l := sampledChange{sha256.Sum256(fmt.Appendf(nil, "%d/%s", d.seed, c.ID)), c}
	i, _ := slices.BinarySearchFunc(d.selected, l, func(a, b sampledChange) int { return slices.Compare(a.hash[:], b.hash[:]) })
	if i < d.n {
		d.selected = slices.Insert(d.selected, i, l)
		d.selected = d.selected[:min(len(d.selected), d.n)]
	}
}

// changes returns the selected changes in chronological order.
func (d *changeSampler) changes() []events.Change {
	var out []events.Change
	for _, l := range d.selected {
		out = append(out, l.Change)
	}
	slices.SortFunc(out, func(a, b events.Change) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.ID, b.ID)) })
	return out
}

// changeWriter writes the changes of a report in one output format.
type changeWriter interface {
	add(c events.Change) error
	flush() error
}

// jsonChangeWriter streams the changes as one JSON object, in the format of an
// unpaginated server response.
type jsonChangeWriter struct {
	w io.Writer
	n int
}

func (l *jsonChangeWriter) add(c events.Change) error {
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

func (l *jsonChangeWriter) flush() error {
	text := "\n  ]\n}\n"
	if l.n == 0 {
		text = "{\n  \"changes\": []\n}\n"
	}
	_, err := io.WriteString(l.w, text)
	return err
}

// tableChangeWriter prints the changes as a text table.
type tableChangeWriter struct {
	app *app
	t   table
}

func (l *tableChangeWriter) add(c events.Change) error {
	l.t.addRow(l.app.formatTime(c.At), c.Environment, sheet.ChangeKind(c), c.Run, shortCommit(c.Commit), strings.Join(c.Authors, ", "),
		changeInitiator(c), sheet.Deciders(c.Approvals), formatTestCounts(c), sheet.ChangeResult(c), l.app.formatChangeNotes(c))
	return nil
}

func (l *tableChangeWriter) flush() error {
	if len(l.t.rows) == 0 {
		l.app.printNote("no changes in this period")
		return nil
	}
	l.t.header = []string{"TIME", "ENVIRONMENT", "CHANGE", "RUN", "COMMIT", "AUTHORS", "STARTED BY", "APPROVED BY", "TESTS", "RESULT", "NOTE"}
	l.t.print(l.app.stdout, "")
	return nil
}

// changeInitiator returns the user who started or retried the run, or who issued the
// command.
func changeInitiator(c events.Change) string {
	if c.Again != nil {
		return c.Again.By
	}
	return cmp.Or(c.StartedBy, c.By)
}

func formatTestCounts(c events.Change) string {
	if c.Tests == nil {
		return ""
	}
	return fmt.Sprintf("%d passed, %d failed", c.Tests.Passed, c.Tests.Failed)
}

// formatChangeNotes returns anything unusual about a change, such as an emergency
// override, an objection or a failed rule.
func (a *app) formatChangeNotes(c events.Change) string {
	var notes []string
	if g := c.Glass; g != nil {
		review := " (not reviewed yet)"
		if g.ReviewedBy != "" {
			review = fmt.Sprintf(" (reviewed by %s: %s)", g.ReviewedBy, g.Comment)
		}
		notes = append(notes, fmt.Sprintf("emergency override by %s: %s%s", g.By, g.Reason, review))
	}
	if slices.ContainsFunc(c.Approvals, func(d events.DecisionView) bool { return d.Kept }) {
		notes = append(notes, "reused the approvals of the live deployment")
	}
	for _, d := range c.Objections {
		notes = append(notes, joinWords(d.By, render.Decision(d.Decision), quoteIfSet(d.Comment)))
	}
	for _, r := range c.Rules {
		if !r.Held {
			notes = append(notes, fmt.Sprintf("%s, %s, failed", r.Of, r.Name))
		}
	}
	if c.Again != nil {
		notes = append(notes, prefixIfSet("retried: ", c.Again.Reason))
	}
	if c.Glass == nil || !strings.HasSuffix(c.Glass.Reason, c.Reason) { // the override of an expedited rollback quotes its reason
		notes = append(notes, c.Reason)
	}
	notes = append(notes, a.formatUntil(c.Until))
	return strings.Join(slices.DeleteFunc(notes, func(s string) bool { return s == "" }), "; ")
}

// csvChangeWriter writes the changes as CSV.
type csvChangeWriter struct{ w io.Writer }

func newCSVChangeWriter(w io.Writer, bom bool) *csvChangeWriter {
	if bom {
		io.WriteString(w, "\ufeff") // if this write fails, so does the next call to add, which reports the error
	}
	sheet.Write(w, sheet.ChangeHeader()) // if this write fails, so does the next call to add, which reports the error
	return &csvChangeWriter{w}
}

func (s *csvChangeWriter) add(c events.Change) error {
	return sheet.Write(s.w, sheet.ChangeRow(c))
}

func (s *csvChangeWriter) flush() error { return nil }

// formatCSVTime formats t as RFC 3339 in UTC, or returns "" if t is unset.
func formatCSVTime(t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}
