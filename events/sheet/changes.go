package sheet

import (
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events"
)

type csvColumn struct {
	header string
	cell   func(c events.Change) string
}

var changeCSVColumns = []csvColumn{
	{"time", func(c events.Change) string { return formatTime(&c.At) }},
	{"ended", func(c events.Change) string { return formatTime(c.EndedAt) }},
	{"environment", func(c events.Change) string { return c.Environment }},
	{"change", ChangeKind},
	{"result", ChangeResult},
	{"run", func(c events.Change) string { return c.Run }},
	{"workflow", func(c events.Change) string { return c.Workflow }},
	{"definition", func(c events.Change) string { return c.Definition }},
	{"title", func(c events.Change) string { return c.Title }},
	{"repository", func(c events.Change) string { return c.Repository }},
	{"commit", func(c events.Change) string { return c.Commit }},
	{"artifact", func(c events.Change) string { return c.Artifact }},
	{"previous artifact", func(c events.Change) string { return c.Previous }},
	{"authors", func(c events.Change) string { return strings.Join(c.Authors, Between) }},
	{"started by", func(c events.Change) string { return c.StartedBy }},
	{"started at", func(c events.Change) string { return formatTime(c.StartedAt) }},
	{"started via", func(c events.Change) string { return joinWords(c.Via, c.Parent, formatCause(c.Cause)) }},
	{"begun again by", func(c events.Change) string {
		if c.Again == nil {
			return ""
		}
		return joinWords(c.Again.By, formatTime(&c.Again.At), c.Again.Reason)
	}},
	{"approved by", func(c events.Change) string { return formatDecisionsCell(c.Approvals, false) }},
	{"objections", func(c events.Change) string { return formatDecisionsCell(c.Objections, true) }},
	{"tests passed", func(c events.Change) string { return testCountCell(c, func(t *events.Tests) int64 { return t.Passed }) }},
	{"tests failed", func(c events.Change) string { return testCountCell(c, func(t *events.Tests) int64 { return t.Failed }) }},
	{"tests skipped", func(c events.Change) string {
		return testCountCell(c, func(t *events.Tests) int64 { return t.Skipped })
	}},
	{"rules that held", func(c events.Change) string { return formatRulesCell(c, true) }},
	{"rules that did not", func(c events.Change) string { return formatRulesCell(c, false) }},
	{"glass broken by", func(c events.Change) string {
		return breakGlassCell(c, func(g *events.GlassView) string { return joinWords(g.By, formatTime(&g.At)) })
	}},
	{"glass broken because", func(c events.Change) string {
		return breakGlassCell(c, func(g *events.GlassView) string { return g.Reason })
	}},
	{"review until", func(c events.Change) string {
		return breakGlassCell(c, func(g *events.GlassView) string { return formatTime(g.ReviewBy) })
	}},
	{"reviewed by", func(c events.Change) string {
		return breakGlassCell(c, func(g *events.GlassView) string {
			return joinWords(g.ReviewedBy, formatTime(g.ReviewedAt), g.Comment)
		})
	}},
	{"by", func(c events.Change) string { return c.By }},
	{"reason", func(c events.Change) string { return c.Reason }},
	{"until", func(c events.Change) string { return formatTime(c.Until) }},
	{"tasks", func(c events.Change) string {
		var names []string
		for _, w := range c.Work {
			names = append(names, joinWords(w.State, parenthesize(w.Kind+" on "+w.Worker), w.Outcome))
		}
		return strings.Join(names, Between)
	}},
	{"outcome of the run", func(c events.Change) string { return c.Outcome }},
	{"id", func(c events.Change) string { return c.ID }},
}

// ChangeHeader returns the column names of the report of changes.
func ChangeHeader() []string {
	header := make([]string, len(changeCSVColumns))
	for i, column := range changeCSVColumns {
		header[i] = column.header
	}
	return header
}

// ChangeRow returns the cells of a change, without control characters. Write escapes them.
func ChangeRow(c events.Change) []string {
	row := make([]string, len(changeCSVColumns))
	for i, column := range changeCSVColumns {
		row[i] = strings.TrimSpace(stripControlChars(column.cell(c)))
	}
	return row
}

// ChangeResult returns the result of a change: "under way" if a run is still making it,
// and "" for a manual command.
func ChangeResult(c events.Change) string {
	if c.Result == "" && c.Workflow != "" {
		return "under way"
	}
	return c.Result
}

// ChangeKind describes the kind of a change.
func ChangeKind(c events.Change) string {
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
	if c.Flag != "" { // a hold was placed on a feature flag or removed from it
		return c.Kind + " flag " + c.Flag
	}
	return c.Kind
}

// Deciders returns the users who made the decisions, with their roles.
func Deciders(decisions []events.DecisionView) string {
	var names []string
	for _, d := range decisions {
		names = append(names, joinWords(d.By, parenthesize(strings.Join(d.Roles, ", "))))
	}
	return strings.Join(names, "; ")
}

func formatDecisionsCell(list []events.DecisionView, withDecision bool) string {
	var items []string
	for _, d := range list {
		word := ""
		if withDecision {
			word = d.Decision
		}
		items = append(items, joinWords(Deciders([]events.DecisionView{d}), word, formatTime(&d.At), d.Comment))
	}
	return strings.Join(items, Between)
}

func breakGlassCell(c events.Change, of func(*events.GlassView) string) string {
	if c.Glass == nil {
		return ""
	}
	return of(c.Glass)
}

func testCountCell(c events.Change, of func(*events.Tests) int64) string {
	if c.Tests == nil {
		return ""
	}
	return strconv.FormatInt(of(c.Tests), 10)
}

func formatRulesCell(c events.Change, passed bool) string {
	var items []string
	for _, r := range c.Rules {
		if r.Held == passed {
			items = append(items, joinWords(r.Of, quoteIfSet(r.Name), events.ShortArtifact(r.Definition)))
		}
	}
	return strings.Join(items, Between)
}

func formatTime(t *time.Time) string {
	if t == nil || t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

func formatCause(c *events.Cause) string {
	if c == nil {
		return ""
	}
	return "(" + c.Type + " " + c.ID + " from " + c.Source + ")"
}

// joinWords joins the parts that are not empty with spaces.
func joinWords(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " ")
}

func parenthesize(s string) string {
	if s == "" {
		return ""
	}
	return "(" + s + ")"
}

func quoteIfSet(s string) string {
	if s == "" {
		return ""
	}
	return strconv.Quote(stripControlChars(s))
}

// stripControlChars removes escape sequences and characters that hide or reorder text.
func stripControlChars(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || r == '\t':
			return r
		case unicode.In(r, unicode.Zl, unicode.Zp):
			return ' '
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) || r == utf8.RuneError:
			return -1
		}
		return r
	}, events.Plain(s))
}
