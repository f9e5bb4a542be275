// Package sheet writes server responses as CSV for spreadsheets.
package sheet

import (
	"encoding/csv"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// formulaStart matches where a spreadsheet would start a formula: at the start of a
// cell, or after a semicolon, which some locales use as the cell separator.
var formulaStart = regexp.MustCompile(`(^|;)(\s*)(["']*[=+\-@＝＋－＠])`)

// Cell escapes s so that a spreadsheet treats it as text rather than a formula.
func Cell(s string) string { return formulaStart.ReplaceAllString(s, "$1$2'$3") }

var measureColumns = []string{"of", "service", "stage", "environment", "week", "begins", "deployments", "per week",
	"lead time median (s)", "lead time slowest tenth (s)", "lead times", "lead times from the start of a run",
	"failed", "fail rate", "recovery median (s)", "recovery slowest tenth (s)", "recoveries", "rework", "rework rate", "never live"}

// Measures writes DORA metrics with a row for the total, each service and each
// environment. An entry with weekly data gets one row per week instead.
func Measures(out io.Writer, m events.Measures) error {
	rows := [][]string{slices.Clone(measureColumns)}
	for _, part := range []struct {
		of   string
		list []events.Measure
	}{{"total", []events.Measure{m.Total}}, {"service", m.Services}, {"environment", m.Environments}} {
		for _, all := range part.list {
			if len(all.Weeks) == 0 {
				rows = append(rows, measureRow(part.of, all, all, m.From))
			}
			for _, week := range all.Weeks {
				rows = append(rows, measureRow(part.of, all, week, *week.Begins))
			}
		}
	}
	return Write(out, rows...)
}

func measureRow(of string, which, m events.Measure, begins time.Time) []string {
	row := []string{of, which.Service, which.Stage, which.Environment, m.Week, begins.UTC().Format(time.RFC3339), strconv.Itoa(m.Deployments), formatFloat(m.PerWeek)}
	row = append(append(row, spanCells(m.LeadTime)...), strconv.Itoa(m.FromStart), strconv.Itoa(m.Failed), formatRate(m.FailRate, m))
	return append(append(row, spanCells(m.Recovery)...), strconv.Itoa(m.Rework), formatRate(m.ReworkRate, m), strconv.Itoa(m.NeverLive))
}

func formatFloat(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }

// formatRate formats a rate, or returns "" if there were no deployments.
func formatRate(f float64, m events.Measure) string {
	if m.Deployments == 0 {
		return ""
	}
	return formatFloat(f)
}

// spanCells returns the cells for the median, the p90 and the sample count.
func spanCells(s events.Span) []string {
	if s.Of == 0 {
		return []string{"", "", "0"}
	}
	return []string{strconv.FormatInt(s.Median, 10), strconv.FormatInt(s.Slow, 10), strconv.Itoa(s.Of)}
}

// Audit writes entries of the audit log.
func Audit(out io.Writer, entries []events.AuditEntry) error {
	rows := [][]string{{"entry", "time", "by", "kind of by", "via", "action", "answer", "code", "reason", "about", "times", "partition", "lost"}}
	for _, e := range entries {
		partition, times := "", ""
		if e.Partition != nil {
			partition = strconv.Itoa(*e.Partition)
		}
		if e.Count > 0 {
			times = strconv.Itoa(e.Count)
		}
		rows = append(rows, []string{strconv.FormatUint(e.Seq, 10), e.Time.UTC().Format(time.RFC3339), e.By, e.Principal, e.Via, e.Verb, e.Status, e.Code, e.Reason, e.What,
			times, partition, strings.Join(e.Lost, Between)})
	}
	return Write(out, rows...)
}

// Definitions writes changes of definitions, with a row for each document.
func Definitions(out io.Writer, changes []events.DefinitionChange) error {
	rows := [][]string{{"time", "by", "source", "commit", "author", "change", "kind", "name", "digest", "digest before", "weaker", "meaning"}}
	for _, c := range changes {
		var weaker, meaning []string
		for _, m := range c.Meaning {
			if m.Weaker {
				weaker = append(weaker, m.Text)
			} else {
				meaning = append(meaning, m.Text)
			}
		}
		for _, d := range c.Definitions {
			rows = append(rows, []string{c.Time.UTC().Format(time.RFC3339), c.By, c.Source, c.Commit, c.Author, d.Change, d.Kind, d.Name, d.Digest, d.Before,
				strings.Join(weaker, Between), strings.Join(meaning, Between)})
		}
	}
	return Write(out, rows...)
}

// Between separates the items in a cell. A semicolon would start a new cell in locales
// that use it as the separator.
const Between = " | "

var lineBreakReplacer = strings.NewReplacer("\r\n", " ", "\n", " ", "\r", " ", "\t", " ")

// Write writes rows as CSV, with each cell escaped as text and collapsed to one line.
func Write(out io.Writer, rows ...[]string) error {
	for _, row := range rows {
		for i := range row {
			row[i] = Cell(lineBreakReplacer.Replace(row[i]))
		}
	}
	return csv.NewWriter(out).WriteAll(rows)
}
