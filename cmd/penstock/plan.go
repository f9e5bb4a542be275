package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// maxPlanObjects is the number of objects that a plan's summary lists.
const maxPlanObjects = 20

// printPlanSummary prints the objects that a plan changes, without their diffs.
func printPlanSummary(w io.Writer, run string, p events.PlanView) {
	fmt.Fprintf(w, "  %s\n", oneLine(render.Plan(p)))
	for _, line := range render.PlanObjects(p, maxPlanObjects) {
		fmt.Fprintf(w, "    %s\n", oneLine(line))
	}
	if len(p.Changes) > 0 {
		fmt.Fprintf(w, "    To see the diffs: %s\n", planLogCommand(run, p))
	}
}

// diffColors maps the first character of a diff line to the status that has its color.
var diffColors = map[byte]string{'+': "ok", '-': "problem"}

// printPlan prints the changes of a plan with their diffs. Diff lines are indented
// further than object names, so that their content cannot pass for another change.
func printPlan(w io.Writer, run string, p events.PlanView) {
	fmt.Fprintf(w, "\n%s\n", oneLine(render.Plan(p)))
	for _, c := range p.Changes {
		fmt.Fprintf(w, "\n  %s %s\n", oneLine(c.Action), oneLine(c.Object))
		for line := range strings.Lines(stripControlChars(c.Diff)) {
			fmt.Fprintf(w, "    %s\n", colorize(w, diffColors[line[0]], strings.TrimSuffix(line, "\n")))
		}
		if c.Truncated {
			fmt.Fprintf(w, "  This diff is truncated. To see all of it: %s\n", planLogCommand(run, p))
		}
	}
	if rest := render.PlanRemainder(p, len(p.Changes)); rest != "" {
		fmt.Fprintf(w, "\n  %s. To see all changes: %s\n", rest, planLogCommand(run, p))
	}
	fmt.Fprintln(w)
}

func planLogCommand(run string, p events.PlanView) string {
	return "penstock logs " + oneLine(run) + " " + shellQuote(oneLine(p.State))
}
