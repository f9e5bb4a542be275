package render

import (
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Plan summarizes a plan: "Plan for shop: 1 to delete, 0 to create, 2 to update".
func Plan(p events.PlanView) string {
	if len(p.Changes)+p.Omitted == 0 {
		return "Plan for " + p.Environment + ": no changes"
	}
	text := fmt.Sprintf("Plan for %s: %d to delete, %d to create, %d to update", p.Environment, p.Deleted, p.Created, p.Updated)
	runs := 0
	for _, c := range p.Changes {
		if c.Action == "run" {
			runs++
		}
	}
	if runs > 0 {
		text += fmt.Sprintf(", %d to run", runs)
	}
	return text
}

// PlanObjects returns one line for each of the first n changes of a plan, followed by
// PlanRemainder if there are more.
func PlanObjects(p events.PlanView, n int) (lines []string) {
	for _, c := range p.Changes[:min(n, len(p.Changes))] {
		lines = append(lines, Truncate(strings.Join(strings.Fields(c.Action+" "+c.Object), " "), 200))
	}
	if rest := PlanRemainder(p, n); rest != "" {
		lines = append(lines, rest)
	}
	return lines
}

// PlanRemainder counts the changes of a plan that follow the first n: "and 12 more
// changes, including 3 deletions". It returns "" if there are none.
func PlanRemainder(p events.PlanView, n int) string {
	n = min(n, len(p.Changes))
	rest := len(p.Changes) - n + p.Omitted
	if rest <= 0 {
		return ""
	}
	text := "and " + Count(rest, "more change")
	if p.Deleted > n { // deletions come first
		text += ", including " + Count(p.Deleted-n, "deletion")
	}
	return text
}
