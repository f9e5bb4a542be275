package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/proc"
)

// isTerminal reports whether w is a terminal.
func isTerminal(w any) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// printJSON writes v to stdout as indented JSON.
func (a *app) printJSON(v any) error {
	enc := json.NewEncoder(a.stdout)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// printResult prints v as JSON with -o json, and calls printText otherwise.
func printResult[T any](a *app, v T, printText func(T)) error {
	if a.output == "json" {
		return a.printJSON(v)
	}
	printText(v)
	return nil
}

// printConfirmation reports that a command on a run, environment or artifact
// succeeded.
func (a *app) printConfirmation(kind, name string, answer events.Answer, text string) error {
	return printResult(a, map[string]any{kind: name, "record": answer.Record, "status": answer.Status}, func(map[string]any) {
		if answer.Record == 0 { // the command is queued and has no record yet
			fmt.Fprintln(a.stdout, oneLine(text))
			return
		}
		fmt.Fprintf(a.stdout, "%s (record %d)\n", oneLine(text), answer.Record)
	})
}

// nonNil returns a copy of list that encodes as [] rather than null when empty.
func nonNil[T any](list []T) []T { return append([]T{}, list...) }

// printJSONLine writes v to stdout as one line of JSON.
func (a *app) printJSONLine(v any) error {
	enc := json.NewEncoder(a.stdout)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// useColor reports whether output to w should be colored.
func useColor(w io.Writer) bool { return isTerminal(w) && envAllowsColor() }

// envAllowsColor reports whether NO_COLOR and TERM permit color.
func envAllowsColor() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// colorize returns text in the color of status, if w supports color.
func colorize(w io.Writer, status, text string) string {
	if !useColor(w) {
		return text
	}
	code := ""
	switch status {
	case events.Succeeded, "approved", "created", "ok":
		code = "32"
	case events.Failed, events.TimedOut, events.Inconclusive, events.Rejected, events.Expired, "refused", "problem":
		code = "31"
	case "waiting", "held", "backoff", "changed", "warning":
		code = "33"
	case "running", "queued":
		code = "36"
	default:
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// table aligns columns as kubectl does, with uppercase headers, two spaces between
// columns and no trailing space.
type table struct {
	header []string
	rows   [][]string
}

func (t *table) addRow(cells ...string) {
	for i := range cells {
		cells[i] = oneLine(cells[i])
	}
	t.rows = append(t.rows, cells)
}

// print writes the table with each line prefixed by indent. On a terminal, cells
// that contain an outcome or status are colored.
func (t *table) print(w io.Writer, indent string) {
	widths := make([]int, len(t.header))
	for _, row := range slices.Concat([][]string{t.header}, t.rows) {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	for n, row := range slices.Concat([][]string{t.header}, t.rows) {
		var b strings.Builder
		for i, cell := range row {
			text := cell
			if i < len(row)-1 {
				text += strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)+2)
			}
			if n > 0 {
				text = colorize(w, cell, text)
			}
			b.WriteString(text)
		}
		fmt.Fprintln(w, strings.TrimRight(indent+b.String(), " "))
	}
}

// printSection prints the table, indented, under a title. It prints nothing if there
// are no rows.
func (t *table) printSection(w io.Writer, title string) {
	if len(t.rows) > 0 {
		fmt.Fprintln(w, "\n"+title)
		t.print(w, "  ")
	}
}

// printFields prints "name: value" lines with aligned values, omitting empty ones.
func printFields(w io.Writer, indent string, pairs ...string) {
	width := 0
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			width = max(width, len(pairs[i]))
		}
	}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			fmt.Fprintf(w, "%s%-*s %s\n", indent, width+1, pairs[i]+":", oneLine(pairs[i+1]))
		}
	}
}

// stripControlChars makes untrusted text safe for a terminal. It removes escape
// sequences, bidirectional controls, and control characters other than newline and
// tab.
func stripControlChars(s string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' {
			return r
		}
		if unicode.In(r, unicode.Zl, unicode.Zp) { // some terminals treat these as line breaks
			return ' '
		}
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) || r == utf8.RuneError {
			return -1
		}
		return r
	}, proc.Plain(s))
}

// applyCarriageReturns returns the text that stays visible after a program
// overwrites its own lines, as progress bars do.
func applyCarriageReturns(s string) string {
	if !strings.Contains(s, "\r") {
		return s
	}
	lines := strings.Split(strings.ReplaceAll(s, "\r\n", "\n"), "\n")
	for i, line := range lines {
		line = strings.TrimRight(line, "\r")
		lines[i] = line[strings.LastIndexByte(line, '\r')+1:]
	}
	return strings.Join(lines, "\n")
}

// oneLine strips control characters from s and replaces newlines and tabs with
// spaces.
func oneLine(s string) string {
	return strings.TrimSpace(strings.NewReplacer("\r\n", " ", "\n", " ", "\t", " ").Replace(stripControlChars(s)))
}

var shellSafePattern = regexp.MustCompile(`^[A-Za-z0-9_@%+=:,./~-]+$`)

// shellQuote quotes s, if necessary, so that it can be pasted as one shell argument.
func shellQuote(s string) string {
	if shellSafePattern.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

func isObject(v any) bool {
	_, ok := v.(map[string]any)
	return ok
}

// clock formats times in the user's time zone.
func (a *app) clock() render.Clock {
	now := a.now()
	return render.Clock{Now: now, Location: now.Location()}
}

// formatTime formats t in the user's time zone, without the date if it is today.
func (a *app) formatTime(t time.Time) string { return a.clock().Time(t) }

// formatTimeColumn is like formatTime, but pads a time that has no seconds, so that
// the lines of a log are aligned.
func (a *app) formatTimeColumn(t time.Time) string {
	if t.Second() == 0 {
		return a.formatTime(t) + strings.Repeat(" ", len(":00"))
	}
	return a.formatTime(t)
}

// shortDigest abbreviates a SHA-256 digest, including one in an image reference.
func shortDigest(s string) string { return events.ShortArtifact(s) }

// formatCompactValue is like formatValueSummary, but also abbreviates digests.
func formatCompactValue(v any) string {
	if s, ok := v.(string); ok {
		v = shortDigest(s)
	}
	return formatValueSummary(v)
}

// formatValueSummary formats v on one line. A list of objects is shown as its
// length.
func formatValueSummary(v any) string {
	if items, ok := v.([]any); ok && slices.ContainsFunc(items, isObject) {
		return "(" + render.Count(len(items), "item") + ")"
	}
	return formatFullValue(v)
}

// formatFullValue formats all of v on one line.
func formatFullValue(v any) string {
	switch x := v.(type) {
	case string:
		return oneLine(x)
	case nil:
		return "null"
	}
	p, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}
	return oneLine(string(p))
}

// formatKeyValues formats m as "a=1 b.c=2", truncating long values and omitting
// empty strings.
func formatKeyValues(m map[string]any) string {
	var parts []string
	named := flattenToPairs("", m, formatCompactValue)
	for i := 0; i < len(named); i += 2 {
		v := named[i+1]
		if v == "" {
			continue
		}
		parts = append(parts, named[i]+"="+render.Truncate(v, 48))
	}
	return strings.Join(parts, " ")
}

// flattenToPairs returns m as alternating names and formatted values, sorted by
// name. Nested fields use dotted paths ("scan.critical"), as in rules.
func flattenToPairs(prefix string, m map[string]any, format func(any) string) []string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		name, v := prefix+k, m[k]
		if object, ok := v.(map[string]any); ok && len(object) > 0 {
			out = append(out, flattenToPairs(name+".", object, format)...)
			continue
		}
		out = append(out, name, format(v))
	}
	return out
}
